"""`raftmesh migrate kuma --global` with real control planes of Kuma: two zones move over, and back, one by one.

In no zone anything is deleted, renamed or rewritten: the documents stay equal, including their modification times.
KUMA_CP: path of a kuma-cp, of either Kuma version. (A zone of 3.0 under a Global of 2.14 would get some resources in
another form, as Kuma sends it some that it cannot use.)
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from chaos.fault_proxy import FaultProxy
from cp.net.api_client import FAILURES
from dp.ports import free_ports
from raftmesh.cli.migration.reports import INCOMPLETE
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster, Replica
from raftmesh.demo.processes import Process, python
from raftmesh.demo.scenario import until
from tests.support.process.kuma_zones import STEP_S, ZONES, kuma_process

pytestmark = pytest.mark.process

Json = dict[str, Any]
MTLS = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
# What each control plane computes about its own connections.
_INSIGHTS = ("MeshInsight", "ServiceInsight", "ZoneInsight")


@dataclass(frozen=True, slots=True)
class Zone:
    """address: of its API. balancer: the address of Global that the zone has."""

    name: str
    address: str
    balancer: FaultProxy

    def move(self, to: tuple[str, int]) -> None:
        """Let the zone connect to another global control plane."""
        self.balancer.redirect(to)
        self.balancer.reset()


@dataclass(frozen=True, slots=True)
class World:
    """A global control plane of Kuma with zones, and one of raftmesh that takes over."""

    old: str
    old_kds: tuple[str, int]
    new: Replica
    zones: tuple[Zone, ...]
    api: Api

    async def stored(self, zone: Zone) -> dict[tuple[str, str, str], Json]:
        """Everything that a zone has."""
        kinds = (await self.api.get(zone.address, "/_resources"))["resources"]
        pages = [
            await self.api.get(zone.address, f"/{kind['path']}?size=1000")
            for kind in kinds
            if kind["name"] not in _INSIGHTS
        ]
        return {
            (each["type"], each.get("mesh", ""), each["name"]): each
            for page in pages
            for each in page["items"]
        }

    async def settled(self, count_min: int) -> dict[str, Any]:
        """What the zones have, once it does not change any more."""
        found: list[dict[str, Any]] = [{}]

        async def is_settled() -> bool:
            now = {zone.name: await self.stored(zone) for zone in self.zones}
            was, found[0] = found[0], now
            await asyncio.sleep(6.0)
            return was == now and all(len(stored) >= count_min for stored in now.values())

        await until("the zones have everything", is_settled, 2 * STEP_S)
        return found[0]

    async def migrate(self) -> str:
        command = python("raftmesh.cli", "migrate", "kuma", "--global", "--address", self.old, "--yes")
        ran = await asyncio.create_subprocess_exec(
            *command,
            "--cp-address",
            self.new.api,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        out, _ = await ran.communicate()
        assert ran.returncode in (0, INCOMPLETE), out.decode()
        return out.decode()


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    if "KUMA_CP" not in os.environ:
        pytest.skip("KUMA_CP, the path of a real kuma-cp, is not set")
    program = os.environ["KUMA_CP"]
    old_kds = (HOST, free_ports(1)[0])
    settings = {"KUMA_MODE": "global", "KUMA_MULTIZONE_GLOBAL_KDS_GRPC_PORT": str(old_kds[1])}
    process, old = kuma_process("old", program, tmp_path, settings)
    new = Cluster(tmp_path / "global", ["global-1"], iter(free_ports(5)), {"mode": "global"}).replicas[0]
    zones, processes = [], [process, new.process]
    async with Api() as api:
        for name in ZONES:
            balancer = FaultProxy(old_kds)
            to_global = {
                "KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS": f"grpcs://{HOST}:{await balancer.start()}",
                "KUMA_MULTIZONE_ZONE_KDS_TLS_SKIP_VERIFY": "true",
            }
            process, address = kuma_process(name, program, tmp_path, to_global)
            processes.append(process)
            zones.append(Zone(name, address, balancer))
        try:
            world = World(old, old_kds, new, tuple(zones), api)
            await _start(world, processes)
            yield world
        finally:
            for process in processes:
                await process.kill()
            for zone in zones:
                await zone.balancer.close()


async def _start(world: World, processes: list[Process]) -> None:
    for process in processes:
        await process.start()
    for address in (world.old, *(zone.address for zone in world.zones), world.new.api):

        async def has_a_mesh(address: str = address) -> bool:
            try:
                return bool((await world.api.get(address, "/meshes"))["items"])
            except (ApiError, *FAILURES):
                return False

        await until(f"{address} has a mesh", has_a_mesh, STEP_S)


async def _write(world: World) -> None:
    """Resources on Global and in both zones, some of which the zones share."""
    everything = {"targetRef": {"kind": "Mesh"}}
    spec = everything | {"to": [everything | {"default": {"idleTimeout": "9s"}}]}
    policy = {"type": "MeshTimeout", "mesh": "default", "name": "t1", "labels": {"team": "x"}, "spec": spec}
    await world.api.put(world.old, "/meshes/default/meshtimeouts/t1", policy)
    secret = {"type": "Secret", "mesh": "default", "name": "own", "data": "YQ=="}
    await world.api.put(world.old, "/meshes/default/secrets/own", secret)
    if (await world.api.get(world.old, "/"))["version"].startswith("2."):
        mesh = {"type": "Mesh", "name": "default", "mtls": MTLS, "meshServices": {"mode": "Exclusive"}}
        await world.api.put(world.old, "/meshes/default", mesh)
    for zone in world.zones:
        service = f"web-{zone.name}"
        inbound = {"port": 8080, "tags": {"kuma.io/service": service, "kuma.io/protocol": "http"}}
        networking = {"address": HOST, "inbound": [inbound]}
        dataplane = {"type": "Dataplane", "mesh": "default", "name": "dp-1", "networking": networking}
        await world.api.put(zone.address, "/meshes/default/dataplanes/dp-1", dataplane)
        spec = {"selector": {"dataplaneTags": {"kuma.io/service": service}}, "ports": [{"port": 80}]}
        own = {"type": "MeshService", "mesh": "default", "name": f"own-{service}", "spec": spec}
        own["labels"] = {"kuma.io/origin": "zone"}
        await world.api.put(zone.address, f"/meshes/default/meshservices/own-{service}", own)


async def test_zones_move_over_and_back_and_nothing_in_them_changes(world: World) -> None:
    await _write(world)
    before = await world.settled(count_min=20)
    assert any(
        name.startswith("own-web-east-") for _, _, name in before["west"]
    )  # a service of the other zone
    assert "next: let zone east connect here" in await world.migrate()

    async def is_here(zone: Zone, expected: bool) -> bool:
        return bool((await world.api.get(world.new.api, f"/zone-links/{zone.name}"))["connected"]) == expected

    new_kds = (HOST, int(world.new.cp.rpartition(":")[2]))
    for zone in world.zones:
        permissions = {"withoutToken": True, "from": [HOST]}
        await world.api.put(world.new.api, f"/zone-links/{zone.name}/permissions", permissions)
        zone.move(new_kds)
        await until(f"{zone.name} is here", lambda zone=zone: is_here(zone, True), STEP_S)
        assert await world.settled(count_min=20) == before
        said = await world.migrate()
    assert "all zones are connected here" in said
    for zone in world.zones:
        zone.move(world.old_kds)
        await until(f"{zone.name} is back", lambda zone=zone: is_here(zone, False), STEP_S)
        assert await world.settled(count_min=20) == before
