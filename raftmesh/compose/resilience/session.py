"""One whole test: finds the project, announces its scenarios, and shows the progress."""

import asyncio
import contextlib
import signal
import sys
import tempfile
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path

import aiohttp

from raftmesh.compose.docker_api import Engine, EngineError
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.project import engine_socket
from raftmesh.compose.resilience import estimate
from raftmesh.compose.resilience.calls import EXTERNAL
from raftmesh.compose.resilience.commands import Shell
from raftmesh.compose.resilience.deployment import Deployment, Interrupted
from raftmesh.compose.resilience.experiment import NO_DEPS_HINT
from raftmesh.compose.resilience.findings import doubtful_scenarios
from raftmesh.compose.resilience.injection import build_injector_image
from raftmesh.compose.resilience.results import Data, Report, Result
from raftmesh.compose.resilience.runner import Runner
from raftmesh.compose.resilience.scenarios import (
    Scenario,
    application_scenarios,
    control_plane_scenarios,
    require_replicas,
    select,
)
from raftmesh.compose.resilience.settings import Settings
from raftmesh.compose.resilience.testbed import Testbed, showing_progress
from raftmesh.compose.resilience.verdict import INTERRUPTED

_NO_DOCKER = "Docker does not respond; check that `docker ps` works"


async def volumes_at_risk(project: str, excluded: Collection[str]) -> dict[str, list[str]]:
    """Return the writable volumes of each of the application's containers that a test may end. Raises ComposeError.

    The choice of scenarios does not matter, because any of them is followed by restarts if there is no recovery.
    """
    try:
        async with Engine(engine_socket()) as engine:
            containers = await Deployment(engine, project, image="").inspect_all()
    except (aiohttp.ClientError, TimeoutError, EngineError) as error:
        raise ComposeError(f"{_NO_DOCKER} ({error})") from None
    return {
        container.name: container.volumes
        for container in containers
        if container.volumes and not container.role and container.service not in excluded
    }


async def run_test(project: str, settings: Settings) -> Report:
    """Test a project, print the progress, and return the unjudged results. An early end sets `Report.error`."""
    report = Report(project, is_data_verified=settings.verify is not None)
    print(f"Measuring the check, and observing the project {project!r} without faults.", flush=True)
    try:
        async with Engine(engine_socket()) as engine:
            deployment = Deployment(engine, project, build_injector_image(settings.base_image))
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                if signal.getsignal(number) is not signal.SIG_IGN:
                    asyncio.get_running_loop().add_signal_handler(number, _interrupt, deployment)
            async with deployment.locked():
                await _run_scenarios(deployment, settings, report)
    except Interrupted:
        report.error = INTERRUPTED
    except (aiohttp.ClientError, TimeoutError) as error:
        report.error = f"{_NO_DOCKER} ({error})"
    except (ComposeError, EngineError, OSError) as error:
        report.error = str(error)
    report.not_run = report.not_run[len(report.results) :]
    return report


async def _run_scenarios(deployment: Deployment, settings: Settings, report: Report) -> None:
    known = sorted({container.service for container in await deployment.inspect_all() if not container.role})
    for flag, services in {"--exclude": settings.excluded, "--optional": settings.optional}.items():
        for service in services:
            if service not in (*known, EXTERNAL):
                raise ComposeError(
                    f"{flag} {service}: is not a service of this project; use one of {', '.join(known)}"
                )
    if settings.tests_control_plane:
        require_replicas(deployment)
    with tempfile.TemporaryDirectory(prefix="raftmesh-test-") as directory:
        bed = Testbed(deployment, Shell(Path(directory, "checks"), deployment.checkpoint), settings, report)
        runner = Runner(bed)
        with showing_progress(bed.load):
            await runner.observe()
        report.warnings += [*report.graph.untested, *await _limitations(deployment)]
        if not report.graph.entry_points and all(call.is_background for call in report.graph.calls):
            report.warnings.append(
                "the check causes no TCP traffic in this project; does it call the right address?"
            )
        if settings.tests_control_plane:
            scenarios = control_plane_scenarios(deployment, report.graph)
        else:
            scenarios = application_scenarios(deployment, report.graph, settings.latency_s)
        scenarios = select(scenarios, settings.patterns, settings.excluded)
        report.not_run = [scenario.name for scenario in scenarios]
        _announce(report, scenarios, settings)
        _announce_precautions(bed)
        if settings.is_dry_run:
            return
        try:
            await _run_with_progress(runner, scenarios, bed)
            await _confirm_findings(runner, scenarios, bed)
        finally:
            for (_, former), (_, current) in deployment.forwarders.moves.items():
                report.warnings.append(f"the published port {former} has changed, and is now {current}")
        report.warnings = list(dict.fromkeys(report.warnings))


