"""The edges that one worker knows, within fixed limits. Pure: times (Unix seconds) are arguments.

Counts are this worker's own, so those of all workers add up. When an edge was first and last seen, and when a service
reported, merge by minimum, maximum and union: so they can be copied between workers and files any number of times.
"""

import copy
from array import array
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from weakref import WeakValueDictionary

from observe.traffic import limits
from observe.traffic.counting.counts import (
    Counts,
    Means,
    Sample,
    Series,
    Sums,
    newest_rates,
)
from observe.traffic.counting.outcomes import FAILURES, Outcome
from observe.traffic.counting.rates import add_rates
from observe.traffic.counting.series import Key
from observe.traffic.edges import (
    INBOUND,
    ZONE_PROXIES,
    Detail,
    Edge,
    Part,
    Query,
    Source,
    Span,
    Target,
    Values,
    union,
)
from observe.traffic.failures import Reason
from observe.traffic.history.histories import Histories, SavedHistory
from observe.traffic.plaintext.sightings import Sightings

type Totals = dict[int, Counter[Outcome]]
"""The count of each outcome, without failure details, by table row."""


class Table:
    """One worker's traffic counts, with a row for each pair of caller and destination.

    Attributes:
        added: How often a new edge got a row.
        dropped: How often there was no room for one.
        shifted_at: By destination name, when the counts of an edge to it last changed significantly (shifts.py).
    """

    def __init__(self) -> None:
        self.added = self.dropped = 0
        self.histories = Histories()
        self.plaintext = Sightings()
        self.shifted_at: dict[str, float] = {}
        self._rows: dict[Source, dict[Target, int]] = {}
        self._targets: dict[Target, Target] = {}  # so that equal ones are one object
        self._free: list[int] = []
        self._first, self._last, self._last_error, self._errors_until = (array("d") for _ in range(4))
        self._errors_since, self._errors_by = array("d"), array("d")  # the first report of a run of errors
        self._errors_resumed = array("d")  # the first report after a pause within that run
        self._last_notable = array("d")  # see Series.notable
        self._last_drained = array("d")
        self._backlogs: dict[int, Span] = {}
        self._totals: Totals = {}
        self._counts = Counts(lambda sums: _add_totals(self._totals, sums))
        self._series: dict[Source, WeakValueDictionary[Key, Series]] = {}  # they live as long as their counts
        self._series_count = 0  # an upper bound
        self._observed: dict[Source, list[Span]] = {}
        self._counted: dict[Source, list[Span]] = {}  # without what was learned from others
        self._dropped_at = 0.0

    def __len__(self) -> int:
        """The number of edges."""
        return len(self._last) - len(self._free)

    def edges(self, seen_after: float = 0.0) -> Iterator[tuple[Source, Target, int]]:
        """Yield the source, target and row of each edge that was seen after a Unix time."""
        for source, rows in self._rows.items():
            yield from ((source, target, row) for target, row in rows.items() if self._last[row] > seen_after)

    def targets_of(self, source: Source) -> Iterable[Target]:
        """Return the destinations and inbounds of a service."""
        return self._rows.get(source, ())

    def has(self, source: Source, target: Target) -> bool:
        """Return whether an edge is known."""
        return target in self._rows.get(source, ())

    def series(self, key: Key, start: float) -> Series | None:
        """Return a key's series, creating it if needed. At a limit, return that of `key.without_facts()`, or None.

        Args:
            start: The start time of the report.
        """
        row = self._row(key.source, key.target, start, start)
        if row is None:
            return None
        if (known := self._series.get(key.source)) is None:
            known = self._series[key.source] = WeakValueDictionary()
        for times in (1, 2):
            wanted = key if times == 1 else key.without_facts()
            if (series := known.get(wanted)) is not None and series.row == row:
                return series
            # A source with few series always has room, whatever the others do.
            has_room = self._series_count < times * limits.SERIES_KEPT_MAX or len(known) < limits.SHARES_MAX
            if has_room and len(known) < times * limits.SERIES_PER_SOURCE_MAX:
                self._series_count += 1
                self.shifted_at[key.target.name] = start
                if key.outcome.shares == FAILURES and start - self._errors_until[row] > limits.ERROR_PAUSE_S:
                    self._errors_until[row] = 0.0  # another kind of failure after a pause is another outage
                series = known[wanted] = Series(wanted, row)
                return series
        return None

    def add(self, source: Source | None, sample: Sample, active: Iterable[tuple[Series, int]]) -> None:
        """Count one proxy's report.

        Args:
            source: The calling service; None for a zone proxy.
            active: The open requests of each series.
        """
        start, end, last = sample.start, sample.end, self._last
        if source is not None:
            _observe(self._observed, source, [(start, end)])
            _observe(self._counted, source, [(start, end)])
        for series, level in active:
            last[series.row] = end
            if self.histories.add_active(series, sample, level):
                self._last_notable[series.row] = end
        for series, count in zip(sample.series, sample.counts, strict=True):
            last[row := series.row] = end
            if series.failing:
                self._last_error[row] = end
                if series.failing == FAILURES:
                    if start - self._errors_until[row] > limits.ERROR_GAP_S:
                        self._errors_since[row], self._errors_by[row] = start, end
                    elif start - self._errors_until[row] > limits.ERROR_PAUSE_S:
                        self._errors_resumed[row] = end
                    self._errors_until[row] = end
                    failure = series.key.outcome.failure
                    if failure is not None and failure.reason == Reason.DRAINED:
                        self._last_drained[row] = end
            elif count >= series.notable:
                self._last_notable[row] = end
        self._counts.add(sample)
        # An intermittent outage ends when its counts stop shifting, so it must be examined after every report.
        self.shifted_at.update(dict.fromkeys(self.histories.add(sample), end))

    def note_backlog(self, row: int, since: float, now: float, due: float) -> None:
        """Note that a proxy's connections pile up. That holds until its next report is `due`."""
        earlier, until = self._backlogs.get(row, (0.0, 0.0))
        self._backlogs[row] = (min(earlier, since) if until >= now else since), due
        self._last_notable[row] = now

    def degraded(self, since: float) -> Iterator[Edge]:
        """Yield the edges with a failure, a retry or a slow response in a report since a time, or a recent drain."""
        drained_since = max(since - limits.DRAINS_LISTED_S, 0.0)
        for source, rows in self._rows.items():
            for target, row in rows.items():
                if (
                    self._last_error[row] >= since
                    or self._last_notable[row] >= since
                    or self._last_drained[row] > drained_since
                    or self.histories.is_unresolved(row, since)
                ):
                    yield source, target

    def totals(self) -> Totals:
        """Return the counts since the start."""
        totals = {row: counts.copy() for row, counts in self._totals.items()}
        _add_totals(totals, self._counts.open)
        return totals

    def merge(self, part: Part) -> None:
        """Learn the calls that another worker, or an earlier process, has seen."""
        self._dropped_at = max(self._dropped_at, part.dropped_at)
        for source, spans in part.observed:
            _observe(self._observed, source, spans)
        for source, target, values in part.edges():
            self.note_call(source, target, values.first_seen, values.last_seen)
        for call, sighting in part.plaintext:
            self.plaintext.note(call, sighting)

    def note_call(self, source: Source, target: Target, first_seen: float, last_seen: float) -> None:
        """Learn that an edge exists, without counting anything."""
        if (row := self._row(source, target, first_seen, last_seen)) is not None:
            self._last[row] = max(self._last[row], last_seen)

    def restore(self, saved: SavedHistory) -> None:
        """Learn the history of an edge from another worker, or from an earlier process."""
        if (row := self._row(*saved.edge, saved.origin, saved.last_call)) is not None:
            self._last[row] = max(self._last[row], saved.last_call)
            self.histories.restore(row, saved)

    def rename_zone(self, old: str, new: str) -> None:
        """Move the edges to destinations in one zone to another, with their counts."""
        for source, target, row in list(self.edges()):
            if target.zone != old:
                continue
            renamed = target._replace(zone=new)
            rows = self._rows[source]
            del rows[target]
            self._targets.pop(target, None)
            kept = rows.setdefault(self._targets.setdefault(renamed, renamed), row)
            if kept != row:
                # The edge was merged from a file or a lagging worker, so it has times but no counts.
                self._first[kept] = min(self._first[kept], self._first[row])
                self._last[kept] = max(self._last[kept], self._last[row])
                self._free.append(row)

    def expire_counts(self, now: float) -> None:
        """Forget the counts before the last hour."""
        self._counts.expire(now)
        self._series = {source: known for source, known in self._series.items() if known}
        self._series_count = sum(map(len, self._series.values()))
        expired = now - limits.STEPS * limits.STEP_S
        self._counted = {source: spans for source, spans in self._counted.items() if spans[-1][1] > expired}

    def expire_calls(self, now: float) -> None:
        """Forget old calls.

        Whatever has reached its limit also forgets its oldest tenth, as far as that has no counts any more. Otherwise
        services that have come and gone would keep new ones out for a month.
        """
        self._counts.expire(now)
        self.plaintext.expire(now)
        observed_until = _expired_until(
            [spans[-1][1] for spans in self._observed.values()], limits.SOURCES_MAX, now
        )
        self._observed = {
            source: spans for source, spans in self._observed.items() if spans[-1][1] > observed_until
        }
        last_calls = {
            source: [self._last[row] for row in rows.values()] for source, rows in self._rows.items()
        }
        table_until = _expired_until(
            [at for times in last_calls.values() for at in times], limits.EDGES_MAX, now
        )
        until = {
            source: max(table_until, _expired_until(times, limits.EDGES_PER_SOURCE_MAX, now))
            for source, times in last_calls.items()
        }
        for source, target, row in list(self.edges()):
            if self._last[row] > until[source]:
                continue
            self._dropped_at = max(self._dropped_at, self._last[row])
            self._free.append(self._rows[source].pop(target))
            self._targets.pop(target, None)
            if not self._rows[source]:
                del self._rows[source]
        names = {target.name for _, target, _ in self.edges()}
        self.shifted_at = {name: time for name, time in self.shifted_at.items() if name in names}

    def snapshot(self, now: float) -> Table:
        """Return a copy that later reports do not change, only for `respond` at this time."""
        self._counts.expire(now)
        table = copy.copy(self)
        table._counts, table._observed = self._counts.snapshot(), self._observed.copy()
        table._counted = self._counted.copy()
        table._rows = {source: rows.copy() for source, rows in self._rows.items()}
        table._first, table._last, table._last_error = self._first[:], self._last[:], self._last_error[:]
        table._errors_since, table._errors_by = self._errors_since[:], self._errors_by[:]
        table._errors_resumed = self._errors_resumed[:]
        table._last_drained = self._last_drained[:]
        table._backlogs = self._backlogs.copy()
        table.plaintext = self.plaintext.snapshot()
        return table

    def respond(
        self, query: Query, newest: Sequence[Sample], active: Iterable[tuple[Series, int]], now: float
    ) -> Part:
        """Return the edges that a query selects.

        Args:
            newest: The latest report of each proxy that still reports.
            active: The open requests of those proxies, by series.
        """
        self._counts.expire(now)
        if query.series:
            return self._by_step(query, newest, now)
        positions: dict[Target, int] = {}
        rows: dict[Source, list[tuple[int, Values]]] = {}
        by_row: dict[int, Values] = {}
        for source, target, row in self._asked(query, now):
            values = by_row[row] = Values(self._first[row], self._last[row])
            rows.setdefault(source, []).append((positions.setdefault(target, len(positions)), values))
        seen = self._seen(query, positions) if query.degraded is not None and not query.service else []
        pending: set[float] = set()
        if query.window_s is not None and by_row:
            end = query.at or now
            pending = self._add_rates(by_row, query, newest, now)
            for series, level in active:
                if series.row in by_row:
                    by_row[series.row].active += level
            for row, values in by_row.items():
                values.last_error = self._last_error[row]
                values.last_drained = self._last_drained[row]
                if (backlog := self._backlogs.get(row)) and backlog[0] < end <= backlog[1]:
                    values.backlog_since = backlog[0]
                if values.error_rate and self._errors_since[row] <= end:
                    values.errors_since, values.errors_by = self._errors_since[row], self._errors_by[row]
                    values.errors_resumed = self._errors_resumed[row]
                if query.with_history and query.window_s:
                    self.histories.respond(row, values, query.window_s, now)
        # A diagnosis asks often, and needs only the rejections.
        list_plaintext = self.plaintext.rejected_since if query.window_s else self.plaintext.since
        return Part(
            dropped_at=self._dropped_at,
            targets=list(positions),
            rows=list(rows.items()),
            seen=seen,
            plaintext=list_plaintext(query.seen_after, query.mesh),
            observed=[entry for entry in self._observed.items() if query.mesh in ("", entry[0].mesh)],
            counted=[] if query.window_s is None else self._counted_without(pending),
            reports_from=self._counts.reports_from if query.at else 0.0,
        )

    def _add_rates(
        self, by_row: dict[int, Values], query: Query, newest: Sequence[Sample], now: float
    ) -> set[float]:
        """Add the rates in a query's window. Return the starts of the first reports that were pending at its end."""
        if not query.window_s:
            add_rates(by_row, *newest_rates(newest, by_row))
            return set()
        if not query.at:
            add_rates(by_row, *self._counts.between(now - query.window_s, now, newest, by_row))
            return set()
        start = query.at - query.window_s
        sums, factor, pending = self._counts.as_of(start, query.at, by_row)
        add_rates(by_row, sums, factor)
        for row in by_row.keys() - {series.row for series in sums}:
            if (values := by_row[row]).first_seen > start:  # its first report came later
                values.first_seen = values.last_seen
        return pending

    def _counted_without(self, starts: Container[float]) -> list[tuple[Source, list[Span]]]:
        if not starts:
            return list(self._counted.items())
        return [
            (source, [span for span in spans if span[0] not in starts])
            for source, spans in self._counted.items()
        ]

    def _asked(self, query: Query, now: float) -> Iterator[tuple[Source, Target, int]]:
        degraded = None if query.degraded is None else query.degraded | query.related | {query.service}
        for source, rows in self._rows.items():
            is_whole = degraded is None or source.name == query.service or source.name in query.related
            for target in (
                rows if is_whole else [candidate for candidate in rows if candidate.name in (degraded or ())]
            ):
                # The other ends of a service's calls explain them, whatever their names.
                explains = query.window_s is not None and (
                    target.kind == INBOUND or source.kind in ZONE_PROXIES
                )
                if (
                    (
                        self._last[row := rows[target]] > query.seen_after
                        or (query.with_history and self.histories.is_unresolved(row, now))
                    )
                    and query.mesh in ("", source.mesh, target.mesh)
                    and (explains or query.is_of_service(source, target))
                ):
                    yield source, target, row

    def _seen(self, query: Query, positions: dict[Target, int]) -> list[tuple[Source, dict[int, float]]]:
        """When each call was last seen. New targets are added to `positions`."""
        last, after = self._last, query.seen_after
        return [
            (
                source,
                {
                    positions.setdefault(target, len(positions)): last[row]
                    for target, row in rows.items()
                    if last[row] > after
                },
            )
            for source, rows in self._rows.items()
            if query.mesh in ("", source.mesh)
        ]

    def _by_step(self, query: Query, newest: Sequence[Sample], now: float) -> Part:
        rows = [self._rows.get(source, {}).get(target) for source, target in query.series]
        wanted = {row for row in rows if row is not None}
        steps = [
            self._counts.by_step(query.first_step + step, now, newest, wanted) for step in range(limits.STEPS)
        ]
        measures = list(zip(*steps, strict=True))

        def points(measure: int, row: int | None) -> list[float]:
            columns: Iterable[Sequence[float]] = () if row is None else measures[measure]
            means = [column[row] if row is not None and row < len(column) else 0.0 for column in columns]
            return means if any(means) else []

        return Part(
            series=[(points(0, row), points(1, row)) for row in rows],
            latency_series=[(points(2, row), points(3, row)) for row in rows],
            details=[[] if row is None else _details(steps, row) for row in rows],
        )

    def _row(self, source: Source, target: Target, first: float, last: float) -> int | None:
        """The row of an edge, a new one if necessary; None if there is no room."""
        rows = self._rows.get(source, {})
        if (row := rows.get(target)) is not None:
            self._first[row] = min(self._first[row], first)
            return row
        if len(self) >= limits.EDGES_MAX or len(rows) >= limits.EDGES_PER_SOURCE_MAX:
            self.dropped += 1
            self._dropped_at = max(self._dropped_at, last)
            return None
        row = self._free.pop() if self._free else len(self._last)
        times = (
            self._first,
            self._last,
            self._last_error,
            self._errors_until,
            self._errors_since,
            self._errors_by,
            self._errors_resumed,
            self._last_notable,
            self._last_drained,
        )
        self._totals.pop(row, None)
        self._backlogs.pop(row, None)
        self.histories.remove(row)
        for column in times:
            column[row : row + 1] = array("d", [0.0])
        self._first[row], self._last[row] = first, last
        self._rows.setdefault(source, rows)[self._targets.setdefault(target, target)] = row
        self.added += 1
        return row


