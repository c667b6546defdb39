"""All proxies connect at once to a replica with little CPU, as after the loss of another one. Needs root.

300 proxies at 3 % of a core are a rough model of 10,000 on a whole one. They reconnect as real proxies do.

They have the connect timeout and back-off of our bootstrap, but send no pings. A write is tried every five seconds,
with a deadline of ten. The results are the share of failed writes, and the times until a tenth, half and all of the
proxies are served. A former build runs for twice our time.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

from bench.harness import Report, scratch_directory
from bench.peers.fleet import address_of
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race
from bench.peers.reconnecting import ReconnectingProxy
from bench.peers.targets import verdict
from bench.xds.envoys import Envoy, open_many_files
from bench.zones.control_planes import HOST, ControlPlane, a_durable_zone
from tests.support.peers import documents
from tests.support.peers.documents import MESH

PROXIES, QUICK = 300, 20
QUOTA_US, PERIOD_US = 3_000, 100_000
WRITE_EVERY_S, WRITE_S = 5.0, 10.0
STORM_S_MAX = 900.0
FAILED_PERCENT_MAX = 5
TIME_RATIO_MAX = 0.5
FAILED_WRITES = ("failed writes", "%")
SERVED = ("proxies served", "%")
LAST_SERVED = ("the last proxy served", "s")
IS_UNIFIED = Path("/sys/fs/cgroup/cgroup.controllers").exists()
CGROUPS = Path("/sys/fs/cgroup" if IS_UNIFIED else "/sys/fs/cgroup/cpu")


def run(report: Report) -> None:
    """Report the failed writes, and when the proxies were served."""
    if not os.access(CGROUPS, os.W_OK):
        report.note("left out, because only root can limit the CPU time of a replica")
        return
    open_many_files()
    proxies = QUICK if report.quick else PROXIES
    ours = _measure(proxies, None, STORM_S_MAX)
    # The other build may never finish, so it only runs until the target is decided.
    limit_s = ours[LAST_SERVED] / TIME_RATIO_MAX
    theirs = _measure(proxies, report.against, limit_s) if report.against else {}
    report.note("a proxy that was never served counts with the time limit of its run")
    for (name, unit), value in ours.items():
        report.figure(name, value, unit, theirs.get((name, unit)), "the other build's")
    has_few_failures = ours[FAILED_WRITES] <= FAILED_PERCENT_MAX
    report.note(f"{verdict(has_few_failures)}: at most {FAILED_PERCENT_MAX} % of the writes fail")
    if theirs:
        is_fast = ours[SERVED] == 100 and theirs[LAST_SERVED] >= limit_s
        report.note(
            f"{verdict(is_fast)}: the last proxy is served in {TIME_RATIO_MAX} x the other build's time"
        )


def _measure(proxies: int, source: Path | None, limit_s: float) -> dict[tuple[str, str], float]:
    with (
        scratch_directory() as scratch,
        _limited_cgroup() as members,
        a_durable_zone(Path(scratch), source=source, **MeshVariant.README.environment) as plane,
    ):
        storm = _Storm(plane, proxies)
        asyncio.run(storm.run(members, limit_s))
    served_s = sorted(storm.served_s.get(number, limit_s) for number in range(proxies))
    return {
        FAILED_WRITES: 100 * storm.writes.count(False) / len(storm.writes),
        SERVED: 100 * len(storm.served_s) / proxies,
        ("a tenth of the proxies served", "s"): served_s[proxies // 10],
        ("half of the proxies served", "s"): served_s[proxies // 2],
        LAST_SERVED: served_s[-1],
    }


@contextlib.contextmanager
def _limited_cgroup() -> Iterator[Path]:
    """Create a cgroup with the CPU quota, and yield the file to which the IDs of its processes are written."""
    cgroup = CGROUPS / f"raftmesh-storm-{os.getpid()}"
    cgroup.mkdir()
    try:
        if IS_UNIFIED:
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
        self._race = Race(plane, proxies, 1, mesh=MeshVariant.README)

    async def run(self, cgroup_members: Path, limit_s: float) -> None:
        await self._race.register()
        await self._race.write("PUT", documents.spare(0))
        proxies = [
            ReconnectingProxy(
                Envoy(f"{MESH}.dp-{number}", False, set(), self._race.token(number)), address_of(number)
            )
            for number in range(self._proxies)
        ]
        await self._race.quiet()
        for pid in self._plane.pids():
            cgroup_members.write_text(str(pid))
        start = time.monotonic()
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(proxy.run([HOST], self._plane.ports["DP_SERVER"])) for proxy in proxies
            ]
            while not all(proxy.served_at for proxy in proxies) and time.monotonic() < start + limit_s:
                await asyncio.gather(self._write(), asyncio.sleep(WRITE_EVERY_S))
            for task in tasks:
                task.cancel()
        for number, proxy in enumerate(proxies):
            if proxy.served_at:
                self.served_s[number] = proxy.served_at - start

    async def _write(self) -> None:
        try:
            async with asyncio.timeout(WRITE_S):
                await self._race.write("PUT", documents.spare(1 + len(self.writes)))
        except OSError:
            self.writes.append(False)
        else:
            self.writes.append(True)
