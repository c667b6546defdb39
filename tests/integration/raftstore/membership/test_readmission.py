"""A replica that lost its disk: silent until the others have readmitted it."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from chaos.waiting import eventually
from raftstore.log.data_directory import read_meta
from raftstore.replica.asyncio_replica import Replica
from tests.support.raftstore.lost_disk import set_data_aside
from tests.support.raftstore.replicas import Replicas, put, read


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[Replicas]:
    made = Replicas(tmp_path, 3)
    await made.start()
    yield made
    await made.close()


async def start_anew(three: Replicas, node_id: str) -> Replica:
    config = three.configs[node_id]
    set_data_aside(config.data_dir)
    three.running[node_id] = await Replica.start(config)
    return three.running[node_id]


async def test_a_wiped_replica_catches_up_and_becomes_a_voter_again(three: Replicas) -> None:
    (lost, _) = await three.followers()
    outcome = await lost.submit(put("a", b"1"))
    await three.stop(lost.id)
    anew = await start_anew(three, lost.id)
    assert anew.core.rejoin.silent and read_meta(anew.core.config.data_dir).recovering  # type: ignore[union-attr]
    records, _ = await read(anew, outcome.index)
    assert records == {"a": b"1"} and not anew.core.rejoin.silent
    await eventually(lambda: anew.core.node.voters == ("n1", "n2", "n3"), "it is a voter again")
    assert not read_meta(anew.core.config.data_dir).recovering  # type: ignore[union-attr]
    leader = await three.leader()
    assert anew.core.node.term == leader.core.node.term


async def test_a_recovering_replica_neither_votes_nor_acknowledges(three: Replicas) -> None:
    """Also when it is started again meanwhile, without being asked to recover."""
    leader, (lost, other) = await three.leader(), await three.followers()
    await lost.submit(put("a"))
    term = leader.core.node.term
    await three.stop(lost.id)
    await three.stop(other.id)
    await three.stop(leader.id)
    anew = await start_anew(three, lost.id)
    await three.stop(anew.id)
    await three.start(anew.id)
    anew = three.running[anew.id]
    assert anew.core.rejoin.silent and anew.id not in anew.core.node.voters
    vote = {
        "type": "request_vote",
        "term": term + 5,
        "last_log_index": 99,
        "last_log_term": 99,
        "transfer": True,
    }
    append = {"type": "heartbeat", "term": term + 5, "q": 1, "commit_index": 1}
    for message in (vote, append):
        anew.frame("n1" if anew.id != "n1" else "n2", message)
    assert anew.core.node.term < term + 5 and anew.core.node.drain_outbox() == []


async def test_readmission_completes_across_leader_changes(three: Replicas) -> None:
    """Leadership moves when it asks, and again between its removal and its return."""
    (lost, other) = await three.followers()
    leader = await three.leader()
    outcome = await lost.submit(put("a", b"1"))
    await three.stop(lost.id)
    asking = asyncio.create_task(start_anew(three, lost.id))
    for heir in (other, leader):
        await hand_over(three, heir)
    anew = await asking
    await eventually(
        lambda: lost.id not in other.core.node.voters or not anew.core.rejoin.silent,
        "it is removed, for a moment",
    )
    await hand_over(three, other)
    await eventually(lambda: not anew.core.rejoin.silent, "it is readmitted")
    records, _ = await read(anew, outcome.index)
    assert records == {"a": b"1"}
    voters = ("n1", "n2", "n3")
    await eventually(
        lambda: all(r.core.node.voters == voters for r in three.running.values()), "it is a voter again"
    )
    assert (await anew.submit(put("b"), timeout_s=30.0)).applied
    await eventually(
        lambda: len({replica.core.node.term for replica in three.running.values()}) == 1, "one term"
    )


async def hand_over(three: Replicas, to: Replica) -> None:
    """Ask for it until it has come about: a leader refuses while another change is under way."""

    def asked() -> bool:
        for replica in three.running.values():
            if replica.core.node.is_leader and replica is not to:
                replica.core.node.transfer_leadership(to.id)
                replica.core.wake()
        return to.core.node.is_leader

    await eventually(asked, f"{to.id} leads")


async def test_malformed_readmission_frames_are_rejected_and_unsolicited_ones_ignored(
    three: Replicas,
) -> None:
    leader = await three.leader()
    for frame in (("readmit", 1), ("readmitted",), ("readmitted", -1), ("readmitted", "1")):
        with pytest.raises(ValueError, match="malformed frame"):
            leader.core.rejoin.frame("n2", str(frame[0]), frame)
    assert leader.core.rejoin.frame("n2", "readmitted", ("readmitted", 99)), "nobody asked: it is ignored"
    assert leader.core.node.is_leader and leader.core.node.term < 99
