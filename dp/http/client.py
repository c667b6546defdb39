"""HTTP requests to the control plane, to Envoy and to applications, over TCP, TLS or a Unix socket.

Python's own client needs a third of the memory and of the time to start of an asynchronous one. A runner makes about
one request a second, so threads do.
"""

import asyncio
import contextlib
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field
from email.message import Message
from functools import cache
from http.client import HTTPConnection, HTTPException, HTTPSConnection, IncompleteRead
from typing import NamedTuple

from raftmesh_api.transport.addresses import connect_to_any, resolve

BODY_BYTES_MAX = 64 << 20
# Enough for one lost SYN.
CONNECT_S = 2.0


@dataclass(frozen=True, slots=True)
class Address:
    """A server's address: a Unix socket, or a host and port.

    Attributes:
        path: The path of the Unix socket; "" for TCP.
        context: The TLS context; None for plain text.
        source: The local address to connect from.
    """

    path: str = ""
    host: str = "127.0.0.1"
    port: int = 0
    context: ssl.SSLContext | None = field(default=None, compare=False)
    source: str = ""


def pass_address(host: str) -> str:
    """Return the source address whose connections to a local application are exempt from redirection."""
    return "::6" if ":" in host else "127.0.0.6"


@cache
def unverified_context() -> ssl.SSLContext:
    """Return the shared TLS context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


class Response(NamedTuple):
    """An HTTP response. Its header names are case-insensitive."""

    status: int
    headers: Message
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")


class Failed(OSError):
    """An HTTP request got no complete response. Its cause is the connection's error."""


class UnixConnection(HTTPConnection):
    """A connection to a server on a Unix socket."""

    def __init__(self, path: str, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def _connection(address: Address, timeout_s: float) -> HTTPConnection:
    if address.path:
        return UnixConnection(address.path, timeout_s)
    source = (address.source, 0) if address.source else None
    context = address.context
    if context is None:
        return HTTPConnection(address.host, address.port, timeout=timeout_s, source_address=source)
    hosts = resolve(address.host)

    def shake_hands(host: str) -> ssl.SSLSocket:
        # The limits are for each address of a name, so that a lost or frozen host leaves time for the next one.
        with socket.create_connection((host, address.port), min(timeout_s, CONNECT_S), source) as plain:
            plain.settimeout(timeout_s / len(hosts))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return context.wrap_socket(plain, server_hostname=address.host)

    connection = HTTPSConnection(address.host, address.port, context=context)
    connection.sock = connect_to_any(hosts, shake_hands)
    connection.sock.settimeout(timeout_s)
    return connection


class KeptConnections:
    """Keeps a connection to each server open between requests, which must be safe to repeat. It is thread-safe."""

    def __init__(self) -> None:
        # A connection that was verified with a former CA must not be used again.
        self._idle: dict[tuple[Address, ssl.SSLContext | None], HTTPConnection] = {}

    def take(self, address: Address) -> HTTPConnection | None:
        """Remove and return the idle connection to a server, if there is one."""
        return self._idle.pop((address, address.context), None)

    def keep(self, address: Address, connection: HTTPConnection) -> None:
        """Take over a connection whose last response was read completely."""
        if self._idle.setdefault((address, address.context), connection) is not connection:
            connection.close()

    def close(self) -> None:
        """Close the idle connections. Later requests open new ones."""
        with contextlib.suppress(KeyError):
            while True:
                self._idle.popitem()[1].close()


def request(
    address: Address,
    method: str,
    path: str,
    *,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
    timeout_s: float,
    limit_bytes: int = BODY_BYTES_MAX,
    is_total: bool = False,
    kept: KeptConnections | None = None,
) -> Response:
    """Make one blocking request. Raises Failed, also for an incomplete body.

    Args:
        timeout_s: The timeout of each step.
        limit_bytes: A longer body is truncated to this size plus one byte.
        is_total: Whether the timeout also limits the whole time to receive the response.
        kept: Supplies the connection, and gets it back after status 200. By default, each request has its own.
    """

    def exchange(connection: HTTPConnection) -> Response:
        with contextlib.ExitStack() as closing:
            closing.callback(connection.close)
            connection.request(method, path, body, dict(headers or {}))
            with _cut_after(connection.sock, timeout_s) if is_total else contextlib.nullcontext():
                response = connection.getresponse()
                content = response.read(limit_bytes + 1)
            if response.length and len(content) <= limit_bytes:
                raise IncompleteRead(content, response.length)
            # After an error, a load balancer should get the chance to choose another server.
            if kept and response.status == 200 and response.isclosed() and not response.will_close:
                closing.pop_all()
                kept.keep(address, connection)
            return Response(response.status, response.headers, content)

    try:
        if kept and (idle := kept.take(address)):
            # Its server may have closed it, or be lost, which must not take longer to notice than by connecting.
            with contextlib.suppress(OSError):
                idle.sock.settimeout(min(timeout_s, CONNECT_S))
                return exchange(idle)
        return exchange(_connection(address, timeout_s))
    except (OSError, HTTPException, UnicodeError) as error:
        raise Failed(str(error) or type(error).__name__) from error


@contextlib.contextmanager
def _cut_after(connected: socket.socket, timeout_s: float) -> Iterator[None]:
    """Shut the socket down and raise TimeoutError if the block is too slow: a server may send one byte at a time."""
    is_cut = threading.Event()

    def cut() -> None:
        is_cut.set()
        with contextlib.suppress(OSError):
            connected.shutdown(socket.SHUT_RDWR)

    timer = threading.Timer(timeout_s, cut)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        if is_cut.is_set():
            raise TimeoutError("timed out")


async def request_async(
    address: Address,
    method: str,
    path: str,
    *,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
    timeout_s: float,
    limit_bytes: int = BODY_BYTES_MAX,
    kept: KeptConnections | None = None,
) -> Response:
    """Make one request in a thread. Raises Failed, also if the request as a whole exceeds the timeout.

    The thread is a daemon: the runner can end although a control plane does not answer.
    """
    future: Future[Response] = Future()
    future.set_running_or_notify_cancel()  # the thread goes on if the caller is cancelled

    def call() -> None:
        try:
            response = request(
                address,
                method,
                path,
                headers=headers,
                body=body,
                timeout_s=timeout_s,
                limit_bytes=limit_bytes,
                kept=kept,
            )
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)
        else:
            future.set_result(response)

    threading.Thread(target=call, name="request", daemon=True).start()
    try:
        async with asyncio.timeout(timeout_s):
            return await asyncio.wrap_future(future)
    except TimeoutError as error:
        raise Failed(f"no response within {timeout_s:g} s") from error
