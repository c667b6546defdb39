"""The demo mesh on this machine: three replicas, `web` that calls two instances of `backend`, and their proxies."""

import asyncio
import errno
import os
import shutil
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

import yaml

from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, ZONE_PORTS, Cluster, Replica
from raftmesh.demo.processes import Process, python, stop_all
from raftmesh.demo.proxies import MESH, Service, make_service, mesh_service

# Marks a directory that a demo has created, and that the next one may replace.
MARKER = ".raftmesh-demo"


class UpError(Exception):
    """The mesh cannot be started; the message says what to change."""


def fixed_ports(count: int, replicas: Sequence[Sequence[int]]) -> list[int]:
    """Return fixed ports for the demo. Raises UpError if one is in use.

    The first replica gets its well-known ports, and each further one gets ports 1,000 higher. The rest start at 10000.

    Args:
        replicas: The well-known ports of each replica.
    """
    known = [port + 1000 * n for n, well_known in enumerate(replicas) for port in well_known]
    ports = (known + [10_000 + n for n in range(count)])[:count]
    for port in ports:
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, port))
            except OSError:
                raise UpError(
                    f"port {port}: is in use; stop the process that uses it, or run with --ports auto"
                ) from None
    return ports


def make_directory(directory: Path) -> None:
    """Create an empty private directory for a demo mesh. Raises UpError."""
    try:
        if directory.exists():
            shutil.rmtree(directory)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)  # it contains the private key of a CA
        if directory.lstat().st_uid != os.geteuid() or directory.stat().st_uid != os.geteuid():
            raise PermissionError(errno.EACCES, "it belongs to another user", str(directory))
        (directory / MARKER).touch()
        (directory / "logs").mkdir(exist_ok=True)
    except OSError as error:
        raise UpError(
            f"{directory}: cannot be replaced ({error.strerror}: {error.filename}); "
            "remove it as the user who created it, or use another one with --dir"
        ) from None


async def run_mesh_command(replica: Replica, *arguments: str, is_quiet: bool = False) -> None:
    """Run a subcommand of `raftmesh mesh` against a replica, and show its output unless `is_quiet`. Raises UpError."""
    command = python("raftmesh.cli", "mesh", *arguments, "--mesh", MESH, "--cp-address", replica.api)
    output = subprocess.DEVNULL if is_quiet else None
    process = await asyncio.create_subprocess_exec(*command, stdout=output, stderr=subprocess.PIPE)
    _, errors = await process.communicate()
    if process.returncode:
        raise UpError(f"`raftmesh mesh {arguments[0]}` failed: {errors.decode().strip()}")


class LocalMesh:
    """The single-zone demo mesh. It creates the files and process objects, and the caller starts the processes."""

    def __init__(self, directory: Path, *, ports: Sequence[int]) -> None:
        make_directory(directory)
        self.directory = directory
        free = iter(ports)
        self.cluster = Cluster(directory, [f"replica-{n + 1}" for n in range(3)], free)
        self.ca_path = self.cluster.ca_path
        self.replicas = self.cluster.replicas
        outbound = next(free)
        self.services = [
            make_service(directory, self.cluster, name, service, version, (next(free), next(free)), to)
            for name, service, version, to in (
                ("backend-1", "backend", "v1", None),
                ("backend-2", "backend", "v2", None),
                ("web", "web", "v1", outbound),
            )
        ]
        self.url = f"http://{HOST}:{self.services[-1].inbound}/"

    PORTS = 3 * len(ZONE_PORTS) + 3 * 2 + 1

    def running_replicas(self) -> list[Replica]:
        return self.cluster.running_replicas()

    def processes(self) -> list[Process]:
        """Return all processes in start order."""
        return [replica.process for replica in self.replicas] + self._of_services()

    def _of_services(self) -> list[Process]:
        return [process for service in self.services for process in (service.process, service.proxy)]

    async def initialize(self) -> None:
        """Create the README's mesh, in which `web` also accepts clients without a proxy. Raises UpError."""
        replica = self.running_replicas()[0]
        await run_mesh_command(replica, "init", "--allow-all", "--wait", "1m")
        # The command would point out that `web` has no proxy, which only starts later.
        await run_mesh_command(replica, "tls", "permissive", "web", is_quiet=True)

    async def declare_services(self, api: Api) -> None:
        """Create the MeshServices of `backend` and of each of its versions, and save them in services.yaml."""
        versions = [
            mesh_service(f"backend-{version}", app="backend", version=version) for version in ("v1", "v2")
        ]
        documents = [mesh_service("backend", app="backend"), *versions]
        (self.directory / "services.yaml").write_text(yaml.safe_dump_all(documents, sort_keys=False))
        await api.apply(self.running_replicas()[0].api, MESH, documents)

    async def start_service(self, service: Service, api: Api) -> None:
        """Start a service and its proxy, with a token for that proxy."""
        await service.start(self.running_replicas()[0], api)

    async def stop(self) -> None:
        """Stop the proxies before the replicas, to which they report that they drain."""
        await stop_all(self._of_services())
        await stop_all(replica.process for replica in self.replicas)
