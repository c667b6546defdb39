"""The usual load of an edge, and when it rose. Pure; times are Unix seconds.

The baseline cannot tell that: it learns any rate as long as the calls succeed, even if those of other callers fail.

The averages are not saved, so a surge that spans the restart of a replica is not named.
"""

import math

import msgspec

# A surge is at least this many times the usual level, and at least this much more.
SURGE_FACTOR = 2.0
ADDED_CALLS_PER_S, ADDED_OPEN = 1.0, 10.0
# In this time, each proxy reports at least once.
_PERIOD_S = 30.0
# The usual level is a mean over about this time. A surge that has not grown for as long is the new normal.
_MEMORY_S = 3_600.0
_GROWTH = 1.1
# A caller's first minute has its start-up, and often a pause after a first trial call.
_START_UP_S = 60.0


class Level(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A moving average that stands still during a surge.

    Attributes:
        since: When the present surge began; 0 if there is none.
        peak: Its highest value, which it reached at `peak_at`.
    """

    usual: float = 0.0
    since: float = 0.0
    peak: float = 0.0
    peak_at: float = 0.0

    def is_exceeded_by(self, value: float, added_min: float) -> bool:
        """Return whether a value is a surge."""
        return value >= max(SURGE_FACTOR * self.usual, self.usual + added_min)

    def plus(self, other: Level) -> Level:
        """Return the sum of this level and another worker's."""
        since = min(self.since or other.since, other.since or self.since)
        return Level(
            self.usual + other.usual, since, self.peak + other.peak, max(self.peak_at, other.peak_at)
        )

    def after(self, value: float, added_min: float, start: float, end: float, age_s: float) -> Level:
        """Return the level after one more period.

        Args:
            value: The mean during that period.
            age_s: The time since the first period began.
        """
        weight = min((end - start) / min(age_s, _MEMORY_S), 1.0)
        if weight == 1.0 or not self.is_exceeded_by(value, added_min):
            return Level(self.usual + weight * (value - self.usual))
        if value > _GROWTH * self.peak:
            return Level(self.usual, self.since or start, value, end)
        return self if end - self.peak_at < _MEMORY_S else Level(value)


_NO_BASELINE = Level(math.inf)


class Load(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The calls per second of an edge, and its open requests or connections."""

    rate: Level = Level()
    active: Level = Level()

    def plus(self, other: Load | None) -> Load:
        """Return the sum of this load and another worker's."""
        return self if other is None else Load(self.rate.plus(other.rate), self.active.plus(other.active))


class LoadMeter:
    """Measures an edge's usual call rate and open connections from its proxies' reports.

    Attributes:
        load: None until the first period has ended. No rate is a surge until the caller's start-up is over.
    """

    __slots__ = ("_calls", "_open_s", "_origin", "_settled", "_start", "load")

    def __init__(self, start: float) -> None:
        self.load: Load | None = None
        self._origin = self._settled = self._start = start
        self._calls = 0
        self._open_s = 0.0

    def add(self, start: float, end: float, calls: int, active: int) -> None:
        """Count the calls that have ended between two times, and those that were open at the second."""
        # The period ends before this report, so that a burst after a long pause is compared with that pause.
        if start - self._start >= _PERIOD_S:
            self._end_period(start)
        self._calls += calls
        self._open_s += active * (end - start)

    def _end_period(self, end: float) -> None:
        load = self.load or Load(_NO_BASELINE)
        seconds = end - self._start
        rate = load.rate
        if rate is _NO_BASELINE and end - self._origin >= _START_UP_S + _PERIOD_S:
            rate, self._settled = Level(), self._start
        if rate is not _NO_BASELINE:
            rate = rate.after(self._calls / seconds, ADDED_CALLS_PER_S, self._start, end, end - self._settled)
        active = load.active.after(self._open_s / seconds, ADDED_OPEN, self._start, end, end - self._origin)
        self.load = Load(rate, active)
        self._start = end
        self._calls = 0
        self._open_s = 0.0
