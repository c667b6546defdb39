"""`undo` reverts one transaction, also if several share a log index."""

import time

import pytest
from msgspec.structs import replace

from chaos.builders import mesh_timeout
from chaos.stored_resources import resource, transaction_of
from cp.runtime.provenance import ACTOR
from raftstore.codec import encode_txn, join_batch
from raftstore.types import Audit
from tests.support.cli.running import Cli
from tests.support.cp.api.resources.history import forget_recent_commits
from tests.support.cp.worker import Api


@pytest.fixture(params=["window", "trail"])
async def index(api: Api, request: pytest.FixtureRequest) -> int:
    """An index at which ana creates `a` in m1, ben creates `b` in m2, and cy changes `a`."""
    for mesh in ("m1", "m2"):
        await api.mesh(mesh)
    writes = [(ACTOR, "m1", "own", 1), ("ana", "m1", "a", 1), ("ben", "m2", "b", 1), ("cy", "m1", "a", 2)]
    txns = [
        replace(
            transaction_of(resource(mesh_timeout(name, f"{seconds}s") | {"mesh": mesh}, "default")),
            actor=actor,
            request_id=actor,
            audit=None if actor == ACTOR else Audit(),
        )
        for actor, mesh, name, seconds in writes
    ]
    store, now_ms = api.store, int(time.time() * 1000)
    applied = store.machine.apply(store.state.index + 1, 1, join_batch(now_ms, list(map(encode_txn, txns))))
    store.events.publish(applied.index, applied.events, store.state, now_ms, applied.revisions)
    await api.worker.live.reach(applied.index)
    if request.param == "trail":
        forget_recent_commits(api)
    return applied.index


async def timeouts(api: Api) -> dict[str, str]:
    items = (await api.get("/meshtimeouts")).json["items"]
    return {item["name"]: item["spec"]["to"][0]["default"]["connectionTimeout"] for item in items}


async def test_repeated_undo_goes_back_within_an_index(api: Api, index: int, cli: Cli) -> None:
    for left in ({"a": "1s", "b": "1s"}, {"a": "1s"}, {}):
        ran = await cli("undo", "--yes", api=api)
        assert await timeouts(api) == {"own": "1s"} | left, ran
        assert "warning" not in ran.out


@pytest.mark.parametrize("selection", [("-m", "m2"), ("--actor", "ben")])
async def test_undo_leaves_what_its_filter_does_not_match(api: Api, index: int, cli: Cli, selection) -> None:
    ran = await cli("undo", *selection, "--yes", api=api)
    assert await timeouts(api) == {"own": "1s", "a": "2s"}, ran
    assert "by ben" not in (await cli("undo", *selection, api=api)).out


async def test_undo_of_a_shared_index_lists_the_choices(api: Api, index: int, cli: Cli) -> None:
    ran = await cli("undo", str(index), "--yes", api=api)
    assert ran.status == 1 and f"{index}.2 by ben (MeshTimeout m2/b)" in ran.err, ran
    for wrong in (f"{index}.9", f"{index}.0", f"{index}.", "x"):
        assert (await cli("undo", wrong, "--yes", api=api)).status != 0
    assert await timeouts(api) == {"own": "1s", "a": "2s", "b": "1s"}
    assert "changed again later" in (await cli("undo", f"{index}.1", api=api)).out
    ran = await cli("undo", f"{index}.2", "--yes", api=api)
    assert await timeouts(api) == {"own": "1s", "a": "2s"}, ran
