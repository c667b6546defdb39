"""`raftmesh doctor dataplane` names the policy that makes requests fail, from the counters of real Envoys.

docs/howto/why-a-request-fails.md covers permissions, timeouts and applications that are down.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from typing import Any

import pytest

from mesh.health.counters import Statistics, diagnose_counters, diagnose_gauges, increases, parse_statistics
from tests.support.policies.harness import Services

pytestmark = [pytest.mark.envoy, pytest.mark.asyncio(loop_scope="module")]
PROXY = ("Dataplane", "default", "any", "")


async def statistics(mesh: Services) -> dict[str, Statistics]:
    return {
        name: parse_statistics((await each.admin.request("GET", "/stats"))[1])
        for name, each in mesh.proxies.items()
    }


async def symptoms(mesh: Services) -> set[str]:
    """Those that some requests cause, at any proxy."""
    before = await statistics(mesh)
    await asyncio.gather(*(mesh.request(mesh.ports.v1) for _ in range(4)))
    after = await statistics(mesh)
    readings = (
        [list(diagnose_counters(PROXY, each[name], {})) for each in (before, after)] for name in after
    )
    return {each.code for pair in readings for each in increases(*pair) if each.severity == "error"}


async def shows(mesh: Services, *wanted: str) -> None:
    """Repeat the requests until a policy is in force."""
    deadline = time.monotonic() + 30
    while (found := await symptoms(mesh)) != set(wanted):
        assert time.monotonic() < deadline, found


def inbound(default: Mapping[str, Any]) -> dict[str, Any]:
    return {"targetRef": {"kind": "Dataplane", "name": "backend-v1"}, "rules": [{"default": default}]}


ONE_REQUEST = {"requestRate": {"num": 1, "interval": "100s"}}


async def test_a_healthy_mesh_has_none(mesh: Services) -> None:
    assert await symptoms(mesh) == set()
    assert [each for now in (await statistics(mesh)).values() for each in diagnose_gauges(PROXY, now)] == []


async def test_a_rate_limit(mesh: Services) -> None:
    async with mesh.policy("MeshRateLimit", inbound({"local": {"http": ONE_REQUEST}})):
        await shows(mesh, "rate limit")


async def test_an_injected_fault_is_not_blamed_on_the_application(mesh: Services) -> None:
    abort = {"abort": {"httpStatus": 500, "percentage": 100}}
    async with mesh.policy("MeshFaultInjection", inbound({"http": [abort]})):
        await shows(mesh, "fault injection", "destination")


async def test_a_circuit_breaker(mesh: Services) -> None:
    limit = {"to": [{"targetRef": {"kind": "Mesh"}, "default": {"connectionLimits": {"maxRequests": 1}}}]}
    delay = inbound({"http": [{"delay": {"value": "200ms", "percentage": 100}}]})
    async with mesh.policy("MeshFaultInjection", delay), mesh.policy("MeshCircuitBreaker", limit):
        await shows(mesh, "circuit breaker", "destination")
