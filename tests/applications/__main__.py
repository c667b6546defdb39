"""Runs the differential suite. Exits with 1 if a scenario fails, and with 2 if this machine cannot run it."""

from __future__ import annotations

import argparse
import asyncio
import os
import pathlib
import resource
import subprocess
import sys
import time
from collections.abc import Sequence
from functools import partial

from chaos.guarantees import Violation
from chaos.harness.isolation import isolated, use_absent_resolver
from chaos.harness.kit import former_build
from chaos.harness.mesh import MeshHarness
from chaos.processes.namespaces import Network
from chaos.trials import conduct
from dp.control_plane import can_cap_rto
from raftmesh.demo.launcher import THIS_BUILD
from tests.applications.call import Call
from tests.applications.deployment import Deployment
from tests.applications.model import Observation, Path, Scenario, declared
from tests.applications.servers import install
from tests.support.packet_filters import can_redirect
from tests.support.policies.opa import OPA

SCENARIO_S = 600.0
RUN_S = 3600.0


class Differs(Violation):
    """An application does not behave as it does without the mesh."""


async def observe(scenario: Scenario, deployment: Deployment) -> Observation:
    """Play a scenario. An error is a result like any other."""
    call = Call(deployment, scenario.server)
    try:
        saw = await asyncio.wait_for(scenario.play(call), SCENARIO_S)
    except Exception as error:
        saw = repr(error)[-400:]
    return Observation(saw, None if scenario.reference.executed is None else call.logged())


async def run_path(harness: MeshHarness, path: Path, scenarios: Sequence[Scenario]) -> list[bool]:
    """Deploy a path, play its scenarios at the same time, and return whether each has passed."""
    scenarios = [scenario for scenario in scenarios if path is Path.DIRECT or path in scenario.paths]
    if not scenarios:
        return []
    servers = dict.fromkeys(scenario.server for scenario in scenarios if scenario.server is not None)
    deployment = Deployment(harness, path, list(servers))

    async def passes(scenario: Scenario) -> bool:
        observed = await observe(scenario, deployment)
        expected = scenario.expected(path)
        if observed != expected:
            print(f"FAILED {path} {scenario.name}: [{observed}], expected [{expected}]", flush=True)
        return observed == expected

    began = time.monotonic()
    await deployment.start()
    results = await asyncio.gather(*map(passes, scenarios))
    if not all(results):
        # A status alone does not tell which proxy lost the request, or why.
        for counter in await deployment.error_counters():
            print(counter)
    await deployment.close()
    print(f"{path}: {sum(results)} of {len(results)} in {time.monotonic() - began:.0f} s", flush=True)
    return results


async def run_suite(options: argparse.Namespace, directory: pathlib.Path) -> str:
    """Run the chosen scenarios without a mesh and on the chosen paths. Raises Differs."""
    build = await former_build(options.build) if options.build else THIS_BUILD
    slots = asyncio.Semaphore(options.jobs)
    async with Network(0) as network:
        await _prepare_machines(directory, network)
        harness = MeshHarness(directory, network, build=build)

        async def in_turn(path: Path) -> list[bool]:
            async with slots:
                return await run_path(harness, path, options.scenarios)

        paths = dict.fromkeys([Path.DIRECT, *(options.path or Path)])
        try:
            by_path = await asyncio.gather(*map(in_turn, paths))
        finally:
            await harness.close()
    results = [result for results in by_path for result in results]
    summary = f"{results.count(True)} passed, {results.count(False)} failed"
    if not all(results):
        raise Differs(summary)
    return summary


async def _prepare_machines(directory: pathlib.Path, network: Network) -> None:
    directory.chmod(0o755)  # databases do not run as root
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    await use_absent_resolver(directory, network)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.applications")
    parser.add_argument("patterns", nargs="*", default=[""], help="parts of scenario names (default: all)")
    parser.add_argument("--path", type=Path, choices=list(Path), action="append", help="default: all")
    parser.add_argument("--build", metavar="COMMIT", help="run the raftmesh of that commit")
    parser.add_argument("--jobs", type=int, default=2, help="how many paths run at a time")
    parser.add_argument("--list", action="store_true", help="only print the scenarios")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    options.scenarios = [
        scenario for scenario in declared() if any(pattern in scenario.name for pattern in options.patterns)
    ]
    if not options.scenarios:
        sys.exit("no scenario has such a name; --list prints all")
    if options.list:
        print(*(f"{scenario.name}: {scenario.title}" for scenario in options.scenarios), sep="\n")
        return 0
    if options.inside:
        return conduct(partial(run_suite, options), RUN_S, keep=options.keep)
    if not can_redirect():
        print("the suite needs root, and a kernel and iptables that can redirect traffic", file=sys.stderr)
        return 2
    install()
    if not OPA:
        print("left out: MeshOPA, because OPA is missing; `make opa` installs it", flush=True)
    if not os.environ.get("KUMA_DP"):
        print("left out: changes under kuma-dp, because KUMA_DP does not name one", flush=True)
    if not can_cap_rto():
        print("left out: data that is sent to a dead peer, because Linux is older than 6.15", flush=True)
    command = [sys.executable, "-m", "tests.applications", "--inside", *arguments]
    return int(bool(subprocess.call(isolated(command, all_users=True))))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
