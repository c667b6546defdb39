"""Read the audit trail from this replica's store, one chunk at a time. Nothing of it stays in the worker's memory."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from itertools import batched
from typing import NamedTuple

from msgspec import structs

from cp.runtime.view.live import LiveView
from cp.trail import window
from cp.trail.segments import (
    CHUNK_PARTS,
    Beginning,
    Chunk,
    Contents,
    Part,
    Values,
    contents_of,
    index_of,
    read_heads,
    runs_of,
)
from mesh.documents.codec import decode_value
from mesh.errors import BadRequest
from mesh.features import Feature
from mesh.resource import Resource, ResourceKey
from raftstore.codec import INDEX_MAX, decode_revision, pack
from raftstore.port import Store
from raftstore.state.trail import key_of, without_values
from raftstore.types import Change, Key, Revision


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """Selects changes. An empty field selects all.

    Attributes:
        after, until: The range of log indexes, which excludes the first and includes the second.
        after_ms, until_ms: The same for Unix milliseconds.
        mesh: Selects the Mesh itself, too.
        keys: Called for each key that the other fields select. Its result may change during a read.
        text: A part of "KIND NAME ACTOR CAUSE", in lower case.
        is_whole: Whether a revision with a matching change comes with its other changes, too.
    """

    after: int = 0
    until: int | None = None
    after_ms: int | None = None
    until_ms: int | None = None
    kind: str = ""
    mesh: str = ""
    name: str = ""
    actor: str = ""
    keys: Callable[[Key], bool] | None = None
    text: str = ""
    is_whole: bool = False

    def has_key(self, key: Key) -> bool:
        """Return whether the fields that concern keys select this one."""
        return (
            (not self.name or self.name == key.name)
            and (not self.kind or self.kind == key.kind)
            and (not self.mesh or self.mesh == (key.name if key.kind == "Mesh" else key.mesh))
            and (self.keys is None or self.keys(key))
        )


class Segment(NamedTuple):
    """The range and number of some consecutive revisions. A very large revision counts several times."""

    first_index: int
    last_index: int
    first_ms: int
    last_ms: int
    revisions: int


class Moved(Exception):
    """A listed record is gone, because the leader has compressed or deleted it meanwhile."""


class _Matcher:
    """Applies a filter during one read."""

    def __init__(self, wanted: Filter) -> None:
        self._wanted = wanted
        self._indexes = wanted.after, INDEX_MAX if wanted.until is None else wanted.until
        self._times = (
            -1 if wanted.after_ms is None else wanted.after_ms,
            INDEX_MAX if wanted.until_ms is None else wanted.until_ms,
        )
        self._has_keys = bool(wanted.kind or wanted.mesh or wanted.name or wanted.keys)
        self._is_wanted = wanted.has_key
        self.needles = [pack(text) for text in (wanted.name, wanted.actor, wanted.mesh, wanted.kind) if text]

    def overlaps(self, first: str, last: str, first_ms: int = 0, last_ms: int = INDEX_MAX) -> bool:
        """Return whether anything between two parts, and between two times, may match."""
        (after, until), (after_ms, until_ms) = self._indexes, self._times
        return (
            index_of(last) > after
            and index_of(first) <= until
            and last_ms > after_ms
            and first_ms <= until_ms
        )

    def numbers(self, parts: Sequence[Revision]) -> list[int]:
        """Return the positions of the parts that have a matching change."""
        (after, until), (after_ms, until_ms), actor = self._indexes, self._times, self._wanted.actor
        by_change = self._has_keys or self._wanted.text
        return [
            number
            for number, part in enumerate(parts)
            if after < part.index <= until
            and after_ms < part.time_ms <= until_ms
            and (not actor or part.actor == actor)
            and (not by_change or self.changes(part))
        ]

    def changes(self, part: Revision) -> Sequence[Change]:
        """Return the changes of a part whose keys match."""
        changes: Sequence[Change] = part.changes
        if self._has_keys:
            changes = [change for change in changes if self._is_wanted(change.key)]
        if text := self._wanted.text:
            origin = f"{part.actor} {part.cause}"
            changes = [c for c in changes if text in f"{c.key.kind} {c.key.name} {origin}".lower()]
        return changes

    def narrowed(self, part: Revision) -> Revision:
        """Return a part with only the changes that were asked for."""
        changes = part.changes if self._wanted.is_whole else self.changes(part)
        return part if len(changes) == len(part.changes) else structs.replace(part, changes=tuple(changes))


class Trail:
    """A worker's access to the audit trail. It has at least the changes that are in the worker's view.

    Its methods raise StoreError if the store cannot be reached.

    Args:
        decrypt: Returns the plain form of a key's stored value.
    """

    def __init__(self, store: Store, live: LiveView, decrypt: Callable[[Key, bytes], bytes]) -> None:
        self._store = store
        self._live = live
        self._decrypt = decrypt

    async def revisions(
        self, wanted: Filter = Filter(), *, newest_first: bool = True, with_values: bool = True
    ) -> AsyncGenerator[Revision]:
        """Yield the revisions that have matching changes, each with only those."""
        held: list[Revision] = []
        async with aclosing(self._matching(wanted, newest_first, with_values)) as runs:
            async for run in runs:
                for part in run:
                    if held and (part.index != held[0].index or part.position != held[0].position):
                        yield _joined(held)
                        held = []
                    held.append(part)
        if held:
            yield _joined(held)

    async def count(self, wanted: Filter = Filter()) -> int:
        """Return the number of matching changes."""
        return sum([sum(len(p.changes) for p in run) async for run in self._matching(wanted, False, False)])

    async def beginning(self) -> Beginning:
        """Return the point after which the trail is complete."""
        contents = await self.contents()
        return window.beginning_of(self._live.history) if self._is_in_window(contents) else contents.beginning

    async def segments(self) -> list[Segment]:
        """Return an outline of the trail, oldest first, without decompressing anything."""
        contents = await self.contents()
        chunks = [
            Segment(index_of(chunk.first), index_of(chunk.last), chunk.first_ms, chunk.last_ms, chunk.parts)
            for chunk in contents.chunks
        ]
        newer = Filter(after=chunks[-1].last_index if chunks else 0)
        return chunks + [
            Segment(revision.index, revision.index, revision.time_ms, revision.time_ms, 1)
            async for revision in self.revisions(newer, newest_first=False, with_values=False)
        ]

    # --- records ------------------------------------------------------------------------------

    async def contents(self) -> Contents:
        """Return the list of the trail's records."""
        return contents_of(await self._store.list_trail())

    async def read(self, keys: Sequence[Key]) -> list[bytes]:
        """Return the decrypted values of listed records. Raises Moved."""
        values = [value for value in (await self._store.read_trail(keys)).values if value is not None]
        if len(values) < len(keys):
            raise Moved
        return values

    def decrypted(self, part: Revision) -> Revision:
        """Return a part with plain values. The store has copied them as they were stored."""
        changes = []
        for change in part.changes:
            before, after = self._decrypt(change.key, change.before), self._decrypt(change.key, change.after)
            is_plain = before is change.before and after is change.after
            changes.append(change if is_plain else structs.replace(change, before=before, after=after))
        return structs.replace(part, changes=tuple(changes))

    # --- searching ----------------------------------------------------------------------------

    def _is_in_window(self, contents: Contents) -> bool:
        return contents.is_upgraded or not Feature.AUDIT_TRAIL.is_enabled(self._live.view)

    async def _matching(
        self, wanted: Filter, newest_first: bool, with_values: bool
    ) -> AsyncGenerator[list[Revision]]:
        """Yield runs of matching parts in order. Other tasks run in between."""
        contents = await self.contents()
        if self._is_in_window(contents):
            async for found in self._in_window(wanted, newest_first, with_values):
                yield found
            return
        matcher = _Matcher(replace(wanted, after=max(wanted.after, contents.beginning.log_index)))
        done = ""  # the name of the last part that was searched
        sources = _sources(contents, newest_first)
        while sources:
            first, last, source = sources.pop()
            times = (source.first_ms, source.last_ms) if isinstance(source, Chunk) else ()
            is_done = done and (first >= done if newest_first else last <= done)
            if is_done or not matcher.overlaps(first, last, *times):
                continue
            try:
                found = await self._search(source, matcher, with_values)
            except Moved:
                sources = _sources(await self.contents(), newest_first)
                continue
            if first <= done <= last:
                names = ((key_of(part).name, part) for part in found)
                found = [part for name, part in names if (name < done if newest_first else name > done)]
            done = first if newest_first else last
            yield found[::-1] if newest_first else found
            await asyncio.sleep(0)

    async def _search(
        self, source: Chunk | Sequence[Part], matcher: _Matcher, with_values: bool
    ) -> list[Revision]:
        """Return the matching parts of a chunk or a run, oldest first. Raises Moved."""
        if not isinstance(source, Chunk):
            parts = list(map(decode_revision, await self.read([part.key for part in source])))
            shown = self.decrypted if with_values else without_values
            return [shown(matcher.narrowed(parts[number])) for number in matcher.numbers(parts)]
        (stored,) = await self.read([source.key])
        heads = read_heads(stored, matcher.needles)
        numbers = matcher.numbers(heads)
        if not numbers or not with_values:
            return [matcher.narrowed(heads[number]) for number in numbers]
        values = Values(await self.read(source.value_keys))
        return [matcher.narrowed(values.added_to(number, heads[number])) for number in numbers]

    async def _in_window(
        self, wanted: Filter, newest_first: bool, with_values: bool
    ) -> AsyncGenerator[list[Revision]]:
        history, matcher = self._live.history, _Matcher(wanted)
        commits = list(history.oldest_first(max(wanted.after, history.base_index)))
        runs = list(batched(commits, CHUNK_PARTS, strict=False))
        for run in reversed(runs) if newest_first else runs:
            parts = [part for commit in run for part in window.revisions_in(*commit, with_values=with_values)]
            found = [matcher.narrowed(parts[number]) for number in matcher.numbers(parts)]
            yield found[::-1] if newest_first else found
            await asyncio.sleep(0)


