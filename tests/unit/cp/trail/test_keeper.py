"""Replicas that all believe to lead compress the audit trail at once, over slow and failing connections."""

import asyncio
import contextlib
from random import Random

import pytest

from chaos.memory.store import MemoryStore
from chaos.virtual_time import run
from cp.runtime.settings.schema import HistorySettings
from cp.runtime.view.live import LiveView
from cp.trail.keeper import Keeper
from cp.trail.reading import Trail
from mesh.features import version_record
from mesh.records import CLUSTER_IP
from mesh.transactions import put_of
from raftstore.errors import StoreError, UnknownOutcome
from raftstore.types import Audit, Txn

CHANGES = 120


class Faulty(MemoryStore):
    def __init__(self, random: Random) -> None:
        super().__init__()
        self.random = random

    async def submit(self, txn, *, timeout_s=5.0):
        await asyncio.sleep(self.random.random())
        outcome = await super().submit(txn)
        if txn.audit is None and self.random.random() < 0.2:
            raise UnknownOutcome("the answer is lost")
        return outcome

    async def read_trail(self, keys):
        await asyncio.sleep(self.random.random())
        return await super().read_trail(keys)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_readers_get_each_change_once_and_in_order(seed: int) -> None:
    async def scenario() -> None:
        store = Faulty(Random(seed))
        await MemoryStore.submit(store, Txn((put_of(version_record()),)))
        live = LiveView(store)
        trail = Trail(store, live, lambda key, value: value)
        written = 0

        async def write() -> None:
            nonlocal written
            while written < CHANGES:
                await store.submit(
                    Txn((put_of(CLUSTER_IP.resource("", "s")),), cause=str(written), audit=Audit())
                )
                written += 1

        async def maintain(chunk_bytes: int) -> None:
            keeper = Keeper(trail, store, live, HistorySettings())
            keeper.chunk_bytes = chunk_bytes
            while written < CHANGES:
                with contextlib.suppress(StoreError):
                    await keeper.maintain()
                await asyncio.sleep(store.random.random() * 5)

        async def read(newest_first: bool) -> None:
            while written < CHANGES:
                at_least = written
                found = [int(each.cause) async for each in trail.revisions(newest_first=newest_first)]
                assert found == sorted(range(max(len(found), at_least)), reverse=newest_first)
                await asyncio.sleep(0.1)

        following = asyncio.create_task(live.run())
        await live.reach(1)
        await asyncio.gather(write(), maintain(500), maintain(1300), read(True), read(False))
        assert await trail.count() == CHANGES
        assert len((await trail.contents()).chunks) > 5
        following.cancel()

    run(scenario())
