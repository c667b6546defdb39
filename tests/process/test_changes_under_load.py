"""Traffic through a real cluster and real Envoys while everything changes once: no request fails, without retries."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import yaml

from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST
from raftmesh.demo.local import LocalMesh
from raftmesh.demo.scenario import ROUTE_PATH, route_to, until
from raftmesh.demo.traffic import Traffic
from tests.process.conftest import add_probe, ready

pytestmark = [pytest.mark.process, pytest.mark.envoy]

MESH = "/meshes/default"
ALLOWED = {
    "type": "MeshTrafficPermission",
    "mesh": "default",
    "name": "everybody",
    "spec": {"from": [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}}]},
}
# Renewed after 10 s.
RENEWED = {"rotation": {"expiration": "20s"}}


class Changes:
    """The changes, each of which waits until it has its effect."""

    def __init__(self, mesh: LocalMesh, api: Api, traffic: Traffic) -> None:
        self.mesh, self.api, self.traffic = mesh, api, traffic

    @property
    def replica(self) -> str:
        return self.mesh.running_replicas()[0].api

    async def served_by(self, *versions: str) -> None:
        """Wait until exactly these versions of the backend serve."""

        async def moved() -> bool:
            return set(self.traffic.tally.versions_since(time.monotonic() - 0.7)) == set(versions)

        await until(f"requests are served by {versions}", moved)

    async def insights(self) -> list[dict[str, Any]]:
        found = await self.api.get(self.replica, f"{MESH}/dataplanes/_overview")
        return [each["dataplaneInsight"] for each in found["items"]]

    async def mode(self, mode: str) -> None:
        document = {"type": "Mesh", "name": "default"}
        if mode != "off":
            backend = {"name": "ca-1", "type": "builtin", "mode": mode, "dpCert": RENEWED}
            document["mtls"] = {"enabledBackend": "ca-1", "backends": [backend]}  # type: ignore[assignment]
        await self.api.put(self.replica, MESH, document)
        inbound = f"http://{HOST}:{self.mesh.services[0].inbound}/"

        async def applied() -> bool:
            async with Traffic(inbound, workers=1, reuse=False) as plain:
                await until("an answer", lambda: _any(plain))
                return bool(plain.tally.failed) == (mode == "STRICT")

        await until(f"the inbounds are in the mode {mode}", applied)

    async def certificates(self) -> None:
        def regenerations(insight: dict[str, Any]) -> int:
            return int(insight.get("mTLS", {}).get("certificateRegenerations", 0))

        before = max(map(regenerations, await self.insights()))

        async def renewed() -> bool:
            return all(regenerations(each) > before for each in await self.insights())

        await until("all certificates are renewed", renewed)

    async def route(self) -> None:
        await self.api.put(self.replica, ROUTE_PATH, route_to("v2"))
        await self.served_by("v2")
        await self.api.delete(self.replica, ROUTE_PATH)
        await self.served_by("v1", "v2")

    async def instance(self) -> None:
        leaving = self.mesh.services[1]
        await leaving.proxy.stop()
        await self.served_by("v1")
        assert self.traffic.tally.failed == 0, ("it left", list(self.traffic.tally.failures))
        await leaving.proxy.start()
        await self.served_by("v1", "v2")

    async def replicas(self) -> None:
        for replica in self.mesh.replicas:
            await replica.process.kill()
            await replica.process.start()
            await ready(self.api, self.mesh.replicas)


async def _any(traffic: Traffic) -> bool:
    return bool(traffic.tally.ok + traffic.tally.failed)


async def test_no_request_fails_whatever_changes(cluster: LocalMesh, api: Api) -> None:
    first = cluster.replicas[0].api

    async def has_mesh() -> bool:
        return bool((await api.get(first, "/meshes"))["total"])

    await until("the default mesh exists", has_mesh)
    await api.put(first, f"{MESH}/meshtrafficpermissions/everybody", ALLOWED)
    for retry in (await api.get(first, f"{MESH}/meshretries"))["items"]:
        await api.delete(first, f"{MESH}/meshretries/{retry['name']}")
    for service in cluster.services:
        add_probe(cluster, service)
        position = service.proxy.command.index("--drain-time")
        service.proxy.command[position + 1] = "20s"
        await cluster.start_service(service, api)
    web = yaml.safe_load((cluster.directory / "web.yaml").read_text())
    outbound = f"http://{HOST}:{web['networking']['outbound'][0]['port']}/"
    async with Traffic(outbound, workers=1) as probe:
        await Changes(cluster, api, probe).served_by("v1", "v2")
    async with Traffic(outbound, workers=4, reuse=False) as traffic:
        changes = Changes(cluster, api, traffic)
        steps: dict[str, Callable[[], Awaitable[None]]] = {
            "mTLS PERMISSIVE": lambda: changes.mode("PERMISSIVE"),
            "mTLS STRICT": lambda: changes.mode("STRICT"),
            "a route": changes.route,
            "an instance of the service": changes.instance,
            "certificates": changes.certificates,
            "replicas": changes.replicas,
            "mTLS off": lambda: changes.mode("off"),
        }
        for name, change in steps.items():
            served = traffic.tally.ok
            await change()
            assert traffic.tally.failed == 0, (name, list(traffic.tally.failures))
            assert traffic.tally.ok > served, name
        # And the count would notice a failure.
        for service in cluster.services[:2]:
            await service.process.kill()

        async def noticed() -> bool:
            return traffic.tally.failed > 0

        await until("failures are counted", noticed)
