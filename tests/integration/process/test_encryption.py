"""Encryption at rest with real processes, and a search for known secrets through all that they write and answer."""

import asyncio
import base64
import json
import re
import secrets
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any

import pytest
import yaml

from chaos import builders
from chaos.harness.api_client import FAILURES, ApiClient
from chaos.waiting import eventually
from cp.pki.encryption.master_keys import new_master_key
from dp.ports import free_ports
from raftmesh.cli import main
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster, Replica
from raftmesh.demo.local import LocalMesh
from raftmesh.demo.processes import stop_all
from raftmesh.demo.traffic import Traffic
from scripts.reference.routes import all_routes
from tests.support.process.fixtures import default_mesh, init_mesh, ready

pytestmark = [pytest.mark.slow, pytest.mark.process]

MESH = "/meshes/default"
STATE = "/cluster/encryption"
VERBOSE = {"level": "debug", "access": True}
WAIT_S = 120.0


def configure(replica: Replica, **sections: Any) -> dict[str, Any]:
    settings = yaml.safe_load(replica.config_path.read_text()) | sections
    replica.config_path.write_text(yaml.safe_dump(settings))
    return settings


async def restart(*replicas: Replica) -> None:
    for replica in replicas:
        await replica.process.kill()
        await replica.process.start()


async def answers(api: Api, replica: Replica, path: str, text: str) -> None:
    """Wait until the answer, or the error, contains a text."""

    async def contains() -> bool:
        try:
            return text in json.dumps(await api.get(replica.api, path))
        except (ApiError, *FAILURES) as error:
            return text in str(error)

    await eventually(contains, f"{replica.name}{path} answers {text}", WAIT_S)


async def cli(replica: Replica, *arguments: str) -> int:
    return await asyncio.to_thread(main, [*arguments, "--no-config", "--cp-address", replica.api])


async def put_secret(api: Api, replica: Replica, name: str) -> str:
    value = secrets.token_hex(24)
    document = {
        "type": "Secret",
        "mesh": "default",
        "name": name,
        "data": base64.b64encode(value.encode()).decode(),
    }
    await api.put(replica.api, f"{MESH}/secrets/{name}", document)
    return value


async def stored_secrets(api: Api, replica: Replica) -> dict[str, str]:
    """Secrets by name, except certificates and public keys."""
    paths = (f"{kind}?consistency=linearizable" for kind in (f"{MESH}/secrets", "/globalsecrets"))
    items = [each for path in paths for each in (await api.get(replica.api, path))["items"]]
    found = {each["name"]: base64.b64decode(each["data"]).decode("latin-1") for each in items}
    return {name: text for name, text in found.items() if "PRIVATE KEY" in text or "BEGIN" not in text}


def found_in(places: dict[str, bytes], known: Iterable[str]) -> set[str]:
    """The places with a part of a secret: as it is, or in base64 at any alignment."""
    needles = []
    for text in known:
        lines = text.partition("PRIVATE KEY-----\n")[2].partition("-----END")[0].splitlines()
        part = (lines[len(lines) * 3 // 4 if len(lines) > 9 else 0] if lines else text)[-32:].encode(
            "latin-1"
        )
        needles += [part, *(base64.b64encode(part[skip : skip + 30]) for skip in range(3))]
    return {place for place, content in places.items() if any(needle in content for needle in needles)}


def files(directory: Path, *patterns: str) -> dict[str, bytes]:
    paths = (path for pattern in patterns for path in directory.glob(pattern) if path.is_file())
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths}


async def everything_told(replica: Replica) -> dict[str, bytes]:
    """Metrics, history, events, dumps and a backup: all that an administrator can read, except resources."""
    paths = [
        re.sub(
            r"{\w+}",
            "x",
            path.replace("{mesh}", "default").replace("{name}", "web").replace("{plural}", "dataplanes"),
        )
        for path in dict.fromkeys(each.template for each in all_routes() if each.method == "GET")
    ]
    paths += ["/history?include=changes&size=1000", "/secrets?watch=true", f"{MESH}/dataplanes/web/xds"]
    urls = [replica.api + path for path in paths]
    urls.append(f"http://{HOST}:{configure(replica)['diagnostics']['serverPort']}/metrics")
    told = dict.fromkeys(urls, b"")
    async with ApiClient() as client:
        for url in told:
            async with client.open("GET", url) as response:
                async for chunk in response.content.iter_any():
                    told[url] += chunk
                    if response.content_type == "text/event-stream" and b"event: bookmark" in told[url]:
                        break
    return told


