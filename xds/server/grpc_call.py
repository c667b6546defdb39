"""One bidirectional gRPC call, which exchanges encoded messages on an HTTP/2 stream (see grpc_connection.py).

The wire format is that of https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md: each message is prefixed with
a compression flag and its length, and the status is sent in the trailers. Compression and deadlines are not
implemented, because Envoy does not compress, and clients enforce their own deadlines.
"""

import asyncio
import contextlib
import struct
from collections.abc import Callable, Mapping
from typing import Protocol
from urllib.parse import quote

from h2.exceptions import ProtocolError

from xds.limits import (
    CALL_BYTES,
    FRAME_BYTES,
    PARSED_BYTE_CPU_S,
    REQUEST_BYTES_MAX,
    REQUESTS_AT_ONCE,
    STATUS_BYTES_MAX,
    STREAM_WINDOW_BYTES,
)
from xds.server.h2_server import H2Server
from xds.types import GRPC_STATUSES

_PREFIX = struct.Struct(">BI")
# With its 9-byte header, a DATA frame of this size fills one TLS record, which takes one system call.
_DATA_BYTES = FRAME_BYTES - 9
_HEADER_BYTES = 128  # the memory overhead of one header: two strings and a dict entry
_HEADERS = ((":status", "200"), ("content-type", "application/grpc"))
_UNESCAPED = bytes(range(0x20, 0x7F)).replace(b"%", b"")


class Connection(Protocol):
    """The part of `GrpcConnection` that a call uses.

    Attributes:
        calls: The open calls, by HTTP/2 stream ID.
        blocked: The calls that have unsent bytes, as an ordered set.
        is_writable: False while the transport's write buffer is full.
    """

    h2: H2Server
    calls: dict[int, Call]
    blocked: dict[Call, None]
    is_writable: bool

    def flush(self) -> None: ...
    def authenticated(self, proxy: str) -> None: ...
    def released(self, proxy: str) -> None: ...
    def probe(self, call: Call, on_answer: Callable[[], None]) -> None: ...
    def spend(self, cost_s: float) -> None: ...


