"""What docs/howto/zone-failover.md promises when Global, a zone's control plane, or the network between clusters fails.

A service of zone-1 calls one of zone-2 all the time, through that zone's ingress.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
import yaml

from chaos.fault_proxy import FaultProxy
from chaos.harness.api_client import FAILURES
from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster, Replica
from raftmesh.demo.traffic import Traffic
from raftmesh.demo.zone_changes import KIND, history, policy
from raftmesh.demo.zone_scenario import all_zones_connected
from raftmesh.demo.zones import LocalZones
from tests.support.process.fixtures import ready

pytestmark = [
    pytest.mark.slow,
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.asyncio(loop_scope="module"),
]

AWAY_S = 4.0


@dataclass(frozen=True, slots=True)
class Running:
    """The zones. to_global, to_ingress: carry the connections of zone-2 to Global, and of others to its ingress."""

    zones: LocalZones
    api: Api
    to_global: FaultProxy
    to_ingress: FaultProxy

    async def writes(self, cluster: Cluster, number: int, labels: dict[str, str] | None = None) -> str:
        """Write a policy. Returns its path."""
        document = policy(number) | {"labels": labels or {}}
        path = f"/meshes/default/meshtimeouts/{document['name']}"
        await self.api.put(cluster.running_replicas()[0].api, path, document)
        return path

    async def has(self, cluster: Cluster, path: str) -> bool:
        """Whether a cluster has a policy, or a copy of it, which may have another name."""
        folder, _, name = path.rpartition("/")
        try:
            found = (await self.api.get(cluster.running_replicas()[0].api, f"{folder}?size=1000"))["items"]
        except (ApiError, *FAILURES):
            return False
        return any(name in (each["name"], each["labels"].get("kuma.io/display-name")) for each in found)

    async def copies(self, replica: Replica) -> int:
        """How often a replica's cluster has written a policy."""
        events = await history(self.api, replica)
        return sum(event["op"] == "put" and event["type"] == KIND for event in events)

    async def until_linked(self) -> None:
        async def all_linked() -> bool:
            try:
                return await all_zones_connected(self.api, self.zones)
            except (ApiError, *FAILURES):
                return False

        await eventually(all_linked, "all zones are connected")


def change(path: Path, *keys: str, value: Any) -> None:
    """Set a field of a YAML file."""
    document = yaml.safe_load(path.read_text())
    section = document
    for key in keys[:-1]:
        section = section[key]
    section[keys[-1]] = value
    path.write_text(yaml.safe_dump(document))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def started(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Running]:
    ports = free_ports(LocalZones.ports_count(2, 1))
    zones = LocalZones(tmp_path_factory.mktemp("zones") / "mesh", ports=ports, zone_replicas=1)
    zone = zones.zones[1]
    to_global = FaultProxy((HOST, int(zones.global_.replicas[0].cp.rpartition(":")[2])))
    to_ingress = FaultProxy((HOST, zone.ingress.port))
    address = f"grpcs://{HOST}:{await to_global.start()}"
    change(zone.cluster.replicas[0].config_path, "multizone", "zone", "globalAddress", value=address)
    ingress = zones.directory / zone.name / f"{zone.ingress.name}.yaml"
    change(ingress, "networking", "advertisedPort", value=await to_ingress.start())
    async with Api() as api:
        running = Running(zones, api, to_global, to_ingress)
        try:
            replicas = [*zones.global_.replicas, *(each.cluster.replicas[0] for each in zones.zones)]
            for replica in replicas:
                await replica.process.start()
            await ready(api, zones.global_.replicas)
            await zones.admit_zones(api)
            await running.until_linked()
            await zones.declare_services(api)
            for each in zones.zones:
                await zones.start_proxies(each, api)
            yield running
        finally:
            await zones.stop()
            await to_global.close()
            await to_ingress.close()


@pytest_asyncio.fixture(loop_scope="module")
async def traffic(started: Running) -> AsyncIterator[Traffic]:
    """Requests between the zones, which flow when the test begins."""
    for process in started.zones.processes():
        if not process.running:
            await process.start()
    await started.until_linked()
    await flows(started)
    async with Traffic(started.zones.url) as sent:
        yield sent


async def flows(started: Running) -> None:
    async with Traffic(started.zones.url, workers=1) as probe:

        async def answered() -> bool:
            return len(probe.tally.recent) >= 10 and all(version for _, version in probe.tally.recent)

        await eventually(answered, "requests reach the other zone")


