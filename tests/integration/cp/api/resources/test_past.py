"""The history, differences and rollbacks are the same before and after their commits have left the window."""

import base64
import time

import orjson
import pytest
from msgspec.structs import replace

from chaos.builders import dataplane, mesh_timeout, secret
from chaos.memory.store import MemoryStore
from chaos.stored_resources import transaction_of
from cp.pki.certificates.x509 import new_ca
from cp.runtime.provenance import ACTOR
from raftstore.types import Audit, Author
from tests.support.cp.api.resources.history import (
    NOON,
    Clock,
    expire_until,
    forget_recent_commits,
    seconds_of,
)
from tests.support.cp.api.resources.watch import watching
from tests.support.cp.worker import Api, ApiFactory
from tests.support.identity.documents import DAY_S, identity, inline
from tests.support.mesh.analysis.documents import insight

TIMEOUTS = "/meshes/default/meshtimeouts"


async def write(api: Api, *documents, reason: str = "") -> int:
    answer = await api.call("POST", "/transactions", list(documents), headers={"X-Raftmesh-Reason": reason})
    assert answer.status == 200, answer.text
    return answer.index


async def write_automatically(api: Api, document, actor: str = ACTOR, cause: str = "") -> None:
    outcome = await api.store.submit(replace(transaction_of(document), actor=actor, cause=cause))
    await api.worker.live.reach(outcome.index)


async def roll_back(api: Api, query: str) -> None:
    proposal = await api.get(f"/history/rollback?{query}")
    assert proposal.status == 200, proposal.text
    written = await api.call("POST", "/transactions", {"operations": proposal.json["operations"]})
    assert written.status == 200, written.text


@pytest.fixture
async def changed(make_api: ApiFactory) -> Api:
    """Index 1 creates the mesh at 22:13:20; 2 to 6 follow every ten seconds."""
    clock = Clock()
    api = await make_api(MemoryStore(clock_ms=clock))
    await api.mesh()
    for reason, documents in {
        "first": [mesh_timeout("a", "1s"), mesh_timeout("b", "1s")],
        "slow peers": [mesh_timeout("a", "2s")],
        "new service": [mesh_timeout("c", "1s")],
        "slower peers": [mesh_timeout("a", "3s")],
    }.items():
        clock.now_ms += 10_000
        await write(api, *documents, reason=reason)
    clock.now_ms += 10_000
    await api.delete(f"{TIMEOUTS}/b")
    return api


@pytest.mark.parametrize(
    "path",
    [
        "/history?include=changes",
        "/history?type=MeshTimeout&mesh=default&name=a&include=changes",
        "/history?actor=mesh-system:admin&size=2&offset=1",
        "/history?actor=nobody",
        "/history?name=",
        "/history?mesh=",
        "/history?since=2&until=5",
        "/history?since=2023-11-14T22:13:35Z&until=2023-11-14T22:13:55Z",
        "/history?since=2001-01-01T00:00:00Z",
        "/history?at=3",
        "/history/commits?automatic=false",
        "/history/commits?search=slow&size=1",
        "/history/commits?name=b&at=2023-11-14T22:13:55Z",
        "/history/diff?from=2",
        "/history/diff?from=5&at=2",
        "/history/diff?from=2&search=slower",
        "/history/diff?from=2023-11-14T22:13:35Z&at=4&type=MeshTimeout&mesh=default&name=a",
        "/history/rollback?undo=2",
        "/history/rollback?undo=3",
        "/history/rollback?undo=6",
        "/history/rollback?undo=60",
        "/history/rollback?to=2&mesh=default",
        "/history/rollback?to=2&type=MeshTimeout&mesh=default&name=b",
        "/history/rollback?to=2023-11-14T22:13:45Z&type=MeshTimeout",
        "/history/rollback?to=2001-01-01T00:00:00Z&mesh=default",
    ],
)
async def test_a_response_stays_the_same_when_its_commits_leave_the_window(changed: Api, path: str) -> None:
    async def response():
        answer = await changed.get(path)
        body = answer.json
        body.pop("oldestIndex", None)
        for operation in body.get("operations", ()):
            # The trail does not know when a former version was written, and a write ignores it.
            operation.get("resource", {}).pop("modificationTime", None)
        body.get("operations", []).sort(key=str)
        body.get("warnings", []).sort()
        return answer.status, body

    recent = await response()
    forget_recent_commits(changed)
    assert await response() == recent


