"""Each warning of a write is true: with real Envoys, requests fail or stay as they were, as it says."""

import asyncio
import contextlib
import os
import pty
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from chaos.builders import MTLS, mesh, policy
from chaos.harness.api_client import FAILURES
from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import python
from raftmesh.demo.proxies import make_proxy
from raftmesh_base.json_types import Json
from tests.support.process.fixtures import ready

pytestmark = [pytest.mark.process, pytest.mark.envoy, pytest.mark.slow]

STEP_S = 90.0
BACKEND = {"kind": "MeshService", "name": "backend"}


@dataclass
class World:
    """ports: by which `web` calls backend as a MeshService (`service`), and by its tag (`tag`)."""

    cluster: Cluster
    http: aiohttp.ClientSession
    ports: dict[str, int]
    folder: Path

    @property
    def address(self) -> str:
        return self.cluster.replicas[0].api

    async def call(self, way: str, path: str = "/") -> int:
        try:
            async with self.http.get(f"http://{HOST}:{self.ports[way]}{path}") as response:
                return response.status
        except FAILURES:
            return 0

    async def statuses_become(self, path: str = "/", **wanted: int) -> None:
        async def holds() -> bool:
            return {way: await self.call(way, path) for way in wanted} == wanted

        await eventually(holds, f"statuses {wanted}", STEP_S)

    async def request(self, method: str, path: str, body: Json | None = None) -> tuple[int, Json]:
        async with self.http.request(method, self.address + path, json=body) as response:
            return response.status, await response.json()

    async def has(self, document: Json) -> bool:
        return (await self.request("GET", path_of(document)))[0] == 200

    async def is_writable(self) -> bool:
        return (await self.request("PUT", path_of(permission("web")), permission("web")))[0] == 200

    async def put(self, document: Json) -> str:
        """Write a resource as kumactl does, and return the warnings."""
        status, body = await self.request("PUT", path_of(document), document)
        assert status in (200, 201), body
        return "\n".join(body.get("warnings", ()))

    async def cli(self, *arguments: str, reply: str = "") -> tuple[int | None, str]:
        """Run a command; with a reply, at a terminal. Return its exit status and all output."""
        command = python("raftmesh.cli", *arguments, "--cp-address", self.address)
        ours, theirs = pty.openpty()
        os.write(ours, f"{reply}\n".encode())
        stdin, stderr = (theirs, theirs) if reply else (asyncio.subprocess.DEVNULL, asyncio.subprocess.STDOUT)
        try:
            process = await asyncio.create_subprocess_exec(
                *command, stdin=stdin, stdout=asyncio.subprocess.PIPE, stderr=stderr
            )
            out, _ = await process.communicate()
            return process.returncode, (out + os.read(ours, 1 << 16)).decode()
        finally:
            os.close(ours)
            os.close(theirs)

    def file(self, document: Json) -> str:
        (path := self.folder / "document.yaml").write_text(yaml.safe_dump(document))
        return str(path)


def path_of(document: Json) -> str:
    if document["type"] == "Mesh":
        return "/meshes/default"
    return f"/meshes/default/{document['type'].lower()}s/{document['name']}"


def permission(client: str) -> Json:
    allowed = [{"spiffeID": {"type": "Exact", "value": f"spiffe://default/{client}"}}]
    return policy("MeshTrafficPermission", "clients", rules=[{"default": {"allow": allowed}}])


def route(backend: Json) -> Json:
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": [backend]},
    }
    return policy("MeshHTTPRoute", "split", to=[{"targetRef": BACKEND, "rules": [rule]}])


async def application(request: web.BaseRequest) -> web.Response:
    await asyncio.sleep(0.5 if request.path == "/slow" else 0)
    return web.Response()


