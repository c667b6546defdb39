"""Instance slots, by which callers in other zones tell the instances behind a zone ingress apart (ADR 271).

The zone that owns a MeshService stores its slot table in the label SLOTS_LABEL. Each slot has three characters: the
hash of a ready instance's name, or VACANT.
"""

from __future__ import annotations

import base64
import hashlib
import ipaddress
from collections.abc import Iterable, Mapping

SLOTS_LABEL = "raftmesh.io/slots"
SLOT_TAG = "raftmesh.io/slot"
"""The key of an endpoint's slot number in its Envoy metadata."""
SLOTS_MAX = 16
"""A slot costs each caller a TLS context, and each ingress some filter chains. Further instances share the slots."""
VACANT = "000"  # Base32 has no zero

SlotTable = tuple[str, ...]

_WIDTH = len(VACANT)
_MULTICAST_OCTET = 239


def instance_hash(dataplane: str) -> str:
    """Return the entry of a Dataplane in slot tables. Instances with equal hashes share a slot."""
    digest = hashlib.blake2s(dataplane.encode(), digest_size=2).digest()
    return base64.b32encode(digest).decode().lower()[:_WIDTH]


def slot_table_in(labels: Mapping[str, str]) -> SlotTable:
    """Return the slot table in a MeshService's labels; () if it has none, or a malformed one."""
    value = labels.get(SLOTS_LABEL, "")
    if len(value) % _WIDTH or len(value) > _WIDTH * SLOTS_MAX:
        return ()
    return tuple(value[start : start + _WIDTH] for start in range(0, len(value), _WIDTH))


def with_slot_table(labels: Mapping[str, str], table: SlotTable) -> dict[str, str]:
    """Return the labels with this slot table, or without the label if the table is empty."""
    others = {key: value for key, value in labels.items() if key != SLOTS_LABEL}
    return {**others, SLOTS_LABEL: "".join(table)} if table else others


def assign_slots(table: SlotTable, dataplanes: Iterable[str]) -> SlotTable:
    """Return the next slot table for these ready instances.

    An instance keeps its slot, because open connections stay with it. The table never shrinks, because an ingress
    would close the connections of a removed filter chain.
    """
    ready = set(map(instance_hash, dataplanes))
    newcomers = iter(sorted(ready.difference(table)))
    refilled = [entry if entry in ready else next(newcomers, VACANT) for entry in table]
    return (*refilled, *newcomers)[:SLOTS_MAX] or (VACANT,)


def alpn_selector(tag: str, value: str) -> str:
    """Return the ALPN protocol by which a caller selects those endpoints of a zone proxy that have a tag."""
    # TLS limits a protocol to 255 bytes, and Envoy splits it at commas.
    return f"{tag}={value}".encode("ascii", "replace").decode().replace(",", "?")[:255]


def placeholder_address(identity: str) -> tuple[str, int]:
    """Return a multicast address and a port that stand for an endpoint. TCP rejects them without sending a packet."""
    digest = hashlib.blake2s(identity.encode(), digest_size=5).digest()
    address = ipaddress.IPv4Address(bytes([_MULTICAST_OCTET]) + digest[:3])
    return str(address), int.from_bytes(digest[3:]) or 1


def is_placeholder(address: str) -> bool:
    """Return whether an IP address, with or without a port, is a result of `placeholder_address`."""
    return address.startswith(f"{_MULTICAST_OCTET}.")
