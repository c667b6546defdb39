"""Distinguish bad calls that have replaced successes from those that are merely additional traffic. Pure.

A healthy service has 404s, redirects, expired tokens and clients that leave. A crawler can raise their share at will,
but takes no success away. So they only count as far as the successes have fallen, both in share and in rate.

Their rate alone would not do either, because it falls every evening. Clients that repeat bad calls until as many
succeed as before look like a crawler, and so does a policy that wrongly rejects a small group of users.
"""

from typing import Literal, NamedTuple

from observe.diagnosis.calls.comparisons.flows import Flow, Measure
from observe.traffic.comparison import (
    ALPHA,
    STATUS_MARGIN,
    Margin,
    Proportion,
    Rate,
    compare_proportions,
    compare_rates,
    compare_with_limit,
)

# Successes count as halved at or below this fraction of the reference. One bad instance of two leaves about 0.5.
HALVED = 0.6
# The lost successes must account for this part of the additional bad calls.
_DISPLACED = 0.6
# For a rate that falls while far more bad calls appear, as when clients repeat their requests.
_FALLEN = Margin(0.25, 0.5)
ANY_FALL = Margin(0.0, 0.5)
# The share has already passed the strict test.
_ALPHA_OF_RATE = 0.01
_ALPHA_OF_NEW = 0.01
# A symptom that the baseline lacks has few chances to coincide with a dip.
_ALPHA_OF_NEW_RATE = 0.05
SINGLE_CALL = 1.5  # counts are estimates, and not whole numbers
_MAJORITY = Margin(0.5, 0.5)

type Harm = Literal["error", "warning", "unknown"] | None


class Split(NamedTuple):
    """The call counts of a period, split by one symptom.

    Attributes:
        bad: The calls with the symptom.
        good: The successful calls.
        calls: All calls.
    """

    bad: float
    good: float
    calls: float
    duration_s: float

    @property
    def proportion(self) -> Proportion:
        """The bad calls among all calls. Its share does not grow if another problem makes the successes fail."""
        return Proportion(self.bad, self.calls)

    @property
    def is_total(self) -> bool:
        """Whether no call has succeeded, mostly because of this symptom."""
        return not self.good and self.proportion.share > 0.5

    @property
    def good_rate(self) -> Rate:
        return Rate(self.good, self.duration_s)

    @property
    def bad_rate(self) -> Rate:
        return Rate(self.bad, self.duration_s)

    @property
    def is_mostly_bad(self) -> bool:
        """Whether significantly more than half of the calls have the symptom."""
        return compare_with_limit(self.proportion, _MAJORITY, _ALPHA_OF_RATE).is_worse


def splits_of(flow: Flow, measure: Measure) -> tuple[Split, Split]:
    """Return the calls of a flow with a symptom, and its successes: in the window, and in the baseline."""
    now = Split(flow.count_now(measure), flow.now.successes, flow.now.calls, flow.now.duration_s)
    before = Split(
        flow.count_before(measure), flow.before.successes, flow.before.calls, flow.before.duration_s
    )
    return now, before


def alpha_for(baseline: Split, alpha: float = ALPHA) -> float:
    """Return the significance level for a symptom: the given one, or a laxer one if it is absent from the baseline."""
    # The strict level is for a constant background, which has a chance of a false alarm in every window.
    return alpha if baseline.bad else max(alpha, _ALPHA_OF_NEW)


def harm_by_share(observed: Split, reference: Split, alpha: float) -> Harm:
    """Return "error" if a symptom has halved the share of successes, and "warning" if it has lowered it less."""
    found = compare_proportions(observed.proportion, reference.proportion, STATUS_MARGIN, alpha)
    if not found.is_worse:
        return None
    displaced = found.observed - found.reference
    return "error" if displaced >= (1 - HALVED) * reference.good / reference.calls else "warning"


def harm_since(now: Split, before: Split) -> Harm:
    """Return how much a symptom has displaced the successes of a baseline, like `harm_by_share`.

    It is "unknown" if the successes per second have fallen by about as much, but too little to rule out chance.
    """
    # Without siblings to confirm it, two such calls may be a visitor who reloads a dead link.
    if has_ceased(now, before) and now.bad > SINGLE_CALL + 1:
        return "error"
    harm = harm_by_share(now, before, alpha_for(before))
    if harm is None or not has_displaced(now, before):
        return None
    if harm == "warning":
        # A few successes less are chance, and may coincide with a crawler.
        alpha = _ALPHA_OF_RATE if before.bad else _ALPHA_OF_NEW_RATE
        has_fallen = compare_rates(now.good_rate, before.good_rate, ANY_FALL, alpha).is_worse
        return harm if has_fallen else "unknown"
    return harm


def has_ceased(now: Split, before: Split) -> bool:
    """Return whether all calls have a symptom that none had before. Rare calls never give more evidence than that."""
    return now.is_total and not before.bad and min(now.bad, before.good) > SINGLE_CALL


def has_displaced(now: Split, before: Split) -> bool:
    """Return whether the bad calls per second have risen at the expense of the good ones."""
    gained = now.bad_rate.per_second - before.bad_rate.per_second
    if gained <= before.bad_rate.per_second / 2:
        return False  # user traffic has dropped, as at night, while crawler traffic has not
    has_risen = compare_rates(before.bad_rate, now.bad_rate, ANY_FALL, _ALPHA_OF_RATE).is_worse
    if before.bad and not has_risen:
        return False  # the few calls of a crawler vary by chance
    lost = before.good_rate.per_second - now.good_rate.per_second
    if lost >= _DISPLACED * gained:
        return True
    return compare_rates(now.good_rate, before.good_rate, _FALLEN, _ALPHA_OF_RATE).is_worse
