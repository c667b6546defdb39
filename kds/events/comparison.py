"""The sender's part of a comparison: which resources does the receiver lack, have otherwise, or have too many?

The receiver begins with the digests of everything. Where these differ, the sender asks for those of smaller ranges,
then for their contents (see kds/events/digests.py). It compares one state of the log, a persistent view; events after
that are sent when the comparison has ended.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from kds.events import digests
from kds.events.digests import Range
from kds.events.frames import Ask, Change, Compared, Contents, Differences, Digests, Frame
from kds.events.limits import BATCH_BYTES, LISTED_MAX, RANGES_MAX, SLICE
from kds.rules.held_changes import IDENTITY
from mesh.documents.codec import encode_value
from mesh.resource import Resource, ResourceKey
from mesh.view import View

Copy = Callable[[ResourceKey, View], Resource | None]


class Comparison:
    """copy: the copy of a resource in a view, or None if it does not travel. index: of the compared state.

    may_end: see Sender.
    """

    def __init__(
        self,
        id: int,
        view: View,
        copy: Copy,
        *,
        with_status: bool,
        may_end: Callable[[int], bool] = lambda index: True,
    ) -> None:
        self.index = view.index
        self._id, self._may_end = id, may_end
        self.done = False
        self._view, self._copy, self._with_status = view, copy, with_status
        self._unread: Iterator[Resource] = iter(view.unordered())
        self._items: list[digests.Item] = []
        self._own: digests.Digests | None = None
        self._received: deque[Digests | Contents] = deque()
        self._asked = 1  # ranges without a response; the receiver begins unasked
        self._ask: deque[tuple[Range, bool]] = deque()  # whether the contents are needed
        self._first: deque[ResourceKey] = deque()
        self._send: deque[ResourceKey] = deque()
        self._absent: list[int] = []
        self._taken = 0

    def received(self, frame: Digests | Contents) -> None:
        """Answers to an earlier comparison are ignored, and so are more answers than there were questions."""
        if frame.id == self._id and len(self._received) < self._asked:
            self._received.append(frame)

    def taken(self) -> int:
        """Return the number of resources that were sent since the last call."""
        taken, self._taken = self._taken, 0
        return taken

    def next(self) -> list[Frame] | None:
        """See Sender.next."""
        if self._own is None:
            return self._read()
        if self._received:
            self._look(self._received.popleft())
            return []
        if self._ask:
            return [self._next_question()]
        if self._first or self._send or self._absent:
            return [self._next_differences()]
        if self._asked or not self._may_end(self.index):
            return None
        self.done = True
        return [Compared(self.index)]

    def _read(self) -> list[Frame]:
        """Convert the next resources."""
        read = 0
        for resource in islice(self._unread, SLICE):
            read += 1
            copy = self._copy(resource.key, self._view)
            if copy is not None:
                item = digests.item(copy, with_status=self._with_status)
                self._items.append(item._replace(key=resource.key))
        if read < SLICE:
            self._own = digests.Digests(self._items)
            self._items = []
        return []

    def _look(self, frame: Digests | Contents) -> None:
        assert self._own is not None
        for start, bits, first, second in frame.ranges:
            self._asked -= 1
            if isinstance(frame, Contents):
                self._compare_contents(self._own, Range(start, bits), dict(zip(first, second, strict=False)))
                continue
            for part, total, count in zip(Range(start, bits).parts(), first, second, strict=False):
                self._compare_sums(self._own, part, total, count)

    def _compare_sums(self, own: digests.Digests, part: Range, total: int, count: int) -> None:
        if own.sum(part) == total and own.count(part) == count:
            return
        if count == 0:
            self._queue(item.key for item in own.items(part))
            return
        contents = own.count(part) + count <= LISTED_MAX or part.bits <= digests.PART_BITS
        self._ask.append((part, contents))

    def _compare_contents(self, own: digests.Digests, part: Range, theirs: dict[int, int]) -> None:
        self._queue(item.key for item in own.items(part) if theirs.pop(item.hash, None) != item.fingerprint)
        self._absent.extend(theirs)

    def _queue(self, keys: Iterable[ResourceKey]) -> None:
        """The identity of Global goes first, then the meshes: what is in them means nothing without them."""
        for key in keys:
            if key.kind == IDENTITY.kind:
                self._first.appendleft(key)
            elif key.kind == "Mesh":
                self._first.append(key)
            else:
                self._send.append(key)

    def _next_question(self) -> Ask:
        some = [self._ask.popleft() for _ in range(min(RANGES_MAX, len(self._ask)))]
        self._asked += len(some)
        return Ask(
            digests=tuple((part.start, part.bits) for part, contents in some if not contents),
            contents=tuple((part.start, part.bits) for part, contents in some if contents),
        )

    def _next_differences(self) -> Differences:
        changes: list[Change] = []
        size = 0
        while (self._first or self._send) and len(changes) < SLICE and size < BATCH_BYTES:
            copy = self._copy((self._first or self._send).popleft(), self._view)
            assert copy is not None
            changes.append(Change(*copy.key, encode_value(copy), copy.version))
            size += len(changes[-1].value or b"")
        self._taken += len(changes)
        absent, self._absent = tuple(self._absent[:SLICE]), self._absent[SLICE:]
        return Differences(tuple(changes), absent)
