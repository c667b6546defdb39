"""Derive revisions from a worker's window of recent commits. There is no I/O.

Before cluster version 7 the store records none. The window then stands in for the trail, and is copied into it once.
"""

from collections.abc import Iterator
from itertools import groupby

from cp.runtime.view.history import Entry, History
from cp.trail.marking import STATUS_KINDS, is_by_user, substitute
from cp.trail.segments import Beginning
from mesh.documents.codec import encode_value
from mesh.resource import Resource
from mesh.view import View
from raftstore.types import Change, Event, Revision


def beginning_of(history: History) -> Beginning:
    """Return the point after which the window has all commits."""
    return Beginning(history.base_index, history.oldest_time_ms or 0)


def revisions_in(before: View, entry: Entry) -> Iterator[Revision]:
    """Yield a revision for each user's transaction in a commit."""
    transactions = groupby(entry.commit.events, lambda event: (event.request_id, event.actor, event.cause))
    for position, ((request_id, actor, cause), group) in enumerate(transactions):
        if not is_by_user(actor, cause):
            continue
        if events := [event for event in group if event.key.kind not in STATUS_KINDS]:
            first = events[0]
            changes = tuple(_change(event, before, entry.view) for event in events)
            yield Revision(
                first.index,
                position,
                0,
                first.term,
                first.time_ms,
                actor,
                cause,
                first.via,
                request_id,
                "",
                changes,
            )


def _change(event: Event, before: View, after: View) -> Change:
    former, is_deleted = before.get(*event.key), event.value is None
    is_redacted = bool(event.previous_version) and (former is None or substitute(former) is not None)
    created_ms = event.created_ms if event.previous_version else 0
    values = _kept(former), b"" if is_deleted else _kept(after.get(*event.key))
    return Change(event.key, is_deleted, event.previous_version, created_ms, is_redacted, *values)


def _kept(resource: Resource | None) -> bytes:
    if resource is None:
        return b""
    redacted = substitute(resource)
    return encode_value(resource) if redacted is None else redacted
