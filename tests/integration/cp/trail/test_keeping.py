"""Compressing, searching and shortening the audit trail."""

import random
import time
from contextlib import aclosing
from dataclasses import replace

import pytest

from chaos.memory.store import MemoryStore
from chaos.stored_resources import resource
from chaos.waiting import eventually
from cp.runtime.provenance import ACTOR
from cp.trail import keeper
from cp.trail.filters import Filter
from cp.trail.keeper import Keeper
from mesh.transactions import put_of
from raftstore.types import Put, Txn
from tests.support.cp.trail import put_timeout, revisions, timeout
from tests.support.cp.worker import Api, ApiFactory

DAY_MS = 86_400_000


def padded(name: str, size: int):
    noise = random.Random(name).randbytes(size // 2).hex()
    return put_of(replace(resource(timeout("t")), name=name, labels={"noise": noise}))


async def write(api: Api, count: int, actor: str = "ada", size: int = 10) -> None:
    for number in range(count):
        txn = Txn((padded(f"{actor}-{number}", size),), actor=actor, cause=f"change {number}")
        await api.worker.live.reach((await api.worker.store.submit(txn)).index)


async def has_chunks(api: Api, count: int) -> bool:
    return len((await api.worker.trail.contents()).chunks) >= count


async def test_filters_find_changes_in_chunks_and_after_them(api: Api) -> None:
    await api.mesh()
    await write(api, 600)
    await write(api, 3, "bob")
    await eventually(lambda: has_chunks(api, 2), "the leader has compressed the changes")
    trail, everything = api.worker.trail, await revisions(api)
    assert [each.cause for each in everything[1:601]] == [f"change {number}" for number in range(600)]
    assert [each async for each in trail.revisions()] == everything[::-1]
    assert await revisions(api, name="ada-0") == [everything[1]]
    assert await revisions(api, actor="bob") == everything[-3:]
    assert await revisions(api, text="ada change 300") == [everything[301]]
    assert await revisions(api, keys=lambda key: key.name == "ada-7") == [everything[8]]
    assert (
        await revisions(api, after=everything[250].index, until=everything[260].index) == everything[251:261]
    )
    assert await revisions(api, until_ms=everything[0].time_ms - 1) == []
    assert await revisions(api, mesh="other") == []
    assert await trail.count(Filter(kind="MeshTimeout", mesh="default")) == 603
    contents = await trail.contents()
    assert sum(chunk.parts for chunk in contents.chunks) + len(contents.parts) == 604
    assert await trail.beginning() == (0, 0)


@pytest.mark.parametrize("newest_first", [True, False])
async def test_a_reader_misses_and_repeats_nothing_while_changes_are_compressed(
    api: Api, newest_first: bool
) -> None:
    await api.mesh()
    compressor = api.worker.services.get(Keeper)
    compressor.chunk_bytes = 1 << 30  # the reader's runs are shorter, so that a chunk replaces several
    await write(api, 20, size=100_000)
    expected = await revisions(api)
    async with aclosing(api.worker.trail.revisions(newest_first=newest_first)) as reader:
        found = [await anext(reader)]
        await compressor.rewrite(0)
        found += [each async for each in reader]
    assert found == (expected[::-1] if newest_first else expected)


async def test_a_revision_larger_than_a_record_comes_back_whole(api: Api) -> None:
    await api.mesh()
    writes = tuple(padded(f"t-{number}", 1_000_000) for number in range(4))
    for _ in range(2):
        await api.worker.live.reach((await api.worker.store.submit(Txn(writes, actor="ada"))).index)
        writes = tuple(Put(write.key, padded(f"other {write.key}", 1_000_000).value) for write in writes)
    expected = await revisions(api, actor="ada")
    await api.worker.services.get(Keeper).rewrite(0)
    assert max(chunk.pieces for chunk in (await api.worker.trail.contents()).chunks) == 2
    assert await revisions(api, actor="ada") == expected
    assert [len(each.changes) for each in expected] == [4, 4]


async def test_the_size_limit_deletes_the_oldest_changes_and_machines_delete_none(
    make_api: ApiFactory,
) -> None:
    api = await make_api(RAFTMESH_HISTORY_MAX_SIZE_MIB="1")
    await api.mesh()
    await write(api, 200, ACTOR, size=20_000)
    assert await api.worker.trail.beginning() == (0, 0)
    await write(api, 200, size=20_000)
    await api.worker.services.get(Keeper).maintain()
    kept, beginning = await revisions(api), await api.worker.trail.beginning()
    assert 0.9 * 2**20 < (await api.worker.trail.contents()).size <= 2**20
    assert [each.cause for each in kept] == [f"change {number}" for number in range(200 - len(kept), 200)]
    assert 0 < beginning.log_index < kept[0].index


async def test_doctor_and_the_metric_warn_before_the_size_limit_deletes_anything(
    make_api: ApiFactory,
) -> None:
    api = await make_api(RAFTMESH_HISTORY_MAX_SIZE_MIB="1", RAFTMESH_HISTORY_MAX_AGE="30d")
    await api.mesh()
    assert "Raise history.maxSizeMib" not in (await api.get("/cluster/checks")).text
    await write(api, 70, size=20_000)

    async def is_alerting() -> bool:
        return api.worker.metrics.registry.get_sample_value("history_filling_up") == 1

    await eventually(is_alerting, "the metric warns", 20)
    assert "instead of after 30 days. Raise history.maxSizeMib" in (await api.get("/cluster/checks")).text
    assert await api.worker.trail.beginning() == (0, 0)


async def test_changes_are_deleted_after_400_days_unless_the_clock_is_only_briefly_ahead(
    make_api: ApiFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    age_ms = 0
    api = await make_api(MemoryStore(clock_ms=lambda: int(time.time() * 1000) - age_ms))
    maintain = api.worker.services.get(Keeper).maintain
    age_ms = 401 * DAY_MS
    await api.mesh()
    await maintain()
    age_ms = 399 * DAY_MS
    await put_timeout(api, "t")
    await maintain()
    assert len(await revisions(api)) == 2
    monkeypatch.setattr(keeper, "EXPIRED_S", 0)
    await maintain()
    assert [each.changes[0].key.name for each in await revisions(api)] == ["t"]
