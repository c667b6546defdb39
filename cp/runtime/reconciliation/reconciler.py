"""Reconciles the log with what it should hold, key by key. No I/O, no clock.

    enqueue(key)                      an event may concern the key
    step(view, now) -> attempts       reconcile what is due; returns the transactions to submit
    completed(attempt, outcome, now)  the log's outcome, once the view includes it
    failed(attempt, error, now)       the store refused the transaction, or its outcome is unknown
    deadline()                        when to step again, if there is no event before

A reconcile function looks at the view and returns the writes that are missing for one key, so no action depends on a
single event. A key is reconciled again after each write for it, until nothing is missing, and every failure leaves it
in the queue.

- One write at a time for a key: its next reconciliation sees the outcome of the last one in the view.
- A write with an unknown outcome may still be applied. It is submitted again, as the same request, until its
  outcome is known: only then can the reconcile function decide whether to undo it.
- Writes for one key that follow each other quickly are delayed more and more, whether their preconditions fail or
  another writer undoes them: two writers that disagree must not fill the log.
- Writes of many keys share a transaction. When a precondition fails, the others are retried without that key.
- A reconciler with a `pace` pauses once it exceeds that rate of transactions, so that the next one is fuller.
- An exception concerns only its key, which is retried with back-off.
"""

import logging
import math
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from cp.runtime.provenance import ACTOR, request_id
from cp.runtime.reconciliation.work_queue import WorkQueue
from mesh.resource import Resource, ResourceKey
from mesh.tasks.backoff import Backoff
from mesh.tasks.token_bucket import TokenBucket
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore.errors import Overloaded, StoreError, TooLarge, UnknownOutcome
from raftstore.types import Delete, Key, Outcome, Precondition, Txn, Write

log = logging.getLogger(__name__)


# Keys that one step reconciles (some milliseconds of the event loop), and so the most that share a transaction.
BATCH_MAX = 64
# Pending transactions; what becomes due meanwhile shares the next ones.
PENDING_MAX = 64
# Writes of one key that may follow each other without delay; each further delay is twice as long.
FREE_WRITES = 4
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 30.0
# A key that was not written for this long, and for twice its last delay, is written without delay again.
QUIET_S = 1.0
# The pauses after the store refused a write.
STORE_PAUSE_S_MIN = 0.1
STORE_PAUSE_S_MAX = 5.0
# From this back-off on, an expected failure is logged as a warning: it does not seem to be temporary.
WARN_PAUSE_S = 10.0


class RetryLater(Exception):
    """Raised by a reconcile function for an expected, temporary failure. It is logged without a traceback."""


class Writes(NamedTuple):
    """The writes that bring one key to its desired state. They are applied atomically, if all preconditions hold.

    Attributes:
        cause: For the audit log. Writes of several keys with equal cause and actor may share a transaction.
        is_progress: These writes are a further step, not a correction, so once applied they do not delay the next ones.
        on_applied: Called once the view includes the writes.
        on_too_large: Called with the reason if the store will never accept them, instead of logging an error.
    """

    writes: tuple[Write, ...]
    preconditions: tuple[Precondition, ...]
    cause: str
    actor: str = ACTOR
    is_progress: bool = False
    on_applied: Callable[[], object] | None = None
    on_too_large: Callable[[str], object] | None = None

    @classmethod
    def of(
        cls,
        view: View,
        changes: Mapping[ResourceKey, Resource | None],
        cause: str,
        *,
        inputs: Iterable[ResourceKey] = (),
        is_progress: bool = False,
        on_applied: Callable[[], object] | None = None,
    ) -> Writes:
        """Return the writes of some changes, on the condition that each resource is still as in `view`.

        Args:
            changes: The new resources; None deletes one.
            inputs: Further resources that must be unchanged.
        """
        writes = tuple(Delete(Key(*key)) if new is None else put_of(new) for key, new in changes.items())
        preconditions = tuple(require_unchanged(view, key) for key in (*changes, *inputs))
        return cls(writes, preconditions, cause, is_progress=is_progress, on_applied=on_applied)

    def transaction(self) -> Txn:
        """Return these writes as a transaction with a new request id."""
        return Txn(
            self.writes, self.preconditions, actor=self.actor, request_id=request_id(), cause=self.cause
        )


type Result = Writes | float | None
"""A reconcile function's result: the needed writes, the event-loop time at which to run again, or None."""


