"""Unit tests of raftmesh/compose/resilience/calls.py."""

from __future__ import annotations

from raftmesh.compose.resilience.calls import EXTERNAL, Call, Graph, Period, build_graph
from raftmesh.compose.resilience.injector import Flow

OWNERS = {"w": "web", "10.0.0.2": "db", "10.0.0.3": "db", "10.0.0.9": ""}


def period(*flows: Flow) -> Period:
    return Period(3.0, {("w", flow): 10 for flow in flows})


def test_call_graph_classifies_flows_as_regular_background_or_untested_calls() -> None:
    heartbeat = Flow("request", "192.0.2.1", 443)
    always = [heartbeat, Flow("request", "10.0.0.9", 5678), Flow("incoming", "10.0.0.1", 80)]
    first = period(*always, Flow("response", "10.0.0.2", 5432), Flow("request", "10.0.0.2", 9187))
    second = period(*always, Flow("response", "10.0.0.3", 5432), Flow("datagram", "10.0.0.2", 8125))
    graph = build_graph(["db", "web"], OWNERS, period(heartbeat), [first, second])
    assert graph.calls == [
        Call("web", EXTERNAL, 443, is_background=True, is_one_way=True),
        Call("web", "db", 5432),
    ]
    assert graph.entry_points == ["web"]
    rare, udp = graph.untested
    assert "db:9187" in rare and "UDP to db" in udp


def test_services_are_sorted_callees_first_even_if_the_call_graph_has_a_cycle() -> None:
    graph = Graph(calls=[Call(caller, callee, 80) for caller, callee in ("ab", "bc", "cb", "cd")])
    assert graph.callers_of("c") == {"a", "b"}
    assert graph.callees_first("abcd") == ["d", "b", "c", "a"]
