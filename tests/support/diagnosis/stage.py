"""Two zones of real Envoys under Global, in which many outages are staged side by side.

The control planes are workers in this process. The caller must be in a network namespace of its own, because each
instance gets a loopback address, and the same ports as all others. Each outage has services of its own; most are called
by `web`, of which each mesh of each zone has one.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import grpclib.server
from aiohttp import web
from google.protobuf.wrappers_pb2 import StringValue
from grpclib.const import Cardinality, Handler, Status
from grpclib.exceptions import GRPCError

from dp.options import Options
from dp.ports import free_port
from dp.proxyless import runner
from mesh.registry import KINDS
from mesh.resource import PROXYLESS
from raftmesh.demo.scenario import until
from tests.support.identity.harness import command
from tests.support.policies.harness import HOST, App, Seen, serving
from tests.support.protocols import clients
from tests.support.protocols.applications import GRPC_METHOD
from tests.support.protocols.protocol import Protocol
from tests.support.proxyless.harness import application
from tests.support.zones.documents import IDENTITY, MTLS
from tests.support.zones.harness import OWN, GlobalControlPlane, Zone

Json = dict[str, Any]
WEST, EAST = "west", "east"
SERVICE, WORKLOAD = "kuma.io/service", "kuma.io/workload"
INBOUND_PORT, APPLICATION_PORT = 8080, 8081
CALLS_PER_S = 2
PATIENCE_S = 30.0
START_S = 180.0
_EXCLUSIVE = {"meshServices": {"mode": "Exclusive"}}
MESHES: Mapping[str, Json] = {
    "default": {"mtls": MTLS, **_EXCLUSIVE},
    "tags": {"mtls": MTLS, "meshServices": {"mode": "Disabled"}},
    "locked": {"mtls": MTLS, **_EXCLUSIVE},
    "identity": _EXCLUSIVE,
    "grpc": {"mtls": MTLS, "labels": {PROXYLESS: "true"}, **_EXCLUSIVE},
}


class Expected(NamedTuple):
    """A problem. service: that it belongs to; "" for none. says: a part of its message or remedy.

    change: "ACTION NAME" of the change that began it; "" if there must be none. instances: None if they do not matter.
    may_name: a change that may be named instead of none, if it arrives from another zone in time.
    """

    code: str
    service: str
    says: str = ""
    change: str = ""
    instances: tuple[str, ...] | None = None
    severity: str = "error"
    zone: str = WEST
    may_name: str = ""


@dataclass
class Instance:
    """An application and its proxy. status, delay_s: of its responses. before: decides the status instead.

    stalls: its responses begin, and then pause for longer than most clients wait.
    """

    name: str
    address: str
    document: Json = field(default_factory=dict)
    server: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack)
    status: int = 200
    health: int = 200
    delay_s: float = 0.0
    stalls: bool = False
    before: Callable[[], Awaitable[bool]] | None = None

    async def listen(self, protocol: Protocol = Protocol.HTTP, address: str = "") -> None:
        """Start the application, by default where its proxy expects it."""
        await self.server.aclose()
        address = address or self.address
        if protocol is Protocol.HTTP:
            app = App(self.name, APPLICATION_PORT, address, answer=self._respond)
            await self.server.enter_async_context(serving(app))
        elif protocol is Protocol.GRPC:
            server = grpclib.server.Server([self])
            await server.start(address, APPLICATION_PORT)
            self.server.callback(server.close)
        else:
            self.server.callback((await asyncio.start_server(self._lines, address, APPLICATION_PORT)).close)

    async def _respond(self, seen: Seen) -> web.Response:
        if seen.path == "/health":
            return web.Response(status=self.health)
        await asyncio.sleep(self.delay_s)
        if self.stalls:
            return web.Response(body=self._beginning())
        return web.Response(status=self.status if self.before is None or await self.before() else 500)

    async def _beginning(self) -> AsyncIterator[bytes]:
        yield b"["
        await asyncio.sleep(2)

    async def _lines(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if await reader.readline() and self.status == 200:
                await asyncio.sleep(self.delay_s)
                writer.write(f"200 {self.name}\n".encode())

    async def _talk(self, stream: grpclib.server.Stream[StringValue, StringValue]) -> None:
        await stream.send_initial_metadata()
        async for message in stream:
            await stream.send_message(message)
        if self.status != 200:
            raise GRPCError(Status.INTERNAL)

    def __mapping__(self) -> dict[str, Handler]:
        return {GRPC_METHOD: Handler(self._talk, Cardinality.STREAM_STREAM, StringValue, StringValue)}


@dataclass
class Flow:
    """A client that calls an address again and again. outcomes: whether each of its latest calls succeeded."""

    port: int
    protocol: Protocol = Protocol.HTTP
    address: str = HOST
    host: str = "shop.test"
    source: str = ""
    token: str = ""
    is_paused: bool = False
    reads_body: bool = False
    outcomes: deque[bool] = field(default_factory=lambda: deque(maxlen=4 * CALLS_PER_S))

    async def call(self) -> bool:
        if self.protocol is Protocol.GRPC:
            return (await clients.send(self.protocol, self._connect, self.host)).status == 200
        # Without a library, because all clients share the process of the control planes. A TCP server reads one line.
        bearer = f"Authorization: Bearer {self.token}\r\n" if self.token else ""
        request, loop = (
            f"GET / HTTP/1.1\r\nHost: {self.host}\r\n{bearer}\r\n".encode(),
            asyncio.get_running_loop(),
        )
        with contextlib.suppress(OSError), await self._connect() as connection:
            await loop.sock_sendall(connection, request if self.protocol is Protocol.HTTP else b"hello\n")
            if self.reads_body:
                return await asyncio.wait_for(self._gets_last_chunk(connection), PATIENCE_S)
            return b"200 " in (await asyncio.wait_for(loop.sock_recv(connection, 4096), PATIENCE_S))[:13]
        return False

    async def _gets_last_chunk(self, connection: socket.socket) -> bool:
        while received := await asyncio.get_running_loop().sock_recv(connection, 4096):
            if received.endswith(b"0\r\n\r\n"):
                return True
            if received.startswith((b"HTTP/1.1 4", b"HTTP/1.1 5")):
                break
        return False

    async def _connect(self) -> socket.socket:
        connection = socket.socket()
        with contextlib.ExitStack() as failure:
            failure.callback(connection.close)
            connection.setblocking(False)
            if self.source:
                connection.bind((self.source, 0))
            await asyncio.get_running_loop().sock_connect(connection, (self.address, self.port))
            failure.pop_all()
        return connection

    async def run(self) -> None:
        async def record() -> None:
            self.outcomes.append(await self.call())

        async with asyncio.TaskGroup() as calls:
            while True:
                if not self.is_paused:
                    calls.create_task(record())
                await asyncio.sleep(1 / CALLS_PER_S)


class Stage:
    """Global and the zones. environ: further settings of all control planes."""

    def __init__(self, directory: Path, environ: Mapping[str, str]) -> None:
        self.top = GlobalControlPlane(directory / "global")
        self.top.environ, self.top.generates = {**self.top.environ, **environ}, True
        self.zones: dict[str, Zone] = {}
        self.outbounds: dict[tuple[str, str], list[Json]] = defaultdict(list)
        self.exits = contextlib.AsyncExitStack()
        self.addresses = (f"127.1.0.{number}" for number in itertools.count(1))
        self.starting = asyncio.Semaphore(4)
        self._directory, self._environ = directory, environ

    async def start(self) -> None:
        """Start the control planes and zone proxies, with meshes in which all calls are allowed."""
        self.exits.push_async_callback(self.top.close)
        await self.top.start_control_plane()
        for mesh, settings in MESHES.items():
            await self.top.call("PUT", f"/meshes/{mesh}", {"type": "Mesh", "name": mesh, **settings})
            # An ejection would outlast the shortened window of the diagnosis. chaos/outages tests that case.
            await self.top.call("DELETE", f"/meshes/{mesh}/meshcircuitbreakers/zz-outlier-detection-{mesh}")
            await Scene(self, "", mesh).allow_all()
        await Scene(self, "", "identity").write("MeshIdentity", "identity", IDENTITY)
        for name in (WEST, EAST):
            zone = self.zones[name] = Zone(self._directory / name, name, self.top.address)
            zone.environ = {**zone.environ, **self._environ}
            self.exits.push_async_callback(zone.close)
            await zone.connect()
            await asyncio.gather(zone._ingress(), zone._egress())

        async def zones_have_cas() -> bool:
            return len(self.top.worker.live.view.list("MeshTrust", "identity")) >= len(self.zones)

        await until("each zone has a CA", zones_have_cas, START_S)
        await self.trust_zones()

    def kill_proxies(self) -> None:
        """Kill all Envoys at once, so that none keeps the machine busy while the others are stopped."""
        for proxy in (each for zone in self.zones.values() for each in zone.proxies.values()):
            if proxy.process is not None and proxy.process.returncode is None:
                proxy.process.kill()

    async def trust_zones(self) -> None:
        assert await command(self.top.api, "trust-zones", "--mesh=identity", "--yes") == 0

    async def start_callers(self) -> None:
        """Start `web` wherever an outage has asked for an outbound."""
        places = enumerate(self.outbounds.items(), 1)
        await asyncio.gather(
            *(Scene(self, *place).instance(f"web-{n}", outbound=each) for n, (place, each) in places)
        )


@dataclass
class Scene:
    """What one outage works with: a mesh in a zone, where "" is Global. flows: its clients."""

    stage: Stage
    zone: str = WEST
    mesh: str = "default"
    flows: list[Flow] = field(default_factory=list)

    def at(self, zone: str = WEST, mesh: str = "default") -> Scene:
        """The same outage in another place."""
        return Scene(self.stage, zone, mesh, self.flows)

    @property
    def world(self) -> Any:
        return self.stage.zones[self.zone] if self.zone else self.stage.top

    async def write(
        self, kind: str, name: str, spec: Json | None = None, labels: Json | None = None, **fields: Any
    ) -> None:
        fields |= {"labels": (OWN if self.zone else {}) | (labels or {})} | ({"spec": spec} if spec else {})
        await self.world.call(
            "PUT", self._path(kind, name), {"type": kind, "mesh": self.mesh, "name": name, **fields}
        )

    async def delete(self, kind: str, name: str) -> None:
        await self.world.call("DELETE", self._path(kind, name))

    def _path(self, kind: str, name: str) -> str:
        return f"/meshes/{self.mesh}/{KINDS[kind].path}/{name}"

    async def allow_all(self) -> None:
        """Allow all calls, except to Dataplanes that have a permission with `rules` of their own."""
        spec: Json = {"from": [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}}]}
        if self.mesh == "identity":
            spec = {
                "rules": [
                    {"default": {"allow": [{"spiffeID": {"type": "Prefix", "value": "spiffe://identity"}}]}}
                ]
            }
        await self.write("MeshTrafficPermission", "allow-all", spec)

    async def outbound_policy(
        self, kind: str, service: str, default: Json | None = None, **entry: Any
    ) -> None:
        """Write a policy, named after a service, for the calls of `web` to it."""
        to = {"targetRef": {"kind": "MeshService", "name": service}} | (
            {"default": default} if default else entry
        )
        await self.write(kind, f"to-{service}", {"targetRef": _dataplanes("web"), "to": [to]})

    async def inbound_policy(self, kind: str, service: str, **spec: Any) -> None:
        """Write a policy, named after a service, for its proxies."""
        await self.write(kind, f"of-{service}", {"targetRef": _dataplanes(service), **spec})

    async def route(self, service: str, *backends: Json) -> None:
        rule = {
            "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
            "default": {"backendRefs": backends},
        }
        await self.outbound_policy("MeshHTTPRoute", service, rules=[rule])

    async def instance(
        self,
        name: str,
        protocol: Protocol = Protocol.HTTP,
        *,
        listens_at: str = "",
        tags: Json | None = None,
        inbound: Json | None = None,
        **networking: Any,
    ) -> Instance:
        """Start an application and its proxy, which registers itself. "cart-2" is an instance of "cart"."""
        service, instance = name.rpartition("-")[0], Instance(name, next(self.stage.addresses))
        self.stage.exits.push_async_callback(instance.server.aclose)
        await instance.listen(protocol, listens_at)
        tags = {SERVICE: service, "kuma.io/protocol": protocol.declared, **(tags or {})}
        inbound = {"port": INBOUND_PORT, "servicePort": APPLICATION_PORT, "tags": tags, **(inbound or {})}
        await self.proxy(name, {"address": instance.address, "inbound": [inbound], **networking})
        return instance

    async def proxyless(self, service: str) -> None:
        """Start a gRPC server without a proxy, which `web` calls."""
        name, address = f"{service}-1", next(self.stage.addresses)
        inbound = {"port": INBOUND_PORT, "tags": {SERVICE: service, "kuma.io/protocol": "grpc"}}
        resource = {"type": "Dataplane", "mesh": self.mesh, "name": name, "labels": OWN | {WORKLOAD: service}}
        resource["networking"] = {"address": address, "inbound": [inbound]}
        directory = self.world.directory / name
        known = {
            "work_dir": directory,
            "proxyless_dir": directory / "grpc",
            "skip_verify": True,
            "readiness_port": 0,
        }
        await self.stage.exits.enter_async_context(
            runner.serving(Options((self.world.cp,), name, self.mesh, resource=resource, **known))
        )
        server = application("python", directory / "grpc", name, f"{address}:{INBOUND_PORT}")
        await self.stage.exits.enter_async_context(server)
        self.call(self.outbound(service), Protocol.GRPC)

    async def proxy(self, name: str, networking: Json) -> None:
        labels = OWN | {WORKLOAD: name.rpartition("-")[0]}
        async with self.stage.starting:
            await self.world.proxy(name, networking, mesh=self.mesh, labels=labels)

    async def service(
        self, name: str, protocol: Protocol = Protocol.HTTP, count: int = 1, **more: Any
    ) -> Instance:
        """Start the instances of a service that `web` calls, and return the first."""
        self.call(self.outbound(name), protocol)
        instances = [await self.instance(f"{name}-{n + 1}", protocol, **more) for n in range(count)]
        return instances[0]

    def outbound(
        self, service: str, kind: str = "MeshService", port: int = INBOUND_PORT, zone: str = ""
    ) -> Json:
        """An outbound for a service, in the dialect of the mesh."""
        if self.mesh == "tags":
            return {"port": free_port(), "tags": {SERVICE: service}}
        which = (
            {"labels": {"kuma.io/display-name": service, "kuma.io/zone": zone}} if zone else {"name": service}
        )
        return {"port": free_port(), "backendRef": {"kind": kind, "port": port, **which}}

    def call(self, outbound: Json, protocol: Protocol = Protocol.HTTP) -> Flow:
        """Give `web` an outbound, and a client that uses it."""
        self.stage.outbounds[self.zone, self.mesh].append(outbound)
        return self.client(Flow(outbound["port"], protocol))

    def client(self, flow: Flow) -> Flow:
        self.flows.append(flow)
        return flow

    async def external(self, name: str, address: str, *, is_direct: bool, **more: Any) -> None:
        """Declare an external service."""
        match = {"type": "HostnameGenerator", "port": 80, "protocol": "http"}
        spec = {"match": match, "endpoints": [{"address": address, "port": APPLICATION_PORT}], **more}
        await self.write(
            "MeshExternalService", name, spec, {"raftmesh.io/direct": "true"} if is_direct else None
        )

    async def outside(self, name: str, *, is_direct: bool) -> Instance:
        """Start an external service that `web` calls."""
        instance = Instance(name, next(self.stage.addresses))
        self.stage.exits.push_async_callback(instance.server.aclose)
        await instance.listen()
        await self.external(name, instance.address, is_direct=is_direct)
        self.call(self.outbound(name, "MeshExternalService", 80))
        return instance

    async def kill(self, *names: str) -> None:
        await asyncio.gather(*map(self.world.kill, names))

    async def revive(self, *names: str) -> None:
        for name in names:
            async with self.stage.starting:
                await self.world.revive(name)

    async def edit(self, name: str, change: Callable[[Json], object]) -> Callable[[], Awaitable[None]]:
        """Change the networking of a Dataplane. Returns the function that undoes it."""
        before, after = [await self.world.call("GET", self._path("Dataplane", name)) for _ in range(2)]
        change(after["networking"])
        await self.write("Dataplane", name, labels=after["labels"], networking=after["networking"])
        return partial(
            self.write, "Dataplane", name, labels=before["labels"], networking=before["networking"]
        )


def _dataplanes(service: str) -> Json:
    return {"kind": "Dataplane", "labels": {WORKLOAD: service}}
