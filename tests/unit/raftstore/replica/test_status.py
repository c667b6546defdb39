"""What a replica says of itself and of the others. Three replicas: test_asyncio_replica.py."""

import asyncio
import time
from pathlib import Path

import pytest

from chaos.waiting import REACTION_S, eventually
from raftstore.build import RELEASE, VERSION
from raftstore.errors import Unavailable
from raftstore.port import Member
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig
from tests.support.raftstore.replicas import Replicas, put


async def test_a_single_replica_is_leader_with_a_quorum(tmp_path: Path) -> None:
    config = StoreConfig(node_id="n1", data_dir=str(tmp_path), listen="127.0.0.1:5683")
    store = await EmbeddedStore.open(config)
    outcome = await store.submit(put("a"))
    status = await store.status()
    await store.close()
    assert (status.id, status.role, status.leader, status.has_quorum) == ("n1", "leader", "n1", True)
    assert status.commit_index == status.applied_index == status.durable_index == outcome.index
    (me,) = status.members
    assert me == Member("n1", me.address, "leader", connected=True, release=RELEASE, version=VERSION)
    assert status.read_only_reason == ""


@pytest.mark.slow
async def test_a_leader_without_replies_reports_unconfirmed_leadership(tmp_path: Path) -> None:
    """The links are up, so it is not that nobody can be reached."""
    three = Replicas(tmp_path, 3)
    await three.start()
    try:
        leader, followers = await three.leader(), await three.followers()
        late = f"the leader {leader.id} did not respond in time"
        await eventually(
            lambda: followers[0].core.status_reporter.why_no_leader() == late,
            "what a follower would say",
            within_s=REACTION_S,
        )
        for follower in followers:
            follower.core.rejoin.silent = True
        # Or, on a machine that is slow enough, it has stepped down by then.
        with pytest.raises(
            Unavailable, match=f"confirmed in time that {leader.id} is still the leader|electing one"
        ):
            await leader.read_index(timeout_s=0.1)
    finally:
        await three.close()


@pytest.mark.slow
async def test_a_removed_replica_rejects_requests_with_its_removal_as_the_reason(tmp_path: Path) -> None:
    """Rather than that the others cannot be reached."""
    three = Replicas(tmp_path, 3)
    await three.start()
    try:
        leader, (removed, other) = await three.leader(), await three.followers()
        await other.submit(put("a"))
        assert await other.run(other.core.admin.remove(removed.id)) == ""
        left = [member.id for member in (await leader.status()).members]
        assert left == sorted([leader.id, other.id]), "gone at once, though still told of it"
        await eventually(lambda: removed.core.membership.excluded, "it knows", within_s=REACTION_S)
        status = await removed.status()
        assert status.read_only_reason.startswith(f"{removed.id} was removed from the cluster")
        assert [m.role for m in status.members if m.id == removed.id] == ["removed"]
        await eventually(
            lambda: not leader.core.links.connected(removed.id),
            "nobody talks to it any more",
            within_s=REACTION_S,
        )
        with pytest.raises(Unavailable, match="was removed from the cluster"):
            await removed.read_index(timeout_s=3.0)
        with pytest.raises(Unavailable, match="was removed from the cluster"):
            await removed.submit(put("b"), timeout_s=3.0)
        await leader.submit(put("c"))
    finally:
        await three.close()


@pytest.mark.slow
async def test_a_replica_whose_event_loop_is_blocked_says_that_it_is_overloaded(tmp_path: Path) -> None:
    one = Replicas(tmp_path, 1)
    await one.start()
    try:
        reason = (await one.leader()).core.status_reporter.why_no_leader
        asyncio.get_running_loop().call_soon(time.sleep, 1.5)
        await eventually(lambda: "is overloaded" in reason(), "it names the overload")
        await eventually(lambda: "is overloaded" not in reason(), "it has recovered")
    finally:
        await one.close()
