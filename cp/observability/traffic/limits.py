"""The limits of what is kept about traffic, per worker."""

from __future__ import annotations

# Counts are kept per minute, for an hour: 4 bytes per edge, minute and measure.
STEP_S = 60
STEPS = 60
# Long enough to see a monthly job.
CALLS_KEPT_S = 31 * 86_400
# How far `plan` and, by default, `suggest` look back: weekly jobs are seen.
CALLS_DEFAULT_S = 7 * 86_400
# 400 services that call 50 others each. One service cannot take all of it.
EDGES_MAX = 20_000
EDGES_PER_SOURCE_MAX = 2_000
SOURCES_MAX = 5_000
# Periods in which a service reported. Beyond this the shortest are forgotten, which understates the coverage.
SPANS_MAX = 32
# A shorter gap between two reports is the jitter of their delivery.
SPAN_GAP_S = 2.0
# Errors after a longer pause begin a new run.
ERROR_GAP_S = 120.0

# Envoy does not report the first interval of a cluster, so the first intervals of a stream are short.
FIRST_INTERVALS_S = (2.0, 5.0)
# While a user watches, proxies report this often, but a worker asks for no more than so many reports per second.
LIVE_INTERVAL_S = 2.0
LIVE_REPORTS_PER_S = 50
LIVE_S = 60.0
# The newest report of a proxy stands for the time after it, until this long after the next one was due.
REPORT_LATE_S = 10.0
# The longest interval, however many proxies there are.
INTERVAL_S_MAX = 300.0
REPORT_COVERS_S_MAX = 2 * INTERVAL_S_MAX

# For how long the destination of a cluster's name is cached, and for how many names of which length.
NAMES_CACHED_S = 60.0
NAMES_MAX = 20_000
NAME_CHARS_MAX = 1_000

# Calls are saved, and copied from the other replicas, this often; new ones are saved sooner.
SAVE_S = 300.0
SAVE_NEW_S = 10.0

# Edges with a time series in one answer: 120 numbers each.
SERIES_MAX = 1_000
ENDED_CALLS_MAX = 100
