"""Limits the connections of each address, so that one client cannot use all file descriptors of a process."""

from __future__ import annotations

import logging
import resource
import time
from collections import Counter

from raftstore.net.slots import network_of
from raftstore.net.throttled_log import ThrottledLog

log = logging.getLogger(__name__)


class PerAddress:
    """Allows `each_max` connections per IPv4 address, or per /64 network of IPv6, all of which one client may have.

    setting: the path of that limit's setting, for the log.
    """

    def __init__(self, each_max: int, setting: str) -> None:
        self._each_max = each_max
        self._setting = setting
        self._open: Counter[str] = Counter()
        self._throttled = ThrottledLog(log, time.monotonic)

    def open(self, address: str) -> bool:
        """Count a new connection, which needs a `close`. Returns False if the client has reached the limit."""
        client = network_of(address)
        if self._open[client] >= self._each_max:
            text = f"{address}: connection refused: it already has {self._each_max} open; the limit is {self._setting}"
            self._throttled.warning(client, text)
            return False
        self._open[client] += 1
        return True

    def close(self, address: str) -> None:
        """Stop counting one connection."""
        client = network_of(address)
        self._open[client] -= 1
        if not self._open[client]:
            del self._open[client]

    def alike(self) -> PerAddress:
        """The same limit with a separate count."""
        return PerAddress(self._each_max, self._setting)


def descriptors(part: int) -> int:
    """Return one `part`-th of the file descriptors that this process may open; at least 1."""
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(1, allowed // part)
