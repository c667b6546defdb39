"""Verify that the tests detect errors: run them with deliberately broken builds and servers.

    python -m chaos.mutation_checks                         all
    python -m chaos.mutation_checks stale-read-served-as-linearizable ...     some, by name

A broken build of the simulation lacks one rule (chaos/sim/broken_builds.py). It runs the directed
schedules, and random ones if these find nothing. A broken server violates one guarantee towards its clients
(chaos/wrong_servers.py). It runs with the workload and the validators that are also used for real
processes. The correct build and the correct server run the same tests, and must pass. Broken cores of KDS
(chaos/kds/broken_cores.py) run over a simulated call between two stores. Builds that lack a security check
(chaos/hostile/broken_builds.py) run as real replicas, and are attacked by hostile peers. Control planes that
lack a rule about proxies (chaos/proxies/broken_builds.py) run in the simulation of proxies.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import multiprocessing
import os
import sys
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from itertools import repeat

from chaos import wrong_servers
from chaos.guarantees import Violation
from chaos.hostile import broken_builds as insecure
from chaos.hostile import trial
from chaos.kds import broken_cores, simulated_link
from chaos.proxies import broken_builds as of_proxies
from chaos.sim.broken_builds import BROKEN, by_name
from chaos.sim.schedules.directed import SCENARIOS, Directed
from chaos.sim.schedules.random_schedule import Schedule
from chaos.sim.world.invariants import Violation as Broken
from chaos.sim.world.replica import REAL, Build
from chaos.workload.clients import Workload
from chaos.workload.history import History, judge
from chaos.wrong_servers import RIGHT, WRONG, Wrong
from chaos.zones import broken_links, directed

RANDOM_SEEDS = 6
KDS_SEEDS = 30
FEW = 4  # with at most so many builds, no processes are started
WRITES_ENOUGH = 250  # acknowledged writes of one run against a server
DEADLINE_S = 60.0


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m chaos.mutation_checks")
    parser.add_argument("names", nargs="*", help="names of broken builds and servers; default: all")
    parser.add_argument(
        "--seeds", type=int, default=RANDOM_SEEDS, help="maximum number of random schedules per build"
    )
    options = parser.parse_args(arguments)
    known = [build.name for build in BROKEN] + [wrong.name for wrong in WRONG]
    known += [link.name for link in broken_links.BROKEN]
    known += [core.name for core in broken_cores.BROKEN]
    known += [build.name for build in insecure.BROKEN]
    known += list(of_proxies.BROKEN)
    unknown = set(options.names) - set(known)
    if unknown:
        print(f"unknown name {min(unknown)!r}; use one of {', '.join(known)}", file=sys.stderr)
        return 2
    # Broken builds log many errors.
    logging.disable(logging.CRITICAL)
    try:
        return _run_checks(set(options.names or known), options.seeds)
    finally:
        logging.disable(logging.NOTSET)


def of_build(build: Build, seeds: int = RANDOM_SEEDS) -> list[str]:
    """The violations of a build: of each directed schedule that fails, or else of random ones."""
    found = []
    for name in SCENARIOS:
        try:
            Directed(name).run(build)
        except Broken as violation:
            found.append(f"{name}: {type(violation).__name__}: {violation}")
    for seed in range(0 if found else seeds):
        failure = Schedule(seed, build).violation()
        if failure is not None:
            found.append(f"seed {seed}: {type(failure).__name__}: {failure}")
    return found


def of_cores(build: simulated_link.Build) -> list[str]:
    """The first violation of cores of KDS, if there is one."""
    for seed in range(KDS_SEEDS):
        found = simulated_link.violation(seed, build)
        if found is not None:
            return [f"seed {seed}: {found}"]
    return []


async def of_server(wrong: Wrong) -> tuple[History, list[Violation]]:
    """The observations of the clients of three such servers, and the violations in them."""
    async with wrong_servers.cluster(wrong) as cluster:
        workload = Workload(cluster.replicas, "judged", pause_s=0.004)
        try:
            await workload.start()
            async with asyncio.timeout(DEADLINE_S):
                while workload.acknowledged < WRITES_ENOUGH:
                    await asyncio.sleep(0.02)
            history = await workload.stop()
        finally:
            await workload.close()
        commits = await cluster.commits(history.start, history.end)
        return history, judge(history, dict.fromkeys(cluster.replicas, commits))


def of_link(build: broken_links.Build) -> list[str]:
    """The violation of a build of the links between clusters, if there is one."""
    found = directed.violation(build)
    return [] if found is None else [f"{type(found).__name__}: {found}"]


def _run_checks(names: set[str], seeds: int) -> int:
    builds = [build for build in BROKEN if build.name in names]
    if builds:
        builds.insert(0, REAL)
    found_of = dict(zip((build.name for build in builds), _of_builds(builds, seeds), strict=True))
    links = [link for link in broken_links.BROKEN if link.name in names]
    false_alarms = _false_alarms(
        found_of.pop(REAL.name, []) + (of_link(broken_links.RIGHT) if links else []),
        servers=bool(names & {wrong.name for wrong in WRONG}),
    )
    caught = 0
    for name, found in found_of.items():
        caught += _report(name, found)
    for wrong in WRONG:
        if wrong.name in names:
            violations = asyncio.run(of_server(wrong))[1]
            messages = [f"{type(each).__name__}: {each}" for each in violations]
            as_meant = wrong.breaks in {type(each).__name__ for each in violations}
            caught += _report(wrong.name, messages if as_meant else [])
    cores = [build for build in broken_cores.BROKEN if build.name in names]
    if cores:
        false_alarms += _false_alarms(of_cores(simulated_link.Build()), servers=False)
    for core in cores:
        caught += _report(core.name, of_cores(core))
    for link in links:
        caught += _report(link.name, of_link(link))
    caught += _simulate_proxies([name for name in of_proxies.BROKEN if name in names], false_alarms)
    attacked = [build for build in insecure.BROKEN if build.name in names]
    if attacked and (reason := trial.unsupported()):
        print(f"*** HOSTILE PEERS ARE SKIPPED: cannot create a network namespace: {reason} ***")
        names = names - {build.name for build in attacked}
    elif attacked:
        caught += _attack(attacked, false_alarms)
    print(f"mutation checks: caught {caught} of {len(names)}")
    return int(bool(false_alarms) or caught < len(names))


def _simulate_proxies(names: list[str], false_alarms: list[str]) -> int:
    """The number of these builds that the simulation of proxies catches. The correct one runs the same schedules."""
    builds = {name: of_proxies.BROKEN[name] for name in names}
    false_alarms += _false_alarms(of_proxies.of_correct_build(builds.values()), servers=False)
    return sum(_report(name, build.violations()) for name, build in builds.items())


def _attack(builds: list[insecure.Build], false_alarms: list[str]) -> int:
    """The number of these builds that their attacks catch. Adds what they find in the correct one to `false_alarms`."""
    attacks = list(dict.fromkeys(build.attack for build in builds))
    found = trial.outcomes([(each, "") for each in attacks] + [(each.attack, each.name) for each in builds])
    for attack, outcome in zip(attacks, found, strict=False):
        if outcome.violated or not outcome.is_complete:
            false_alarms += _false_alarms([f"{attack}: {outcome.report}"], servers=False)
        else:
            print(f"hostile {attack}: {outcome.report}", flush=True)
    caught = 0
    for build, outcome in zip(builds, found, strict=True):
        if not _report(build.name, [outcome.report] if outcome.violated == build.breaks else []):
            print(f"    {outcome.report}")
        caught += outcome.violated == build.breaks
    return caught


def _of_builds(builds: list[Build], seeds: int) -> list[list[str]]:
    """of_build for each build, on all cores if the number of builds justifies processes."""
    jobs = min(len(os.sched_getaffinity(0)), len(builds) // FEW)
    if jobs < 2:
        return [of_build(build, seeds) for build in builds]
    context = multiprocessing.get_context("forkserver")
    with ProcessPoolExecutor(jobs, context, logging.disable, (logging.CRITICAL,)) as pool:
        return list(pool.map(_of_build_named, [build.name for build in builds], repeat(seeds)))


def _of_build_named(name: str, seeds: int) -> list[str]:
    """Builds are classes without an importable name, so another process finds them by the name of the build."""
    return of_build(REAL if name == REAL.name else by_name(name), seeds)


def _false_alarms(found: list[str], servers: bool) -> list[str]:
    """The violations of the correct build and server, which must be none. found: those of the build."""
    if servers:
        found += [f"{type(each).__name__}: {each}" for each in asyncio.run(of_server(RIGHT))[1]]
    for line in found:
        print(f"the correct one failed: {line}")
    return found


def _report(name: str, found: list[str]) -> bool:
    print(f"{name}: {len(found)} findings" if found else f"{name}: NOT CAUGHT")
    if found:
        first = found[0].splitlines()[0]
        print(f"    e.g. {first[:200]}", flush=True)
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