def _details(steps: Sequence[Means], row: int) -> list[tuple[Detail, list[float]]]:
    details: dict[Detail, list[float]] = defaultdict(lambda: [0.0] * len(steps))
    for step, means in enumerate(steps):
        for detail, rate in means.details(row) if means.detailed else ():
            details[detail][step] += rate
    return list(details.items())


def _observe(observed: dict[Source, list[Span]], source: Source, spans: list[Span]) -> None:
    if source in observed or len(observed) < limits.SOURCES_MAX:
        merged = union([*observed.get(source, ()), *spans], limits.SPAN_GAP_S)
        while len(merged) > limits.SPANS_MAX:
            merged.remove(min(merged[:-1], key=lambda span: span[1] - span[0]))
        observed[source] = merged


def _expired_until(last_seen: Sequence[float], capacity: int, now: float) -> float:
    """Return the time up to which entries are forgotten, given when each was last seen, and their limit."""
    too_old = now - limits.CALLS_KEPT_S
    if len(last_seen) < capacity:
        return too_old
    uncounted = now - (limits.STEPS + 1) * limits.STEP_S
    return max(too_old, min(sorted(last_seen)[capacity // 10], uncounted))


def _add_totals(totals: Totals, sums: Sums) -> None:
    for series, count in sums.items():
        if series.total is not None:
            counts = totals.get(series.row) or totals.setdefault(series.row, Counter())
            counts[series.total] = counts.get(series.total, 0) + count
