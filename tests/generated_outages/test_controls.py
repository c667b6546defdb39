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
OUTAGES_PER_BUILD = 3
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


async def test_broken_builds(machines_directory: Path) -> None:
    """The builds share one site, in which each falsifies other outages."""
    outages = drawn(seed=1)
    busiest = sorted(outages, key=lambda name: -outages[name].calls_per_minute)
    build_by_outage = dict(zip(busiest, list(broken_builds.BUILDS) * OUTAGES_PER_BUILD, strict=False))
    assignments = [f"{outage}={build}" for outage, build in build_by_outage.items()]
    environ = at_start(machines_directory / "hook", broken_builds.install, *assignments)
    results = await stage_all(machines_directory, 1, list(build_by_outage), environ=environ)
    graded = [result for result in results if result.verdict is not None and result.harmed]
    for build in broken_builds.BUILDS:
        grades = [result.label for result in graded if build_by_outage[result.name] == build]
        assert grades.count("right") < RIGHT_SHARE_MIN * len(grades), build
