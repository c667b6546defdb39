"""Prevents a replica from giving a proxy an older configuration than the proxy already has.

A replica that was stopped, partitioned or suspended resumes with its old state, and cannot tell from its own log how
old that is: only a quorum can. So each new stream waits until this worker's view includes everything that was committed
before the stream opened (ReadIndex), which covers whatever the proxy received from another replica. One request
serves all waiting streams. If the proxy has a configuration, the derived configuration must have caught up as well.

Without a quorum (docs/adr/0024):

- a proxy with a configuration keeps it: its stream is held for some time, then redirected to another replica.
- a proxy without one is served what this replica has, if that was current at some time since the worker started:
  then nothing newer is known to exist. Otherwise it is redirected as well.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from functools import partial

from cp.limits import CATCH_UP_RETRY_S, INDEX_WAIT_S, NEW_PROXY_WAIT_S, RESUMED_PROXY_WAIT_S
from cp.view.live import LiveView
from raftstore.errors import StoreError
from raftstore.port import Store
from xds.config_source import StreamRefused

log = logging.getLogger(__name__)


# Calls its first argument once the configuration of some meshes is derived from the present view.
WhenDerived = Callable[[Callable[[], object], Collection[str]], object]


class CatchUp:
    """Implements xds.config_source.Freshness for one worker, while `run` is running."""

    def __init__(self, store: Store, live: LiveView, when_derived: WhenDerived) -> None:
        self._when_derived = when_derived
        self._store = store
        self._live = live
        self._waiting: list[asyncio.Future[None]] = []
        self._asked = asyncio.Event()
        self._was_current = False

    def __len__(self) -> int:
        """Number of waiting streams."""
        return sum(not each.done() for each in self._waiting)

    async def wait(self, resumed: bool, mesh: str = "") -> None:
        """Return once the view is at least as new as what a connecting proxy may have. Raises StreamRefused.

        resumed: the proxy already has a configuration. mesh: of the proxy; "" for a zone proxy.
        """
        loop = asyncio.get_running_loop()
        until = loop.time() + (RESUMED_PROXY_WAIT_S if resumed else NEW_PROXY_WAIT_S)
        if not await self._current(until):
            if resumed or not self._was_current:
                raise _stale(self._live.stale_reason)
        elif resumed and not await self._derived(until, mesh):
            raise _stale("changes are still being processed")

    async def confirm(self) -> None:
        """Return once the view is current, for a client that needs a replica that can write. Raises StreamRefused."""
        if not await self._current(asyncio.get_running_loop().time() + NEW_PROXY_WAIT_S):
            raise _stale(self._live.stale_reason)

    async def _current(self, until: float) -> bool:
        """Wait until the view includes what is committed now."""
        current: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(current)
        self._asked.set()
        return await _done(current, until)

    async def _derived(self, until: float, mesh: str) -> bool:
        """Wait until the configuration of a mesh is derived from the view."""
        derived: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._when_derived(partial(_settle, derived), [mesh])
        return await _done(derived, until)

    async def run(self) -> None:
        """Request the committed index while streams wait, at the start, and until the view is known to be current."""
        while True:
            self._waiting = [each for each in self._waiting if not each.done()]
            if self._waiting or self._live.stale_reason or not self._was_current:
                await self._ask()
            else:
                self._asked.clear()
                await self._asked.wait()

    async def _ask(self) -> None:
        """One request, for the streams that wait when it is sent: later ones may have something newer."""
        served = len(self._waiting)
        try:
            committed = await self._store.read_index(timeout_s=INDEX_WAIT_S)
        except StoreError as error:
            self._note(str(error))
            await asyncio.sleep(CATCH_UP_RETRY_S)
            return
        if not await self._live.wait_for(committed, INDEX_WAIT_S):
            self._note(f"the view is at index {self._live.index} of {committed}")
            return
        self._was_current = True
        self._note("")
        for each in self._waiting[:served]:
            _settle(each)

    def _note(self, reason: str) -> None:
        """Log once why streams wait, and when they no longer do."""
        before, self._live.stale_reason = self._live.stale_reason, reason
        if reason and not before:
            log.warning("new proxy streams wait because the configuration may be stale: %s", reason)
        elif before and not reason:
            log.info(
                "the configuration is current (index %d); new proxy streams are served", self._live.index
            )


def _stale(reason: str) -> StreamRefused:
    reason = reason or "the view has not caught up"
    return StreamRefused(
        "UNAVAILABLE", f"this replica's configuration may be stale: {reason}; connect to another replica"
    )


def _settle(future: asyncio.Future[None]) -> None:
    """Complete the future unless it is done."""
    if not future.done():
        future.set_result(None)


async def _done(future: asyncio.Future[None], until: float) -> bool:
    """Wait for the future until that time of the loop; returns whether it is done, and cancels it otherwise."""
    try:
        await asyncio.wait([future], timeout=until - asyncio.get_running_loop().time())
        return future.done()
    finally:
        future.cancel()
