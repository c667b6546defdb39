"""Recognize a rescue in the history: the commit in which a guard undid its change, or a canary went back."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from cp.guards.changes import guard_of
from cp.runtime.view.history import Entry
from mesh.records import GUARD
from mesh.resource import ResourceKey
from raftmesh.api.history import GUARD_ACTOR, REVERTED_STATES


def reverted_rescues(entries: Iterable[Entry], index: int, keys: Collection[ResourceKey]) -> Iterator[str]:
    """Yield the ids of the guards whose rescue is lost if these resources return to their state at a log index.

    Args:
        entries: The history after `index`.
    """
    for entry in entries:
        for event in entry.commit.events:
            if event.actor != GUARD_ACTOR or not GUARD.matches(event.key):
                continue
            guard_id = GUARD.suffix_of(ResourceKey(*event.key))
            guard = guard_of(entry.view, guard_id)
            # A state from before the guarded change does not contain that change.
            if guard is None or guard.state not in REVERTED_STATES or index < guard.index:
                continue
            if any(resource.key in keys for resource in guard.resources):
                yield guard_id
