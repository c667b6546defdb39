"""Keep a bounded window of the most recent commits, each with the view that resulted from it.

Views share structure, so keeping one per commit costs about as much memory as the commit changed. The window serves
the state at an index (`?at=`), and the events after an index (watches and zones that resume). A request for an index
before the window raises `Compacted`; the result is never guessed. Users' changes last longer, in cp/trail.

The limit counts estimated memory, because the encoded values are only a fourth of it or less. Keeping only the events
would save three quarters, but `?at=` would then decode thousands of resources on the event loop.
"""

import bisect
from collections import deque
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cp.limits import DEPARTED_INSIGHTS_MAX, HISTORY_BYTES_MAX, HISTORY_COMMITS_MAX
from mesh.resource import Resource
from mesh.view import View
from raftstore.errors import Compacted
from raftstore.types import Commit

# The fixed memory cost of a commit and of an event, measured with tracemalloc. A commit copies paths in the view's
# persistent maps. An event adds itself, its resource without the value, and further paths.
_COMMIT_BYTES, _EVENT_BYTES = 2_000, 1_500
# A value is kept as JSON and decoded. The latter has about as many bytes, and this many more for each object and list.
# Parts that Dataplanes share count in full for each.
_CONTAINER_BYTES = 50
# Dropped entries are freed once they make up more than 1/_DROPPED_SHARE of the list.
_DROPPED_SHARE = 200
_WITH_CERTIFICATES = ("DataplaneInsight", "ZoneEgressInsight")


class Entry(NamedTuple):
    """A commit and the view that resulted from it.

    Attributes:
        size: The estimated memory that the entry keeps, in bytes.
        time_ms: The time of the commit, in Unix milliseconds. It is never before that of the previous entry, even if a
            new leader's clock is behind the old one's.
    """

    commit: Commit
    view: View
    size: int
    time_ms: int


class History:
    """The most recent commits in index order, limited in number and in estimated memory.

    Args:
        base: The view before the first commit.

    Attributes:
        departed: The last insights of proxies that were deleted, newest first, also from before the window. They say
            which certificates to revoke along with a token, so other proxies' statuses must not push them out.
    """

    def __init__(
        self,
        base: View,
        *,
        commits_max: int = HISTORY_COMMITS_MAX,
        bytes_max: int = HISTORY_BYTES_MAX,
    ) -> None:
        self._base = base
        # The time of the base view: None for a snapshot, whose time is unknown, and 0 for an empty log.
        self._base_time_ms: int | None = 0 if base.index == 0 else None
        self._entries: list[Entry] = []
        self._start = 0  # the position of the oldest retained entry; earlier ones are freed in batches
        self._bytes = 0
        self.departed: deque[Resource] = deque(maxlen=min(DEPARTED_INSIGHTS_MAX, commits_max))
        self._commits_max = commits_max
        self._bytes_max = bytes_max

    @property
    def base_index(self) -> int:
        """The oldest index whose view is available. All commits after it are retained."""
        return self._base.index

    def __len__(self) -> int:
        return len(self._entries) - self._start

    def append(self, commit: Commit, view: View) -> None:
        """Add the next commit; drop the oldest ones beyond the limits."""
        size = _memory_bytes(commit)
        previous = self._entries[-1].view if len(self) else self._base
        previous.release_order({(event.key.kind, event.key.mesh) for event in commit.events})
        for event in commit.events:
            if (
                event.value is None
                and event.key.kind in _WITH_CERTIFICATES
                and (last := previous.get(*event.key))
            ):
                self.departed.appendleft(last)
        last_ms = self._entries[-1].time_ms if len(self) else self._base_time_ms or 0
        time_ms = max((event.time_ms for event in commit.events), default=0)
        # A new leader's clock may be slow, but `index_at` needs times that never decrease.
        self._entries.append(Entry(commit, view, size, max(last_ms, time_ms)))
        self._bytes += size
        while len(self) > self._commits_max or (self._bytes > self._bytes_max and len(self) > 1):
            oldest = self._entries[self._start]
            self._base, self._base_time_ms = oldest.view, oldest.time_ms
            self._bytes -= oldest.size
            self._start += 1
        if self._start * _DROPPED_SHARE > len(self._entries):
            # Make a new list, because running iterations still use the old one.
            self._entries, self._start = self._entries[self._start :], 0

    def at(self, index: int) -> View:
        """Return the view after the last commit up to `index`. Raises Compacted if that is before the window."""
        if index < self.base_index:
            raise Compacted(index, self.base_index)
        position = self._after(index)
        return self._base if position == self._start else self._entries[position - 1].view

    def after(self, index: int) -> Sequence[Commit]:
        """Return all commits after `index`, oldest first. Raises Compacted if that is before the window."""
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
        """Return the time of the last commit up to `index`, in Unix milliseconds; None if that is unknown."""
        position = self._after(index)
        return self._entries[position - 1].time_ms if position > self._start else self._base_time_ms or None

    def commit_time_ms(self, index: int) -> int:
        """Return the time that the log has for the last commit up to `index`; 0 if that commit is not retained.

        Unlike `time_ms_at`, this does not depend on earlier commits, so it is the same on all replicas.
        """
        position = self._after(index)
        events = self._entries[position - 1].commit.events if position > self._start else ()
        return events[0].time_ms if events else 0

    def between(self, after: int, until: int) -> list[Entry]:
        """Return the retained entries later than `after` and not later than `until`, oldest first."""
        return self._entries[self._after(after) : self._after(until)]

    @property
    def oldest_time_ms(self) -> int | None:
        """The earliest time for which `index_at` has a result, in Unix milliseconds; None if there is none."""
        if self._base_time_ms is not None:
            return self._base_time_ms
        return self._entries[self._start].time_ms if len(self) else None

    def oldest_first(self, after: int) -> Iterator[tuple[View, Entry]]:
        """Yield each entry after the index `after`, oldest first, as a pair of the preceding view and the entry.

        Entries that are added or dropped once the iteration has begun do not affect it.

        Raises:
            Compacted: The index is before the window.
        """
        before = self.at(after)
        for entry in self._entries[self._after(after) :]:
            yield before, entry
            before = entry.view

    def newest_first(self) -> Iterator[Entry]:
        """Return an iterator over the retained entries, from the newest to the oldest."""
        entries, start = self._entries, self._start
        return (entries[i] for i in range(len(entries) - 1, start - 1, -1))

    def _after(self, index: int) -> int:
        """Return the list position of the first retained entry after a log index."""
        return bisect.bisect_right(self._entries, index, lo=self._start, key=_index)


def _memory_bytes(commit: Commit) -> int:
    """Estimate the bytes of memory that a commit and its resulting view keep."""
    values = (event.value or b"" for event in commit.events)
    return _COMMIT_BYTES + sum(
        _EVENT_BYTES + 2 * len(value) + _CONTAINER_BYTES * (value.count(b"{") + value.count(b"["))
        for value in values
    )


def _index(entry: Entry) -> int:
    return entry.commit.index


def _time_ms(entry: Entry) -> int:
    return entry.time_ms
