"""A window of the past: the most recent commits, each with the view after it.

Views share structure, so keeping one per commit costs about what the
commit changed. That answers three requests at no further cost: the state at an index
(`?at=`), the events after an index (watches that resume), and who changed what
(`/history`). Before the window the result is `Compacted`, never a guess.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cp.limits import HISTORY_BYTES_MAX, HISTORY_COMMITS_MAX
from mesh.view import View
from raftstore.errors import Compacted
from raftstore.types import Commit

# Measured with tracemalloc. The paths that a commit copies in the maps of the view; an event and its resource without
# the value, with their own paths.
_COMMIT_BYTES, _EVENT_BYTES = 2_000, 1_500
# A decoded value takes several times its bytes, except for long strings, of which large values consist.
_DECODED_FACTOR, _DECODED_EXTRA_BYTES_MAX = 3, 16_000
# Dropped entries are freed once they are one in so many.
_DROPPED_SHARE = 200


class Entry(NamedTuple):
    """A commit and the view after it.

    time_ms: when it was committed, but never before the previous commit: a new leader's clock may
    be behind the old one's, and times must not decrease.
    """

    commit: Commit
    view: View
    size: int
    time_ms: int


class History:
    """Entries in index order after a base view."""

    def __init__(
        self,
        base: View,
        *,
        commits_max: int = HISTORY_COMMITS_MAX,
        bytes_max: int = HISTORY_BYTES_MAX,
    ) -> None:
        self._base = base
        # The time of the base; unknown for a snapshot, the beginning of time for an empty view.
        self._base_time_ms: int | None = 0 if base.index == 0 else None
        self._entries: list[Entry] = []
        self._start = 0  # earlier entries are dropped, and cut off from time to time
        self._bytes = 0
        self._commits_max = commits_max
        self._bytes_max = bytes_max

    @property
    def base_index(self) -> int:
        """The oldest index whose state is available, and after which all events are."""
        return self._base.index

    def __len__(self) -> int:
        return len(self._entries) - self._start

    def append(self, commit: Commit, view: View) -> None:
        """Add the next commit; drop the oldest ones beyond the limits."""
        size = _memory_bytes(commit)
        previous = self._entries[-1].view if len(self) else self._base
        previous.release_order({(event.key.kind, event.key.mesh) for event in commit.events})
        last_ms = self._entries[-1].time_ms if len(self) else self._base_time_ms or 0
        time_ms = max((event.time_ms for event in commit.events), default=0)
        self._entries.append(Entry(commit, view, size, max(last_ms, time_ms)))
        self._bytes += size
        while len(self) > self._commits_max or (self._bytes > self._bytes_max and len(self) > 1):
            oldest = self._entries[self._start]
            self._base, self._base_time_ms = oldest.view, oldest.time_ms
            self._bytes -= oldest.size
            self._start += 1
        if self._start * _DROPPED_SHARE > len(self._entries):
            self._entries, self._start = (
                self._entries[self._start :],
                0,
            )  # a new list: iterations keep the old one

    def at(self, index: int) -> View:
        """Return the view at `index`, i.e. after the last commit up to it. Raises Compacted."""
        if index < self.base_index:
            raise Compacted(index, self.base_index)
        position = self._after(index)
        return self._base if position == self._start else self._entries[position - 1].view

    def after(self, index: int) -> Sequence[Commit]:
        """All commits later than `index`, oldest first. Raises Compacted."""
        if index < self.base_index:
            raise Compacted(index, self.base_index)
        return [entry.commit for entry in self._entries[self._after(index) :]]

    def index_at(self, time_ms: int) -> int | None:
        """Return the last index at or before a time (Unix milliseconds); None if the time is before the window."""
        position = bisect.bisect_right(self._entries, time_ms, lo=self._start, key=_time_ms)
        if position > self._start:
            return self._entries[position - 1].commit.index
        if self._base_time_ms is None or time_ms < self._base_time_ms:
            return None
        return self.base_index

    def time_ms_at(self, index: int) -> int | None:
        """When the view at `index` began, in Unix milliseconds; None if that is unknown."""
        position = self._after(index)
        return self._entries[position - 1].time_ms if position > self._start else self._base_time_ms or None

    def between(self, after: int, until: int) -> list[Entry]:
        """Return the retained entries later than `after` and not later than `until`, oldest first."""
        return self._entries[self._after(after) : self._after(until)]

    @property
    def oldest_time_ms(self) -> int | None:
        """The earliest time for which `index_at` has a result; None when nothing is kept."""
        if self._base_time_ms is not None:
            return self._base_time_ms
        return self._entries[self._start].time_ms if len(self) else None

    def oldest_first(self, after: int) -> Iterator[tuple[View, Entry]]:
        """Entries later than `after`, each with the view before it. Raises Compacted.

        The iteration is over the present entries: later additions and removals do not affect it.
        """
        before = self.at(after)
        for entry in self._entries[self._after(after) :]:
            yield before, entry
            before = entry.view

    def newest_first(self) -> Iterator[Entry]:
        """Entries from the newest to the oldest that is kept."""
        entries, start = self._entries, self._start
        return (entries[i] for i in range(len(entries) - 1, start - 1, -1))

    def _after(self, index: int) -> int:
        return bisect.bisect_right(self._entries, index, lo=self._start, key=_index)


def _memory_bytes(commit: Commit) -> int:
    """An estimate of the memory that a commit and the view after it keep."""
    sizes = (len(event.value or b"") for event in commit.events)
    return _COMMIT_BYTES + sum(
        _EVENT_BYTES + size + min(_DECODED_FACTOR * size, size + _DECODED_EXTRA_BYTES_MAX) for size in sizes
    )


def _index(entry: Entry) -> int:
    return entry.commit.index


def _time_ms(entry: Entry) -> int:
    return entry.time_ms