def resource_before(revision: Revision, change: Change) -> Resource | None:
    """Return the former version of a resource; None if there was none, or it was not kept or cannot be read."""
    return _resource(change.key, change.before, change.previous_version, change.created_ms, change.created_ms)


def resource_after(revision: Revision, change: Change) -> Resource | None:
    """Return the new version of a resource; None after a deletion, or if it was not kept or cannot be read."""
    created_ms = change.created_ms or revision.time_ms
    return _resource(change.key, change.after, revision.index, created_ms, revision.time_ms)


def _resource(key: Key, value: bytes, version: int, created_ms: int, modified_ms: int) -> Resource | None:
    try:
        return decode_value(ResourceKey(*key), value, version, created_ms, modified_ms) if value else None
    except BadRequest:
        return None


def _sources(contents: Contents, newest_first: bool) -> list[tuple[str, str, Chunk | Sequence[Part]]]:
    """Return what there is to search, with the names of its first and last part. The first to search is at the end."""
    sources: list[tuple[str, str, Chunk | Sequence[Part]]] = [(c.first, c.last, c) for c in contents.chunks]
    sources += [(run[0].name, run[-1].name, run) for run in runs_of(contents.parts)]
    return sources if newest_first else sources[::-1]


def _joined(parts: list[Revision]) -> Revision:
    if len(parts) == 1:
        return parts[0]
    parts.sort(key=lambda part: part.part)
    return structs.replace(parts[0], changes=tuple(change for part in parts for change in part.changes))
