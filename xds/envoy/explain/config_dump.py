"""Render a proxy's Envoy configuration for the API's `_config` endpoint, optionally with shadow policies."""

import base64
from typing import Any

from mesh import naming
from raftmesh_base.json_types import Json
from xds import proto
from xds.envoy.observability.admin import ADMIN_SECRET
from xds.redaction import redact_message
from xds.types import LISTENER, SECRET, Encoded, Snapshot

IDENTITY_PREFIX = "kri_mid_"


def render(snapshot: Snapshot) -> Json:
    """Return a snapshot as JSON, keyed and sorted by type URL and name. Keys and certificates are redacted."""
    result: Json = {}
    for type_url in sorted(snapshot):
        resources = snapshot[type_url]
        rendered = {name: _rendered(type_url, resources[name]) for name in sorted(resources)}
        if type_url == LISTENER:
            for name in {naming.admin_name(), naming.admin_name(unified=True)} & rendered.keys():
                _hide_admin(rendered[name])
        if type_url == SECRET:
            rendered = {
                name: _hidden(value)
                for name, value in rendered.items()
                if not name.startswith((IDENTITY_PREFIX, ADMIN_SECRET))
            }
        if rendered:
            result[type_url] = rendered
    return result


def _rendered(type_url: str, resource: Encoded) -> Json:
    message = proto.parse(proto.msg_of_url(type_url), resource.body)
    return redact_message(message.DESCRIPTOR.full_name, proto.to_json(message))


def _hide_admin(value: Any) -> None:
    """Remove the certificates in the admin listener."""
    if isinstance(value, dict):
        if "inlineBytes" in value:
            value["inlineBytes"] = ""
        for inner in value.values():
            _hide_admin(inner)
    elif isinstance(value, list):
        for inner in value:
            _hide_admin(inner)


def _hidden(secret: Json) -> Json:
    """Replace a secret's certificates and private key with placeholders in place, and return it."""
    for path, text in _HIDDEN.items():
        inner: Any = secret
        for key in path:
            inner = inner.get(key) if isinstance(inner, dict) else None
        if isinstance(inner, dict):
            inner.clear()
            inner["inlineBytes"] = base64.b64encode(text.encode()).decode()
    return secret


_HIDDEN = {
    ("tlsCertificate", "certificateChain"): "CERT",
    ("tlsCertificate", "privateKey"): "KEY",
    ("validationContext", "trustedCa"): "CA",
}
