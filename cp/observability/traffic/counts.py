"""Counts per edge and minute, for the last hour, in packed arrays. Pure: times (Unix seconds) are arguments.

An edge is a row number. A report is spread evenly over the time that it covers. The time since a proxy's newest report
is not reported yet; counted as idle, it would make every rate drop towards the present. So readers assume that the
newest report still holds (`Counts.until`), and the next report replaces that estimate.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, MutableSequence, Sequence
from typing import NamedTuple

from cp.observability.traffic.limits import STEP_S, STEPS

# The measures, in the order of `Values`. ACTIVE is a level, not a count: only its newest value is known.
COUNT, ERRORS, LATENCY_US, TIMED, ACTIVE = range(5)
COUNTED = (COUNT, ERRORS, LATENCY_US, TIMED)


class Sample(NamedTuple):
    """One report. measures: for each measure a value per row; empty if all are 0."""

    start: float
    end: float
    rows: Sequence[int]
    measures: tuple[Sequence[float], ...]

    def add_to(self, column: MutableSequence[float], measure: int, factor: float = 1.0) -> None:
        """Add the values of a measure to their rows."""
        for row, value in zip(self.rows, self.measures[measure], strict=False):
            column[row] += value * factor


def newest_rates(samples: Iterable[Sample], measure: int, size: int) -> list[float]:
    """For each of `size` rows, the sum over the samples: per second, or the level of ACTIVE."""
    column = [0.0] * size
    for sample in samples:
        sample.add_to(column, measure, 1.0 if measure == ACTIVE else 1 / (sample.end - sample.start))
    return column


class Counts:
    """One array per step and measure, created by the first value that is not 0."""

    def __init__(self) -> None:
        self._columns: dict[tuple[int, int], array[float]] = {}

    def add(self, sample: Sample, size: int) -> None:
        """Count a report. size: the number of rows."""
        self._spread(sample, sample.start, sample.end, size)

    def expire(self, now: float) -> None:
        """Drop the steps before the last hour, and those that a clock which was set back left in the future."""
        step = now // STEP_S
        self._columns = {key: each for key, each in self._columns.items() if step - STEPS <= key[0] <= step}

    def until(self, now: float, newest: Sequence[Sample], size: int) -> Counts:
        """A copy in which the newest reports hold until `now`."""
        first = min((sample.end for sample in newest), default=now) // STEP_S
        copy = Counts()
        copy._columns = {key: each[:] if key[0] >= first else each for key, each in self._columns.items()}
        for sample in newest:
            copy._spread(sample, sample.end, now, size)
        return copy

    def rates(
        self, measure: int, start: float, end: float, now: float, first: Sequence[float]
    ) -> list[float]:
        """The mean per second of each row between two times. A step that is partly in between counts in proportion.

        first: for each row, the time before which it has no counts.
        """
        per_second = [0.0] * len(first)
        for step, seconds in _steps(start, min(end, now)):
            step_start, elapsed_s = step * STEP_S, _elapsed_s(step, now)
            step_end, factor = step_start + elapsed_s, seconds / elapsed_s / (end - start)
            for row, value in enumerate(self._columns.get((step, measure), ())):
                if step_start < first[row] < step_end:
                    inside_s = max(min(end, step_end) - max(start, first[row]), 0.0)
                    per_second[row] += value * inside_s / (step_end - first[row]) / (end - start)
                else:
                    per_second[row] += value * factor
        return per_second

    def series(self, measure: int, row: int, first_step: int, now: float) -> list[float]:
        """Return the mean per second of a row in each of STEPS steps; [] if all are 0."""
        points = []
        for step in range(first_step, first_step + STEPS):
            column = self._columns.get((step, measure), ())
            points.append(column[row] / _elapsed_s(step, now) if row < len(column) else 0.0)
        return points if any(points) else []

    def _spread(self, sample: Sample, start: float, end: float, size: int) -> None:
        for step, seconds in _steps(start, end):
            for measure in COUNTED:
                if sample.measures[measure]:
                    column = self._columns.setdefault((step, measure), array("f"))
                    column.frombytes(bytes(column.itemsize * (size - len(column))))
                    sample.add_to(column, measure, seconds / (sample.end - sample.start))


def _steps(start: float, end: float) -> Iterator[tuple[int, float]]:
    """The steps between two times, each with its seconds in between."""
    for step in range(int(start // STEP_S), int(end // STEP_S) + 1):
        if (seconds := min(end, (step + 1) * STEP_S) - max(start, step * STEP_S)) > 0:
            yield step, seconds


def _elapsed_s(step: int, now: float) -> float:
    elapsed_s = now - step * STEP_S
    return elapsed_s if 0 < elapsed_s < STEP_S else STEP_S
