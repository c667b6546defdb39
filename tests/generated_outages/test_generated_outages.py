"""The diagnosis names outages that are drawn from a seed (docs/development/generated-outages.md)."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import pytest

from chaos.trials import at_start
from tests.generated_outages import broken_builds
from tests.generated_outages.results import RIGHT_SHARE_MIN, Result, shortcomings, table
from tests.generated_outages.staging import drawn, stage_all
from tests.support.plugins.isolation import selected

pytestmark = [pytest.mark.isolated(root=True, shared=True, timeout_s=3 * 3600), pytest.mark.long]

OUTAGES_PER_BUILD = 3
HONEST = ""


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if metafunc.function is not test_outage:
        return
    outages = drawn(metafunc.config.option.seed)
    metafunc.parametrize("name", outages, ids=[f"{name}-{outage}" for name, outage in outages.items()])


@pytest.fixture(scope="module")
def results(
    request: pytest.FixtureRequest, machines_directory: Path, build: Sequence[str]
) -> dict[str, list[Result]]:
    """The results by the broken build that has falsified them; the others are under HONEST. All share one site."""
    seed = request.config.option.seed
    of_seed = drawn(seed)
    outages = {chosen["name"]: of_seed[chosen["name"]] for chosen in selected(request, test_outage)}
    # Each broken build gets its own copies of outages. Those with many calls take the least time.
    busiest = sorted(of_seed.values(), key=lambda outage: -outage.calls_per_minute)
    builds = [chosen["broken"] for chosen in selected(request, test_broken_build)] * OUTAGES_PER_BUILD
    if request.config.option.build:
        builds = []
    build_by_outage = {f"b{number:02}": broken for number, broken in enumerate(builds, 1)}
    outages |= zip(build_by_outage, busiest, strict=False)
    assignments = [f"{outage}={broken}" for outage, broken in build_by_outage.items()]
    environ = at_start(machines_directory / "hook", broken_builds.install, *assignments) if builds else {}

    by_build = defaultdict(list)
    for result in asyncio.run(stage_all(machines_directory, seed, outages, build=build, environ=environ)):
        by_build[build_by_outage.get(result.name, HONEST)].append(result)
    print(table(by_build[HONEST]))
    return by_build


def test_outage(results: dict[str, list[Result]], name: str) -> None:
    """The targets are shares of all outages, so a miss only fails if the run misses one of them."""
    (result,) = (result for result in results[HONEST] if result.name == name)
    is_right = result.is_flawless and result.label == "right"
    assert is_right or not shortcomings(results[HONEST]), str(result)


@pytest.mark.parametrize("broken", broken_builds.BUILDS)
def test_broken_build(results: dict[str, list[Result]], broken: str, pytestconfig: pytest.Config) -> None:
    if pytestconfig.option.build:
        pytest.skip("only this checkout can be broken; leave out --build")
    grades = [result.label for result in results[broken] if result.verdict is not None and result.harmed]
    assert grades.count("right") < RIGHT_SHARE_MIN * len(grades)
