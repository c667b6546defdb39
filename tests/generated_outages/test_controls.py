"""The controls of the generated outages: a healthy site raises no alarm, and a falsified diagnosis is noticed."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from chaos.trials import at_start
from tests.generated_outages import broken_builds, noise, site
from tests.generated_outages.alarms import Alarms
from tests.generated_outages.results import RIGHT_SHARE_MIN
from tests.generated_outages.staging import drawn, records_directory, stage_all

# The slowest alert waits five minutes, so a false condition of the first two fires. `--effort` multiplies it.
NOISE_S = 420
pytestmark = [pytest.mark.isolated(root=True, timeout_s=3600), pytest.mark.long]


@pytest.mark.skipif(not shutil.which("prometheus"), reason="needs prometheus")
async def test_noise_raises_no_alarm(
    machines_directory: Path, build: Sequence[str], pytestconfig: pytest.Config
) -> None:
    async with (
        site.running(machines_directory, build=build) as shop,
        noise.running(shop, pytestconfig.option.seed) as background,
    ):
        alarms = Alarms(shop, background, records_directory())
        await alarms.watch(NOISE_S * pytestconfig.option.effort)
    assert not alarms.raised


@pytest.mark.parametrize("broken", broken_builds.BUILDS)
async def test_broken_build(broken: str, machines_directory: Path) -> None:
    outages = drawn(seed=1)
    busiest = sorted(outages, key=lambda name: -outages[name].calls_per_minute)[:5]
    environ = at_start(machines_directory / "hook", broken_builds.install, broken)
    results = await stage_all(machines_directory, 1, busiest, environ=environ)
    grades = [result.label for result in results if result.verdict is not None and result.harmed]
    assert grades.count("right") < RIGHT_SHARE_MIN * len(grades)
