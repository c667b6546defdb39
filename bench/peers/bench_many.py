"""10,000 proxies on one replica with two workers, and the share of each process in each kind of work.

The mesh and its changes are those of `peers`. RAFTMESH_BENCH_PROXIES chooses another size.

The store's share matters, because two things do not spread over cores: the store is one process, and each worker
holds the whole mesh and applies every change of it.
"""

import asyncio
import contextlib
import os
import statistics
from collections.abc import Iterator
from pathlib import Path

from bench.harness import Report, cpu_s, scratch_directory
from bench.peers.bench_peers import sizes
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import ControlPlane, a_durable_zone, pss_kb
from tests.support.peers import documents

PROXIES, QUICK = "10000", "20"
WORKERS = 2
ENDPOINTS, POLICIES = 50, 2


def run(report: Report) -> None:
    """Report the rows of `peers` with their slowest value, and CPU time and memory of each process."""
    open_many_files()
    proxies = sizes(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK if report.quick else PROXIES))[-1]
    with (
        scratch_directory() as scratch,
        a_durable_zone(
            Path(scratch), source=None, RAFTMESH_WORKERS=str(WORKERS), **MeshVariant.README.environment
        ) as plane,
    ):
        race = Race(plane, proxies, 1, quick=report.quick, mesh=MeshVariant.README)
        asyncio.run(_measure(report, plane, race, proxies))
    for (name, unit), values in race.samples.items():
        report.figure(name, statistics.median(values), unit)
        if len(values) > POLICIES:
            report.figure(f"{name}, slowest of {len(values)}", max(values), unit)


async def _measure(report: Report, plane: ControlPlane, race: Race, proxies: int) -> None:
    endpoints, policies = (1, 1) if report.quick else (ENDPOINTS, POLICIES)
    with contextlib.closing(race.fleet):
        with _shares(report, plane, "writing the mesh and connecting"):
            await race.connect()
        await race.rest(WORKERS)
        for role, pid in plane.children().items():
            report.figure(f"memory of {role}", pss_kb(pid) / 1024, "MB")
        with _shares(report, plane, f"{endpoints} changes of an endpoint"):
            for turn in range(endpoints):
                await race.measure("endpoint changed", documents.endpoint(turn, proxies))
        with _shares(report, plane, f"{policies} changes of a policy for all"):
            for turn in range(policies):
                await race.measure("MeshTimeout for all outbounds", documents.timeout(turn, proxies))


@contextlib.contextmanager
def _shares(report: Report, plane: ControlPlane, name: str) -> Iterator[None]:
    """Report the CPU time of each process during the block."""
    pids = plane.children()
    before_s = {role: cpu_s(pid) for role, pid in pids.items()}
    yield
    spent_s = {role: cpu_s(pid) - before_s[role] for role, pid in pids.items()}
    for role, seconds in spent_s.items():
        report.figure(f"{name}, CPU of {role}", seconds, "s", sum(spent_s.values()), "all processes")
