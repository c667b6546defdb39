"""Converts documents to resources and back, and resources to the bytes in the log and back.

Accepted forms are the flat form of the API and of files (`type`, `mesh`, `name`, then the spec inlined
or under `spec:`), and Kubernetes manifests (`apiVersion`, `kind`, `metadata`, `spec`).  Every
document is first encoded as JSON, which resolves ambiguities of YAML (dates, keys that are numbers)
and refuses values that JSON does not have, then decoded by the compiled decoder of the kind.  Only if that fails,
the document is walked to collect all errors.

The log holds `{"labels", "spec", "status"}` as JSON; key, version and times are in the record.
"""

import re
from collections.abc import Mapping
from functools import cache
from typing import Any

import msgspec

from mesh import naming
from mesh.documents.json_form import rfc3339
from mesh.documents.kubernetes import DEFAULT_MESH, SECRET_TYPES, from_kubernetes, to_kubernetes
from mesh.documents.sharing import shared_labels, shared_spec
from mesh.errors import FieldError, Invalid, Undecodable
from mesh.formats import protobuf_json, structural
from mesh.kinds.base import Kind
from mesh.kinds.removed import REMOVED
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.work import spend
from raftmesh_base.document_limits import DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX

__all__ = [
    "DEFAULT_MESH",
    "decode",
    "decode_value",
    "encode_value",
    "kind_of",
    "rfc3339",
    "to_document",
    "to_json",
    "to_kubernetes",
    "without_nulls",
]


# Types check the form of a duration, not its range. One that is out of range has six digits before a fraction or a
# unit. The last two bytes begin the two spellings of "micro". A pattern that begins without a repetition is
# searched for faster.
_LONG_DURATION = re.compile(rb"[0-9][0-9]{5}[.hmsnu\xc2\xce]")
# The work units for decoding and admitting one value. Both are charged here, before either starts.
_WORK_PER_VALUE = 8
_encode = msgspec.json.Encoder(order=None).encode
_decode = msgspec.json.Decoder().decode


class _Head(msgspec.Struct, gc=False):
    """The fields that all flat documents have; wrong types are reported by the slow path."""

    type: str = ""
    mesh: str = ""
    name: str = ""
    labels: dict[str, str] = {}
    spec: msgspec.Raw = msgspec.Raw(b"null")
    status: msgspec.Raw = msgspec.Raw(b"")


class _HeadFields(msgspec.Struct):
    """The common fields of flat documents, with the types against which the slow path reports errors."""

    type: str | None = None
    mesh: str | None = None
    name: str | None = None
    labels: dict[str, str] | None = None


_head_decoder = msgspec.json.Decoder(_Head)


# --- documents ---------------------------------------------------------------------------


def decode(
    document: Mapping[str, Any],
    *,
    kind: str | None = None,
    mesh: str | None = None,
    name: str | None = None,
) -> Resource:
    """Decode a document into a resource.

    A mesh-scoped document without a mesh belongs to mesh "default". Only the structure is checked;
    `mesh.admission.validation.validate` checks the meaning. Unknown fields and nulls are dropped, so a user's document
    also needs `mesh.admission.mistakes.find_mistakes`.

    Args:
        kind, mesh, name: The values in the request's URL. They fill in absent fields, and must agree with present ones.

    Raises:
        Undecodable: The document is not a resource.
        Invalid: The document has structural errors, or disagrees with the URL.
    """
    raw = _to_json(document)
    declared = kind_of(document, kind)
    if "apiVersion" in document:
        raw = _encode(from_kubernetes(_decode(raw), declared))
    resource = _decode_fast(raw, declared) or _decode_slow(_decode(raw), declared)
    return _with_url_fields(resource, declared, kind, mesh, name)


def _to_json(document: Mapping[str, Any]) -> bytes:
    if not isinstance(document, Mapping):
        raise Undecodable(f"a resource must be an object, not {structural.json_type(document)}")
    try:
        raw = _encode(document)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Undecodable(f"the document cannot be represented as JSON: {error}") from None
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise Undecodable(f"the document has {len(raw)} bytes; at most {DOCUMENT_BYTES_MAX} are allowed")
    spend(_WORK_PER_VALUE * raw.count(b","))
    may_be_deep = raw.count(b"{") + raw.count(b"[") > DOCUMENT_DEPTH_MAX
    if may_be_deep and _is_deep(raw):
        raise Undecodable(
            f"the document is nested too deeply; at most {DOCUMENT_DEPTH_MAX} levels are allowed"
        )
    return raw


