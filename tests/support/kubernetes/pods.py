"""A running pod, and requests from inside it."""

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp
import dns.message
import dns.rdatatype
from aiohttp.abc import AbstractResolver, ResolveResult

from chaos.harness.namespaces import entered
from chaos.trials import RigFailed
from raftmesh_base.json_types import Json

NO_RESPONSE = 0
"""The status of a request whose name was not resolved, whose connection failed, or that timed out."""
REQUEST_S = 10.0


@dataclass(frozen=True)
class Pod:
    """A ready pod. pids: by the name of each running container, its first process as the test sees it.

    headers: what its clients add to each request.
    """

    name: str
    address: str
    pids: Mapping[str, int]
    headers: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, listed: Json) -> Pod:
        """The pod as the API server lists it. Raises RigFailed if a container has ended meanwhile."""
        status = listed["status"]
        containers = (*status.get("initContainerStatuses", ()), *status["containerStatuses"])
        pids = {each["name"]: _pid(each["containerID"]) for each in containers if "running" in each["state"]}
        return cls(listed["metadata"]["name"], status["podIP"], pids)

    @property
    def network(self) -> str:
        """The file of its network namespace."""
        return f"/proc/{min(self.pids.values())}/ns/net"

    def root(self, container: str) -> Path:
        """The root directory of a container."""
        return Path(f"/proc/{self.pids[container]}/root")

    def kill(self) -> None:
        """kill -9 for its containers, as if their node had failed."""
        for pid in self.pids.values():
            os.kill(pid, signal.SIGKILL)

    def session(self, *, keep_alive: bool = True) -> aiohttp.ClientSession:
        """A client that resolves names and connects as the pod's application does. It never retries."""
        session = session_in(self.network, self._resolver(), keep_alive=keep_alive)
        session.headers.update(self.headers)
        return session

    async def resolve(self, name: str) -> str:
        """Return the address that the pod's application gets for a name. Raises OSError."""
        (result,) = await self._resolver().resolve(name)
        return result["host"]

    def _resolver(self) -> _Resolver:
        resolv_conf = (self.root(next(iter(self.pids))) / "etc/resolv.conf").read_text()
        return _Resolver(self.network, resolv_conf)

    async def request(self, url: str, headers: Mapping[str, str] | None = None) -> tuple[int, str]:
        """GET on a new connection: the status and the body, or NO_RESPONSE and the error."""
        async with self.session() as session:
            return await get(session, url, headers)


def is_ready(listed: Json) -> bool:
    """Whether a pod is ready, and is not being deleted."""
    conditions = listed["status"].get("conditions", ())
    return "deletionTimestamp" not in listed["metadata"] and any(
        each["type"] == "Ready" and each["status"] == "True" for each in conditions
    )


def session_in(
    network: str, resolver: AbstractResolver | None = None, *, keep_alive: bool = True, **options: Any
) -> aiohttp.ClientSession:
    """A client without retries in the network namespace of that file. options: of its connector."""
    connector = aiohttp.TCPConnector(
        socket_factory=lambda address: _socket_in(network, address[1]),
        resolver=resolver,
        force_close=not keep_alive,
        **options,
    )
    session = aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout(total=REQUEST_S))
    session._retry_connection = False  # it would repeat a GET whose kept connection is closed
    return session


async def get(
    session: aiohttp.ClientSession, url: str, headers: Mapping[str, str] | None = None, method: str = "GET"
) -> tuple[int, str]:
    """The status and the body, or NO_RESPONSE and the error."""
    try:
        async with session.request(method, url, headers=headers) as response:
            return response.status, await response.text()
    except (aiohttp.ClientError, OSError) as error:
        return NO_RESPONSE, repr(error)


class _Resolver(AbstractResolver):
    """Asks the name server of a resolv.conf, with its search domains."""

    def __init__(self, network: str, resolv_conf: str) -> None:
        lines = {key: values for key, *values in map(str.split, filter(None, resolv_conf.splitlines()))}
        self._network, self._server, self._search = network, lines["nameserver"][0], lines.get("search", [])

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        loop = asyncio.get_running_loop()
        with _socket_in(self._network, socket.SOCK_DGRAM) as asking:
            asking.connect((self._server, 53))
            for name in (*(f"{host}.{domain}" for domain in self._search), host):
                await loop.sock_sendall(asking, dns.message.make_query(name, "A").to_wire())
                answer = dns.message.from_wire(await loop.sock_recv(asking, 4096)).answer
                if found := [
                    each for records in answer if records.rdtype == dns.rdatatype.A for each in records
                ]:
                    address = found[0].to_text()
                    return [
                        {"hostname": host, "host": address, "port": port, "family": 2, "proto": 0, "flags": 0}
                    ]
        raise OSError(f"{host} has no address")

    async def close(self) -> None:
        pass


def _socket_in(network: str, kind: int) -> socket.socket:
    with entered(network):
        made = socket.socket(type=kind)
    made.setblocking(False)
    return made


def _pid(container_id: str) -> int:
    """The first process of a container."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            is_inside = container_id.removeprefix("containerd://") in (process / "cgroup").read_text()
            if is_inside and "\t1\nNSpgid:" in (process / "status").read_text():
                return int(process.name)
    raise RigFailed(f"the container {container_id} has no process")
