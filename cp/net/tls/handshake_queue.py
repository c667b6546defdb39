"""Begin TLS handshakes only as fast as the process can finish the work that follows them (ADR 251)."""

from __future__ import annotations

import math
import select
import socket
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from xds.server.idle import IdleQueue

# More handshakes begin than streams. A proxy that has its connection waits for its turn; one without it backs off.
AT_ONCE = 2
WAITING_MAX = 1024
# A client network that has had so many of the most recent handshakes waits behind the others. A proxy needs a few.
FREQUENT, RECENT = 8, 512


class _Waiter(NamedTuple):
    connection: socket.socket
    network: str
    on_turn: Callable[[bool], None]
    deadline: float


class HandshakeQueue:
    """The accepted connections that wait for their handshake.

    The newest goes first: Envoy gives up after a second, so the oldest would mostly be served too late. A handshake
    occupies no slot, so a client that stalls in it delays nobody. A waiting connection has neither a task nor a timer,
    because in a storm most clients give up, and those would take all the CPU time.
    """

    def __init__(self, idle: IdleQueue, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._idle = idle
        self._ordinary: deque[_Waiter] = deque()
        self._frequent: deque[_Waiter] = deque()
        self._recent: deque[str] = deque(maxlen=RECENT)

    def add(self, connection: socket.socket, network: str, on_turn: Callable[[bool], None]) -> None:
        """Queue a connection from a client network.

        Args:
            on_turn: Is called once: with True when the handshake may begin, or with False if the client has given up,
                it has waited too long, or too many newer connections wait.
        """
        waiter = _Waiter(connection, network, on_turn, time.monotonic() + self._timeout_s)
        _append(self._frequent if self._is_frequent(network) else self._ordinary, waiter)
        self._idle.submit(self._begin_some)

    def close(self) -> None:
        """Refuse all waiting connections."""
        self._expire(math.inf)

    def _expire(self, now: float) -> None:
        for queue in (self._ordinary, self._frequent):
            while queue and queue[0].deadline <= now:
                queue.popleft().on_turn(False)

    def _is_frequent(self, network: str) -> bool:
        return self._recent.count(network) >= FREQUENT

    def _begin_some(self) -> None:
        self._expire(time.monotonic())
        begun = 0
        while begun < AT_ONCE and (queue := self._ordinary or self._frequent):
            waiter = queue.pop()
            if queue is self._ordinary and self._is_frequent(waiter.network):
                _append(self._frequent, waiter)
            elif _has_hung_up(waiter.connection):
                waiter.on_turn(False)
            else:
                waiter.on_turn(True)
                self._recent.append(waiter.network)
                begun += 1
        if self._ordinary or self._frequent:
            self._idle.submit(self._begin_some)


def _append(queue: deque[_Waiter], waiter: _Waiter) -> None:
    queue.append(waiter)
    if len(queue) > WAITING_MAX:
        queue.popleft().on_turn(False)


def _has_hung_up(connection: socket.socket) -> bool:
    """Return whether the client has closed a connection, even if its ClientHello is still unread."""
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))
