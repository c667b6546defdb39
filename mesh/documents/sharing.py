"""Let stored resources share their equal parts, which are most of the memory of a Dataplane."""

import sys
from collections.abc import Mapping
from typing import Any
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.dataplane_networking import Networking

# For the hash of a list of inbounds or outbounds, the networking that was last decoded with it. A tuple itself cannot
# be referenced weakly, and strong references would keep the lists of deleted Dataplanes.
_LAST_WITH: WeakValueDictionary[int, Networking] = WeakValueDictionary()
_SHARED_FIELDS = ("inbound", "outbound")
_encode = msgspec.json.Encoder().encode


def shared_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return equal labels with interned values. The decoder already shares their names."""
    return {name: sys.intern(value) for name, value in labels.items()}


def shared_spec(spec: Any) -> Any:
    """Return an equal spec. A Dataplane then has the same inbounds and outbounds as the other instances."""
    if not isinstance(spec, Dataplane) or (networking := spec.networking) is None:
        return spec
    hashes = {field: hash((field, _encode(getattr(networking, field)))) for field in _SHARED_FIELDS}
    shared = {}
    for field, hashed in hashes.items():
        last = _LAST_WITH.get(hashed)
        if last is not None and getattr(last, field) == getattr(networking, field):
            shared[field] = getattr(last, field)
    networking = replace(networking, **shared)
    for hashed in hashes.values():
        _LAST_WITH[hashed] = networking
    return replace(spec, networking=networking)
