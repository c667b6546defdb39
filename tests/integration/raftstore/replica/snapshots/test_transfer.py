"""A follower that the log does not reach any more, over real TLS; also when the link breaks."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import google_crc32c
import pytest

from chaos.waiting import eventually
from raftstore import limits
from raftstore.replica.asyncio_replica import Replica
from raftstore.replica.snapshots.receiving import Offer
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig
from tests.support.raftstore.replicas import Replicas, put, read

STALL_AT_BYTES = 4 * limits.MIB


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[Replicas]:
    """Three replicas whose leader changes only if a test stops it or hands over.

    They share one event loop. With the default timeouts, a pause of a busy machine would cause an election.
    """
    timeouts = {"election_timeout_min_s": 20.0, "election_timeout_max_s": 40.0}
    made = Replicas(tmp_path, 3, snapshot_entries=100_000, keep_entries=5, **timeouts)
    await made.start()
    first = made.running["n1"].core
    await eventually(lambda: all(map(first.links.connected, ("n2", "n3"))), "the replicas are connected")
    first.node.election_deadline = 0.0
    first.wake()
    yield made
    await made.close()


async def behind(three: Replicas) -> tuple[Replica, str, int]:
    """(leader, the follower that is stopped, the last index): its log is compacted away."""
    leader, (away, _) = await three.leader(), await three.followers()
    await away.submit(put("first"))
    await three.stop(away.id)
    block = os.urandom(100_000)
    for start in range(0, 80, 10):
        several = (leader.submit(put(f"w{start + n}", block)) for n in range(10))
        outcomes = await asyncio.gather(*several)
    await leader.run(leader.core.admin.snapshot())
    assert leader.core.wal.first_index > 5
    return leader, away.id, outcomes[-1].index


@contextlib.asynccontextmanager
async def stalled_transfer(three: Replicas, leader: Replica, away: str) -> AsyncIterator[Replica]:
    """Start the follower, and yield it when it has a part of the snapshot. In the block, `leader` sends it no more.

    Otherwise the remaining megabytes could arrive before a test interrupts the transfer.
    """
    sender = leader.core.transfers.sender
    send = sender._send

    def send_the_beginning(peer: str, message: Any) -> Any:
        is_held_back = message[0] == "snapshot_data" and message[2] >= STALL_AT_BYTES
        return None if is_held_back else send(peer, message)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sender, "_send", send_the_beginning)
        await three.start(away)
        replica = three.running[away]
        receiver = replica.core.transfers.receiver
        await eventually(lambda: receiver.written > 3 * limits.MIB, "some of it has arrived")
        yield replica


async def hand_over(leader: Replica, other: Replica) -> None:
    assert leader.core.node.transfer_leadership(other.id) == ""
    leader.core.wake()
    await eventually(lambda: other.core.node.is_leader, "the other leads")


async def test_a_lagging_follower_installs_a_snapshot_and_resumes_replication(three: Replicas) -> None:
    leader, away, index = await behind(three)
    term = leader.core.node.term
    await three.start(away)
    replica = three.running[away]
    records, _ = await read(replica, index)
    assert len(records) == 81 and replica.core.compactor.index >= index
    outcome = await replica.submit(put("after"))
    assert replica.core.machine.state.digest() == leader.core.machine.state.digest()
    assert leader.core.node.term == term, "no election was needed"
    await three.stop(away)
    await three.start(away)
    assert len((await read(three.running[away], outcome.index))[0]) == 82


async def test_an_interrupted_transfer_resumes_at_its_offset(
    three: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    leader, away, index = await behind(three)
    async with stalled_transfer(three, leader, away) as replica:
        assert leader.transport is not None
        leader.transport._links[away].abort()
    await eventually(lambda: "resuming the snapshot" in caplog.text, "it is resumed")
    assert resumed_at(caplog) > limits.MIB
    records, _ = await read(replica, index)
    assert len(records) == 81


async def test_a_follower_catches_up_from_the_new_leaders_snapshot_after_an_interrupted_transfer(
    three: Replicas,
) -> None:
    """By the new leader's own snapshot, which holds the same state in other bytes."""
    leader, away, index = await behind(three)
    other = next(each for each in three.running.values() if each is not leader)
    last = await other.submit(put("last"))
    await other.run(other.core.admin.snapshot())
    assert other.core.wal.first_index > 5
    async with stalled_transfer(three, leader, away) as replica:
        await hand_over(leader, other)
    records, _ = await read(replica, last.index)
    assert len(records) == 82 and replica.core.compactor.index >= index
    equal = "it holds what the new leader holds"
    await eventually(lambda: replica.core.machine.state.digest() == other.core.machine.state.digest(), equal)


