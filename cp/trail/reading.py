"""Read the audit trail from this replica's store, one chunk at a time. Nothing of it stays in the worker's memory."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import batched, groupby, takewhile
from typing import NamedTuple

from msgspec import structs

from cp.runtime.view.live import LiveView
from cp.trail import window
from cp.trail.filters import Filter, Matcher
from cp.trail.segments import (
    CHUNK_PARTS,
    Beginning,
    Chunk,
    Contents,
    Heads,
    Part,
    contents_of,
    heads_of,
    read_heads,
    read_parts,
    runs_of,
)
from mesh.documents.codec import decode_value
from mesh.errors import BadRequest
from mesh.features import Feature
from mesh.resource import Resource, ResourceKey
from raftstore.codec import decode_revision
from raftstore.port import Store
from raftstore.state.trail import key_of, without_values
from raftstore.types import Change, Key, Revision


class Moved(Exception):
    """A listed record is gone, because the leader has compressed or deleted it meanwhile."""


class _Match(NamedTuple):
    """The number of matching changes in a chunk or run, and the parts with them, oldest first, if they were read."""

    changes: int
    parts: list[Revision]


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
        async with aclosing(self._matches(wanted, newest_first, with_parts=True)) as matches:
            async for match in matches:
                for part in reversed(match.parts) if newest_first else match.parts:
                    if held and (part.index != held[0].index or part.position != held[0].position):
                        yield _joined(held)
                        held = []
                    held.append(part if with_values else without_values(part))
        if held:
            yield _joined(held)

    async def count(self, wanted: Filter = Filter()) -> int:
        """Return the number of matching changes."""
        matches = self._matches(replace(wanted, is_whole=False), False, with_parts=False)
        return sum([match.changes async for match in matches])

    async def beginning(self) -> Beginning:
        """Return the point after which the trail is complete."""
        contents = await self.contents()
        return window.beginning_of(self._live.history) if self._is_in_window(contents) else contents.beginning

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

    async def _matches(
        self, wanted: Filter, newest_first: bool, *, with_parts: bool
    ) -> AsyncGenerator[_Match]:
        """Yield what matches in each chunk or run, in order. Other tasks run in between."""
        contents = await self.contents()
        if self._is_in_window(contents):
            async for match in self._in_window(wanted, newest_first):
                yield match
            return
        matcher = Matcher(replace(wanted, after=max(wanted.after, contents.beginning.log_index)))
        done = ""  # the name of the last part that was searched
        sources = _sources(contents, newest_first)
        while sources:
            first, last, source = sources.pop()
            first_ms = source.first_ms if isinstance(source, Chunk) else 0
            is_done = done and (first >= done if newest_first else last <= done)
            if is_done or not matcher.overlaps(first, last, first_ms):
                continue
            is_partly_done = first <= done <= last  # a new chunk has replaced runs that were searched
            try:
                match = await self._search(source, matcher, with_parts or is_partly_done)
            except Moved:
                sources = _sources(await self.contents(), newest_first)
                continue
            if is_partly_done:
                named = ((key_of(part).name, part) for part in match.parts)
                match = _match_of(
                    [part for name, part in named if (name < done if newest_first else name > done)]
                )
            done = first if newest_first else last
            yield match
            await asyncio.sleep(0)

    async def _search(self, source: Chunk | Sequence[Part], matcher: Matcher, with_parts: bool) -> _Match:
        """Return what matches in a chunk or a run. Raises Moved."""
        if not isinstance(source, Chunk):
            stored = await self.read([part.key for part in source])
            return _match_in([self.decrypted(decode_revision(value)) for value in stored], matcher)
        heads = read_heads(*await self.read([source.key]))
        rows = matcher.rows(heads)
        if not rows or not with_parts:
            return _Match(len(rows), [])
        by_part = _by_part(heads, rows)
        parts = zip(read_parts(await self.read(source.body_keys), by_part), by_part.values(), strict=True)
        return _Match(len(rows), [matcher.narrowed(part, heads, own) for part, own in parts])

    async def _in_window(self, wanted: Filter, newest_first: bool) -> AsyncGenerator[_Match]:
        history, matcher = self._live.history, Matcher(wanted)
        until = self._live.index if wanted.until is None else wanted.until
        commits = history.oldest_first(max(wanted.after, history.base_index))
        runs = list(
            batched(takewhile(lambda c: c[1].commit.index <= until, commits), CHUNK_PARTS, strict=False)
        )
        for run in reversed(runs) if newest_first else runs:
            yield _match_in([part for commit in run for part in window.revisions_in(*commit)], matcher)
            await asyncio.sleep(0)


def resource_before(change: Change) -> Resource | None:
    """Return the former version of a resource; None if there was none, or it was not kept or cannot be read."""
    if not change.before:
        return None
    key, created_ms = ResourceKey(*change.key), change.created_ms
    try:
        return decode_value(key, change.before, change.previous_version, created_ms, created_ms)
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


def _by_part(heads: Heads, rows: Sequence[int]) -> dict[int, list[int]]:
    return {number: list(own) for number, own in groupby(rows, heads.owners.__getitem__)}


def _match_in(parts: Sequence[Revision], matcher: Matcher) -> _Match:
    heads = heads_of(parts)
    rows = matcher.rows(heads)
    by_part = _by_part(heads, rows)
    return _Match(len(rows), [matcher.narrowed(parts[number], heads, own) for number, own in by_part.items()])


def _match_of(parts: list[Revision]) -> _Match:
    return _Match(sum(len(part.changes) for part in parts), parts)
