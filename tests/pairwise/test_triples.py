"""Each valid triple of destination, identity and policy works."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.pairwise import covering
from tests.pairwise.dimensions import Case
from tests.pairwise.running import Plan, Run, play
from tests.pairwise.selection import ONE_SITE, parameter
from tests.support.plugins.isolation import selected

pytestmark = ONE_SITE


@pytest.fixture(scope="module")
def run(request: pytest.FixtureRequest, machines_directory: Path) -> Run:
    plan = Plan([chosen["case"] for chosen in selected(request, test_case)])
    return asyncio.run(play(plan, machines_directory))


@pytest.mark.parametrize(
    "case", [parameter(case, is_long=True) for case in covering.triples(covering.OPTIONAL)]
)
def test_case(run: Run, case: Case) -> None:
    run.check(case)
