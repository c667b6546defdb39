"""Recognizes a restored Global of Kuma, whose protocol tells neither the age of a resource nor that of the store. Pure.

The zone remembers fingerprints of the states of Global's resources that Global has replaced or deleted. If one of them
is in the first list of a connection, Global has gone back, and the differences are held (kds/rules/held_changes.py).
The fingerprints are kept in records, each with the newest of a part of the resources.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

import msgspec

from kds.rules.held_changes import zone_of
from mesh.reader import Reader
from mesh.records import RETIRED_STATES
from mesh.records.record import RECORD_KIND
from mesh.registry import KINDS
from mesh.resource import Resource

# 16,384 states, of which a change rewrites 4 KiB.
SHARDS, STATES_PER_RECORD = 64, 256


def is_retired(reader: Reader, copy: Resource) -> bool:
    """Return whether Global had this state of a resource before, and has left it."""
    return _is_remembered(copy) and _fingerprint(copy) in _states(reader, _shard_of(copy))


def retirement_records(reader: Reader, replaced: Iterable[Resource]) -> Iterator[Resource]:
    """Yield the records to write with the transaction that replaces or deletes these resources."""
    added: dict[str, list[str]] = {}
    for stored in filter(_is_remembered, replaced):
        added.setdefault(_shard_of(stored), []).append(_fingerprint(stored))
    for shard, states in added.items():
        newest = list(dict.fromkeys([*states, *_states(reader, shard)]))[:STATES_PER_RECORD]
        yield RETIRED_STATES.resource(" ".join(newest), shard)


def _is_remembered(copy: Resource) -> bool:
    """What comes from other zones or is computed returns to earlier states all the time."""
    return copy.kind != RECORD_KIND and not KINDS[copy.kind].read_only and not zone_of(copy)


def _states(reader: Reader, shard: str) -> list[str]:
    return (RETIRED_STATES.get(reader, shard) or "").split()


def _shard_of(copy: Resource) -> str:
    return str(hashlib.sha256("/".join(copy.key).encode()).digest()[0] % SHARDS)


def _fingerprint(copy: Resource) -> str:
    return hashlib.blake2b(
        msgspec.json.encode((copy.key, copy.spec), order="sorted"), digest_size=8
    ).hexdigest()
