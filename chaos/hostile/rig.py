"""Real replicas with default security settings, in a network namespace of their own.

The namespace has two addresses of the replicas' machine. A connection to HOST comes from PEER, and one to SIDE_DOOR
from SIDE_DOOR_PEER, so that a peer is on another machine as far as a replica can tell.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc.aio

from chaos.commands import run
from chaos.trials import RigFailed, merged, path_of, until
from cp.auth.tokens import new_key, public_pem, sign, user_claims
from cp.net.api_client import FAILURES, ApiClient
from dp.ports import free_ports
from raftmesh.api.transport.responses import ApiResponse
from raftmesh.demo.launcher import THIS_BUILD, replica_process
from raftmesh.demo.processes import Process, python
from raftstore.net.certificates import create_ca, issue

HOST, PEER = "10.77.0.1", "10.77.0.66"
SIDE_DOOR, SIDE_DOOR_PEER = "10.77.0.2", "10.77.0.99"
# Before a command: it ends when its parent is killed.
WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")
PORTS = ("http", "https", "proxies", "zones", "diagnostics", "monitoring")


async def add_addresses() -> None:
    """Give an isolated test the addresses of the replicas and of their peers."""
    for address, source in ((HOST, PEER), (SIDE_DOOR, SIDE_DOOR_PEER)):
        for own in (address, source):
            await run("ip", "address", "add", f"{own}/32", "dev", "lo")
        await run("ip", "route", "replace", "local", address, "dev", "lo", "src", source, "table", "local")


@dataclass(frozen=True, slots=True)
class Replica:
    """One running replica. ports: by the names of PORTS. ca_path: verifies all its ports, at all its addresses."""

    process: Process
    ports: Mapping[str, int]
    ca_path: Path
    admin_token: str
    client: ApiClient

    async def ask(
        self, method: str, path: str, body: Any = None, *, token: str | None = None, host: str = HOST
    ) -> ApiResponse:
        """The response of the API. token: the administrator's by default, none if it is ""."""
        token = self.admin_token if token is None else token
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        url = f"http://{host}:{self.ports['http']}{path}"
        return await self.client.ask(method, url, body=body, headers=headers)

    async def call(self, method: str, path: str, body: Any = None) -> Any:
        """The body of the response to the administrator. Raises RigFailed unless the request succeeds."""
        answer = await self.ask(method, path, body)
        if answer.status >= 300:
            raise RigFailed(f"{method} {path}: {answer.status} {answer.body}")
        return answer.body

    async def put(self, *documents: Mapping[str, Any]) -> None:
        """Write resources as the administrator. Raises RigFailed."""
        for document in documents:
            await self.call("PUT", path_of(document), document)

    async def command(self, *arguments: str) -> str:
        """The output of `raftmesh ARGUMENTS` as the administrator. Raises CommandFailed."""
        address = f"http://127.0.0.1:{self.ports['http']}"
        environ = {"RAFTMESH_CP_ADDRESS": address, "RAFTMESH_CP_TOKEN": self.admin_token}
        return (await run(*python("raftmesh.cli", *arguments), environ=environ)).strip()

    def channel(self, port: str, host: str = HOST, **options: Any) -> grpc.aio.Channel:
        """A gRPC channel with a connection of its own, to the port "proxies" or "zones"."""
        credentials = grpc.ssl_channel_credentials(self.ca_path.read_bytes())
        own = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        return grpc.aio.secure_channel(f"{host}:{self.ports[port]}", credentials, own, **options)

    def peak_memory_bytes(self) -> int:
        """The most resident memory that the replica has had."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) << 10

    async def is_ready(self) -> bool:
        """Whether it serves. Raises RigFailed if it has ended."""
        if not self.process.running:
            raise RigFailed(f"{self.process.name} has ended:\n{self.process.log_tail()}")
        try:
            return (await self.ask("GET", "/ready")).status == 200
        except FAILURES:
            return False


@dataclass(slots=True)
class Rig:
    """What an attack gets. build: a broken build's name, or "". effort: multiplies the number of examples."""

    directory: Path
    build: str = ""
    seed: int = 0
    effort: int = 1
    _key: bytes = field(default_factory=new_key)

    @contextlib.asynccontextmanager
    async def replica(
        self, name: str, settings: Mapping[str, Any] | None = None, *, is_broken: bool = True
    ) -> AsyncIterator[Replica]:
        """A cluster of one replica, until the block ends. is_broken: whether it runs the rig's build."""
        certificates = self.directory / "ca"
        if not certificates.exists():
            create_ca(certificates)
        issue(certificates, name, [HOST, SIDE_DOOR, "127.0.0.1"])
        ports = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
        path = self.directory / f"{name}.yaml"
        settings = merged(self._settings(name, ports), settings or {})
        program = (
            python("chaos.hostile.broken_builds", self.build) if self.build and is_broken else THIS_BUILD
        )
        process = replica_process(name, settings, path, program=[*WITH_PARENT, *program])
        claims = user_claims("operator", ["mesh-system:admin"])
        token = sign(self._key, "rig", claims, int(time.time()), 86_400)
        await process.start()
        try:
            async with ApiClient() as client:
                replica = Replica(process, ports, certificates / "ca.pem", token, client)
                await until(f"{name} is ready", replica.is_ready)
                yield replica
        finally:
            await process.kill()

    def _settings(self, name: str, ports: Mapping[str, int]) -> dict[str, Any]:
        files = self.directory / "ca" / name
        keys = [{"kid": "rig", "key": public_pem(self._key)}]
        return {
            "general": {"tlsCertFile": f"{files}.pem", "tlsKeyFile": f"{files}.key"},
            "raft": {"nodeId": name, "dataDir": str(self.directory / name)},
            "apiServer": {
                "http": {"interface": "0.0.0.0", "port": ports["http"]},
                "https": {"port": ports["https"]},
                "authn": {"tokens": {"validator": {"publicKeys": keys}}},
            },
            "defaults": {"meshServicesMode": "Disabled"},
            "dpServer": {"port": ports["proxies"]},
            "multizone": {"global": {"kds": {"grpcPort": ports["zones"]}}},
            "diagnostics": {"serverPort": ports["diagnostics"]},
            "monitoringAssignmentServer": {"port": ports["monitoring"]},
        }
