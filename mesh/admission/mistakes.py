"""Finds what decoding would silently drop from a user's document: unknown fields, and empty values in selectors.

Either makes a resource select more than its author meant: `lables: {app: web}` and `labels: {app: }` both decode to
a selector without labels. An explicit `{}` or `[]` is no mistake, except as `retryOn` or as a
permission's client. Outside of selectors, a null means "absent".
"""

from collections.abc import Collection, Iterator, Mapping
from functools import cache
from itertools import chain, islice
from typing import Any, NamedTuple

from msgspec import inspect as mi

from mesh.admission.backend_settings import CONF_TYPES
from mesh.admission.selectors import idle_selectors
from mesh.documents.codec import decode, kind_of
from mesh.documents.kubernetes import SECRET_TYPES
from mesh.errors import BadRequest, FieldError, Invalid, closest
from mesh.formats.structural import join
from mesh.kinds.base import Kind, no_warnings
from mesh.limits import ERRORS_MAX
from mesh.registry import KINDS
from mesh.resource import K8S_NAMESPACE, MESH, Resource

UNKNOWN = "unknown field"
EMPTY = "must not be empty; give a value, or remove it"
_NO_CONDITIONS = f"{EMPTY} to inherit the conditions; for no retries, set numRetries: 0"

# The fields that select in every kind, with all that is below them. `Kind.selectors` has the others.
_SELECTORS = frozenset({"targetRef", "selector", "selectors", "matches", "backendRef", "backendRefs"})
# A null would turn mTLS off. An empty string asks for that.
_NOT_NULL = frozenset({"enabledBackend"})

# The fields beside the spec, including those that only a control plane writes.
_HEAD = frozenset(
    {"type", "mesh", "name", "labels", "creationTime", "modificationTime", "kri", "snis", "status"}
)
_MANIFEST_HEAD = frozenset({"apiVersion", "kind", "metadata", "mesh", "status"})
_SECRET_FIELDS = frozenset({"type", "data", "immutable"})
_METADATA = frozenset(
    {
        "annotations",
        "creationTimestamp",
        "deletionGracePeriodSeconds",
        "deletionTimestamp",
        "finalizers",
        "generateName",
        "generation",
        "labels",
        "managedFields",
        "name",
        "namespace",
        "ownerReferences",
        "resourceVersion",
        "selfLink",
        "uid",
    }
)
_NAME_CHARS_MAX = 100


def find_mistakes(document: Mapping[str, Any]) -> list[FieldError]:
    """Return the unknown fields and the empty or ignored selectors of a flat document or a Kubernetes manifest.

    Values of the wrong type are left to decoding. Raises Undecodable if the document has no known kind.
    """
    kind = kind_of(document)
    found = _in_manifest(document, kind) if "apiVersion" in document else _in_document(document, kind)
    return list(islice(chain(found, idle_selectors(kind.name, document.get("spec"))), ERRORS_MAX))


def unusable_patterns(resource: Resource) -> tuple[FieldError, ...]:
    """Return an error for each regular expression or rewrite that Envoy cannot use."""
    warnings = islice(KINDS[resource.kind].pattern_warnings(resource), ERRORS_MAX)
    return tuple(FieldError(*warning.split(": ", 1)) for warning in warnings)


def may_have_mistakes(document: Mapping[str, Any]) -> bool:
    """Return whether a copy must be written leniently. Only a control plane knows the fields of Envoy's resources."""
    kind = str(document.get("type"))
    if kind not in KINDS:
        return False
    if kind == "MeshProxyPatch" or find_mistakes(document):
        return True
    try:
        return KINDS[kind].pattern_warnings is not no_warnings and bool(unusable_patterns(decode(document)))
    except BadRequest, Invalid:
        return False  # the write reports it


def _in_document(document: Mapping[str, Any], kind: Kind) -> Iterator[FieldError]:
    yield from _in_identity(document, document, kind, "")
    spec = _spec_shape(kind.name)
    if not kind.wrapped:
        yield from _in_struct(spec, document, "", beside=_HEAD)
        return
    yield from unknown_keys(document, _HEAD | {"spec"})
    yield from _in_value(spec, document.get("spec"), "spec")


def _in_manifest(manifest: Mapping[str, Any], kind: Kind) -> Iterator[FieldError]:
    is_secret = kind.name in SECRET_TYPES and manifest["apiVersion"] == "v1"
    yield from unknown_keys(manifest, _MANIFEST_HEAD | (_SECRET_FIELDS if is_secret else {"spec"}))
    if isinstance(metadata := manifest.get("metadata"), dict):
        yield from unknown_keys(metadata, _METADATA, "metadata")
        yield from _in_identity(manifest, metadata, kind, "metadata")
    yield from _in_value(_spec_shape(kind.name), manifest.get("spec"), "spec")


def _in_identity(
    document: Mapping[str, Any], head: Mapping[str, Any], kind: Kind, path: str
) -> Iterator[FieldError]:
    """Yield an error for an empty mesh, which would become `default`, and for each label that would be dropped."""
    if kind.scope == "mesh" and document.get("mesh", True) in (None, ""):
        yield FieldError("mesh", EMPTY)
    if isinstance(labels := head.get("labels"), dict):
        for label, value in labels.items():
            if value is None or (label == MESH and value == ""):
                yield FieldError(f'{join(path, "labels")}["{label}"]', EMPTY)