@asynccontextmanager
async def none_failed(traffic: Traffic) -> AsyncIterator[None]:
    yield
    before = traffic.tally.ok

    async def goes_on() -> bool:
        assert traffic.tally.failed == 0, traffic.tally.failures
        return traffic.tally.ok > before + 20

    await eventually(goes_on, "requests go on")


@pytest.mark.long
async def test_global_is_away(started: Running, traffic: Traffic) -> None:
    """Requests go on, and a zone can change its own policies, which Global gets later."""
    global_, zone = started.zones.global_, started.zones.zones[0].cluster
    async with none_failed(traffic):
        for replica in global_.replicas:
            await replica.process.kill()
        path = await started.writes(zone, 1, {"kuma.io/origin": "zone"})
        await asyncio.sleep(AWAY_S)
    for replica in global_.replicas:
        await replica.process.start()
    await started.until_linked()

    await eventually(lambda: started.has(global_, path), "Global has the policy of the zone")


@pytest.mark.long
async def test_a_replica_of_global_is_away(started: Running, traffic: Traffic) -> None:
    """Its zones connect to another one, which sends only what they lack."""
    global_, zone = started.zones.global_, started.zones.zones[0].cluster.replicas[0]
    link = await started.api.get(global_.replicas[0].api, "/zone-links/zone-1")
    victim = next(replica for replica in global_.replicas if replica.name == link["replica"])
    before = await started.copies(zone)
    async with none_failed(traffic):
        await victim.process.kill()
        path = await started.writes(global_, 4)
        await eventually(lambda: started.has(started.zones.zones[0].cluster, path), "the zone has the policy")
    assert await started.copies(zone) == before + 1
    await victim.process.start()


@pytest.mark.long
async def test_the_control_plane_of_a_zone_is_away(started: Running, traffic: Traffic) -> None:
    """Proxies keep their configuration; the zone gets later what was changed meanwhile."""
    zone = started.zones.zones[1].cluster
    async with none_failed(traffic):
        await zone.replicas[0].process.kill()
        path = await started.writes(started.zones.global_, 2)
        await asyncio.sleep(AWAY_S)
    await zone.replicas[0].process.start()
    await eventually(lambda: started.has(zone, path), "the zone has the policy")


@pytest.mark.long
async def test_a_zone_is_cut_off_from_global(started: Running, traffic: Traffic) -> None:
    """Both sides say so; requests go on, and the zone gets later what was changed meanwhile."""
    zone, global_ = started.zones.zones[1], started.zones.global_
    link = f"/zone-links/{zone.name}"

    async def both_say(is_connected: bool) -> bool:
        sides = [cluster.replicas[0].api for cluster in (global_, zone.cluster)]
        return {bool((await started.api.get(side, link))["connected"]) for side in sides} == {is_connected}

    await eventually(lambda: both_say(True), "both sides are connected")
    async with none_failed(traffic):
        started.to_global.how.silent = True
        path = await started.writes(global_, 3)
        await eventually(lambda: both_say(False), "both sides notice")
        assert not await started.has(zone.cluster, path)
    started.to_global.how.silent = False
    started.to_global.reset()
    await eventually(lambda: started.has(zone.cluster, path), "the zone has the policy")


@pytest.mark.long
async def test_zones_are_cut_off_from_each_other(started: Running, traffic: Traffic) -> None:
    """Requests that need the other zone fail after their timeout, and succeed again once it is reached."""
    # Well below the 5 s after which the calling service and the client of this test give up.
    to = [{"targetRef": {"kind": "Mesh"}, "default": {"http": {"requestTimeout": "1s"}}}]
    document = {"type": "MeshTimeout", "mesh": "default", "name": "impatient", "spec": {"to": to}}
    path = "/meshes/default/meshtimeouts/impatient"
    await started.api.put(started.zones.global_.running_replicas()[0].api, path, document)
    await eventually(lambda: started.has(started.zones.zones[0].cluster, path), "the zone has the policy")
    started.to_ingress.how.silent = True
    started.to_ingress.reset()

    async def refused() -> bool:
        return any("504" in failure for failure in traffic.tally.failures)

    await eventually(refused, "the proxy ends requests with 504")
    started.to_ingress.how.silent = False
    started.to_ingress.reset()
    await flows(started)
