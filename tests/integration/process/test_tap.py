"""`raftmesh tap` with real Envoys on three replicas: under our runner with a cache, and under KUMA_DP if it is set."""

import asyncio
import contextlib
import itertools
import json
import os
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from chaos.harness.api_client import FAILURES
from chaos.waiting import eventually
from dp.envoy.process import find_envoy
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import Process, python
from raftmesh.demo.proxies import Proxy, dataplane, make_proxy, mesh_service
from tests.support.observe.taps import DEADLINE_S, tapping
from tests.support.process.fixtures import _without_tokens, init_mesh, ready  # noqa: F401

pytestmark = [pytest.mark.process, pytest.mark.envoy, pytest.mark.slow]


@dataclass
class World:
    """port: by which `web` calls `backend`."""

    cluster: Cluster
    http: aiohttp.ClientSession
    port: int
    reader: asyncio.StreamReader | None = None
    writer: asyncio.StreamWriter | None = None
    bootstrap_keys: int = 0  # of a proxy's runtime, before any tap

    def api(self, replica: int) -> str:
        return self.cluster.replicas[replica].api

    async def call(self, target: bytes = b"/", method: bytes = b"GET") -> bytes:
        """Send a request on the one connection of the test, and return the head of the response."""
        assert self.reader is not None and self.writer is not None
        self.writer.write(b"%b %b HTTP/1.1\r\nHost: x\r\nAuthorization: private\r\n\r\n" % (method, target))
        head = await self.reader.readuntil(b"\r\n\r\n")
        assert b"connection: close" not in head.lower(), "the connection is drained"
        return head

    async def stats(self, proxy: str, pattern: str) -> dict[str, int]:
        async with self.http.get(f"{self.api(1)}/meshes/default/dataplanes/{proxy}/stats") as response:
            found = re.findall(rf"^({pattern}): (\d+)$", await response.text(), re.MULTILINE)
        return {name: int(value) for name, value in found}

    async def logs(self, proxy: str, *, is_on: bool) -> None:
        """Wait until Envoy's runtime has the three keys of a tap, beside those of the bootstrap, or has not."""

        async def holds() -> bool:
            expected = self.bootstrap_keys + (3 if is_on else 0)
            return await self.stats(proxy, "runtime.num_keys") == {"runtime.num_keys": expected}

        await eventually(holds, f"the tap of {proxy} is {'on' if is_on else 'off'}", DEADLINE_S)


async def application(request: web.BaseRequest) -> web.Response:
    return web.Response(status=500 if request.path == "/fail" else 200)


def under_kuma_dp(proxy: Proxy, directory: Path, cluster: Cluster) -> Proxy:
    command = [
        "env",
        f"KUMA_READINESS_PORT={free_ports(1)[0]}",
        os.environ["KUMA_DP"],
        "run",
        "--dns-enabled=false",
    ]
    command += ["--cp-address", cluster.replicas[0].cp, "--ca-cert-file", str(cluster.ca_path)]
    command += ["--dataplane-token-file", str(proxy.token_path), "--binary-path", str(find_envoy(""))]
    command += ["--dataplane-file", str(proxy.token_path.with_suffix(".yaml")), "--concurrency", "1"]
    command += ["--work-dir", str(directory / "kuma")]
    return Proxy(
        proxy.name, Process("kuma-dp", command, directory / "logs" / "kuma-dp.log"), 0, proxy.token_path
    )


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    free = iter(free_ports(19))
    cluster = Cluster(tmp_path, ["n1", "n2", "n3"], free, {})
    first = cluster.replicas[0]
    async with contextlib.AsyncExitStack() as stack:
        served = (await stack.enter_async_context(RawTestServer(application))).port
        api = await stack.enter_async_context(Api())
        found = World(cluster, await stack.enter_async_context(aiohttp.ClientSession()), next(free))
        for replica in cluster.replicas:
            stack.push_async_callback(replica.process.kill)
            await replica.process.start()
        await ready(api, cluster.replicas)
        await init_mesh(api, first)
        await api.apply(first.api, "default", [mesh_service("backend", app="backend")])
        documents = [
            dataplane("web-1", "web", "v1", next(free), served, found.port),
            dataplane("backend-1", "backend", "v1", next(free), served, None),
        ]
        documents[1]["networking"] |= {"address": "127.0.0.2", "admin": {"port": next(free)}}
        cache = ("--cache-dir", str(tmp_path / "cache"))
        proxies = [
            make_proxy(tmp_path, cluster, documents[0], 0, *cache),
            make_proxy(tmp_path, cluster, documents[1], 0),
        ]
        if os.environ.get("KUMA_DP"):
            proxies[1] = under_kuma_dp(proxies[1], tmp_path, cluster)
        for proxy in proxies:
            stack.push_async_callback(proxy.process.kill)
            await proxy.start(await proxy.bound_token(api, first.api))

        async def is_served() -> bool:
            with contextlib.suppress(*FAILURES):
                async with found.http.get(f"http://{HOST}:{found.port}/") as response:
                    return response.status == 200
            return False

        await eventually(is_served, "backend responds", 2 * DEADLINE_S)
        found.reader, found.writer = await asyncio.open_connection(HOST, found.port)
        stack.callback(found.writer.close)
        yield found


