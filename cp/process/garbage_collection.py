"""Configures the garbage collector so that it does not block a worker.

A worker derives millions of objects for its proxies, almost without reference cycles. CPython traverses all of
them whenever their number has grown by a quarter (gc.get_threshold), and blocks the event loop meanwhile: 0.6 s for
1,500 proxies. Reference counting frees nearly everything, so only young objects are collected regularly.
A full collection runs when the process has become twice as large as after the last one, and as its proxies and
resources explain. So memory stays bounded, and a process that only grows with its mesh is never blocked.

CPython counts new objects minus freed ones. Where each new object replaces an old one, as in a full history, it would
collect the young ones seldom, and then block for 70 ms. So a timer collects them, too.

The store process has its own configuration (raftstore/replica/garbage_collection.py), because Raft tolerates even
shorter pauses.
"""

import asyncio
import contextlib
import gc
import os
from collections.abc import Callable, Iterator

from cp.limits import HISTORY_BYTES_MAX

# New objects before a collection of generation 0, and such collections before one of generation 1: some 3 ms.
YOUNG, OLDER_EVERY = 2_000, 10
NEVER = 1 << 30
CHECK_S = 1.0
GROWTH = 2.0
# A process grows to this size while its history fills, and a full collection would free nothing.
LEAST_BYTES = (128 << 20) + HISTORY_BYTES_MAX
# The estimated memory of a connected proxy, and of a resource with its indexes and derived values.
PROXY_BYTES, RESOURCE_BYTES = 100_000, 10_000

_growth: Growth | None = None  # of this process, once it is configured


def configure_worker_gc(loop: asyncio.AbstractEventLoop) -> None:
    """Configure the garbage collector of a worker process, and schedule its collections; once."""
    global _growth
    if _growth is not None:
        return
    gc.set_threshold(YOUNG, OLDER_EVERY, NEVER)
    growth = _growth = Growth(resident_bytes)

    def check() -> None:
        loop.call_later(CHECK_S, check)
        if not gc.isenabled():  # see pause_collection()
            return
        gc.collect(1)
        with contextlib.suppress(OSError):  # e.g. no free file descriptor: retry at the next check
            if growth.is_large():
                gc.collect()
                growth.collected()

    check()


def explain_growth(proxies: Callable[[], int], resources: Callable[[], int]) -> None:
    """Register the proxy and resource counts from which expected memory use is estimated.

    This has no effect in a process without configure_worker_gc().
    """
    if _growth is not None:
        _growth.explained = lambda: PROXY_BYTES * proxies() + RESOURCE_BYTES * resources()


@contextlib.contextmanager
def pause_collection() -> Iterator[None]:
    """Pause the garbage collector for a step of the start whose objects stay in use, such as imports or the first view.

    No effect in a process without configure_worker_gc().
    """
    if _growth is None:
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        # Moves all objects to the oldest generation without examining them. Unlike frozen ones, they can be collected.
        gc.freeze()
        gc.unfreeze()
        gc.enable()
        with contextlib.suppress(OSError):
            _growth.collected()


class Growth:
    """Decides when a full garbage collection is due.

    Args:
        size: Returns the process's resident memory in bytes.

    Attributes:
        explained: Returns the bytes that are known to be in use.
    """

    def __init__(self, size: Callable[[], int]) -> None:
        self._size = size
        self._after_last = LEAST_BYTES
        self.explained: Callable[[], int] = lambda: 0

    def is_large(self) -> bool:
        return self._size() > GROWTH * max(self._after_last, LEAST_BYTES + self.explained())

    def collected(self) -> None:
        """Record the size after a full collection."""
        self._after_last = max(LEAST_BYTES, self._size())


def resident_bytes() -> int:
    """Return the resident memory of this process (proc(5), statm)."""
    with open("/proc/self/statm", "rb", buffering=0) as statm:
        return int(statm.read(256).split()[1]) * os.sysconf("SC_PAGE_SIZE")
