"""Recognizes a restored Global of Kuma, whose protocol tells neither the age of a resource nor that of the store. Pure.

The zone remembers fingerprints of the states of Global's resources that Global has replaced or deleted. If one of them
is in the first list of a connection, Global has gone back, and the differences are held (kds/rules/held_changes.py).
The fingerprints are kept in Config records, each with the newest of a part of the resources.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

import msgspec

from kds.rules.held_changes import is_revocation_list, zone_of
from mesh.kinds.security.secrets import ConfigSpec
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey

PREFIX = "zone-link-retired."
# 16,384 states, of which a change rewrites 4 KiB.
RECORDS, STATES_PER_RECORD = 64, 256


def is_record(key: ResourceKey) -> bool:
    """Whether it is one of the records with the fingerprints."""
    return key.kind == "Config" and key.name.startswith(PREFIX)


def is_retired(reader: Reader, copy: Resource) -> bool:
    """Whether Global had this state of a resource before, and has left it."""
    return _is_remembered(copy) and _fingerprint(copy) in _states(reader, _record_of(copy))


def remembered(reader: Reader, replaced: Iterable[Resource]) -> Iterator[Resource]:
    """The records to write with the transaction that replaces or deletes these resources."""
    added: dict[str, list[str]] = {}
    for stored in filter(_is_remembered, replaced):
        added.setdefault(_record_of(stored), []).append(_fingerprint(stored))
    for name, states in added.items():
        newest = list(dict.fromkeys([*states, *_states(reader, name)]))[:STATES_PER_RECORD]
        yield Resource("Config", "", name, spec=ConfigSpec(config=" ".join(newest)))


def protects(stored: Resource) -> bool:
    """Whether more is allowed without a resource. A backup from before its creation shows no retired state."""
    if stored.kind != "MeshTrafficPermission":
        return stored.kind == "MeshTLS" or is_revocation_list(stored)
    text = msgspec.json.encode(stored.spec)
    return b'"Deny"' in text or b'"deny":' in text


def _is_remembered(copy: Resource) -> bool:
    """What comes from other zones or is computed returns to earlier states all the time."""
    return copy.kind != "Config" and not KINDS[copy.kind].read_only and not zone_of(copy)


def _states(reader: Reader, name: str) -> list[str]:
    record = reader.get("Config", "", name)
    return [] if record is None else str(record.spec.config).split()


def _record_of(copy: Resource) -> str:
    return f"{PREFIX}{hashlib.sha256('/'.join(copy.key).encode()).digest()[0] % RECORDS}"


def _fingerprint(copy: Resource) -> str:
    return hashlib.blake2b(
        msgspec.json.encode((copy.key, copy.spec), order="sorted"), digest_size=8
    ).hexdigest()
