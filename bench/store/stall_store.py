"""A store process that records the longest gap between two Raft ticks: the child process of bench_stall.

    python -m bench.store.stall_store --config-json '{"node_id": "n1", ...}'

There are three values. The first is the gap by the wall clock. The second excludes the time for which a
thread of the process was ready to run but no CPU was free (Linux reports it in schedstat; all threads
count, because another one may hold Python's interpreter lock). It contains computing, and waiting for the
disk or for a lock. The third is the CPU time of the event loop alone. They are in a small file beside the
data directory, mapped into memory, so that recording and reading them takes no time. Reading resets them to
zero.
"""

import contextlib
import mmap
import os
import struct
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from chaos.standalone_store import main
from raftstore.driver.interface import Driver, Links
from raftstore.replica.asyncio_replica import Replica
from raftstore.replica.core import ReplicaCore
from raftstore.replica.timers import TICK_S
from raftstore.settings import StoreConfig
from raftstore.state.storage import Storage

LOOK_S = 0.005
_SECONDS = struct.Struct("<ddd")


@dataclass(frozen=True, slots=True)
class Gap:
    """Longest gaps in seconds: by the wall clock, without waiting for a CPU, and CPU time alone."""

    clock_s: float
    own_s: float
    cpu_s: float

    def max(self, other: Gap) -> Gap:
        """The longest of each kind."""
        return Gap(
            max(self.clock_s, other.clock_s), max(self.own_s, other.own_s), max(self.cpu_s, other.cpu_s)
        )


class Gauge:
    """The longest gap so far, shared with other processes that open the same file."""

    def __init__(self, data_dir: Path | str) -> None:
        path = Path(f"{data_dir}.gap")
        if not path.exists():
            path.write_bytes(_SECONDS.pack(0.0, 0.0, 0.0))
        with path.open("r+b") as file:
            self._map = mmap.mmap(file.fileno(), _SECONDS.size)

    def note(self, clock_s: float, own_s: float, cpu_s: float) -> None:
        longest = Gap(*_SECONDS.unpack_from(self._map))
        found = longest.max(Gap(clock_s, own_s, cpu_s))
        if found != longest:
            _SECONDS.pack_into(self._map, 0, found.clock_s, found.own_s, found.cpu_s)

    def take(self) -> Gap:
        """The longest gap since the last call."""
        longest = Gap(*_SECONDS.unpack_from(self._map))
        _SECONDS.pack_into(self._map, 0, 0.0, 0.0, 0.0)
        return longest


@dataclass(frozen=True, slots=True)
class Moment:
    """Times in seconds. cpu: CPU time of the event loop's thread. waited: time that all threads waited for a CPU."""

    at: float
    cpu: float
    waited: float

    @classmethod
    def now(cls, waited: float) -> Moment:
        return cls(time.perf_counter(), time.thread_time(), waited)


def waited_s() -> float:
    """How long all threads of this process together were ready to run without a CPU; 0 if unknown."""
    total = 0
    for task in os.listdir("/proc/self/task"):
        with contextlib.suppress(OSError):  # the thread has ended
            total += int(Path(f"/proc/self/task/{task}/schedstat").read_bytes().split()[1])
    return total / 1e9


class GaugedCore(ReplicaCore):
    """A replica that records the gaps between its ticks, from the moment when it listens."""

    idle_tick_s = TICK_S  # otherwise the pauses of an idle replica would count as gaps

    def __init__(
        self,
        config: StoreConfig,
        storage: Storage,
        driver: Driver,
        links: Links,
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self._gauge = Gauge(config.data_dir)
        self._ticked = Moment.now(waited_s())
        self._looked_at = 0.0
        super().__init__(config, storage, driver, links, on_failed)

    def _one_iteration(self, now: float) -> None:
        before, waited = self._ticked, self._ticked.waited
        at = time.perf_counter()
        if at - before.at > LOOK_S or at - self._looked_at > LOOK_S:
            waited, self._looked_at = waited_s(), at
        self._ticked = Moment.now(waited)
        gap_s = self._ticked.at - before.at
        waiting_s = max(
            0.0, waited - before.waited
        )  # the time of a thread that has ended is not included any more
        own_s = max(self._ticked.cpu - before.cpu, gap_s - waiting_s)
        self._gauge.note(gap_s, own_s, self._ticked.cpu - before.cpu)
        super()._one_iteration(now)


class Gauged(Replica):
    core_type = GaugedCore


if __name__ == "__main__":
    sys.exit(main(replica_type=Gauged))