async def _run_with_progress(runner: Runner, scenarios: Sequence[Scenario], bed: Testbed) -> None:
    plan_s = [_planned_s(scenario, bed) for scenario in scenarios]
    for number, scenario in enumerate(scenarios, start=1):
        spent_s = [result.seconds for result in bed.report.results]
        least, most = estimate.minutes_left(plan_s, spent_s, recovery_s=bed.limits.recovery_s)
        await _show(f"{number}/{len(scenarios)}, {least or 'up'} to {most} min left", runner.run, scenario)


def _planned_s(scenario: Scenario, bed: Testbed) -> float:
    target = scenario.target
    ended = bed.deployment.instances(target.service) if target.ends_service else []
    health_s = max((instance.health_delay_s for instance in ended if instance.probe), default=0.0)
    return estimate.planned_s(
        check_s=bed.load.crowded_s,
        waits_s=bed.settings.duration_s + bed.settings.verify_delay_s + health_s,
        restarts=bool(ended or scenario.mesh_fault),
    )


async def _confirm_findings(runner: Runner, scenarios: Sequence[Scenario], bed: Testbed) -> None:
    doubtful = doubtful_scenarios(bed.report.results, bed.report.graph, bed.settings.optional)
    for scenario in scenarios:
        # In a selection, most findings have only one scenario, and the user is already repeating it.
        # But the control plane is never blamed for a single sample.
        if scenario.name in doubtful and not (bed.settings.patterns and scenario.target.service):
            await _show("again, to rule out chance", runner.repeat, scenario)


async def _show(progress: str, run: Callable[[Scenario], Awaitable[Result]], scenario: Scenario) -> None:
    print(f"[{progress}] {scenario.name}: ", end="", flush=True)
    outcome = "stopped"
    try:
        outcome = _outcome(await run(scenario))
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


def _announce(report: Report, scenarios: Sequence[Scenario], settings: Settings) -> None:
    for call in report.graph.calls:
        print(
            f"  {call.caller} -> {call.callee}:{call.port}{' (also without the check)' if call.is_background else ''}"
        )
    disturbed = sorted({service for scenario in scenarios for service in scenario.services})
    if settings.tests_control_plane:
        disturbed.insert(0, "the control plane")
    kinds = dict.fromkeys(scenario.name.partition(":")[0] for scenario in scenarios)
    print(f"The test will target {', '.join(disturbed)}, with these faults: {', '.join(kinds)}.")
    print("It restarts services if the application does not recover. Data in memory can be lost.")
    print("It deletes no volume, and Ctrl-C undoes all faults.", flush=True)
    if settings.is_dry_run:
        for scenario in scenarios:
            print(f"  {scenario.name}: {scenario.description}")


def _announce_precautions(bed: Testbed) -> None:
    limits = bed.limits
    print(
        f"A response may take {limits.call_s:g} s, the check {limits.check_s:g} s, "
        f"and a recovery {limits.recovery_s:g} s."
    )
    deployment = bed.deployment
    notes = [*bed.report.warnings, *deployment.hooks.warnings]
    bed.report.warnings += deployment.hooks.warnings
    for service in deployment.hooks.services_with("post_start"):
        notes.append(
            f"the test runs the post_start hook of {service} after each start; a restart policy does not"
        )
    for service in sorted(
        {container.service for container in deployment.containers if container.chosen_ports}
    ):
        notes.append(
            f"Docker publishes {service} at another port after each start; the test forwards the first one"
        )
    words = " ".join(bed.settings.check.arguments).split()
    if {"compose", "run"} <= set(words) and "--no-deps" not in words:
        notes.append(NO_DEPS_HINT)
    for note in notes:
        print(f"Note: {note}", flush=True)


def _outcome(result: Result) -> str:
    words = [str(result.effect or result.error or "not tested")]
    words += [f"{service} crashed" for service in result.symptoms.crashes]
    if result.symptoms.unbounded_wait:
        words.append("no timeout")
    words += [f"{service} kept the former address" for service in result.symptoms.stale_addresses]
    if result.failed_control_checks:
        words.append("also without a fault")
    if result.symptoms.unrecovered:
        words.append("no recovery")
    if result.data is Data.FAILED:
        words.append("the verification failed")
    return ", ".join(words)


def _interrupt(deployment: Deployment) -> None:
    deployment.is_interrupted = True
    with contextlib.suppress(OSError):  # The terminal may be gone.
        print("\nInterrupted; restoring the application.", file=sys.stderr)
