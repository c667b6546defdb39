"""Read past commits and states, from the worker's window of recent commits and from the audit trail before it.

The window (cp/runtime/view/history.py) has every write, with all values. The trail (cp/trail) has only the changes
by users, without keys. An index is read from exactly one of them, so nothing is missing or repeated where they meet.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import batched, takewhile
from typing import NamedTuple

from msgspec import structs

from cp.api.context import Context
from cp.api.encoding.events import AuditedEvent, Versions, resource_of
from cp.api.requests.consistency import is_index, read_number, read_time_ms, view_at
from cp.api.resources.restoration import WRITABLE_KINDS, position_of
from cp.http_errors import Problem
from cp.limits import HISTORY_SLICE
from cp.runtime.view.history import Entry, History
from cp.trail.filters import Filter
from cp.trail.reading import resource_before
from mesh.documents.codec import rfc3339
from mesh.records import ZONE_NAME
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.history import Beginning
from raftstore.types import Change, Commit, Event, Key, Op, Revision


class PastCommit(NamedTuple):
    """A commit, and the versions that its resources had before it."""

    commit: Commit
    before: Versions


class PastState(NamedTuple):
    """The state at a log index.

    Attributes:
        view: Before the window, only the changes by users are reverted in it, and only those of the selected keys.
        commits: The first change of each key that was reverted.
        withheld: The resources that are incomplete in the view, because the trail keeps no private keys.
        unknown: Those of them that are missing from the view altogether.
        reverted_from: The index of the view in which they were reverted, or 0.
    """

    view: View
    commits: Sequence[Commit] = ()
    withheld: frozenset[ResourceKey] = frozenset()
    unknown: frozenset[ResourceKey] = frozenset()
    reverted_from: int = 0


class _FormerVersions:
    """The versions before the revisions of one index. Each is decoded on request, because few of them are shown."""

    def __init__(self, revisions: Sequence[Revision]) -> None:
        changes = [change for revision in revisions for change in revision.changes]
        self._first = {change.key: change for change in reversed(changes)}

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        found = self._first.get(Key(kind, mesh, name))
        return resource_before(found) if found else None


# --- positions ----------------------------------------------------------------------------


async def beginning_of(context: Context) -> Beginning:
    """Return the point after which the history has every change by a user."""
    history = context.live.history
    index, time_ms = history.base_index, history.oldest_time_ms
    if not index:
        time_ms = next((entry.time_ms for _, entry in history.oldest_first(0)), None)
    elif (lasting := await context.trail.beginning()).log_index < index:
        index, time_ms = lasting
        if not time_ms:
            oldest = await _first_revision(context, Filter(), newest_first=False)
            time_ms = oldest.time_ms if oldest else history.oldest_time_ms
    return Beginning(index, rfc3339(time_ms) if time_ms else None)


async def beginning_after(context: Context, since: int) -> Beginning | None:
    """Return the beginning of the history if a request for the changes after `since` reaches it; otherwise None."""
    if since > context.live.history.base_index:
        return None
    beginning = await beginning_of(context)
    return beginning if since < beginning.index or not since else None


async def index_of(context: Context, text: str, name: str) -> int:
    """Return the log index for a parameter with an index or a time; 0 for a time before the history.

    Raises:
        Problem: The text is invalid, or a time in the future (400).
    """
    if is_index(text):
        return read_number(name, text)
    history, time_ms = context.live.history, read_time_ms(text, name)
    if (index := history.index_at(time_ms)) is not None:
        return index
    base = history.at(history.base_index)
    if last := await _first_revision(context, Filter(until=base.index, until_ms=time_ms), newest_first=True):
        return last.index
    beginning = await context.trail.beginning()
    if beginning.log_index:
        return min(beginning.log_index, base.index) if time_ms >= beginning.time_ms else 0
    # No user had changed anything yet. What the control plane has created shows whether the cluster existed.
    if not any(resource.created_ms <= time_ms for resource in base):
        return 0
    first = await _first_revision(context, Filter(until=base.index), newest_first=False)
    return first.index - 1 if first else base.index


async def _first_revision(context: Context, wanted: Filter, *, newest_first: bool) -> Revision | None:
    found = context.trail.revisions(wanted, newest_first=newest_first, with_values=False)
    async with aclosing(found):
        return await anext(found, None)


def too_old(name: str, text: str, beginning: Beginning) -> Problem:
    """Return the error (410) for a parameter that asks for a state before the history."""
    detail = f"{name}: {text[:40]} is before the history, which begins {beginning}; choose a later point"
    return Problem(410, "Compacted", detail, extra={"firstIndex": beginning.index})


# --- commits ------------------------------------------------------------------------------


def matches(wanted: Filter, event: Event) -> bool:
    """Return whether a filter selects an event, whatever its index and time."""
    key = event.key
    return (
        wanted.actor in ("", event.actor)
        and wanted.has_key(key)
        and (not wanted.text or wanted.text in f"{key.kind} {key.name} {event.actor} {event.cause}".lower())
    )


async def commits_of(
    context: Context, wanted: Filter, *, newest_first: bool = True, with_values: bool = True
) -> AsyncGenerator[PastCommit]:
    """Yield the commits that have a matching event. They may have other events, too."""
    entries, older = _split(context.live.history, wanted)
    recent = _recent_commits(entries[::-1] if newest_first else entries, wanted)
    lasting = lasting_commits(context, older, newest_first=newest_first, with_values=with_values)
    async with aclosing(recent), aclosing(lasting):
        for source in (recent, lasting) if newest_first else (lasting, recent):
            async for past in source:
                yield past


async def count_events(context: Context, wanted: Filter) -> int:
    """Return the number of matching events."""
    entries, older = _split(context.live.history, wanted)
    total = await context.trail.count(older) if _has_range(older) else 0
    events = (event for _, entry in entries for event in with_authors(entry.commit).events)
    for some in batched(events, HISTORY_SLICE, strict=False):
        total += len([event for event in some if matches(wanted, event)])
        await asyncio.sleep(0)
    return total


def _split(history: History, wanted: Filter) -> tuple[list[tuple[View, Entry]], Filter]:
    """Return the window's entries in a filter's range, and the filter for the rest of that range."""
    base, until = history.base_index, wanted.until
    entries = history.oldest_first(max(wanted.after, base))
    recent = [pair for pair in entries if until is None or pair[1].commit.index <= until]
    return recent, replace(wanted, until=base if until is None else min(until, base))


def _has_range(wanted: Filter) -> bool:
    return wanted.until is None or wanted.after < wanted.until


async def _recent_commits(
    entries: Iterable[tuple[View, Entry]], wanted: Filter
) -> AsyncGenerator[PastCommit]:
    scanned = 0
    for before, entry in entries:
        commit = with_authors(entry.commit)
        for event in commit.events:
            if matches(wanted, event):
                yield PastCommit(commit, before)
                break
        scanned += len(commit.events)
        if scanned > HISTORY_SLICE:
            scanned = 0
            await asyncio.sleep(0)


async def lasting_commits(
    context: Context, wanted: Filter, *, newest_first: bool = False, with_values: bool = True
) -> AsyncGenerator[PastCommit]:
    """Yield the matching changes of the audit trail, as commits."""
    if not _has_range(wanted):
        return
    together: list[Revision] = []
    found = context.trail.revisions(wanted, newest_first=newest_first, with_values=with_values)
    async with aclosing(found):
        async for revision in found:
            if together and revision.index != together[0].index:
                yield _as_commit(together)
                together = []
            together.append(revision)
    if together:
        yield _as_commit(together)


def _as_commit(revisions: Iterable[Revision]) -> PastCommit:
    ordered = sorted(revisions, key=lambda revision: revision.position)
    events = tuple(_as_event(revision, change) for revision in ordered for change in revision.changes)
    return PastCommit(Commit(ordered[0].index, events, revisions=tuple(ordered)), _FormerVersions(ordered))


def _as_event(revision: Revision, change: Change) -> AuditedEvent:
    return AuditedEvent(
        index=revision.index,
        term=revision.term,
        time_ms=revision.time_ms,
        actor=revision.actor,
        request_id=revision.request_id,
        cause=revision.cause,
        via=revision.via,
        op=Op.DELETE if change.is_deleted else Op.PUT,
        key=change.key,
        value=change.after or None,
        previous_version=change.previous_version,
        created_ms=change.created_ms or revision.time_ms,
        copied_by=revision.copied_by,
        is_withheld=change.is_redacted,
    )


def with_authors(commit: Commit) -> Commit:
    """Return a commit of the feed in which copies from Global name their author and reason, as in the trail."""
    copies = {
        (revision.request_id, change.key): revision
        for revision in commit.revisions
        if revision.copied_by
        for change in revision.changes
    }
    if not copies:
        return commit
    events: list[Event] = []
    for event in commit.events:
        if revision := copies.get((event.request_id, event.key)):
            copy = AuditedEvent(**structs.asdict(event), copied_by=revision.copied_by)
            events.append(structs.replace(copy, actor=revision.actor, cause=revision.cause))
        else:
            events.append(event)
    return structs.replace(commit, events=tuple(events))


# --- states -------------------------------------------------------------------------------


async def state_at(context: Context, index: int, wanted: Filter) -> PastState:
    """Return the state of the selected keys at an index. Raises Problem, with 410 if it is before the history."""
    history = context.live.history
    if index >= history.base_index:
        return PastState(await view_at(context, index))
    base = history.at(history.base_index)
    first: dict[Key, tuple[Revision, Change]] = {}
    # The trail decompresses only the values that are selected, so a key is left out once it was found.
    unseen = replace(
        wanted,
        after=index,
        until=base.index,
        actor="",
        text="",
        keys=lambda key: key not in first and (wanted.keys is None or wanted.keys(key)),
    )
    async for revision in context.trail.revisions(unseen, newest_first=False):
        for change in revision.changes:
            first.setdefault(change.key, (revision, change))
    # This comes after the search, because the oldest changes may expire meanwhile.
    if index < (await context.trail.beginning()).log_index:
        raise too_old("index", str(index), await beginning_of(context))
    return await asyncio.to_thread(_reverted, base, index, list(first.values()))


async def commit_at(context: Context, now: View, index: int) -> tuple[Commit, View | None]:
    """Return the commit with an index, without events if there is none, and the view before it if that is kept."""
    history = context.live.history
    if index > history.base_index:
        entries = history.between(index - 1, min(index, now.index))
        return with_authors(entries[0].commit) if entries else Commit(index, ()), history.at(index - 1)
    found = [past.commit async for past in lasting_commits(context, Filter(after=index - 1, until=index))]
    return found[0] if found else Commit(index, ()), None


def state_before(transaction: Commit, commit: Commit, before: View | None, now: View) -> PastState:
    """Return the state of a transaction's keys before it, given the result of `commit_at`."""
    if before is None:
        position = position_of(transaction, commit) - 1
        own = (revision for revision in commit.revisions if revision.position == position)
        return _reverted(now, commit.index - 1, [(each, change) for each in own for change in each.changes])
    keys = {event.key for event in transaction.events}
    earlier = takewhile(lambda event: event is not transaction.events[0], commit.events)
    written = [(ResourceKey(*event.key), resource_of(event)) for event in earlier if event.key in keys]
    return PastState(before.with_changes(before.index, written)[0] if written else before)


