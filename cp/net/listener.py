"""Ports with gRPC and HTTP behind one listener, with TLS: for data-plane proxies (5678), and for zones (5685).

The first bytes of a connection identify its protocol: the HTTP/2 preface means gRPC, anything else is
HTTP/1.1 (`/bootstrap`). TLS ends here for both, so there is one certificate and one context:

    TLS ── "PRI * HTTP/2.0" ──> proxies: the ADS server takes the transport over
       │                       zones: relayed to grpc.aio on a private Unix socket
       └── otherwise ─────────> aiohttp's protocol takes the transport over

grpc.aio opens its own sockets and cannot take over a connection, hence the relay: it adds a few microseconds
per message and one more buffer for slow clients, which is bounded by pausing the other side. A client that
offers both protocols in ALPN gets HTTP/1.1, because it is an HTTP client; gRPC clients offer only h2.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
import ssl
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Protocol, cast

from aiohttp import web

from cp.limits import API_HEAD_S, API_WRITE_S
from cp.net import unauthenticated
from cp.net.address_limit import PerAddress, descriptors
from cp.net.relayed_address import name_of, socket_name
from cp.net.slow_clients import ClientTimeouts, Connection, address_of, timed
from cp.net.tls import ALPN
from cp.net.tls.server import TlsServer
from raftmesh_api.transport.limits import TOKEN_CHARS_MAX
from xds.server.addresses import plain_address
from xds.server.budgets import CpuBudget

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

# Go's ReadHeaderTimeout of Kuma's dp-server: a connection that sends nothing is closed.
FIRST_BYTES_TIMEOUT_S = 5.0
HANDSHAKE_TIMEOUT_S = 10.0
# A header may hold a token.
HEADER_BYTES_MAX, HEADERS_MAX = TOKEN_CHARS_MAX + 64, 64
KEEPALIVE_S = 15.0

# Timeout for the last bytes of ended streams to reach the proxies.
FLUSH_TIMEOUT_S = 1.0

# Bytes in flight between the two halves of a relay before the faster side is paused.
RELAY_BUFFER_MAX = 1 << 20

# A relayed connection takes three file descriptors: its own, and both ends of the relay.
DESCRIPTORS_PER_CONNECTION = 3


def connections_per_address() -> int:
    """The limit of connections per address: one address can use at most half of the process's file descriptors."""
    return descriptors(2 * DESCRIPTORS_PER_CONNECTION)


class GrpcServer(Protocol):
    """Listens on an address such as "unix:/run/ads.sock" until `stop`."""

    async def start(self, address: str) -> int: ...
    async def stop(self, grace: float = 1.0) -> None: ...


class GrpcService(Protocol):
    """Serves the gRPC connections of a port: the ADS server, or a Relay."""

    @property
    def cpu(self) -> CpuBudget:
        """The budget of addresses, which is also charged for handshakes and HTTP requests."""

    @property
    def unbuffered(self) -> bool:
        """Whether its connections are mostly idle, and should hold no TLS buffers (tls_socket.py)."""

    def protocol(self, address: str, on_lost: Callable[[], None]) -> asyncio.Protocol:
        """Return the protocol for one connection from an IP address. on_lost: called when it has closed."""

    async def stop(self, grace: float) -> None:
        """End all calls within `grace` seconds."""


