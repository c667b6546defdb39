"""One replica of raftmesh beside Kuma with PostgreSQL, istiod and a former build, with the same proxies.

The paths of kuma-cp and istiod come from KUMA_CP and ISTIOD, the former build from --against, and the numbers of
proxies from RAFTMESH_BENCH_PROXIES. RAFTMESH_BENCH_MESH names a variant of meshes.py. The sides run one after the
other, because an idle Kuma takes up to a core from the others.
"""

import asyncio
import itertools
import os
import statistics
import time
from pathlib import Path

from bench.harness import Report, digits, scratch_directory
from bench.peers import istiod, profiles, targets
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race, Samples
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import a_durable_zone, kuma, three_replicas
from tests.support.peers.documents import INSTANCES

SIZES, QUICK = "300,1000", "20"
# With five turns, the ratios of a change varied by a fifth between runs.
RUNS, TURNS = 5, 15
OURS, FORMER, KUMA, ISTIOD = "raftmesh", "the other build", "Kuma", "istiod"
ISTIOD_WITH_STORE = "istiod with its store"
# Otherwise the first replica would send proxies to the others before it is killed.
UNBALANCED = {"RAFTMESH_XDS_SERVER_STREAMS_BALANCE_PER_SECOND": "0"}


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
    mesh = MeshVariant(os.environ.get("RAFTMESH_BENCH_MESH") or MeshVariant.README)
    all_sizes = sizes(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK if report.quick else SIZES))
    found: dict[int, dict[str, Samples]] = {proxies: {} for proxies in all_sizes}
    # Sizes take turns as the sides do, because the speed of a machine drifts.
    for sides in _rounds(report, mesh, has_growth=len(all_sizes) > 1):
        for proxies, side in itertools.product(all_sizes, sides):
            for row, values in _measured(report, side, proxies, mesh).items():
                found[proxies].setdefault(side, {}).setdefault(row, []).extend(values)
    by_size: dict[int, targets.Medians] = {}
    for proxies, by_side in found.items():
        medians = {side: _medians(samples) for side, samples in by_side.items()}
        by_size[proxies] = medians[OURS]
        _print(report, proxies, medians)
        if FORMER in medians:
            missed = targets.judge(report, proxies, mesh, ours=medians[OURS], former=medians[FORMER])
            _profile(report, proxies, mesh, phases=missed)
    targets.report_growth(report, by_size)


def _rounds(report: Report, mesh: MeshVariant, *, has_growth: bool) -> list[list[str]]:
    """Return the sides of each round, in order, and note which are left out."""
    sides = [OURS] if report.against is None else [FORMER, OURS]
    if reason := istiod.unavailable(mesh):
        report.note(f"{reason}: istiod is left out")
    else:
        sides += [ISTIOD, ISTIOD_WITH_STORE]
    is_repeated = (has_growth or report.against is not None) and not report.quick
    rounds = [sides] * (RUNS if is_repeated else 1)
    if mesh is not MeshVariant.KUMA:
        report.note("RAFTMESH_BENCH_MESH is not kuma: Kuma is left out")
    elif kuma():
        rounds.append([KUMA])
    else:
        report.note("KUMA_CP is not set, or PostgreSQL is not installed: Kuma is left out")
    return rounds


def _measured(report: Report, side: str, proxies: int, mesh: MeshVariant) -> Samples:
    start = time.monotonic()
    load, (used_before, stolen_before) = os.getloadavg()[0], _ticks()
    turns = 1 if report.quick or side == KUMA else TURNS
    with scratch_directory() as scratch:
        home = Path(scratch)
        if side in (ISTIOD, ISTIOD_WITH_STORE):
            with_store = side == ISTIOD_WITH_STORE
            samples = asyncio.run(
                istiod.measure(home, proxies, turns, quick=report.quick, with_store=with_store)
            )
        else:
            program = kuma() if side == KUMA else ""
            source = report.against if side == FORMER else None
            with a_durable_zone(home, program, source, **mesh.environment) as plane:
                race = Race(
                    plane, proxies, turns, quick=report.quick, mesh=mesh, with_runners=mesh.has_runners
                )
                samples = asyncio.run(race.run())
            if side != KUMA:
                with three_replicas(home, source, **mesh.environment, **UNBALANCED) as (first, *others):
                    race = Race(first, proxies, turns, quick=report.quick, mesh=mesh)
                    samples |= asyncio.run(race.fail_over(others))
    used, stolen = _ticks()
    share = (stolen - stolen_before) / (used - used_before)
    report.note(
        f"{side}, {proxies} proxies: {time.monotonic() - start:.0f} s, "
        f"load average {load:.1f} at the start, steal time {share:.0%}"
    )
    return samples


def _profile(report: Report, proxies: int, mesh: MeshVariant, *, phases: set[str]) -> None:
    """Save the profiles of some phases. They come from another run, because the profiler slows it down."""
    if not phases or not profiles.is_available(report):
        return
    turns = 1 if report.quick else TURNS
    with (
        scratch_directory() as scratch,
        a_durable_zone(Path(scratch), source=None, **mesh.environment) as plane,
    ):
        profiler = profiles.Profiler(plane.process.pid, phases)
        race = Race(
            plane,
            proxies,
            turns,
            quick=report.quick,
            mesh=mesh,
            with_runners=mesh.has_runners,
            phase=profiler.phase,
        )
        asyncio.run(race.run())
    profiler.save(report, f"{proxies}-{mesh}-profile.txt")


def _ticks() -> tuple[int, int]:
    """For how long the CPUs had work, and the part of that in which the host of this virtual machine ran others."""
    user, nice, system, _, _, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return user + nice + system + irq + softirq + steal, steal


def _medians(samples: Samples) -> targets.Medians:
    return {row: statistics.median(values) for row, values in samples.items()}


def _print(report: Report, proxies: int, found: dict[str, targets.Medians]) -> None:
    table = [[f"{proxies} proxies", *found], ["---"] * (1 + len(found))]
    for name, unit in found[OURS]:
        medians = {side: rows[name, unit] for side, rows in found.items() if (name, unit) in rows}
        table.append(
            [f"{name}, {unit}", *(digits(medians[side]) if side in medians else "" for side in found)]
        )
        title, ours = f"{proxies} proxies: {name}", medians.pop(OURS)
        if not medians:
            report.figure(title, ours, unit)
        for side, theirs in medians.items():
            report.figure(title, ours, unit, theirs, f"{side}'s")
    report.beside(f"{proxies}.md").write_text("".join(f"| {' | '.join(row)} |\n" for row in table))
