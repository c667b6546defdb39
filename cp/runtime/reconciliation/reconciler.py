"""Reconciles the log with what it should hold, key by key: a queue with back-off. No I/O, no clock.

    enqueue(key)                    an event may concern the key
    step(view, now) -> attempts     judge what is due; returns the transactions to submit
    decided(attempt, outcome, now)  the log's outcome, once the view includes it
    failed(attempt, error, now)     the store refused the transaction, or its outcome is unknown
    deadline()                      when to step again, if there is no event before

What should be written for a key is up to the judge: it looks at the view and returns what is missing, or that
nothing is. So no action depends on a single event. A key is judged again after each write for it, until nothing
is missing, and every failure leaves it in the queue.

- One write at a time for a key: its next judgement sees the outcome of the last one in the view.
- A write with an unknown outcome may still be applied. It is submitted again, as the same request, until its
  outcome is known: only then can the judge decide whether to undo it.
- Writes for one key that follow each other quickly are delayed more and more, whether their guards fail or another
  writer undoes them: two writers that disagree must not fill the log.
- Writes of many keys share a transaction. When a guard fails, the others are retried without that key.
"""

from __future__ import annotations

import heapq
import itertools
import logging
import math
from collections import OrderedDict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from mesh.backoff import Backoff
from mesh.resource import ResourceKey
from mesh.view import View
from raftstore.errors import Overloaded, StoreError, TooLarge, UnknownOutcome
from raftstore.types import Guard, Outcome, Txn, Write

log = logging.getLogger(__name__)

# Keys that one step judges: some milliseconds of the event loop.
JUDGED_MAX = 64
# Pending transactions; what becomes due meanwhile shares the next ones.
PENDING_MAX = 64
# Keys that share a transaction. One whose guard fails delays the others.
BATCH_MAX = 64
# Writes of one key that may follow each other without delay; each further delay is twice as long.
FREE_WRITES = 4
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 30.0
# A key that was not written for this long, and for twice its last delay, is written without delay again.
QUIET_S = 1.0
# The pauses after the store refused a write.
STORE_PAUSE_S_MIN = 0.1
STORE_PAUSE_S_MAX = 5.0


class Missing(NamedTuple):
    """What the log lacks for one key. Writes with equal actor and cause may share a transaction."""

    writes: tuple[Write, ...]
    guards: tuple[Guard, ...]
    actor: str
    cause: str


class Judge(Protocol):
    """Knows the desired state."""

    def judge(self, key: ResourceKey, view: View, now: float) -> Missing | float | None:
        """What is missing; or the time at which to judge the key again (by the same clock); or None."""


@dataclass(eq=False, slots=True)
class Attempt:
    """A transaction to submit. keys: in the order of their guards, each with the number of its guards."""

    txn: Txn
    keys: tuple[tuple[ResourceKey, int], ...]

    def failing(self, guard: int) -> ResourceKey | None:
        """The key whose guard failed; None if the log did not understand the transaction."""
        for key, guards in self.keys:
            if 0 <= guard < guards:
                return key
            guard -= guards
        return None


class _Recent(NamedTuple):
    """Consecutive writes of one key: how many, the time of the last one, and the delay after it."""

    writes: int
    at: float
    pause_s: float

    def is_over(self, now: float) -> bool:
        return now - self.at >= max(QUIET_S, 2 * self.pause_s)


