"""Clusters of real replicas, each replica on a machine of its own, and what an operator does to them."""

import asyncio
import contextlib
import shutil
import time
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from chaos.commands import run
from chaos.consistency.history import commits_of_workload
from chaos.consistency.replica_log import read_log
from chaos.harness.api_client import FAILURES, ApiClient
from chaos.harness.kuma import RAFTMESH, launch_control_plane
from chaos.harness.machines import Machine
from chaos.harness.namespaces import RAFT_PORT
from chaos.trials import DEADLINE_S, RigFailed, merged, path_of
from chaos.waiting import eventually
from cp.auth.token_claims import user_claims
from cp.auth.tokens import new_key, public_pem, sign
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME
from raftmesh.demo.launcher import THIS_BUILD, replica_process
from raftmesh_api.headers import REQUEST_ID_HEADER
from raftmesh_api.transport.responses import ApiResponse
from raftstore.net.certificates import create_ca, issue
from raftstore.types import Commit

API_PORT, PROXY_PORT, KDS_PORT, DIAGNOSTICS_PORT = 5681, 5678, 5685, 5680
START_S = 180.0
POLL_S = 0.25
_TOKEN_S = 400 * 86_400  # before and after now, for replicas whose clock is off


class Replica(Machine):
    """settings: its configuration file, which is written at each start."""

    settings: dict[str, Any]
    client: ApiClient
    implementation = RAFTMESH  # or a version of Kuma; see kuma.py

    @property
    def url(self) -> str:
        return f"http://{self.host}:{API_PORT}"

    @property
    def data_dir(self) -> Path:
        return self.directory / "data"

    async def start(self, *, wait: bool = True) -> None:
        """Start it; with `wait`, until it is ready. Raises RigFailed."""
        if self.implementation == RAFTMESH:
            path = self.directory / "config.yaml"
            self.process = replica_process(
                self.name, self.settings, path, log_path=self.process.log_path, program=self.command()
            )
            await self._start_process()
        else:
            await launch_control_plane(self, self.implementation, self.settings, self.data_dir)
        if wait:
            await self.ready()

    async def ready(self) -> None:
        """Wait until it is ready. Raises RigFailed, at once if it has ended."""

        async def is_ready() -> bool:
            if not self.process.running:
                raise RigFailed(f"{self.name} has ended:\n{self.process.log_tail()}")
            # Kuma's API has no readiness check.
            answer = await self.ask("GET", "/ready" if self.implementation == RAFTMESH else "/")
            return answer is not None and answer.status == 200

        await eventually(is_ready, f"{self.name} is ready", START_S, poll_s=POLL_S)

    async def ask(
        self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None
    ) -> ApiResponse | None:
        """The response of its API to the administrator; None if there is none."""
        with contextlib.suppress(*FAILURES):
            return await self.client.ask(method, self.url + path, body=body, headers=headers)
        return None

    async def status(self, path: str = "/cluster") -> dict[str, Any]:
        """Return a status document of its API, which is empty if the replica does not serve it."""
        answer = await self.ask("GET", path)
        return dict(answer.body) if answer is not None and answer.status == 200 else {}


