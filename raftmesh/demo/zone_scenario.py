"""The scenario of `raftmesh up --zones 2 --script`: traffic and syncing must survive control plane failures.

Requests go from `web` in one zone to `backend` in another all the time. None may fail.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable

from raftmesh.demo.client import FAILURES, Api, ApiError
from raftmesh.demo.cluster import Cluster, Replica
from raftmesh.demo.proxies import MESH
from raftmesh.demo.scenario import ScenarioFailed, require_no_failures, until
from raftmesh.demo.traffic import Traffic
from raftmesh.demo.zone_changes import POLICIES, Changes, deleted_resources, history
from raftmesh.demo.zones import LocalZone, LocalZones

AWAY_S = 5.0  # how long traffic is watched while Global is away
STREAM_S = 2.0  # how long changes are written before, between and after the leaders are killed
MISSED = 10_000
LOCAL_PATH = f"/meshes/{MESH}/meshtimeouts/written-in-the-zone"

type Say = Callable[[str], None]


class ZoneScenario:
    """The scripted multi-zone demo: the loss of Global, of leaders, and of a zone. It reports each result."""

    def __init__(self, mesh: LocalZones, api: Api, traffic: Traffic, say: Say) -> None:
        self._mesh = mesh
        self._api = api
        self._traffic = traffic
        self._say = say
        self._changes = Changes(api, mesh.global_)

    async def run(self) -> None:
        await self._global_is_away()
        await self._leaders_die_during_changes()
        await self._a_zone_misses_events(self._mesh.zones[-1])
        await self._nothing_is_wrong()
        require_no_failures(self._traffic)
        self._say(f"no request between the zones failed: {self._traffic.tally.ok} ok, 0 failed")

    # --- steps ----------------------------------------------------------------------------

    async def _global_is_away(self) -> None:
        """Without Global, traffic goes on, and a zone can change its own policies."""
        first = self._mesh.zones[0]
        for replica in self._mesh.global_.replicas:
            await replica.process.kill()
        before = self._traffic.tally.ok
        policy = {
            "type": "MeshTimeout",
            "mesh": MESH,
            "name": LOCAL_PATH.rpartition("/")[2],
            "labels": {"kuma.io/origin": "zone"},
            "spec": {"to": [{"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": "4s"}}]},
        }
        await self._api.put(first.cluster.replicas[0].api, LOCAL_PATH, policy)
        await asyncio.sleep(AWAY_S)
        require_no_failures(self._traffic)
        count = self._traffic.tally.ok - before
        self._say(
            f"Global was killed: {count} requests between the zones continued, and {first.name} accepted a policy"
        )
        for replica in self._mesh.global_.replicas:
            await replica.process.start()
        took_s = await self._took("all zones are connected again", self.linked)

        async def copied() -> bool:
            replica = self._mesh.issuer().api
            response = await self._api.get(
                replica, f"/meshes/{MESH}/meshtimeouts?filter[labels.kuma.io/zone]={first.name}"
            )
            return bool(response["items"])

        await self._until(f"Global has the policy of {first.name}", copied)
        self._say(
            f"Global is back: all zones were connected after {took_s:.1f} s, and it has the policy of the zone"
        )

    async def _leaders_die_during_changes(self) -> None:
        """Kill the leader of Global, then that of a zone, while changes are written on Global."""
        zone = self._mesh.zones[0]
        stream = asyncio.create_task(self._changes.stream())
        try:
            await asyncio.sleep(STREAM_S)
            for cluster in (self._mesh.global_, zone.cluster):
                victim = await self._leader(cluster)
                await victim.process.kill()
                await asyncio.sleep(STREAM_S)
                await victim.process.start()
            await self._until("all zones are connected again", self.linked)
        finally:
            self._changes.ending.set()
            await stream
        took_s = await self._took("all zones have every change", self._have_all)
        written = self._changes.written
        self._say(
            f"the leaders of Global and of {zone.name} were killed during {written} changes; all zones had them "
            f"{took_s:.1f} s after the last one"
        )

    async def _a_zone_misses_events(self, zone: LocalZone) -> None:
        """The control plane of a zone is away while Global changes; its proxies keep their configuration."""
        for replica in zone.cluster.replicas:
            await replica.process.kill()
        for _ in range(MISSED // POLICIES):
            await self._changes.write(POLICIES)
        require_no_failures(self._traffic)
        for replica in zone.cluster.replicas:
            await replica.process.start()
        took_s = await self._took(f"{zone.name} has every change", self._have_all)
        self._say(
            f"{zone.name} returned after {MISSED:,} missed events and had them {took_s:.1f} s after its start"
        )

    async def _nothing_is_wrong(self) -> None:
        """Compare the histories: each change once in each zone, and nothing deleted anywhere."""
        for zone in self._mesh.zones:
            if problems := await self._changes.faults(zone.cluster.running_replicas()[0]):
                raise ScenarioFailed(f"{zone.name}: {'; '.join(problems)}")
        if gone := deleted_resources(await history(self._api, self._mesh.issuer())):
            raise ScenarioFailed(f"Global: deleted {', '.join(gone[:5])}")
        self._say(
            f"all {self._changes.written:,} changes are in the log of each zone once; nothing was deleted"
        )

    # --- conditions -----------------------------------------------------------------------

    async def linked(self) -> bool:
        """Return whether Global says that all zones are connected."""
        return await all_zones_connected(self._api, self._mesh)

    async def _have_all(self) -> bool:
        complete = [
            await self._changes.has_all(zone.cluster.running_replicas()[0]) for zone in self._mesh.zones
        ]
        return all(complete)

    async def _until(self, what: str, condition: Callable[[], Awaitable[bool]]) -> None:
        """Wait for a condition, also while replicas do not answer. Raises ScenarioFailed if a request fails."""

        async def holds() -> bool:
            require_no_failures(self._traffic)
            try:
                return await condition()
            except (ApiError, *FAILURES):
                return False

        await until(what, holds)

    async def _took(self, what: str, condition: Callable[[], Awaitable[bool]]) -> float:
        started = time.monotonic()
        await self._until(what, condition)
        return time.monotonic() - started

    async def _leader(self, cluster: Cluster) -> Replica:
        name = await self._api.leader([replica.api for replica in cluster.running_replicas()])
        return next((replica for replica in cluster.replicas if replica.name == name), cluster.replicas[0])


async def all_zones_connected(api: Api, mesh: LocalZones) -> bool:
    """Return whether Global says that all zones are connected."""
    running = mesh.global_.running_replicas()
    if len(running) < len(mesh.global_.replicas):
        return False
    links = (await api.get(running[0].api, "/zone-links"))["items"]
    return {link["zone"] for link in links if link["connected"]} == {zone.name for zone in mesh.zones}
