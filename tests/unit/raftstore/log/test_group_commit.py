"""Group commit over a memory disk: what waits shares a sync; a full disk is waited for."""

import asyncio
import errno
import threading

import pytest

from chaos.memory.disk import MemoryDisk
from chaos.waiting import REACTION_S, eventually
from raftstore.driver.asyncio_driver import AsyncioDriver
from raftstore.driver.interface import Lane
from raftstore.errors import DiskFailed
from raftstore.log.group_commit import GroupCommit
from raftstore.log.wal import Wal


class GatedDisk(MemoryDisk):
    """Syncs wait until they are let through; may fail as a broken disk does."""

    def __init__(self) -> None:
        super().__init__()
        self.gate = threading.Event()
        self.gate.set()
        self.broken = False

    def datasync(self, name: str) -> None:
        self.gate.wait(10)
        if self.broken:
            raise OSError(errno.EIO, "Input/output error", name)
        super().datasync(name)


class Written:
    def __init__(self, disk: GatedDisk) -> None:
        self.disk = disk
        wal = Wal.open(disk, cluster_id="c", node_id="n1")
        self.wal = wal
        self.durable: list[int] = []
        self.failures: list[BaseException] = []
        self.driver = AsyncioDriver()
        self.commit = GroupCommit(
            self.wal,
            self.driver,
            on_durable=lambda: self.durable.append(self.wal.durable_index),
            on_failed=self.failures.append,
        )

    async def close(self) -> None:
        self.commit.close()
        await self.driver.finished(Lane.LOG, self.wal.close)

    def add(self) -> None:
        self.wal.add(b"\x00command", self.wal.last_index + 1, 1)


async def test_writes_during_an_fsync_share_the_next_one() -> None:
    written = Written(GatedDisk())
    written.disk.gate.clear()
    written.add()
    written.commit.schedule()
    for _ in range(50):
        written.add()
        written.commit.schedule()
    assert written.wal.durable_index == 0, "nothing is durable before its sync"
    written.disk.gate.set()
    await eventually(lambda: written.wal.durable_index == 51, within_s=REACTION_S)
    assert written.durable == [1, 51] and written.commit.syncs == 2
    await written.close()


@pytest.mark.slow
async def test_writes_to_a_full_disk_stay_pending_and_become_durable_once_space_is_freed() -> None:
    written = Written(GatedDisk())
    written.add()
    written.commit.schedule()
    await eventually(lambda: written.wal.durable_index == 1, within_s=REACTION_S)
    written.disk.capacity = written.disk.used() + 10
    written.add()
    written.commit.schedule()
    await eventually(lambda: written.commit.full, within_s=REACTION_S)
    assert "No space left" in written.commit.full
    written.add()
    written.commit.schedule()
    assert written.wal.durable_index == 1
    written.disk.capacity = None
    await eventually(lambda: written.wal.durable_index == 3, within_s=REACTION_S)
    assert written.commit.full == "" and written.failures == []
    await written.close()
    assert Wal.open(written.disk, cluster_id="c", node_id="n1").last_index == 3


@pytest.mark.slow
async def test_a_stalled_disk_write_is_reported_until_it_completes() -> None:
    written = Written(GatedDisk())
    written.disk.gate.clear()
    written.add()
    written.commit.schedule()
    assert written.commit.problem == "", "every write takes its time"
    await eventually(lambda: written.commit.problem, within_s=REACTION_S)
    assert "stalled" in written.commit.problem
    written.disk.gate.set()
    await eventually(lambda: written.wal.durable_index == 1, within_s=REACTION_S)
    assert written.commit.problem == ""
    await written.close()


async def test_a_vote_is_recorded_without_blocking_and_is_not_reported_durable_before_its_fsync() -> None:
    written = Written(GatedDisk())
    written.disk.gate.clear()
    written.wal.setCurrentTerm(1, "n1")
    written.commit.schedule()
    assert not written.wal.hard_state_durable and written.wal.getVotedForNodeId() == "n1"
    written.disk.gate.set()
    await eventually(lambda: written.wal.hard_state_durable, within_s=REACTION_S)
    await written.close()


@pytest.mark.slow
async def test_a_vote_on_a_full_disk_is_kept_in_memory_but_not_reported_durable() -> None:
    written = Written(GatedDisk())
    written.wal.setCurrentTerm(1, "n1")
    written.wal.flush()
    written.disk.capacity = written.disk.used()
    written.wal.setCurrentTerm(2, "n2")
    written.commit.schedule()
    await eventually(lambda: written.commit.full, within_s=REACTION_S)
    assert not written.wal.hard_state_durable
    written.disk.capacity = None
    await eventually(lambda: written.wal.hard_state_durable, within_s=REACTION_S)
    assert written.wal.getVotedForNodeId() == "n2"
    await written.close()


async def test_a_disk_that_fails_is_reported_once_and_acknowledges_nothing() -> None:
    written = Written(GatedDisk())
    written.disk.broken = True
    written.add()
    written.commit.schedule()
    await eventually(lambda: written.failures, within_s=REACTION_S)
    assert isinstance(written.failures[0], DiskFailed) and written.durable == []


async def test_close_flushes_pending_writes() -> None:
    written = Written(GatedDisk())
    written.disk.gate.clear()
    written.add()
    written.commit.schedule()
    written.add()
    closing = asyncio.create_task(written.close())
    await asyncio.sleep(0)
    written.disk.gate.set()
    await closing
    assert Wal.open(written.disk, cluster_id="c", node_id="n1").last_index == 2


async def test_reported_fsync_latency_is_the_median_of_recent_fsyncs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    written = Written(GatedDisk())
    medians = []
    for duration_s in (5.0, 0.01, 0.01, 0.6, 0.6):
        monkeypatch.setattr(written.driver, "effort", iter((0.0, duration_s)).__next__)
        written.add()
        written.commit.schedule()
        await written.driver.finished(Lane.LOG, int)
        medians.append(written.commit.sync_s)
    assert medians == [0, 0, 0.01, 0.01, 0.6]
    an_hour_later = written.driver.clock() + 3600
    monkeypatch.setattr(written.driver, "clock", lambda: an_hour_later)
    assert written.commit.sync_s == 0
    await written.close()