async def every_replica_shows_both_ends(world: World) -> None:
    for replica in range(3):
        async with (
            tapping(world.api(replica), service="web") as out,
            tapping(world.api(replica), service="backend") as in_,
        ):
            for tap, direction, proxy in ((out, "outbound", "web-1"), (in_, "inbound", "backend-1")):
                seen = await tap.shows(lambda: world.call(b"/orders;id=private?key=private"), path="/orders")
                assert (seen["direction"], seen["proxy"], seen["caller"]) == (direction, proxy, "web")
                assert (seen["method"], seen["status"], seen["destination"][:8]) == ("GET", 200, "backend:")
                assert "private" not in json.dumps(tap.requests) and seen["durationMs"] > 0
    await world.logs("web-1", is_on=False)
    await world.logs("backend-1", is_on=False)


async def filters_apply(world: World) -> None:
    async def calls() -> None:
        for target, method in ((b"/fail", b"GET"), (b"/", b"GET"), (b"/fail", b"DELETE")):
            await world.call(target, method)

    async with (
        tapping(world.api(0), service="web", to="backend", status="5xx", method="delete") as failed,
        tapping(world.api(1), service="web", to="nobody") as none,
    ):
        await failed.shows(calls, status=500)
        assert {(each["status"], each["method"]) for each in failed.requests} == {(500, "DELETE")}
        assert none.requests == []


async def the_table_by_path_names_the_failing_one(world: World) -> None:
    command = python("raftmesh.cli", "tap", "backend", "--by-path", "-n", "12", "--cp-address", world.api(0))
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    orders = itertools.count()

    async def has_ended() -> bool:
        for target in (b"/orders/%d" % next(orders), b"/orders/%d" % next(orders), b"/fail"):
            await world.call(target)
        return process.returncode is not None

    try:
        await eventually(has_ended, "the command has seen enough requests", DEADLINE_S)
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        out, _ = await process.communicate()
    _, failing, working = out.decode().splitlines()
    assert re.fullmatch(r"in +backend:\d+ +GET +/fail +\d+ +100.0% .* 500", failing)
    assert re.fullmatch(r"in +backend:\d+ +GET +/orders/\{id\} +\d+ +0.0% .* -", working)


async def a_lost_replica_ends_its_taps(world: World) -> None:
    addresses = [each for replica in (2, 1) for each in ("--cp-address", world.api(replica))]
    command = python("raftmesh.cli", "tap", "web", "--path", "/after", "-n", "1", *addresses)
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdout=pipe, stderr=pipe)
    try:
        async with tapping(world.api(2), service="backend"):
            await world.logs("backend-1", is_on=True)
            assert process.stderr is not None and b"Tapping 1 of 1" in await process.stderr.readline()
            await world.cluster.replicas[2].process.kill()

            async def has_ended() -> bool:
                await world.call(b"/after")
                return process.returncode is not None

            await eventually(has_ended, "the command has gone on at another replica", DEADLINE_S)
            await world.logs("backend-1", is_on=False)
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        out, err = await process.communicate()
    assert re.search(rb"web-1  out  web -> backend:80  200 .*ms  GET /after", out), err
    assert b"requests are missing until the tap is connected again" in err


@pytest.mark.long
async def test_tap_of_a_real_mesh_drains_no_connection(world: World) -> None:
    drains = r"listener_manager\.listener_(?:modified|in_place_updated|removed)"
    before = [await world.stats(each, drains) for each in ("web-1", "backend-1")]
    world.bootstrap_keys = (await world.stats("web-1", "runtime.num_keys"))["runtime.num_keys"]
    await every_replica_shows_both_ends(world)
    await filters_apply(world)
    await the_table_by_path_names_the_failing_one(world)
    await a_lost_replica_ends_its_taps(world)
    assert (await world.call()).startswith(b"HTTP/1.1 200")
    assert [await world.stats(each, drains) for each in ("web-1", "backend-1")] == before
