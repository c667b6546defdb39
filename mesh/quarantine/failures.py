"""The records of resources that block derivations or make them fail (ADR 68).

They are in the log, so that all replicas report the same, and none tries again what is known to block it.
"""

from __future__ import annotations

import hashlib

from mesh.reader import Reader
from mesh.records import FAILURE
from mesh.records.values import Failure
from mesh.resource import Resource, ResourceKey


def record_key(key: ResourceKey) -> ResourceKey:
    """Return the key of the record about a resource."""
    return FAILURE.key(_suffix(key))


def record_of(failure: Failure) -> Resource:
    """Return the resource that holds a failure in the log."""
    return FAILURE.resource(failure, _suffix(failure.key))


def _suffix(key: ResourceKey) -> str:
    return hashlib.sha256("/".join(key).encode()).hexdigest()[:32]


def recorded_failures(reader: Reader) -> list[Failure]:
    """Return the failures of all records, also those that do not hold any more."""
    records = (reader.get(*key) for key in reader.lookup("failure_record"))
    return [failure for record in records if record and (failure := FAILURE.value_of(record))]


def failures(reader: Reader) -> dict[ResourceKey, Failure]:
    """Return the present failures, by the key of their resource."""
    return {failure.key: failure for failure in recorded_failures(reader) if failure.holds(reader)}
