"""Add the timeouts for slow HTTP clients that aiohttp lacks: for reading request headers and for writing a response.

Kuma's Go server allows one second for a request's headers, and thirty for writing a response. With aiohttp, a client
that sends half of its headers, or does not read the response, keeps its connection for ever. So each connection is
wrapped in a `Connection`, which sees when bytes arrive and when writing has to pause. The application's middleware
tells it when the headers have been read and when the response is complete.

The write timeout runs only while writing is paused, so a watch may stay open for days as long as its client reads. One
timer per listening socket checks all connections.

The wrapper also charges the budgets of the client's address. A request's memory counts until it is
authenticated or answered. The CPU time of handshakes and requests is refunded to clients that authenticate.
"""

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable, Hashable
from typing import cast

from aiohttp import web

from cp.limits import HANDSHAKE_S, HTTP_UNAUTHENTICATED_BYTES_MAX, HTTP_UNAUTHENTICATED_BYTES_PER_ADDRESS_MAX
from cp.net import descriptors
from cp.net.address_limit import PerAddress
from cp.net.tls.server import TlsServer
from raftmesh_base.slots import network_of
from xds.limits import CALL_CPU_S, FRESH_CONNECTIONS_CREDIT_S, HANDSHAKE_CPU_S, PARSED_BYTE_CPU_S
from xds.server.budgets import CpuBudget, MemoryBudget

type Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class Deadlines[C: Hashable]:
    """The running timeouts of items that all have the same duration, oldest first. The caller supplies the time."""

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self._since: dict[C, float] = {}

    def __bool__(self) -> bool:
        return bool(self._since)

    def begin(self, item: C, now: float) -> None:
        """Start an item's timeout unless it is already running.

        Args:
            now: The current time in seconds. All calls must use the same monotonic clock.
        """
        self._since.setdefault(item, now)

    def end(self, item: C) -> None:
        """Stop the timeout of an item. Idempotent."""
        self._since.pop(item, None)

    def take_overdue(self, now: float) -> list[C]:
        """Remove and return the items whose timeout has expired."""
        overdue = []
        for item, since in self._since.items():
            if now - since < self.timeout_s:
                break  # the others started later
            overdue.append(item)
        for item in overdue:
            del self._since[item]
        return overdue


class ClientTimeouts:
    """The timeouts and per-address budgets that the HTTP connections of one listening socket share.

    Args:
        head_s: The seconds that a client may take to send a request's headers.
        write_s: The seconds for which writing may stay paused because the client does not read.
        connections: The limit of connections per address, or None for no limit.
    """

    def __init__(self, head_s: float, write_s: float, connections: PerAddress | None = None) -> None:
        self.connections = connections
        self.cpu = CpuBudget()
        self.memory = MemoryBudget["Connection"](
            HTTP_UNAUTHENTICATED_BYTES_PER_ADDRESS_MAX, HTTP_UNAUTHENTICATED_BYTES_MAX
        )
        self.heads: Deadlines[Connection] = Deadlines(head_s)
        self.writes: Deadlines[Connection] = Deadlines(write_s)
        self._loop = asyncio.get_running_loop()
        self._every_s = min(head_s, write_s) / 4
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, deadlines: Deadlines[Connection], connection: Connection) -> None:
        """Start one of a connection's timeouts, and the shared timer if it is not running."""
        deadlines.begin(connection, self._loop.time())
        if self._timer is None:
            self._timer = self._loop.call_later(self._every_s, self._check)

    def _check(self) -> None:
        now = self._loop.time()
        for connection in self.heads.take_overdue(now):
            connection.transport.close()
        for connection in self.writes.take_overdue(now):
            connection.transport.abort()  # `close` would wait for the client to read the rest
        busy = self.heads or self.writes
        self._timer = self._loop.call_later(self._every_s, self._check) if busy else None


