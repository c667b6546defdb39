"""One whole test: finds the project, announces its scenarios, shows the progress, and judges the results."""

from __future__ import annotations

import asyncio
import contextlib
import math
import signal
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from raftmesh.compose.docker_api import Engine, EngineError
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.project import engine_socket
from raftmesh.compose.resilience.calls import EXTERNAL
from raftmesh.compose.resilience.commands import Shell
from raftmesh.compose.resilience.deployment import Deployment, Interrupted
from raftmesh.compose.resilience.injection import build_injector_image
from raftmesh.compose.resilience.results import Accepted, Data, Effect, Report, Result, judge
from raftmesh.compose.resilience.runner import Runner, Settings
from raftmesh.compose.resilience.scenarios import (
    CONTROL_PLANE_FAULTS,
    Scenario,
    application_scenarios,
    control_plane_scenarios,
    select,
)

INTERRUPTED = "it was interrupted"
# The initial estimate of a scenario's time beyond its fault, and its weight as a number of measured scenarios.
_OVERHEAD_S = 10.0
_ESTIMATE_WEIGHT = 5


@dataclass(frozen=True)
class Plan:
    """The choice of scenarios. With `is_dry_run`, they are only listed."""

    patterns: Sequence[str]
    tests_control_plane: bool
    latency_s: float
    base_image: str
    is_dry_run: bool


async def run_test(project: str, plan: Plan, settings: Settings) -> Report:
    """Test a project, print the progress, and return the unjudged results. An early end sets `Report.error`."""
    report = Report(project)
    try:
        async with Engine(engine_socket()) as engine:
            deployment = Deployment(engine, project)
            image = build_injector_image(plan.base_image)
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                if signal.getsignal(number) is not signal.SIG_IGN:
                    asyncio.get_running_loop().add_signal_handler(number, _interrupt, deployment)
            async with deployment.locked(image):
                await _run_scenarios(deployment, plan, settings, report)
    except Interrupted:
        report.error = INTERRUPTED
    except (aiohttp.ClientError, TimeoutError) as error:
        report.error = f"Docker does not respond; check that `docker ps` works ({error})"
    except (ComposeError, EngineError, OSError) as error:
        report.error = str(error)
    report.not_run = report.not_run[len(report.results) :]
    return report


async def _run_scenarios(deployment: Deployment, plan: Plan, settings: Settings, report: Report) -> None:
    known = sorted({container.service for container in await deployment.inspect_all() if not container.role})
    for service in settings.excluded:
        if service not in (*known, EXTERNAL):
            raise ComposeError(
                f"--exclude {service}: is not a service of this project; use one of {', '.join(known)}"
            )
    scenarios = control_plane_scenarios(deployment) if plan.tests_control_plane else []
    with tempfile.TemporaryDirectory(prefix="raftmesh-test-") as directory:
        runner = Runner(deployment, Shell(Path(directory, "checks"), deployment.checkpoint), settings, report)
        print(f"Observing the calls of the project {deployment.project!r}, without faults.", flush=True)
        report.graph = await runner.observe()
        report.warnings += [*report.graph.untested, *await _limitations(deployment)]
        if not report.graph.entry_points and all(call.is_background for call in report.graph.calls):
            report.warnings.append(
                "the check causes no TCP traffic in this project; does it call the right address?"
            )
        scenarios = scenarios or application_scenarios(deployment, report.graph, plan.latency_s)
        scenarios = select(scenarios, plan.patterns, settings.excluded)
        report.not_run = [scenario.name for scenario in scenarios]
        _announce(report, scenarios, plan)
        if plan.is_dry_run:
            return
        async with deployment.fixed_addresses():
            await _run_with_progress(runner, scenarios, settings)


async def _run_with_progress(runner: Runner, scenarios: Sequence[Scenario], settings: Settings) -> None:
    began_s = time.monotonic()
    for done, scenario in enumerate(scenarios):
        spent_s = time.monotonic() - began_s + _ESTIMATE_WEIGHT * (settings.duration_s + _OVERHEAD_S)
        left_min = math.ceil(spent_s / (done + _ESTIMATE_WEIGHT) * (len(scenarios) - done) / 60)
        print(
            f"[{done + 1}/{len(scenarios)}, about {left_min} min left] {scenario.name}: ",
            end="",
            flush=True,
        )
        outcome = "stopped"
        try:
            outcome = _outcome(await runner.run(scenario))
        finally:
            print(outcome, flush=True)


async def _limitations(deployment: Deployment) -> list[str]:
    warnings = []
    owners = deployment.owners()
    for container in await deployment.inspect_all():
        if container.role or (container.state == "exited" and not container.exit_code):
            continue
        if container.state != "running":
            warnings.append(f"{container.name} does not run, so it is not tested")
        elif container.health == "unhealthy":
            warnings.append(
                f"{container.name} is unhealthy without any fault, so its health check is ignored"
            )
        elif not container.namespace:
            warnings.append(f"{container.service} has no network of its own, so it is only paused and killed")
        elif (owner := owners.get(container.namespace)) not in (container.service, None):
            warnings.append(
                f"{container.service} shares the network of {owner}, so its calls are reported under that name"
            )
    return sorted(set(warnings))


def _announce(report: Report, scenarios: Sequence[Scenario], plan: Plan) -> None:
    for call in report.graph.calls:
        print(
            f"  {call.caller} -> {call.callee}:{call.port}{' (also without the check)' if call.is_background else ''}"
        )
    disturbed = sorted({service for scenario in scenarios for service in scenario.services})
    if plan.tests_control_plane:
        disturbed.insert(0, "the control plane")
    kinds = dict.fromkeys(scenario.name.partition(":")[0] for scenario in scenarios)
    print(f"The test will target {', '.join(disturbed)}, with these faults: {', '.join(kinds)}.")
    print("It restarts services if the application does not recover. Data in memory can be lost.")
    print("It deletes no volume, and Ctrl-C undoes all faults.", flush=True)
    if plan.is_dry_run:
        for scenario in scenarios:
            print(f"  {scenario.name}: {scenario.description}")


def _outcome(result: Result) -> str:
    if result.effect is None:
        return result.error
    words = [str(result.effect)]
    if not result.recovered:
        words.append("no recovery")
    if result.data is Data.FAILED:
        words.append("the verification failed")
    return ", ".join(words)


def _interrupt(deployment: Deployment) -> None:
    deployment.is_interrupted = True
    with contextlib.suppress(OSError):  # The terminal may be gone.
        print("\nInterrupted; restoring the application.", file=sys.stderr)


def judge_report(report: Report, accepted: Mapping[str, Accepted]) -> None:
    """Give each result its status, and sort the worst first."""
    for result in report.results:
        # No request may fail because of the control plane.
        tolerated = Effect.SLOWER if result.scenario in CONTROL_PLANE_FAULTS else Effect.HANGS
        result.status, result.reasons = judge(result, accepted.get(result.scenario), tolerated)
        if accepted and result.scenario not in accepted:
            report.warnings.append(f"{result.scenario} has no accepted result; add it with --update-accepted")
    report.results.sort(key=lambda result: result.severity, reverse=True)
