"""Statistical comparisons of traffic, for problems, guards and canaries. Pure.

Most functions compare one aspect: failures, statuses, latency or rates. `compare_samples` combines the first three.

All of them use one test: the one-sided likelihood-ratio test (G-test) with Yates's continuity correction. It is applied
twice. Traffic is *worse* if it differs by significantly more than a margin. It is *no worse* if it differs by
significantly less than a tolerance (a non-inferiority test). Anything else is *inconclusive*.

Counts may be fractions, because a window can contain a part of a report.

Fisher's test needs whole counts, and the score test takes one failure among few calls for proof. A sequential test
needs state, which a sliding window or a new leader lacks. The Mann-Whitney test hardly notices a slow tail. The G-test
assumes independent calls, but real failures come in bursts: only the margins keep a short one from being worse.

SciPy would add over 100 MB for these closed formulas, and lacks the margins.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from itertools import zip_longest
from types import MappingProxyType
from typing import NamedTuple

from observe.traffic.edges import LATENCY_BOUNDS_MS, Values
from observe.traffic.failures import grpc_name

ALPHA = 1e-4
"""The significance level for "worse". It is low because traffic is compared again every few seconds.

A caller that looks for the worst of n candidates passes `ALPHA / n` (the Bonferroni correction)."""
_ALPHA_NO_WORSE = 0.05
ALPHA_SUSPICIOUS = 0.05
# Yates's correction moves each count by half an event towards the null hypothesis.
_CORRECTION = 0.5
_ROUNDING = 1e-6

REDIRECTED, REJECTED, UNANSWERED = "3xx", "4xx", "unanswered"


class Result(StrEnum):
    """The result of a comparison, worst first."""

    WORSE = "worse"
    INCONCLUSIVE = "inconclusive"
    NO_WORSE = "no-worse"


class Margin(NamedTuple):
    """The effect sizes that matter, from 0 to 1: the rise of a proportion, or the lost part of a rate.

    Attributes:
        harmful: "Worse" needs evidence that the effect is larger than this.
        tolerated: "No worse" needs evidence that the effect is smaller than this.
    """

    harmful: float
    tolerated: float


class Slowdown(NamedTuple):
    """A threshold for latency regressions. A request is slower if it exceeds both the factor and the added time.

    Attributes:
        factor: The multiple of the reference latency.
        added_ms: The time beyond the reference latency.
        margin: The shares of slower requests that are harmful and tolerated.
    """

    factor: float
    added_ms: float
    margin: Margin


FAILURE_MARGIN = Margin(0.005, 0.15)
# Statuses and rates also depend on the users, whose requests are not independent. So their margins are wide.
STATUS_MARGIN = Margin(0.1, 0.3)
RATE_MARGIN = Margin(0.5, 0.75)
# Many requests are somewhat slower, or some are much slower.
SLOWDOWNS = (Slowdown(1.5, 25.0, Margin(0.3, 0.5)), Slowdown(2.0, 150.0, Margin(0.03, 0.25)))


class Proportion(NamedTuple):
    """A number of events among a number of trials, such as the failed handshakes among all handshakes."""

    events: float
    trials: float

    @property
    def share(self) -> float:
        """The events per trial, from 0 to 1; 0 without trials."""
        return min(max(self.events / self.trials, 0.0), 1.0) if self.trials > 0 else 0.0


class Rate(NamedTuple):
    """A number of events during a time."""

    events: float
    duration_s: float

    @property
    def per_second(self) -> float:
        """The events per second; 0 without a duration."""
        return self.events / self.duration_s if self.duration_s > 0 else 0.0


class Difference(NamedTuple):
    """The result of one test.

    Attributes:
        observed, reference: The compared shares, or rates per second.
        p_value: The probability of such a difference if the true effect were only the harmful margin.
        subject: The status that was compared, or the latency in milliseconds that the observed share exceeds.
    """

    result: Result = Result.INCONCLUSIVE
    observed: float = 0.0
    reference: float = 0.0
    p_value: float = 1.0
    subject: str = ""

    @property
    def is_worse(self) -> bool:
        """Whether there is evidence of harm."""
        return self.result is Result.WORSE

    @property
    def is_no_worse(self) -> bool:
        """Whether there is evidence against harm. This is not the opposite of `is_worse`."""
        return self.result is Result.NO_WORSE


class Sample(NamedTuple):
    """The numbers of requests or TCP connections during a period.

    Attributes:
        statuses: The calls that neither failed nor plainly succeeded: REDIRECTED, REJECTED (by the application),
            UNANSWERED (abandoned responses, and connections without any), and gRPC statuses such as "NOT_FOUND".
        buckets: The requests by latency: up to each of LATENCY_BOUNDS_MS, then beyond.
    """

    calls: float = 0.0
    failures: float = 0.0
    statuses: Mapping[str, float] = MappingProxyType({})
    buckets: Sequence[float] = ()
    duration_s: float = 0.0

    @property
    def successes(self) -> float:
        """The responses with 2xx, 304 or gRPC's OK, or the connections that were answered."""
        rest = self.calls - self.failures - sum(self.statuses.values())
        return rest if rest > _ROUNDING * self.calls else 0.0

    @property
    def failed(self) -> Proportion:
        """The proportion of calls that failed, as a pair of counts: the failures, and all calls."""
        return Proportion(self.failures, self.calls)

    @staticmethod
    def from_values(values: Values, duration_s: float) -> Sample:
        """Return the counts of an edge, instance or version of a Summary, whose rates are means over `duration_s`."""
        rates: dict[str, float] = defaultdict(float)
        rates[REDIRECTED] = values.redirect_rate()
        rates[UNANSWERED] = values.unanswered_rate()
        for response, rate in values.client_errors():
            rates[grpc_name(response.grpc_status) if response.grpc_status else REJECTED] += rate
        return Sample(
            calls=values.rate * duration_s,
            failures=values.error_rate * duration_s,
            statuses={status: rate * duration_s for status, rate in rates.items() if rate},
            buckets=[rate * duration_s for rate in values.buckets],
            duration_s=duration_s,
        )


