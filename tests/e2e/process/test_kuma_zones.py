"""Zones of real Kuma control planes under a Global of three replicas.

KUMA_CP: path of a kuma-cp. KUMA_CP_3: of a second release, for the other zone; the same one if it is not set.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from chaos import builders
from chaos.fault_proxy import FaultProxy
from chaos.hostile.samples import WRITTEN, sample
from cp.net.api_client import FAILURES
from dp.ports import free_ports
from mesh.kinds.base import Kds
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster, Replica
from raftmesh.demo.processes import Process
from raftmesh.demo.scenario import until
from raftmesh.demo.zone_changes import policy
from tests.support.cp.confirmations import confirmation_of
from tests.support.process.kuma_zones import STEP_S, ZONES, kuma_process

pytestmark = pytest.mark.process


@dataclass(frozen=True, slots=True)
class KumaZone:
    """address: of its API. balancer: carries its connection to one replica of Global."""

    name: str
    process: Process
    address: str
    balancer: FaultProxy


@dataclass(frozen=True, slots=True)
class World:
    """Global, its zones, and a client for the APIs of all."""

    cluster: Cluster
    zones: tuple[KumaZone, ...]
    api: Api

    @property
    def replica(self) -> str:
        return self.cluster.running_replicas()[0].api

    async def names(self, address: str, path: str) -> set[str]:
        """The display names of the resources under a path; none if there is no answer."""
        try:
            items = (await self.api.get(address, f"{path}?size=1000"))["items"]
        except (ApiError, *FAILURES):
            return set()
        return {(each.get("labels") or {}).get("kuma.io/display-name") or each["name"] for each in items}

    async def written(self, address: str) -> dict[str, str]:
        """When each mesh, policy, Dataplane and host name generator was written last."""
        found = {}
        for path in ("/meshes", "/meshtimeouts", "/meshretries", "/dataplanes", "/hostnamegenerators"):
            for each in (await self.api.get(address, f"{path}?size=1000"))["items"]:
                found[f"{path}/{each['name']}"] = each["modificationTime"]
        return found

    async def until_has(self, address: str, path: str, names: set[str]) -> None:
        async def has() -> bool:
            return names <= await self.names(address, path)

        await until(f"{address}{path} has {sorted(names)}", has, STEP_S)

    async def connect_to(self, zone: KumaZone, replica: Replica) -> None:
        """Let a zone connect to another replica, and wait until it is served there."""
        zone.balancer.redirect(address_of(replica))
        zone.balancer.reset()
        await self.until_served_by(zone, replica)

    async def until_served_by(self, zone: KumaZone, replica: Replica) -> None:
        async def is_served() -> bool:
            try:
                link = await self.api.get(self.replica, f"/zone-links/{zone.name}")
            except (ApiError, *FAILURES):
                return False
            return bool(link["connected"]) and link["replica"] == replica.name

        await until(f"{zone.name} is served by {replica.name}", is_served, STEP_S)


def address_of(replica: Replica) -> tuple[str, int]:
    port = urlsplit(replica.cp).port
    assert port is not None
    return HOST, port


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    """Both zones are connected to the first replica."""
    if "KUMA_CP" not in os.environ:
        pytest.skip("KUMA_CP, the path of a real kuma-cp, is not set")
    programs = (os.environ["KUMA_CP"], os.environ.get("KUMA_CP_3", os.environ["KUMA_CP"]))
    names = ["global-1", "global-2", "global-3"]
    cluster = Cluster(tmp_path / "global", names, iter(free_ports(15)), {"mode": "global"})
    async with Api() as api:
        zones = []
        for name, program in zip(ZONES, programs, strict=True):
            balancer = FaultProxy(address_of(cluster.replicas[0]))
            settings = {
                "KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS": f"grpcs://{HOST}:{await balancer.start()}",
                "KUMA_MULTIZONE_ZONE_KDS_ROOT_CA_FILE": str(cluster.ca_path),
            }
            process, address = kuma_process(name, program, tmp_path, settings)
            zones.append(KumaZone(name, process, address, balancer))
        world = World(cluster, tuple(zones), api)
        try:
            for replica in cluster.replicas:
                await replica.process.start()
            await world.until_has(cluster.replicas[0].api, "/meshes", {"default"})
            for zone in zones:
                await api.put(
                    world.replica,
                    f"/zone-links/{zone.name}/permissions",
                    {"withoutToken": True, "from": ["127.0.0.0/8"]},
                )
                await zone.process.start()
            for zone in zones:
                await world.until_served_by(zone, cluster.replicas[0])
                await world.until_has(zone.address, "/meshes", {"default"})
            yield world
        finally:
            for process in [*(zone.process for zone in zones), *(each.process for each in cluster.replicas)]:
                await process.kill()
            for zone in zones:
                await zone.balancer.close()


def _dataplane(name: str) -> dict[str, Any]:
    return builders.dataplane(name, 8080, address="127.0.0.1", service="backend", protocol="http")


async def test_nothing_is_lost_whoever_fails(world: World) -> None:
    first, second, third = world.cluster.replicas
    east, _ = world.zones
    dataplanes = {f"{zone.name}-{number}" for zone in world.zones for number in range(5)}
    for zone in world.zones:
        for number in range(5):
            name = f"{zone.name}-{number}"
            await world.api.put(zone.address, f"/meshes/default/dataplanes/{name}", _dataplane(name))
    await world.until_has(world.replica, "/meshes/default/dataplanes", dataplanes)

    # A zone moves, and nothing is written again on either side.
    before = [await world.written(address) for address in (east.address, world.replica)]
    await world.connect_to(east, third)

    async def is_listed() -> bool:
        link = await world.api.get(world.replica, "/zone-links/east")
        return link["sent"] > 0 and link["received"] > 0 and not link["lagEvents"]

    await until("both sides have listed everything", is_listed, STEP_S)
    for address, times in zip((east.address, world.replica), before, strict=True):
        now = await world.written(address)  # perhaps with more: zones also send their host name generators
        assert dict(times.items() - now.items()) == {}

    async def write(start: int) -> set[str]:
        written = set()
        for number in range(start, start + 20):
            document = policy(number)
            while True:
                try:
                    await world.api.put(
                        world.replica, f"/meshes/default/meshtimeouts/{document['name']}", document
                    )
                    break
                except (ApiError, *FAILURES):
                    await asyncio.sleep(0.2)
            written.add(str(document["name"]))
        return written

    # A zone moves while Global changes.
    writing = asyncio.ensure_future(write(0))
    await world.connect_to(east, second)
    policies = await writing
    # The replica that serves a zone is killed, and the zone finds another one.
    writing = asyncio.ensure_future(write(20))
    await second.process.kill()
    east.balancer.redirect(address_of(third))
    await world.until_served_by(east, third)
    policies |= await writing
    await second.process.start()
    # All of Global restarts.
    for replica in world.cluster.replicas:
        await replica.process.kill()
    for replica in world.cluster.replicas:
        await replica.process.start()
    await world.until_served_by(east, third)
    await world.until_served_by(world.zones[1], first)
    policies |= await write(40)

    for zone in world.zones:
        await world.until_has(zone.address, "/meshes/default/meshtimeouts", policies)
        own = {name for name in dataplanes if name.startswith(zone.name)}
        assert own <= await world.names(zone.address, "/meshes/default/dataplanes")
        link = await world.api.get(world.replica, f"/zone-links/{zone.name}")
        refused = [each for each in link["problems"] if each["side"] == "peer"]
        assert (link["refused"], link["held"], refused) == (0, [], [])
    for replica in world.cluster.replicas:
        await world.until_has(replica.api, "/meshes/default/dataplanes", dataplanes)


async def test_every_replica_asks_a_proxy_through_its_zone(world: World) -> None:
    """No Envoy runs, which only the zone can know."""
    for zone in world.zones:
        await world.api.put(zone.address, "/meshes/default/dataplanes/dp-1", _dataplane("dp-1"))
    for replica in world.cluster.replicas:
        await world.until_has(replica.api, "/meshes/default/dataplanes", {"dp-1"})
        for dataplane in (await world.api.get(replica.api, "/meshes/default/dataplanes"))["items"]:
            with pytest.raises(ApiError) as refused:
                await world.api.get(replica.api, f"/meshes/default/dataplanes/{dataplane['name']}/stats")
            assert refused.value.status == 502
            assert f"zone {dataplane['labels']['kuma.io/zone']}: " in str(refused.value)


async def test_a_zone_that_lost_its_store_loses_nothing_on_global(world: World) -> None:
    east, _ = world.zones
    names = {f"dp-{number}" for number in range(4)}
    for name in names:
        await world.api.put(east.address, f"/meshes/default/dataplanes/{name}", _dataplane(name))
    await world.until_has(world.replica, "/meshes/default/dataplanes", names)
    await east.process.kill()
    await east.process.start()  # with an empty store
    await world.until_has(east.address, "/meshes", {"default"})
    await world.api.put(east.address, "/meshes/default/dataplanes/new", _dataplane("new"))
    await world.until_has(world.replica, "/meshes/default/dataplanes", {*names, "new"})

    async def is_held() -> bool:
        link = await world.api.get(world.replica, "/zone-links/east")
        return any(each["kind"] == "Dataplane" for each in link["held"])

    await until("the deletions are held", is_held, STEP_S)
    held = await world.api.get(world.replica, "/confirmations?id=zone/east")
    await world.api.post(world.replica, "/confirmations", confirmation_of(held))

    async def has_deleted() -> bool:
        return await world.names(world.replica, "/meshes/default/dataplanes") == {"new"}

    await until("the allowed deletions are made", has_deleted, STEP_S)

    async def is_used() -> bool:
        return not (await world.api.get(world.replica, "/zone-links/east"))["allowedDeletions"]

    await until("the consent is not kept for later deletions", is_used, STEP_S)


async def test_two_zones_of_one_name_do_not_delete_each_others_resources(
    world: World, tmp_path: Path
) -> None:
    east, _ = world.zones
    await world.api.put(east.address, "/meshes/default/dataplanes/dp-1", _dataplane("dp-1"))
    await world.until_has(world.replica, "/meshes/default/dataplanes", {"dp-1"})
    host, port = address_of(world.cluster.replicas[1])
    settings = {
        "KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS": f"grpcs://{host}:{port}",
        "KUMA_MULTIZONE_ZONE_KDS_ROOT_CA_FILE": str(world.cluster.ca_path),
    }
    directory = tmp_path / "rival"
    directory.mkdir()
    rival, _ = kuma_process("east", os.environ["KUMA_CP"], directory, settings)
    await rival.start()
    try:

        async def knows_why() -> bool:
            return b"belongs to another zone" in rival.log_path.read_bytes()

        await until("the second zone knows why it is refused", knows_why, STEP_S)
        assert "dp-1" in await world.names(world.replica, "/meshes/default/dataplanes")

        async def shows_why() -> bool:
            link = await world.api.get(world.replica, "/zone-links/east")
            return bool(link["connected"]) and "refused" in link["lastError"]

        await until("Global shows that it was refused", shows_why)
    finally:
        await rival.kill()


async def test_every_kind_arrives_or_is_reported(world: World) -> None:
    """No zone refuses anything: each gets what its version understands."""
    kinds = [kind for kind in WRITTEN if Kds.GLOBAL_TO_ZONES in kind.kds and kind.name != "GlobalSecret"]
    for kind in sorted(kinds, key=lambda each: each.name != "Mesh"):
        mesh = "/meshes/default" if kind.scope == "mesh" else ""
        await world.api.put(world.replica, f"{mesh}/{kind.path}/sample", sample(kind))

    async def missing(zone: KumaZone) -> list[str]:
        link = await world.api.get(world.replica, f"/zone-links/{zone.name}")
        assert [each for each in link["problems"] if each["side"] == "peer"] == []
        reported = {each["kind"] for each in link["problems"]}
        there = [kind for kind in kinds if kind.in_kumactl and kind.name not in reported]
        return [
            each.name for each in there if "sample" not in await world.names(zone.address, f"/{each.path}")
        ]

    for zone in world.zones:

        async def has_all(zone: KumaZone = zone) -> bool:
            return not await missing(zone)

        await until(f"{zone.name} has all kinds", has_all, STEP_S)
