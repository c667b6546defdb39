"""Keep the last file descriptors of a process from its clients: the log, snapshots and key files need them.

The kernel always assigns the lowest free descriptor. So no connection has to be counted: if that descriptor is among
the highest that the limit allows, all others are in use. An idle HTTP connection then makes room for a new client, and
if there is none, the client is refused. The limit belongs to the process, and so does the state of this module.
"""

import asyncio
import logging
import os
import resource
import socket
import time

from cp.runtime.queries import NO_REQUEST, Query
from raftstore.net.throttled_log import ThrottledLog

log = logging.getLogger(__name__)

RESERVED_MAX = 128
# Until then, a connection may still be receiving its first request, or sending a response.
IDLE_S = 1.0
REPORTED_FOR_S = 3600.0
REMEDY = "raise the limit (LimitNOFILE, or ulimit -n), or find the clients that hold connections (ss -tn)"

SHORTAGE = Query("descriptors", NO_REQUEST, str)

_idle_since: dict[asyncio.Transport, float] = {}  # the oldest first
_throttled = ThrottledLog(log, time.monotonic)
_shortage = ("", -REPORTED_FOR_S)  # the last one, and its time


def limit() -> int:
    """Return the process's limit of open files."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def has_room(opened: socket.socket) -> bool:
    """Return whether a further connection would leave the reserved descriptors free. Any open socket will do."""
    try:
        lowest = os.dup(opened.fileno())
    except OSError:
        return False
    os.close(lowest)
    allowed = limit()
    return lowest < allowed - min(RESERVED_MAX, allowed // 8)


def begin_idle(transport: asyncio.Transport) -> None:
    """Allow a connection to be closed for a new one, until `end_idle`."""
    if not transport.is_closing():
        _idle_since.setdefault(transport, time.monotonic())


def end_idle(transport: asyncio.Transport) -> None:
    _idle_since.pop(transport, None)


def make_room() -> bool:
    """Close the connection that has been idle for longest, and return whether there was one. Log the shortage."""
    now = time.monotonic()
    while _idle_since:
        transport, since = next(iter(_idle_since.items()))
        if now - since < IDLE_S:
            break
        del _idle_since[transport]
        if not transport.get_write_buffer_size():
            transport.abort()
            _report("closed idle connections")
            return True
    _report("refused new connections")
    return False


def shortage() -> str:
    """Return what the last shortage has caused, if it was within the last hour; otherwise ""."""
    text, at = _shortage
    return text if time.monotonic() - at < REPORTED_FOR_S else ""


def _report(consequence: str) -> None:
    global _shortage
    text = f"ran out of file descriptors for clients, with a limit of {limit()} open files, and {consequence}"
    _shortage = text, time.monotonic()
    _throttled.warning(consequence, f"{text}; {REMEDY}")
