"""Requests fare the same before and after `raftmesh migrate kuma`, with unchanged Dataplanes and real Envoys.

What happened under Kuma 2.14, and what its API listed, is in recording.json (record.py). With KUMA_CP, the path of a
kuma-cp of that line, a second case observes a running Kuma and migrates from it, with its CA and keys.
"""

import asyncio
import contextlib
import json
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import python
from tests.support.cli.migration.serving import kuma_answers, responding
from tests.support.migration.record import RECORDING, STEP_S, under_kuma
from tests.support.migration.traffic import BEHAVIOURS, Traffic, observe, running

pytestmark = pytest.mark.process

RECORDED = json.loads(RECORDING.read_text())
PAUSE_S = 0.5
# Requests that are refused before and after, but with another status (docs/howto/migrate-from-kuma.md).
AFTER = RECORDED["observations"] | {
    "TrafficPermission: the most specific and newest one decides alone": "403",
    "MeshGatewayRoute: a host name without a matching rule": "500",
}


@contextlib.asynccontextmanager
async def recorded_kuma(directory: Path, api: Api) -> AsyncIterator[str]:
    """The address of an API that lists what Kuma listed."""
    lists = Traffic().here(RECORDED["lists"])
    answers = {"/": {"version": RECORDED["version"]}} | kuma_answers(RECORDED["version"], lists)
    server = web.ServerRunner(web.Server(responding(answers)), access_log=None)
    await server.setup()
    await web.TCPSite(server, HOST, 0).start()
    try:
        yield f"http://{HOST}:{server.addresses[0][1]}"
    finally:
        await server.cleanup()


@contextlib.asynccontextmanager
async def real_kuma(directory: Path, api: Api) -> AsyncIterator[str]:
    """The address of a Kuma under which requests fare as recorded."""
    if "KUMA_CP" not in os.environ:
        pytest.skip("KUMA_CP, the path of a real kuma-cp, is not set")
    async with under_kuma(directory, api) as (address, traffic):
        assert await differences(traffic, RECORDED["observations"]) == {}
        yield address


async def differences(traffic: Traffic, expected: dict[str, Any]) -> dict[str, Any]:
    """The behaviours that have not been as expected by the deadline, with their last observations.

    A proxy also responds with 503 while it starts, so those that expect it come after all others. So does the
    circuit breaker, because such a response would eject the good instance for ten minutes.
    """
    last = {name for name in BEHAVIOURS if expected[name] == "503"} | {
        "CircuitBreaker: an instance is ejected"
    }
    deadline, found = time.monotonic() + STEP_S, {}
    for is_last in (False, True):
        waiting = [name for name in BEHAVIOURS if (name in last) == is_last]
        while True:
            seen = await observe(traffic, waiting)
            waiting = [name for name in waiting if seen[name] != expected[name]]
            if not waiting or time.monotonic() > deadline:
                break
            await asyncio.sleep(PAUSE_S)
        found |= {name: seen[name] for name in waiting}
    return found


async def migrate(source: str, target: str) -> str:
    command = python("raftmesh.cli", "migrate", "kuma", "--address", source, "--cp-address", target, "--yes")
    ran = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    out = (await ran.communicate())[0].decode()
    assert ran.returncode == 0, out
    return out


@pytest.mark.parametrize("source", [recorded_kuma, real_kuma])
async def test_requests_have_the_expected_outcomes_before_and_after_migration_from_kuma(
    tmp_path: Path, source: Any
) -> None:
    cluster = Cluster(tmp_path, ["cp-1"], iter(free_ports(5)))
    replica = cluster.replicas[0]
    async with Api() as api, contextlib.AsyncExitStack() as stack:
        async with source(tmp_path, api) as address:
            await replica.process.start()
            stack.push_async_callback(replica.process.kill)
            await eventually(lambda: api.ready(replica.api), "raftmesh is ready", STEP_S)
            said = await migrate(address, replica.api)
        print(said)
        assert "no effect in Kuma, not translated: Timeout plain/all-to-slow" in said

        async def token(dataplane: dict[str, Any]) -> str:
            return await api.dataplane_token(replica.api, dataplane["mesh"], "", dataplane=dataplane)

        (tmp_path / "after").mkdir()
        async with running(tmp_path / "after", replica.cp, cluster.ca_path, token) as traffic:
            assert await differences(traffic, AFTER) == {}
