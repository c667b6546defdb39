"""An asyncio transport for TLS that has no buffers while it is idle.

The TLS transports of asyncio and uvloop pass data through three buffers, which keep their largest size: 300 kB once
an Envoy has sent its node. Here OpenSSL reads and writes the socket itself, and frees its buffers between records.
"""

import asyncio
import contextlib
import os
import socket
import ssl
from collections.abc import Callable
from typing import Any, cast

RECORD_BYTES = 16 << 10
# The most TLS records that are read from one connection in one event-loop iteration.
RECORDS_AT_ONCE = 8
# With more unsent bytes than this, the protocol is told to pause writing until all of them are sent.
UNSENT_BYTES_MAX = 64 << 10


async def handshake(connection: socket.socket, tls: ssl.SSLContext) -> ssl.SSLSocket:
    """Perform the server side of a TLS handshake on a non-blocking socket, and return the TLS socket.

    Raises:
        OSError: The handshake failed. The socket has then been closed, as it has after a cancellation.
    """
    loop = asyncio.get_running_loop()
    secured = tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
    try:
        while True:
            try:
                secured.do_handshake()
            except ssl.SSLWantReadError:
                await until_ready(secured.fileno(), loop.add_reader, loop.remove_reader)
            except ssl.SSLWantWriteError:
                await until_ready(secured.fileno(), loop.add_writer, loop.remove_writer)
            else:
                return secured
    except BaseException:
        with contextlib.suppress(OSError):  # unread input would reset the connection, and hide TLS's alert
            os.read(secured.fileno(), RECORD_BYTES)
        secured.close()
        raise


async def until_ready(
    fd: int, add: Callable[[int, Callable[[], None]], None], remove: Callable[[int], bool]
) -> None:
    """Wait until a file descriptor is readable or writable, using the loop's matching add and remove methods."""
    ready = asyncio.Event()
    add(fd, ready.set)
    try:
        await ready.wait()
    finally:
        remove(fd)


class TlsTransport(asyncio.Transport):
    """An asyncio transport that reads and writes a TLS socket directly, and so keeps no buffers while it is idle.

    Args:
        secured: The socket after its handshake. The transport owns and closes it.
        peer: The client's socket address, which is reported as "peername".
        close_timeout_s: How long `close` waits for the client to read the remaining data and close its side.
    """

    def __init__(
        self, secured: ssl.SSLSocket, peer: object, protocol: asyncio.Protocol, close_timeout_s: float
    ) -> None:
        super().__init__(
            {"peername": peer, "socket": secured, "sslcontext": secured.context, "ssl_object": secured}
        )
        self._socket, self._fd = secured, secured.fileno()
        self._protocol = protocol
        self._close_timeout_s = close_timeout_s
        self._loop = asyncio.get_running_loop()
        self._unsent = bytearray()
        self._timer: asyncio.TimerHandle | None = None
        self._is_closing = self._is_closed = self._is_paused = False
        self.resume_reading()
        protocol.connection_made(self)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast("asyncio.Protocol", protocol)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        if not self._is_closing:
            self._loop.remove_reader(self._fd)

    def resume_reading(self) -> None:
        if not self._is_closing:
            self._loop.add_reader(self._fd, self._read)

    def get_write_buffer_size(self) -> int:
        return len(self._unsent)

    def write(self, data: Any) -> None:
        if self._is_closing:
            return
        was_idle = not self._unsent
        self._unsent += data
        if was_idle:
            self._send()
            if self._unsent:
                self._loop.add_writer(self._fd, self._writable)
        if len(self._unsent) > UNSENT_BYTES_MAX and not self._is_paused:
            self._is_paused = True
            self._protocol.pause_writing()

    def close(self) -> None:
        if not self._is_closing:
            self.pause_reading()
            self._is_closing = True
            self._timer = self._loop.call_later(self._close_timeout_s, self.abort)
            if not self._unsent:
                self._shut_down()

    def abort(self) -> None:
        if self._is_closed:
            return
        self._is_closing = self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._loop.remove_reader(self._fd)
        self._loop.remove_writer(self._fd)
        self._socket.close()
        self._unsent = bytearray()
        self._loop.call_soon(self._lost)

    def _lost(self) -> None:
        protocol, self._protocol = self._protocol, asyncio.Protocol()  # breaks the reference cycle
        protocol.connection_lost(None)

    def _read(self) -> None:
        """Read a few TLS records, and pass their data to the protocol.

        Records are read whole, because the event loop would not notice data that is left inside OpenSSL.
        """
        records, has_ended = [], False
        try:
            for _ in range(RECORDS_AT_ONCE):
                records.append(record := self._socket.recv(RECORD_BYTES))
                has_ended = not record
                # A short record mostly ends what the client has written. Otherwise the event loop calls again.
                if len(record) < RECORD_BYTES:
                    break
        except ssl.SSLWantReadError:
            pass
        except OSError:
            has_ended = True
        try:
            if data := b"".join(records):
                self._protocol.data_received(data)
        except Exception:
            self.abort()
            raise
        if has_ended:
            self.abort()

    def _send(self) -> None:
        try:
            while self._unsent:
                del self._unsent[: self._socket.send(self._unsent)]
        except ssl.SSLWantWriteError:
            pass
        except OSError:
            self.abort()

    def _writable(self) -> None:
        self._send()
        if self._unsent or self._is_closed:
            return
        self._loop.remove_writer(self._fd)
        if self._is_closing:
            self._shut_down()
        elif self._is_paused:
            self._is_paused = False
            self._protocol.resume_writing()

    def _shut_down(self) -> None:
        """Send TLS's close_notify, and discard input until the client closes its side.

        Closing a socket with unread input resets the connection, and the client would lose data that it has not read.
        """
        with contextlib.suppress(OSError):
            self._socket.unwrap()
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
        self._loop.add_reader(self._fd, self._discard)

    def _discard(self) -> None:
        with contextlib.suppress(OSError):
            if self._socket.recv(RECORD_BYTES):
                return
        self.abort()
