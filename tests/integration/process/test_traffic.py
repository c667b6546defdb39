"""The traffic of real Envoys, from the request to `top`, `plan` and `suggest`, on three replicas."""

import asyncio
import contextlib
import os
import pty
import re
import signal
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from chaos.builders import policy
from chaos.harness.api_client import FAILURES
from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import python
from raftmesh.demo.proxies import make_proxy
from raftmesh_base.json_types import Json
from tests.support.process.fixtures import init_mesh, ready

pytestmark = [pytest.mark.process, pytest.mark.envoy]

STEP_S = 90.0
DELAY_S = 0.02
CALLS = {("web", "backend"), ("web", "db"), ("edge", "backend")}


@dataclass
class World:
    """A mesh in which `web` and the gateway `edge` call services.

    Attributes:
        ports: The outbounds of `web` for backend and db, and the gateway's listener.
        id_prefix: The prefix of all SPIFFE IDs.
    """

    cluster: Cluster
    api: Api
    http: aiohttp.ClientSession
    ports: dict[str, int]
    id_prefix: str = ""

    async def call(self, name: str, path: str = "/") -> int:
        try:
            async with self.http.get(f"http://{HOST}:{self.ports[name]}{path}") as response:
                return response.status
        except FAILURES:
            return 0

    async def statuses_become(self, **wanted: int) -> None:
        async def holds() -> bool:
            return {name: await self.call(name) for name in wanted} == wanted

        await eventually(holds, f"statuses {wanted}", STEP_S)

    async def answer(
        self, path: str, condition: Callable[[Json], object], *calls: str, replica: int = 0
    ) -> Json:
        """The first answer that meets a condition, while `calls` are made."""
        found: Json = {}

        async def holds() -> bool:
            await asyncio.gather(*map(self.call, calls))
            with contextlib.suppress(*FAILURES):
                found.update(await self.api.get(self.cluster.replicas[replica].api, path))
            return bool(found and condition(found))

        await eventually(holds, path, STEP_S)
        return found

    def command(self, *arguments: str) -> list[str]:
        return python("raftmesh.cli", *arguments, "--cp-address", self.cluster.replicas[1].api)

    async def cli(self, *arguments: str, given: str = "") -> str:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*self.command(*arguments), stdin=pipe, stdout=pipe)
        out, _ = await process.communicate(given.encode())
        assert process.returncode == 0
        print(out.decode())
        return out.decode()


def by_names(edges: list[Json]) -> dict[tuple[str, str], Json]:
    return {(each["source"]["name"], each["destination"]["name"]): each for each in edges}


async def application(request: web.BaseRequest) -> web.Response:
    await asyncio.sleep(DELAY_S)
    return web.Response(status=500 if request.path == "/fail" else 200)


def dataplanes(ports: dict[str, int], own: list[int], served: list[Any]) -> list[Json]:
    def inbound(number: int, service: str, protocol: str) -> Json:
        tags = {"kuma.io/service": service, "kuma.io/protocol": protocol}
        return {"port": own[number], "servicePort": served[number % 2], "tags": tags}

    outbounds = [
        {"port": ports["backend"], "backendRef": {"kind": "MeshService", "name": "backend", "port": own[0]}},
        {"port": ports["db"], "backendRef": {"kind": "MeshService", "name": "db", "port": own[1]}},
    ]
    networking: dict[str, Json] = {
        "backend-1": {"inbound": [inbound(0, "backend", "http"), inbound(1, "db", "tcp")]},
        "web-1": {"inbound": [inbound(2, "web", "http")], "outbound": outbounds},
        "edge-1": {"gateway": {"type": "BUILTIN", "tags": {"kuma.io/service": "edge"}}},
    }
    return [
        {"type": "Dataplane", "mesh": "default", "name": name, "networking": {"address": HOST} | each}
        for name, each in networking.items()
    ]


def gateway(port: int, backend_port: int) -> list[Json]:
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": [{"kind": "MeshService", "name": "backend", "port": backend_port}]},
    }
    to = [{"targetRef": {"kind": "Mesh"}, "rules": [rule]}]
    return [
        policy("MeshHTTPRoute", "edge", targetRef={"kind": "MeshGateway", "name": "edge"}, to=to),
        {
            "type": "MeshGateway",
            "mesh": "default",
            "name": "edge",
            "selectors": [{"match": {"kuma.io/service": "edge"}}],
            "conf": {"listeners": [{"port": port, "protocol": "HTTP"}]},
        },
    ]


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    free = iter(free_ports(21))
    cluster = Cluster(tmp_path, ["n1", "n2", "n3"], free, {"traffic": {"reportInterval": "1s"}})
    first = cluster.replicas[0]
    first.config_path.write_text(first.config_path.read_text() + "workers: 2\n")
    ports = {name: next(free) for name in ("backend", "db", "edge")}
    async with contextlib.AsyncExitStack() as stack:
        served = [(await stack.enter_async_context(RawTestServer(application))).port for _ in range(2)]
        api = await stack.enter_async_context(Api())
        found = World(cluster, api, await stack.enter_async_context(aiohttp.ClientSession()), ports)
        for replica in cluster.replicas:
            stack.push_async_callback(replica.process.kill)
            await replica.process.start()
        await ready(api, cluster.replicas)
        found.id_prefix = await init_mesh(api, first)
        inbounds = list(free)
        documents = dataplanes(ports, inbounds, served)
        # A call before its MeshService is generated would be recorded with another destination.
        await api.apply(first.api, "default", [documents[0], *gateway(ports["edge"], inbounds[0])])
        for number in range(3):
            await found.answer("/meshservices", lambda services: services["total"] == 2, replica=number)
        for document in documents:
            relayed = ("--cache-dir", str(tmp_path / "cache")) if document["name"] == "edge-1" else ()
            proxy = make_proxy(tmp_path, cluster, document, 0, *relayed)
            stack.push_async_callback(proxy.process.kill)
            await proxy.start(await proxy.bound_token(api, cluster.replicas[1].api))
        yield found