class DpServer:
    """Serves one gRPC server and one HTTP application on a socket.

    tls: a server context with its certificate; its ALPN protocols are set here. None: without TLS. setting: the name
    of the limit `per_address`, for the log.
    """

    def __init__(
        self,
        grpc: GrpcService,
        app: web.Application,
        tls: ssl.SSLContext | None,
        first_bytes_timeout: float = FIRST_BYTES_TIMEOUT_S,
        head_timeout: float = API_HEAD_S,
        per_address: int | None = None,
        setting: str = "dpServer.limits.connectionsPerAddress",
    ) -> None:
        app.middlewares.append(timed)
        self._head_timeout = head_timeout
        self._per_address = PerAddress(
            connections_per_address() if per_address is None else per_address,
            setting,
        )
        self._timeouts: ClientTimeouts | None = None
        if tls is not None:
            tls.set_alpn_protocols(ALPN)
        self._grpc = grpc
        self._tls = tls
        self._runner = web.AppRunner(
            app,
            access_log=None,
            keepalive_timeout=KEEPALIVE_S,
            auto_decompress=False,
            max_field_size=HEADER_BYTES_MAX,
            max_headers=HEADERS_MAX,
        )
        self._first_bytes_timeout = first_bytes_timeout
        self._listener: TlsServer | None = None
        # Each with the address that it counts for; None for one that was refused.
        self._connections: dict[asyncio.BaseTransport, str | None] = {}
        self._empty = asyncio.Event()
        self._empty.set()

    async def start(self, listening: socket.socket) -> None:
        """Serve on a bound socket, and close it in `stop`. Raises OSError."""
        await self._runner.setup()
        self._timeouts = ClientTimeouts(self._head_timeout, API_WRITE_S)
        self._timeouts.cpu = self._grpc.cpu
        self._listener = TlsServer(
            listening,
            self._tls,
            lambda: ProtocolDetector(self),
            self._per_address.alike(),
            handshake_timeout_s=HANDSHAKE_TIMEOUT_S,
            shutdown_timeout_s=FLUSH_TIMEOUT_S,
            unbuffered=self._grpc.unbuffered,
            cpu=self._timeouts.cpu,
        )

    async def stop(self, grace: float = 10.0) -> None:
        """End the streams, so that proxies connect to another replica, finish HTTP requests and close. Idempotent."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        await self._grpc.stop(grace)
        await self._runner.cleanup()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(grace, FLUSH_TIMEOUT_S)):
                await self._empty.wait()  # gRPC has ended the streams; the last bytes are still in flight
        for connection in list(self._connections):
            cast("asyncio.Transport", connection).abort()

    def http_protocol(self) -> asyncio.Protocol:
        """A new HTTP/1.1 protocol for one connection."""
        server, timeouts = self._runner.server, self._timeouts
        assert server is not None and timeouts is not None, "both are set before connections are accepted"
        return _Http(server(), timeouts, self)

    def grpc_protocol(self, transport: asyncio.BaseTransport) -> asyncio.Protocol:
        """A new gRPC protocol for one connection."""
        address = self._connections.get(transport)
        return self._grpc.protocol(plain_address(address) if address else "", partial(self.closed, transport))

    @property
    def first_bytes_timeout(self) -> float:
        return self._first_bytes_timeout

    def opened(self, transport: asyncio.BaseTransport) -> bool:
        """Count a connection. Returns False if its address exceeds the limit."""
        address = address_of(transport)
        is_allowed = self._per_address.open(address)
        self._connections[transport] = address if is_allowed else None
        self._empty.clear()
        return is_allowed

    def closed(self, transport: asyncio.BaseTransport) -> None:
        """Stop counting a connection. Idempotent."""
        address = self._connections.pop(transport, None)
        if address is not None:
            self._per_address.close(address)
        if not self._connections:
            self._empty.set()


class _Http(Connection):
    """An HTTP connection, counted by the dp-server until it ends."""

    def __init__(self, inner: asyncio.Protocol, timeouts: ClientTimeouts, server: DpServer) -> None:
        super().__init__(inner, timeouts)
        self._server = server

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.closed(self.transport)
        super().connection_lost(exc)


class ProtocolDetector(asyncio.Protocol):
    """A new connection, until its first bytes identify the protocol."""

    def __init__(self, server: DpServer) -> None:
        self._server = server
        self._received = b""
        self._transport: asyncio.Transport
        self._timer: asyncio.TimerHandle

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._server.first_bytes_timeout, transport.close)
        if not self._server.opened(transport):
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        self._server.closed(self._transport)

    def data_received(self, data: bytes) -> None:
        if self._transport.is_closing():
            return  # it timed out, but TLS still delivers decrypted data
        self._received += data
        if self._received.startswith(PREFACE):
            self._hand_to(self._server.grpc_protocol(self._transport))
        elif not PREFACE.startswith(self._received):
            self._hand_to(self._server.http_protocol())

    def _hand_to(self, protocol: asyncio.Protocol) -> None:
        self._timer.cancel()
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(self._received)


class Relay:
    """A GrpcService that forwards connections to a server of grpc.aio on a private Unix socket."""

    unbuffered = False

    def __init__(self, server: GrpcServer) -> None:
        self._server = server
        self._directory = ""
        self.cpu = CpuBudget()
        self.unauthenticated = unauthenticated.UnauthenticatedConnections()

    async def start(self) -> None:
        """Start the server. Raises OSError."""
        self._directory = tempfile.mkdtemp(prefix="raftmesh-grpc-")  # mode 0700: other users have no access
        await self._server.start(f"unix:{self._path}")

    async def stop(self, grace: float) -> None:
        """Stop the server. Idempotent."""
        await self._server.stop(grace)
        if self._directory:
            shutil.rmtree(self._directory, ignore_errors=True)

    def protocol(self, address: str, on_lost: Callable[[], None]) -> asyncio.Protocol:
        """See GrpcService."""
        return _Relayed(self._path, self.unauthenticated, on_lost)

    def record_admission(self, peer: str, is_admitted: bool) -> None:
        """Record that the server has admitted or refused a call. peer: gRPC's `peer()` of it."""
        self.unauthenticated.record_admission(name_of(peer), is_admitted)

    @property
    def _path(self) -> str:
        return str(Path(self._directory) / "grpc.sock")


