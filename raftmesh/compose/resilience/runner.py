"""Observes an application, and runs its scenarios, each from a working state."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from raftmesh.compose.docker_api import EngineError
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.resilience.calls import Graph, Period, build_graph
from raftmesh.compose.resilience.commands import Command, Shell
from raftmesh.compose.resilience.deployment import Container, Deployment, Interrupted
from raftmesh.compose.resilience.injector import Fault, Flow
from raftmesh.compose.resilience.results import Data, Report, Result, Run, classify
from raftmesh.compose.resilience.scenarios import NoEffect, Scenario
from raftmesh.compose.resilience.verification import Verifier

PAUSE_S = 0.1
# The check runs at least so often in each of the two periods of observation.
OBSERVED_CHECKS = 10
SETTLE_S = 5.0
# After a relapse, a recovery needs so many times the usual successes.
RELAPSE_FACTOR = 10


@dataclass(frozen=True)
class Settings:
    """The user's commands and time limits for a resilience test.

    Attributes:
        excluded: The services that are neither disturbed nor restarted.
    """

    check: Command
    verify: Command | None
    reset: Command | None
    duration_s: float
    recovery_timeout_s: float
    verify_delay_s: float
    excluded: Collection[str]


class Unstable(ComposeError):
    """The check has failed while no fault was injected."""

    def __init__(self, failure: str) -> None:
        super().__init__(
            f"the check is flaky: it succeeded, and then failed without any fault; make it reliable\n{failure}"
        )


class _Recovery(NamedTuple):
    """The result of waiting for the application to recover.

    Attributes:
        seconds: The time until the check succeeded consistently; None if the application did not recover.
        obstacle: The reason why it did not recover.
    """

    seconds: float | None
    obstacle: str = ""


class _Load:
    """The checks of one scenario; see `scenarios.Load`."""

    def __init__(self, shell: Shell, settings: Settings, replicas: int) -> None:
        self.usual: list[Run] = []
        self.disturbed: list[Run] = []
        # Fewer successes may have missed a broken replica or connection.
        self.successes_needed = 2 * replicas + 1
        self._shell = shell
        self._settings = settings

    async def check(self) -> Run:
        await asyncio.sleep(PAUSE_S)
        return await self._shell.run(self._settings.check, is_recorded=self._settings.verify is not None)

    async def warm_up(self, count: int = 0, seconds: float = 0.0) -> None:
        end_s = time.monotonic() + seconds
        self.usual = []
        while len(self.usual) < max(count, self.successes_needed) or time.monotonic() < end_s:
            run = await self.check()
            if run.failure:
                raise Unstable(run.failure)
            self.usual.append(run)

    async def measure(self, has_effect: Callable[[], Awaitable[object]] | None = None) -> None:
        limit_s = max(self._settings.recovery_timeout_s, self._settings.duration_s)
        deadline_s = time.monotonic() + limit_s
        runs = [await self.check()]
        while has_effect is not None and not await has_effect():
            if time.monotonic() > deadline_s:
                raise NoEffect(f"the fault did not take effect: the call was not made within {limit_s:g} s")
            runs = [await self.check()]
        end_s = runs[0].started_s + self._settings.duration_s
        while time.monotonic() < end_s or self._may_get_worse(runs):
            runs.append(await self.check())
        self.disturbed += runs

    async def measure_during(self, work: Awaitable[None]) -> None:
        working = asyncio.ensure_future(work)
        try:
            while not working.done():
                self.disturbed.append(await self.check())
        finally:
            await working

    def _may_get_worse(self, runs: list[Run]) -> bool:
        """Return whether a further check may reach a replica that behaves worse than those so far."""
        return len(runs) <= self.successes_needed // 2 and not any(run.has_timed_out for run in runs)


class Runner:
    """The scenario runner, which records its results in a report.

    Its methods raise Interrupted, and ComposeError or EngineError if the test cannot continue.
    """

    def __init__(self, deployment: Deployment, shell: Shell, settings: Settings, report: Report) -> None:
        self._deployment = deployment
        self._shell = shell
        self._settings = settings
        self._report = report
        replicas = max(len(deployment.instances(service)) for service in deployment.services)
        self._load = _Load(shell, settings, replicas)
        self._verifier = Verifier(partial(shell.run, settings.verify)) if settings.verify else None
        # Whether known damage, or a restart by us, may make the next verification fail.
        self._expects_damage = False
        # The services that the latest fault may have ended.
        self._affected: Collection[str] = ()

    # --- without faults ---------------------------------------------------------------------------

    async def observe(self) -> Graph:
        """Require that the check succeeds reliably, and return the calls that it causes."""
        deployment = self._deployment
        await self._require_working()
        own = [container for container in deployment.containers if not container.role]
        periods = []
        counted: Counter[tuple[str, Flow]] = Counter()
        async with deployment.injectors(own) as injectors:
            await injectors.begin(Fault("observe"))
            for runs_check in (False, True, True):
                began_s = time.monotonic()
                if runs_check:
                    await self._load.warm_up(OBSERVED_CHECKS, self._settings.duration_s)
                else:
                    await self._sleep(self._settings.duration_s)
                packets = await injectors.packets()
                periods.append(Period(time.monotonic() - began_s, packets - counted))
                counted = packets
        await deployment.forget_jobs()
        return build_graph(deployment.services, deployment.owners(), periods[0], periods[1:])

    async def _sleep(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            self._deployment.checkpoint()
            await asyncio.sleep(PAUSE_S)

    async def _require_working(self) -> None:
        recovery = await self._await_recovery(self._settings.recovery_timeout_s)
        if recovery.obstacle:
            raise ComposeError(f"without any fault, {recovery.obstacle}")

    async def _prepare_data(self) -> None:
        """Begin a scenario with a verification that succeeds, or whose failure is known."""
        verifier = self._verifier
        timeout_s = self._settings.recovery_timeout_s
        results = self._report.results
        if self._expects_damage or not results:
            await self._reset()
        self._shell.begin_scenario()
        if verifier is None:
            return
        await self._load.warm_up()
        if await verifier.verify(timeout_s) is not Data.FAILED:
            return
        if not results or (self._settings.reset and self._expects_damage):
            remedy = "repair the data, or give --reset a command that does"
            raise ComposeError(f"without any fault, the verification fails; {remedy}\n{verifier.failure}")
        if not self._expects_damage:
            results[-1].data = Data.FAILED
            results[-1].details.append(
                f"the verification passed at first, but then failed with {verifier.failure}"
            )
            self._expects_damage = True
        if self._settings.reset:
            await self._prepare_data()
        else:
            await verifier.tolerate_damage(self._load.warm_up, timeout_s)

    async def _reset(self) -> None:
        if self._settings.reset is None:
            return
        if failure := (await self._shell.run(self._settings.reset)).failure:
            raise ComposeError(f"--reset: the command failed with {failure}")
        await self._require_working()

    # --- one scenario -----------------------------------------------------------------------------

    async def run(self, scenario: Scenario) -> Result:
        """Run a scenario, add its result to the report, and leave the application working."""
        began_s = time.monotonic()
        result = Result(scenario.name, scenario.description)
        try:
            try:
                before = await self._inject(scenario, result)
            except Unstable:
                # Only a fault that broke the check can explain a relapse.
                if not (self._report.results and self._report.results[-1].failed_checks):
                    raise
                await self._await_end_of_relapse()
                before = await self._inject(scenario, result)
            is_working = await self._judge_aftermath(scenario, result, before)
            self._report.results.append(result)
            if not is_working:
                await self._repair_all(scenario)
        except Interrupted:
            await self._clean_up(scenario)
            raise
        result.seconds = round(time.monotonic() - began_s, 1)
        return result

    async def _await_end_of_relapse(self) -> None:
        """Extend the previous scenario's recovery, after which a pool may still have had broken connections."""
        previous = self._report.results[-1]
        recovery = await self._await_recovery(self._settings.recovery_timeout_s, RELAPSE_FACTOR)
        previous.details.append("the check seemed to have recovered, but then failed again")
        if recovery.seconds is None or previous.recovery_seconds is None:
            previous.recovery_seconds = None
            await self._restart({call.caller for call in self._report.graph.calls})
        else:
            previous.recovery_seconds = round(previous.recovery_seconds + recovery.seconds, 1)

    async def _inject(self, scenario: Scenario, result: Result) -> list[Container]:
        """Record the effect of the fault, and return the containers as they were before it."""
        load = self._load
        for is_last_attempt in (not self._report.results, True):
            await self._prepare_data()
            self._expects_damage = False
            await self._deployment.refresh()
            before = self._deployment.containers
            load.disturbed = []
            self._affected = {*scenario.services, *scenario.clients}
            try:
                await scenario.play(load)
            except Unstable:
                raise
            except (ComposeError, EngineError) as error:
                if isinstance(error, NoEffect) and not is_last_attempt:
                    # An earlier fault may have silenced the caller in a way that the check does not notice.
                    result.details.append(f"{error}, so the callers were restarted for a second attempt")
                    await self._restart(scenario.clients)
                    continue
                result.error = str(error)
                return before
            break
        failures = [run.failure for run in load.disturbed if run.failure]
        result.effect = classify(load.usual, load.disturbed)
        result.checks = len(load.disturbed)
        result.failed_checks = len(failures)
        result.slowest_seconds = round(max(run.duration_s for run in load.disturbed), 2)
        result.details += [f"during the fault, the check failed with {failure}" for failure in failures[-1:]]
        return before

    async def _judge_aftermath(self, scenario: Scenario, result: Result, before: list[Container]) -> bool:
        """Record the recovery and the state of the data. Returns whether the application works again."""
        timeout_s = self._settings.recovery_timeout_s
        verifier = self._verifier
        recovery = await self._await_recovery(timeout_s)
        result.recovery_seconds = recovery.seconds
        result.details += _changes(before, self._deployment.containers)
        if recovery.obstacle:
            result.details.append(
                f"{timeout_s:g} s after the fault (--recovery-timeout), {recovery.obstacle}"
            )
        if verifier is not None:
            await self._sleep(self._settings.verify_delay_s)
            result.data = await verifier.verify(0 if recovery.obstacle else timeout_s)
        if not recovery.obstacle and result.data is not Data.FAILED:
            return True

        is_working = await self._restart(scenario.clients)
        if verifier is not None and result.data is Data.FAILED:
            failure = verifier.failure
            result.data = await verifier.verify(timeout_s, settled_after_s=SETTLE_S)
            if result.data is Data.FAILED:
                result.details.append(f"the verification failed with {verifier.failure}")
            else:
                # Nothing was lost, but a worker that the check does not see had stopped working.
                result.recovery_seconds = None
                result.details.append(
                    f"until the callers were restarted, the verification failed with {failure}"
                )
        return is_working

    async def _await_recovery(self, timeout_s: float, factor: int = 1) -> _Recovery:
        began_s = time.monotonic()
        successes: list[Run] = []
        obstacle = ""
        has_succeeded = False
        while True:
            run = await self._load.check()
            if run.failure:
                successes = []
                obstacle = f"the check {'is flaky, and ' if has_succeeded else ''}fails with {run.failure}"
            else:
                successes.append(run)
                has_succeeded = True
            is_late = time.monotonic() > began_s + timeout_s
            if len(successes) < factor * self._load.successes_needed and not (run.failure and is_late):
                continue
            for job in await self._deployment.forget_jobs(self._affected):
                if self._affected:
                    self._report.warnings.append(
                        f"{job} exited with status 0, and is taken for a finished job"
                    )
            unready = await self._deployment.unready(probes=True)
            if successes and not unready:
                return _Recovery(round(successes[0].started_s + successes[0].duration_s - began_s, 1))
            if unready:
                obstacle = ", and ".join([*map(_describe, unready), *([obstacle] if run.failure else [])])
            # Docker's health check may not have run yet.
            grace_s = max(
                (container.health_delay_s for container in unready if container.state == "running"), default=0
            )
            if time.monotonic() > began_s + timeout_s + grace_s:
                return _Recovery(None, obstacle)

    # --- repairs ----------------------------------------------------------------------------------

    async def _restart(self, services: Iterable[str]) -> bool:
        """Start what has exited, restart these services, and return whether the application then works."""
        self._expects_damage = True
        await self._deployment.restore()
        for service in self._report.graph.callees_first(services):
            if service not in self._settings.excluded:
                self._deployment.checkpoint()
                await self._deployment.restart(service)
        return not (await self._await_recovery(self._settings.recovery_timeout_s)).obstacle

    async def _repair_all(self, scenario: Scenario) -> None:
        """Restart also the callees. That is the last resort, because they may keep data in memory."""
        if await self._restart(self._deployment.services):
            return
        # A caller may have exited, or given up, because its callee was not ready yet.
        if await self._restart({call.caller for call in self._report.graph.calls}):
            return
        if self._settings.reset is None:
            raise ComposeError(
                f"after {scenario.name}, not even a restart repairs the application; "
                "repair it, and then add --reset or --exclude"
            )
        await self._reset()

    async def _clean_up(self, scenario: Scenario) -> None:
        """Repair the application after an interruption, unless there is a second one."""
        self._deployment.is_interrupted = False
        with contextlib.suppress(Interrupted):
            await self._deployment.forget_jobs(self._affected)
            await self._deployment.restore()
            if (await self._await_recovery(SETTLE_S)).obstacle and not await self._restart(scenario.clients):
                self._report.warnings.append(
                    "the faults are undone, but the check still fails; restart the application"
                )


def _describe(container: Container) -> str:
    if container.state == "exited":
        return f"{container.name} has exited with status {container.exit_code}"
    return f"{container.name} is {container.health if container.state == 'running' else container.state}"


def _changes(before: list[Container], after: list[Container]) -> list[str]:
    """Return the side effects of a fault that may explain its result."""
    changes = []
    earlier = {container.id: container for container in before}
    for new in after:
        old = earlier[new.id]
        if new.restarts > old.restarts:
            changes.append(f"{new.name} exited, and Docker restarted it")
        if new.addresses and new.addresses != old.addresses and not new.role:
            changes.append(f"{new.name} came back with another address")
    return changes
