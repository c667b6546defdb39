"""The table stays within its limits, and says what it has forgotten."""

from __future__ import annotations

import pickle

from cp.observability.traffic.edges import Query, Source, Target, encode_part
from cp.observability.traffic.limits import CALLS_KEPT_S
from cp.observability.traffic.summary import summarise
from cp.observability.traffic.table import Table
from tests.support.cp.observability.traffic.zone import START


def call(table: Table, now: float, *names: str) -> None:
    table.add(
        Source("m", "web"), now - 30, now, [(Target("Service", "m", name), 60, 1, 0, 0, 0) for name in names]
    )


def test_a_full_table_warns_and_later_reuses_the_oldest_rows() -> None:
    table, query = Table(edges_max=2), Query(window_s=3600)
    call(table, START, "a", "b", "c")
    table.expire_calls(START)
    assert (len(table), table.dropped) == (2, 1)
    call(table, now := START + 7200, "b")
    table.expire_calls(now)
    call(table, now, "c")
    found = summarise(query, {"n1": [encode_part(table.respond(query, [], now))]}, now)
    assert {edge[1].name: round(values.rate * 60) for edge, values in found.calls()} == {"b": 1, "c": 120}
    assert list(table.totals[0]) == [60, 120] and "may be missing" in found.warnings[0]


def test_memory_does_not_grow_with_time() -> None:
    table, sizes = Table(), []
    for minute in range(600):
        call(table, START + 60 * minute, "a", "b")
        table.expire_counts(START + 60 * minute)
        if minute in (100, 599):
            sizes.append(len(pickle.dumps(table)))
    assert sizes[0] == sizes[1]
    table.expire_calls(START + 36_000 + CALLS_KEPT_S)
    assert not table and not table.respond(Query(), [], START).observed
