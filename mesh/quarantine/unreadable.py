"""Keep a stored resource that cannot be decoded from opening access.

Such a resource has no effect. But without a denial, a MeshTLS or a MeshIdentity, proxies would accept more than before.
So the proxies that it may select get its strictest reading, until it is replaced or deleted.
"""

from typing import Any

import msgspec

from mesh.documents.codec import decode_value
from mesh.errors import BadRequest
from mesh.quarantine.substitutes import substitutes
from mesh.resource import Resource, ResourceKey, is_binding

_EVERY_CLIENT = {"spiffeID": {"type": "Prefix", "value": "spiffe://"}}


class _Outline(msgspec.Struct):
    """The parts of a stored value that all releases have in common."""

    spec: dict[str, Any]
    labels: dict[str, str] = {}


def strictest_reading(key: ResourceKey, value: bytes) -> Resource | None:
    """Return the resource that proxies get in place of an unreadable one; None if its absence opens nothing."""
    try:
        outline = msgspec.json.decode(value, type=_Outline)
    except msgspec.DecodeError, UnicodeDecodeError:
        outline = None
    if (spec := _strictest_spec(key.kind, outline)) is None:
        return None
    known = outline or _Outline({})
    selection = {field: known.spec[field] for field in ("targetRef", "selector") if field in known.spec}
    try:
        skeleton = _resource(key, spec | selection, known.labels)
    except BadRequest:
        skeleton = _resource(key, spec, known.labels)
    return next(substitutes(skeleton, ())).resource if key.kind in ("MeshJWT", "MeshOPA") else skeleton


def _strictest_spec(kind: str, outline: _Outline | None) -> dict[str, Any] | None:
    """Return a spec for all proxies of the mesh; None if the resource protects nothing."""
    text = str(outline.spec).lower() if outline else ""
    match kind:
        case "MeshTrafficPermission" if outline is None or "'deny'" in text:
            return {"rules": [{"default": {"deny": [_EVERY_CLIENT]}}]}
        case "MeshTrafficPermission" if outline is not None:
            if is_binding(outline.labels):  # it limits what the other permissions allow
                return _strictest_spec(kind, None)
            return {"rules": [{"default": {}}] if "rules" in outline.spec else []}
        case "MeshTLS" if "'strict'" in text or "'permissive'" not in text:
            return {"rules": [{"default": {"mode": "Strict"}}]}
        case "MeshJWT":
            return {"rules": [{}], "to": [{"targetRef": {"kind": "Mesh"}}] if "'to'" in text else []}
        case "MeshOPA":
            return {}
        case "MeshPassthrough":
            return {"default": {"passthroughMode": "None"}}
        case "MeshIdentity":  # its proxies wait for a certificate, and do not fall back to plaintext
            return {"selector": {"dataplane": {}}, "provider": {"type": "Extension"}}
    return None


def _resource(key: ResourceKey, spec: dict[str, Any], labels: dict[str, str]) -> Resource:
    return decode_value(key, msgspec.json.encode(_Outline(spec, labels)), 0, 0, 0)
