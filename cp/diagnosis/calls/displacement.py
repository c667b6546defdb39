"""Tell calls that have taken the place of successes from those that only come on top. Pure (ADR 205).

A healthy service has 404s, redirects, expired tokens and clients that leave. A crawler can raise their share at will,
but takes no success away. So they only count as far as the successes have fallen, both in share and in rate.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

from cp.diagnosis.calls.flows import Flow, Measure
from cp.observability.traffic.comparison import (
    ALPHA,
    STATUS_MARGIN,
    Margin,
    Proportion,
    Rate,
    compare_proportions,
    compare_rates,
    compare_with_limit,
)

# Successes count as halved from this part of the reference on. One bad instance of two leaves about 0.5.
HALVED = 0.6
# The lost successes must account for this part of the additional bad calls.
_DISPLACED = 0.6
# For a rate that falls while far more bad calls appear, as when clients repeat their requests.
_FALLEN = Margin(0.25, 0.5)
_ANY_FALL = Margin(0.0, 0.5)
# The share has already passed the strict test.
_ALPHA_OF_RATE = 0.01
_MAJORITY = Margin(0.5, 0.5)

Harm = Literal["error", "warning"] | None


class Split(NamedTuple):
    """The numbers of calls with one symptom (`bad`), and of successes (`good`), during a period."""

    bad: float
    good: float
    duration_s: float

    @property
    def proportion(self) -> Proportion:
        return Proportion(self.bad, self.bad + self.good)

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
    now = Split(flow.count_now(measure), flow.now.successes, flow.now.duration_s)
    before = Split(flow.count_before(measure), flow.before.successes, flow.before.duration_s)
    return now, before


def harm_by_share(observed: Split, reference: Split, alpha: float = ALPHA) -> Harm:
    """Return "error" if a symptom has halved the share of successes, and "warning" if it has lowered it less."""
    found = compare_proportions(observed.proportion, reference.proportion, STATUS_MARGIN, alpha)
    if not found.is_worse:
        return None
    return "error" if 1 - found.observed <= HALVED * (1 - found.reference) else "warning"


def harm_since(now: Split, before: Split) -> Harm:
    """Return how much a symptom has displaced the successes of a baseline, like `harm_by_share`."""
    harm = harm_by_share(now, before)
    if harm is None or not has_displaced(now, before):
        return None
    if harm == "warning":
        # A few successes less are chance, and may coincide with a crawler.
        has_fallen = compare_rates(now.good_rate, before.good_rate, _ANY_FALL, _ALPHA_OF_RATE).is_worse
        return harm if has_fallen else None
    return harm


def has_displaced(now: Split, before: Split) -> bool:
    """Return whether the bad calls per second have risen at the expense of the good ones."""
    gained = now.bad_rate.per_second - before.bad_rate.per_second
    if gained <= before.bad_rate.per_second / 2:
        return False  # the users have gone to bed, and the crawlers have not
    lost = before.good_rate.per_second - now.good_rate.per_second
    if lost >= _DISPLACED * gained:
        return True
    return compare_rates(now.good_rate, before.good_rate, _FALLEN, _ALPHA_OF_RATE).is_worse
