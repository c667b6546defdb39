"""Members come, vote, take another's place and go, over real TLS; whoever leads carries it on."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from chaos.waiting import eventually
from raftstore.replica.asyncio_replica import Replica
from raftstore.state.membership_record import Refused
from tests.support.raftstore.replicas import DEADLINE_S, Replicas, put, read


@pytest.fixture
async def four(tmp_path: Path) -> AsyncIterator[Replicas]:
    """n1, n2 and n3 run; n4 has its certificate and waits to be added."""
    made = Replicas(tmp_path, 4)
    voters = {n: made.configs[n].peers[n] for n in ("n1", "n2", "n3")}
    made.configs = {
        n: replace(config, peers=voters, join=n not in voters) for n, config in made.configs.items()
    }
    await made.start(*voters)
    yield made
    await made.close()


def address(four: Replicas, node_id: str) -> str:
    return four.configs[node_id].listen


def votes(replicas: list[Replica], *ids: str) -> bool:
    return all(replica.core.node.voters == ids for replica in replicas)


async def test_an_observer_replicates_all_data_and_does_not_vote_until_promoted(four: Replicas) -> None:
    leader = await four.leader()
    outcome = await leader.submit(put("a", b"1"))
    await four.start("n4")
    n4 = four.running["n4"]
    assert await leader.run(leader.core.admin.add("n4", address(four, "n4"), voter=False)) == ""
    assert (await read(n4, outcome.index))[0] == {"a": b"1"}
    assert n4.core.node.role == "observer" and votes(list(four.running.values()), "n1", "n2", "n3")
    assert (await n4.submit(put("b"), timeout_s=30.0)).applied
    assert await n4.read_index(timeout_s=30.0) > outcome.index
    with pytest.raises(Refused, match="already the address of n4"):
        await leader.run(leader.core.admin.add("n5", address(four, "n4")))
    await n4.run(n4.core.admin.promote("n4"))
    await eventually(lambda: votes(list(four.running.values()), "n1", "n2", "n3", "n4"), "it votes")


async def test_a_dead_replica_is_replaced_by_one_change(four: Replicas) -> None:
    (dead, _) = await four.followers()
    await dead.submit(put("a", b"1"))
    await four.stop(dead.id)
    leader = await four.leader()
    with pytest.raises(Refused, match="n9 is not a member"):
        await leader.run(leader.core.admin.add("n4", address(four, "n4"), replaces="n9"))
    await four.start("n4")
    await leader.run(leader.core.admin.add("n4", address(four, "n4"), replaces=dead.id))
    left = sorted({*four.configs} - {dead.id})
    await eventually(lambda: votes(list(four.running.values()), *left), "it votes in its place")
    await eventually(lambda: not leader.core.membership.pending(), "nothing is left to do")
    assert [member.id for member in (await leader.status()).members] == left
    with pytest.raises(Refused, match=f"{dead.id} is not a member"):
        await leader.run(leader.core.admin.remove(dead.id))


async def test_a_new_leader_completes_a_pending_membership_change(
    four: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftstore.membership.controller.WAIT_S", 0.0)
    leader = await four.leader()
    under_way = await leader.run(leader.core.membership.add("n4", address(four, "n4"), voter=True))
    assert under_way.startswith("n4 is waiting to become a voter")
    await four.stop(leader.id)
    successor = await four.leader()
    await eventually(successor.core.membership.pending, "it knows what is to be done")
    assert "n4" not in successor.core.node.voters
    with pytest.raises(Refused, match="one change at a time: n4 is waiting to become a voter"):
        await successor.run(successor.core.admin.remove(leader.id))
    await four.start("n4")
    await eventually(lambda: votes(list(four.running.values()), "n1", "n2", "n3", "n4"), "it votes")
    await eventually(lambda: not successor.core.membership.pending(), "nothing is left to do")


async def test_a_leader_hands_over_before_it_is_removed(four: Replicas) -> None:
    leader = await four.leader()
    others = await four.followers()
    await leader.run(leader.core.admin.remove(leader.id))
    await eventually(lambda: votes(others, *sorted(other.id for other in others)), "two are left")
    assert not leader.core.node.is_leader
    assert (await others[0].submit(put("a"), timeout_s=30.0)).applied
    with pytest.raises(Refused, match="is not a member"):
        await others[1].run(others[1].core.admin.remove(leader.id))


async def test_leadership_transfer_terminates_if_another_node_wins_the_election(four: Replicas) -> None:
    (dead, third) = await four.followers()
    leader = await four.leader()
    await four.stop(dead.id)
    handing = asyncio.create_task(leader.run(leader.core.steps.transfer_leadership(dead.id)))
    third.core.node.receive(leader.id, {"type": "timeout_now", "term": leader.core.node.term})
    third.core.wake()
    async with asyncio.timeout(DEADLINE_S):
        why = await handing
        assert third.id in why or f"{dead.id} did not take over" in why


async def test_a_replica_that_the_quorum_needs_is_not_removed(four: Replicas) -> None:
    (dead, alive) = await four.followers()
    leader = await four.leader()
    await four.stop(dead.id)
    await eventually(lambda: not leader.core.links.connected(dead.id), "its death is noticed")
    with pytest.raises(Refused, match=f"without {alive.id} there would be no quorum"):
        await leader.run(leader.core.admin.remove(alive.id))
    assert (await leader.submit(put("a"), timeout_s=30.0)).applied
    assert await leader.run(leader.core.admin.remove(dead.id)) == "", (
        "the dead one may go, and then the other"
    )
    await leader.run(leader.core.admin.remove(alive.id))
    await eventually(lambda: leader.core.node.voters == (leader.id,), "one is left")
