"""`history`, `diff`, `describe`, `undo`, `rollback` and the Python client reach changes that only the trail has."""

import asyncio
import time

import orjson
import pytest

import raftmesh
from chaos.builders import mesh_timeout, secret
from tests.support.cli.running import Cli
from tests.support.cp.api.resources.history import expire_until, forget_recent_commits, seconds_of
from tests.support.cp.worker import Api

PATH = "/meshes/default/meshtimeouts/a"
CHANGE = '~ spec.to[0].default.connectionTimeout: "{}s" -> "{}s"\n'


@pytest.fixture
async def old(api: Api) -> Api:
    """Index 1 creates the mesh. The indexes 2 to 4 set a timeout to as many seconds."""
    await api.mesh()
    for seconds in (2, 3, 4):
        await api.put(
            PATH, mesh_timeout("a", f"{seconds}s"), headers={"X-Raftmesh-Reason": f"step {seconds}"}
        )
    forget_recent_commits(api)
    return api


async def test_commands_show_old_changes(old: Api, cli: Cli) -> None:
    for command in (
        ("history",),
        ("history", "--since", "30d"),
        ("history", "--all", "--since", "30d"),
        ("history", "meshtimeout", "a", "--since", "2", "--until", "3"),
        ("history", "--all", "--follow", "--since", "30d", "--count", "3"),
        ("describe", "meshtimeout", "a"),
    ):
        ran = await cli(*command, api=old)
        assert (ran.status, ": step 3\n" in ran.out, CHANGE.format(2, 3) in ran.out) == (0, True, True), ran
        assert ("The history begins with the creation of the cluster" in ran.err) == ("30d" in command)
    for moments, change in {("--from", "2"): (2, 4), ("--from", "2", "--to", "3"): (2, 3)}.items():
        assert (await cli("diff", "meshtimeout", "a", *moments, api=old)).out == CHANGE.format(*change)
    assert "at either point" in (await cli("diff", "meshtimeout", "b", "--from", "2", api=old)).err


async def test_following_continues_from_old_changes_to_new_ones(old: Api, cli: Cli) -> None:
    following = cli("history", "--all", "-o", "jsonl", "--follow", "--since", "2", "--count", "3", api=old)
    ran, _ = await asyncio.gather(following, old.put(PATH, mesh_timeout("a", "5s")))
    assert [orjson.loads(line)["index"] for line in ran.out.splitlines()] == [3, 4, 5]
    assert ran.err == "Up to index 4, the history has only the changes by users\n"


async def test_commands_say_where_the_history_begins_once_changes_have_expired(old: Api, cli: Cli) -> None:
    await expire_until(old, 2, int(time.time() * 1000))
    for command in (("history",), ("history", "--since", "30d"), ("history", "--all", "-o", "jsonl")):
        ran = await cli(*command, api=old)
        assert (ran.status, "step 3" in ran.out, "step 2" in ran.out) == (0, True, False)
        assert "The history begins after index 2 (" in ran.err
    assert (await cli("history", "--since", "2", api=old)).err == ""
    ran = await cli("diff", "meshtimeout", "a", "--from", "30d", api=old)
    assert (ran.out, "begins after index 2" in ran.err) == (CHANGE.format(2, 4), True)
    ran = await cli("rollback", "meshtimeout", "a", "--to", "30d", "--yes", api=old)
    assert (
        ran.status,
        "begins after index 2" in ran.err,
        old.worker.live.view.get("MeshTimeout", "default", "a").version,
    ) == (1, True, 4)


async def test_undo_goes_back_step_by_step_and_rollback_returns(old: Api, cli: Cli) -> None:
    for seconds in ("3s", "2s"):
        assert (await cli("undo", "--yes", api=old)).status == 0
        assert seconds_of((await old.get(PATH)).json) == seconds
        forget_recent_commits(old)
    assert (await cli("rollback", "--mesh", "default", "--to", "4", "--yes", api=old)).status == 0
    assert seconds_of((await old.get(PATH)).json) == "4s"


async def test_undo_of_an_old_change_of_a_secret_fails_and_writes_nothing(old: Api, cli: Cli) -> None:
    for data in (b"first", b"second"):
        index = (await old.put("/meshes/default/secrets/s", secret("s", data))).index
    forget_recent_commits(old)
    ran = await cli("undo", str(index), "--yes", api=old)
    assert (ran.status, old.worker.live.index) == (1, index)
    assert 'no longer has the keys or secret data of Secret "s" in mesh "default"' in ran.err
    assert "the former keys are not kept" in (await cli("history", "secret", "s", api=old)).out
    assert "skipping a change of secrets" in (await cli("undo", api=old)).out


async def test_the_python_client_lists_old_changes_and_their_beginning(old: Api) -> None:
    def read():
        client = raftmesh.connect(old.base)
        events = client.history("MeshTimeout", "a", since=1, until=3)
        return [event.reason for event in events], client.history_beginning().index

    assert await asyncio.to_thread(read) == (["step 3", "step 2"], 0)