@dataclass(eq=False, slots=True)
class Attempt[K: Hashable]:
    """A transaction that batches the writes of one or more keys.

    Attributes:
        parts: Each key's writes, in the order of the transaction's preconditions.
    """

    txn: Txn
    parts: dict[K, Writes]

    def conflicting(self, precondition: int) -> list[K]:
        """Return the key whose precondition failed; all keys if the log did not understand the transaction."""
        for key, part in self.parts.items():
            if 0 <= precondition < len(part.preconditions):
                return [key]
            precondition -= len(part.preconditions)
        return list(self.parts)


class _Recent(NamedTuple):
    """Consecutive writes of one key: how many, the time of the last one, and the delay after it."""

    writes: int
    at: float
    pause_s: float

    def is_over(self, now: float) -> bool:
        return now - self.at >= max(QUIET_S, 2 * self.pause_s)


class Reconciler[K: Hashable]:
    """A controller's core without I/O: it reconciles due keys, batches their writes, and schedules retries.

    Args:
        pace: Limits the rate of transactions while no further key is due. A backlog is never slowed down.

    Attributes:
        name: Of the controller, for the log and the metrics.
        jobs: What reconcile functions have returned to be awaited. The driver removes each job, awaits it, and calls
            `returned` or `raised`; until then its key is not reconciled again.
        results: The number of reconciliations by result (ok, retry, error). The driver resets it.
        failing: The keys whose last reconciliation raised an unexpected exception, with the name of its type.
    """

    def __init__(
        self,
        name: str,
        reconcile: Callable[[K, View, float], Result | Awaitable[Result]],
        pace: TokenBucket | None = None,
    ) -> None:
        self.name = name
        self.jobs: dict[K, Awaitable[Result]] = {}
        self.results: Counter[str] = Counter()
        self.failing: dict[K, str] = {}
        self._reconcile = reconcile
        self._queue: WorkQueue[K] = WorkQueue()
        self._now = 0.0  # of the last step
        self._unsent: dict[K, Writes] = {}
        self._pending = 0  # attempts
        self._repeated: list[Attempt[K]] = []
        self._recent: OrderedDict[K, _Recent] = OrderedDict()
        self._alone: set[K] = set()
        self._store_backoff = Backoff(STORE_PAUSE_S_MIN, STORE_PAUSE_S_MAX)
        self._store_resumes_at = 0.0
        self._pace = pace
        self._gathers_until = 0.0

    def __len__(self) -> int:
        """Return the number of keys that are due, delayed or in progress."""
        return len(self._queue)

    @property
    def is_blocked(self) -> bool:
        """The store refused the last write: no leader, no quorum, or overload."""
        return self._store_backoff.pause_s > 0.0

    @property
    def idle(self) -> bool:
        """No key is due and no write is pending; keys may be delayed."""
        return not self._pending and not self._has_backlog()

    def _has_backlog(self) -> bool:
        due_at = self._queue.next_s()
        return bool(self._unsent) or (due_at is not None and due_at <= self._now)

    def enqueue(self, key: K, at: float = 0.0) -> None:
        """Reconcile the key at the next step, or at the first one at or after `at`, unless it is due earlier."""
        recent = self._recent.get(key)
        if recent is not None and recent.pause_s:
            at = max(at, recent.at + recent.pause_s)
        if at < math.inf:
            self._queue.add(key, max(at, self._now))  # behind the delayed keys that are due already

    def reset_backoff(self, key: K) -> None:
        """Reset a key's write back-off, because its next write is progress and not a fight with another writer."""
        self._recent.pop(key, None)

    # --- reconciling ----------------------------------------------------------------------

    def step(self, view: View, now: float) -> list[Attempt[K]]:
        """Reconcile what is due, and return the transactions to submit."""
        self._now = now
        if now < max(self._store_resumes_at, self._gathers_until):
            return []
        for key in self._queue.take(now, BATCH_MAX) if self._pending < PENDING_MAX else ():
            try:
                result = self._reconcile(key, view, now)
                if result is None or not isinstance(result, Awaitable):
                    self.returned(key, result)
                else:
                    self.jobs[key] = result
            except Exception as error:  # noqa: BLE001 - it must not stop the other keys
                self.raised(key, error, now)
        repeated, self._repeated = self._repeated, []
        attempts = self._batch()
        if attempts and self._pace is not None and not self._has_backlog():
            self._pace.take(now)
            self._gathers_until = now + self._pace.wait(now)
        return repeated + attempts

    def returned(self, key: K, result: Result) -> None:
        """Record the result of a reconcile function."""
        self.failing.pop(key, None)
        if isinstance(result, Writes):
            self._unsent[key] = result
        else:
            if result is not None:
                self.enqueue(key, result)
            self._queue.done(key)
        self.results["ok"] += 1

    def raised(self, key: K, error: BaseException, now: float) -> None:
        """Record the exception of a reconcile function."""
        pause_s, text = self._queue.failed(key, now), "%s: %s; retrying in %.1f s"
        if isinstance(error, RetryLater | StoreError):
            self.results["retry"] += 1
            level = logging.WARNING if pause_s >= WARN_PAUSE_S else logging.DEBUG
            log.log(level, text, self._subject(key), error, pause_s)
        else:
            self.results["error"] += 1
            self.failing[key] = type(error).__name__
            log.error(text, self._subject(key), f"failed: {error!r}", pause_s, exc_info=error)

    def deadline(self) -> float | None:
        """Return when to call `step` if there is no event before, which may be in the past; None for never."""
        at = self._queue.next_s() if self._pending < PENDING_MAX else None
        if self._repeated or self._unsent:
            at = self._now
        return None if at is None else max(at, self._store_resumes_at, self._gathers_until)

    def _batch(self) -> list[Attempt[K]]:
        """Combine the unsent writes into transactions."""
        groups: dict[Hashable, dict[K, Writes]] = {}
        for key in list(islice(self._unsent, BATCH_MAX)):
            part = self._unsent.pop(key)
            groups.setdefault((key,) if key in self._alone else (part.actor, part.cause), {})[key] = part
        self._pending += len(groups)
        return [Attempt(_combine(list(parts.values())).transaction(), parts) for parts in groups.values()]

    def _subject(self, key: K) -> str:
        if isinstance(key, ResourceKey):
            return f"controller {self.name}: {key.kind} {key.name} in mesh {key.mesh!r}"
        return f"controller {self.name}" + ("" if key is None else f": {key}")

    # --- outcomes -------------------------------------------------------------------------

    def completed(self, attempt: Attempt[K], outcome: Outcome, now: float) -> None:
        """Record the log's outcome. The view passed to `step` from now on must include it."""
        self._store_backoff.succeeded()
        self._store_resumes_at = 0.0
        if outcome.failed_precondition is None:
            counted = [key for key, part in attempt.parts.items() if not part.is_progress]
        else:
            counted = attempt.conflicting(outcome.failed_precondition)
        for key in counted:
            self._count(key, now)
        self._alone.difference_update(attempt.parts)
        self._release(attempt)
        for part in attempt.parts.values() if outcome.applied else ():
            if part.on_applied is not None:
                part.on_applied()

    def failed(self, attempt: Attempt[K], error: StoreError, now: float) -> None:
        """Record that the store refused a transaction, or that its outcome is unknown."""
        if isinstance(error, TooLarge):
            self._too_large(attempt, error, now)
            return
        pause_s = self._store_backoff.failed()
        if isinstance(error, Overloaded):
            pause_s = max(pause_s, error.retry_after_s)
        self._store_resumes_at = now + pause_s
        if isinstance(error, UnknownOutcome):
            self._repeated.append(attempt)
        else:
            self._release(attempt)

    def _too_large(self, attempt: Attempt[K], error: TooLarge, now: float) -> None:
        self._alone.update(attempt.parts)
        if len(attempt.parts) > 1:
            self._release(attempt)
            return
        self._release(attempt, now + PAUSE_S_MAX)
        ((key, part),) = attempt.parts.items()
        if part.on_too_large is None:
            log.error("%s cannot be written: %s", self._subject(key), error)
        else:
            part.on_too_large(str(error))

    def _release(self, attempt: Attempt[K], at: float = 0.0) -> None:
        """Reconcile the keys of an attempt again. That covers all events since it was made."""
        self._pending -= 1
        for key in attempt.parts:
            self._queue.remove(key)
            self.enqueue(key, at)

    def _count(self, key: K, now: float) -> None:
        """Count a write of a key: writes that follow each other quickly are delayed."""
        while self._recent and now - next(iter(self._recent.values())).at >= 2 * PAUSE_S_MAX:
            self._recent.popitem(last=False)
        recent = self._recent.pop(key, None)
        count = recent.writes + 1 if recent is not None and not recent.is_over(now) else 1
        doublings = min(count - FREE_WRITES - 1, 30)
        pause_s = min(PAUSE_S_MIN * 2.0**doublings, PAUSE_S_MAX) if doublings >= 0 else 0.0
        self._recent[key] = _Recent(count, now, pause_s)


def _combine(parts: list[Writes]) -> Writes:
    return parts[0]._replace(
        writes=tuple(write for part in parts for write in part.writes),
        preconditions=tuple(precondition for part in parts for precondition in part.preconditions),
    )
