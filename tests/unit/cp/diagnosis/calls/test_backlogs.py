"""A frozen TCP server only shows in the number of open connections."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from chaos.traffic_reports import report_of, still_open
from cp.diagnosis.calls.evidence import Evidence
from cp.diagnosis.calls.problems import diagnose
from mesh.analysis.topology import topology_of
from tests.support.cp.observability.traffic.zone import API, DB, Zone
from tests.support.mesh.analysis.documents import insight

RISING = range(1, 70, 10)


@pytest.mark.parametrize(
    ("cluster", "levels", "is_listed"),
    [
        pytest.param(DB, RISING, True, id="frozen"),
        pytest.param(DB, [*RISING, *[1] * 6], False, id="thawed"),
        pytest.param(DB, [1, 50, 100, 100, 100], False, id="a pool fills up"),
        pytest.param(DB, range(1, 10), False, id="a pool grows slowly"),
        pytest.param(DB, [*RISING, *[61] * 10], False, id="a large pool is full"),
        pytest.param(API, RISING, False, id="HTTP streams"),
    ],
)
def test_connections_that_pile_up(cluster: str, levels: Iterable[int], is_listed: bool) -> None:
    zone = Zone(*map(insight, ("web", "api", "db")))
    for level in levels:
        zone.count(5, web=report_of(still_open(cluster, level)), api=report_of(), db=report_of())
    traffic = zone.summary(30, with_history=True)
    evidence = Evidence(
        zone.view, topology_of(zone.view, "default"), "default", traffic, 30, traffic.baselines()
    )
    problems = [(problem.code, problem.service) for problem in diagnose(evidence, [])]
    assert problems == ([("no-response", "db")] if is_listed else [])
    assert any(zone.collector.table.degraded(zone.now)) == is_listed
