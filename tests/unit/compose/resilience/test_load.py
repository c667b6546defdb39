"""Unit tests of raftmesh/compose/resilience/load.py and settings.py, in virtual time."""

import asyncio

import pytest

from raftmesh.compose.resilience.commands import Command
from raftmesh.compose.resilience.load import PHASES, Load
from raftmesh.compose.resilience.results import Run
from raftmesh.compose.resilience.settings import Limits, Settings
from tests.support.virtualtime import run


async def phases_at_the_fault(duration_s: float, *, is_serial: bool) -> list[int]:
    clock = asyncio.get_running_loop().time
    running: list[float] = []
    phases: list[int] = []

    async def check() -> Run:
        began_s = clock()
        running.append(began_s)
        await asyncio.sleep(duration_s)
        running.remove(began_s)
        return Run(began_s, duration_s)

    async def begin() -> None:
        phases.extend(int((clock() - began_s) / duration_s * PHASES) for began_s in running)

    load = Load(check, replicas=1, is_serial=is_serial)
    await load.warm_up()
    await load.strike(begin)
    await load.forget()
    return sorted(phases)


@pytest.mark.parametrize("duration_s", [0.4, 10.0])
def test_a_fault_meets_a_check_in_each_phase(duration_s: float) -> None:
    assert run(phases_at_the_fault(duration_s, is_serial=False)) == list(range(PHASES))


def test_a_serial_check_is_interrupted_in_its_middle() -> None:
    assert run(phases_at_the_fault(1.0, is_serial=True)) == [PHASES // 2]


def test_the_limits_follow_from_the_duration_of_the_check() -> None:
    def limits(usual_s: float, check_timeout_s: float | None = None) -> Limits:
        settings = Settings(
            check=Command(["true"], 1, ""),
            verify=None,
            reset=None,
            duration_s=2,
            latency_s=0.5,
            call_timeout_s=None,
            check_timeout_s=check_timeout_s,
            recovery_timeout_s=None,
            verify_delay_s=0,
            excluded=(),
            optional=(),
            is_serial=False,
            patterns=(),
            tests_control_plane=False,
            base_image="",
            is_dry_run=False,
        )
        return settings.limits(usual_s=usual_s)

    assert limits(0.02) == Limits(call_s=10, check_s=13, recovery_s=30)
    assert limits(13) == Limits(call_s=10, check_s=51, recovery_s=78)
    assert limits(0.02, check_timeout_s=5) == Limits(call_s=3, check_s=5, recovery_s=30)
