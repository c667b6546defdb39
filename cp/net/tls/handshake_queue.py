"""Begin TLS handshakes only as fast as the process can finish the work that follows them (ADR 251)."""

from __future__ import annotations

import asyncio
import select
import socket
from collections import deque
from typing import NamedTuple

from mesh.tasks.idle import IdleQueue

# More handshakes begin than streams. A proxy that has its connection waits for its turn; one without it backs off.
AT_ONCE = 2
WAITING_MAX = 1024
# A client network that has had so many of the most recent handshakes waits behind the others. A proxy needs a few.
FREQUENT, RECENT = 8, 512


class _Waiter(NamedTuple):
    connection: socket.socket
    network: str
    may_begin: asyncio.Future[bool]


class HandshakeQueue:
    """The accepted connections that wait for their handshake.

    The newest goes first: Envoy gives up after a second, so the oldest would mostly be served too late. A handshake
    occupies no slot, so a client that stalls in it delays nobody.
    """

    def __init__(self, idle: IdleQueue) -> None:
        self._idle = idle
        self._ordinary: deque[_Waiter] = deque()
        self._frequent: deque[_Waiter] = deque()
        self._recent: deque[str] = deque(maxlen=RECENT)

    async def turn(self, connection: socket.socket, network: str) -> None:
        """Wait until the handshake of a connection from a client network may begin.

        Raises:
            ConnectionAbortedError: The client has given up, or too many newer connections wait.
        """
        waiter = _Waiter(connection, network, asyncio.get_running_loop().create_future())
        _append(self._frequent if self._is_frequent(network) else self._ordinary, waiter)
        self._idle.submit(self._begin_some)
        if not await waiter.may_begin:
            raise ConnectionAbortedError("it has waited too long, because this replica is overloaded")

    def _is_frequent(self, network: str) -> bool:
        return self._recent.count(network) >= FREQUENT

    def _begin_some(self) -> None:
        begun = 0
        while begun < AT_ONCE and (queue := self._ordinary or self._frequent):
            waiter = queue.pop()
            if waiter.may_begin.cancelled():
                continue
            if queue is self._ordinary and self._is_frequent(waiter.network):
                _append(self._frequent, waiter)
            elif _has_hung_up(waiter.connection):
                waiter.may_begin.set_result(False)
            else:
                waiter.may_begin.set_result(True)
                self._recent.append(waiter.network)
                begun += 1
        if self._ordinary or self._frequent:
            self._idle.submit(self._begin_some)


def _append(queue: deque[_Waiter], waiter: _Waiter) -> None:
    queue.append(waiter)
    if len(queue) > WAITING_MAX:
        oldest = queue.popleft()
        if not oldest.may_begin.cancelled():
            oldest.may_begin.set_result(False)


def _has_hung_up(connection: socket.socket) -> bool:
    """Return whether the client has closed a connection, even if its ClientHello is still unread."""
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))
