"""Runs the user's check while faults are injected into an application with the overlay (ADR 196)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import partial

from msgspec import Struct

from raftmesh.compose import faults
from raftmesh.compose.deployment import Deployment
from raftmesh.compose.docker_api import EngineError
from raftmesh.compose.errors import ComposeError

PAUSE_S = 0.2
# One success may have missed the broken instance or connection.
SUCCESSES_FOR_RECOVERY = 3
OUTPUT_BYTES_MAX = 600

CONTROL_PLANE_FAULTS: dict[str, Callable[[Deployment], AbstractAsyncContextManager[object]]] = {
    "kill-leader": faults.kill_leader,
    "pause-leader": faults.pause_leader,
    "disconnect-leader": faults.disconnect_leader,
    "lose-quorum": faults.kill_two,
    "kill-control-plane": faults.kill_all,
    "rolling-restart": faults.rolling_restart,
}
DEFAULT_SCENARIOS = (*CONTROL_PLANE_FAULTS, "restart-sidecar")
# A restart of the user's own containers loses the data in their memory, so it must be asked for.
SCENARIOS = (*DEFAULT_SCENARIOS, "restart-service")


@dataclass(frozen=True)
class Scenario:
    """A fault, which lasts while `inject()` is entered. If it `interrupts` calls, they only have to recover."""

    name: str
    inject: Callable[[], AbstractAsyncContextManager[object]]
    interrupts: bool = False


class Result(Struct, rename="camel"):
    """The outcome of one scenario.

    Attributes:
        outage_seconds: The time from the start of the first failed check to the end of the last one.
        last_failure: The exit status and the end of the output of the last failed check.
        problem: The reason why the scenario failed; "" if it passed.
    """

    scenario: str
    checks: int = 0
    failed_checks: int = 0
    outage_seconds: float = 0.0
    last_failure: str = ""
    problem: str = ""


@dataclass(frozen=True)
class Check:
    """The user's command, whose exit status 0 means that the application works."""

    command: Sequence[str]
    timeout_s: float

    async def run(self) -> str:
        """Run it once. Returns "" if it succeeds, and otherwise the failure. Raises ComposeError if it cannot start."""
        with tempfile.TemporaryFile() as output:
            try:
                # In its own session, it does not get the terminal's Ctrl-C, and its children can be ended with it.
                process = await asyncio.create_subprocess_exec(
                    *self.command,
                    stdin=asyncio.subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                )
            except OSError as error:
                remedy = "for a shell command, use `-- sh -c '...'`"
                raise ComposeError(
                    f"the check cannot start: {self.command[0]}: {error.strerror}; {remedy}"
                ) from None
            try:
                async with asyncio.timeout(self.timeout_s):
                    status = await process.wait()
            except TimeoutError:
                return f"no result within {self.timeout_s:g} s (--check-timeout)"
            finally:
                if process.returncode is None:
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                    await process.wait()
            output.seek(max(0, output.tell() - OUTPUT_BYTES_MAX))
            text = output.read().decode(errors="replace").strip()
        return f"exit status {status}: {text}".removesuffix(": ") if status else ""


class _CheckLoop:
    """Repeats the check in a task, and counts its outcomes in a Result."""

    def __init__(self, check: Check, result: Result) -> None:
        self.successes_in_a_row = 0
        self.task = asyncio.create_task(self._repeat(check, result))

    async def has_recovered(self) -> bool:
        if self.task.done():
            self.task.result()
        return self.successes_in_a_row >= SUCCESSES_FOR_RECOVERY

    async def _repeat(self, check: Check, result: Result) -> None:
        first_failure_s = 0.0
        while True:
            started_s = time.monotonic()
            failure = await check.run()
            result.checks += 1
            self.successes_in_a_row = 0 if failure else self.successes_in_a_row + 1
            if failure:
                first_failure_s = first_failure_s or started_s
                result.failed_checks += 1
                result.outage_seconds = round(time.monotonic() - first_failure_s, 1)
                result.last_failure = failure
            await asyncio.sleep(PAUSE_S)


@asynccontextmanager
async def _restarted(deployment: Deployment, name: str) -> AsyncIterator[None]:
    await deployment.act(name, "restart")
    yield


def select_scenarios(deployment: Deployment, names: Sequence[str]) -> list[Scenario]:
    """Return the scenarios with these names. A restart has one for each service, unless `NAME:SERVICE` names one.

    Raises:
        ComposeError: A name selects nothing.
    """
    available = [Scenario(name, partial(inject, deployment)) for name, inject in CONTROL_PLANE_FAULTS.items()]
    for sidecar in deployment.sidecars:
        name = f"restart-sidecar:{sidecar.removesuffix('-sidecar')}"
        available.append(Scenario(name, partial(_restarted, deployment, sidecar), interrupts=True))
    for service in deployment.services:
        available.append(
            Scenario(f"restart-service:{service}", partial(_restarted, deployment, service), interrupts=True)
        )
    selected = []
    for name in names:
        matches = [
            scenario for scenario in available if name in (scenario.name, scenario.name.partition(":")[0])
        ]
        if not matches:
            known = ", ".join(scenario.name for scenario in available)
            raise ComposeError(f"--scenario {name}: is unknown; use one of {known}")
        selected += matches
    return selected


async def run_scenario(deployment: Deployment, scenario: Scenario, check: Check, duration_s: float) -> Result:
    """Inject one fault, remove it, and wait until the check succeeds again. Raises Interrupted."""
    result = Result(scenario.name)
    loop = _CheckLoop(check, result)
    try:
        async with scenario.inject():
            if not scenario.interrupts:
                await _hold_fault(deployment, result, check, duration_s)
        await deployment.settled()
        loop.successes_in_a_row = 0
        await deployment.wait_for(
            "the check does not succeed", loop.has_recovered, SUCCESSES_FOR_RECOVERY * check.timeout_s
        )
        await deployment.require_healthy_services()
    except (ComposeError, EngineError) as error:
        result.problem = str(error)
    finally:
        loop.task.cancel()
        await asyncio.gather(loop.task, return_exceptions=True)
    if result.failed_checks and not (scenario.interrupts or result.problem):
        result.problem = "the check failed, although only the control plane was affected"
    return result


async def _hold_fault(deployment: Deployment, result: Result, check: Check, duration_s: float) -> None:
    end_s = time.monotonic() + duration_s
    # The check that is running began before the fault, so a further one must end, too.
    checks = result.checks + 2

    async def is_over() -> bool:
        return time.monotonic() >= end_s and result.checks >= checks

    await deployment.wait_for("the check has not run", is_over, duration_s + 2 * check.timeout_s)


async def require_working(deployment: Deployment, check: Check) -> None:
    """Undo the effects of earlier faults, and wait until the check succeeds. Raises ComposeError, Interrupted."""
    await deployment.restore()
    result = Result("")
    loop = _CheckLoop(check, result)

    async def has_succeeded() -> bool:
        return await loop.has_recovered() or loop.successes_in_a_row > 0

    try:
        await deployment.wait_for("the check fails without any fault", has_succeeded, check.timeout_s)
    except ComposeError as error:
        raise ComposeError(f"{error}\n{result.last_failure}".strip()) from None
    finally:
        loop.task.cancel()
        await asyncio.gather(loop.task, return_exceptions=True)