async def test_an_export_has_each_change_once_in_order(changed: Api) -> None:
    recent = (await changed.get("/history?format=jsonl&include=changes")).text
    forget_recent_commits(changed)
    await write(changed, mesh_timeout("d", "1s"))
    exported = (await changed.get("/history?format=jsonl&include=changes&since=0")).text
    assert exported.startswith(recent)
    assert [orjson.loads(line)["index"] for line in exported.splitlines()] == [1, 2, 2, 3, 4, 5, 6, 7]


async def test_pages_lose_no_change_while_the_window_moves_past_them(api: Api) -> None:
    await api.mesh()
    indexes = [1]
    for number in range(9):
        indexes.append(await write(api, mesh_timeout("a", f"{number + 1}s")))
        await write_automatically(api, insight(f"proxy-{number}"))
    page = (await api.get("/history?size=6")).json
    listed = page["items"]
    forget_recent_commits(api)
    await write(api, mesh_timeout("later", "1s"))
    while page["next"]:
        page = (await api.get(page["next"].removeprefix(api.base))).json
        listed += page["items"]
    assert [event["index"] for event in listed if event["actor"] != ACTOR] == indexes[::-1]


async def test_a_request_from_before_the_oldest_change_gets_the_rest_and_the_beginning(changed: Api) -> None:
    forget_recent_commits(changed)
    await expire_until(changed, 3, NOON + 20_000)
    beginning = {"index": 3, "time": "2023-11-14T22:13:40Z"}
    for since in ("", "&since=1", "&since=2001-01-01T00:00:00Z"):
        for path in ("/history?size=9", "/history/commits?size=9"):
            page = (await changed.get(path + since)).json
            assert ([item["index"] for item in page["items"]], page["beginning"]) == ([6, 5, 4], beginning)
        exported = await changed.get(f"/history?format=jsonl{since}")
        assert len(exported.text.splitlines()) == 3
        assert orjson.loads(exported.headers["X-Raftmesh-Beginning"]) == beginning
    assert (await changed.get("/history?since=3")).json["beginning"] is None
    difference = (await changed.get("/history/diff?from=1&name=a")).json
    assert (difference["results"][0]["changes"][0]["before"], difference["beginning"]) == ("2s", beginning)
    # A rollback to another state than the requested one would be wrong.
    for query, status in {"to=2&mesh=default": 410, "to=2001-01-01T00:00:00Z": 410, "undo=3": 404}.items():
        refusal = await changed.get(f"/history/rollback?{query}")
        assert (refusal.status, "begins after index 3" in refusal.text) == (status, True)


async def test_a_rollback_reverts_changes_on_both_sides_of_the_windows_start(changed: Api) -> None:
    forget_recent_commits(changed)
    await write(changed, mesh_timeout("a", "4s"), mesh_timeout("d", "1s"))
    await roll_back(changed, "to=2&mesh=default")
    restored = {item["name"]: seconds_of(item) for item in (await changed.get(TIMEOUTS)).json["items"]}
    assert restored == {"a": "1s", "b": "1s"}