def _reverted(view: View, index: int, changes: Sequence[tuple[Revision, Change]]) -> PastState:
    """Return the state that results if each key gets its version before the first of these changes."""
    versions = [(ResourceKey(*change.key), resource_before(change)) for _, change in changes]
    # Restoring a resource depends on whether the zone had its name already.
    if ZONE_NAME.version(view) > index:
        versions.append((ZONE_NAME.key(), None))
    reverted, _ = view.with_changes(index, reversed(versions))
    redacted = (ResourceKey(*change.key) for _, change in changes if change.is_redacted)
    withheld = frozenset(key for key in redacted if key.kind in WRITABLE_KINDS)
    return PastState(
        view=reverted,
        commits=[Commit(revision.index, (_as_event(revision, change),)) for revision, change in changes],
        withheld=withheld,
        unknown=frozenset(key for key in withheld if reverted.get(*key) is None),
        reverted_from=view.index,
    )


def views_around(view: View, past: PastCommit) -> tuple[View, View]:
    """Return `view` with the versions that the resources of a commit had before it, and with those after it."""
    commit, before = past
    former = ((ResourceKey(*event.key), before.get(*event.key)) for event in commit.events)
    written = ((ResourceKey(*event.key), resource_of(event)) for event in commit.events)
    return view.with_changes(commit.index - 1, former)[0], view.with_changes(commit.index, written)[0]
