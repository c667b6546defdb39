"""Removes key material from everything that is shown: the only place that decides what is hidden.

Kinds declare which of their fields hold keys and which refer to Secrets (`KeyMaterial`, `FreeText`,
`FreeForm`, `SecretName` in mesh/kinds/base.py). Everything here follows these declarations:

    redact_resource(resource)     the resource as every reader may see it, also in histories and diffs
    secret_references(resource)   the Secrets that it refers to: its author must be allowed to read them
    hidden_fields(resource)       where a client sent the placeholder of a hidden value

Text without a declared type (messages of Envoy, errors, log lines) goes through `without_keys`.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import cache
from typing import Any, overload

import msgspec
from msgspec import inspect as mi

from mesh.documents.json_form import plain
from mesh.registry import KINDS
from mesh.resource import Resource

HIDDEN = "(hidden)"

_ALL, _KEYS, _REFERENCE = "all", "keys", "reference"
# (declared type of the text, its path, the text) -> replacement
Visit = Callable[[str, str, str], str]
Walk = Callable[[Any, str, Visit], Any]

# A private key in PEM, also inside JSON, where line breaks are escaped: it ends with the text, if not before. The same
# in base64, in one line or many. A signed token (JWT). Each is found in one pass over any text.
_PEM = r'-----BEGIN [A-Z0-9 ]{0,40}PRIVATE KEY-----[^"]*?(?:-----END [A-Z0-9 ]{0,40}-----|(?=")|\Z)'
_BASE64 = r"LS0tLS1CRUdJTi[A-Za-z0-9+/]*(?:(?:\\[rn]|\s)+[A-Za-z0-9+/]{40,})*={0,2}"
_TOKEN = r"(?<![\w-])eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]+"
_IN_TEXT = re.compile(f"{_PEM}|{_BASE64}|{_TOKEN}", re.ASCII)
_IN_BYTES = re.compile(f"{_PEM}|{_BASE64}|{_TOKEN}".encode())
_SIGNS = ("PRIVATE KEY-----", "LS0tLS1CRUdJTi", ".eyJ")
_SIGNS_IN_BYTES = tuple(sign.encode() for sign in _SIGNS)


@overload
def without_keys(text: str) -> str: ...
@overload
def without_keys(text: bytes) -> bytes: ...
def without_keys(text: str | bytes) -> str | bytes:
    """The text with `(hidden)` in place of private keys (PEM, or base64 of PEM) and of signed tokens."""
    if isinstance(text, str):
        has_sign = any(sign in text for sign in _SIGNS)
        return _IN_TEXT.sub(lambda match: _hidden_key(match[0]), text) if has_sign else text
    if not any(sign in text for sign in _SIGNS_IN_BYTES):
        return text
    return _IN_BYTES.sub(lambda match: _hidden_key(match[0].decode()).encode(), text)


def _hidden_key(text: str) -> str:
    """Return the placeholder for a matched key or token. A base64 certificate matches too, but is left as it is."""
    if not text.startswith("LS0tLS1CRUdJTi"):
        return HIDDEN
    encoded = re.sub(r"\\[rn]|[\s=]", "", text)
    pem = base64.b64decode(encoded[: len(encoded) // 4 * 4])
    return HIDDEN if b"PRIVATE KEY" in pem else text


def may_hold_keys(kind: str) -> bool:
    """Return whether resources of a kind can contain key material."""
    return _walk_of(KINDS[kind].model) is not None


def redact_resource(resource: Resource, *, stays_valid: bool = False) -> Resource:
    """Return the resource without key material; the same object if it has none.

    Args:
        stays_valid: Whether to encode the placeholder in base64 where a data source requires that.
    """
    walk = _walk_of(KINDS[resource.kind].model)
    if walk is None:
        return resource
    spec = plain(resource.spec)
    shown = walk(spec, "", _hide_validly if stays_valid else _hide)
    if shown is spec:
        return resource
    return replace(resource, spec=msgspec.convert(shown, KINDS[resource.kind].spec_type))


def redacted_document(document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a flat document without key material. A document that is not a resource is returned unchanged."""
    kind = KINDS.get(document.get("type", ""))
    walk = _walk_of(kind.model) if kind is not None else None
    if kind is None or walk is None:
        return document
    if not kind.wrapped:
        shown: Mapping[str, Any] = walk(document, "", _hide)
        return shown
    return {**document, "spec": walk(document["spec"], "", _hide)} if "spec" in document else document


