"""What the comparison of calls finds, and what it must not."""

from __future__ import annotations

import bisect
import random

import pytest

from cp.guards.verdict import ANY_CALLER, Counted, baseline_of, compare, compare_calls
from cp.observability.traffic.edges import LATENCY_BOUNDS_MS, Values
from mesh.records.guards import Call
from raftmesh.api.guards import Sample

BACKEND, DB, V2 = (Call("default", "web", name) for name in ("backend", "db", "backend-v2"))


def counted(
    calls: int, failures: int = 0, ms: dict[float, int] | None = None, seconds: float = 60
) -> Counted:
    """ms: how many requests took how long; by default all 4 ms."""
    buckets = [0.0] * (len(LATENCY_BOUNDS_MS) + 1)
    for latency_ms, count in ({4: calls} if ms is None else ms).items():
        buckets[bisect.bisect_left(LATENCY_BOUNDS_MS, latency_ms)] += count
    p50_ms, p95_ms = map(Values(0, 0, buckets=buckets).percentile_ms, (0.5, 0.95))
    return Counted(Sample(calls, failures, calls / seconds, int(sum(buckets)), p50_ms, p95_ms), buckets)


@pytest.mark.parametrize(
    ("before", "after", "finding"),
    [
        (counted(900), counted(300), "ok"),
        (counted(900), counted(300, 1), "ok"),
        (counted(900), counted(300, 15), "errors"),
        (counted(900), counted(5, 5), "errors"),
        (counted(90_000), counted(30_000, 300), "errors"),
        (counted(900), counted(2, 2), "doubtful"),
        (counted(900), counted(9), "too-few"),
        (counted(900, 270), counted(300, 96), "ok"),
        (counted(900, 270), counted(300, 200), "errors"),
        (counted(900, 900), counted(300, 300), "ok"),
        (counted(900, 900), counted(300), "ok"),
        (counted(0), counted(50), "ok"),
        (counted(0), counted(50, 50), "errors"),
        (counted(900), counted(300, ms={20: 300}), "ok"),
        (counted(900), counted(30, ms={200: 30}), "latency"),
        (counted(900), counted(300, ms={4: 240, 900: 60}), "latency"),
        (counted(900), counted(300, ms={4: 294, 900: 6}), "ok"),
        (counted(900, ms={4: 800, 900: 100}), counted(300, ms={200: 270, 900: 30}), "latency"),
        (counted(900, ms={900: 900}), counted(300, ms={1_000: 200, 1_100: 100}), "ok"),
        (counted(900), counted(30, ms={90_000: 30}), "latency"),
        (counted(900, ms={}), counted(300, ms={}), "ok"),
    ],
)
def test_one_call(before: Counted, after: Counted, finding: str) -> None:
    assert compare(before.sample, after) == finding


def test_calls_that_fail_as_often_as_before_are_not_found_worse_by_chance() -> None:
    chance = random.Random(7)
    for share in (0.01, 0.1, 0.5) * 100:
        before, after = (sum(chance.random() < share for _ in range(calls)) for calls in (300, 100))
        assert compare(counted(300, before).sample, counted(100, after)) != "errors"


def test_a_busy_call_does_not_hide_a_rare_one() -> None:
    before = {BACKEND: counted(90_000).sample, DB: counted(30).sample}
    verdict = compare_calls(
        before, {BACKEND: counted(90_000), DB: counted(8, 8)._replace(reason="a reason")}, {}
    )
    assert verdict.is_harmful
    assert verdict.message == "calls from web to db: 100.0% of 8 failed, against 0.0% of 30 (a reason)"


def test_no_calls_are_no_success() -> None:
    for after in ({}, {BACKEND: counted(4)}):
        verdict = compare_calls({}, after, {})
        assert not verdict.is_harmless and not verdict.is_harmful


def test_a_rare_call_is_named_but_does_not_prevent_success_unless_it_fails() -> None:
    before = {BACKEND: counted(900).sample, DB: counted(3).sample}
    verdict = compare_calls(before, {BACKEND: counted(900), DB: counted(2)}, {})
    assert verdict.is_harmless and verdict.message.endswith("too few to tell: calls from web to db")
    assert compare_calls(before, {BACKEND: counted(900), DB: counted(2, 2)}, {}).is_doubtful


def test_calls_vanish_only_after_a_pause_in_which_their_caller_reported() -> None:
    before = {BACKEND: counted(600).sample, DB: counted(60_000).sample}

    def findings(seconds: int) -> dict[str, str]:
        after = {DB: counted(1_010 * seconds, seconds=seconds)}
        return {
            each.service: each.verdict
            for each in compare_calls(before, after, dict.fromkeys(before, seconds)).evidence
        }

    assert findings(10) == {"backend": "doubtful", "db": "ok"}
    assert findings(50) == {"backend": "vanished", "db": "ok"}
    assert not compare_calls(before, {}, {}).is_harmful


def test_calls_that_a_route_moves_are_compared_with_their_former_destination() -> None:
    before, observed = {BACKEND: counted(600).sample}, {BACKEND: 60.0}
    assert compare_calls(before, {V2: counted(600)}, observed).is_harmless
    assert compare_calls(before, {V2: counted(600, 60)}, observed).evidence[0].verdict == "errors"
    assert compare_calls(before, {V2: counted(600, ms={300: 600})}, observed).evidence[0].verdict == "latency"


def test_callers_outside_the_mesh_count_at_the_destination() -> None:
    inbound = BACKEND._replace(caller=ANY_CALLER)
    verdict = compare_calls({inbound: counted(600).sample}, {inbound: counted(60, 30)}, {})
    assert verdict.message.startswith("calls to backend: 50.0% of 60 failed")


def test_the_baseline_is_the_state_just_before_the_change() -> None:
    began, ended = (
        baseline_of(counted(3_000, 100), counted(150, 100)),
        baseline_of(counted(3_000, 1_500), counted(150)),
    )
    assert compare(began, counted(300, 200)) == "ok"
    assert compare(ended, counted(300, 100)) == "errors"
    assert baseline_of(counted(3_000), counted(150)).calls == 3_000
    assert baseline_of(counted(3_000), Counted()).rate == 0


@pytest.mark.parametrize("before", [Sample(), Sample(900, 900), Sample(900, client_errors=400)])
def test_the_usual_4xx_of_a_new_or_repaired_call_are_no_harm(before: Sample) -> None:
    assert compare(before, Counted(Sample(300, client_errors=150))) == "ok"
