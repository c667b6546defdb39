"""Drives a Reconciler: submits its transactions, awaits its jobs, and steps it after each event and at its deadlines.

There is one callback and one timer, and no wait in which an event could be lost: every event only makes the
reconciler look at the state again.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Coroutine, Hashable

from cp.limits import INDEX_WAIT_S
from cp.runtime.background_tasks import BackgroundTasks, failure_of
from cp.runtime.reconciliation.reconciler import Attempt, Reconciler, Result
from cp.runtime.view.live import LiveView
from mesh.tasks.concurrency import race
from raftstore.errors import StoreError, UnknownOutcome
from raftstore.port import Store
from raftstore.types import Outcome, Txn

log = logging.getLogger(__name__)


class ReconcilerDriver[K: Hashable]:
    """Runs a Reconciler on the event loop, and performs its I/O. Call `wake` after each event.

    Args:
        timeout_s: The time after which an asynchronous reconcile function is cancelled and retried; None for never.
    """

    def __init__(
        self, reconciler: Reconciler[K], store: Store, live: LiveView, timeout_s: float | None = None
    ) -> None:
        self._reconciler = reconciler
        self._store = store
        self._live = live
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._next: asyncio.TimerHandle | asyncio.Handle | None = None
        self._is_soon = False
        self._tasks = BackgroundTasks()
        self._unstarted: dict[K, Awaitable[Result]] = {}
        self._stepped = asyncio.Event()
        self._closed = False
        self._metrics = live.metrics.controllers
        self._seconds = self._metrics.seconds.labels(reconciler.name)
        self._depth = self._metrics.queue_depth.labels(reconciler.name)
        self._active = self._metrics.active.labels(reconciler.name)
        self._active.set(1)

    def enqueue(self, key: K, at: float = 0.0) -> None:
        """Reconcile a key soon, or at a time of the event loop."""
        self._reconciler.enqueue(key, at)
        self.wake()

    def wake(self) -> None:
        """Schedule the reconciler to run in the next event-loop iteration."""
        if not self._is_soon and not self._closed:
            self._cancel()
            self._is_soon = True
            self._next = self._loop.call_soon(self._step)

    async def stop(self, timeout_s: float = 0.0) -> None:
        """Submit what is due, for at most `timeout_s`, then stop."""
        deadline = self._loop.time() + timeout_s
        while not self._reconciler.idle and self._loop.time() < deadline:
            await race(self._stepped.wait(), timeout_s=deadline - self._loop.time())
        self._closed = True
        self._cancel()
        self._active.set(0)
        self._depth.set(0)
        for job in self._unstarted.values():  # their tasks are cancelled before they can await them
            if isinstance(job, Coroutine):
                job.close()
        await self._tasks.stop()

    async def submit(self, txn: Txn) -> Outcome:
        """Submit a transaction once, and return its outcome when the view includes it. Raises StoreError."""
        result = "failed"
        try:
            outcome = await self._store.submit(txn)
            result = "applied" if outcome.applied else "conflict"
        finally:
            self._metrics.transactions.labels(self._reconciler.name, result).inc()
        while not await self._live.wait_for(outcome.index, INDEX_WAIT_S):
            log.info("waiting for this worker to reach log index %d", outcome.index)
        return outcome

    def _cancel(self) -> None:
        if self._next is not None:
            self._next.cancel()
            self._next = None

    def _step(self, at: float = 0.0) -> None:
        """Reconcile the due keys, start their writes and jobs, and set the next timer.

        Args:
            at: The time for which the timer was set. The event loop may be early by its clock's resolution.
        """
        self._is_soon = True  # what reconcile functions enqueue is covered by the deadline below
        reconciler, began = self._reconciler, time.perf_counter()  # uvloop's clock counts milliseconds
        now = max(self._loop.time(), at)
        try:
            for attempt in reconciler.step(self._live.view, now):
                self._tasks.start(attempt.txn.cause, self._write(attempt))
        finally:
            self._is_soon = False
        for key in reconciler.jobs:
            self._tasks.start(f"controller {reconciler.name}", self._await_job(key))
        self._unstarted |= reconciler.jobs
        reconciler.jobs.clear()
        self._observe(began)
        deadline = reconciler.deadline()
        if deadline is not None and deadline <= now:
            self.wake()
        else:
            self._next = None if deadline is None else self._loop.call_at(deadline, self._step, deadline)
        stepped, self._stepped = self._stepped, asyncio.Event()
        stepped.set()

    def _observe(self, began: float) -> None:
        self._seconds.inc(time.perf_counter() - began)
        self._depth.set(len(self._reconciler))
        while self._reconciler.results:
            result, count = self._reconciler.results.popitem()
            self._metrics.reconciles.labels(self._reconciler.name, result).inc(count)

    async def _await_job(self, key: K) -> None:
        job, limit = self._unstarted.pop(key), asyncio.timeout(self._timeout_s)

        async def finish() -> None:
            async with limit:
                result = await job
            self._reconciler.returned(key, result)

        if (failure := await failure_of(finish)) is not None:
            if limit.expired():
                failure.args = (f"reconcile did not finish within {self._timeout_s:g} s",)
            self._reconciler.raised(key, failure, self._loop.time())
        self.wake()

    async def _write(self, attempt: Attempt[K]) -> None:
        try:
            outcome = await self.submit(attempt.txn)
        except StoreError as error:
            log.debug("%s: not written yet: %s", attempt.txn.cause, error)
            self._reconciler.failed(attempt, error, self._loop.time())
        except Exception as error:
            log.exception("%s: unexpected store error; retrying", attempt.txn.cause)
            self._reconciler.failed(attempt, UnknownOutcome(str(error)), self._loop.time())
        else:
            self._reconciler.completed(attempt, outcome, self._loop.time())
        finally:
            self.wake()
