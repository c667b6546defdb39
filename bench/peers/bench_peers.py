"""One replica of raftmesh beside one of Kuma with PostgreSQL, and beside a former build, with the same proxies.

The path of a kuma-cp comes from KUMA_CP, the former build from --against, and the numbers of proxies from
RAFTMESH_BENCH_PROXIES. RAFTMESH_BENCH_MESH names a variant of meshes.py. The sides run one after the other, because an
idle Kuma takes up to a core from the others.
"""

from __future__ import annotations

import asyncio
import os
import statistics
from pathlib import Path

from bench.harness import Report, digits, scratch_directory
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race, Samples
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import a_durable_zone, kuma
from tests.support.peers.documents import INSTANCES

SIZES, QUICK = "300,1000", "20"
RUNS = TURNS = 3
OURS, FORMER, KUMA = "raftmesh", "the other build", "Kuma"


def sizes(text: str) -> list[int]:
    """The numbers of proxies in a list such as "300,1000". Raises ValueError."""
    parts = text.split(",")
    if not all(part.isdecimal() and int(part) > 0 and int(part) % INSTANCES == 0 for part in parts):
        raise ValueError(
            f"RAFTMESH_BENCH_PROXIES: {text!r} is not a list of multiples of {INSTANCES}, such as {SIZES}"
        )
    return [int(part) for part in parts]


def run(report: Report) -> None:
    """Report each row with its ratios, and save a table of all sides for each size."""
    open_many_files()
    sides = [OURS] if report.against is None else [FORMER, OURS] * (1 if report.quick else RUNS)
    if kuma():
        sides.append(KUMA)
    else:
        report.note("KUMA_CP is not set, or PostgreSQL is not installed: Kuma is left out")
    for proxies in sizes(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK if report.quick else SIZES)):
        found: dict[str, Samples] = {}
        for side in sides:
            for row, values in _measured(report, side, proxies).items():
                found.setdefault(side, {}).setdefault(row, []).extend(values)
        _print(report, proxies, found)


def _measured(report: Report, side: str, proxies: int) -> Samples:
    load, (used_before, stolen_before) = os.getloadavg()[0], _ticks()
    program, source = kuma() if side == KUMA else "", report.against if side == FORMER else None
    turns = 1 if report.quick or side == KUMA else TURNS
    mesh = MeshVariant(os.environ.get("RAFTMESH_BENCH_MESH") or MeshVariant.KUMA)
    with scratch_directory() as scratch, a_durable_zone(Path(scratch), program, source) as plane:
        samples = asyncio.run(Race(plane, proxies, turns, quick=report.quick, mesh=mesh).run())
    used, stolen = _ticks()
    share = (stolen - stolen_before) / (used - used_before)
    report.note(f"{side}, {proxies} proxies: load average {load:.1f} at the start, steal time {share:.0%}")
    return samples


def _ticks() -> tuple[int, int]:
    """For how long the CPUs had work, and the part of that in which the host of this virtual machine ran others."""
    user, nice, system, _, _, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return user + nice + system + irq + softirq + steal, steal


def _print(report: Report, proxies: int, found: dict[str, Samples]) -> None:
    table = [[f"{proxies} proxies", *found], ["---"] * (1 + len(found))]
    for name, unit in found[OURS]:
        medians = {side: statistics.median(samples[name, unit]) for side, samples in found.items()}
        table.append([f"{name}, {unit}", *map(digits, medians.values())])
        title, ours = f"{proxies} proxies: {name}", medians.pop(OURS)
        if not medians:
            report.figure(title, ours, unit)
        for side, theirs in medians.items():
            report.figure(title, ours, unit, theirs, f"{side}'s")
    report.beside(f"{proxies}.md").write_text("".join(f"| {' | '.join(row)} |\n" for row in table))
