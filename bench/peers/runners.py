"""What our runner sends beside xDS and traffic reports: Envoy's health reports on a second connection, and pings."""

import asyncio
import itertools
import time
from typing import cast

from hpack import Encoder

from bench.peers.fleet import Fleet, address_of, client_tls
from bench.xds.envoys import opening
from bench.zones.control_planes import HOST
from chaos.proxy_nodes import OWN
from mesh.naming import admin_name
from tests.support.xds import frames as wire
from tests.support.xds.frames import Frames, field, frame, grpc_message
from xds.proto import msg, serialize
from xds.server.ads_server import HEALTH_METHOD, HEALTH_SERVICE

# Of the pings (dp/rpc.py), and the default of `dpServer.hds.interval`.
INTERVAL_S = 5.0

_PING = frame(wire.PING, 0, 0, bytes(8))
_HEADERS = {
    ":method": "POST",
    ":scheme": "https",
    ":path": f"/{HEALTH_SERVICE}/{HEALTH_METHOD}",
    ":authority": "bench",
    "content-type": "application/grpc",
    "te": "trailers",
}


def _healthy() -> bytes:
    """Return the frame with which Envoy reports that it is ready."""
    endpoints = {"endpoints_health": [{"health_status": "HEALTHY"}]}
    name = admin_name(unified=OWN.capabilities.unified)
    results = {"cluster_endpoints_health": [{"cluster_name": name, "locality_endpoints_health": [endpoints]}]}
    request = msg("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse")
    return frame(wire.DATA, 0, 1, grpc_message(serialize(request(endpoint_health_response=results))))


class Runners:
    """The runners of a fleet's proxies. port: of the control plane's dp-server."""

    def __init__(self, fleet: Fleet, port: int) -> None:
        self._fleet = fleet
        self._port = port
        self._health: dict[int, _HealthConnection] = {}

    async def connect(self, number: int, token: str) -> None:
        """Open the health stream of a proxy that the fleet has connected. Raises OSError."""
        # HealthCheckRequestOrEndpointHealthResponse.health_check_request = 1, HealthCheckRequest.node = 1
        request = grpc_message(field(1, field(1, self._fleet.envoy(number).node)))
        hello = opening(token, Encoder().encode(_HEADERS.items(), huffman=False))
        hello += frame(wire.DATA, 0, 1, request)
        _, self._health[number] = await asyncio.get_running_loop().create_connection(
            lambda: _HealthConnection(hello),
            HOST,
            self._port,
            ssl=client_tls(),
            local_addr=(address_of(number), 0),
        )

    def have_checks(self) -> bool:
        """Whether each proxy has been told its health checks. Raises ConnectionError if a stream has ended."""
        if lost := [number for number, health in self._health.items() if health.transport.is_closing()]:
            raise ConnectionError(f"the control plane ended {len(lost)} health streams, e.g. of dp-{lost[0]}")
        return all(health.has_checks for health in self._health.values())

    async def run(self) -> None:
        """Report health, and ping on both connections, until cancelled. All of it is spread over the interval."""
        healthy = _healthy()
        of_health = [health.transport for health in self._health.values()]
        writes = [
            *((transport, healthy) for transport in of_health),
            *((transport, _PING) for transport in (*of_health, *self._fleet.transports())),
        ]
        start = time.monotonic()
        for count, (transport, data) in enumerate(itertools.cycle(writes)):
            await asyncio.sleep(start + count * INTERVAL_S / len(writes) - time.monotonic())
            transport.write(data)

    def close(self) -> None:
        """Close all health streams."""
        while self._health:
            self._health.popitem()[1].transport.abort()


class _HealthConnection(asyncio.Protocol):
    def __init__(self, hello: bytes) -> None:
        self.has_checks = False
        self._hello = hello
        self._frames = Frames()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.write(self._hello)

    def data_received(self, data: bytes) -> None:
        for kind, flags, _, body in self._frames.feed(data):
            if kind == wire.DATA:
                self.has_checks = True
            elif kind in (wire.SETTINGS, wire.PING) and not flags & wire.ACK:
                self.transport.write(frame(kind, wire.ACK, 0, body if kind == wire.PING else b""))
            elif kind in (wire.RESET, wire.GOAWAY) or (kind == wire.HEADERS and flags & wire.END_STREAM):
                self.transport.abort()
