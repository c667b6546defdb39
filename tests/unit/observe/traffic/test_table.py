"""The table stays within its limits, and says what it has forgotten."""

import gc

import pytest

from observe.traffic.counting.counts import Sample
from observe.traffic.counting.outcomes import FAILURES, Outcome
from observe.traffic.counting.series import Key
from observe.traffic.counting.table import Table
from observe.traffic.edges import Query, Source, Target, encode_part
from observe.traffic.failures import Failure, Reason
from observe.traffic.limits import CALLS_KEPT_S, EDGES_PER_SOURCE_MAX, SOURCES_MAX
from observe.traffic.summary import summarise
from tests.support.observe.traffic.zone import START


def objects_in(table: Table) -> int:
    seen, todo = set[int](), [table]
    while todo:
        if id(each := todo.pop()) not in seen and not callable(each):
            seen.add(id(each))
            todo += (one for one in gc.get_referents(each) if not isinstance(one, int | float | str))
    return len(seen)


def call(table: Table, now: float, *names: str) -> None:
    source = Source("m", "web")
    keys = (Key(source, Target("Service", "m", name), Outcome()) for name in names)
    series = [each for key in keys if (each := table.series(key, now - 30))]
    table.add(source, Sample(now - 30, now, series, [60] * len(series)), ())


def test_a_full_traffic_table_counts_dropped_edges_and_later_reuses_the_oldest_rows(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("observe.traffic.limits.EDGES_MAX", 2)
    table, query = Table(), Query(window_s=3600)
    call(table, START, "a", "b", "c")
    table.expire_calls(START)
    assert (len(table), table.dropped) == (2, 1)
    call(table, now := START + 7200, "b")
    table.expire_calls(now)
    call(table, now, "c")
    found = summarise(query, {"n1": [encode_part(table.respond(query, [], [], now))]}, now)
    assert {edge[1].name: round(values.rate * 60) for edge, values in found.calls()} == {"b": 1, "c": 120}
    assert (
        sorted(each.total() for each in table.totals().values()) == [60, 120]
        and "may be missing" in found.warnings[0]
    )


def test_stale_destinations_of_a_caller_are_evicted_to_admit_new_ones() -> None:
    table = Table()
    call(table, START, *(f"preview-{number}" for number in range(EDGES_PER_SOURCE_MAX)))
    table.expire_calls(now := START + 7200)
    call(table, now, "new")
    assert "new" in {target.name for _, target, _ in table.edges()}


def test_stale_callers_are_evicted_to_admit_new_ones() -> None:
    table = Table()
    for number in range(SOURCES_MAX):
        table.add(Source("m", f"preview-{number}"), Sample(START - 30, START, [], []), ())
    table.expire_calls(now := START + 7200)
    call(table, now, "a")
    assert Source("m", "web") in dict(table.respond(Query(), [], [], now).observed)


def test_error_start_time_resets_only_for_a_different_failure_reason_after_a_pause() -> None:
    table, source = Table(), Source("m", "web")

    def fail(now: float, reason: Reason) -> float:
        """Count failures in the 5 s until `now`, and return when the errors of the edge began."""
        key = Key(source, Target("Service", "m", "a"), Outcome(failure=Failure(reason), shares=FAILURES))
        series = table.series(key, now - 5)
        assert series is not None
        table.add(source, Sample(now - 5, now, [series], [10]), ())
        query = Query(START, window_s=10)
        [(_, values)] = summarise(
            query, {"n1": [encode_part(table.respond(query, [], [], now))]}, now
        ).calls()
        return values.errors_since - START

    assert fail(START + 10, Reason.TIMEOUT) == 5
    assert fail(START + 15, Reason.CIRCUIT_OPEN) == 5
    assert fail(START + 40, Reason.TIMEOUT) == 5
    assert fail(START + 70, Reason.NO_ENDPOINTS) == 65


def test_memory_does_not_grow_with_time() -> None:
    table, sizes = Table(), []
    for minute in range(600):
        call(table, START + 60 * minute, "a", "b")
        table.expire_counts(START + 60 * minute)
        if minute in (100, 599):
            sizes.append(objects_in(table))
    assert sizes[0] == sizes[1]
    table.expire_calls(START + 36_000 + CALLS_KEPT_S)
    assert not table and not table.respond(Query(), [], [], START).observed
