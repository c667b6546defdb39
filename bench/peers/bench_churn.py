"""One replica, as store and worker, under endless changes: its memory, its disk, and its longest pauses.

Each second, 19 instances get another address, and a route changes; each of these reaches 100 proxies. Each minute, 100
proxies are replaced by new ones. RAFTMESH_BENCH_PROXIES and RAFTMESH_BENCH_MINUTES choose size and duration. Memory
rises until the windows of the past are full (ADR 52), so its growth is that of the last half.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import sys
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable
from pathlib import Path

from bench.harness import Report, cpu_s, digits, percentile, scratch_directory
from bench.peers import documents
from bench.peers.bench_peers import sizes
from bench.peers.race import TIMEOUT_S, Race
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import ControlPlane, a_durable_zone, pss_kb

PROXIES, MINUTES = "1000", "100"
QUICK_PROXIES, QUICK_S = "20", 3.0
CHANGES_PER_S, REPLACED_PER_S = 20, 100 / 60
# Each waits for its answer; several, so that a slow answer does not lower the load.
WRITERS = 4
SAMPLES = 50
PAUSE_MS = 50
# The store takes part in a linearizable read.
PROBED = {"worker-0": "/meshes/default", "store": "/meshes/default?consistency=linearizable"}


def run(report: Report) -> None:
    """Print the state of both processes fifty times, then the results."""
    open_many_files()
    proxies = sizes(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK_PROXIES if report.quick else PROXIES))[
        -1
    ]
    seconds = QUICK_S if report.quick else 60 * float(os.environ.get("RAFTMESH_BENCH_MINUTES") or MINUTES)
    with (
        scratch_directory() as scratch,
        a_durable_zone(Path(scratch), RAFTMESH_RAFT_EMBEDDED="never") as plane,
    ):
        asyncio.run(Churn(report, plane, proxies).run(seconds))


class Churn:
    """The load, and what is measured under it."""

    def __init__(self, report: Report, plane: ControlPlane, proxies: int) -> None:
        self._report, self._plane, self._size = report, plane, proxies
        self._race = Race(plane, proxies, 1, quick=True)
        self._running = deque(range(proxies))
        self._pids = plane.children()
        self._done = {"changes": 0, "replaced proxies": 0}
        self._memory_mb: dict[str, list[float]] = defaultdict(list)
        self._pauses_ms: dict[str, list[float]] = defaultdict(list)
        self._disk_mb: list[float] = []

    async def run(self, seconds: float) -> None:
        """Raises ConnectionError if a stream was ended, and the errors of failed writes."""
        with contextlib.closing(self._race.fleet):
            await self._race.connect()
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
                    *(group.create_task(self._probe(role, path)) for role, path in PROBED.items()),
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
        await self._race.fleet.connect(new)
        self._running.append(new)

    async def _probe(self, role: str, path: str) -> None:
        arguments = map(str, (self._plane.ports["API_SERVER_HTTP"], path, self._pids[role]))
        probe = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "bench.peers.probe", *arguments, stdout=asyncio.subprocess.PIPE
        )
        assert probe.stdout is not None
        try:
            async for line in probe.stdout:
                self._pauses_ms[role].append(float(line))
        finally:
            with contextlib.suppress(ProcessLookupError):
                probe.kill()
            await probe.wait()
        raise ConnectionError(f"GET {path} failed")

    async def _observe(self, seconds: float) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not (all(self._done.values()) and all(self._pauses_ms[role] for role in PROBED)):
                await asyncio.sleep(0.05)
        seen = dict.fromkeys(self._pids, 0)
        for number in range(1, SAMPLES + 1):
            await asyncio.sleep(seconds / SAMPLES)
            self._race.fleet.check()
            self._disk_mb.append(_size_mb(self._plane.log.parent / "data"))
            parts = [f"disk {digits(self._disk_mb[-1])} MB"]
            for role, pid in self._pids.items():
                self._memory_mb[role].append(memory_mb := pss_kb(pid) / 1024)
                longest_ms = max(self._pauses_ms[role][seen[role] :], default=0)
                seen[role] = len(self._pauses_ms[role])
                parts.append(f"{role} {digits(memory_mb)} MB, longest pause {longest_ms:.0f} ms")
            self._report.note(f"after {seconds * number / SAMPLES:.0f} s: {'; '.join(parts)}")

    def _summarise(self, role: str) -> None:
        memory_mb, pauses_ms, figure = self._memory_mb[role], self._pauses_ms[role], self._report.figure
        late_mb = memory_mb[SAMPLES // 2 :]
        figure(f"{role}: memory, most in the last half", max(late_mb), "MB", min(late_mb), "the least")
        figure(f"{role}: pause, p99", percentile(pauses_ms, 0.99), "ms")
        figure(f"{role}: pause, longest", max(pauses_ms), "ms")
        long = sum(each > PAUSE_MS for each in pauses_ms)
        figure(f"{role}: pauses above {PAUSE_MS} ms", long, "", len(pauses_ms), "all requests")


def _size_mb(directory: Path) -> float:
    total = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # it has just been replaced
            total += path.stat().st_size
    return total / 2**20
