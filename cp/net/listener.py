"""Serve gRPC and HTTP/1.1 on one TLS port. The data-plane port (5678) and the port for zones (5685) use this.

TLS is terminated here for both protocols, so they share one certificate. Then a connection's first bytes identify its
protocol: the HTTP/2 preface means gRPC, and anything else is HTTP/1.1, such as `POST /bootstrap`.

    TLS ── "PRI * HTTP/2.0" ──> proxies: the ADS server takes the transport over
       │                       zones: relayed to grpc.aio on a private Unix socket
       └── otherwise ─────────> aiohttp's protocol takes the transport over

The relay exists because grpc.aio opens its own sockets, and cannot take over a connection. It adds a few microseconds
per message, and one more buffer for slow clients, which is bounded by pausing the other side.

A client that offers both protocols in ALPN gets HTTP/1.1, because gRPC clients offer only h2.
"""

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
from cp.net import descriptors, unauthenticated
from cp.net.address_limit import PerAddress
from cp.net.relayed_address import name_of, socket_name
from cp.net.slow_clients import ClientTimeouts, Connection, address_of, timed
from cp.net.tls import ALPN
from cp.net.tls.server import TlsServer
from raftmesh_api.transport.limits import TOKEN_CHARS_MAX
from xds.server.addresses import plain_address
from xds.server.budgets import CpuBudget
from xds.server.idle import IdleQueue

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

# A connection that sends nothing for this long is closed. It corresponds to ReadHeaderTimeout in Kuma's dp-server.
FIRST_BYTES_TIMEOUT_S = 5.0
HANDSHAKE_TIMEOUT_S = 10.0
# One header must be able to hold the longest token.
HEADER_BYTES_MAX, HEADERS_MAX = TOKEN_CHARS_MAX + 64, 64
KEEPALIVE_S = 15.0

# How long a closing connection waits for its last bytes to reach the client.
FLUSH_TIMEOUT_S = 1.0

# Bytes in flight between the two halves of a relay before the faster side is paused.
RELAY_BUFFER_MAX = 1 << 20

# A relayed connection takes three file descriptors: its own, and both ends of the relay.
DESCRIPTORS_PER_CONNECTION = 3


