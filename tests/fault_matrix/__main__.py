"""Runs the fault matrix. Exits with 1 if a case fails, and with 2 if this machine cannot run it."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from chaos.harness import kit
from chaos.harness.isolation import isolated, use_absent_resolver
from chaos.outages.rig import Rig
from chaos.processes.namespaces import Network
from chaos.trials import conduct, outcomes_of
from chaos.workloads.covering import cases
from chaos.workloads.dimensions import Case, Workload
from chaos.workloads.features import FEATURES
from raftmesh.demo.launcher import THIS_BUILD
from tests.fault_matrix.faults import FAULTS
from tests.fault_matrix.operations import OPERATIONS
from tests.fault_matrix.scene import Scene
from tests.support.packet_filters import can_redirect
from tests.support.policies.opa import OPA

CASE_S = 600.0
# Pods need a cluster, so their cases are in tests/kubernetes/test_fault_matrix.py.
WORKLOADS = [workload for workload in Workload if workload is not Workload.POD]
ALL_FEATURES = (*FEATURES, *OPERATIONS)


async def play(case: Case, commit: str, directory: Path) -> str:
    """Run a case in this process, and return its report. Raises the promise of its fault, and RigFailed."""
    fault = FAULTS[case.fault]
    build = await kit.former_build(commit) if commit else THIS_BUILD
    directory.chmod(0o755)  # redirected proxies do not run as root
    async with Network(0) as network, contextlib.AsyncExitStack() as exits:
        await use_absent_resolver(directory, network)
        rig = Rig(directory, network, fault.promise, {}, build)
        exits.push_async_callback(rig.close)
        scene = Scene(rig, case, exits)
        await scene.start(fault.replicas, fault.token_lifetime_s)
        async with contextlib.AsyncExitStack() as in_progress:
            for name, operation in OPERATIONS.items():
                if name in case.features:
                    await in_progress.enter_async_context(operation(scene))
            await fault.play(scene)
        await scene.check_changes_apply()
        return await rig.verdict()


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.fault_matrix")
    parser.add_argument("values", nargs="*", help="only the cases that have all these values")
    parser.add_argument(
        "--case", type=Case.parse, action="append", help="FAULT,WORKLOAD,CREDENTIAL[,FEATURE...]"
    )
    parser.add_argument("--build", metavar="COMMIT", default="", help="run the raftmesh of that commit")
    parser.add_argument("--jobs", type=int, default=4, help="how many cases run at a time")
    parser.add_argument("--list", action="store_true", help="only print the cases")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    options.cases = options.case or [
        case for case in cases(FAULTS, WORKLOADS, ALL_FEATURES) if set(options.values) <= set(case.values)
    ]
    if not options.cases:
        parser.error("no case has all these values; --list prints all")
    for case in options.cases:
        if (
            case.fault not in FAULTS
            or case.workload not in WORKLOADS
            or not case.features.issubset(ALL_FEATURES)
        ):
            parser.error(f"--case {case}: a value is unknown; --list prints all")
    return options


def _why_unsupported() -> str:
    if not can_redirect():
        return "it needs root, and a kernel and iptables that can redirect traffic"
    if not OPA:
        return "it needs OPA, which `make opa` installs"
    try:
        asyncio.run(kit.clock_library())
    except kit.Unavailable as error:
        return str(error)
    return ""


def main(arguments: Sequence[str]) -> int:
    options = _parse(arguments)
    if options.list:
        print(*options.cases, sep="\n")
        return 0
    if options.inside:
        return conduct(partial(play, options.cases[0], options.build), CASE_S, keep=options.keep)
    if reason := _why_unsupported():
        print(f"the fault matrix cannot run: {reason}", file=sys.stderr)
        return 2
    inside = [sys.executable, "-m", "tests.fault_matrix", "--inside", f"--build={options.build}"]
    if options.keep:
        inside.append("--keep")
    commands = [isolated([*inside, f"--case={case}"], all_users=True) for case in options.cases]
    failed = 0
    for case, outcome in zip(options.cases, outcomes_of(commands, options.jobs), strict=True):
        has_passed = outcome.is_complete and not outcome.violated
        failed += not has_passed
        print(f"{'passed' if has_passed else 'FAILED'} {case}\n    {outcome.report}", flush=True)
    print(f"fault matrix: {len(commands) - failed} passed, {failed} failed")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