@pytest.fixture
async def world(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[World]:
    """A mesh on one replica, or on those that the fixture's parameter names."""
    names = getattr(request, "param", ["n1"])
    free = iter(free_ports(14 * len(names)))
    cluster = Cluster(tmp_path, names, free)
    replica, ports = cluster.replicas[0], {name: next(free) for name in ("service", "tag", "backend", "web")}
    outbounds: list[Json] = [
        {"port": ports["service"], "backendRef": BACKEND | {"port": ports["backend"]}},
        {"port": ports["tag"], "tags": {"kuma.io/service": "backend"}},
    ]
    async with contextlib.AsyncExitStack() as stack:
        served = (await stack.enter_async_context(RawTestServer(application))).port
        api = await stack.enter_async_context(Api())
        made = World(cluster, await stack.enter_async_context(aiohttp.ClientSession()), ports, tmp_path)
        for member in cluster.replicas:
            stack.push_async_callback(member.process.kill)
            await member.process.start()
        await ready(api, cluster.replicas)
        await made.put(mesh(mtls=MTLS, meshServices={"mode": "Exclusive"}))
        await made.put(permission("web"))
        for name in ("backend", "web"):
            tags = {"kuma.io/service": name, "kuma.io/protocol": "http", "version": "v2"}
            networking: dict[str, Any] = {
                "inbound": [{"port": ports[name], "servicePort": served, "tags": tags}]
            }
            networking |= {"address": HOST, "outbound": outbounds if name == "web" else []}
            document = {"type": "Dataplane", "mesh": "default", "name": f"{name}-1", "networking": networking}
            proxy = make_proxy(tmp_path, cluster, document, 0)
            stack.push_async_callback(proxy.process.kill)
            await proxy.start(await proxy.bound_token(api, replica.api))
            # Otherwise, the first calls by tag would be TCP connections.
            await eventually(partial(made.has, document), f"{name} is registered", STEP_S)
        yield made


async def both_calls_are_seen(world: World) -> None:
    async def holds() -> bool:
        await world.statuses_become(service=200, tag=200)
        await world.request("GET", "/traffic?live=true")
        return len((await world.request("GET", "/traffic/calls"))[1]["calls"]) == 2

    await eventually(holds, "both calls are seen", STEP_S)


async def a_subset_without_instances(world: World) -> None:
    file = world.file(route({"kind": "MeshServiceSubset", "name": "backend", "tags": {"version": "v1"}}))
    status, declined = await world.cli("apply", "-f", file, reply="n")
    assert status == 1 and "would find no endpoint" in declined and "Write it anyway?" in declined
    status, refused = await world.cli("apply", "-f", file)
    assert status == 6 and "would find no endpoint" in refused and "add --yes" in refused
    assert (await world.request("GET", "/meshes/default/meshhttproutes/split"))[0] == 404
    status, written = await world.cli("apply", "-f", file, "--yes")
    assert status == 0 and "would find no endpoint" in written and "the values of version are v2" in written
    await world.statuses_become(service=503, tag=503)
    assert "Unresolved (v1)" in (await world.cli("get", "policies"))[1]

    async def is_diagnosed() -> bool:
        return "has no instance with version=v1" in (await world.cli("doctor"))[1]

    await eventually(is_diagnosed, "doctor names the subset", STEP_S)
    assert await world.request("DELETE", "/meshes/default/meshhttproutes/split") == (200, {})
    await world.statuses_become(service=200, tag=200)


async def a_port_that_does_not_exist(world: World) -> None:
    warnings = await world.put(route(BACKEND | {"port": 1}))
    assert "port 1 of MeshService 'backend'" in warnings and "would have no outbound or route" in warnings
    await world.statuses_become(service=0)
    await world.request("DELETE", "/meshes/default/meshhttproutes/split")
    await world.statuses_become(service=200, tag=200)


async def a_timeout_that_is_overridden(world: World) -> None:
    def timeout(name: str, target: Json, seconds: str) -> Json:
        return policy(
            "MeshTimeout", name, to=[{"targetRef": target, "default": {"http": {"requestTimeout": seconds}}}]
        )

    (warning,) = (await world.put(timeout("a", {"kind": "Mesh"}, "9s"))).splitlines()
    assert "cuts responses after 9s" in warning
    assert "did you mean backend?" in await world.put(timeout("typo", BACKEND | {"name": "backnd"}, "100ms"))
    assert 'overridden by MeshTimeout "a"' in await world.put(timeout("z", {"kind": "Mesh"}, "100ms"))
    # This one arrives after the others, and takes effect only for the MeshService.
    assert "overridden" not in await world.put(timeout("own", BACKEND, "100ms"))
    await world.statuses_become("/slow", service=504, tag=200)
    assert "Overridden: affects 0 of 2" in (await world.cli("describe", "meshtimeout", "z"))[1]
    await world.request("DELETE", "/meshes/default/meshtimeouts/own")
    await world.statuses_become("/slow", service=200, tag=200)


async def a_typo_in_a_permission(world: World) -> None:
    status, shown = await world.cli("apply", "-f", world.file(permission("wbe")), reply="y")
    assert status == 0 and "did you mean spiffe://default/web?" in shown and "would be denied" in shown
    await world.statuses_become(service=403, tag=403)
    # The correction takes access away from the misspelled client, which closes no connection of another.
    assert await world.put(permission("web")) == ""
    await world.statuses_become(service=200, tag=200)
    assert (await world.cli("delete", "meshtrafficpermission", "clients", reply="n"))[0] == 1
    _, deleted = await world.request("DELETE", path_of(permission("web")))
    assert "calls from web to backend would be denied" in str(deleted["warnings"])
    await world.statuses_become(service=403, tag=403)
    await world.put(permission("web"))
    await world.statuses_become(service=200, tag=200)


async def a_mesh_without_mesh_services(world: World) -> None:
    status, refused = await world.request("PUT", "/meshes/default", mesh(mtls=MTLS))
    assert status == 400 and "meshServices: {mode: Exclusive}" in str(refused)
    warnings = await world.put(mesh(mtls=MTLS, meshServices={"mode": "Disabled"}))
    assert warnings.count("would have no outbound or route") == 1
    await world.statuses_become(service=0, tag=200)


@pytest.mark.long
async def test_each_warning_is_true(world: World) -> None:
    await both_calls_are_seen(world)
    await a_subset_without_instances(world)
    await a_port_that_does_not_exist(world)
    await a_timeout_that_is_overridden(world)
    await a_typo_in_a_permission(world)
    await a_mesh_without_mesh_services(world)


@pytest.mark.long
@pytest.mark.parametrize("world", [["n1", "n2", "n3"]], indirect=True, ids=["three replicas"])
async def test_taking_access_away_needs_consent_while_a_replica_is_down(world: World) -> None:
    def unused(client: str) -> str:
        return world.file(permission(client) | {"name": "unused"})

    deletion = "delete", "meshtrafficpermission", "unused"
    await both_calls_are_seen(world)
    assert (await world.cli("apply", "-f", unused("job")))[0] == 0
    status, shown = await world.cli(*deletion)
    assert status == 0 and "checked" not in shown

    await world.cluster.replicas[2].process.kill()
    await eventually(world.is_writable, "the others have a leader", STEP_S)
    assert (await world.cli("apply", "-f", unused("job")))[0] == 0, "a repair must get through"
    for command in (deletion, ("apply", "-f", unused("cron")), ("undo",)):
        status, refused = await world.cli(*command)
        assert status == 6 and "replica n3 did not respond" in refused and "--yes" in refused, refused
    assert "spiffe://default/job" in str(
        await world.request("GET", path_of(permission("") | {"name": "unused"}))
    )
    # Kuma's clients know no --yes.
    await world.put(permission("cron") | {"name": "unused"})
    assert (await world.cli(*deletion, "--yes"))[0] == 0
    await world.statuses_become(service=200, tag=200)
