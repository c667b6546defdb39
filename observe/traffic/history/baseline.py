"""The usual calls of one edge, as counts by outcome. Pure; counts.py describes the lanes of a count.

It covers about an hour, or more if calls are rare. If the successes per second have been above its mean for a minute
and a half, as in the morning, that rate is the usual one.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate

from observe.traffic.counting.counts import LANE, halve, lowest_count_in, unpack_latencies
from observe.traffic.counting.outcomes import Outcome
from observe.traffic.edges import LATENCY_BOUNDS_MS
from observe.traffic.history.episodes import SLOW, Signal

# Beyond both limits, the counts are halved. So gradual changes are learned, and rare calls are not forgotten.
_DURATION_S_MAX, _CALLS_MIN = 3_600.0, 200
_OUTCOMES_MAX = 32
# A rate is sustained if this many periods in a row have reached it, each with enough successes to rule out chance.
_PERIODS, _PERIOD_S, _PERIOD_SUCCESSES_MIN = 3, 30.0, 10
# A request is slow if it takes this many times as long as the usual median, and at least this much longer.
_SLOW_FACTOR, _SLOW_ADDED_MS = 2.0, 140.0
ROUTED = Outcome(counts=False, status="routed")
"""The pseudo-outcome that counts a source's routed calls in the history of its unrouted requests.

Without it, their share would always be 1.
"""
_NEVER = len(LATENCY_BOUNDS_MS) + 1


class Baseline:
    """The calls of the reports that were judged normal.

    Attributes:
        duration_s: The time that these reports cover, including the pauses between calls.
        slow_count: The lowest count that contains a slow request.
        recent_rates: The successes per second in the last few periods, oldest first.
    """

    __slots__ = (
        "_calibrated_s",
        "_period_s",
        "_period_successes",
        "_slow_bucket",
        "counts",
        "duration_s",
        "recent_rates",
        "slow_count",
    )

    def __init__(self) -> None:
        self.counts: dict[Outcome, int] = {}
        self.duration_s = 0.0
        self.slow_count = lowest_count_in(_NEVER)
        self._slow_bucket = _NEVER
        self._calibrated_s = 0.0
        self.recent_rates: tuple[float, ...] = (0.0,) * _PERIODS
        self._period_s = 0.0
        self._period_successes = 0

    def add(self, counts: Iterable[tuple[Outcome, int]], duration_s: float) -> None:
        """Learn the calls of a period."""
        known = self.counts
        for outcome, count in counts:
            if len(known) >= _OUTCOMES_MAX and outcome not in known:
                outcome = outcome.without_facts()
            known[outcome] = known.get(outcome, 0) + count
            if outcome.counts and outcome.failure is None:
                self._period_successes += count & LANE
        self.duration_s += duration_s
        self._period_s += duration_s
        if self._period_s >= _PERIOD_S:
            self._end_period()
        # The median hardly moves until the baseline has grown by half.
        if self.duration_s > 1.5 * self._calibrated_s:
            self._calibrate()

    def effective_duration_s(self) -> float:
        """Return the time that its calls would take at the recently sustained rate, but at most `duration_s`.

        After a quiet night, the mean rate is so low that an outage would still leave more successes than usual.
        """
        rate = min(self.recent_rates, default=0.0)
        counts = self.counts.copy().items()  # another thread may be adding to them
        successes = sum(
            count & LANE for outcome, count in counts if outcome.counts and outcome.failure is None
        )
        return min(self.duration_s, successes / rate) if rate else self.duration_s

    def calls(self) -> int:
        """Return the number of calls."""
        return sum(
            count & LANE for outcome, count in self.counts.items() if outcome.counts or outcome == ROUTED
        )

    def affected(self, signal: Signal) -> int:
        """Return the number of baseline calls with a symptom."""
        if signal == SLOW:
            return self.slow_in(sum(self.counts.values()))
        return sum(count & LANE for outcome, count in self.counts.items() if outcome.signal() == signal)

    def slow_in(self, count: int) -> int:
        """Return how many requests in a packed count are slow compared with this baseline."""
        return sum(unpack_latencies(count)[1][self._slow_bucket :])

    def _end_period(self) -> None:
        has_enough = self._period_successes >= _PERIOD_SUCCESSES_MIN
        rate = self._period_successes / self._period_s if has_enough else 0.0
        self.recent_rates = (*self.recent_rates[1:], rate)
        self._period_s = 0.0
        self._period_successes = 0

    def _calibrate(self) -> None:
        if self.duration_s > _DURATION_S_MAX and self.calls() > _CALLS_MIN:
            self.counts = {
                outcome: halve(count) for outcome, count in self.counts.items() if count & LANE > 1
            }
            self.duration_s /= 2
        self._calibrated_s = self.duration_s
        cumulative = list(accumulate(unpack_latencies(sum(self.counts.values()))[1]))
        if not cumulative:
            return
        median_bucket = bisect_left(cumulative, cumulative[-1] / 2)
        median_ms = LATENCY_BOUNDS_MS[min(median_bucket, len(LATENCY_BOUNDS_MS) - 1)]
        limit_ms = max(_SLOW_FACTOR * median_ms, median_ms + _SLOW_ADDED_MS)
        self._slow_bucket = bisect_left(LATENCY_BOUNDS_MS, limit_ms) + 1
        self.slow_count = lowest_count_in(self._slow_bucket)