def _is_deep(raw: bytes) -> bool:
    try:
        return _deeper_than(_decode(raw), DOCUMENT_DEPTH_MAX)
    except RecursionError:
        return True


def _deeper_than(value: Any, levels: int) -> bool:
    if isinstance(value, dict):
        return levels == 0 or any(_deeper_than(item, levels - 1) for item in value.values())
    if isinstance(value, list):
        return levels == 0 or any(_deeper_than(item, levels - 1) for item in value)
    return False


def kind_of(document: Mapping[str, Any], kind: str | None = None) -> Kind:
    """Return the kind that a document names, else the one named `kind`. Raises Undecodable."""
    named = document.get("kind") if "apiVersion" in document else document.get("type")
    if named == "Secret" and document.get("type") == SECRET_TYPES["GlobalSecret"]:
        named = "GlobalSecret"
    if named is None or named == "":
        named = kind
    if named is None:
        raise Undecodable('type: must be set to the name of a kind, such as "Mesh"')
    declared = KINDS.get(named) if isinstance(named, str) else None
    if declared is None:
        if removed := REMOVED.get(str(named)):
            raise Undecodable(removed.detail)
        raise Undecodable(f'invalid resource type "{named}"')
    return declared


def _decode_fast(raw: bytes, kind: Kind) -> Resource | None:
    """Decode a document on the fast path; None if it has errors or may need normalizing first."""
    if _LONG_DURATION.search(raw) or (not kind.wrapped and protobuf_json.may_vary(raw)):
        return None
    try:
        return _typed(raw, kind)
    except msgspec.ValidationError, RecursionError:
        return None


def _typed(raw: bytes, kind: Kind) -> Resource:
    head = _head_decoder.decode(raw)
    spec = _spec_decoder(kind.name).decode(head.spec if kind.wrapped else raw)
    status = None
    if kind.status_type is not None and bytes(head.status) not in (b"", b"null"):
        status = _status_decoder(kind.name).decode(head.status)
    return Resource(kind.name, head.mesh, head.name, head.labels, spec, status)


def _decode_slow(document: dict[str, Any], kind: Kind) -> Resource:
    """Decode a document on the slow path, which accepts Protobuf's JSON variants. Raise Invalid with all its errors."""
    if not kind.wrapped:
        document = protobuf_json.normalize(kind.spec_type, document)
    document = without_nulls(document)
    if errors := _validation_errors(document, kind):
        raise Invalid(errors)
    try:
        return _typed(_encode(document), kind)
    except msgspec.ValidationError as error:
        raise Invalid([structural.from_msgspec(error, "spec" if kind.wrapped else "")]) from None


def _validation_errors(document: dict[str, Any], kind: Kind) -> list[FieldError]:
    errors = structural.validation_errors(_HeadFields, document, "")
    if not kind.wrapped:
        return errors + structural.validation_errors(kind.spec_type, document, "")
    if "spec" not in document:
        return [*errors, FieldError("spec", _without_spec(document, kind))]
    errors += structural.validation_errors(kind.spec_type, document["spec"], "spec")
    if kind.status_type is not None and "status" in document:
        errors += structural.validation_errors(kind.status_type, document["status"], "status")
    return errors


def _without_spec(document: dict[str, Any], kind: Kind) -> str:
    fields = {field.encode_name for field in msgspec.structs.fields(kind.spec_type)}
    beside = ", ".join(sorted(fields & document.keys()))
    return f"in body is required; indent {beside} below it" if beside else "in body is required"


