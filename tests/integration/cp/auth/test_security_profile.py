"""A new cluster has safe defaults, and an upgraded one keeps its behaviour."""

import asyncio
import json
import os
import socket
from pathlib import Path

import pytest

from chaos.memory.store import MemoryStore
from chaos.stored_resources import transaction_of
from chaos.waiting import REACTION_S, eventually
from cp.auth.tokens import TEN_YEARS_S, unverified_claims
from cp.process.worker import Worker
from cp.runtime.settings.loader import load
from mesh.features import version_record
from mesh.records import STRICT_PROFILE
from raftstore.errors import Unavailable
from raftstore.service.backup import read_backup
from raftstore.state.snapshot import header_of
from tests.support.cli.running import Cli, cli
from tests.support.cp.auth.access import apply, until_there, user
from tests.support.cp.worker import ENVIRON, Api, ApiFactory
from tests.support.raftstore.state.snapshot import write_backup

__all__ = ["cli"]

pytestmark = pytest.mark.parametrize("is_new", [True, False])


@pytest.fixture
async def api(make_api: ApiFactory, is_new: bool) -> Api:
    store = MemoryStore()
    await store.submit(transaction_of(version_record(), *([STRICT_PROFILE.resource(True)] if is_new else [])))
    return await make_api(store, RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER="true")


async def test_a_user_without_a_role_writes_only_in_an_upgraded_cluster(api: Api, is_new: bool) -> None:
    mesh = {"type": "Mesh", "name": "default"}
    owner = await user(api, "bob", "mesh-system:role:mesh-owner:default")
    assert (await apply(api, mesh, headers=owner)).status == 200
    ann = await user(api, "ann")
    assert (await api.get("/meshes/default", headers=ann)).status == 200
    writes = (await apply(api, mesh, headers=ann), await api.delete("/meshes/default", headers=ann))
    assert {write.status for write in writes} == {403 if is_new else 200}
    assert ("defaults.securityProfile" in (await api.get("/cluster/checks")).text) != is_new


async def test_bootstrap_admin_token_lasts_a_day_in_a_new_cluster_and_ten_years_in_an_upgraded_one(
    api: Api, is_new: bool
) -> None:
    await until_there(api, "GlobalSecret", "admin-user-token")
    secret = api.worker.live.view.get("GlobalSecret", "", "admin-user-token")
    assert secret is not None
    claims = unverified_claims(secret.spec.value().decode())
    assert claims["exp"] - claims["iat"] == (86_400 if is_new else TEN_YEARS_S)
    assert [token["id"] for token in (await api.get("/tokens")).json["items"]] == [claims["jti"]]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
async def test_files_restored_by_root_are_owned_by_the_owner_of_the_data_directory(
    api: Api, cli: Cli, tmp_path: Path
) -> None:
    state = api.store.state
    write_backup(
        tmp_path / "backup", header_of(state, term=1, voters=("a",), cluster_id="a", index=state.index), state
    )
    data = tmp_path / "data"
    data.mkdir(0o700)
    os.chown(data, 1234, 1234)
    ran = await cli("restore", str(tmp_path / "backup"), "--data-dir", str(data))
    assert ran.status == 0, ran.err
    assert {path.stat().st_uid for path in data.rglob("*")} == {1234}


@pytest.mark.parametrize("is_overridden", [False, True])
async def test_restore_invalidates_user_tokens_by_default_only_under_the_strict_profile(
    api: Api, make_api: ApiFactory, cli: Cli, tmp_path: Path, is_new: bool, is_overridden: bool
) -> None:
    eve = await user(api, "eve", "mesh-system:admin")
    state = api.store.state
    write_backup(
        tmp_path / "backup", header_of(state, term=1, voters=("a",), cluster_id="a", index=state.index), state
    )
    flags = ["--user-token-key", "keep" if is_new else "replace"] if is_overridden else []
    assert (
        await cli("restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "data"), *flags)
    ).status == 0
    (snapshot,) = tmp_path.glob("data/snap*/*")
    store = MemoryStore(state=read_backup(snapshot).state)
    restored = await make_api(store, RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER="true")
    assert (await restored.get("/meshes", headers=await user(restored, "ann"))).status == 200
    assert (await restored.get("/meshes", headers=eve)).status == (401 if is_new != is_overridden else 200)


async def test_restore_reports_as_many_records_as_the_backup_has(api: Api, cli: Cli, tmp_path: Path) -> None:
    await until_there(api, "GlobalSecret", "admin-user-token")
    state, file = api.store.state, tmp_path / "backup"
    header = header_of(state, term=1, voters=("a",), cluster_id="a", index=state.index)
    write_backup(file, header, state)
    ran = await cli("restore", str(file), f"--data-dir={tmp_path}/text")
    assert ran.out.startswith(f"restored {header.records} records ")
    ran = await cli("restore", str(file), f"--data-dir={tmp_path}/json", "--output=json")
    assert json.loads(ran.out)["records"] == header.records


async def test_plain_http_of_a_new_cluster_is_only_on_loopback(is_new: bool) -> None:
    store = MemoryStore()
    store.refuse = Unavailable("the replica has not joined yet")
    environ = {name: value for name, value in ENVIRON.items() if name != "RAFTMESH_API_SERVER_HTTP_INTERFACE"}
    worker = Worker(load(None, environ).config, store, generate=False)

    def listens_on(host: str) -> bool:
        with socket.socket() as client:
            return client.connect_ex((host, worker.ports["apiServer.http.port"])) == 0

    starting = asyncio.create_task(worker.start())
    try:
        await eventually(lambda: "apiServer.http.port" in worker.ports, within_s=REACTION_S)
        assert not listens_on("127.0.0.2")
        store.refuse = None
        if not is_new:
            await store.submit(transaction_of(version_record()))
        await starting
        assert listens_on("127.0.0.1")
        assert listens_on("127.0.0.2") != is_new
    finally:
        starting.cancel()
        await worker.stop()
