"""Runs the generators on the leader, and writes their results.

Only the leader runs them, to save work. Correctness does not depend on it: each write is guarded by what it relied on,
so two replicas that briefly both believe to be the leader do no harm.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Sequence

from cp.proxies.lifecycle.presence import insight_key, ownership_kept
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.leadership import leads
from cp.runtime.reconciliation.waiting import Wakeup
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.services.core import Generators
from cp.services.limits import BATCH, IDLE_S, LEADER_S, ROUND_S, ROUND_SLICES
from mesh.health.set_aside import EffectiveView
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from raftstore.errors import StoreError, TooLarge
from raftstore.port import Store
from raftstore.types import Commit, Guard, Txn, Write
from xds.engine.turns import Breakers

log = logging.getLogger(__name__)

Due = tuple[ResourceKey, Write, Guard]


async def generate(config: Config, store: Store, live: LiveView, breakers: Breakers | None = None) -> None:
    """Run the generators while this replica is the leader, until cancelled."""
    while True:
        if await leads(store):
            await _Controller(config, store, live, breakers or Breakers()).run()
        await asyncio.sleep(LEADER_S)


class _Controller:
    """The generators during one period of leadership."""

    def __init__(self, config: Config, store: Store, live: LiveView, breakers: Breakers) -> None:
        self._breakers = breakers
        self._config = config
        self._store = store
        self._live = live
        self._wakeup = Wakeup()
        self._effective = EffectiveView(live.view)
        self._generators = Generators(config, self._effective.view, breakers)

    async def run(self) -> None:
        """Run until another replica is the leader."""
        clock = asyncio.get_running_loop().time
        unsubscribe = self._live.subscribe(self._follow)
        stop_listening = self._breakers.subscribe(self._wakeup.notify)
        try:
            while await leads(self._store):
                is_derived = await self._derive()
                due = list(self._generators.take(int(time.time()), clock(), self._effective.set_aside))
                await self._write(due)
                self._breakers.report_generators(self._generators.failures)
                await asyncio.sleep(ROUND_S if due or is_derived else 0)
                await self._wakeup.wait(self._generators.next_s(), clock() + IDLE_S)
        finally:
            unsubscribe()
            stop_listening()
            self._breakers.report_generators(None)

    async def _derive(self) -> bool:
        """Run the slices of one round. Returns whether nothing is left."""
        self._generators.resume()
        for _ in range(ROUND_SLICES):
            if not self._generators.step():
                return True
            await asyncio.sleep(0)
        return False

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        self._generators.follow(*self._effective.follow(view, changes))
        self._wakeup.notify()

    async def _write(self, due: Sequence[Due]) -> None:
        for start in range(0, len(due), BATCH):
            await self._write_batch(due[start : start + BATCH])

    async def _write_batch(self, batch: Sequence[Due]) -> None:
        """Write in one transaction; one by one if one of the writes prevents that."""
        result = await self._submit(batch)
        if len(batch) > 1 and (result is False or isinstance(result, TooLarge)):
            for each in batch:
                await self._write_batch([each])
            return
        for key, _, _ in batch:
            if result is True:
                self._generators.written(key)
            elif isinstance(result, TooLarge):
                self._generators.refused(key, str(result))
            else:
                self._generators.failed(key, asyncio.get_running_loop().time())

    async def _submit(self, batch: Sequence[Due]) -> bool | StoreError:
        """Whether all were written (False if a guard failed), or why the store refused the transaction."""
        kept = [self._ownership(key) for key, _, _ in batch if key.kind == "ZoneIngress"]
        txn = Txn(
            writes=(*(write for _, write, _ in batch), *(each for writes, _ in kept for each in writes)),
            guards=(*(guard for _, _, guard in batch), *(each for _, guards in kept for each in guards)),
            actor=ACTOR,
            cause="follows the proxies",
            request_id=f"generate-{secrets.token_hex(12)}",
            via=self._config.raft.node_id,
        )
        try:
            outcome = await self._store.submit(txn)
        except StoreError as error:
            log.debug("%d generated resources not written yet: %s", len(batch), error)
            return error
        return outcome.applied

    def _ownership(self, ingress: ResourceKey) -> tuple[tuple[Write, ...], tuple[Guard, ...]]:
        """Without this, an ingress whose services have changed would remain for days after its proxy has ended."""
        stored = self._live.view.get(*ingress)
        return (
            ((), ()) if stored is None else ownership_kept(stored, self._live.view.get(*insight_key(ingress)))
        )
