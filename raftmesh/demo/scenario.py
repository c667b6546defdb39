"""The scenario of `raftmesh up --script`: it shows traffic, a route change, and the loss of the leader.

Each step waits until its result is observed. If that takes longer than its timeout, it raises ScenarioFailed with the
reason, and the run ends with exit status 1.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp

from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import Replica
from raftmesh.demo.local import LocalMesh
from raftmesh.demo.proxies import MESH, SERVICE_PORT
from raftmesh.demo.traffic import Traffic
from raftmesh_api.traffic import GET_PLAINTEXT
from xds.types import SECRET

STEP_TIMEOUT_S = 120.0  # seven replicas start at once, perhaps beside other work
POLL_S = 0.02
SETTLED_S = 0.5  # traffic has moved if all requests went to the new version for this long

ROUTE_PATH = "/meshes/default/meshhttproutes/backend-version"


class ScenarioFailed(Exception):
    """A step did not have the expected result in time."""


def route_to(version: str) -> dict[str, Any]:
    """Return a MeshHTTPRoute that sends every request for `backend` to one version of it."""
    backend = {"kind": "MeshService", "name": f"backend-{version}", "port": SERVICE_PORT, "weight": 100}
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": [backend]},
    }
    to = {"targetRef": {"kind": "MeshService", "name": "backend"}, "rules": [rule]}
    spec = {"targetRef": {"kind": "Mesh"}, "to": [to]}
    return {"type": "MeshHTTPRoute", "mesh": "default", "name": "backend-version", "spec": spec}


async def until(
    what: str, condition: Callable[[], Awaitable[bool]], timeout_s: float = STEP_TIMEOUT_S
) -> None:
    """Wait until `condition` holds. Raises ScenarioFailed after the timeout."""
    deadline = time.monotonic() + timeout_s
    while not await condition():
        if time.monotonic() > deadline:
            raise ScenarioFailed(f"{what}: not observed within {timeout_s:.0f} s")
        await asyncio.sleep(POLL_S)


def require_no_failures(traffic: Traffic) -> None:
    """Raise ScenarioFailed if a request has failed."""
    tally = traffic.tally
    if tally.failed:
        total = tally.ok + tally.failed
        raise ScenarioFailed(f"{tally.failed} of {total} requests failed, the last: {tally.failures[-1]}")


class Scenario:
    """The scripted single-zone demo: traffic, a route change, and the loss of the leader. It reports each result."""

    def __init__(self, mesh: LocalMesh, api: Api, traffic: Traffic, say: Callable[[str], None]) -> None:
        self._mesh = mesh
        self._api = api
        self._traffic = traffic
        self._say = say

    async def run(self) -> None:
        await self._traffic_flows()
        await self._move_traffic("v2", through=await self._a_follower())
        victim, resent = await self._kill_the_leader_of_a_proxy()
        survivor = await self._a_follower()
        index = await self._move_traffic("v1", through=survivor)
        await self._bring_back(victim, index)
        require_no_failures(self._traffic)
        self._say(f"no request failed: {self._traffic.tally.ok} ok, 0 failed")
        self._say(f"proxies that moved: {len(resent)}; resources re-sent to them: {sum(resent.values())}")

    async def _traffic_flows(self) -> None:
        async def both_versions() -> bool:
            require_no_failures(self._traffic)
            return set(self._traffic.tally.versions_since(time.monotonic() - 1.0)) >= {"v1", "v2"}

        await until("requests reach both instances of backend", both_versions)
        self._say("traffic flows from web to both instances of backend")
        ports = (await self._api.get(self._mesh.replicas[0].api, f"{GET_PLAINTEXT.path()}?mesh={MESH}"))[
            "ports"
        ]
        if any(port["mode"] != "Strict" for port in ports if port["service"] == "backend"):
            raise ScenarioFailed("backend accepts plaintext")
        self._say("backend accepts only mTLS")

    async def _move_traffic(self, version: str, *, through: Replica) -> int:
        index = await self._api.put(through.api, ROUTE_PATH, route_to(version))
        acknowledged = time.monotonic()
        others_last_seen = acknowledged

        async def moved() -> bool:
            nonlocal others_last_seen
            require_no_failures(self._traffic)
            seen = self._traffic.tally.recent
            for at, who in seen:
                if at > others_last_seen and who != version:
                    others_last_seen = at
            now = time.monotonic()
            return now - others_last_seen > SETTLED_S and set(
                self._traffic.tally.versions_since(now - SETTLED_S)
            ) == {version}

        await until(f"all requests reach backend {version}", moved)
        took_ms = (others_last_seen - acknowledged) * 1e3
        self._say(
            f"a MeshHTTPRoute written through {through.name} (index {index}) moved all traffic to {version}; "
            f"the last request elsewhere ended {took_ms:.0f} ms after the write was acknowledged"
        )
        return index

    async def _kill_the_leader_of_a_proxy(self) -> tuple[Replica, dict[str, int]]:
        """Make the replica that serves `web` the leader and kill it, so that a proxy has to reconnect.

        Returns the replica, and the number of resources that were sent again to each of its proxies.
        """
        serving = await self._serving("default.web")
        if await self._leader() != serving.name:
            await self._api.post(serving.api, "/cluster/transfer-leader", {"to": serving.name})

        async def leads() -> bool:
            return await self._leader() == serving.name

        await until(f"{serving.name} leads", leads)
        streams = await self._api.get(serving.api, "/xds/streams")
        moving = {str(stream["proxy"]): int(stream["subscribedTypes"]) for stream in streams}
        await serving.process.kill()
        self._say(f"killed the leader {serving.name} with kill -9; it served {', '.join(moving)}")
        started = time.monotonic()

        async def new_leader() -> bool:
            require_no_failures(self._traffic)
            return await self._leader() not in (None, serving.name)

        await until("a new leader", new_leader)
        self._say(f"{await self._leader()} is the leader after {(time.monotonic() - started) * 1e3:.0f} ms")
        return serving, {proxy: await self._moved(proxy, types) for proxy, types in moving.items()}

    async def _moved(self, proxy: str, types: int) -> int:
        """Wait until a proxy has subscribed to all its types on another replica.

        Returns the number of resources that it was sent again, which must be 0. That replica also issues a new
        certificate, because only the former one had the proxy's key.
        """

        async def connected() -> bool:
            require_no_failures(self._traffic)
            stream = await self._stream(proxy)
            return stream is not None and stream["subscribedTypes"] == types

        await until(f"{proxy} is connected to another replica", connected)
        stream = await self._stream(proxy)
        assert stream is not None
        certificates = min(stream["types"][SECRET]["responsesSent"], 1)
        resent = int(stream["resourcesSent"] - certificates)
        if resent:
            raise ScenarioFailed(
                f"{proxy}: was sent {resent} resources again after it moved to another replica"
            )
        self._say(
            f"{proxy} moved to another replica with {stream['resourcesKnown']} resources and was re-sent {resent}"
        )
        return resent

    async def _bring_back(self, replica: Replica, index: int) -> None:
        await replica.process.start()

        async def caught_up() -> bool:
            require_no_failures(self._traffic)
            try:
                return bool((await self._api.get(replica.api, "/cluster"))["appliedIndex"] >= index)
            except ApiError, aiohttp.ClientError, TimeoutError:
                return False

        await until(f"{replica.name} is back and has applied index {index}", caught_up)
        self._say(f"{replica.name} is back and has caught up with index {index}")

    # --- queries of the cluster ---

    async def _leader(self) -> str | None:
        return await self._api.leader([replica.api for replica in self._mesh.running_replicas()])

    async def _a_follower(self) -> Replica:
        leader = await self._leader()
        return next(replica for replica in self._mesh.running_replicas() if replica.name != leader)

    async def _stream(self, proxy: str) -> dict[str, Any] | None:
        for replica in self._mesh.running_replicas():
            try:
                streams = await self._api.get(replica.api, "/xds/streams")
            except ApiError, aiohttp.ClientError, TimeoutError:
                continue
            for stream in streams:
                if stream["proxy"] == proxy:
                    return {**stream, "replica": replica.name}
        return None

    async def _serving(self, proxy: str) -> Replica:
        stream = await self._stream(proxy)
        if stream is None:
            raise ScenarioFailed(f"{proxy}: is not connected to any replica")
        return next(replica for replica in self._mesh.replicas if replica.name == stream["replica"])
