"""Unit tests of raftmesh/compose/resilience/results.py."""

from __future__ import annotations

from itertools import accumulate

import pytest

from raftmesh.compose.resilience.results import (
    Accepted,
    Data,
    Effect,
    Result,
    Run,
    Status,
    accept,
    classify,
    judge,
)


def runs(*durations_s: float) -> list[Run]:
    return list(map(Run, accumulate(durations_s, initial=0.0), durations_s))


def result(effect: Effect = Effect.FAILS_FAST, data: Data = Data.PASSED, *, recovered: bool = True) -> Result:
    return Result("kill:db", effect=effect, data=data, recovery_seconds=0.0 if recovered else None)


@pytest.mark.parametrize(
    ("disturbed", "effect"),
    [
        (runs(0.1, 0.3, 0.1), Effect.UNAFFECTED),
        (runs(0.8, *[0.1] * 25), Effect.UNAFFECTED),
        (runs(0.1, 1.1, 0.1, 1.1), Effect.SLOWER),
        ([*runs(0.1), Run(1, 4, "exit status 22")], Effect.FAILS_FAST),
        ([Run(0, 10, "no result", has_timed_out=True), Run(10, 0.1, "exit status 22")], Effect.HANGS),
    ],
)
def test_effect_of_a_fault_is_classified_against_the_baseline_runs(
    disturbed: list[Run], effect: Effect
) -> None:
    assert classify(runs(0.1, 0.1, 2.0), disturbed) is effect


@pytest.mark.parametrize(
    ("now", "before", "status"),
    [
        (result(Effect.HANGS), None, Status.PASSED),
        (result(data=Data.FAILED), None, Status.FAILED),
        (result(recovered=False), None, Status.FAILED),
        (result(data=Data.UNCHANGED), None, Status.INCONCLUSIVE),
        (result(data=Data.UNKNOWN), result(data=Data.UNKNOWN), Status.INCONCLUSIVE),
        (result(data=Data.FAILED), result(data=Data.FAILED), Status.ACCEPTED),
        (result(), result(data=Data.FAILED), Status.PASSED),
        (result(Effect.HANGS), result(), Status.FAILED),
        (result(Effect.UNAFFECTED, Data.FAILED), result(recovered=False), Status.FAILED),
        (result(data=Data.NOT_VERIFIED), result(), Status.FAILED),
        (Result("kill:db", error="the fault did not last"), result(Effect.HANGS, Data.FAILED), Status.ERROR),
    ],
)
def test_only_a_worse_result_than_the_accepted_one_fails(
    now: Result, before: Result | None, status: Status
) -> None:
    accepted = accept([before] if before else [], {})
    assert judge(now, accepted.get("kill:db"), Effect.HANGS)[0] is status


def test_accepting_results_keeps_entries_of_untested_scenarios() -> None:
    earlier = dict.fromkeys(("kill:db", "kill:web"), Accepted(Effect.SLOWER, True, Data.PASSED))
    assert accept([Result("kill:db", error="the fault did not last")], earlier) == earlier
