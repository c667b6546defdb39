"""Drives a Reconciler: submits its transactions, and steps it again after each event and at its deadlines.

There is one callback and one timer, and no wait in which an event could be lost: every event only makes the
reconciler look at the state again.
"""

from __future__ import annotations

import asyncio
import logging

from cp.limits import INDEX_WAIT_S
from cp.runtime.background_tasks import BackgroundTasks
from cp.runtime.reconciliation.reconciler import Attempt, Reconciler
from cp.runtime.view.live import LiveView
from raftstore.errors import StoreError, UnknownOutcome
from raftstore.port import Store

log = logging.getLogger(__name__)


class ReconcilerDriver:
    """One reconciler on the running event loop. Call `wake` after each event."""

    def __init__(self, reconciler: Reconciler, store: Store, live: LiveView) -> None:
        self._reconciler = reconciler
        self._store = store
        self._live = live
        self._loop = asyncio.get_running_loop()
        self._next: asyncio.TimerHandle | asyncio.Handle | None = None
        self._is_soon = False
        self._submissions = BackgroundTasks()
        self._stepped = asyncio.Event()
        self._closed = False

    def wake(self) -> None:
        """Step in the next event-loop iteration."""
        if not self._is_soon and not self._closed:
            self._cancel()
            self._is_soon = True
            self._next = self._loop.call_soon(self._step)

    async def _has_stepped(self, until: float) -> None:
        """Wait for the next step, or until a time of the event loop."""
        event = self._stepped
        try:
            async with asyncio.timeout_at(until):
                await event.wait()
        except TimeoutError:
            return

    async def stop(self, timeout_s: float = 0.0) -> None:
        """Submit what is due, for at most `timeout_s`, then stop."""
        deadline = self._loop.time() + timeout_s
        while not self._reconciler.idle and self._loop.time() < deadline:
            await self._has_stepped(deadline)
        self._closed = True
        self._cancel()
        await self._submissions.stop()

    def _cancel(self) -> None:
        if self._next is not None:
            self._next.cancel()
            self._next = None

    def _step(self, at: float = 0.0) -> None:
        """Step now. at: the time for which the timer was set; the event loop may be early by its clock's resolution."""
        self._is_soon = False
        now = max(self._loop.time(), at)
        for attempt in self._reconciler.step(self._live.view, now):
            self._submissions.start(attempt.txn.cause, self._submit(attempt))
        deadline = self._reconciler.deadline()
        if deadline is not None and deadline <= now:
            self.wake()
        else:
            self._next = None if deadline is None else self._loop.call_at(deadline, self._step, deadline)
        stepped, self._stepped = self._stepped, asyncio.Event()
        stepped.set()

    async def _submit(self, attempt: Attempt) -> None:
        try:
            outcome = await self._store.submit(attempt.txn)
        except StoreError as error:
            log.debug("%s: not written yet: %s", attempt.txn.cause, error)
            self._reconciler.failed(attempt, error, self._loop.time())
        except Exception as error:
            log.exception("%s: unexpected error of the store; trying again", attempt.txn.cause)
            self._reconciler.failed(attempt, UnknownOutcome(str(error)), self._loop.time())
        else:
            while not await self._live.wait_for(outcome.index, INDEX_WAIT_S):
                log.info("waiting for index %d of the store's feed", outcome.index)
            self._reconciler.decided(attempt, outcome, self._loop.time())
        self.wake()
