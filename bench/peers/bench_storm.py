"""All proxies connect at once to a replica with little CPU, as after the loss of another one. Needs root.

300 proxies at 3 % of a core are a rough model of 10,000 on a whole one. They have Envoy's connect timeout and back-off.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import random
import time
from collections.abc import Iterator
from pathlib import Path

from bench.harness import Report, scratch_directory
from bench.peers.fleet import address_of, client_tls
from bench.peers.race import Race
from bench.xds.envoys import READ_BYTES, Envoy, open_many_files
from bench.zones.control_planes import HOST, ControlPlane, a_durable_zone
from tests.support.peers import documents
from tests.support.peers.documents import MESH
from xds.types import ENDPOINT, ROUTE

PROXIES, QUICK = 300, 20
QUOTA_US, PERIOD_US = 3_000, 100_000
# The timeout is that of our bootstrap, and includes the TLS handshake. The back-off is Envoy's default for xDS.
CONNECT_S, BACKOFF_S, BACKOFF_S_MAX = 1.0, 0.5, 30.0
WRITE_EVERY_S, WRITE_S = 5.0, 10.0
STORM_S_MAX = 600.0
CGROUPS = Path("/sys/fs/cgroup")


def run(report: Report) -> None:
    """Report the failed writes, and when the proxies were served."""
    if not os.access(CGROUPS, os.W_OK):
        report.note("left out, because only root can limit the CPU time of a replica")
        return
    open_many_files()
    proxies = QUICK if report.quick else PROXIES
    ours = _measure(proxies, None)
    theirs = _measure(proxies, report.against) if report.against else {}
    report.note(f"a proxy that was never served counts with {STORM_S_MAX:g} s")
    for (name, unit), value in ours.items():
        report.figure(name, value, unit, theirs.get((name, unit)), "the other build's")


def _measure(proxies: int, source: Path | None) -> dict[tuple[str, str], float]:
    with (
        scratch_directory() as scratch,
        _limited_cgroup() as members,
        a_durable_zone(Path(scratch), source=source) as plane,
    ):
        storm = _Storm(plane, proxies)
        asyncio.run(storm.run(members))
    served_s = sorted(storm.served_s.get(number, STORM_S_MAX) for number in range(proxies))
    return {
        ("failed writes", "%"): 100 * storm.writes.count(False) / len(storm.writes),
        ("proxies served", "%"): 100 * len(storm.served_s) / proxies,
        ("a tenth of the proxies served", "s"): served_s[proxies // 10],
        ("half of the proxies served", "s"): served_s[proxies // 2],
        ("the last proxy served", "s"): served_s[-1],
    }


@contextlib.contextmanager
def _limited_cgroup() -> Iterator[Path]:
    """Create a cgroup with the CPU quota, and yield the file to which the IDs of its processes are written."""
    is_unified = (CGROUPS / "cgroup.controllers").exists()
    cgroup = (CGROUPS if is_unified else CGROUPS / "cpu") / f"raftmesh-storm-{os.getpid()}"
    cgroup.mkdir()
    try:
        if is_unified:
            (cgroup / "cpu.max").write_text(f"{QUOTA_US} {PERIOD_US}")
        else:
            (cgroup / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (cgroup / "cpu.cfs_quota_us").write_text(str(QUOTA_US))
        yield cgroup / "cgroup.procs"
    finally:
        cgroup.rmdir()


class _Storm:
    """The clients of one replica.

    Attributes:
        served_s: By the number of a proxy, the seconds until it had its routes and endpoints.
        writes: Whether each write succeeded in time.
    """

    def __init__(self, plane: ControlPlane, proxies: int) -> None:
        self.served_s: dict[int, float] = {}
        self.writes: list[bool] = []
        self._plane = plane
        self._proxies = proxies
        self._race = Race(plane, proxies, 1)
        self._tls = client_tls()

    async def run(self, cgroup_members: Path) -> None:
        await self._race.register()
        await self._race.write("PUT", documents.spare(0))
        await self._race.quiet()
        for pid in self._plane.pids():
            cgroup_members.write_text(str(pid))
        start = time.monotonic()
        async with asyncio.TaskGroup() as group:
            proxies = [
                group.create_task(self._stay_connected(number, start)) for number in range(self._proxies)
            ]
            while len(self.served_s) < self._proxies and time.monotonic() < start + STORM_S_MAX:
                await asyncio.gather(self._write(), asyncio.sleep(WRITE_EVERY_S))
            for proxy in proxies:
                proxy.cancel()

    async def _write(self) -> None:
        try:
            await asyncio.wait_for(self._race.write("PUT", documents.spare(1 + len(self.writes))), WRITE_S)
        except OSError:
            self.writes.append(False)
        else:
            self.writes.append(True)

    async def _stay_connected(self, number: int, start: float) -> None:
        envoy = Envoy(f"{MESH}.dp-{number}", False, set())
        jitter = random.Random(number)
        for attempt in itertools.count():
            await asyncio.sleep(jitter.uniform(0, min(BACKOFF_S * 2**attempt, BACKOFF_S_MAX)))
            with contextlib.suppress(OSError):
                async with asyncio.timeout(CONNECT_S):
                    reader, writer = await asyncio.open_connection(
                        HOST,
                        self._plane.ports["DP_SERVER"],
                        ssl=self._tls,
                        local_addr=(address_of(number), 0),
                    )
                with contextlib.closing(writer):
                    writer.write(envoy.hello())
                    while data := await reader.read(READ_BYTES):
                        writer.write(envoy.receive(data))
                        if envoy.count(ROUTE) and envoy.count(ENDPOINT):
                            self.served_s.setdefault(number, time.monotonic() - start)
