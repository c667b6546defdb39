"""The edges that one worker knows, within fixed limits. Pure: times (Unix seconds) are arguments.

Counts are this worker's own, so those of all workers add up. When an edge was first and last seen, and when a service
reported, merge by minimum, maximum and union: so they can be copied between workers and files any number of times.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence

from cp.observability.traffic import limits
from cp.observability.traffic.counts import ACTIVE, COUNT, COUNTED, ERRORS, Counts, Sample, newest_rates
from cp.observability.traffic.edges import Part, Query, Source, Span, Target, Values, union

Measured = tuple[Target, float, float, float, float, float]
"""A destination, and the value of each measure (counts.py)."""


class Table:
    """added, dropped: how often a new edge got a row, and found none. totals: per measure and row, since the start."""

    def __init__(self, edges_max: int = limits.EDGES_MAX) -> None:
        self.added = self.dropped = 0
        self.totals = [array("d") for _ in COUNTED]
        self._edges_max = edges_max
        self._rows: dict[Source, dict[Target, int]] = {}
        self._targets: dict[Target, Target] = {}  # so that equal ones are one object
        self._free: list[int] = []
        self._first, self._last, self._last_error = (array("d") for _ in range(3))
        self._errors_since, self._errors_by = array("d"), array("d")  # the first report of a run of errors
        self._counts = Counts()
        self._observed: dict[Source, list[Span]] = {}
        self._dropped_at = 0.0

    def __len__(self) -> int:
        """The number of edges."""
        return self.size - len(self._free)

    @property
    def size(self) -> int:
        """The number of rows, with those that are free."""
        return len(self._last)

    def edges(self, seen_after: float = 0.0) -> Iterator[tuple[Source, Target, int]]:
        """Each edge with its row."""
        for source, rows in self._rows.items():
            yield from ((source, target, row) for target, row in rows.items() if self._last[row] > seen_after)

    def add(self, source: Source, start: float, end: float, measured: Sequence[Measured]) -> Sample:
        """Count the report of one proxy."""
        self._observe(source, [(start, end)])
        known, rows, kept = self._rows.get(source, {}), array("I"), []
        for measurement in measured:
            row = known.get(measurement[0])
            if row is None and (row := self._row(source, measurement[0], start, end)) is None:
                continue
            rows.append(row)
            kept.append(measurement)
            self._last[row] = end
            if start < self._first[row]:
                self._first[row] = start
            if measurement[1 + ERRORS]:
                if start - self._last_error[row] > limits.ERROR_GAP_S:
                    self._errors_since[row], self._errors_by[row] = start, end
                self._last_error[row] = end
        columns = list(zip(*kept, strict=True))[1:] or [()] * (ACTIVE + 1)
        sample = Sample(start, end, rows, tuple(array("f", each) if any(each) else () for each in columns))
        self._counts.add(sample, self.size)
        for measure in COUNTED:
            sample.add_to(self.totals[measure], measure)
        return sample

    def merge(self, part: Part) -> None:
        """Learn the calls that another worker, or an earlier process, has seen."""
        self._dropped_at = max(self._dropped_at, part.dropped_at)
        for source, spans in part.observed:
            self._observe(source, spans)
        for source, target, values in part.edges():
            if (row := self._row(source, target, values.first_seen, values.last_seen)) is not None:
                self._first[row] = min(self._first[row], values.first_seen)
                self._last[row] = max(self._last[row], values.last_seen)

    def expire_counts(self, now: float) -> None:
        """Forget the counts before the last hour."""
        self._counts.expire(now)

    def expire_calls(self, now: float) -> None:
        """Forget old calls. A full table also forgets its oldest tenth, as far as that has no counts any more."""
        self._counts.expire(now)
        oldest = now - limits.CALLS_KEPT_S
        self._observed = {source: spans for source, spans in self._observed.items() if spans[-1][1] > oldest}
        if len(self) >= self._edges_max:
            uncounted = now - (limits.STEPS + 1) * limits.STEP_S
            oldest = max(oldest, min(sorted(self._last)[self._edges_max // 10], uncounted))
        for source, target, row in [each for each in self.edges() if self._last[each[2]] <= oldest]:
            self._dropped_at = max(self._dropped_at, self._last[row])
            self._free.append(self._rows[source].pop(target))
            self._targets.pop(target, None)
            if not self._rows[source]:
                del self._rows[source]

    def respond(self, query: Query, newest: Sequence[Sample], now: float) -> Part:
        """Return the edges that a query asks for. newest: the last report of each proxy that still reports."""
        if query.series:
            return self._series(query, newest, now)
        columns = self._rates(query, newest, now)
        positions: dict[Target, int] = {}
        rows: dict[Source, list[tuple[int, Values]]] = {}
        for source, target, row in self.edges(query.seen_after):
            if query.mesh in ("", source.mesh, target.mesh) and query.service in (
                "",
                source.name,
                target.name,
            ):
                values = Values(self._first[row], self._last[row], *[column[row] for column in columns])
                if values.error_rate and self._errors_since[row] <= (query.at or now):
                    values.errors_since, values.errors_by = self._errors_since[row], self._errors_by[row]
                rows.setdefault(source, []).append((positions.setdefault(target, len(positions)), values))
        return Part(
            dropped_at=self._dropped_at,
            targets=list(positions),
            rows=list(rows.items()),
            observed=[each for each in self._observed.items() if query.mesh in ("", each[0].mesh)],
        )

    def _rates(self, query: Query, newest: Sequence[Sample], now: float) -> list[list[float]]:
        """For each measure, the value of each row."""
        if query.window_s is None:
            return []
        if not query.window_s:
            return [newest_rates(newest, measure, self.size) for measure in (*COUNTED, ACTIVE)]
        counts, end = self._counts.until(now, newest, self.size), query.at or now
        rates = [counts.rates(measure, end - query.window_s, end, now, self._first) for measure in COUNTED]
        return [*rates, newest_rates(newest, ACTIVE, self.size)]

    def _series(self, query: Query, newest: Sequence[Sample], now: float) -> Part:
        counts = self._counts.until(now, newest, self.size)

        def series(measure: int, row: int | None) -> list[float]:
            return [] if row is None else counts.series(measure, row, query.first_step, now)

        rows = (self._rows.get(source, {}).get(target) for source, target in query.series)
        return Part(series=[(series(COUNT, row), series(ERRORS, row)) for row in rows])

    def _row(self, source: Source, target: Target, first: float, last: float) -> int | None:
        """The row of an edge, a new one if necessary; None if there is no room."""
        rows = self._rows.get(source, {})
        if target in rows:
            return rows[target]
        if len(self) >= self._edges_max or len(rows) >= limits.EDGES_PER_SOURCE_MAX:
            self.dropped += 1
            self._dropped_at = max(self._dropped_at, last)
            return None
        row = self._free.pop() if self._free else self.size
        times = self._first, self._last, self._last_error, self._errors_since, self._errors_by
        for column in (*times, *self.totals):
            column[row : row + 1] = array("d", [0.0])
        self._first[row], self._last[row] = first, last
        self._rows.setdefault(source, rows)[self._targets.setdefault(target, target)] = row
        self.added += 1
        return row

    def _observe(self, source: Source, spans: list[Span]) -> None:
        if source in self._observed or len(self._observed) < limits.SOURCES_MAX:
            merged = union([*self._observed.get(source, ()), *spans], limits.SPAN_GAP_S)
            while len(merged) > limits.SPANS_MAX:
                merged.remove(min(merged[:-1], key=lambda span: span[1] - span[0]))
            self._observed[source] = merged