def secret_references(resource: Resource) -> list[tuple[str, str]]:
    """Return the field path and the Secret's name for each reference to a Secret in a resource."""
    return [(path, text) for declared, path, text in _marked(resource) if declared == _REFERENCE and text]


def hidden_fields(resource: Resource) -> list[str]:
    """Paths of key fields whose value is the placeholder `(hidden)`."""
    return [path for declared, path, text in _marked(resource) if declared != _REFERENCE and HIDDEN in text]


def _hide(declared: str, path: str, text: str) -> str:
    if declared == _REFERENCE or not text:
        return text
    return HIDDEN if declared == _ALL else without_keys(text)


def _hide_validly(declared: str, path: str, text: str) -> str:
    shown = _hide(declared, path, text)
    return (
        base64.b64encode(shown.encode()).decode() if shown == HIDDEN and path.endswith(".inline") else shown
    )


def _marked(resource: Resource) -> Iterator[tuple[str, str, str]]:
    kind = KINDS[resource.kind]
    walk = _walk_of(kind.model)
    if walk is None:
        return
    marked: list[tuple[str, str, str]] = []

    def note(declared: str, path: str, text: str) -> str:
        marked.append((declared, path, text))
        return text

    walk(plain(resource.spec), "spec" if kind.wrapped else "", note)
    yield from marked


# --- walks along declared types --------------------------------------------------------------


@cache
def _walk_of(declared: Any) -> Walk | None:
    """Return a function that visits the key material and Secret references in a type's JSON; None if it has none.

    It returns the value itself if nothing in it changes.
    """
    return _compiled(mi.type_info(declared), strict=False)


def _compiled(info: mi.Type, *, strict: bool) -> Walk | None:
    """Build the function that visits the sensitive strings in values of a type; None if it has none.

    Args:
        strict: Whether unknown fields are hidden too, as in a free-form mapping that is read as a struct.
    """
    if isinstance(info, mi.Metadata):
        extra = info.extra or {}
        if "refers" in extra:
            return _texts(_REFERENCE)
        how = extra.get("redact")
        if how is None:
            return _compiled(info.type, strict=strict)
        return _texts(how) if isinstance(how, str) else _compiled(mi.type_info(how), strict=True)
    if isinstance(info, mi.UnionType):
        return next(filter(None, (_compiled(option, strict=strict) for option in info.types)), None)
    if isinstance(info, mi.StructType):
        return _fields(
            {field.encode_name: _compiled(field.type, strict=strict) for field in info.fields}, strict
        )
    inner = None
    if isinstance(info, mi.VarTupleType | mi.ListType):
        inner = _compiled(info.item_type, strict=strict)
    elif isinstance(info, mi.DictType):
        inner = _compiled(info.value_type, strict=strict)
    return None if inner is None else _elements(inner)


def _texts(declared: str) -> Walk:
    """Return a function that visits every string in a JSON value, and treats each as the declared class of content."""

    def walk(value: Any, path: str, visit: Visit) -> Any:
        return visit(declared, path, value) if isinstance(value, str) else elements(value, path, visit)

    elements = _elements(walk)
    return walk


def _elements(walk: Walk) -> Walk:
    def elements(value: Any, path: str, visit: Visit) -> Any:
        if isinstance(value, dict):
            return _changed(
                value, {key: walk(member, f"{path}.{key}", visit) for key, member in value.items()}
            )
        if isinstance(value, list):
            return _changed(value, [walk(member, f"{path}[{n}]", visit) for n, member in enumerate(value)])
        return value

    return elements


def _fields(fields: Mapping[str, Walk | None], strict: bool) -> Walk | None:
    unknown = _texts(_ALL) if strict else None
    if unknown is None and not any(fields.values()):
        return None

    def walk(value: Any, path: str, visit: Visit) -> Any:
        if not isinstance(value, dict):
            return value if unknown is None else unknown(value, path, visit)
        shown = {}
        for name, member in value.items():
            inner = fields.get(name, unknown)
            shown[name] = (
                member if inner is None else inner(member, f"{path}.{name}" if path else name, visit)
            )
        return _changed(value, shown)

    return walk


def _changed(value: Any, shown: Any) -> Any:
    return value if shown == value else shown
