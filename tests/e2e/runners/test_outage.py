"""Proxies with `--cache-dir` while their control plane is away: real Envoys, mutual TLS, requests without retries."""

import asyncio
import base64
import contextlib
import json
import os
import shutil
import signal
from collections import Counter
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import jwt
import pytest
import yaml

from chaos.harness.api_client import FAILURES
from chaos.harness.clusters import Cluster
from chaos.harness.kuma import RAFTMESH
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from dp import encrypted_file
from dp.envoy.admin import Admin, admin_address
from dp.envoy.adoption import left_running
from tests.support.kuma_markers import with_kuma
from tests.support.runners.collectors import collectors
from tests.support.runners.proxies import (
    INBOUND_PORT,
    MEMORY_MB_MAX,
    OUTBOUND_PORT,
    Runner,
    exit_status,
    runner,
    start_mesh,
    token_for,
)

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy]

STEP_S = 90.0


async def holds(what: str, condition: Callable[[], object]) -> None:
    async def check() -> bool:
        return bool(condition())

    await eventually(check, what, STEP_S)


@dataclass
class Proxy:
    runner: Runner
    home: Path

    async def admin(self, path: str) -> str:
        address = admin_address((self.home / "work/bootstrap.yaml").read_bytes())
        return (await Admin(address).request("GET", path))[1]

    async def serial_numbers(self) -> set[str]:
        """Of the certificates that it shows to other proxies."""
        found = [
            leaf
            for each in json.loads(await self.admin("/certs"))["certificates"]
            for leaf in each["cert_chain"]
        ]
        return {each["serial_number"] for each in found if "spiffe://" in str(each)}

    def saved(self) -> bytes:
        with contextlib.suppress(FileNotFoundError):
            key = encrypted_file.host_key(self.home / "cache/key")
            return b"".join(encrypted_file.read(self.home / "cache/configuration", key))
        return b""

    async def kill_envoy(self) -> None:
        if running := left_running(self.home / "work"):
            os.kill(running.pid, signal.SIGKILL)
            await holds("Envoy ends", lambda: left_running(self.home / "work") != running)

    async def lose_power(self) -> None:
        await self.runner.process.kill()
        await self.kill_envoy()
        shutil.rmtree(self.home / "work", ignore_errors=True)


@dataclass
class World:
    """web calls backend."""

    plane: Cluster
    web: Proxy
    backend: Proxy

    async def call(self, address: str = "") -> str:
        """The mark of the route; the status or the error if the request failed."""
        try:
            url = f"http://{address or f'{self.web.runner.address}:{OUTBOUND_PORT}'}"
            async with aiohttp.request("GET", url) as response:
                return response.headers.get("x-mark", "") if response.status == 200 else str(response.status)
        except FAILURES as error:
            return type(error).__name__

    async def serves(self, mark: str) -> None:
        async def is_marked() -> bool:
            return await self.call() == mark

        await eventually(is_marked, f"web reaches backend by the route {mark}", STEP_S)

    async def put(self, kind: str, name: str, **fields: Any) -> None:
        document = {"type": kind, "mesh": "default", "name": name, **fields}
        await self.plane.put(document)

    async def change_route(self, mark: str) -> None:
        header = {"set": [{"name": "x-mark", "value": mark}]}
        rule = {
            "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
            "default": {"filters": [{"type": "ResponseHeaderModifier", "responseHeaderModifier": header}]},
        }
        to = {"targetRef": {"kind": "MeshService", "name": "backend"}, "rules": [rule]}
        await self.put("MeshHTTPRoute", "marked", spec={"targetRef": {"kind": "Mesh"}, "to": [to]})
        await self.serves(mark)

    async def revoke(self, *tokens: str) -> None:
        ids = ",".join(jwt.decode(each, options={"verify_signature": False})["jti"] for each in tokens)
        await self.put(
            "Secret", "dataplane-token-revocations-default", data=base64.b64encode(ids.encode()).decode()
        )

    @contextlib.asynccontextmanager
    async def no_request_fails(self) -> AsyncIterator[None]:
        answers: Counter[str] = Counter()

        async def load() -> None:
            while True:
                answers[await self.call()] += 1
                await asyncio.sleep(0.01)

        calling = asyncio.create_task(load())
        try:
            yield
            wanted = answers.total() + 20
            await holds("more requests are answered", lambda: answers.total() >= wanted)
        finally:
            calling.cancel()
        print(answers)
        assert all(each.startswith("route-") for each in answers), answers


