"""Each valid pair of values works, with real replicas, Envoys and requests (docs/development/pairwise-tests.md)."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.pairwise import covering
from tests.pairwise.dimensions import Case
from tests.pairwise.limits import RULES
from tests.pairwise.rules import Rule
from tests.pairwise.running import Plan, Run, play
from tests.pairwise.selection import ONE_SITE, STOPS, parameter, why_skipped
from tests.support.plugins.isolation import selected

pytestmark = ONE_SITE
WORLDS_IN_CI = covering.sample(covering.pairs(covering.OPTIONAL))
UNSUPPORTED = covering.witnesses()


def is_long(case: Case) -> bool:
    return covering.world_of(case) not in WORLDS_IN_CI or not covering.OPTIONAL.isdisjoint(case)


@pytest.fixture(scope="module")
def run(request: pytest.FixtureRequest, machines_directory: Path) -> Run:
    cases = [chosen["case"] for chosen in selected(request, test_case)]
    plan = Plan(
        cases=[case for case in cases if not why_skipped(case)],
        declined={
            chosen["case"]: UNSUPPORTED[chosen["case"]] for chosen in selected(request, test_unsupported)
        },
        examples=[chosen["rule"] for chosen in selected(request, test_unsupported_config_is_reported)],
        stops=[
            chosen["case"]
            for chosen in selected(
                request, test_no_call_fails_while_a_redundant_zone_proxy_shuts_down_gracefully
            )
        ],
    )
    return asyncio.run(play(plan, machines_directory))


@pytest.mark.parametrize("case", [parameter(case, is_long=is_long(case)) for case in covering.pairs()])
def test_case(run: Run, case: Case) -> None:
    run.check(case)


@pytest.mark.parametrize("case", [parameter(case, is_long=is_long(case)) for case in UNSUPPORTED])
def test_unsupported(run: Run, case: Case) -> None:
    run.check(case)


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule.example])
def test_unsupported_config_is_reported(run: Run, rule: Rule) -> None:
    run.check(rule.reason)


@pytest.mark.parametrize("case", [parameter(case, is_long=False) for case in STOPS])
def test_no_call_fails_while_a_redundant_zone_proxy_shuts_down_gracefully(run: Run, case: Case) -> None:
    run.check(case)
