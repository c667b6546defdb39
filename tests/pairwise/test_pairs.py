"""Each valid pair of values works, with real replicas, Envoys and requests (docs/development/faults.md)."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.pairwise import covering
from tests.pairwise.dimensions import Case, OtherZone
from tests.pairwise.limits import RULES
from tests.pairwise.rules import Rule
from tests.pairwise.running import Plan, Run, play
from tests.pairwise.selection import ONE_SITE, STOPS, parameter, why_skipped
from tests.support.plugins.isolation import selected

pytestmark = ONE_SITE
WORLDS_IN_CI = covering.sample(covering.pairs(covering.OPTIONAL))
UNSUPPORTED = covering.witnesses()
type Runs = Mapping[OtherZone, Run]


def is_long(case: Case) -> bool:
    return covering.world_of(case) not in WORLDS_IN_CI or not covering.OPTIONAL.isdisjoint(case)


@pytest.fixture(scope="module")
def runs(request: pytest.FixtureRequest, machines_directory: Path) -> Runs:
    """Each kind of other zone gets a site of its own, so that its idle programs do not slow the other cases."""
    plans = defaultdict[OtherZone, Plan](Plan)
    for chosen in selected(request, test_case):
        if not why_skipped(case := chosen["case"]):
            plans[case.other_zone].cases.append(case)
    for chosen in selected(request, test_unsupported):
        if not why_skipped(case := chosen["case"]):
            plans[case.other_zone].declined[case] = UNSUPPORTED[case]
    for chosen in selected(request, test_unsupported_config_is_reported):
        plans[OtherZone.RAFTMESH].examples.append(chosen["rule"])
    for chosen in selected(request, test_no_call_fails_while_a_redundant_zone_proxy_shuts_down_gracefully):
        plans[chosen["case"].other_zone].stops.append(chosen["case"])
    by_zone = {}
    for number, (other_zone, plan) in enumerate(plans.items()):
        # A longer name would make the paths of sockets too long.
        directory = machines_directory / str(number)
        directory.mkdir()
        by_zone[other_zone] = asyncio.run(play(plan, directory))
    return by_zone


@pytest.mark.parametrize("case", [parameter(case, is_long=is_long(case)) for case in covering.pairs()])
def test_case(runs: Runs, case: Case) -> None:
    runs[case.other_zone].check(case)


@pytest.mark.parametrize("case", [parameter(case, is_long=is_long(case)) for case in UNSUPPORTED])
def test_unsupported(runs: Runs, case: Case) -> None:
    runs[case.other_zone].check(case)


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule.example])
def test_unsupported_config_is_reported(runs: Runs, rule: Rule) -> None:
    runs[OtherZone.RAFTMESH].check(rule.reason)


@pytest.mark.parametrize("case", [parameter(case, is_long=False) for case in STOPS])
def test_no_call_fails_while_a_redundant_zone_proxy_shuts_down_gracefully(runs: Runs, case: Case) -> None:
    runs[case.other_zone].check(case)