async def everything_restarts_during_an_outage(world: World) -> None:
    proxies = (world.web, world.backend)
    await world.change_route("route-1")
    await holds("web has saved the route", lambda: b"route-1" in world.web.saved())
    await holds("backend has saved its key", lambda: b"PRIVATE KEY" in world.backend.saved())
    certificates = [await each.serial_numbers() for each in proxies]
    assert all(certificates)
    await world.web.runner.process.stop()  # what a drain does to its stream must not spoil the cache
    await world.plane.kill()
    await world.web.runner.process.start()
    await world.serves("route-1")

    for each in proxies:
        await each.kill_envoy()
    await world.serves("route-1")

    for each in proxies:
        assert not any(b"PRIVATE KEY" in path.read_bytes() for path in each.home.rglob("*") if path.is_file())
        await each.lose_power()
        await each.runner.process.start()
    await world.serves("route-1")
    assert [await each.serial_numbers() for each in proxies] == certificates
    assert (await world.call(f"{world.backend.runner.address}:{INBOUND_PORT}")).endswith("Error")  # no TLS


async def the_control_plane_returns(world: World) -> None:
    before = [(each, await each.serial_numbers()) for each in (world.web, world.backend)]

    async def are_renewed() -> bool:
        return all([await each.serial_numbers() - old for each, old in before])

    async with world.no_request_fails():
        await world.plane.start()
        await eventually(are_renewed, "both proxies have new certificates", STEP_S)
        await world.change_route("route-2")
    print([each.runner.memory_mb() for each, _ in before], "MB")
    assert all(each.runner.memory_mb() <= MEMORY_MB_MAX for each, _ in before)


async def a_silent_control_plane_counts_as_away(world: World) -> None:
    log_path = world.backend.runner.process.log_path
    before = log_path.read_text().count("UNAVAILABLE")
    os.kill(world.plane.replicas[0].process.pid, signal.SIGSTOP)
    try:
        await world.web.lose_power()
        await world.web.runner.process.start()
        await world.serves("route-alone")
        async with asyncio.timeout(20):  # pings take 8 s
            await holds("backend notices it", lambda: log_path.read_text().count("UNAVAILABLE") > before)
    finally:
        os.kill(world.plane.replicas[0].process.pid, signal.SIGCONT)


async def envoy_needs_no_runner_and_the_next_one_catches_up(world: World) -> None:
    async with world.no_request_fails():
        for each in (world.web, world.backend):
            await each.runner.process.kill()
        (world.backend.home / "cache/configuration").unlink()
        await world.change_route("route-alone")
        for each in (world.web, world.backend):
            await each.runner.process.start()
        await holds("web has saved the route", lambda: b"route-alone" in world.web.saved())
        await holds("backend has saved its key", lambda: b"PRIVATE KEY" in world.backend.saved())


async def a_new_token_counts_and_a_revoked_one_does_not(world: World) -> None:
    path = world.web.home / "token"
    document = yaml.safe_load(path.with_name("dataplane.yaml").read_text())
    old, new = (
        path.read_text(),
        await token_for(world.plane, document),
    )
    await world.change_route("route-3")
    async with world.no_request_fails():
        path.write_text(new)
        await world.revoke(old)
        await holds("the stream ends", lambda: "UNAUTHENTICATED" in world.web.runner.process.log_tail())
        await world.change_route("route-4")
    await world.revoke(old, new)
    await world.web.lose_power()
    await world.web.runner.process.start()
    assert await exit_status(world.web.runner.process, STEP_S) == 77


@pytest.mark.parametrize("cp", [RAFTMESH, with_kuma("2")])
@pytest.mark.long
async def test_proxies_restart_without_a_control_plane(cp: str, harness: MeshHarness, tmp_path: Path) -> None:
    plane = await start_mesh(harness, cp)
    async with (
        collectors() as backends,
        contextlib.AsyncExitStack() as stack,
    ):
        await plane.put(*backends.policies())
        proxies = []
        for number, name in enumerate(("web", "backend"), 50):
            flags = ["--keep-envoy", "--cache-dir", str(tmp_path / name / "cache")]
            flags += ["--cp-address", "https://127.0.0.1:1"]  # a replica that never returns
            made = await runner(
                "raftmesh", name, number, plane, tmp_path, backends.port, is_3=False, calls="backend", flags=flags
            )  # fmt: skip
            proxies.append(Proxy(made, tmp_path / name))
            stack.push_async_callback(proxies[-1].lose_power)
            stack.callback(lambda made=made: print(made.process.log_path.read_text()))
        world = World(plane, *proxies)
        await everything_restarts_during_an_outage(world)
        if cp == "raftmesh":  # this Kuma has its store in memory
            await the_control_plane_returns(world)
            await envoy_needs_no_runner_and_the_next_one_catches_up(world)
            await a_silent_control_plane_counts_as_away(world)
            await a_new_token_counts_and_a_revoked_one_does_not(world)
        assert not any("Traceback" in each.runner.process.log_path.read_text() for each in proxies)