async def test_a_rollback_that_needs_expired_keys_fails_and_one_that_needs_none_works(api: Api) -> None:
    await api.mesh()
    ca = new_ca("a", time.time(), DAY_S, key_type="ecdsa")
    with_key = identity(bundled=inline(ca))
    created = await write(api, secret("s", b"first"), secret("unchanged", b"first"), with_key)
    updated = await write(api, secret("s", b"second"), mesh_timeout("a", "1s"))
    deleted = (await api.delete(f"/meshes/default/meshidentities/{with_key['name']}")).index
    added = await write(api, secret("new", b"first"))
    forget_recent_commits(api)
    for query, name in {
        f"undo={updated}": 'Secret \\"s\\"',
        f"undo={deleted}": "MeshIdentity",
        f"to={created}&type=Secret": 'Secret \\"s\\"',
        f"to={created}&mesh=default": "MeshIdentity",
    }.items():
        refusal = await api.get(f"/history/rollback?{query}")
        assert (refusal.status, f"secret data of {name}" in refusal.text) == (409, True), refusal.text
    commits = (await api.get("/history/commits?automatic=false&size=3")).json["items"]
    assert [commit.get("keysWithheld") for commit in commits] == [None, True, True]
    difference = (await api.get(f"/history/diff?from={created}&at={updated}&type=Secret")).json
    assert ([result["name"] for result in difference["results"]], difference["keysWithheld"]) == (["s"], True)

    assert "changed again" not in (await api.get(f"/history/rollback?undo={added}")).text
    await roll_back(api, f"undo={added}")
    await roll_back(api, f"to={created}&type=MeshTimeout")
    stored = (await api.get("/meshes/default/secrets/s")).json
    assert base64.b64decode(stored["data"]) == b"second"
    assert (await api.get("/meshes/default/secrets/new")).status == 404


@pytest.mark.parametrize("has_secret", [False, True])
async def test_a_deleted_mesh_comes_back_whole_or_not_at_all(api: Api, has_secret: bool) -> None:
    await api.mesh()
    before = await write(api, mesh_timeout("a", "1s"), *[secret("s", b"first")] * has_secret)
    deleted = await api.delete("/meshes/default")
    assert deleted.status == 200, deleted.text
    forget_recent_commits(api)
    for query in (
        f"undo={deleted.index}",
        f"to={before}&mesh=default",
        f"to={before}&type=Mesh&name=default",
    ):
        answer = await api.get(f"/history/rollback?{query}")
        if has_secret:
            assert (answer.status, "secret data" in answer.text) == (409, True)
        else:
            assert [each["resource"]["name"] for each in answer.json["operations"]] == ["default", "a"]


async def test_undo_restores_a_users_dataplane_but_not_one_that_its_proxy_registered(api: Api) -> None:
    await api.mesh()
    await write(api, dataplane("written"))
    await write_automatically(api, dataplane("registered"), "proxy default.registered", "proxy registration")
    deletions = [
        {"op": "delete", "type": "Dataplane", "mesh": "default", "name": name}
        for name in ("written", "registered")
    ]
    deleted = await api.call("POST", "/transactions", {"operations": deletions})
    forget_recent_commits(api)
    operations = (await api.get(f"/history/rollback?undo={deleted.index}")).json["operations"]
    assert [operation["resource"]["name"] for operation in operations] == ["written"]


async def test_a_copy_from_global_has_its_author_in_the_watch_the_window_and_the_trail(api: Api) -> None:
    await api.mesh()
    copy = transaction_of(mesh_timeout("a", "1s"))
    audit = Audit(authors=(Author("ana", "slow peers", (0,)),))
    outcome = await api.worker.store.submit(replace(copy, actor="mesh-system:global", audit=audit))
    await api.worker.live.reach(outcome.index)
    async with watching(api, "/history?watch=true&since=1&actor=ana") as stream:
        (watched,) = (await stream.next())[2]["events"]
    assert (watched["reason"], watched["copiedBy"]) == ("slow peers", "mesh-system:global")
    for _ in ("window", "trail"):
        assert (await api.get("/history?actor=ana")).json["items"] == [watched]
        (commit,) = (await api.get("/history/commits?actor=ana")).json["items"]
        assert (commit["copiedBy"], commit["undoable"]) == ("mesh-system:global", False)
        forget_recent_commits(api)