async def every_replica_shows_all_calls(world: World) -> None:
    def is_complete(found: Json) -> bool:
        measured = {
            names
            for names, each in by_names(found["edges"]).items()
            if (each["rate"] or each["active"] if each["protocol"] == "tcp" else each["latencyMs"])
        }
        return (
            measured == CALLS
            and found["proxies"] == 3
            and len(found["inbounds"]) == 2
            and not found["warnings"]
        )

    for replica in range(3):
        found = await world.answer("/traffic?series=true", is_complete, *world.ports, replica=replica)
        edges = by_names(found["edges"])
        assert edges["web", "backend"]["destination"]["kind"] == "MeshService"
        assert any(edges["web", "backend"]["series"]["rate"])
        assert edges["edge", "backend"]["source"]["kind"] == "Gateway"
        assert edges["web", "db"]["protocol"] == "tcp"


async def errors_are_counted_exactly(world: World) -> None:
    def errors(found: Json) -> int:
        inbound = next(each for each in found["inbounds"] if each["service"] == "backend")
        seen = datetime.fromisoformat(found["time"]) - datetime.fromisoformat(inbound["firstSeen"])
        return round(inbound["errorRate"] * min(seen.total_seconds(), 600))

    def has_slow_errors(found: Json) -> bool:
        edge = by_names(found["edges"])["web", "backend"]
        return bool(edge["errorsSince"]) and (edge["latencyMs"] or 0) > DELAY_S * 1000 / 10

    assert [await world.call("backend", "/fail") for _ in range(3)] == [500] * 3
    await world.answer("/traffic", has_slow_errors)
    await world.answer("/traffic?window=0s", lambda found: not any(e["rate"] for e in found["inbounds"]))
    await world.answer("/traffic?window=10m", lambda found: errors(found) == 3)


async def top_runs_on_a_terminal(world: World) -> None:
    ours, theirs = pty.openpty()
    # If the tests run as a background job of a shell, their children inherit that SIGINT is ignored.
    command = ("env", "--default-signal=INT", *world.command("top"))
    process = await asyncio.create_subprocess_exec(*command, stdout=theirs)
    os.close(theirs)
    shown = b""
    try:
        async with asyncio.timeout(STEP_S):
            while shown.count(b"Ctrl-C") < 2:
                shown += await asyncio.to_thread(os.read, ours, 4096)
            process.send_signal(signal.SIGINT)
            await process.wait()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        os.close(ours)
    assert process.returncode == 0 and b"so its requests are not seen" in shown


async def envoy_does_what_plan_and_suggest_say(world: World) -> None:
    anybody = {"spiffeID": {"type": "Prefix", "value": world.id_prefix}}
    edge = {"spiffeID": {"type": "Exact", "value": f"{world.id_prefix}service/edge"}}
    denial = yaml.safe_dump(
        policy(
            "MeshTrafficPermission", "allow-all", rules=[{"default": {"allow": [anybody], "deny": [edge]}}]
        )
    )
    planned = await world.cli("plan", "-f", "-", given=denial)
    assert re.search(r"calls from edge to backend:\d+ would be denied", planned)
    assert "calls from web" not in planned
    await world.cli("apply", "-f", "-", "--yes", given=denial)
    await world.statuses_become(edge=403, backend=200)
    suggested = await world.cli("suggest", "permissions")
    assert "traffic was observed for only" in suggested and "a compromised proxy can add" in suggested
    await world.cli("delete", "meshtrafficpermission", "allow-all", "--yes")
    await world.statuses_become(backend=403)
    await world.cli("apply", "-f", "-", given=suggested)
    await world.statuses_become(backend=200, db=200, edge=403)


async def calls_outlive_all_replicas(world: World) -> None:
    replicas = world.cluster.replicas
    before = await world.answer("/traffic/calls", lambda found: set(by_names(found["calls"])) == CALLS)
    await asyncio.gather(*(each.process.stop() for each in replicas[1:]))
    await world.answer("/traffic", lambda found: "replica n3 did not respond" in str(found["warnings"]))
    await replicas[0].process.stop()
    for replica in replicas:
        await replica.process.start()
    await ready(world.api, replicas)
    first_seen = [each["firstSeen"] for each in before["calls"]]
    await world.answer(
        "/traffic/calls", lambda found: [each["firstSeen"] for each in found["calls"]] == first_seen
    )


async def test_real_envoy_traffic_is_counted_on_all_replicas_and_drives_top_plan_and_suggest(
    world: World,
) -> None:
    await world.statuses_become(backend=200, db=200, edge=200)
    await every_replica_shows_all_calls(world)
    await errors_are_counted_exactly(world)
    await top_runs_on_a_terminal(world)
    await envoy_does_what_plan_and_suggest_say(world)
    await calls_outlive_all_replicas(world)
