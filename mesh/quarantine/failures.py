"""Record the resources that make the computation of proxy configuration fail or take too long.

The records are in the Raft log, so all replicas report the same failures, and none repeats a computation that is known
to stall it.
"""

import hashlib

from mesh.reader import Reader, indexed
from mesh.records import FAILURE
from mesh.records.values import Failure
from mesh.resource import Resource, ResourceKey


def record_key(key: ResourceKey) -> ResourceKey:
    """Return the key of the internal record that stores the failure caused by the resource `key`."""
    return FAILURE.key(_suffix(key))


def record_of(failure: Failure) -> Resource:
    """Wrap a failure in the internal resource that stores it in the Raft log."""
    return FAILURE.resource(failure, _suffix(failure.key))


def _suffix(key: ResourceKey) -> str:
    return hashlib.sha256("/".join(key).encode()).hexdigest()[:32]


def recorded_failures(reader: Reader) -> list[Failure]:
    """Return all recorded failures, including outdated ones whose resource has since been changed or deleted."""
    records = indexed(reader, "failure_record")
    return [failure for record in records if (failure := FAILURE.value_of(record))]


def failures(reader: Reader) -> dict[ResourceKey, Failure]:
    """Return the recorded failures that still apply, by the key of the offending resource."""
    return {failure.key: failure for failure in recorded_failures(reader) if failure.holds(reader)}
