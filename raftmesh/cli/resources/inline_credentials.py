"""Finds the keys and credentials that are written into a resource itself, and not into a Secret. Pure.

Readers are denied every field that could hold one (mesh/redaction.py), such as the value of any header. An export that
lacked all of those could not be applied, so it keeps the values that are evidently harmless, and no others.
"""

import base64
from collections.abc import Iterator, Mapping
from typing import Any

from mesh.redaction import HIDDEN, Hide, redacted_document
from raftmesh.cli.resources import harmless_values

_HIDDEN_BASE64 = base64.b64encode(HIDDEN.encode()).decode()
_CODE = frozenset({"appendModifications", "rego", "agentConfig"})
_FORMATS = ("plain", "format", "body")
_PAYLOADS = ("send", "receive")


def without_credentials(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a resource with the placeholder, which the API rejects, in place of what may be a key or credential."""
    keyless, redacted = (redacted_document(document, hide) for hide in (Hide.KEYS, Hide.ALL))
    return dict(_merged(document, keyless, redacted, (), ""))


def hidden_paths(value: Any, path: str = "") -> Iterator[str]:
    """Yield the fields that have the placeholder, whether from `without_credentials` or from the API."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from hidden_paths(member, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        for position, item in enumerate(value):
            yield from hidden_paths(item, f"{path}[{position}]")
    elif isinstance(value, str) and (HIDDEN in value or value == _HIDDEN_BASE64):
        yield path


def _merged(value: Any, keyless: Any, redacted: Any, fields: tuple[str, ...], name: str) -> Any:
    """Return the redacted form of a value, with its harmless texts restored.

    Args:
        keyless: The value without its keys.
        fields: The names of the fields that lead to it.
        name: What it is the value of: the name of a header, tag or attribute, or the path of a JSON patch.
    """
    if value == redacted:
        return value
    if isinstance(value, dict):
        own = " ".join(str(value[field]) for field in ("name", "key", "path") if field in value)
        names = {field: own if isinstance(member, str) else name for field, member in value.items()}
        names |= {"value": f"{name} {own}".strip()}
        return {
            field: _merged(value[field], keyless[field], redacted[field], (*fields, field), names[field])
            for field in value
        }
    if isinstance(value, list):
        return [_merged(*forms, fields, name) for forms in zip(value, keyless, redacted, strict=True)]
    text = harmless_values.decoded(value) if fields[-1] == "inline" else value
    if harmless_values.is_public_key(text):
        return value
    is_url = redacted != HIDDEN
    is_harmless = value == keyless and (
        harmless_values.is_harmless_url(text) if is_url else _is_harmless(text, fields, name)
    )
    return value if is_harmless else redacted


def _is_harmless(text: str, fields: tuple[str, ...], name: str) -> bool:
    # Free-form JSON has its names in its fields.
    if any(map(harmless_values.suggests_credential, fields)):
        return False
    if not _CODE.isdisjoint(fields):
        return harmless_values.is_harmless_code(text) and not harmless_values.suggests_credential(name)
    if fields[-1] in _PAYLOADS:
        return harmless_values.is_harmless_payload(text)
    if fields[-1] in _FORMATS:
        return harmless_values.is_harmless_format(text)
    return harmless_values.is_harmless_value(text, name)