class Connection(asyncio.Protocol):
    """A wrapper around aiohttp's protocol that applies the timeouts and budgets to one HTTP connection."""

    transport: asyncio.Transport

    def __init__(self, inner: asyncio.Protocol, timeouts: ClientTimeouts) -> None:
        self._inner = inner
        self._timeouts = timeouts
        self._is_idle = False
        self._is_refused = False
        self._address = ""  # the client address against which this connection counts
        self._network = ""
        self._held_bytes: int | None = 0  # of the current request; None once it is authenticated
        self._owed_s = 0.0  # CPU time charged to the address, which authentication refunds
        self._is_trusted = False  # whether the last request was authenticated
        self._has_turn = False  # whether the turn of its TLS handshake covers the next request
        self._waiting: asyncio.Task[object] | None = None

    # --- called by the application -------------------------------------------------------

    def head_read(self) -> None:
        """Stop the header timeout, because a request's headers are complete. The handler itself has no timeout."""
        self._timeouts.heads.end(self)
        descriptors.end_idle(self.transport)

    async def turn(self) -> None:
        """Charge a request to the CPU budget of the client's address, and first wait if that is overdrawn.

        A connection whose last request was authenticated does not wait, nor does the first request after a TLS
        handshake. If the client disconnects during the wait, the calling task is cancelled.
        """
        cpu, self._waiting = self._timeouts.cpu, asyncio.current_task()
        try:
            has_credit = self._has_turn and not cpu.is_overdrawn(self._network, FRESH_CONNECTIONS_CREDIT_S)
            self._has_turn = False
            if self._is_trusted or has_credit or not self._network:
                cpu.spend(self._network, CALL_CPU_S)
            else:
                await cpu.turn(self._network, CALL_CPU_S)
        finally:
            self._waiting = None
        self._owed_s += CALL_CPU_S

    def authenticated(self) -> None:
        """Mark the current request as authenticated: stop charging its memory, and refund its CPU time. Idempotent."""
        self._hold(None)
        self._timeouts.cpu.spend(self._network, -self._owed_s)
        self._owed_s, self._is_trusted = 0.0, True

    def response_sent(self) -> None:
        """Finish the current request, and charge for parsing it if it was not authenticated.

        The next byte that arrives starts the header timeout of another request.
        """
        if self._held_bytes is not None:
            self._timeouts.cpu.spend(self._network, self._held_bytes * PARSED_BYTE_CPU_S)
            self._owed_s, self._is_trusted = 0.0, False
        self._hold(0)
        self._is_idle = True
        descriptors.begin_idle(self.transport)

    def _hold(self, size_bytes: int | None) -> None:
        """Set the memory charged for the current request, and abort the oldest connections if a budget is exceeded.

        Args:
            size_bytes: The bytes received for the request, or None to exempt it because it is authenticated.
        """
        self._held_bytes, memory = size_bytes, self._timeouts.memory
        memory.hold(self._network, self, size_bytes or 0)
        while size_bytes and (oldest := memory.excess(self._network)) is not None:
            oldest._hold(0)
            oldest.transport.abort()

    # --- called by the transport -----------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._address = address_of(transport)
        self._network = network_of(self._address)
        self._has_turn = transport.get_extra_info("ssl_object") is not None
        self._owed_s = HANDSHAKE_CPU_S if self._has_turn else 0.0
        connections = self._timeouts.connections
        if connections is not None and not connections.open(self._address):
            self._is_refused = True
            self.transport.abort()
            return
        self._timeouts.begin(self._timeouts.heads, self)
        descriptors.begin_idle(self.transport)
        self._inner.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._is_refused:
            return
        if self._is_idle:
            self._is_idle = False
            self._timeouts.begin(self._timeouts.heads, self)
        if self._held_bytes is not None and not self.transport.is_closing():
            self._hold(self._held_bytes + len(data))
        self._inner.data_received(data)

    def eof_received(self) -> bool | None:
        return None if self._is_refused else self._inner.eof_received()

    def pause_writing(self) -> None:
        self._timeouts.begin(self._timeouts.writes, self)
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._timeouts.writes.end(self)
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._is_refused:
            return  # it was not passed to the application
        if self._timeouts.connections is not None:
            self._timeouts.connections.close(self._address)
        self._timeouts.heads.end(self)
        self._timeouts.writes.end(self)
        descriptors.end_idle(self.transport)
        self._timeouts.memory.hold(self._network, self, 0)
        if self._waiting is not None:
            self._waiting.cancel()
        self._inner.connection_lost(exc)


def address_of(transport: asyncio.BaseTransport) -> str:
    """Return the client's IP address; "" over a Unix socket."""
    peer = transport.get_extra_info("peername")
    return str(peer[0]) if isinstance(peer, tuple) else ""


@web.middleware
async def timed(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Report each request's progress to its `Connection`, as the middleware of an aiohttp application.

    A response with a status below 400 counts as authenticated. The API has its own middleware instead (cp/api/app.py).
    """
    connection = connection_of(request)
    if connection is None:
        return await handler(request)
    connection.head_read()
    try:
        await connection.turn()
        response = await handler(request)
        if response.status < 400:  # on these ports, each handler authenticates its own clients
            connection.authenticated()
        return response
    finally:
        connection.response_sent()


def connection_of(request: web.Request) -> Connection | None:
    """Return the `Connection` that wraps a request's transport, or None if it is not wrapped or has closed."""
    protocol = request.transport.get_protocol() if request.transport is not None else None
    return protocol if isinstance(protocol, Connection) else None


class Site(web.BaseSite):
    """An aiohttp site that serves a bound socket with timeouts for slow clients.

    For each request, the application's middleware must call `head_read` and `response_sent` of its `Connection`.
    """

    def __init__(
        self,
        runner: web.BaseRunner,
        opened: socket.socket,
        tls: ssl.SSLContext | None,
        timeouts: ClientTimeouts,
    ) -> None:
        super().__init__(runner, ssl_context=tls)
        self._opened = opened
        self._tls_server: TlsServer | None = None
        self.timeouts = timeouts

    @property
    def name(self) -> str:
        return repr(self._opened)

    async def start(self) -> None:
        await super().start()
        server = self._runner.server
        assert server is not None, "the base class refuses a runner that is not set up"
        tls, connections = self._ssl_context, self.timeouts.connections
        self._tls_server = TlsServer(
            self._opened,
            tls,
            lambda: Connection(server(), self.timeouts),
            connections.alike() if connections else PerAddress(descriptors.limit(), "that of open files"),
            handshake_timeout_s=HANDSHAKE_S,
            cpu=self.timeouts.cpu if tls else None,
        )

    async def stop(self) -> None:
        if self._tls_server is not None:
            self._tls_server.close()
        await super().stop()
