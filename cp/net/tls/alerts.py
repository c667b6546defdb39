"""Tells a client why its TLS handshake failed.

asyncio and uvloop close the connection of a failed handshake before they send TLS's alert. A client with a certificate
that is not trusted then only learns that the connection was reset, and looks for the error in the network.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from contextvars import ContextVar
from typing import Any

CONNECTION: ContextVar[socket.socket | None] = ContextVar("CONNECTION", default=None)
"""The connection whose handshake the current task performs."""


class _AlertingObject(ssl.SSLObject):
    connection: socket.socket | None = None
    outgoing: ssl.MemoryBIO | None = None

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError:
            if self.connection is not None and self.outgoing is not None:
                with contextlib.suppress(OSError):  # the client may be gone
                    self.connection.send(self.outgoing.read())
            raise


class AlertingContext(ssl.SSLContext):
    """A server's context that sends alerts to the client of CONNECTION."""

    sslobject_class = _AlertingObject

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *args: Any, **named: Any) -> Any:
        connection = super().wrap_bio(incoming, outgoing, *args, **named)
        if isinstance(connection, _AlertingObject):
            connection.connection, connection.outgoing = CONNECTION.get(), outgoing
        return connection
