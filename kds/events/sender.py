"""The side of a link that has the events. Sans-io: it reads the local view and its history, and returns frames.

Nothing is kept for a receiver but a position: the frames are made from the log when the receiver has room for them, so
a slow or absent one costs nothing. What a change of one resource means for the receiver is the difference between the
copies before and after it, as kds/rules convert them.

If the log does not contain the position any more, or if that belongs to another log, the resources are compared
(kds/events/comparison.py).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from kds.events.comparison import Comparison
from kds.events.frames import Applied, Bookmark, Change, Commit, Compare, Contents, Digests, Frame, Resume
from kds.events.limits import BATCH_BYTES, BOOKMARK_S, SLICE, UNWRITTEN_INDEXES_MAX
from kds.port import LiveViews
from kds.rules.outgoing import UNSHARED_KINDS, OutgoingRules
from kds.rules.receiver import Withheld
from kds.rules.sent import changed_copies
from mesh.documents.codec import encode_value
from mesh.records import LINK_POSITION, LINK_STATUS
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View
from raftstore.errors import Compacted
from raftstore.types import Commit as LogCommit
from raftstore.types import Key


class Sender:
    """Sends the events after the receiver's position.

    position: everything up to this index is sent. last, acknowledged: the index of the last event that was sent, and
    of the last one that is applied; they do not change while nothing is sent.
    withheld: resources that the receiver cannot use, with the reason.
    may_end: whether a comparison of the state at an index may end now.
    oldest: the oldest position that may be resumed, whatever the history has. current: see Compare.
    """

    def __init__(self, live: LiveViews, rules: OutgoingRules, cluster: str, *, to_global: bool) -> None:
        self._live, self._rules, self._cluster = live, rules, cluster
        self._with_status = to_global  # a zone computes the status of copies itself
        self._wanted: Resume | None = None
        self._confirmed = False
        self._following = False
        self._comparison: Comparison | None = None
        self._bookmark = 0  # the last index that the receiver was told
        self._bookmark_at = 0.0
        self._unacknowledged: deque[tuple[int, float]] = deque()  # index of a commit, and when it was sent
        self.comparisons = 0
        self.may_end: Callable[[int], bool] = lambda index: True
        self.oldest = 0
        self.current: Callable[[View], tuple[str, ...]] = lambda view: ()
        self._current: tuple[str, ...] = ()
        self.position = 0
        self.last = self.acknowledged = 0
        self.sent = 0
        self.permitted = 0  # see Position
        self.withheld: dict[ResourceKey, str] = {}

    def received(self, frame: Frame) -> None:
        """Process a frame of the receiver."""
        match frame:
            case Resume():
                self._wanted, self._comparison, self._following = frame, None, False
                self._confirmed = False
            case Applied():
                while self._unacknowledged and self._unacknowledged[0][0] <= frame.index:
                    self.acknowledged = self._unacknowledged.popleft()[0]
            case Digests() | Contents() if self._comparison is not None:
                self._comparison.received(frame)

    def next(self, now: float) -> list[Frame] | None:
        """Return the next frames, a few milliseconds of work; [] if there is more to do, None if there is nothing."""
        if self._wanted is not None:
            return self._start(self._wanted)
        if self._comparison is not None:
            return self._compare(self._comparison, now)
        if not self._following:
            return None
        try:
            return self._events(now)
        except Compacted:
            return self._begin_comparison(restored=False)

    def skip(self, commit: LogCommit) -> bool:
        """Pass over the newest commit if it concerns no zone, and everything before it is sent. Returns whether it did.

        Most commits of Global are insights of one zone: the links of the others need not even wake up.
        """
        if self._with_status or not self._following:
            return False
        if commit.index - self._bookmark >= UNWRITTEN_INDEXES_MAX:
            return False
        if not all(_is_unshared(event.key) for event in commit.events):
            return False
        try:
            _, first = next(self._live.history.oldest_first(self.position))
        except (Compacted, StopIteration):
            return False
        if first.commit is not commit:
            return False
        self.position = commit.index
        return True

    @property
    def has_more_current(self) -> bool:
        """Whether Global has caught up with further zones since its last comparison, which has ended."""
        return self._following and not set(self.current(self._live.view)) <= set(self._current)

    def compare_again(self) -> None:
        """Compare the resources instead of sending the next events."""
        self.received(Resume(self._cluster, self.position, compare=True))

    @property
    def lag_events(self) -> int:
        """The number of log entries that are not sent yet, or not acknowledged."""
        behind = self._live.index - self.position if self._following else 0
        return len(self._unacknowledged) + behind

    def lag_s(self, now: float) -> float:
        """For how long the oldest of them has been waiting."""
        return now - self._unacknowledged[0][1] if self._unacknowledged else 0.0

    def due(self) -> float:
        """When `next` must be called at the latest."""
        return self._bookmark_at + BOOKMARK_S if self._following else float("inf")

    # --- the position ----------------------------------------------------------------------

    @property
    def awaits_view(self) -> bool:
        """Whether the receiver knows a later event than this replica. Then the view must include all that was committed
        before `confirm` is called: only after that it is certain that the log has lost the event."""
        wanted = self._wanted
        is_ahead = wanted is not None and wanted.cluster == self._cluster and wanted.index > self._live.index
        return is_ahead and not self._confirmed

    def confirm(self) -> None:
        """See awaits_view."""
        self._confirmed = True

    def _start(self, wanted: Resume) -> list[Frame] | None:
        if self.awaits_view:
            return None
        self._wanted = None
        restored = wanted.cluster != self._cluster or wanted.index > self._live.index
        if restored or wanted.compare or wanted.index < max(self._live.history.base_index, self.oldest):
            return self._begin_comparison(restored)
        self._follow(wanted.index)
        return []

    def _follow(self, index: int) -> None:
        self.position = self._bookmark = self.last = self.acknowledged = index
        self._following = True
        self._bookmark_at = float("-inf")
        self._unacknowledged.clear()

    def _begin_comparison(self, restored: bool) -> list[Frame]:
        self._following = False
        view = self._live.view
        self.comparisons += 1
        self._comparison = Comparison(
            self.comparisons, view, self._copy, with_status=self._with_status, may_end=self.may_end
        )
        self._current = self.current(view)
        return [Compare(self.comparisons, view.index, restored, self._current, self.permitted)]

    def _compare(self, comparison: Comparison, now: float) -> list[Frame] | None:
        frames = comparison.next()
        if comparison.done:
            self._comparison = None
            self._follow(comparison.index)
            self._bookmark_at = now
        self.sent += comparison.taken()
        return frames

    # --- events ----------------------------------------------------------------------------

    def _events(self, now: float) -> list[Frame] | None:
        frames: list[Frame] = []
        size = steps = 0
        for before, entry in islice(self._live.history.oldest_first(self.position), SLICE):
            commit = entry.commit
            changes = tuple(self._changes(before, entry.view, {event.key for event in commit.events}))
            self.position = commit.index
            steps += 1
            if changes:
                frames.append(Commit(commit.index, changes, commit.events[0].time_ms))
                self.sent += len(changes)
                self.last = self._bookmark = commit.index
                self._bookmark_at = now
                self._unacknowledged.append((commit.index, now))
                size += sum(len(change.value or b"") for change in changes)
                if size > BATCH_BYTES:
                    return frames
        if steps < SLICE:
            self.position = max(self.position, self._live.index)
        if is_due(self.due(), now) or self.position - self._bookmark >= UNWRITTEN_INDEXES_MAX:
            frames.append(Bookmark(self.position))
            self._bookmark, self._bookmark_at = self.position, now
        return frames if frames or steps == SLICE else None

    def _changes(self, before: View, after: View, keys: Iterable[tuple[str, str, str]]) -> Iterator[Change]:
        """What the receiver sees of a commit: deletions first, as a name may pass to another resource."""
        changed = Changes(frozenset(ResourceKey(*key) for key in keys), frozenset())
        copies = changed_copies(self._rules, before, after, changed)
        if self.withheld:
            for key in self.withheld.keys() & set(self._rules.affected(before, after, changed)):
                self._copy(key, after)  # forgets the reason if it no longer applies
        self.withheld.update((each.key, each.reason) for each in copies.withheld)
        there = {copy.key for copy in copies.copies}
        yield from (Change(*key) for key in copies.removed if key not in there)
        yield from (Change(*copy.key, encode_value(copy), copy.version) for copy in copies.copies)

    def _copy(self, key: ResourceKey, view: View) -> Resource | None:
        resource = view.get(*key)
        copy = self._rules.convert(resource, view) if resource is not None else None
        if isinstance(copy, Withheld):
            self.withheld[key] = copy.reason
            return None
        self.withheld.pop(key, None)
        return copy


def _is_unshared(key: Key) -> bool:
    return key.kind in UNSHARED_KINDS or LINK_POSITION.matches(key) or LINK_STATUS.matches(key)


def is_due(at: float, now: float) -> bool:
    """Return whether a timer that was set to `at` has expired; event loops may fire it a little early."""
    return now >= at - 0.001
