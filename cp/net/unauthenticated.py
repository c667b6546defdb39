"""Budgets of relayed gRPC connections until one of their calls is admitted. On the port for zones, all are relayed.

gRPC buffers what arrives for a call even if no handler reads it, so the relay passes on only a little before admission.
Beyond a number of such connections, the oldest one is closed: a zone is admitted within milliseconds, so clients that
keep connections open cannot lock it out.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass

from raftstore.net.throttled_log import ThrottledLog
from xds.server.addresses import network_of

log = logging.getLogger(__name__)

CONNECTIONS_MAX = 256
CONNECTIONS_PER_ADDRESS_MAX = 64
# Passed on before admission. The metadata of a call, which come first, have at most 16 KiB.
BYTES_MAX = 64 << 10
# A zone opens seven calls at once, and should get the reason for its refusal.
REFUSED_CALLS_MAX = 16
ADMISSION_S_MAX = 30.0


@dataclass(slots=True)
class _Connection:
    network: str
    admit: Callable[[], None]
    close: Callable[[], None]
    timer: asyncio.TimerHandle
    refused: int = 0


class UnauthenticatedConnections:
    """The connections without an admitted call, oldest first, by the name of their relay's socket."""

    def __init__(self) -> None:
        self._open: dict[bytes, _Connection] = {}
        self._throttled = ThrottledLog(log, time.monotonic)

    def add(self, name: bytes, address: str, admit: Callable[[], None], close: Callable[[], None]) -> None:
        """Count a connection until `forget`. admit: lifts its limit of bytes. close: aborts it."""
        network = network_of(address)
        of_network = [key for key, each in self._open.items() if each.network == network]
        if len(of_network) >= CONNECTIONS_PER_ADDRESS_MAX:
            self._close(of_network[0], "its address has too many such connections")
        elif len(self._open) >= CONNECTIONS_MAX:
            self._close(next(iter(self._open)), "there are too many such connections")
        reason = f"it has been open for {ADMISSION_S_MAX:g} s"
        timer = asyncio.get_running_loop().call_later(ADMISSION_S_MAX, self._close, name, reason)
        self._open[name] = _Connection(network, admit, close, timer)

    def record_admission(self, name: bytes, is_admitted: bool) -> None:
        """A call of a connection was admitted or refused."""
        if (connection := self._open.get(name)) is None:
            return
        if is_admitted:
            self.forget(name)
            connection.admit()
            return
        connection.refused += 1
        if connection.refused > REFUSED_CALLS_MAX:
            self._close(name, f"{connection.refused} of its calls were refused")

    def forget(self, name: bytes) -> None:
        """Stop counting a connection. Idempotent."""
        if (connection := self._open.pop(name, None)) is not None:
            connection.timer.cancel()

    def _close(self, name: bytes, reason: str) -> None:
        connection = self._open[name]
        self.forget(name)
        connection.close()
        self._throttled.warning(
            "closed", f"{connection.network}: closed an unauthenticated connection: {reason}"
        )
