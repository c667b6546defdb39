"""Converts structs to plain JSON values, finds the strings in those, and formats timestamps as RFC 3339."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any

import msgspec

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode


def plain(value: Any) -> Any:
    """Convert a struct to JSON values (dicts and lists, no tuples)."""
    return _decode(_encode(value))


def texts_in(value: Any, path: str = "", *, with_keys: bool = False) -> Iterator[tuple[str, str]]:
    """Yield each string in a JSON value with its path, optionally including the keys of objects."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, list):
        for position, item in enumerate(value):
            yield from texts_in(item, f"{path}[{position}]", with_keys=with_keys)
    elif isinstance(value, dict):
        for field, item in value.items():
            if with_keys:
                yield path, field
            yield from texts_in(item, f"{path}.{field}" if path else field, with_keys=with_keys)


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@lru_cache(maxsize=8192)  # resources that were written together have equal times
def rfc3339(unix_ms: int) -> str:
    """Format Unix milliseconds as Go does: with a fraction only if there is one; 0 is the year 1."""
    if unix_ms <= 0:
        return "0001-01-01T00:00:00Z"
    moment = _EPOCH + timedelta(milliseconds=unix_ms)
    text = moment.strftime("%Y-%m-%dT%H:%M:%S")
    fraction = f"{unix_ms % 1000:03d}".rstrip("0")
    return f"{text}.{fraction}Z" if fraction else f"{text}Z"
