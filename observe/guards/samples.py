"""The samples of a guard: their stored form, and the choice of a baseline. Pure.

A change is blamed only for what is worse than the state just before it. If that state was the beginning of an outage,
the earlier one is stored, too, and the change is verified only if calls return to that.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from observe.guards import limits
from observe.traffic import comparison
from observe.traffic.comparison import REDIRECTED, REJECTED, UNANSWERED, Difference, Rate
from observe.traffic.edges import LATENCY_BOUNDS_MS, Values
from observe.traffic.profiles import NO_PROFILE, Profile
from raftmesh_api.guards import Sample


class Counted(NamedTuple):
    """The measured traffic from one caller to one service.

    Attributes:
        reason: The most common reason for its failures, or for the refusals in `locked_out`.
        locked_out: The part of `sample.refused` that hit clients whose successful calls seem to be missing.
        loss: The evidence that these calls are missing.
        profile: The destination's profile. Its expected statuses are already counted as successes.
    """

    sample: Sample = Sample()
    reason: str = ""
    locked_out: Rate = Rate(0.0, 0.0)
    loss: Difference = Difference()
    profile: Profile = NO_PROFILE


def to_stored(counts: comparison.Sample, refused: float = 0.0) -> Sample:
    """Return counts in the form of the log and the API."""
    latencies = Values(0.0, 0.0, buckets=list(counts.buckets))
    p50_ms = latencies.percentile_ms(0.5)
    p95_ms = latencies.percentile_ms(0.95)
    statuses = {status: round(count) for status, count in counts.statuses.items() if round(count)}
    return Sample(
        calls=round(counts.calls),
        failures=round(counts.failures),
        rate=round(Rate(counts.calls, counts.duration_s).per_second, 3),
        timed=round(sum(counts.buckets)),
        p50_ms=p50_ms and round(p50_ms, 1),
        p95_ms=p95_ms and round(p95_ms, 1),
        client_errors=sum(
            count for status, count in statuses.items() if status not in (REDIRECTED, UNANSWERED)
        ),
        statuses=statuses,
        buckets=tuple(map(round, counts.buckets)),
        refused=round(refused),
        seconds=round(counts.duration_s, 1),
    )


def to_counts(sample: Sample) -> comparison.Sample:
    """Return a stored sample in the form that is compared."""
    return comparison.Sample(
        calls=sample.calls,
        failures=sample.failures,
        # A guard that an earlier release has started lacks the statuses, the buckets and the seconds.
        statuses=sample.statuses or {REJECTED: sample.client_errors},
        buckets=sample.buckets or _estimate_buckets(sample),
        duration_s=sample.seconds or (sample.calls / sample.rate if sample.rate else 0.0),
    )


def _estimate_buckets(sample: Sample) -> list[float]:
    """Return the slowest histogram that has a sample's percentiles."""
    if sample.p50_ms is None or sample.p95_ms is None:
        return []
    buckets = [0.0] * len(LATENCY_BOUNDS_MS) + [0.05 * sample.timed]
    buckets[bisect_left(LATENCY_BOUNDS_MS, sample.p50_ms)] += 0.5 * sample.timed
    buckets[bisect_left(LATENCY_BOUNDS_MS, sample.p95_ms)] += 0.45 * sample.timed
    return buckets


class Baseline(NamedTuple):
    """The state of a call before a change.

    Attributes:
        latest: The state just before the change. The change is only to blame for what is worse than this.
        normal: The earlier state, if an outage has begun since. The change is only verified if calls return to it.
    """

    latest: Sample
    normal: Sample | None


def choose_baseline(windows: Sequence[Sample]) -> Baseline:
    """Choose the longest window in which no outage began or ended. All end at the change; the longest is first."""
    latest = windows[0]
    normal = None
    for shorter in windows[1:]:
        if _seems_worse(shorter, latest):
            normal = normal or latest
            latest = shorter
        elif _seems_worse(latest, shorter):
            latest = shorter
    # Calls that had already stopped must not be missed after the change.
    rates = [Rate(window.calls, to_counts(window).duration_s) for window in windows]
    rate = round(choose_rate(rates), 3) if windows[-1].calls else 0.0
    return Baseline(replace(latest, rate=rate), normal)


def _seems_worse(one: Sample, other: Sample) -> bool:
    return comparison.compare_samples(
        _with_refusals(one), _with_refusals(other), limits.ALPHA_BASELINE
    ).is_worse


def _with_refusals(sample: Sample) -> comparison.Sample:
    counts = to_counts(sample)
    return counts._replace(
        calls=counts.calls + sample.refused, statuses={**counts.statuses, "refused": sample.refused}
    )


def choose_rate(windows: Sequence[Rate]) -> float:
    """Return the events per second in the longest window in which their rate was steady. The longest is first."""
    latest = windows[0]
    for shorter in windows[1:]:
        lower, higher = sorted((latest, shorter), key=lambda rate: rate.per_second)
        if comparison.compare_rates(lower, higher, limits.RATE_DRIFT, limits.ALPHA_BASELINE).is_worse:
            latest = shorter
    return latest.per_second


def reference_rate(per_second: float) -> Rate:
    """Return a baseline's rate as a count over RATE_WEIGHT_S, which is its weight in a statistical test."""
    return Rate(per_second * limits.RATE_WEIGHT_S, limits.RATE_WEIGHT_S)


def gained_rate(now: Rate, usual_per_second: float) -> float:
    """Return by how many events per second a rate has risen; 0 if that may be chance."""
    usual = reference_rate(usual_per_second)
    has_risen = comparison.compare_rates(usual, now, limits.RATE_DRIFT, limits.ALPHA_BASELINE).is_worse
    return now.per_second - usual_per_second if has_risen else 0.0
