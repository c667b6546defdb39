"""Simulated Envoys on TLS connections, which note when a change has reached them."""

import asyncio
import ssl
import time
from collections.abc import Sequence
from functools import cache
from typing import cast

from bench.xds.envoys import Envoy, request
from bench.zones.control_planes import HOST
from tests.support.peers.documents import MESH


@cache
def client_tls() -> ssl.SSLContext:
    """Return the TLS settings of a simulated proxy."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    tls.set_alpn_protocols(["h2"])
    # One that every Envoy offers. OpenSSL may be set to prefer P-384, whose handshake takes ten times as long.
    tls.set_ecdh_curve("prime256v1")
    return tls


def address_of(number: int) -> str:
    """Return the loopback address from which a simulated proxy connects."""
    return f"127.1.{number >> 8 & 255}.{number & 255}"


class Fleet:
    """The proxies of one control plane. port: of its dp-server. features: that they have beside the usual ones."""

    def __init__(self, port: int, features: Sequence[str] = ()) -> None:
        self.features = features
        self._port = port
        self._tls = client_tls()
        self._open: dict[int, tuple[asyncio.Transport, _Connection]] = {}
        self.marker = b""
        # When each proxy first received the marker (time.perf_counter), and the bytes of all their responses.
        self.reached: dict[int, float] = {}
        self.bytes = 0

    async def connect(self, number: int, node_id: str = "", token: str = "") -> None:
        """Open the stream of one proxy, from an address of its own. Raises OSError."""
        await self.add(number, Envoy(node_id or f"{MESH}.dp-{number}", False, set(), token, self.features))

    async def add(self, number: int, envoy: Envoy) -> None:
        """Connect a proxy that the caller has created. Raises OSError."""
        address = address_of(number)
        self._open[number] = await asyncio.get_running_loop().create_connection(
            lambda: _Connection(self, number, envoy), HOST, self._port, ssl=self._tls, local_addr=(address, 0)
        )

    def subscribe(self, number: int, type_url: str, names: Sequence[str]) -> None:
        """Let one proxy ask for further resources."""
        self._open[number][0].write(request(type_url, subscribe=names))

    def report(self, number: int, statistics: bytes, interval_s: float) -> None:
        """Let one proxy send encoded statistics."""
        transport, connection = self._open[number]
        transport.write(connection.envoy.report(statistics, interval_s))

    def envoy(self, number: int) -> Envoy:
        """Return one connected proxy."""
        return self._open[number][1].envoy

    def transports(self) -> list[asyncio.Transport]:
        """Return the connections of all proxies."""
        return [transport for transport, _ in self._open.values()]

    def envoys(self) -> dict[int, Envoy]:
        """Return the connected proxies by their numbers."""
        return {number: connection.envoy for number, (_, connection) in self._open.items()}

    def disconnect(self, number: int) -> None:
        """Close the connection of one proxy."""
        self._open.pop(number)[0].abort()

    def close(self) -> None:
        """Close all connections."""
        for number in list(self._open):
            self.disconnect(number)

    def expect(self, marker: bytes) -> None:
        """Note in `reached` which proxies receive these bytes from now on."""
        self.marker, self.reached = marker, {}

    def have(self, type_url: str, count: int) -> bool:
        """Whether each proxy has at least so many resources of a type."""
        return all(connection.envoy.count(type_url) >= count for _, connection in self._open.values())

    def check(self) -> None:
        """Raise ConnectionError if the control plane has ended a stream."""
        if lost := [number for number, (transport, _) in self._open.items() if transport.is_closing()]:
            raise ConnectionError(
                f"the control plane ended the streams of {len(lost)} proxies, e.g. dp-{lost[0]}"
            )


class _Connection(asyncio.Protocol):
    def __init__(self, fleet: Fleet, number: int, envoy: Envoy) -> None:
        self.envoy = envoy
        self._fleet, self._number = fleet, number
        self.envoy.on_response = self._note

    def _note(self, response: bytes) -> None:
        self._fleet.bytes += len(response)
        if self._fleet.marker and self._fleet.marker in response:
            self._fleet.reached.setdefault(self._number, time.perf_counter())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.write(self.envoy.hello())

    def data_received(self, data: bytes) -> None:
        if answers := self.envoy.receive(data):
            self._transport.write(answers)