def connections_per_address() -> int:
    """Return the default limit of connections per address, with which one can use half of the file descriptors."""
    return max(1, descriptors.limit() // (2 * DESCRIPTORS_PER_CONNECTION))


class GrpcServer(Protocol):
    """A gRPC server that opens its own listening socket, at an address such as "unix:/run/ads.sock"."""

    async def start(self, address: str) -> int: ...
    async def stop(self, grace: float = 1.0) -> None: ...


class GrpcService(Protocol):
    """The handler of a port's gRPC connections: either the ADS server or a `Relay`."""

    @property
    def cpu(self) -> CpuBudget:
        """The per-address CPU budget, to which the port also charges TLS handshakes and HTTP requests."""

    @property
    def unbuffered(self) -> bool:
        """Whether the connections are mostly idle, and so should keep no TLS buffers (cp/net/tls/sockets.py)."""

    def protocol(self, address: str, on_lost: Callable[[], None]) -> asyncio.Protocol:
        """Return an asyncio protocol for one gRPC connection.

        Args:
            address: The client's IP address.
            on_lost: Called when the connection has closed.
        """

    async def stop(self, grace: float) -> None:
        """End all calls within `grace` seconds."""


class DpServer:
    """A server that offers one gRPC service and one HTTP application on the same socket.

    Args:
        tls: The server's TLS context, whose ALPN protocols are set here, or None to serve plaintext.
        first_bytes_timeout: The seconds that a new connection may take to send the bytes that identify its protocol.
        head_timeout: The seconds that a client may take to send the headers of an HTTP request.
        per_address: The most connections of one client address, or None for the default.
        setting: The name of the setting for `per_address`, which the log mentions when a connection is refused.
        idle: If set, TLS handshakes wait while the process is busy.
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
        idle: IdleQueue | None = None,
    ) -> None:
        self._idle = idle
        app.middlewares.append(timed)
        self._head_timeout = head_timeout
        self._per_address = PerAddress(
            connections_per_address() if per_address is None else per_address,
            setting,
        )
        self._timeouts: ClientTimeouts | None = None
        if tls is not None:
            tls.set_alpn_protocols(ALPN)
            # Only this process could resume a session, and its clients reconnect when it has ended.
            tls.num_tickets = 0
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
        self.first_bytes_timeout = first_bytes_timeout
        self._listener: TlsServer | None = None
        # The client address against which each connection counts, or None if the connection was refused.
        self._connections: dict[asyncio.BaseTransport, str | None] = {}
        self._empty = asyncio.Event()
        self._empty.set()

    async def start(self, listening: socket.socket) -> None:
        """Start serving on a bound socket, which `stop` closes. Raises OSError."""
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
            idle=self._idle,
        )

    async def stop(self, grace: float = 10.0) -> None:
        """Stop accepting, end the gRPC streams, finish the HTTP requests, and close all connections. Idempotent.

        Args:
            grace: The seconds within which the streams are ended. Their clients then connect to another replica.
        """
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
        """Return a new asyncio protocol that serves HTTP/1.1 on one connection."""
        server, timeouts = self._runner.server, self._timeouts
        assert server is not None and timeouts is not None, "both are set before connections are accepted"
        return _Http(server(), timeouts, self)

    def grpc_protocol(self, transport: asyncio.BaseTransport) -> asyncio.Protocol:
        """Return a new asyncio protocol that serves gRPC on one connection."""
        address = self._connections.get(transport)
        return self._grpc.protocol(plain_address(address) if address else "", partial(self.closed, transport))

    def opened(self, transport: asyncio.BaseTransport) -> bool:
        """Track a new connection, and return whether its address is within the connection limit."""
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
    """An HTTP connection that tells its `DpServer` when it closes, so that it is no longer counted."""

    def __init__(self, inner: asyncio.Protocol, timeouts: ClientTimeouts, server: DpServer) -> None:
        super().__init__(inner, timeouts)
        self._server = server

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.closed(self.transport)
        super().connection_lost(exc)


class ProtocolDetector(asyncio.Protocol):
    """The initial handler of a connection. It reads the first bytes, and hands the connection to gRPC or HTTP/1.1."""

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
    """A `GrpcService` that forwards connections to a grpc.aio server on a private Unix socket."""

    unbuffered = False

    def __init__(self, server: GrpcServer) -> None:
        self._server = server
        self._directory = ""
        self.cpu = CpuBudget()
        self.unauthenticated = unauthenticated.UnauthenticatedConnections()

    async def start(self) -> None:
        """Start the gRPC server on a Unix socket in a new private directory. Raises OSError."""
        self._directory = tempfile.mkdtemp(prefix="raftmesh-grpc-")  # mode 0700: other users have no access
        await self._server.start(f"unix:{self._path}")

    async def stop(self, grace: float) -> None:
        """Stop the gRPC server within `grace` seconds, and remove its socket. Idempotent."""
        await self._server.stop(grace)
        if self._directory:
            shutil.rmtree(self._directory, ignore_errors=True)

    def protocol(self, address: str, on_lost: Callable[[], None]) -> asyncio.Protocol:
        """Return an asyncio protocol that relays one client connection to the gRPC server."""
        return _Relayed(self._path, self.unauthenticated, on_lost)

    def record_admission(self, peer: str, is_admitted: bool) -> None:
        """Record that the gRPC server has admitted or refused a call, which decides its connection's limits.

        Args:
            peer: The result of gRPC's `peer()` for the call.
        """
        self.unauthenticated.record_admission(name_of(peer), is_admitted)

    @property
    def _path(self) -> str:
        return str(Path(self._directory) / "grpc.sock")


async def _connected(path: str, name: bytes) -> socket.socket:
    """Return a Unix socket that is bound to the abstract `name` and connected to `path`. Raises OSError."""
    inner = socket.socket(socket.AF_UNIX)
    try:
        if not descriptors.has_room(inner) and not descriptors.make_room():
            raise ConnectionRefusedError
        inner.setblocking(False)
        inner.bind(name)
        await asyncio.get_running_loop().sock_connect(inner, path)
    except BaseException:
        inner.close()
        raise
    return inner


class _Half(asyncio.Protocol):
    """One side of a relay. It forwards received data to the other side, `peer`, and pauses that while it cannot write.

    Data that arrives before `peer` is set is kept, because a TLS transport may deliver decrypted data although reading
    is paused.

    Args:
        lost: Called when this side's connection has closed.
        allowance: The most bytes that are forwarded before `lift_limit` is called, or None for no limit.
    """

    def __init__(self, lost: Callable[[], None], allowance: int | None = None) -> None:
        self._allowance = allowance
        self._lost = lost
        self._received = b""
        self.transport: asyncio.Transport | None = None
        self.peer: asyncio.Transport | None = None

    def join(self, peer: asyncio.Transport) -> None:
        """Set the other side's transport, and forward the data that has been kept for it."""
        self.peer = peer
        self.data_received(b"")

    def lift_limit(self) -> None:
        """Remove the limit on forwarded bytes, and resume reading if that limit had paused it."""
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
    """The client-facing side of a relay. It opens the other side, a connection to the gRPC server's Unix socket."""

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
            with contextlib.suppress(OSError):  # the server is stopping, or short of descriptors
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
            if self.peer is None:  # connecting failed, and the client must not wait for ever
                client.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._unauthenticated.forget(self._name)
        super().connection_lost(exc)
        self._task.cancel()
        if self.peer is not None:
            self.peer.close()