async def fill(api: Api, replica: Replica) -> list[str]:
    """Write a mesh with mTLS. Returns secrets that are in no Secret: a deleted one, and one inside a resource."""
    await init_mesh(api, replica)
    inline = secrets.token_hex(24)
    pair = {"clientCert": {"inlineString": "certificate"}, "clientKey": {"inlineString": inline}}
    external: dict[str, Any] = {
        "match": {"type": "HostnameGenerator", "port": 443, "protocol": "tcp"},
        "endpoints": [{"address": HOST, "port": 443}],
        "tls": {"enabled": True, "verification": pair},
    }
    await api.apply(replica.api, "default", [builders.policy("MeshExternalService", "x", **external)])
    for retry in (await api.get(replica.api, f"{MESH}/meshretries"))["items"]:
        await api.delete(replica.api, f"{MESH}/meshretries/{retry['name']}")
    deleted = await put_secret(api, replica, "deleted")
    await api.post(replica.api, "/cluster/snapshot", {})
    await api.delete(replica.api, f"{MESH}/secrets/deleted")
    return [inline, deleted]


async def start_traffic(mesh: LocalMesh, api: Api) -> Traffic:
    await mesh.declare_services(api)
    for service in (mesh.services[0], mesh.services[2]):
        await mesh.start_service(service, api)
    web = yaml.safe_load((mesh.directory / "web.yaml").read_text())
    outbound = f"http://{HOST}:{web['networking']['outbound'][0]['port']}/"
    async with Traffic(outbound, workers=1) as probe:

        async def is_served() -> bool:
            return probe.tally.ok > 0

        await eventually(is_served, "a request is served", WAIT_S)
    return Traffic(outbound, workers=1, reuse=False)