async def test_a_restarted_receiver_resumes_the_transfer(
    three: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    """Also when the leader has made a newer snapshot meanwhile, and dropped log."""
    caplog.set_level("INFO")
    leader, away, index = await behind(three)
    async with stalled_transfer(three, leader, away):
        await three.stop(away)
    for number in range(20):
        outcome = await leader.submit(put(f"later{number}"))
    assert await leader.run(leader.core.admin.snapshot()) > index
    (part,) = (three.root / away / "snapshots").glob("*.part")
    had = part.stat().st_size
    with part.open("r+b") as file:
        file.truncate(had - 1)  # the last bytes never reached the platter
    await three.start(away)
    replica = three.running[away]
    records, _ = await read(replica, outcome.index)
    assert len(records) == 101 and 2 * limits.MIB < resumed_at(caplog) < had
    assert replica.core.machine.state.digest() == leader.core.machine.state.digest()
    assert not list((three.root / away / "snapshots").glob("*.part"))


async def test_a_new_leader_with_the_same_snapshot_resumes_the_transfer_at_its_offset(
    three: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    """Leadership is handed over in the middle, and the link to the former leader stays up."""
    caplog.set_level("INFO")
    leader, away, _ = await behind(three)
    other = next(replica for replica in three.running.values() if replica is not leader)
    await eventually(
        lambda: other.core.node.applied_index == leader.core.node.applied_index, "they stand at one index"
    )
    assert await other.run(other.core.admin.snapshot()) == leader.core.compactor.index
    assert other.core.wal.first_index > 5
    # The former leader sends until its next tick. A chunk behind the dropped ones would make the follower disconnect.
    async with stalled_transfer(three, leader, away) as replica:
        await hand_over(leader, other)
        outcome = await other.submit(put("meanwhile"))
        records, _ = await read(replica, outcome.index)
    assert len(records) == 82 and leader.core.links.connected(away)
    assert replica.core.machine.state.digest() == other.core.machine.state.digest()
    assert resumed_at(caplog) > limits.MIB
    assert not list((three.root / away / "snapshots").glob("*.part"))


async def test_a_new_leader_sends_its_own_snapshot_if_the_old_one_dies_in_mid_transfer(
    three: Replicas,
) -> None:
    """The leader dies in the middle; what came of its snapshot is of no use any more."""
    leader, away, _ = await behind(three)
    other = next(replica for replica in three.running.values() if replica is not leader)
    outcome = await other.submit(put("later"))
    await other.run(other.core.admin.snapshot())
    assert other.core.wal.first_index > 5
    async with stalled_transfer(three, leader, away) as replica:
        await three.stop(leader.id)
    assert (await three.leader()) is other, "who lacks all of the log is not elected"
    last = await other.submit(put("meanwhile"), timeout_s=30.0)
    records, _ = await read(replica, last.index)
    assert {"later", "meanwhile"} <= records.keys()
    assert replica.core.compactor.index >= outcome.index and len(replica.core.machine.state.records) == 83
    assert not list((three.root / away / "snapshots").glob("*.part"))


async def test_a_partial_download_of_a_different_snapshot_is_discarded_instead_of_resumed(
    three: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    _, away, index = await behind(three)
    parts = three.root / away / "snapshots"
    (parts / f"{index:020d}.999-00000000.part").write_bytes(b"RMSNAP")
    await three.start(away)
    records, _ = await read(three.running[away], index)
    assert len(records) == 81 and not list(parts.glob("*.part"))
    assert "receiving the snapshot" in caplog.text and "resuming" not in caplog.text


def resumed_at(caplog: pytest.LogCaptureFixture) -> int:
    line = next(r.getMessage() for r in caplog.records if "resuming the snapshot" in r.getMessage())
    return int(line.split("at byte ")[1].split()[0])


async def test_malformed_snapshot_chunks_and_bad_checksums_are_rejected(three: Replicas) -> None:
    leader, away, index = await behind(three)
    await three.start(away)
    replica = three.running[away]
    receiver = replica.core.transfers.receiver
    await eventually(lambda: receiver.written > 0, "it has begun")
    current = receiver._current
    assert current is not None
    with pytest.raises(ValueError, match="checksum mismatch"):
        receiver.chunk(leader.id, current.offer.index, current.expected, 1, b"x")
    with pytest.raises(ValueError, match="1 bytes at"):
        receiver.chunk(leader.id, current.offer.index, current.expected + 1, 1, b"x")
    for shape in (("snapshot", -1, 5, 0), ("snapshot", 1, 5, 2**32), ("snapshot", 1, 5), ("snapshot_at", 1)):
        with pytest.raises(ValueError, match="malformed frame"):
            replica.core.transfers.frame(leader.id, "snapshot", shape)
    records, _ = await read(replica, index)
    assert len(records) == 81


async def test_snapshot_chunks_beyond_the_flow_control_window_are_rejected(tmp_path: Path) -> None:
    """A peer must not fill the memory of a replica whose disk is slow."""
    store = await EmbeddedStore.open(StoreConfig(node_id="n1", data_dir=str(tmp_path / "data")))
    receiver = store.core.transfers.receiver
    receiver.offered("n2", Offer(1_000_000, 1 << 40, 1))
    current = receiver._current
    assert current is not None
    await eventually(lambda: current.accepting, "it is requested")
    data = bytes(limits.TRANSFER_CHUNK_BYTES)
    crc = google_crc32c.value(data)
    for _ in range((limits.TRANSFER_WINDOW_BYTES + len(data)) // len(data)):
        receiver.chunk("n2", 1_000_000, current.expected, crc, data)
    with pytest.raises(ValueError, match="only 0 acknowledged"):
        for _ in range(limits.TRANSFER_WINDOW_BYTES // len(data)):
            receiver.chunk("n2", 1_000_000, current.expected, crc, data)
    await store.close()


async def test_a_snapshot_older_than_the_applied_index_is_declined(three: Replicas) -> None:
    """A snapshot below what is applied here."""
    leader, (follower, _) = await three.leader(), await three.followers()
    await follower.submit(put("a"))
    follower.core.transfers.frame(leader.id, "snapshot", ("snapshot", 1, 500, 7))
    assert follower.core.transfers.receiver._current is None


async def test_compaction_keeps_the_log_entries_that_follow_a_snapshot_being_transferred(
    three: Replicas,
) -> None:
    """Or who gets the snapshot would at once need the next one."""
    leader, away, _ = await behind(three)
    index = leader.core.compactor.index
    leader.core.transfers.sender.needed(away)
    assert set(leader.core.transfers.sender.held().values()) == {index}
    for number in range(30):
        await leader.submit(put(f"later{number}"))
    await leader.run(leader.core.admin.snapshot())
    assert leader.core.wal.first_index <= index
    assert len(list((three.root / leader.id / "snapshots").glob("*.snap"))) == 2
