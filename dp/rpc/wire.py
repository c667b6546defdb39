"""Protobuf's encoding, without schemas: its runtime would need a fifth of the runner's memory.

A message is the concatenation of its fields. https://protobuf.dev/programming-guides/encoding/
"""

from __future__ import annotations

import struct
from collections import defaultdict
from typing import Final

_VARINT, _FIXED64, _DELIMITED, _FIXED32 = 0, 1, 2, 5
_FIXED_BYTES: Final = {_FIXED64: 8, _FIXED32: 4}


def field(number: int, *parts: bytes) -> bytes:
    """A field with bytes, or with a message whose fields are `parts`."""
    return b"".join((_varint(number << 3 | _DELIMITED), _varint(sum(map(len, parts))), *parts))


def text(number: int, value: str) -> bytes:
    """A field with a string."""
    return field(number, value.encode())


def integer(number: int, value: int) -> bytes:
    """A field with an unsigned integer, an enum or a bool."""
    return _varint(number << 3 | _VARINT) + _varint(value)


def fixed64(number: int, value: int) -> bytes:
    """A field of this type; a value outside its range becomes the nearest inside."""
    return _varint(number << 3 | _FIXED64) + struct.pack("<Q", min(max(value, 0), (1 << 64) - 1))


def double(number: int, value: float) -> bytes:
    """A field of this type."""
    return _varint(number << 3 | _FIXED64) + struct.pack("<d", value)


def _varint(value: int) -> bytes:
    found = bytearray()
    while value > 0x7F:
        found.append(value & 0x7F | 0x80)
        value >>= 7
    found.append(value)
    return bytes(found)


class Fields:
    """The strings, bytes and messages in a message, by field number. Raises ValueError if it is not valid."""

    def __init__(self, message: bytes) -> None:
        self._found: defaultdict[int, list[bytes]] = defaultdict(list)
        at = 0
        while at < len(message):
            tag, at = _read_varint(message, at)
            if tag & 7 == _DELIMITED:
                size, at = _read_varint(message, at)
                self._found[tag >> 3].append(message[at : at + size])
                at += size
            elif tag & 7 == _VARINT:
                _, at = _read_varint(message, at)
            elif tag & 7 in _FIXED_BYTES:
                at += _FIXED_BYTES[tag & 7]
            else:
                raise ValueError(f"protobuf: unknown wire type {tag & 7}")
        if at > len(message):
            raise ValueError("protobuf: the last field is truncated")

    def all(self, number: int) -> list[bytes]:
        """The values of a repeated field."""
        return self._found[number]

    def texts(self, number: int) -> list[str]:
        """The values of a repeated string."""
        return [each.decode() for each in self.all(number)]

    def text(self, number: int) -> str:
        """A string; "" if it is missing."""
        return (self.texts(number) or [""])[-1]


def _read_varint(message: bytes, at: int) -> tuple[int, int]:
    value = 0
    for count, byte in enumerate(message[at : at + 10]):
        value |= (byte & 0x7F) << 7 * count
        if byte < 0x80:
            return value, at + count + 1
    raise ValueError("protobuf: a number is truncated or too long")
