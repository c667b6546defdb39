"""The work queue of a controller: each item is processed once at a time, when it is due, and again after a failure.

The rules are those of the work queues of Kubernetes' controllers (k8s.io/client-go/util/workqueue): an item that is
added several times is processed once; one that is added while it is processed is due again afterwards; one that failed
is due after a pause that doubles from failure to failure. Adding it meanwhile, because of a change that may help,
brings it forward to the end of the shortest pause: so nothing is ever retried without a pause.

    add ──> waiting ──take──> in progress ──done──> removed, or waiting again if it was added meanwhile
               ^                  └──failed──> waiting, for longer each time

Pure: the caller passes the time, in seconds of the controller's clock.
"""

import heapq
import math
from collections.abc import Hashable
from dataclasses import dataclass

from mesh.tasks.backoff import Backoff

AT_ONCE = -math.inf
RETRY_S_MIN, RETRY_S_MAX = 0.5, 60.0


@dataclass(slots=True, eq=False)
class _Entry:
    """The scheduling state of one queued item.

    Attributes:
        due_s: When it can be taken; None while it is in progress and was not added again.
        not_before_s: The end of the shortest pause after its last failure.
        backoff: None before the first failure.
        arrival: The sequence number of its heap entry; 0 while it is in progress.
    """

    due_s: float | None = None
    in_progress: bool = False
    not_before_s: float = AT_ONCE
    backoff: Backoff | None = None
    arrival: int = 0


class WorkQueue[Item: Hashable]:
    """A deduplicating work queue with delayed items and exponential back-off for each item."""

    def __init__(self) -> None:
        self._entries: dict[Item, _Entry] = {}
        # (due_s, sequence number, item) of each waiting item, and of some that no longer wait
        self._waiting: list[tuple[float, int, Item]] = []
        self._arrivals = 0

    def __len__(self) -> int:
        """Number of items that wait or are in progress."""
        return len(self._entries)

    def add(self, item: Item, due_s: float = AT_ONCE) -> None:
        """Make an item due at `due_s`, unless it is due earlier already."""
        entry = self._entries.get(item) or self._entries.setdefault(item, _Entry())
        due_s = max(due_s, entry.not_before_s)
        if entry.due_s is None or due_s < entry.due_s:
            self._wait(item, entry, due_s)

    def take(self, now_s: float, at_most: float = math.inf) -> list[Item]:
        """Return the due items, earliest first. Each is in progress until `done` or `failed`."""
        taken: list[Item] = []
        while len(taken) < at_most and (due_s := self.next_s()) is not None and due_s <= now_s:
            item = heapq.heappop(self._waiting)[2]
            entry = self._entries[item]
            entry.due_s, entry.in_progress, entry.arrival = None, True, 0
            taken.append(item)
        return taken

    def done(self, item: Item) -> None:
        """Mark an item as processed, and reset its back-off."""
        entry = self._entries.get(item)
        if entry is None:
            return
        if entry.due_s is None:
            del self._entries[item]
            return
        entry.in_progress, entry.backoff, entry.not_before_s = False, None, AT_ONCE
        self._wait(item, entry, entry.due_s)

    def failed(self, item: Item, now_s: float) -> float:
        """Record an item's failure. Return the seconds until it is due again, unless it is added sooner."""
        entry = self._entries.get(item)
        if entry is None:
            return 0.0
        entry.backoff = entry.backoff or Backoff(RETRY_S_MIN, RETRY_S_MAX)
        pause_s = entry.backoff.failed()
        entry.not_before_s = now_s + RETRY_S_MIN
        was_added = entry.due_s is not None
        entry.in_progress = False
        self._wait(item, entry, entry.not_before_s if was_added else now_s + pause_s)
        return pause_s

    def remove(self, item: Item) -> None:
        """Drop an item from the queue, along with its back-off. Idempotent."""
        self._entries.pop(item, None)

    def next_s(self) -> float | None:
        """When the next item is due; None if none is."""
        while self._waiting:
            if self._is_current(self._waiting[0]):
                return self._waiting[0][0]
            heapq.heappop(self._waiting)
        return None

    def _is_current(self, place: tuple[float, int, Item]) -> bool:
        entry = self._entries.get(place[2])
        return entry is not None and entry.arrival == place[1]

    def _wait(self, item: Item, entry: _Entry, due_s: float) -> None:
        entry.due_s = due_s
        if entry.in_progress:
            return
        entry.arrival = self._arrivals = self._arrivals + 1
        heapq.heappush(self._waiting, (due_s, entry.arrival, item))
        if len(self._waiting) > 2 * len(self._entries) + 64:  # outdated places may not be due for days
            self._waiting = sorted(filter(self._is_current, self._waiting))
