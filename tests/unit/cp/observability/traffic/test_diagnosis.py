"""What the rates of calls say about failures and denials."""

from __future__ import annotations

from collections import Counter

import pytest
from msgspec.structs import replace

from chaos.stored_resources import unvalidated
from cp.observability.traffic.diagnosis import denied_calls, failing_calls
from cp.observability.traffic.edges import INBOUND, TAGGED, Source, Target, Values
from cp.observability.traffic.summary import Summary
from mesh.health.proxies import summarise
from mesh.health.services import ServiceSummary
from mesh.health.topology import Topology
from tests.support.xds.envoy.worlds import dataplane

WEB, DB = Source("default", "web"), Source("default", "db-workload")
SERVICE = ServiceSummary("default", "db", "", "service", proxies=["db"], callers=[DB.name])


def traffic(*edges: tuple[Source, Target, float, float]) -> Summary:
    values = {(source, target): Values(1, 2, rate, errors) for source, target, rate, errors in edges}
    return Summary(0, 2, edges=values, proxies=Counter({WEB: 1, DB: 1}))


def call(
    rate: float, errors: float = 0, port: int = 80, protocol: str = "http"
) -> tuple[Source, Target, float, float]:
    return WEB, Target(TAGGED, "default", "db", port=port, protocol=protocol), rate, errors


def arrival(rate: float) -> tuple[Source, Target, float, float]:
    return DB, Target(INBOUND, "default", DB.name, port=80), rate, 0


def denied(summary: Summary, connected: int = 2) -> list[str]:
    proxies = [unvalidated(dataplane(f"proxy-{n}")) for n in range(connected)]
    topology = Topology({each.key: replace(summarise(each, None, ""), status="online") for each in proxies})
    return [each.message for each in denied_calls(summary, topology, [SERVICE])]


@pytest.mark.parametrize(
    ("errors", "severity", "message"), [(0.2, "warning", "1% of 20/s"), (5, "error", "25% of 20/s")]
)
def test_failures_are_summed_over_the_ports_of_a_destination(
    errors: float, severity: str, message: str
) -> None:
    (found,) = failing_calls(traffic(call(10, errors), call(10, port=81), arrival(20)))
    assert (found.severity, found.caller, found.name, found.message) == (
        severity,
        "web",
        "db",
        f"fails: {message}",
    )


def test_requests_that_do_not_reach_the_application_are_denied() -> None:
    assert denied(traffic(call(10), arrival(2))) == [
        "is denying requests: 10/s are sent, 2/s reach its application"
    ]


def test_nothing_is_denied_if_the_difference_has_another_explanation() -> None:
    assert denied(traffic(call(10), arrival(9))) == []
    assert denied(traffic(call(10, errors=8), arrival(2))) == []
    assert denied(traffic(call(10, protocol="tcp"))) == []
    assert denied(traffic(call(10)), connected=3) == [], "a proxy does not report"
    incomplete = traffic(call(10))
    incomplete.warnings.append("replica cp-2 did not respond")
    assert denied(incomplete) == []
