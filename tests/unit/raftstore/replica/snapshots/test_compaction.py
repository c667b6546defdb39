"""Snapshots in the background, and the log that they let go of."""

import asyncio
import errno
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from chaos.memory.disk import MemoryDisk
from chaos.waiting import REACTION_S, eventually
from raftstore import limits
from raftstore.errors import DiskFull
from raftstore.log import RealDisk
from raftstore.replica.snapshots import compaction
from raftstore.replica.snapshots.compaction import write_file
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig
from raftstore.state.snapshot import snapshot_names
from tests.support.raftstore.replicas import put, read
from tests.support.raftstore.virtual_replica import Clock


def config(root: Path) -> StoreConfig:
    return StoreConfig(node_id="n1", data_dir=str(root / "data"), snapshot_entries=50, keep_entries=10)


@pytest.mark.slow
async def test_automatic_and_manual_snapshots_truncate_the_log_and_records_survive_a_restart(
    tmp_path: Path,
) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    replica = store
    for number in range(120):
        outcome = await store.submit(put(f"w{number}"))
    await eventually(
        lambda: replica.core.compactor.index >= 50, "a snapshot is made by itself", within_s=REACTION_S
    )
    assert replica.core.wal.first_index >= replica.core.compactor.index - 10
    assert await replica.run(replica.core.admin.snapshot()) == outcome.index
    assert len(snapshot_names(replica.core.storage.snapshots)) == 1, "older ones are removed"
    assert replica.core.wal.first_index == outcome.index - 10, "a trailing window stays"
    await store.close()
    again = await EmbeddedStore.open(config(tmp_path))
    records, _ = await read(again, outcome.index)
    assert len(records) == 120 and again.core.compactor.index == outcome.index
    await again.close()


@pytest.mark.slow
async def test_writes_go_on_while_a_snapshot_is_made(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    await asyncio.gather(*(store.submit(put(f"w{n}", b"x" * 1000)) for n in range(3000)))
    making = asyncio.create_task(store.run(store.core.admin.snapshot()))
    during = 0
    while not making.done():
        await store.submit(put(f"during{during}"))
        during += 1
    assert during > 3
    index = await making
    await store.close()
    again = await EmbeddedStore.open(config(tmp_path))
    records, _ = await read(again, index + during)
    assert len(records) == 3000 + during
    await again.close()


async def test_feed_history_expires_by_age_on_an_idle_store(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    outcome = await store.submit(put("a"))
    feed, now = store.core.feed, asyncio.get_running_loop().time()
    store.core._tick(now)
    assert feed.commits == 1
    store.core._tick(now + 2 * limits.FEED_AGE_MS_MAX / 1000)
    assert feed.commits == 0 and feed.first_index == outcome.index
    await store.close()


async def test_no_new_snapshot_is_taken_without_new_entries(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    first = await store.run(store.core.admin.snapshot())
    assert await store.run(store.core.admin.snapshot()) == first
    await store.close()


async def test_a_snapshot_that_had_no_room_is_tried_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "RETRY_S", 0.05)
    store = await EmbeddedStore.open(StoreConfig(node_id="n1", data_dir=str(tmp_path), snapshot_bytes=10_000))
    disk, failures = store.core.storage.snapshots, [OSError(errno.ENOSPC, "No space left")] * 2
    append = disk.append

    def append_if_room(name: str, data: bytes) -> None:
        if failures:
            raise failures.pop()
        append(name, data)

    monkeypatch.setattr(disk, "append", append_if_room)
    await store.submit(put("large", b"x" * 20_000))
    await eventually(lambda: snapshot_names(disk), "a snapshot is written", within_s=REACTION_S)
    await store.close()
    assert not failures


async def test_a_start_removes_the_file_of_a_killed_snapshot(tmp_path: Path) -> None:
    await (await EmbeddedStore.open(config(tmp_path))).close()
    left = tmp_path / "data" / "snapshots" / f"{7:020d}.snap.tmp"
    left.write_bytes(b"half")
    await (await EmbeddedStore.open(config(tmp_path))).close()
    assert not left.exists()


def write(disk: MemoryDisk, chunks: Iterable[bytes]) -> int:
    clock = Clock()
    return clock.result(write_file(clock.procedures, disk, "a.snap", clock.procedures.pace(0.3), chunks))


def test_a_snapshot_file_gets_its_final_name_only_when_fully_written() -> None:
    disk = MemoryDisk()
    seen: list[list[str]] = []

    def steps() -> Iterator[bytes]:
        for _ in range(5):
            seen.append(disk.list())
            yield b"x" * 700_000

    assert write(disk, steps()) == 3_500_000
    assert all("a.snap" not in names for names in seen) and disk.list() == ["a.snap"]
    disk.power_cut()
    assert len(disk.read("a.snap")) == 3_500_000


def test_a_partial_snapshot_is_removed_when_the_disk_is_full() -> None:
    """The rest of a snapshot would keep the log from being written, which needs a few bytes only."""
    disk = MemoryDisk(capacity=3 * limits.MIB)
    disk.append("log", b"x" * limits.MIB)
    with pytest.raises(DiskFull, match=r"writing snapshot a\.snap"):
        write(disk, [bytes(limits.MIB)] * 5)
    assert disk.list() == ["log"] and disk.used() == limits.MIB


class Meeting(RealDisk):
    """Notes whether two threads were in sync_dir together."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.met = False
        self._inside = threading.Semaphore(1)

    def sync_dir(self) -> None:
        first = self._inside.acquire(timeout=0.2)
        self.met = self.met or not first
        super().sync_dir()
        if first:
            threading.Event().wait(0.3)  # long enough for the other to come, if it may
            self._inside.release()


@pytest.mark.slow
async def test_concurrent_snapshot_cleanups_are_serialized(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    compactor = store.core.compactor
    index = await store.run(store.core.admin.snapshot())
    disk = compactor._disk = Meeting(store._opened.directory.snapshot_path)
    run = store.run
    await asyncio.gather(run(compactor.installed(index)), run(compactor.installed(index)))
    assert not disk.met
    await store.close()
    disk.close()
