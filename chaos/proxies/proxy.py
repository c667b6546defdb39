"""An Envoy under one of two runners, which speaks gRPC and HTTP with the workers, and knows what happened to it.

                     raftmesh dp run                        kuma-dp
connects to          one replica after the other            a load balancer
pauses for up to     4 s                                    30 s
finds a dead peer    by pings, within 8 s                   by TCP, within 40 s; a frozen one never
says goodbye         by a request to any replica            by its health reports
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import math
from collections.abc import Callable, Mapping
from random import Random
from typing import Any, NamedTuple

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection

from chaos.fake_envoy import FakeEnvoy
from chaos.proxies.cluster import Cluster, Replica, SimWorker
from chaos.proxies.network import Connection, Network
from chaos.proxies.processes import Machine, Process, now
from chaos.proxies.routing import Route, route_of
from xds.proto import msg, serialize, struct
from xds.types import LISTENER

MESH = "default"
OUTBOUND_PORTS = {"backend": 20000, "ledger": 20001}
GOODBYE_S, KUMA_DRAIN_S, HEALTH_REPORT_S = 5.0, 10.0, 5.0
_ADS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
_HDS = "/envoy.service.health.v3.HealthDiscoveryService/StreamHealthCheck"
_HEALTHY, _UNHEALTHY = 1, 2


class Runner(NamedTuple):
    """pause_s_max: between attempts. probe_s, patience_s: interval and timeout of its keep-alive."""

    name: str
    pause_s_max: float
    probe_s: float
    patience_s: float


OURS, KUMA_DP = Runner("raftmesh", 4.0, 5.0, 3.0), Runner("kuma-dp", 30.0, 10.0, 30.0)


class End(NamedTuple):
    """When a proxy stopped listening. witness: the worker that was serving it, and saw its connection close."""

    at: float
    witness: SimWorker | None


class Channel:
    """gRPC calls on one connection."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._h2 = H2Connection(
            H2Configuration(validate_outbound_headers=False, validate_inbound_headers=False)
        )
        self._h2.initiate_connection()
        self._h2.increment_flow_control_window(1 << 30)
        self._calls: dict[int, tuple[bytearray, Callable[[bytes], None]]] = {}

    def open(self, path: str, on_message: Callable[[bytes], None]) -> int:
        number = self._h2.get_next_available_stream_id()
        pseudo = {":method": "POST", ":scheme": "https", ":authority": "cp", ":path": path}
        self._h2.send_headers(number, [*pseudo.items(), ("content-type", "application/grpc")])
        self._h2.increment_flow_control_window(1 << 30, number)
        self._calls[number] = bytearray(), on_message
        return number

    def is_open(self, number: int) -> bool:
        return number in self._calls

    def send(self, number: int, *messages: bytes) -> None:
        if number in self._calls:
            self._h2.send_data(number, b"".join(len(each).to_bytes(5) + each for each in messages))
        self.connection.send(self._h2.data_to_send())

    async def read_while_open(self, number: int) -> None:
        """Pass messages on until that call, or the connection, has ended."""
        async for data in self.connection.received():
            found = self._h2.receive_data(data)
            calls = dict(self._calls)
            for event in found:
                if isinstance(event, events.ConnectionTerminated):
                    self._calls.clear()
                elif isinstance(event, events.StreamEnded | events.StreamReset):
                    self._calls.pop(event.stream_id, None)
            for event in found:
                if isinstance(event, events.DataReceived) and event.stream_id in calls:
                    buffer, on_message = calls[event.stream_id]
                    buffer += event.data
                    while len(buffer) >= (end := 5 + int.from_bytes(buffer[1:5])):
                        on_message(bytes(buffer[5:end]))
                        del buffer[:end]
            if number not in self._calls:
                return
            self.connection.send(self._h2.data_to_send())