def pool(samples: Iterable[Sample]) -> Sample:
    """Return the sum of samples from the same period."""
    parts = list(samples)
    statuses: dict[str, float] = defaultdict(float)
    for part in parts:
        for status, count in part.statuses.items():
            statuses[status] += count
    return Sample(
        calls=sum(part.calls for part in parts),
        failures=sum(part.failures for part in parts),
        statuses=dict(statuses),
        buckets=[sum(counts) for counts in zip_longest(*(part.buckets for part in parts), fillvalue=0.0)],
        duration_s=max((part.duration_s for part in parts), default=0.0),
    )


NOT_APPLICABLE = Difference(Result.NO_WORSE)
_RANKS = {result: rank for rank, result in enumerate(Result)}


def worst(differences: Iterable[Difference]) -> Difference:
    """Return the difference with the worst result and the strongest evidence; inconclusive if there is none."""
    return min(differences, key=lambda found: (_RANKS[found.result], found.p_value), default=Difference())


def mildest(differences: Iterable[Difference]) -> Difference:
    """Return the opposite of `worst`, for harm that needs several conditions (an intersection-union test)."""
    return max(differences, key=lambda found: (_RANKS[found.result], found.p_value))


# --- whole samples ------------------------------------------------------------------------


def compare_samples(observed: Sample, reference: Sample, alpha: float = ALPHA) -> Difference:
    """Return the worst of the differences in failures, statuses and latency. The rates may differ by design."""
    failures = compare_proportions(observed.failed, reference.failed, alpha=alpha)
    statuses = compare_statuses(observed, reference, alpha=alpha)
    latency = compare_latencies(observed.buckets, reference.buckets, alpha=alpha)
    return worst((failures, statuses, latency))


# --- the aspects --------------------------------------------------------------------------