@pytest.mark.envoy
@pytest.mark.long
async def test_no_secret_is_found_after_encryption_was_switched_on(
    mesh: LocalMesh, api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second, third = replicas = mesh.replicas
    for replica in replicas:
        configure(replica, log=VERBOSE, raft=configure(replica)["raft"] | {"electionTimeout": "1s"})
    await restart(*replicas)
    await ready(api, replicas)
    await default_mesh(api, mesh)
    old, new = new_master_key(), new_master_key()
    known = await fill(api, first)
    async with await start_traffic(mesh, api) as traffic:
        await answers(api, first, "/globalsecrets", "admin-user-token")
        before = await stored_secrets(api, first)
        known += before.values()
        on_disk = files(mesh.directory, "*/data/**/*")
        assert len(known) >= 8 and all(found_in(on_disk, [each]) for each in known), "the search works"

        # It starts when the last replica has the key.
        for replica in replicas:
            (tmp_path / replica.name).write_text(old)
            configure(replica, encryption={"keyFile": str(tmp_path / replica.name)})
        await restart(first, second)
        await answers(api, first, STATE, '"state": "waiting"')
        assert await api.ready(third.api)
        await restart(third)
        await answers(api, first, STATE, '"state": "on"')
        assert not found_in(files(mesh.directory, "*/data/**/*"), known)

        # A new master key, which the leader lacks.
        if await api.leader([first.api]) != third.name:
            await api.post(first.api, "/cluster/transfer-leader", {"to": third.name})
        for replica in (first, second):
            (tmp_path / replica.name).write_text(f"{new}\n{old}")
        assert await cli(first, "encryption", "rotate") == 1
        assert third.name in capsys.readouterr().err
        assert await cli(first, "encryption", "rotate", "--force") == 0
        for path in ("/ready", f"{MESH}/secrets"):
            await answers(api, third, path, "this replica is locked")
        await answers(api, first, "/cluster/checks", f"{third.name}: this replica is locked")
        before["later"] = await put_secret(api, second, "later")
        (tmp_path / third.name).write_text(new)
        await ready(api, replicas)
        assert await stored_secrets(api, third) == before
    assert traffic.tally.ok and not traffic.tally.failed, list(traffic.tally.failures)

    await answers(api, first, f"{MESH}/dataplanes/web/xds", "SecretsConfigDump")
    told = await everything_told(first) | await everything_told(third)
    assert await cli(first, "backup", "-o", str(mesh.directory / "backup")) == 0
    await mesh.stop()
    assert main(["log", "dump", str(mesh.directory / first.name / "data")]) == 0
    told |= files(mesh.directory, "*/data/**/*", "logs/*", "backup") | {
        "commands": str(capsys.readouterr()).encode()
    }
    assert b"the content is unchanged" in told[f"{first.api}/history?include=changes&size=1000"]
    assert not found_in(told, [*known, before["later"], old, new])


@pytest.fixture
async def zones(tmp_path: Path) -> AsyncIterator[tuple[Replica, Replica]]:
    """Global and a zone, each a single process with a key of its own."""
    ports = iter(free_ports(11))
    top, east = (Cluster(tmp_path, [name], ports, {"log": VERBOSE}).replicas[0] for name in ("top", "east"))
    kds = {"interface": HOST, "grpcPort": next(ports), "tlsEnabled": False, "auth": {"type": "none"}}
    configure(top, mode="global", multizone={"global": {"kds": kds}})
    configure(east, multizone={"zone": {"name": "east", "globalAddress": f"grpc://{HOST}:{kds['grpcPort']}"}})
    for replica in (top, east):
        (tmp_path / f"{replica.name}.key").write_text(new_master_key())
        raft = configure(replica)["raft"] | {"tlsDir": ""}
        configure(replica, raft=raft, encryption={"keyFile": str(tmp_path / f"{replica.name}.key")})
    await restart(top, east)
    yield top, east
    await stop_all([top.process, east.process])


@pytest.mark.long
async def test_zones_have_their_own_keys_and_a_locked_global_changes_nothing(
    zones: tuple[Replica, Replica], api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    top, east = zones
    await answers(api, top, MESH, "creationTime")
    # Unlike the CA key of a MeshIdentity, that of `Mesh.mtls` travels to the zone, which encrypts it anew.
    await api.put(top.api, MESH, builders.mesh(mtls=builders.MTLS, meshServices={"mode": "Exclusive"}))
    await answers(api, east, f"{MESH}/secrets", "ca-builtin-key")
    for replica in zones:
        await answers(api, replica, "/globalsecrets", "admin-user-token")
        assert await cli(replica, "encryption", "rotate") == 0
    before, key = await stored_secrets(api, east), tmp_path / "top.key"
    right = key.read_text()
    key.write_text((tmp_path / "east.key").read_text())
    await restart(top)
    await answers(api, top, MESH, "this replica is locked")
    await answers(api, top, "/healthy", '"healthy"')
    assert "encryption_locked 1" in await api.get(
        f"http://{HOST}:{configure(top)['diagnostics']['serverPort']}", "/metrics"
    )
    key.write_text(right)
    await answers(api, top, MESH, "creationTime")
    before["later"] = await put_secret(api, top, "later")
    await answers(api, east, f"{MESH}/secrets", '"later"')
    assert await stored_secrets(api, east) == before
    assert "delete" not in {each["op"] for each in (await api.get(east.api, "/history?kind=Secret"))["items"]}
    assert await api.differences(east.api) == await api.differences(top.api) == 0

    # A backup needs the key, and has the server's certificate.
    server_key = (tmp_path / "east/data/tls/server.key").read_text()
    known = [*before.values(), *(await stored_secrets(api, top)).values(), server_key]
    assert await cli(east, "backup", "-o", str(tmp_path / "backup")) == 0
    assert found_in(files(tmp_path, "*/data/**/*", "logs/*", "backup"), known) == {"east/data/tls/server.key"}
    restore = ["restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new"), "--node-id", "east"]
    restore.append("--user-token-key=keep")
    assert await asyncio.to_thread(main, restore) == 1
    assert "the backup is encrypted" in capsys.readouterr().err and not (tmp_path / "new").exists()
    assert await asyncio.to_thread(main, [*restore, "--config", str(east.config_path)]) == 0
    assert (tmp_path / "new/tls/server.key").read_text() == server_key
    await top.process.kill()
    configure(east, raft=configure(east)["raft"] | {"dataDir": str(tmp_path / "new")})
    await restart(east)
    await ready(api, [east])
    assert await stored_secrets(api, east) == before