class Proxy(Machine):
    """One address, at which Envoys of one name run one after the other. "backend-2" is an instance of "backend".

    listening_since: infinite while it does not listen. end: of its last Envoy that listened. leaving_since: when it was
    told to stop. goodbye_at: when a replica acknowledged that. routes: of a caller, by service.
    """

    def __init__(
        self, name: str, address: str, runner: Runner, cluster: Cluster, network: Network, random: Random
    ) -> None:
        self.name, self.address, self.runner = name, address, runner
        self.service = name.partition("-")[0]
        self.calls: Mapping[str, int] = OUTBOUND_PORTS if self.service not in OUTBOUND_PORTS else {}
        self.process = Process(self)
        self.process.kill()
        self.started_at = self.listening_since = self.leaving_since = self.goodbye_at = math.inf
        self.killed_at = -math.inf
        self.end: End | None = None
        self.routes: dict[str, Route] = {}
        self.on_route: Callable[[Proxy, str, Route], None] = lambda caller, service, before: None
        self.on_event: Callable[[Proxy, str], None] = lambda proxy, what: None
        self.connection: Connection | None = None
        self._cluster, self._network, self._random = cluster, network, random
        self._turn = random.randrange(len(cluster.replicas))
        self._secret, self._pause_s = "", 0.0

    @property
    def in_touch_since(self) -> float:
        """Since when it has had a stream over which packets pass, to a worker with a quorum; else infinite."""
        connection = self.connection
        if connection is None or not connection.is_open:
            return math.inf
        return max(connection.clear_since, connection.worker.serving_since)

    def start(self) -> None:
        """Start an Envoy without a configuration."""
        self.process = Process(self)
        self.started_at, self.leaving_since, self.goodbye_at = now(), math.inf, math.inf
        self._secret, self._pause_s = self._random.randbytes(32).hex(), 0.0
        metadata = {"dataplane.resource": json.dumps(self._dataplane())}
        if self.runner is OURS:
            metadata["runId"] = hashlib.sha256(self._secret.encode()).hexdigest()[:32]
        self.process.spawn(self._reconnect(FakeEnvoy(f"{MESH}.{self.name}", metadata, version="1.37.0")))

    def kill(self, *, loses_power: bool = False) -> None:
        connection, is_seen = self.connection, not loses_power and self.in_touch_since < now() - 1
        if self.listening_since < math.inf:
            self.end = End(now(), connection.worker if connection and is_seen else None)
        self.process.kill()
        self.killed_at = now()
        self.listening_since, self.routes, self.connection = math.inf, {}, None
        if connection is not None:
            connection.hang_up(is_noticed=not loses_power)

    def stop(self) -> None:
        """SIGTERM."""

        async def drain() -> None:
            if self.runner is OURS:
                asking = [asyncio.create_task(self._say_goodbye(each)) for each in self._cluster.replicas]
                await asyncio.wait(asking, timeout=GOODBYE_S, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.sleep(1.5 if self.runner is OURS else KUMA_DRAIN_S)
            self.kill()

        self.leaving_since = now()
        self.process.spawn(drain())

    def _dataplane(self) -> dict[str, Any]:
        tags = {"kuma.io/service": self.service, "kuma.io/protocol": "http"}
        networking = {
            "address": self.address,
            "inbound": [{"port": 10000, "servicePort": 8080, "tags": tags}],
            "outbound": [
                {"port": port, "tags": {"kuma.io/service": name}} for name, port in self.calls.items()
            ],
        }
        return {"type": "Dataplane", "mesh": MESH, "name": self.name, "networking": networking}

    # --- Envoy ---

    async def _reconnect(self, envoy: FakeEnvoy) -> None:
        """Envoy's pauses are random up to a limit that doubles, and that only a response sets back."""
        replicas = self._cluster.replicas
        while True:
            self._turn += 1 if self.runner is OURS else self._random.randrange(len(replicas))
            with contextlib.suppress(OSError):
                replica = replicas[self._turn % len(replicas)]
                connection = self.connection = await self._network.connect(
                    self.address, replica, self._random
                )
                self.on_event(self, "connected")
                work = (self._discover(envoy, Channel(connection)), self._keep_alive(connection))
                tasks = [asyncio.create_task(each) for each in work]
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                for task in tasks:
                    task.cancel()
                self.on_event(self, done.pop().result())
                self.connection = None
                connection.hang_up()
            self._pause_s = min(2 * self._pause_s or 0.5, self.runner.pause_s_max)
            if self._pause_s == KUMA_DP.pause_s_max:
                self.on_event(self, "pauses for up to 30 s")
            await asyncio.sleep(self._random.uniform(0, self._pause_s))

    async def _keep_alive(self, connection: Connection) -> str:
        def is_answered() -> bool:
            process = connection.worker.process
            responds = process.runs if self.runner is OURS else not process.is_dead
            return responds and connection.clear_since < math.inf

        while True:
            await asyncio.sleep(self.runner.probe_s)
            if not is_answered():
                await asyncio.sleep(self.runner.patience_s)
                if not is_answered():
                    return "gave up a connection without answers"

    async def _discover(self, envoy: FakeEnvoy, channel: Channel) -> str:
        def receive(response: bytes) -> None:
            self._pause_s = 0.0
            channel.send(call, *envoy.receive(response))
            self._configure(envoy)

        call = channel.open(_ADS, receive)
        channel.send(call, *envoy.hello())
        reporting = asyncio.create_task(self._report_health(envoy, channel))
        try:
            await channel.read_while_open(call)
        finally:
            reporting.cancel()
        return "lost its connection" if channel.is_open(call) else "was sent away"

    def _configure(self, envoy: FakeEnvoy) -> None:
        has_all = all(
            names <= envoy.resources.get(kind, {}).keys() for kind, names in envoy.subscribed.items()
        )
        if self.listening_since == math.inf:
            if not (has_all and envoy.resources.get(LISTENER)):
                return
            self.listening_since = now()
            self.on_event(self, "listens")
        for service, port in self.calls.items():
            before = self.routes.get(service, Route())
            self.routes[service] = route_of(envoy.resources, service, port, before)
            if self.routes[service] != before:
                self.on_route(self, service, before)

    async def _report_health(self, envoy: FakeEnvoy, channel: Channel) -> None:
        """Under kuma-dp, report the results of the checks that the worker asks for. Envoy's own fails in a drain."""
        request = msg("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse")
        checks: list[str] = []

        def specify(data: bytes) -> None:
            specifier: Any = msg("envoy.service.health.v3.HealthCheckSpecifier").FromString(data)
            checks[:] = [each.cluster_name for each in specifier.cluster_health_checks]

        def result(check: str) -> dict[str, Any]:
            drains = self.leaving_since < math.inf
            passes = drains if "drain" in check else not (drains and "admin" in check)
            health = {"endpoints_health": [{"health_status": _HEALTHY if passes else _UNHEALTHY}]}
            return {"cluster_name": check, "locality_endpoints_health": [health]}

        while self.runner is KUMA_DP:
            call, node = (
                channel.open(_HDS, specify),
                {"id": envoy.node_id, "metadata": struct(envoy.metadata)},
            )
            channel.send(call, serialize(request(health_check_request={"node": node})))
            while channel.is_open(call):
                await asyncio.sleep(HEALTH_REPORT_S)
                results = {"cluster_endpoints_health": list(map(result, checks))}
                channel.send(call, serialize(request(endpoint_health_response=results)))

    # --- our runner ---

    async def _say_goodbye(self, replica: Replica) -> None:
        """Ask one replica until it has recorded the goodbye."""
        report = {"proxyType": "dataplane", "mesh": MESH, "name": self.name, "secret": self._secret}
        body = json.dumps({**report, "goodbye": True}).encode()
        head = b"POST /runner/report HTTP/1.1\r\nHost: cp\r\nContent-Length: %d\r\n\r\n" % len(body)
        await asyncio.sleep(
            0.3 * ((self._cluster.replicas.index(replica) - self._turn) % len(self._cluster.replicas))
        )
        while self.goodbye_at == math.inf:
            with contextlib.suppress(OSError):
                connection = await self._network.connect(self.address, replica, self._random)
                connection.send(head + body)
                response = await anext(connection.received(), b"")
                connection.hang_up()
                if response.startswith(b"HTTP/1.1 200") and self.goodbye_at == math.inf:
                    self.goodbye_at = now()
                    self.on_event(self, "said goodbye")
                    return
            await asyncio.sleep(0.25)