def compare_statuses(
    observed: Sample, reference: Sample, margin: Margin = STATUS_MARGIN, alpha: float = ALPHA
) -> Difference:
    """Test whether one of `Sample.statuses` has taken the place of successes. The `subject` names it."""
    differences = []
    # Where redirects are usual, another status can also take their place.
    for ignored in ("", REDIRECTED):
        # A status that replaces failures is no harm: a repaired service has its usual 404s again.
        pairs = zip(_count_statuses(observed, ignored), _count_statuses(reference, ignored), strict=True)
        differences.append(mildest(compare_proportions(now, usual, margin, alpha) for now, usual in pairs))

    def share(sample: Sample, status: str) -> float:
        return Proportion(sample.statuses.get(status, 0.0), sample.calls).share

    risen = max(
        observed.statuses, key=lambda name: share(observed, name) - share(reference, name), default=""
    )
    return worst(differences)._replace(
        observed=share(observed, risen), reference=share(reference, risen), subject=risen
    )


def _count_statuses(sample: Sample, ignored: str) -> tuple[Proportion, Proportion]:
    """Return the calls with one of `Sample.statuses`, without and with the failures."""
    count = sum(sample.statuses.values()) - sample.statuses.get(ignored, 0.0)
    return Proportion(count, sample.calls), Proportion(count + sample.failures, sample.calls)


def compare_latencies(
    observed: Sequence[float],
    reference: Sequence[float],
    slowdowns: Sequence[Slowdown] = SLOWDOWNS,
    alpha: float = ALPHA,
) -> Difference:
    """Test whether requests are slower, given two histograms like `Sample.buckets`.

    At each bucket bound, the reference's share beyond it is compared with the observed share well beyond it. Unlike
    a percentile, this also works for a mix of fast requests and long polls.
    """
    if not any(observed) and not any(reference):
        return NOT_APPLICABLE
    tails = list(_tails(reference))
    tests = len(tails) * len(slowdowns)
    differences = []
    for bound_ms, usual in tails:
        for slowdown in slowdowns:
            limit_ms = max(bound_ms * slowdown.factor, bound_ms + slowdown.added_ms)
            found = compare_proportions(
                slower_than(observed, limit_ms), usual, slowdown.margin, alpha / tests
            )
            differences.append(found._replace(subject=f"{limit_ms:.0f}"))
    return worst(differences)


_UPPER_BOUNDS_MS = (*LATENCY_BOUNDS_MS, 2 * LATENCY_BOUNDS_MS[-1])


def _tails(buckets: Sequence[float]) -> Iterator[tuple[float, Proportion]]:
    """Yield the upper bound of each bucket that has requests, and the requests beyond it."""
    total = beyond = sum(buckets)
    for count, bound_ms in zip(buckets, _UPPER_BOUNDS_MS, strict=False):
        beyond -= count
        if count:
            yield bound_ms, Proportion(beyond, total)


def slower_than(buckets: Sequence[float], limit_ms: float) -> Proportion:
    """Return the requests of a histogram that took longer than a limit, interpolated within its bucket."""
    slow = lower_ms = 0.0
    for count, upper_ms in zip(buckets, _UPPER_BOUNDS_MS, strict=False):
        if upper_ms > limit_ms:
            slow += count * min(1.0, (upper_ms - limit_ms) / (upper_ms - lower_ms))
        lower_ms = upper_ms
    return Proportion(slow, sum(buckets))


# --- the tests ----------------------------------------------------------------------------


def compare_proportions(
    observed: Proportion, reference: Proportion, margin: Margin = FAILURE_MARGIN, alpha: float = ALPHA
) -> Difference:
    """Test whether bad events are more common than in a reference. Without trials on one side, it is inconclusive."""
    if min(observed.trials, reference.trials) <= _CORRECTION:
        return Difference(Result.INCONCLUSIVE, observed.share, reference.share)
    p_worse = _p_difference_above(observed, reference, margin.harmful)
    p_no_worse = _p_difference_above(reference, observed, -margin.tolerated)
    return Difference(_decide(p_worse, p_no_worse, alpha), observed.share, reference.share, p_worse)


