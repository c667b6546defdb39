"""Follows the TCP connections of one network namespace, to tell how long each request waits. Pure.

It runs in the fault injector, so it imports only the standard library.
"""

from __future__ import annotations

import re
from collections import deque
from dataclasses import dataclass
from typing import Literal, NamedTuple

from dp.linux.packet_queue import ACK, FIN, RST, SYN, Packet

CONNECTIONS_MAX = 10_000
WAITS_MAX = 500
SHORTEST_WAIT_S = 0.02
"""Shorter waits are not reported."""
_REQUEST_LINE = re.compile(rb"(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) (/|http://)")
_CLIENT_ERROR = re.compile(rb"HTTP/1\.[01] (4\d\d)")
# The headers of HTTP/2's frames SETTINGS (as an acknowledgement), PING and WINDOW_UPDATE, and of RST_STREAM.
_HTTP2_CONTROL = (b"\0\0\0\4\1", b"\0\0\x08\6", b"\0\0\4\x08")
_HTTP2_CONTROL_BYTES_MAX = 64
_HTTP2_CANCELLATION = b"\0\0\4\3"

Outcome = Literal["open", "answered", "abandoned", "dropped", "refused"]
Key = tuple[str, int, int]


class Wait(NamedTuple):
    """The time between a request and the first byte of its response.

    Attributes:
        is_served: This namespace is the server.
        port: The server's port.
        began_s: The time of the request since the beginning of the fault; negative if it was earlier.
        silent_s: For how much of that time, at its end, the client sent nothing.
        outcome: `abandoned` if the client gave up. If the server closed the connection instead, `dropped` if it had
            read the request, and `refused` if not, which the kernel tells by a reset.
        is_withheld: The fault holds back its response.
    """

    is_served: bool
    peer: str
    port: int
    began_s: float
    seconds: float
    silent_s: float
    outcome: Outcome = "open"
    is_withheld: bool = False
    is_http: bool = False


@dataclass
class _Connection:
    is_served: bool
    sent_s: float
    is_new: bool = False
    began_s: float | None = None
    is_withheld: bool = False
    is_http: bool = False


def key_of(packet: Packet) -> Key:
    """Return the peer, its port and the local port, which identify a connection in both directions."""
    if packet.is_incoming:
        return packet.source, packet.source_port, packet.destination_port
    return packet.destination, packet.destination_port, packet.source_port


def is_opening(packet: Packet) -> bool:
    """Return whether a packet is the first of a TCP connection."""
    return packet.flags & (SYN | ACK) == SYN


def begins_http_request(packet: Packet) -> bool:
    """Return whether a packet begins a request of HTTP/1 without TLS."""
    return _REQUEST_LINE.match(packet.payload) is not None


def client_error(packet: Packet) -> int | None:
    """Return the status of an outgoing packet that begins a 4xx response of HTTP/1 without TLS."""
    found = None if packet.is_incoming else _CLIENT_ERROR.match(packet.payload)
    return int(found[1]) if found else None


class Connections:
    """The requests of a namespace that wait for a response, and those that have waited since the last `reset`."""

    def __init__(self) -> None:
        self._open: dict[Key, _Connection] = {}
        self._finished: deque[Wait] = deque(maxlen=WAITS_MAX)
        self._origin_s = 0.0

    def reset(self, now_s: float) -> None:
        """Forget the finished waits, and count the time from now."""
        self._finished.clear()
        self._origin_s = now_s

    def waits(self, now_s: float) -> list[Wait]:
        """Return the latest finished waits, and the longest open ones."""
        waiting = []
        for key in self._open:
            if wait := self._wait(key, "open", now_s):
                waiting.append(wait)
        return [*self._finished, *sorted(waiting, key=lambda wait: wait.began_s)[:WAITS_MAX]]

    def deliver(self, packet: Packet, now_s: float, *, is_served: bool) -> None:
        """Account for a TCP packet that reaches its receiver."""
        key = key_of(packet)
        is_from_client = packet.is_incoming == is_served
        if is_opening(packet):
            self._add(key, _Connection(is_served, now_s, is_new=True))
        elif packet.has_data and not _is_control_frame(packet):
            if key not in self._open:
                self._add(key, _Connection(is_served, now_s))
            if not is_from_client:
                self._finish(key, "answered", now_s)
            elif packet.payload.startswith(_HTTP2_CANCELLATION):
                self._finish(key, "abandoned", now_s)
            else:
                self._request(self._open[key], packet, now_s)
        if packet.flags & (FIN | RST) and key in self._open:
            by_server: Outcome = "refused" if packet.flags & RST else "dropped"
            self._finish(key, "abandoned" if is_from_client else by_server, now_s)
            del self._open[key]

    def withhold(self, packet: Packet) -> None:
        """Account for a packet of a server that the fault holds back."""
        connection = self._open.get(key_of(packet))
        if connection is None or not packet.has_data:
            return
        if connection.is_new:
            # This server speaks first, so its client has waited since it connected.
            connection.began_s = connection.sent_s
        connection.is_withheld = True

    def _add(self, key: Key, connection: _Connection) -> None:
        if len(self._open) >= CONNECTIONS_MAX:
            del self._open[next(iter(self._open))]
        self._open[key] = connection

    def _request(self, connection: _Connection, packet: Packet, now_s: float) -> None:
        if connection.began_s is None:
            connection.began_s = now_s
            connection.is_http = begins_http_request(packet)
        connection.sent_s = now_s
        connection.is_new = False

    def _finish(self, key: Key, outcome: Outcome, now_s: float) -> None:
        if wait := self._wait(key, outcome, now_s):
            self._finished.append(wait)
        connection = self._open[key]
        connection.began_s = None
        connection.is_new = False
        # On a multiplexed connection, later requests wait behind the withheld response.
        connection.is_withheld &= outcome == "abandoned"

    def _wait(self, key: Key, outcome: Outcome, now_s: float) -> Wait | None:
        connection = self._open[key]
        if connection.began_s is None or now_s - connection.began_s < SHORTEST_WAIT_S:
            return None
        peer, peer_port, local_port = key
        return Wait(
            is_served=connection.is_served,
            peer=peer,
            port=local_port if connection.is_served else peer_port,
            began_s=round(connection.began_s - self._origin_s, 3),
            seconds=round(now_s - connection.began_s, 3),
            silent_s=round(now_s - connection.sent_s, 3),
            outcome=outcome,
            is_withheld=connection.is_withheld,
            is_http=connection.is_http,
        )


def _is_control_frame(packet: Packet) -> bool:
    """Return whether a packet only maintains an HTTP/2 connection, so that it is neither request nor response."""
    return packet.size <= _HTTP2_CONTROL_BYTES_MAX and packet.payload.startswith(_HTTP2_CONTROL)
