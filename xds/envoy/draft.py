"""Represent Envoy's protobuf messages as plain dicts, called drafts, while they are being built.

A derivation writes a draft, policies edit it in the order of their kinds, then `message` builds the protobuf message
in one step (nested dicts as constructor arguments are the fastest way in upb). Keys are the field names of the proto
files. What dicts cannot express has its own type: `Typed` becomes an Any, `Fields` a Struct. There are helpers for
durations and wrapped numbers; enums are given by name.
"""

import copy
import re
from collections.abc import Mapping
from typing import Any

from mesh.formats.decimals import decimal
from mesh.formats.durations import parse_ns
from mesh.work import spend
from xds.encode import encode
from xds.proto import TYPE_PREFIX, msg, serialize, struct
from xds.types import Encoded

type Draft = dict[str, Any]
_SCALARS = frozenset({str, int, bool})
_WORK_PER_MESSAGE = 4
_NS = 1_000_000_000
_ILLEGAL_IN_STATS = re.compile(r"[^a-zA-Z0-9_-]")


class Typed(dict[str, Any]):
    """A message that goes into a google.protobuf.Any, e.g. a filter's `typed_config`."""

    __slots__ = ("name",)

    def __init__(self, name: str, fields: Mapping[str, Any] | None = None) -> None:
        super().__init__(fields or {})
        self.name = name

    def __deepcopy__(self, memo: dict[int, Any]) -> Typed:
        return Typed(self.name, {key: copy.deepcopy(value, memo) for key, value in self.items()})


class Fields(dict[str, Any]):
    """JSON values that go into a google.protobuf.Struct, e.g. filter metadata."""

    __slots__ = ()


def message(name: str, draft: Mapping[str, Any]) -> Any:
    """Build the protobuf message with the given full name from a draft. Raises ValueError for an unknown field."""
    return msg(name)(**_members(draft))


def serialized(name: str, draft: Mapping[str, Any]) -> bytes:
    """Return the deterministic bytes of the message that a draft describes."""
    return serialize(message(name, draft))


def encode_draft(type_url: str, draft: Draft) -> Encoded:
    """Encode the resource that a draft describes, under the name in the draft."""
    return encode(type_url, draft["name"], serialized(type_url.removeprefix(TYPE_PREFIX), draft))


def _members(draft: Mapping[str, Any]) -> dict[str, Any]:
    spend(_WORK_PER_MESSAGE + len(draft))
    members = dict(draft)
    for key, value in draft.items():
        if type(value) is dict:
            members[key] = _members(value)
        elif type(value) not in _SCALARS:
            members[key] = _built(value)
    return members


def _built(value: Any) -> Any:
    if type(value) is dict:
        return _members(value)
    if isinstance(value, Typed):
        # A constructor would encode and parse an Any once more.
        return {"type_url": TYPE_PREFIX + value.name, "value": serialized(value.name, value)}
    if isinstance(value, Fields):
        spend(_WORK_PER_MESSAGE * len(value))
        return struct(value)
    if isinstance(value, (list, tuple)):
        return list(map(_built, value))
    return value


def copy_draft(draft: Draft) -> Draft:
    """Return a deep copy of a draft."""
    return copy.deepcopy(draft)


# --- values ------------------------------------------------------------------------------------


def wrap_value(value: Any) -> Draft:
    """Return a google.protobuf.UInt32Value, BoolValue, … that holds `value`."""
    return {"value": value}


def duration(text: str) -> Draft:
    """Return a google.protobuf.Duration from a Go duration ("1h", "0s"). Raises ValueError with the text."""
    return duration_ns(parse_ns(text))


def duration_ns(nanoseconds: int) -> Draft:
    """Return a google.protobuf.Duration; both parts have the sign of the whole."""
    seconds, rest = divmod(abs(nanoseconds), _NS)
    sign = -1 if nanoseconds < 0 else 1
    return {"seconds": sign * seconds, "nanos": sign * rest}


def seconds(count: int) -> Draft:
    """Return a google.protobuf.Duration of whole seconds."""
    return {"seconds": count}


def socket_address(address: str, port: int) -> Draft:
    """Return an envoy.config.core.v3.Address. The path of a Unix socket, which may be relative, has no port."""
    if "/" in address:
        return {"pipe": {"path": address.removeprefix("unix://")}}
    return {"socket_address": {"address": address, "port_value": port}}


ADS: Draft = {"ads": {}, "resource_api_version": "V3"}
"""A ConfigSource that uses the same ADS stream."""


def named_extension(name: str, type_name: str, fields: Mapping[str, Any] | None = None) -> Draft:
    """Return an extension: `{name, typed_config}`."""
    return {"name": name, "typed_config": Typed(type_name, fields)}


def stat_name(name: str) -> str:
    """Return a name for Envoy's statistics: characters other than letters, digits and hyphens become `_`."""
    return _ILLEGAL_IN_STATS.sub("_", name)


def fraction(value: int | float | str) -> Draft:
    """Return a FractionalPercent with the smallest denominator that is exact, at most a million."""
    percentage = decimal(value)
    if percentage == int(percentage):
        return {"numerator": int(percentage)}
    hundredths = percentage * 100
    if hundredths == int(hundredths):
        return {"numerator": int(hundredths), "denominator": "TEN_THOUSAND"}
    return {"numerator": round(percentage * 10_000), "denominator": "MILLION"}
