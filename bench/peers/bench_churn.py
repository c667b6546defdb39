"""One replica, as store and worker, under endless changes: its memory, its disk, and its longest event-loop iterations.

Each second, 19 instances get another address, and a route changes; each of these reaches 100 proxies. Each minute, 100
proxies are replaced by new ones. RAFTMESH_BENCH_PROXIES and RAFTMESH_BENCH_MINUTES choose size and duration. Memory
rises until the windows of the past are full, so its growth is that of the last half.

The store grows for half an hour, until its feed is full, and the worker for five minutes. The table of resources that
were unacknowledged when a proxy left grows for longer; it holds at most 10,000 proxies. `pytest tests/faults -k
churn` checks the same in virtual time, for services that come and go under new names.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import statistics
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from bench.harness import Report, cpu_s, digits, scratch_directory, timed
from bench.peers import stopwatch
from bench.peers.bench_peers import sizes
from bench.peers.meshes import MeshVariant
from bench.peers.race import TIMEOUT_S, Race
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import ControlPlane, a_durable_zone, pss_kb
from tests.support.peers import documents

PROXIES, MINUTES = "1000", "100"
QUICK_PROXIES, QUICK_S = "20", 3.0
CHANGES_PER_S, REPLACED_PER_S = 20, 100 / 60
# Each waits for its answer; several, so that a slow answer does not lower the load.
WRITERS = 4
SAMPLES, GETS = 50, 11
LONG_MS = 50


def run(report: Report) -> None:
    """Print the state of both processes fifty times, then the results."""
    open_many_files()
    proxies = sizes(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK_PROXIES if report.quick else PROXIES))[
        -1
    ]
    seconds = QUICK_S if report.quick else 60 * float(os.environ.get("RAFTMESH_BENCH_MINUTES") or MINUTES)
    modules = os.pathsep.join((os.getcwd(), *stopwatch.__path__))
    with (
        scratch_directory() as scratch,
        a_durable_zone(
            Path(scratch),
            source=None,
            RAFTMESH_RAFT_EMBEDDED="never",
            PYTHONPATH=modules,
            **MeshVariant.README.environment,
        ) as plane,
    ):
        asyncio.run(Churn(report, plane, proxies).run(seconds))


class Churn:
    """The load, and what is measured under it."""

    def __init__(self, report: Report, plane: ControlPlane, proxies: int) -> None:
        self._report, self._plane, self._size = report, plane, proxies
        self._race = Race(plane, proxies, 1, quick=True, mesh=MeshVariant.README)
        self._running = deque(range(proxies))
        self._pids = plane.children()
        self._done = {"changes": 0, "replaced proxies": 0}
        self._memory_mb: dict[str, list[float]] = defaultdict(list)
        self._get_ms: list[float] = []
        self._disk_mb: list[float] = []

    async def run(self, seconds: float) -> None:
        """Raises ConnectionError if a stream was ended, and the errors of failed writes."""
        with contextlib.closing(self._race.fleet):
            await self._race.connect()
            for pid in self._pids.values():
                os.kill(pid, signal.SIGUSR2)
            start = time.monotonic()
            before_s = {role: cpu_s(pid) for role, pid in self._pids.items()}
            async with asyncio.TaskGroup() as group:
                load = [
                    *(
                        group.create_task(
                            self._repeat("changes", self._change, CHANGES_PER_S, first, WRITERS)
                        )
                        for first in range(WRITERS)
                    ),
                    group.create_task(self._repeat("replaced proxies", self._replace, REPLACED_PER_S)),
                ]
                await self._observe(seconds)
                for task in load:
                    task.cancel()
        seconds = time.monotonic() - start
        for name, count in self._done.items():
            self._report.figure(name, count / seconds, "1/s")
        for role, pid in self._pids.items():
            self._report.figure(f"{role}: CPU", (cpu_s(pid) - before_s[role]) / seconds * 100, "% of a core")
            self._summarise(role)
        early_ms, late_ms = map(
            statistics.median, (self._get_ms[: SAMPLES // 2], self._get_ms[SAMPLES // 2 :])
        )
        self._report.figure("GET in the last half", late_ms, "ms", early_ms, "the first half")
        self._report.figure("disk, most", max(self._disk_mb), "MB")

    async def _repeat(
        self, name: str, act: Callable[[int], Awaitable[object]], per_s: float, first: int = 0, step: int = 1
    ) -> None:
        start = time.monotonic()
        for turn in itertools.count(first, step):
            await asyncio.sleep(start + turn / per_s - time.monotonic())
            await act(turn)
            self._done[name] += 1

    async def _change(self, turn: int) -> None:
        if turn % CHANGES_PER_S == 0:
            document = documents.route(turn, self._size).document
        else:  # not one that is about to be replaced
            number = self._running[-1 - turn % (self._size // 2)]
            document = documents.dataplane(number, self._size, 1 + turn % 251)
        await self._race.write("PUT", document)

    async def _replace(self, turn: int) -> None:
        gone, new = self._running.popleft(), self._size + turn
        self._race.fleet.disconnect(gone)
        await self._race.write("DELETE", documents.dataplane(gone, self._size))
        await self._race.write("PUT", documents.dataplane(new, self._size))
        await asyncio.to_thread(self._race.token, new)
        await self._race.connect_proxy(new)
        self._running.append(new)

    async def _observe(self, seconds: float) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not all(self._done.values()):
                await asyncio.sleep(0.05)
        seen = dict.fromkeys(self._pids, 0)
        get = partial(self._plane.call, "GET", f"/meshes/{documents.MESH}")
        for number in range(1, SAMPLES + 1):
            await asyncio.sleep(seconds / SAMPLES)
            self._race.fleet.check()
            self._disk_mb.append(_size_mb(self._plane.log.parent / "data"))
            self._get_ms.append(statistics.median(await asyncio.to_thread(timed, get, GETS)) * 1e3)
            parts = [f"disk {digits(self._disk_mb[-1])} MB", f"GET {digits(self._get_ms[-1])} ms"]
            for role, pid in self._pids.items():
                self._memory_mb[role].append(memory_mb := pss_kb(pid) / 1024)
                found_ms = self._iterations_ms(role)
                longest_ms, seen[role] = max(found_ms[seen[role] :], default=0), len(found_ms)
                parts.append(f"{role} {digits(memory_mb)} MB, longest iteration {longest_ms:.0f} ms")
            self._report.note(f"after {seconds * number / SAMPLES:.0f} s: {'; '.join(parts)}")

    def _iterations_ms(self, role: str) -> list[float]:
        """The CPU time of each event-loop iteration so far that was not short (stopwatch/sitecustomize.py)."""
        lines = (self._plane.log.parent / f"iterations-{self._pids[role]}").read_text().split()
        return [float(line) for line in lines]

    def _summarise(self, role: str) -> None:
        found_ms, figure = self._iterations_ms(role), self._report.figure
        late_mb = self._memory_mb[role][SAMPLES // 2 :]
        figure(f"{role}: memory, most in the last half", max(late_mb), "MB", min(late_mb), "the least")
        figure(f"{role}: longest iteration", max(found_ms, default=0), "ms")
        figure(f"{role}: iterations above {LONG_MS} ms", sum(each > LONG_MS for each in found_ms), "")


def _size_mb(directory: Path) -> float:
    total = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # it has just been replaced
            total += path.stat().st_size
    return total / 2**20
