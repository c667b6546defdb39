"""Let stored resources share their equal parts, which are most of the memory of a Dataplane."""

import sys
from collections.abc import Mapping
from typing import Any
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.dataplane_networking import Inbound, Outbound

# By their encoding, because tags cannot be hashed. An entry goes with the last resource that has it.
_INBOUNDS: WeakValueDictionary[bytes, Inbound] = WeakValueDictionary()
_OUTBOUNDS: WeakValueDictionary[bytes, Outbound] = WeakValueDictionary()
_encode = msgspec.json.Encoder().encode


def shared_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return equal labels with interned values. The decoder already shares their names."""
    return {name: sys.intern(value) for name, value in labels.items()}


def shared_spec(spec: Any) -> Any:
    """Return an equal spec. A Dataplane then has the same inbounds and outbounds as the other instances."""
    if not isinstance(spec, Dataplane) or (networking := spec.networking) is None:
        return spec
    inbounds = [_INBOUNDS.setdefault(_encode(inbound), inbound) for inbound in networking.inbound]
    outbounds = [_OUTBOUNDS.setdefault(_encode(outbound), outbound) for outbound in networking.outbound]
    return replace(spec, networking=replace(networking, inbound=tuple(inbounds), outbound=tuple(outbounds)))
