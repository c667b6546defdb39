"""The running containers of an application with the overlay."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from raftmesh.compose.docker_api import Engine, EngineError
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.faults import PROJECT, SERVICE, Cluster
from raftmesh.compose.layout import PEER_NETWORK, REPLICAS, ROLE_LABEL, peer_alias
from raftmesh_api.cluster import ClusterStatus

POLL_S = 0.5


class Interrupted(Exception):
    """The user has asked to stop."""


class Deployment(Cluster):
    """An application under test.

    Attributes:
        sidecars: The Compose services of the sidecars whose applications run.
        services: The application's own services that ran when the test began.
        is_interrupted: Set it to end the next wait. Nothing is cancelled, so no call to Docker is left half done.
    """

    def __init__(self, engine: Engine, project: str, timeout_s: float) -> None:
        super().__init__(engine, project, PEER_NETWORK)
        self.sidecars: list[str] = []
        self.services: list[str] = []
        self.is_interrupted = False
        self._is_restoring = False
        self._timeout_s = timeout_s

    async def find(self) -> None:
        """Find the containers. Raises ComposeError unless the application runs with the overlay."""
        containers = await self.engine.containers(
            [f"{PROJECT}={self.project}", "com.docker.compose.oneoff=False"]
        )
        containers.sort(key=lambda container: container["Labels"][SERVICE])
        namespaces = set()
        for container in containers:
            if ROLE_LABEL not in container["Labels"] and container["State"] == "running":
                self.services.append(container["Labels"][SERVICE])
                namespaces.add(container["HostConfig"]["NetworkMode"])
        for container in containers:
            labels = container["Labels"]
            if labels.get(ROLE_LABEL) == "replica":
                self.replicas[labels[SERVICE]] = f"https://{labels[SERVICE]}:5682"
            if labels.get(ROLE_LABEL) == "sidecar" and container["HostConfig"]["NetworkMode"] in namespaces:
                self.sidecars.append(labels[SERVICE])
        if len(self.replicas) < len(REPLICAS) or not self.sidecars:
            raise ComposeError(
                f"the project {self.project!r} does not run with the overlay; "
                "start it with the commands that `raftmesh compose init` prints"
            )

    async def wait_for(
        self, problem: str, condition: Callable[[], Awaitable[object]], extra_s: float = 0.0
    ) -> None:
        """Wait until a condition holds. Raises ComposeError with `problem` after the timeout, or Interrupted."""
        limit_s = self._timeout_s + extra_s
        deadline = time.monotonic() + limit_s
        while self._is_restoring or not self.is_interrupted:
            if await condition():
                return
            if time.monotonic() > deadline:
                raise ComposeError(f"after {limit_s:g} s, {problem}")
            await asyncio.sleep(POLL_S)
        raise Interrupted

    async def leader(self) -> str:
        """Return the leader, once all replicas are connected. Raises ComposeError."""
        leader = ""

        async def is_complete() -> bool:
            nonlocal leader
            with contextlib.suppress(EngineError, msgspec.DecodeError):
                command = ["raftmesh", "cluster", "members", "--output", "json"]
                output = await self.engine.run(await self.container(leader or REPLICAS[0]), command)
                status = msgspec.json.decode(output, type=ClusterStatus)
                leader = status.leader or ""
                return leader == status.id and all(member.connected for member in status.members)
            return False

        await self.wait_for("the replicas have not all joined a leader", is_complete)
        return leader

    async def settled(self) -> None:
        """Wait until all replicas and sidecars are ready. Raises ComposeError."""
        for name in (*self.replicas, *self.sidecars):
            await self._wait_until_healthy(name)

    async def require_healthy_services(self) -> None:
        """Wait until the application's own containers run, and pass their health checks. Raises ComposeError."""
        for name in self.services:
            await self._wait_until_healthy(name)

    async def restore(self) -> None:
        """Undo all faults, also those of a run that was killed, and start the services that they have ended.

        An interruption does not end it. Raises ComposeError if a container does not become healthy.
        """
        self._is_restoring = True
        try:
            await self._restore()
        finally:
            self._is_restoring = False

    async def _restore(self) -> None:
        network = f"{self.project}_{PEER_NETWORK}"
        for name in (*self.replicas, *self.sidecars):
            container = await self.engine.inspect(await self.container(name))
            if container["State"]["Paused"]:
                await self.act(name, "unpause")
            if name in self.replicas and network not in container["NetworkSettings"]["Networks"]:
                await self.engine.connect(network, container["Id"], [name, peer_alias(name)])
            await self.act(name, "start")
        await self.settled()
        for name in self.services:
            await self.act(name, "start")
        await self.require_healthy_services()

    async def _wait_until_healthy(self, name: str) -> None:
        await self.wait_for(
            f"{name} is not healthy; see `docker compose logs {name}`, or raise --recovery-timeout",
            partial(self._is_healthy, name),
        )

    async def _is_healthy(self, name: str) -> bool:
        state = (await self.engine.inspect(await self.container(name)))["State"]
        if name in self.services and state["Status"] == "exited" and state["ExitCode"] == 0:
            # It was a job that has finished meanwhile, and must not run again.
            self.services = [service for service in self.services if service != name]
            return True
        health = state.get("Health") or {"Status": "healthy"}
        return bool(state["Status"] == "running" and health["Status"] == "healthy")