class Cluster:
    """The replicas of a zone, of Global, or of a standalone control plane.

    issuer: the cluster that signs the tokens of its proxies, and at which its meshes are written: itself, or Global.
    """

    def __init__(
        self, name: str, replicas: Sequence[Replica], directory: Path, settings: Mapping[str, Any]
    ) -> None:
        self.name, self.replicas, self.issuer = name, list(replicas), self
        self.network = replicas[0].network
        self.ca_path = directory / "ca" / "ca.pem"  # of the ports for proxies and zones, in all clusters
        self._peers_dir = directory / f"{name}-peers"
        key = new_key()
        claims = user_claims("operator", ["mesh-system:admin"])
        self.token = sign(key, "rig", claims, int(time.time()) - _TOKEN_S, 2 * _TOKEN_S)
        self.headers = {"Authorization": f"Bearer {self.token}"}
        self.client = ApiClient(headers=self.headers, timeout_s=30.0)
        self._issue_for_peers()
        for replica in replicas:
            issue(self.ca_path.parent, replica.name, [replica.address, replica.network.client_address])
            replica.settings = merged(self._settings(replica, public_pem(key)), settings)
            replica.client = self.client

    @property
    def implementation(self) -> str:
        return self.replicas[0].implementation

    def _settings(self, replica: Replica, public_key: str) -> dict[str, Any]:
        files = self.ca_path.parent / replica.name
        raft: dict[str, Any] = {"nodeId": replica.name, "dataDir": str(replica.data_dir)}
        if others := [each for each in self.replicas if each is not replica]:
            peers = [f"{each.name}={each.host}:{RAFT_PORT}" for each in others]
            raft |= {
                "listen": f"{replica.host}:{RAFT_PORT}",
                "peers": peers,
                "tlsDir": str(self._peers_dir),
            }
            raft["electionTimeout"] = "1500ms"  # the machines share a few cores
        everywhere = "::" if self.network.is_ipv6_only else "0.0.0.0"
        return {
            "general": {"tlsCertFile": f"{files}.pem", "tlsKeyFile": f"{files}.key"},
            "raft": raft,
            "apiServer": {
                "http": {"interface": everywhere},
                "authn": {"tokens": {"validator": {"publicKeys": [{"kid": "rig", "key": public_key}]}}},
            },
            "diagnostics": {"interface": everywhere},
        }

    def _issue_for_peers(self) -> None:
        shutil.rmtree(self._peers_dir, ignore_errors=True)
        create_ca(self._peers_dir)
        for replica in self.replicas:
            issue(self._peers_dir, replica.name, [replica.address])

    async def start(self) -> None:
        """Start the replicas that do not run, and wait until all are ready. Raises RigFailed."""
        await asyncio.gather(*(each.start() for each in self.replicas if not each.process.running))

    async def kill(self) -> None:
        await asyncio.gather(*(each.kill() for each in self.replicas))

    async def leader(self) -> Replica:
        """The leader, once one has a quorum. Raises RigFailed."""

        async def found() -> Replica | None:
            for replica in self.replicas:
                status = await replica.status() if replica.process.running else {}
                if status and status["role"] == "leader" and status["hasQuorum"]:
                    return replica
            return None

        return await eventually(found, f"{self.name} has a leader", poll_s=POLL_S)

    async def followers(self) -> list[Replica]:
        return self.others(await self.leader())

    def others(self, than: Replica) -> list[Replica]:
        return [replica for replica in self.replicas if replica is not than]

    @property
    def urls(self) -> dict[str, str]:
        """The base URL of each replica's API, by its name."""
        return {replica.name: replica.url for replica in self.replicas}

    async def settled(self) -> None:
        """Wait until every replica accepts writes. Raises RigFailed."""

        async def are_writable() -> bool:
            statuses = [await replica.status("/ready") for replica in self.replicas]
            return all(status.get("writable") for status in statuses)

        await eventually(are_writable, f"all replicas of {self.name} accept writes", START_S, poll_s=POLL_S)

    async def logs(self, after: int, upto: int) -> dict[str, list[Commit]]:
        """Return the commits of chaos/consistency in a range of indexes, from each replica that still has them."""
        logs = {replica.name: await read_log(replica.directory, after, upto) for replica in self.replicas}
        return {name: commits_of_workload(log) for name, log in logs.items() if log is not None}

    async def ask(
        self, method: str, path: str, body: Any = None, within_s: float = DEADLINE_S
    ) -> ApiResponse:
        """The first response of a running replica that is no error of the server. A write is applied once."""
        headers = {REQUEST_ID_HEADER: uuid.uuid4().hex}

        async def answered() -> ApiResponse | None:
            for replica in self.replicas:
                answer = await replica.ask(method, path, body, headers) if replica.process.running else None
                if answer is not None and answer.status < 500 and answer.status != 429:
                    return answer
            return None

        return await eventually(answered, f"{self.name} answers {method} {path}", within_s, poll_s=POLL_S)

    async def call(self, method: str, path: str, body: Any = None) -> Any:
        """The body of that response. Raises RigFailed."""
        answer = await self.ask(method, path, body)
        if answer.status >= 300:
            raise RigFailed(f"{method} {path}: {answer.status} {answer.body}")
        return answer.body

    async def put(self, *documents: Mapping[str, Any]) -> None:
        """Write resources. Raises RigFailed."""
        for document in documents:
            await self.call("PUT", path_of(document), document)

    async def names(self, path: str) -> set[str]:
        """The names in a list of the API, such as "/meshes/default/dataplanes"."""
        return {item["name"] for item in (await self.call("GET", f"{path}?size=1000"))["items"]}

    async def delete(self, kind: str, name: str) -> None:
        """Delete a global resource, or one of the mesh `default`. Raises RigFailed."""
        mesh = "default" if KINDS[kind].scope == "mesh" else ""
        await self.call("DELETE", path_of({"type": kind, "mesh": mesh, "name": name}))

    async def documents(self, kind: str) -> list[dict[str, Any]]:
        """Return the resources of a kind in all meshes; none if the control plane lacks the kind."""
        paths = [f"/{KINDS[kind].path}"]
        if KINDS[kind].scope == "mesh" and self.implementation != RAFTMESH:
            # Kuma 3.0 lists only by mesh.
            paths = [f"/meshes/{mesh}/{KINDS[kind].path}" for mesh in await self.names("/meshes")]
        pages = [await self.ask("GET", f"{path}?size=1000") for path in paths]
        return [item for page in pages if page.status != 404 for item in page.body["items"]]

    async def display_names(self, kind: str) -> set[str]:
        """Return the names under which the resources of a kind were written, here or in another cluster."""
        return {
            (item.get("labels") or {}).get(DISPLAY_NAME, item["name"]) for item in await self.documents(kind)
        }

    async def until_has(self, kind: str, *names: str) -> None:
        """Wait until there are resources with all these display names. Raises RigFailed."""

        async def has() -> bool:
            return set(names) <= await self.display_names(kind)

        await eventually(has, f"{self.name} has {kind} {', '.join(names)}", START_S, poll_s=POLL_S)

    async def until_lacks(self, kind: str, *names: str) -> None:
        """Wait until no resource has any of these display names. Raises RigFailed."""

        async def lacks() -> bool:
            return set(names).isdisjoint(await self.display_names(kind))

        await eventually(lacks, f"{self.name} lacks {kind} {', '.join(names)}", START_S, poll_s=POLL_S)

    async def raftmesh(self, *arguments: str, check: bool = True, at: Replica | None = None) -> str:
        """The output of `raftmesh ARGUMENTS` as the administrator. Raises CommandFailed, if `check`."""
        replica = at or next(each for each in self.replicas if each.process.running)
        environ = {"RAFTMESH_CP_ADDRESS": replica.url, "RAFTMESH_CP_TOKEN": self.token}
        return (await run(*THIS_BUILD, *arguments, environ=environ, check=check, timeout_s=START_S)).strip()

    async def backup(self) -> Path:
        path = self._peers_dir.with_name(f"{self.name}-{time.monotonic_ns()}.backup")
        await self.raftmesh("backup", "-o", str(path))
        return path

    def snapshot_disks(self) -> Path:
        """Copy the data directories of all replicas, which must not be running."""
        path = self._peers_dir.with_name(f"{self.name}-{time.monotonic_ns()}.disks")
        for number, replica in enumerate(self.replicas):
            shutil.copytree(replica.data_dir, path / str(number), ignore=shutil.ignore_patterns("*.sock"))
        return path

    async def revert_disks(self, snapshots: Path) -> None:
        """Kill all replicas, and replace their data with a result of `snapshot_disks`. `start` starts them."""
        await self.kill()
        for number, replica in enumerate(self.replicas):
            shutil.rmtree(replica.data_dir, ignore_errors=True)
            shutil.copytree(snapshots / str(number), replica.data_dir)

    async def restore(self, backup: Path | None) -> None:
        """Kill all replicas, and replace their data with the backup, or with nothing. `start` starts them."""
        await self.kill()
        self._issue_for_peers()
        voters = [f"--voter={each.name}" for each in self.replicas]
        options = [*voters, f"--tls-dir={self._peers_dir}"] if len(voters) > 1 else []
        for each in self.replicas:
            shutil.rmtree(each.data_dir)
            if backup is not None:
                where = (f"--data-dir={each.data_dir}", f"--node-id={each.name}")
                await run(*each.command("restore", str(backup), *where, *options))
