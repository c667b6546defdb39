"""Finds the keys and credentials that are written into a resource itself, and not into a Secret. Pure.

Readers are denied every field that could hold one (mesh/redaction.py), such as the value of any header. An export that
lacked all of those could not be applied, so it keeps the values whose names and contents show no sign of a credential.
"""

import base64
import contextlib
import re
from collections.abc import Iterator, Mapping
from typing import Any

from mesh.redaction import HIDDEN, Hide, redacted_document, without_keys

_HIDDEN_BASE64 = base64.b64encode(HIDDEN.encode()).decode()
_WORDS = r"authoriz|auth\b|passw|secret|credential|signature|cookie|bearer|token(?!s|_?bucket)|api.?key"
_IN_NAME = re.compile(rf"{_WORDS}|key\b", re.IGNORECASE)
# Also: the user of a URL, a signed URL, and the private parts of a JSON Web Key.
_IN_TEXT = re.compile(rf'{_WORDS}|basic \S|://[^\s/]+@|[?&](key|sig)=|"[dk]"\s*:', re.IGNORECASE)


def without_credentials(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a resource with the placeholder, which the API rejects, in place of each key and credential."""
    return dict(_merged(document, redacted_document(document, Hide.ALL), ""))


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


def _merged(value: Any, redacted: Any, names: str) -> Any:
    """Return a value with only its credentials redacted. `names` are those of the fields and headers around it."""
    if value == redacted:
        return value
    if isinstance(value, dict):
        # The name of a header or attribute, or the path of a JSON patch, tells what the value beside it is.
        around = [
            names,
            *(str(value.get(field, "")) for field in ("name", "key", "path") if "value" in value),
        ]
        return {name: _merged(value[name], redacted[name], " ".join([*around, name])) for name in value}
    if isinstance(value, list):
        return [_merged(item, other, names) for item, other in zip(value, redacted, strict=True)]
    return redacted if _is_credential(value, names) else value


def _is_credential(text: str, names: str) -> bool:
    if names.endswith(" inline"):
        with contextlib.suppress(ValueError):
            text = base64.b64decode(text).decode(errors="replace")
    if without_keys(text) != text:
        return True
    # Policies in Rego speak of tokens, and certificates have random letters.
    if " rego " in names or text.lstrip().startswith(("-----BEGIN CERTIFICATE", "-----BEGIN PUBLIC KEY")):
        return False
    return bool(_IN_NAME.search(names) or _IN_TEXT.search(text))