class Call:
    """The server side of one gRPC call: a reader of its requests, and a `Transport` (stream.py).

    Messages are not kept after they have been read or sent. Flow control lets the client send at most one window beyond
    the data that the handler has asked for.

    Attributes:
        headers: The call's initial metadata.
        address: The client's IP address, or "" if it is unknown.
        on_buffered: Called whenever `held_bytes` may have changed.
        proxy: The client's node ID once it is authenticated, and "" before.
        is_admitted: Whether the call has passed admission.
        received_bytes: The total size of the request data received so far.
    """

    def __init__(self, connection: Connection, number: int, headers: Mapping[str, str], address: str) -> None:
        self.headers = headers
        self.address = address
        self.on_buffered: Callable[[Call], None] | None = None
        self.proxy = ""
        self.is_admitted = False
        self.received_bytes = 0
        self._fixed_bytes = CALL_BYTES + sum(_HEADER_BYTES + len(key) + len(headers[key]) for key in headers)
        self._connection = connection
        self._number = number
        self._received = bytearray()
        self._unacknowledged = 0
        self._unsent: list[memoryview] = []
        self._readable: asyncio.Future[None] | None = None
        self._drained: asyncio.Future[None] | None = None
        self._has_responded = self._is_half_closed = self._is_closed = False

    @property
    def held_bytes(self) -> int:
        """The bytes that count against memory budgets.

        After admission, these are only the unread bytes. Before it, a fixed overhead and all received bytes count,
        because a handler that waits for admission keeps the requests that it has read.
        """
        return len(self._received) if self.is_admitted else self._fixed_bytes + self.received_bytes

    @property
    def is_exhausted(self) -> bool:
        """Whether the client has finished sending, and all its requests have been read."""
        return self._is_half_closed and not self._received

    @property
    def is_closed(self) -> bool:
        """Whether either side has ended the call."""
        return self._is_closed

    # --- for the handler -----------------------------------------------------------------------

    def authenticated(self, proxy: str) -> None:
        """Record that the client has presented a valid token for the node ID `proxy`. Idempotent."""
        if not self._is_closed and not self.proxy:
            self.proxy = proxy
            self._connection.authenticated(proxy)

    def probe(self, on_answer: Callable[[], None]) -> None:
        """Send an HTTP/2 ping, and call `on_answer` when the client answers. This replaces an earlier callback."""
        if not self._is_closed:
            self._connection.probe(self, on_answer)

    async def read(self, bytes_max: int = REQUEST_BYTES_MAX) -> bytes | None:
        """Return the next request, or None if the client has finished sending or the call has ended.

        A request longer than `bytes_max` ends the call with RESOURCE_EXHAUSTED.
        """
        if self._received:
            await asyncio.sleep(0)  # a client with many small requests must not block the event loop
        while not self._is_closed:
            if (message := self._next(bytes_max)) is not None:
                return message
            if self._is_half_closed or self._is_closed:
                break
            self._readable = asyncio.get_running_loop().create_future()
            self._open_window()
            await self._readable
        return None

    async def read_several(self) -> list[bytes]:
        """Wait for the next request, and return it with a few short ones that have already arrived after it.

        The list is empty if the client has finished sending or the call has ended.
        """
        messages, message = [], await self.read()
        while message is not None:
            messages.append(message)
            has_more = 0 < len(self._received) <= FRAME_BYTES and len(messages) < REQUESTS_AT_ONCE
            message = self._next(REQUEST_BYTES_MAX) if has_more else None
        return messages

    def _next(self, bytes_max: int) -> bytes | None:
        """Remove and return the first buffered request, or None if it is incomplete.

        A compressed or oversized request ends the call, and also gives None.
        """
        if len(self._received) >= _PREFIX.size:
            is_compressed, length = _PREFIX.unpack_from(self._received)
            if is_compressed:
                self.end("UNIMPLEMENTED", "request: compression is not supported; disable it")
            elif length > bytes_max:
                self.end("RESOURCE_EXHAUSTED", f"request: exceeds {bytes_max} bytes")
            elif len(self._received) >= (end := _PREFIX.size + length):
                message = bytes(memoryview(self._received)[_PREFIX.size : end])
                del self._received[:end]
                self._connection.spend(length * PARSED_BYTE_CPU_S)
                if self.on_buffered is not None:
                    self.on_buffered(self)
                return message
        return None

    def send(self, *messages: bytes) -> None:
        """Write responses, and queue the part that the client is not ready to receive.

        The queue is unbounded, so the caller must limit how much it sends.
        """
        if not self._is_closed:
            parts = [part for data in messages for part in (_PREFIX.pack(0, len(data)), data)]
            self._unsent.append(memoryview(b"".join(parts)))
            self.resume()

    async def write(self, data: bytes) -> None:
        """Send one response, and wait until it has left the queue or the call has ended."""
        self.send(data)
        await self.drain()

    async def drain(self) -> None:
        """Wait until no response is queued, or the call has ended."""
        while self._unsent:
            self._drained = asyncio.get_running_loop().create_future()
            await self._drained

    def finish(self, response: bytes) -> None:
        """Complete a unary call: send its response, which must fit one frame, and the status OK in one write."""
        if not self._is_closed and self._connection.is_writable:
            self._unsent.append(memoryview(_PREFIX.pack(0, len(response)) + response))
            with contextlib.suppress(ProtocolError):
                self._send_frame()
        self.end("OK", "")

    def end(self, code: str, detail: str) -> None:
        """End the call with a gRPC status, such as "UNAVAILABLE", and a message. Later calls have no effect.

        Queued responses are discarded, because they may contain the certificate of a proxy whose token was revoked.
        """
        if self._is_closed:
            return
        self.closed()
        text = quote(detail.encode(errors="replace")[:STATUS_BYTES_MAX].strip(), _UNESCAPED)
        status = (("grpc-status", str(GRPC_STATUSES.index(code))), ("grpc-message", text))
        h2 = self._connection.h2
        with contextlib.suppress(ProtocolError):  # the client has closed the stream, too
            h2.send_headers(
                self._number, status if self._has_responded else _HEADERS + status, end_stream=True
            )
            if not self._is_half_closed:
                h2.reset_stream(self._number)
        self._connection.flush()

    def refuse_as_http(self, text: str) -> None:
        """End a request that is not gRPC with the status 415. Its client would take a gRPC error for a success."""
        if self._is_closed:
            return
        self.closed()
        h2 = self._connection.h2
        with contextlib.suppress(ProtocolError):  # the client has closed the stream, or its window
            h2.send_headers(self._number, ((":status", "415"), ("content-type", "text/plain")))
            h2.send_data(self._number, text.encode(), end_stream=True)
        self._connection.flush()

    # --- for the connection --------------------------------------------------------------------

    def receive(self, data: bytes, window_bytes: int) -> None:
        """Buffer the payload of a DATA frame, and wake the reader.

        Args:
            window_bytes: The frame's size for flow control, which includes padding.
        """
        self._received += data
        self.received_bytes += len(data)
        self._unacknowledged += window_bytes
        if self.on_buffered is not None:
            self.on_buffered(self)
        _wake(self._readable)

    def half_closed(self) -> None:
        """Record that the client has finished sending requests."""
        self._is_half_closed = True
        _wake(self._readable)

    def closed(self) -> None:
        """Mark the call as closed, discard its buffers, and wake the tasks that wait for it. Idempotent."""
        if self.proxy and not self._is_closed:
            self._connection.released(self.proxy)
        self._is_closed = True
        self._received.clear()
        self._unsent.clear()
        self._connection.calls.pop(self._number, None)
        self._connection.blocked.pop(self, None)
        _wake(self._readable)
        _wake(self._drained)

    def resume(self) -> None:
        """Write as much queued data as the client's flow-control windows and the socket accept."""
        try:
            while self._unsent and self._connection.is_writable and self._send_frame():
                self._connection.flush()  # after each frame, so that a full socket stops this loop
        except ProtocolError:
            self.closed()
        if self._unsent:
            self._connection.blocked[self] = None
        else:
            self._connection.blocked.pop(self, None)
            _wake(self._drained)

    def _send_frame(self) -> bool:
        """Pass one frame of queued data to h2. Return False if the flow-control window is exhausted."""
        h2, data = self._connection.h2, self._unsent[0]
        size = min(h2.local_flow_control_window(self._number), _DATA_BYTES)
        if size <= 0:
            return False
        if not self._has_responded:
            self._has_responded = True
            h2.send_headers(self._number, _HEADERS)
        h2.send_data(self._number, bytes(data[:size]))
        self._unsent[:1] = [data[size:]] if len(data) > size else []
        return True

    def _open_window(self) -> None:
        """Send a WINDOW_UPDATE once the client has used half of the stream's flow-control window."""
        if self._unacknowledged >= STREAM_WINDOW_BYTES // 2:
            with contextlib.suppress(ProtocolError):  # the connection is closing
                self._connection.h2.increment_flow_control_window(self._unacknowledged, self._number)
            self._unacknowledged = 0
            self._connection.flush()


def _wake(waiting: asyncio.Future[None] | None) -> None:
    if waiting is not None and not waiting.done():
        waiting.set_result(None)
