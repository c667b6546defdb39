"""Removes everything that may be a secret from the files of a bundle. Pure.

A bundle leaves the organisation, so this hides more than the API does (mesh/redaction.py): also the values of headers,
payloads, patches, and the credentials in URLs. A proxy repeats such values in its configuration and in its errors. So
`hide` remembers what it removed from one file, and `scrub` then removes that from all files.
"""

from __future__ import annotations

import base64
import contextlib
import re
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Any

from mesh.formats import yaml_loader
from mesh.redaction import HIDDEN, redacted_document, without_keys

# Fields of resources, settings and Envoy whose text is hidden, and those below which all text is.
_TEXT = re.compile(
    r"inline|^(?:plain|literal|default|text|binary|send)$|.secret$|passw(?:or)?d$|token$|api.?key$|authorization$",
    re.IGNORECASE,
)
_SUBTREE = re.compile(r"body|receive|private_?key|password|generic_?secret", re.IGNORECASE)
_USER_IN_URL = re.compile(r"(?<=://)([^\s/]+)(?=@)")
_QUERY = re.compile(r"(?<=[\w/]\?)([^\s\"'=?]{1,100}=[^\s\"']+)")
_WORD = re.compile(r"[\w+-]{8,}", re.ASCII)
# An ordinary word or an Envoy constant. If it is part of a secret, it is too common to redact wherever it occurs.
_COMMON = re.compile(r"[A-Za-z][a-z]{0,14}|[A-Z]{1,15}(?:_[A-Z]+)*|[a-z]+(?:_[a-z]+)+")
_FIELD = re.compile(r"[a-z][A-Za-z_]*")
_ENVOYS_NAME = re.compile(r"(?:type\.googleapis\.com/|envoy\.)[\w.]+")
# The length range of secrets that are also redacted as substrings, and not only where they are a whole string.
_PART_CHARS_MIN, _PART_CHARS_MAX = 6, 200


class Scrubber:
    """A two-pass redactor of secrets. Pass all documents through `hide` before passing any through `scrub`."""

    def __init__(self, secrets: Iterable[str] = ()) -> None:
        self._secrets = set(filter(None, secrets))
        self._names: set[str] = set()

    def hide_resource(self, document: dict[str, Any]) -> Any:
        """Return a resource without secrets."""
        self._names.update(_texts([document.get("name"), document.get("mesh"), document.get("labels")]))
        shown = dict(redacted_document(document))
        if shown.get("type") == "ZoneInsight":  # the settings of a zone, as text
            shown = _replace(shown, "config", lambda _: HIDDEN)
        elif shown.get("type") == "MeshProxyPatch":
            shown = _replace(document, "value", self._hide_patch)
        else:
            self._secrets |= set(_texts(document)) - set(_texts(shown))
            shown = _replace(shown, "config", self._hide_all)  # of an extension, in any form
        return self.hide(shown)

    def hide(self, value: Any) -> Any:
        """Return any JSON value without the fields that may hold secrets."""
        if isinstance(value, list):
            return [self.hide(item) for item in value]
        if isinstance(value, str):
            return _QUERY.sub(self._hide_match, _USER_IN_URL.sub(self._hide_match, value))
        if not isinstance(value, dict):
            return value
        is_pair = "name" in value or "key" in value  # a header, a query parameter or an attribute
        return {
            name: self._hide_all(child)
            if _SUBTREE.fullmatch(name)
            or (isinstance(child, str) and _TEXT.search(name))
            or (is_pair and name in ("value", "raw_value"))
            else self.hide(child)
            for name, child in value.items()
        }

    def scrubber(self) -> Callable[[Any], Any]:
        """Return `scrub`: a function that removes keys, tokens and all that was hidden so far from a JSON value."""
        whole = {secret for secret in self._secrets - self._names if not _ENVOYS_NAME.fullmatch(secret)}
        parts = {word for secret in whole for word in _WORD.findall(secret) if not _COMMON.fullmatch(word)}
        parts -= self._names
        parts |= {secret for secret in whole if _PART_CHARS_MIN <= len(secret) <= _PART_CHARS_MAX}
        whole |= {base64.b64encode(secret.encode(errors="replace")).decode() for secret in whole}
        longest_first = sorted(parts - {HIDDEN, HIDDEN.strip("()")}, key=len, reverse=True)
        pattern = re.compile("|".join(map(re.escape, longest_first)) or r"(?!)")

        @cache
        def scrub_text(text: str) -> str:
            if _ENVOYS_NAME.fullmatch(text):
                return text
            return HIDDEN if text in whole else pattern.sub(HIDDEN, without_keys(text))

        def scrub_name(name: str) -> str:
            """Redact a map key unless it looks like a field name, which may also occur in a patch's values."""
            return name if _FIELD.fullmatch(name) and name not in whole else scrub_text(name)

        def scrub(value: Any) -> Any:
            if isinstance(value, dict):
                return {scrub_name(name): scrub(child) for name, child in value.items()}
            if isinstance(value, list):
                return [scrub(item) for item in value]
            return scrub_text(value) if isinstance(value, str) else value

        return scrub

    def _hide_match(self, found: re.Match[str]) -> str:
        self._secrets.add(found[0])
        return HIDDEN

    def _hide_all(self, value: Any) -> Any:
        texts = set(_texts(value)) - {""}
        self._secrets |= texts
        return HIDDEN if texts else value

    def _hide_patch(self, value: Any) -> str:
        """Redact a patch, which may be a YAML string. Record its values as secrets, but not its field names."""
        with contextlib.suppress(yaml_loader.YamlError):
            value = yaml_loader.load(value) if isinstance(value, str) else value
        self._secrets.update(
            text for text in _texts(value) if not (text.isupper() and _COMMON.fullmatch(text))
        )
        return HIDDEN


def _texts(value: Any) -> Iterator[str]:
    """Yield all strings in a JSON value, except map keys."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _texts(item)


def _replace(value: Any, field: str, new: Callable[[Any], Any]) -> Any:
    """A JSON value in which each field of this name is replaced."""
    if isinstance(value, dict):
        return {
            name: new(child) if name == field else _replace(child, field, new)
            for name, child in value.items()
        }
    return [_replace(item, field, new) for item in value] if isinstance(value, list) else value