def without_nulls(value: Any) -> Any:
    """A JSON value without nulls, which mean absent, and with whole numbers as integers: `100.0` is 100."""
    if isinstance(value, dict):
        return {key: without_nulls(item) for key, item in value.items() if item is not None}
    if isinstance(value, list):
        return [without_nulls(item) for item in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _with_url_fields(
    resource: Resource, kind: Kind, kind_name: str | None, mesh: str | None, name: str | None
) -> Resource:
    """Fill in the mesh and name from the request's URL. Raise Invalid if the document disagrees with the URL."""
    errors: list[FieldError] = []
    if kind_name is not None and kind.name != kind_name:
        errors.append(_differs("type"))
    own_mesh, own_name = resource.mesh, resource.name
    if kind.scope == "global":
        own_mesh = ""
    else:
        if mesh and own_mesh and own_mesh != mesh:
            errors.append(_differs("mesh"))
        own_mesh = own_mesh or mesh or DEFAULT_MESH
    if name and own_name and own_name != name:
        errors.append(_differs("name"))
    own_name = own_name or name or ""
    if errors:
        raise Invalid(errors)
    if (own_mesh, own_name) == (resource.mesh, resource.name):
        return resource
    return Resource(kind.name, own_mesh, own_name, resource.labels, resource.spec, resource.status)


def _differs(field: str) -> FieldError:
    return FieldError(field, f"{field} from the URL has to be the same as in body")


def to_document(resource: Resource) -> dict[str, Any]:
    """Return the JSON object of the API: type, mesh, name, times, labels, kri, then the spec."""
    document: dict[str, Any] = _decode(to_json(resource))
    return document


class _Document(msgspec.Struct, gc=False, omit_defaults=True, rename="camel"):
    """A document of the API as one struct, so that one call encodes it."""

    type: str
    mesh: str | msgspec.UnsetType
    name: str
    creation_time: str
    modification_time: str
    labels: dict[str, str] | None = None
    kri: str | None = None
    snis: Any = None
    spec: Any = None
    status: Any = None


def to_json(resource: Resource) -> bytes:
    """Return the JSON text of a resource's document. It builds no dicts, as lists may have thousands of them."""
    kind = KINDS[resource.kind]
    labels = resource.labels
    document = _Document(
        resource.kind,
        resource.mesh if kind.scope == "mesh" else msgspec.UNSET,
        resource.name,
        rfc3339(resource.created_ms),
        rfc3339(resource.modified_ms),
        {key: labels[key] for key in sorted(labels)} if labels else None,
        naming.kri_of(resource) if kind.short else None,
        (naming.snis(resource) or None) if kind.is_destination else None,
    )
    if not kind.wrapped:
        spec = _encode(resource.spec)
        return b"%b,%b" % (_encode(document)[:-1], spec[1:]) if len(spec) > 2 else _encode(document)
    document.spec = resource.spec
    if kind.status_type is not None:
        document.status = resource.status or kind.status_type()
    return _encode(document)


# --- what the log holds ------------------------------------------------------------------


@cache
def _stored_type(kind: str) -> type[msgspec.Struct]:
    declared = KINDS[kind]
    status = Any if declared.status_type is None else declared.status_type
    return msgspec.defstruct(
        f"Stored{kind}",
        [("spec", declared.spec_type), ("labels", dict[str, str], {}), ("status", status | None, None)],
        omit_defaults=True,
        gc=False,
    )


@cache
def _stored_decoder(kind: str) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(_stored_type(kind))


@cache
def _spec_decoder(kind: str) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(KINDS[kind].spec_type)


@cache
def _status_decoder(kind: str) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(KINDS[kind].status_type)


_encode_stored = msgspec.json.Encoder(order="deterministic").encode


def encode_value(resource: Resource) -> bytes:
    """Encode a resource's spec, labels and status for the Raft log. Equal resources have equal bytes."""
    stored = _stored_type(resource.kind)
    return _encode_stored(stored(resource.spec, dict(resource.labels), resource.status))


def decode_value(key: ResourceKey, value: bytes, version: int, created_ms: int, modified_ms: int) -> Resource:
    """Decode a resource from its record in the Raft log. The key may be a plain (kind, mesh, name) tuple.

    Raises Undecodable for a kind or bytes that this version cannot read.
    """
    kind, mesh, name = key
    if kind not in KINDS:
        raise Undecodable(f'the log has a resource of the unknown kind "{kind}"')
    try:
        stored = _stored_decoder(kind).decode(value)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Undecodable(f"cannot decode the stored {kind} {mesh}/{name}: {error}") from None
    labels, spec = shared_labels(stored.labels), shared_spec(stored.spec)
    return Resource(kind, mesh, name, labels, spec, stored.status, version, created_ms, modified_ms)
