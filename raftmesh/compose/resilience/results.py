"""Classifies the runs of a check, and decides which scenarios fail the test. Pure."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from raftmesh.compose.resilience.calls import Graph

SLOWER_FACTOR = 1.25
SLOWER_S = 0.4
# One slow run among many is noise of the machine.
SLOWER_SHARE = 1 / 3


class _Ranked(StrEnum):
    @property
    def rank(self) -> int:
        """The member's position, from 0 for the best to the highest for the worst."""
        return list(type(self)).index(self)


class Effect(_Ranked):
    """The user's experience during a fault."""

    UNAFFECTED = "unaffected"
    SLOWER = "slower"
    FAILS_FAST = "fails fast"
    HANGS = "hangs"


class Data(StrEnum):
    """The verification's result. After earlier damage, it fails as before (UNCHANGED), or cannot tell (UNKNOWN)."""

    PASSED = "passed"
    UNCHANGED = "unchanged"
    NOT_VERIFIED = "not verified"
    UNKNOWN = "unknown"
    FAILED = "failed"


UNVERIFIABLE = (Data.UNCHANGED, Data.UNKNOWN)


class Status(_Ranked):
    """The judgement of a scenario.

    ACCEPTED would fail without the accepted results, INCONCLUSIVE follows damage to the data, and ERROR was not tested.
    """

    PASSED = "passed"
    ACCEPTED = "accepted"
    INCONCLUSIVE = "inconclusive"
    ERROR = "error"
    FAILED = "failed"


class Run(NamedTuple):
    """One run of a user's command.

    Attributes:
        started_s: The time of its start on the monotonic clock.
        failure: The exit status and the end of the output; "" if it succeeded.
    """

    started_s: float
    duration_s: float
    failure: str = ""
    has_timed_out: bool = False


class Accepted(Struct, frozen=True, forbid_unknown_fields=True):
    """The worst result with which a scenario still passes."""

    effect: Effect
    recovered: bool
    data: Data


class Result(Struct, rename="camel"):
    """The outcome of one scenario.

    Attributes:
        repeat: The shell command that runs only this scenario.
        effect: None if the fault did not take effect.
        checks: The number of checks that ran during the fault.
        recovery_seconds: The time from the end of the fault until the check succeeded for good; None if the
            application did not recover by itself.
        error: The reason why the scenario could not be tested.
        reasons: The reasons for a status other than `passed`.
        details: The output of failed commands, and other observations.
    """

    scenario: str
    description: str = ""
    repeat: str = ""
    status: Status = Status.PASSED
    effect: Effect | None = None
    checks: int = 0
    failed_checks: int = 0
    slowest_seconds: float = 0.0
    recovery_seconds: float | None = None
    data: Data = Data.NOT_VERIFIED
    seconds: float = 0.0
    error: str = ""
    reasons: list[str] = []
    details: list[str] = []

    @property
    def recovered(self) -> bool:
        """Whether the application recovered by itself."""
        return self.recovery_seconds is not None

    @property
    def severity(self) -> tuple[int, bool, bool, int]:
        """A key by which the worst result is the greatest."""
        return (
            self.status.rank,
            self.data is Data.FAILED,
            not self.recovered,
            self.effect.rank if self.effect else 0,
        )


class Report(Struct, rename="camel"):
    """The outcome of a test.

    Attributes:
        error: The reason why the test ended early.
        not_run: The scenarios that were left at that time.
    """

    project: str = ""
    graph: Graph = Graph()
    results: list[Result] = []
    warnings: list[str] = []
    error: str = ""
    not_run: list[str] = []


def classify(usual: Sequence[Run], disturbed: Sequence[Run]) -> Effect:
    """Return the worst effect among the runs during a fault, compared with those just before it."""
    if any(run.has_timed_out for run in disturbed):
        return Effect.HANGS
    if any(run.failure for run in disturbed):
        return Effect.FAILS_FAST
    usual_s = statistics.median(run.duration_s for run in usual)
    limit_s = max(usual_s * SLOWER_FACTOR, usual_s + SLOWER_S)
    slow_s = sum(run.duration_s for run in disturbed if run.duration_s > limit_s)
    total_s = disturbed[-1].started_s + disturbed[-1].duration_s - disturbed[0].started_s
    return Effect.SLOWER if slow_s > total_s * SLOWER_SHARE else Effect.UNAFFECTED


def judge(result: Result, accepted: Accepted | None, tolerated: Effect) -> tuple[Status, list[str]]:
    """Return the status of a result, and the reasons for it.

    Args:
        tolerated: The worst effect with which the scenario passes unless it has an accepted result.
    """
    if result.error or result.effect is None:
        return Status.ERROR, [result.error]
    weaknesses = _regressions(result, Accepted(tolerated, recovered=True, data=Data.NOT_VERIFIED))
    regressions = weaknesses if accepted is None else _regressions(result, accepted)
    if regressions:
        return Status.FAILED, regressions
    # It is not to blame for the earlier damage, but it has not passed either.
    if result.data in UNVERIFIABLE and (accepted is None or accepted.data is not Data.FAILED):
        return Status.INCONCLUSIVE, ["the data cannot be verified after earlier damage; add --reset"]
    return Status.ACCEPTED if weaknesses else Status.PASSED, weaknesses


def _regressions(result: Result, limit: Accepted) -> list[str]:
    assert result.effect is not None
    reasons = []
    if result.data is Data.FAILED and limit.data is not Data.FAILED:
        reasons.append("the verification of the data failed")
    if result.data is Data.NOT_VERIFIED and limit.data is Data.PASSED:
        reasons.append("the accepted result has verified data, but --verify is missing")
    if limit.recovered and not result.recovered:
        reasons.append("the application did not recover by itself")
    if result.effect.rank > limit.effect.rank:
        reasons.append(f'the effect is "{result.effect}", but only "{limit.effect}" is accepted')
    return reasons


def accept(results: Sequence[Result], earlier: Mapping[str, Accepted]) -> dict[str, Accepted]:
    """Return the accepted results by scenario, with those replaced that were tested now."""
    accepted = dict(earlier)
    for result in results:
        if result.effect is not None and result.data not in UNVERIFIABLE:
            accepted[result.scenario] = Accepted(result.effect, result.recovered, result.data)
    return dict(sorted(accepted.items()))
