"""The replicas of a compose project, controlled through the Docker Engine's API and their own API.

Replicas are the services whose name begins with `cp-`. On the host they are reached through their published
ports, in a container of the project by name.
"""

import contextlib
import inspect
from types import ModuleType
from typing import Any

from chaos.consistency import replica_log
from chaos.consistency.history import Stalled, commits_of_workload
from chaos.harness.api_client import FAILURES, ApiClient
from chaos.waiting import eventually, timeout_as
from raftmesh.compose.docker_api import Engine, EngineError
from raftmesh.compose.faults import PROJECT, SERVICE, Cluster
from raftstore.types import Commit

DATA_DIR = "/var/lib/raftmesh"
API_PORT, API_TLS_PORT = "5681", "5682"
PEERS = "peers"  # the network between replicas; clients use another one
WEB, WEB_PORT = "web", "10000"
SETTLE_S = 120.0
POLL_S = 0.2
SMALL_BYTES_MAX = 1 << 30


class NothingToTest(Exception):
    """There is no cluster; the message explains how to start one."""


def python_command(module: ModuleType) -> list[str]:
    """The command that runs a module of `chaos` in the image, which has only the product."""
    return ["python", "-c", inspect.getsource(module)]


class Containers(Cluster):
    """The replicas of one compose project; implements Rig (chaos/consistency/trial.py)."""

    def __init__(self, engine: Engine, project: str, by_name: bool) -> None:
        super().__init__(engine, project, PEERS)
        self.by_name = by_name
        self.headers: dict[str, str] = {}
        self.api = ApiClient(timeout_s=2.0)

    @property
    def urls(self) -> dict[str, str]:
        return self.replicas

    async def find(self) -> None:
        """Find the replicas. Raises NothingToTest."""
        for each in await self.engine.containers([f"{PROJECT}={self.project}"]):
            service = each["Labels"].get(SERVICE, "")
            if service.startswith("cp-") and each["State"] == "running":
                self.replicas[service] = await self._url(each["Id"], service)
        self.replicas = dict(sorted(self.replicas.items()))
        if not self.replicas:
            remedy = "docker compose -f compose/cluster-3.yml up --build -d"
            raise NothingToTest(f"no replica runs in the project {self.project!r}; start them with: {remedy}")

    async def _url(self, container: str, service: str, port: str = API_PORT) -> str:
        if self.by_name and port == API_PORT:  # the token crosses a network; SSL_CERT_FILE names the CA
            return f"https://{service}:{API_TLS_PORT}"
        if self.by_name:
            return f"http://{service}:{port}"
        found = await self.engine.inspect(container)
        (wanted,) = found["HostConfig"]["PortBindings"][f"{port}/tcp"]
        if wanted["HostPort"] in ("", "0"):
            raise NothingToTest(f"{service} gets a different port at each start; use --profile chaos")
        return f"http://127.0.0.1:{wanted['HostPort']}"

    async def traffic_url(self) -> str | None:
        """The URL of the service `web` through its Envoy; None if the topology has no services."""
        found = await self.engine.containers([f"{PROJECT}={self.project}", f"{SERVICE}={WEB}"])
        return await self._url(found[0]["Id"], WEB, WEB_PORT) if found else None

    async def voters(self) -> list[str]:
        return [name for name, role in (await self._roles()).items() if role != "observer"]

    async def observers(self) -> list[str]:
        return [name for name, role in (await self._roles()).items() if role == "observer"]

    async def _roles(self) -> dict[str, str]:
        """The role of each replica according to the leader."""
        status = await self.status(await self.leader())
        return {each["id"]: each["role"] for each in (status or {}).get("members", [])}

    async def small_volumes(self) -> bool:
        """Whether the volumes of the voters are small, so that filling them does not fill the disk of the host."""
        command = ["df", "--output=avail", "-B1", DATA_DIR]
        free = [await self.engine.run(await self.container(name), command) for name in await self.voters()]
        return all(int(each.split()[-1]) <= SMALL_BYTES_MAX for each in free)

    # --- Rig --------------------------------------------------------------------------------------

    async def status(self, name: str, path: str = "/cluster") -> dict[str, Any] | None:
        """The status of a replica; None if it does not answer."""
        try:
            answer = await self.api.ask("GET", self.replicas[name] + path, headers=self.headers)
        except FAILURES:
            return None
        return dict(answer.body) if answer.status == 200 else None

    async def leader(self) -> str:
        """The leader, if it has a quorum. Raises Stalled."""

        async def with_quorum() -> str | None:
            for name in self.replicas:
                status = await self.status(name)
                if status and status["role"] == "leader" and status["hasQuorum"]:
                    return name
            return None

        with timeout_as(Stalled):
            return await eventually(with_quorum, "there is a leader", SETTLE_S, poll_s=POLL_S)

    async def settled(self) -> None:
        """Wait until every replica accepts writes and has the default mesh. Raises Stalled."""

        async def all_are_ready() -> bool:
            for name in self.replicas:
                ready = await self.status(name, "/ready")
                if not (ready and ready["writable"]):
                    return False
                if not self.headers:
                    await self._sign_in(name)
                if not await self.status(name, "/meshes/default"):
                    return False
            return True

        with timeout_as(Stalled):
            await eventually(all_are_ready, "all replicas are ready", SETTLE_S, poll_s=POLL_S)

    async def _sign_in(self, name: str) -> None:
        """Get a token in a replica's container, where the command line is the administrator."""
        command = ["raftmesh", "generate", "user-token", "--name", "chaos", "--group", "mesh-system:admin"]
        with contextlib.suppress(EngineError):  # the signing key does not exist yet
            token = await self.engine.run(await self.container(name), [*command, "--valid-for", "24h"])
            self.headers = {"Authorization": f"Bearer {token.strip()}"}

    async def logs(self, after: int, upto: int) -> dict[str, list[Commit]]:
        command = [*python_command(replica_log), "--after", str(after), "--upto", str(upto)]
        found = {}
        for name in self.replicas:
            try:
                text = await self.engine.run(await self.container(name), command)
            except EngineError:
                continue  # compacted at this replica; another one has it
            found[name] = commits_of_workload(replica_log.from_lines(text.splitlines()))
        return found
