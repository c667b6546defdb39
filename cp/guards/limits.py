"""The limits and thresholds of guards, with their reasons."""

from __future__ import annotations

# Each running guard asks all replicas for their traffic every few seconds. One user can have half of them.
RUNNING_MAX = 32
RUNNING_PER_AUTHOR_MAX = 16
ENDED_KEPT = 100
# Replicas keep counts for an hour, and a guard may be extended to twice its duration.
DURATION_S_MAX = 1_800.0
DURATION_S_DEFAULT = 120.0
STEPS_MAX = 10
# The shortest guard, in reports of its proxies. The first one is not used, and the last one may be late.
REPORTS_MIN = 3
# The interval of reports, if no proxy reports when a guard starts.
INTERVAL_S_UNKNOWN = 5.0
# Half of the largest value of the store, because the plan is stored as JSON inside JSON.
PLAN_BYTES_MAX = 512 << 10
RESOURCES_MAX = 200
# Beyond this many pairs of caller and service, a scope is widened; a baseline keeps the busiest.
CALLS_MAX = 1_500
EVIDENCE_MAX = 10

BASELINE_S = 300.0
CHECK_S = 5.0
PREPARE_CHECK_S = 0.5
# How often the progress is written to the log, at least. A new leader repeats what was not.
SAVE_S = 15.0
# A step is extended by its duration, but at least by this, while proxies do not report.
EXTENSION_S_MIN = 60.0
# A new leader does not act on a guard that is this much older than it could be: its baseline means nothing any more.
OVERDUE_S = 3_600.0

# --- the verdict --------------------------------------------------------------------------
# Fewer calls do not show that a change is harmless, and fewer failures do not show that it is harmful.
CALLS_MIN = 10
FAILURES_MIN = 3
# Standard deviations. Thousands of comparisons must not find harm by chance.
CONFIDENCE = 3.0
# The share of failures must have risen by more than this, beyond doubt.
FAILURE_MARGIN = 0.005
# A rise by this much that may still be chance needs more calls.
FAILURE_RISE_SUSPICIOUS = 0.05
# The same with the application's own 4xx, whose share depends on what users ask for.
CLIENT_ERROR_MARGIN = 0.25
# A percentile is worse if it has grown by this factor, and by this many milliseconds.
LATENCY_FACTOR = 1.5
P50_MARGIN_MS, P95_MARGIN_MS = 25.0, 50.0
# Calls have vanished if so many were expected, and at most this share of them was made. A pause may be this long.
EXPECTED_MIN = 20
VANISHED_SHARE = 0.1
PAUSE_S = 45.0
# Refusals of clients without an identity count once this share of their successful calls is missing.
LOCKED_OUT_SHARE = 0.25