async def _connected(path: str, name: bytes) -> socket.socket:
    """A connection to gRPC from a socket of this name. Raises OSError."""
    inner = socket.socket(socket.AF_UNIX)
    try:
        inner.setblocking(False)
        inner.bind(name)
        await asyncio.get_running_loop().sock_connect(inner, path)
    except BaseException:
        inner.close()
        raise
    return inner


class _Half(asyncio.Protocol):
    """One side of a relay: forwards received data to `peer`, and pauses `peer` while it cannot write.

    A transport may deliver decrypted data although reading is paused, so data that arrives before
    `peer` is set is kept. allowance: how many bytes are forwarded until `lift_limit`; None for no limit.
    """

    def __init__(self, lost: Callable[[], None], received: bytes = b"", allowance: int | None = None) -> None:
        self._allowance = allowance
        self._lost = lost
        self._received = received
        self.transport: asyncio.Transport | None = None
        self.peer: asyncio.Transport | None = None

    def join(self, peer: asyncio.Transport) -> None:
        """Forward to `peer` from now on."""
        self.peer = peer
        self.data_received(b"")

    def lift_limit(self) -> None:
        """Forward everything from now on."""
        was_paused, self._allowance = self._allowance == 0, None
        if was_paused and self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()
        self.data_received(b"")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if self.peer is None or not self._received:
            return
        passed = self._received[: self._allowance]
        self._received = self._received[len(passed) :]
        if self._allowance is not None:
            self._allowance -= len(passed)
        if self._allowance == 0 and self.transport is not None:
            self.transport.pause_reading()
        self.peer.write(passed)

    def pause_writing(self) -> None:
        if self.peer is not None:
            self.peer.pause_reading()

    def resume_writing(self) -> None:
        if self.peer is not None:
            with contextlib.suppress(RuntimeError):  # it was closed meanwhile
                self.peer.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self._lost()


class _Relayed(_Half):
    """The client's side of a relay, which connects the other side to the Unix socket at `path`."""

    def __init__(
        self, path: str, unknown: unauthenticated.UnauthenticatedConnections, on_lost: Callable[[], None]
    ) -> None:
        super().__init__(on_lost, allowance=unauthenticated.BYTES_MAX)
        self._path = path
        self._unauthenticated = unknown

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        client = self.transport = cast("asyncio.Transport", transport)
        client.pause_reading()
        address = address_of(client)
        self._name = socket_name(address)
        self._task = asyncio.get_running_loop().create_task(self._connect(client))
        self._unauthenticated.add(self._name, address, self.lift_limit, client.abort)

    async def _connect(self, client: asyncio.Transport) -> None:
        inner = _Half(client.close)
        try:
            with contextlib.suppress(OSError):  # the server is stopping
                await asyncio.get_running_loop().create_unix_connection(
                    lambda: inner, sock=await _connected(self._path, self._name)
                )
                assert inner.transport is not None
                inner.transport.set_write_buffer_limits(RELAY_BUFFER_MAX)
                client.set_write_buffer_limits(RELAY_BUFFER_MAX)
                inner.join(client)
                client.resume_reading()
                self.join(inner.transport)
        finally:
            if self.peer is None:  # for any reason: otherwise the client would wait for a response for ever
                client.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._unauthenticated.forget(self._name)
        super().connection_lost(exc)
        self._task.cancel()
        if self.peer is not None:
            self.peer.close()
