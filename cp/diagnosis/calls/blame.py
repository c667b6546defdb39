"""Find the change with which a problem began. Pure."""

from __future__ import annotations

import math

from cp.diagnosis.calls.changes import Noted
from cp.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    nothing,
)
from mesh.registry import KINDS

# Failures that retries hide have no known beginning. A change is named for them only while it is this recent.
UNTIMED_S = 900.0


def began_with(evidence: Evidence, cause: ProbableCause) -> Noted | None:
    """Return the change that probably introduced a cause: the last relevant one before the failures, or None.

    The change must be recent, unless the cause lies in the configuration.
    """
    if cause.suspects is nothing:
        return None
    earliest = 0.0 if cause.is_configured or not cause.since else cause.since - evidence.lag_s - cause.delay_s
    if cause.is_counted and not (cause.is_configured or cause.since):
        earliest = evidence.traffic.now - UNTIMED_S
    latest = cause.by + evidence.lag_s if cause.by and not cause.is_counted else cause.by or math.inf
    later = None
    for noted in filter(cause.suspects, evidence.newest_changes(earliest)):
        if noted.time_s <= latest:
            return noted
        later = noted
    # A policy that causes failures may be younger than others on the same edge.
    return later if cause.is_configured and later and KINDS[later.change.type].is_policy else None
