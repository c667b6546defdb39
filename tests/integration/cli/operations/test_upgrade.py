"""The commands of an upgrade, on a single replica whose log is at the oldest cluster version."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from chaos.builders import mesh, policy
from chaos.memory.store import MemoryStore
from chaos.stored_resources import transaction_of
from cp.runtime.view.cluster_version import upgrade_txn
from mesh.admission.defaults import default_documents
from mesh.view import View
from raftstore.build import OLDEST_VERSION, RELEASE
from raftstore.port import Member, Status
from raftstore.state.snapshot import header_of
from tests.support.cli.running import Cli
from tests.support.cp.worker import Api, ApiFactory
from tests.support.mesh.analysis.documents import proxy, runner_insight
from tests.support.next_version import CURRENT, NEXT, support_next_version
from tests.support.raftstore.state.snapshot import write_backup


async def test_status_and_doctor_remind_of_an_upgrade_until_it_is_finished(
    make_api: ApiFactory, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    support_next_version(monkeypatch)
    store = MemoryStore(node_id="cp-1")
    await store.submit(transaction_of({"type": "GlobalSecret", "name": "earlier"}))
    api = await make_api(store)

    async def reminders() -> list[bool]:
        ran = [await cli(*command, api=api) for command in (("cluster", "status"), ("doctor", "replicas"))]
        assert [each.status for each in ran] == [0, 0]
        return ["cluster finish-upgrade" in each.out for each in ran]

    assert await reminders() == [True, True]
    assert f"is now at version {NEXT}" in (await cli("cluster", "finish-upgrade", api=api)).out
    assert f"is already at version {NEXT}" in (await cli("cluster", "finish-upgrade", api=api)).out
    assert await reminders() == [False, False]
    assert [line.split() for line in (await cli("cluster", "status", api=api)).out.splitlines()] == [
        ["Cluster", "version:", str(NEXT)],
        ["Leader:", "cp-1"],
        ["ID", "ROLE", "RELEASE", "NEWEST", "VERSION"],
        ["cp-1", "leader", RELEASE, str(NEXT)],
    ]
    assert (await cli("cluster", "discard-unreadable", api=api)).out == "all records can be read\n"


async def test_doctor_and_finish_upgrade_name_the_policies_that_begin_to_count(
    make_api: ApiFactory, cli: Cli
) -> None:
    store = MemoryStore(node_id="cp-1")
    entry = {"targetRef": {"kind": "Mesh"}, "default": {"http": {"numRetries": 0}}}
    own = policy("MeshRetry", "no-retries", to=[entry])
    await store.submit(transaction_of(mesh(), *default_documents("default", is_3_0=False), own))
    api = await make_api(store)
    name = "MeshRetry default/no-retries"
    assert f"{name} will begin to count" in (await cli("doctor", api=api)).out
    assert f"{name} now takes precedence" in (await cli("cluster", "finish-upgrade", api=api)).out
    assert "no-retries" not in (await cli("doctor", api=api)).out


async def with_members(make_api: ApiFactory, *members: Member, **environ: str) -> Api:
    """A replica at the oldest cluster version, with a proxy of a future release, that reports these members."""

    class Store(MemoryStore):
        async def status(self) -> Status:
            return replace(await super().status(), members=members)

    store = Store(node_id=environ.get("RAFTMESH_RAFT_NODE_ID", "cp-1"))
    await store.submit(transaction_of(mesh(), proxy("web", web="Ready"), runner_insight("web", "99.0.0")))
    return await make_api(store, **environ)


def member(name: str, version: int) -> Member:
    return Member(name, "", "follower", True, release=f"0.{version}.0", version=version)


async def upgrade_findings(cli: Cli, *apis: Api) -> list[str]:
    addresses = [f"--cp-address={api.base}" for api in apis[1:]]
    ran = await cli("doctor", "replicas", "-o", "json", *addresses, api=apis[0])
    return [row["message"] for row in json.loads(ran.out) if row["name"] == "upgrade"]


@pytest.mark.parametrize(
    ("mode", "version", "is_listed"),
    [("zone", CURRENT - 1, True), ("zone", CURRENT, False), ("global", CURRENT - 1, False)],
)
async def test_doctor_itself_finds_newer_proxies_only_in_a_zone_that_is_older_than_the_command(
    make_api: ApiFactory, cli: Cli, monkeypatch: pytest.MonkeyPatch, mode: str, version: int, is_listed: bool
) -> None:
    # The replicas lack the check, as those of the previous release do.
    monkeypatch.setattr("observe.diagnosis.analyzers.replica.newer_proxies_warning", lambda *_: "")
    api = await with_members(make_api, member("cp-1", version), member("cp-2", version), RAFTMESH_MODE=mode)
    text = f"the runner of web is newer than raftmesh on cp-1 (0.{version}.0), cp-2 (0.{version}.0);"
    assert any(found.startswith(text) for found in await upgrade_findings(cli, api)) == is_listed


@pytest.mark.parametrize("version", [CURRENT - 1, CURRENT])
async def test_doctor_reports_each_finding_about_an_upgrade_once_with_the_proxies_before_the_last_step(
    make_api: ApiFactory, cli: Cli, version: int
) -> None:
    members = member("cp-1", CURRENT), member("cp-2", version)
    apis = [await with_members(make_api, *members, RAFTMESH_RAFT_NODE_ID=each.id) for each in members]
    reminder, newer_proxy = await upgrade_findings(cli, *apis)
    assert "the runner of web" in newer_proxy
    status = (await cli("cluster", "status", api=apis[0])).out.splitlines()[-1]
    for text in (reminder, status):
        assert text.index("outdated-proxies") < text.index("finish-upgrade")
        assert ("cp-2" in text) == (version < CURRENT)
    assert ("replicas" in status) == (version < CURRENT)


@pytest.mark.parametrize("is_new", [True, False])
async def test_restore_asks_to_finish_the_upgrade_only_for_a_backup_of_an_earlier_cluster_version(
    cli: Cli, tmp_path: Path, is_new: bool
) -> None:
    store, file = MemoryStore(), tmp_path / "backup"
    await store.submit(upgrade_txn(View.empty(), CURRENT if is_new else OLDEST_VERSION, "test", "founding"))
    state = store.state
    write_backup(file, header_of(state, term=1, voters=("a",), cluster_id="a", index=state.index), state)
    ran = await cli("restore", str(file), f"--data-dir={tmp_path}/data")
    assert (ran.status, "finish-upgrade" in ran.err) == (0, not is_new), ran.err
