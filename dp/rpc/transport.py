"""gRPC clients and servers whose messages are bytes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from typing import Any, Final, Protocol

from grpclib import client, const, server
from grpclib.config import Configuration
from grpclib.encoding.base import CodecBase
from grpclib.exceptions import GRPCError, StreamTerminatedError
from grpclib.protocol import H2Protocol
from h2.exceptions import H2Error

from dp.http.client import Address
from dp.http.server import unix_socket

logging.getLogger("grpclib").setLevel(logging.WARNING)  # it reports each stream that a client closes

UNAVAILABLE: Final = "UNAVAILABLE"
CONNECT_S: Final = 2.0
# A server that lost power does not close its connections. The same times as in Envoy's bootstrap.
_PINGS: Final = Configuration(
    _keepalive_time=5.0,
    _keepalive_timeout=3.0,
    _http2_max_pings_without_data=0,
    _http2_min_sent_ping_interval_without_data=1.0,
)


class RpcError(Exception):
    """A call ended with another status than OK. code: its name; UNAVAILABLE if the connection failed."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{code}: {detail}")
        self.code, self.detail = code, detail


class Stream(Protocol):
    """One end of a call. `recv_message` returns None when the other end has finished."""

    async def recv_message(self) -> bytes | None: ...

    async def send_message(self, message: bytes) -> None: ...


# Serves one call. May raise RpcError.
Method = Callable[[Stream], Awaitable[None]]


class _Bytes(CodecBase):
    __content_subtype__ = "proto"

    def encode(self, message: Any, message_type: Any) -> bytes:
        return bytes(message)

    def decode(self, data: bytes, message_type: Any) -> bytes:
        return data


class _Channel(client.Channel):
    """Does not wait 30 s for a dead server to end TLS (findings/grpclib-keepalive-waits-for-tls.sh)."""

    async def _create_connection(self) -> H2Protocol:
        if self._ssl is None:
            return await super()._create_connection()
        assert self._host is not None and self._port is not None
        _, protocol = await self._loop.create_connection(
            self._protocol_factory, self._host, self._port, ssl=self._ssl, ssl_shutdown_timeout=0.001
        )
        return protocol


class Channel:
    """A connection that is opened when a call needs it. pings: whether it is checked while a call is open."""

    def __init__(self, address: Address, *, pings: bool = False) -> None:
        where: Any = {"path": address.path} if address.path else {"host": address.host, "port": address.port}
        if address.context is not None:
            address.context.set_alpn_protocols(["h2"])
        config = _PINGS if pings else None
        self._channel = _Channel(**where, ssl=address.context, codec=_Bytes(), config=config)

    async def call(self, method: str, message: bytes, headers: Mapping[str, str], timeout_s: float) -> bytes:
        """The answer to one message. Raises RpcError."""
        unary: Any = client.UnaryUnaryMethod(self._channel, method, bytes, bytes)
        with _as_rpc_errors():
            try:
                return bytes(await unary(message, metadata=headers, timeout=timeout_s))
            except TimeoutError:
                self.close()  # the connection may be dead
                raise

    @contextlib.asynccontextmanager
    async def stream(self, method: str, headers: Mapping[str, str]) -> AsyncIterator[Stream]:
        """A call with messages in both directions. Raises RpcError, also when the block is left."""
        both = const.Cardinality.STREAM_STREAM
        with _as_rpc_errors():
            async with self._channel.request(method, both, bytes, bytes, metadata=headers) as stream:
                async with asyncio.timeout(CONNECT_S):
                    await stream.send_request()
                yield stream
                raise StreamTerminatedError("the stream has ended")  # replaced by the server's status, if any

    def close(self) -> None:
        self._channel.close()


@contextlib.contextmanager
def _as_rpc_errors() -> Iterator[None]:
    try:
        yield
    except GRPCError as error:
        raise RpcError(error.status.name, error.message or "") from None
    except (OSError, StreamTerminatedError, H2Error) as error:
        raise RpcError(UNAVAILABLE, str(error) or type(error).__name__) from None


class _Service:
    def __init__(self, methods: Mapping[str, Method]) -> None:
        self._methods = methods

    def __mapping__(self) -> dict[str, const.Handler]:
        return {path: _handler(method) for path, method in self._methods.items()}


def _handler(method: Method) -> const.Handler:
    async def handle(stream: Stream) -> None:
        try:
            await method(stream)
        except RpcError as error:
            raise GRPCError(const.Status[error.code], error.detail) from None

    return const.Handler(handle, const.Cardinality.STREAM_STREAM, bytes, bytes)


@contextlib.asynccontextmanager
async def serving(path: str, methods: Mapping[str, Method]) -> AsyncIterator[None]:
    """Serve methods, by their `/package.Service/Method`, on a Unix socket that only this user can open."""
    made = server.Server([_Service(methods)], codec=_Bytes())
    await made.start(sock=unix_socket(path))
    try:
        yield
    finally:
        made.close()
