"""The declarations of the differential suite, from which a page of the documentation is generated."""

from __future__ import annotations

from tests.applications.envoy_limits import LIMITS
from tests.applications.model import Path, declared


def test_each_limit_has_a_scenario_or_a_reason() -> None:
    names = [f"{scenario.name}." for scenario in declared()]
    for limit in LIMITS:
        assert limit.reason or any(name.startswith(f"{limit.scenario}.") for name in names), limit.setting


def test_each_difference_differs_and_is_explained() -> None:
    for scenario in declared():
        assert scenario.title, scenario.name
        for difference in scenario.differences:
            assert difference.observation != scenario.reference, scenario.name
            assert difference.paths & scenario.paths and Path.DIRECT not in difference.paths, scenario.name
            assert difference.reason.endswith(".") and difference.workaround.endswith("."), scenario.name