class _Shape(NamedTuple):
    """What is checked in the values of one field.

    Attributes:
        refused: The values that are mistakes.
        fields: For a struct, the shape of each field, by its name in documents.
        spellings: For a struct, the other names that Protobuf's JSON has for its fields.
        items, values: The shape of a list's items, or of a map's values.
    """

    refused: tuple[str | None, ...] = ()
    fields: Mapping[str, _Shape] | None = None
    spellings: Mapping[str, str] = {}
    items: _Shape | None = None
    values: _Shape | None = None


@cache
def _spec_shape(kind: str) -> _Shape:
    selectors = _SELECTORS.union(KINDS[kind].selectors)
    return _shape_of(KINDS[kind].spec_type, selectors, is_protobuf=not KINDS[kind].wrapped)


@cache
def _conf_shape(backend_type: str) -> _Shape:
    return _shape_of(CONF_TYPES[backend_type], (), is_protobuf=True)


def _shape_of(declared: type, selectors: Collection[str], *, is_protobuf: bool) -> _Shape:
    def shape(info: mi.Type, selects: bool, refused: tuple[str | None, ...]) -> _Shape:
        while isinstance(info, mi.Metadata | mi.UnionType):
            is_optional = isinstance(info, mi.UnionType) and isinstance(info.types[0], mi.NoneType)
            info = info.type if isinstance(info, mi.Metadata) else info.types[is_optional]
        empty = (None, "") if selects else ()
        if isinstance(info, mi.VarTupleType):
            return _Shape(refused, items=shape(info.item_type, selects, empty))
        if isinstance(info, mi.DictType) and isinstance(info.value_type, mi.StrType):
            return _Shape(refused, values=_Shape(empty or (None,)))
        if not isinstance(info, mi.StructType):
            return _Shape(refused)
        spellings = {each.name: each.encode_name for each in info.fields if each.name != each.encode_name}
        fields = {each.encode_name: field(each, selects) for each in info.fields}
        return _Shape(refused, fields, spellings if is_protobuf else {})

    def field(info: mi.Field, in_selector: bool) -> _Shape:
        selects = in_selector or info.encode_name in selectors
        if info.required:  # it cannot be dropped, and the kind's validation judges its value
            return shape(info.type, selects, ())
        not_null = (None,) if info.encode_name in _NOT_NULL else ()
        return shape(info.type, selects, (None, "") if selects else not_null)

    return shape(mi.type_info(declared), False, ())


def _in_value(shape: _Shape, value: Any, path: str) -> Iterator[FieldError]:
    if isinstance(value, dict):
        if shape.fields is not None:
            yield from _in_struct(shape, value, path)
        elif shape.values is not None:
            refused = shape.values.refused
            yield from (FieldError(f'{path}["{key}"]', EMPTY) for key in value if value[key] in refused)
    elif isinstance(value, list):
        if shape.items is not None:
            for position, item in enumerate(value):
                yield from _in_value(shape.items, item, f"{path}[{position}]")
    elif value in shape.refused:
        yield FieldError(path, EMPTY)


def _in_struct(
    shape: _Shape, struct: Mapping[str, Any], path: str, beside: Collection[str] = ()
) -> Iterator[FieldError]:
    fields = shape.fields or {}
    for name, value in struct.items():
        field = fields.get(name)
        if field is None and (documented := shape.spellings.get(name)):
            field = fields[documented]
            if documented in struct:
                yield FieldError(join(path, name), f"is the same field as {documented}; remove one of them")
        if field is None:
            if name not in beside:
                yield _unknown(path, name, [*fields, *beside])
        elif name == "retryOn" and value == []:  # it stands for Kuma's conditions, which repeat a POST
            yield FieldError(join(path, name), _NO_CONDITIONS)
        elif name == "conf" and str(struct.get("type")) in CONF_TYPES:
            yield from _in_value(_conf_shape(struct["type"]), value, join(path, name))
        elif isinstance(value, dict | list) or value in field.refused:
            yield from _in_value(field, value, join(path, name))


def unknown_keys(struct: Mapping[str, Any], known: Collection[str], path: str = "") -> Iterator[FieldError]:
    """Yield an error for each key of an object that is not known, with the known one that it resembles."""
    return (_unknown(path, name, known) for name in sorted(struct.keys() - known, key=str))


def _unknown(path: str, name: str, known: Collection[str]) -> FieldError:
    field = join(path, str(name)[:_NAME_CHARS_MAX])
    if field.endswith(".backendRef.namespace"):
        return FieldError(
            field, f"{UNKNOWN}; write the name as NAME.NAMESPACE, or use labels with {K8S_NAMESPACE}"
        )
    return FieldError(field, f"{UNKNOWN}; {remedy_for(str(name), known)}")


def remedy_for(name: str, known: Collection[str]) -> str:
    """Return what to do about an unknown field, given the names that its object has."""
    similar = closest(name, known)
    return f"did you mean {similar}?" if similar else "check its name and its indentation"