def compare_with_limit(observed: Proportion, limit: Margin, alpha: float = ALPHA) -> Difference:
    """Test whether the share of bad events is above `limit.harmful` (worse), or below `limit.tolerated` (no worse)."""
    good = Proportion(observed.trials - observed.events, observed.trials)
    p_worse = _p_share_above(observed, limit.harmful)
    p_no_worse = _p_share_above(good, 1 - limit.tolerated)
    return Difference(_decide(p_worse, p_no_worse, alpha), observed.share, limit.harmful, p_worse)


def compare_rates(
    observed: Rate, reference: Rate, margin: Margin = RATE_MARGIN, alpha: float = ALPHA
) -> Difference:
    """Test whether good events have become rarer. Without events in the reference, it is inconclusive.

    Given the sum of two Poisson counts, each is binomial (the conditional test of Przyborowski and Wilenski, 1940).
    """
    if min(observed.duration_s, reference.duration_s, reference.events) <= 0:
        return Difference(Result.INCONCLUSIVE, observed.per_second, reference.per_second)

    def share_of_reference(lost: float) -> float:
        return reference.duration_s / (reference.duration_s + (1 - lost) * observed.duration_s)

    in_reference = Proportion(reference.events, reference.events + observed.events)
    limit = Margin(share_of_reference(margin.harmful), share_of_reference(margin.tolerated))
    found = compare_with_limit(in_reference, limit, alpha)
    return found._replace(observed=observed.per_second, reference=reference.per_second)


def _decide(p_worse: float, p_no_worse: float, alpha: float) -> Result:
    if p_worse < alpha:
        return Result.WORSE
    # An effect between the margin and the tolerance may yet prove harmful.
    if p_no_worse < _ALPHA_NO_WORSE and p_worse >= ALPHA_SUSPICIOUS:
        return Result.NO_WORSE
    return Result.INCONCLUSIVE


def _p_share_above(observed: Proportion, share: float) -> float:
    """Return the p-value of the null hypothesis that the true share is at most `share`."""
    corrected = Proportion(observed.events - _CORRECTION, observed.trials)
    return _p_value(_deviance(corrected, share)) if corrected.share > share else 1.0


def _p_difference_above(first: Proportion, second: Proportion, difference: float) -> float:
    """Return the p-value of the null hypothesis that the first share exceeds the second by at most `difference`."""
    first = Proportion(first.events - _CORRECTION, first.trials)
    second = Proportion(second.events + _CORRECTION, second.trials)
    if first.share - second.share <= difference:
        return 1.0
    share = _restricted_estimate(first, second, difference)
    return _p_value(_deviance(first, share) + _deviance(second, share - difference))


def _restricted_estimate(first: Proportion, second: Proportion, difference: float) -> float:
    """Return the most likely first share, given that it exceeds the second by `difference`.

    It is the root of a cubic. The letters are those of Farrington and Manning, Statistics in Medicine 9 (1990), 1447.
    """
    theta = second.trials / first.trials
    a = 1 + theta
    b = -(1 + theta + first.share + theta * second.share + difference * (theta + 2))
    c = difference**2 + difference * (2 * first.share + theta + 1) + first.share + theta * second.share
    d = -first.share * difference * (1 + difference)
    v = b**3 / (3 * a) ** 3 - b * c / (6 * a**2) + d / (2 * a)
    u = math.copysign(math.sqrt(b**2 / (3 * a) ** 2 - c / (3 * a)), v)
    w = (math.pi + math.acos(min(v / u**3, 1.0))) / 3
    return 2 * u * math.cos(w) - b / (3 * a)


def _deviance(observed: Proportion, share: float) -> float:
    """Return the G statistic of a proportion against an expected share."""
    divergence = 0.0
    for actual, expected in ((observed.share, share), (1 - observed.share, 1 - share)):
        if actual > 0:
            divergence += actual * math.log(actual / max(expected, 1e-15))
    return 2 * observed.trials * divergence


def _p_value(deviance: float) -> float:
    """Return half of the upper tail of the chi-squared distribution with one degree of freedom."""
    return math.erfc(math.sqrt(max(deviance, 0.0) / 2)) / 2
