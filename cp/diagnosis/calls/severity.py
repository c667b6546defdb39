"""Decide whether a cause is an error, a warning, or not worth listing. Pure."""

from __future__ import annotations

from cp.diagnosis.calls.evidence import (
    ProbableCause,
)
from raftmesh.api.problems import Severity

# Shares of the calls between two services. A single failure says little about its share.
ERROR_SHARE, SINGLE_ERROR_SHARE, WARNING_SHARE = 0.01, 0.2, 0.001
# Of attempts that were retried: users notice only the delay, but the next failure has nothing to hide behind.
RETRIED_ERROR_SHARE, RETRIED_WARNING_SHARE = 0.2, 0.05


def severity_of(cause: ProbableCause, window_s: float) -> Severity | None:
    calls = [each for each in cause.calls.values() if each.total]
    failed = max((each.failed / each.total for each in calls), default=0.0)
    retried = max((each.retried / (each.total + each.retried) for each in calls), default=0.0)
    is_repeated = sum(each.failed + each.retried for each in calls) * window_s > 1.5
    if failed >= (ERROR_SHARE if is_repeated else SINGLE_ERROR_SHARE) or (
        is_repeated and retried >= RETRIED_ERROR_SHARE
    ):
        return "error"
    return (
        "warning" if failed >= WARNING_SHARE or (is_repeated and retried >= RETRIED_WARNING_SHARE) else None
    )