class Reconciler:
    """See the module. request_id: returns a new id for each transaction."""

    def __init__(self, judge: Judge, request_id: Callable[[], str]) -> None:
        self._judge = judge
        self._request_id = request_id
        self._due: dict[ResourceKey, None] = {}
        self._timers: list[tuple[float, int, ResourceKey]] = []
        self._timer_of: dict[ResourceKey, float] = {}
        self._numbers = itertools.count()
        # Each is judged again afterwards, whatever happens meanwhile.
        self._pending: set[ResourceKey] = set()
        self._attempts = 0
        self._repeated: list[tuple[float, int, Attempt]] = []
        self._recent: OrderedDict[ResourceKey, _Recent] = OrderedDict()
        self._alone: set[ResourceKey] = set()
        self._store_backoff = Backoff(STORE_PAUSE_S_MIN, STORE_PAUSE_S_MAX)
        self._store_resumes_at = 0.0

    @property
    def is_blocked(self) -> bool:
        """The store refused the last write: no leader, no quorum, or overload."""
        return self._store_backoff.pause_s > 0.0

    @property
    def idle(self) -> bool:
        """Nothing is due or pending; timers may be set."""
        return not self._due and not self._pending

    def enqueue(self, key: ResourceKey, at: float = 0.0) -> None:
        """Judge the key at the next step, or at the first one at or after `at`."""
        if key in self._pending:
            return
        recent = self._recent.get(key)
        if recent is not None and recent.pause_s:
            at = max(at, recent.at + recent.pause_s)
        if at <= 0.0:
            self._due[key] = None
        elif key not in self._due and at < self._timer_of.get(key, math.inf):
            self._timer_of[key] = at
            heapq.heappush(self._timers, (at, next(self._numbers), key))

    def reset_backoff(self, key: ResourceKey) -> None:
        """Forget the recent writes of a key: the next one is progress, not a disagreement."""
        self._recent.pop(key, None)

    # --- what to submit -------------------------------------------------------------------

    def step(self, view: View, now: float) -> list[Attempt]:
        """Judge what is due, and return the transactions to submit."""
        self._release_delayed(now)
        if now < self._store_resumes_at:
            return []
        attempts = []
        while self._repeated and self._repeated[0][0] <= now:
            attempts.append(heapq.heappop(self._repeated)[2])
        found: dict[tuple[str, str], list[tuple[ResourceKey, Missing]]] = {}
        for key in list(itertools.islice(self._due, JUDGED_MAX)) if self._attempts < PENDING_MAX else ():
            del self._due[key]
            verdict = self._judged(key, view, now)
            if isinstance(verdict, Missing):
                own = (str(key), "") if key in self._alone else (verdict.actor, verdict.cause)
                found.setdefault(own, []).append((key, verdict))
            elif verdict is not None:
                self.enqueue(key, max(verdict, now))
        return attempts + [self._attempt(batch) for group in found.values() for batch in _batches(group)]

    def _judged(self, key: ResourceKey, view: View, now: float) -> Missing | float | None:
        """The judge's answer. An exception for one key must not stop the others."""
        try:
            return self._judge.judge(key, view, now)
        except Exception:
            log.exception("%s %s in mesh %r cannot be reconciled; trying again", key.kind, key.name, key.mesh)
            return now + PAUSE_S_MAX

    def deadline(self) -> float | None:
        """When to call `step` if there is no event before: 0 for at once; None for never."""
        while self._timers and self._timer_of.get(self._timers[0][2]) != self._timers[0][0]:
            heapq.heappop(self._timers)
        at = self._timers[0][0] if self._timers else math.inf
        if self._repeated:
            at = min(at, self._repeated[0][0])
        if self._due and self._attempts < PENDING_MAX:
            at = 0.0
        at = max(at, self._store_resumes_at)
        return None if math.isinf(at) else at

    def _release_delayed(self, now: float) -> None:
        """Make due what was delayed until now."""
        while self._timers and self._timers[0][0] <= now:
            at, _, key = heapq.heappop(self._timers)
            if self._timer_of.get(key) == at:
                del self._timer_of[key]
                self._due[key] = None

    def _attempt(self, batch: list[tuple[ResourceKey, Missing]]) -> Attempt:
        for key, _ in batch:
            self._pending.add(key)
            self._timer_of.pop(key, None)
        self._attempts += 1
        _, first = batch[0]
        txn = Txn(
            writes=tuple(write for _, missing in batch for write in missing.writes),
            guards=tuple(guard for _, missing in batch for guard in missing.guards),
            actor=first.actor,
            request_id=self._request_id(),
            cause=first.cause,
        )
        return Attempt(txn, tuple((key, len(missing.guards)) for key, missing in batch))

    # --- what came of it ------------------------------------------------------------------

    def decided(self, attempt: Attempt, outcome: Outcome, now: float) -> None:
        """The log has decided, and the view passed to `step` from now on includes it."""
        self._store_backoff.succeeded()
        self._store_resumes_at = 0.0
        guilty = None if outcome.failed_guard is None else attempt.failing(outcome.failed_guard)
        for key in self._release(attempt):
            self._alone.discard(key)
            if guilty in (None, key):
                self._count(key, now)
            self.enqueue(key)

    def failed(self, attempt: Attempt, error: StoreError, now: float) -> None:
        """The store did not decide."""
        if isinstance(error, TooLarge):
            if len(attempt.keys) == 1:
                key = attempt.keys[0][0]
                log.error("%s %s in mesh %r cannot be written: %s", key.kind, key.name, key.mesh, error)
            for key in self._release(attempt):
                self._alone.add(key)
                self.enqueue(key, now + PAUSE_S_MAX if len(attempt.keys) == 1 else 0.0)
            return
        pause_s = self._store_backoff.failed()
        if isinstance(error, Overloaded):
            pause_s = max(pause_s, error.retry_after_s)
        self._store_resumes_at = now + pause_s
        if isinstance(error, UnknownOutcome):
            heapq.heappush(self._repeated, (self._store_resumes_at, next(self._numbers), attempt))
            return
        for key in self._release(attempt):
            self.enqueue(key)

    def _release(self, attempt: Attempt) -> Iterator[ResourceKey]:
        self._attempts -= 1
        for key, _ in attempt.keys:
            self._pending.remove(key)
            yield key

    def _count(self, key: ResourceKey, now: float) -> None:
        """Count a write of a key: writes that follow each other quickly are delayed."""
        while self._recent and now - next(iter(self._recent.values())).at >= 2 * PAUSE_S_MAX:
            self._recent.popitem(last=False)
        recent = self._recent.pop(key, None)
        count = recent.writes + 1 if recent is not None and not recent.is_over(now) else 1
        doublings = min(count - FREE_WRITES - 1, 30)
        pause_s = min(PAUSE_S_MIN * 2.0**doublings, PAUSE_S_MAX) if doublings >= 0 else 0.0
        self._recent[key] = _Recent(count, now, pause_s)


def _batches(
    group: list[tuple[ResourceKey, Missing]],
) -> Iterator[list[tuple[ResourceKey, Missing]]]:
    for at in range(0, len(group), BATCH_MAX):
        yield group[at : at + BATCH_MAX]
