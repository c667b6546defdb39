"""The traffic of past minutes: which of them were counted, and their errors as both ends explain them. Pure."""

import dataclasses
import math
from collections import defaultdict

from msgspec.structs import replace

from mesh.analysis.topology import Topology
from observe.traffic.edges import Edge, ProxyKey, Query, Reporting, Source, Span, Values, union
from observe.traffic.joining import join_ends, join_zone
from observe.traffic.limits import RECENT_S, SPAN_GAP_S, STEP_S, STEPS
from observe.traffic.summary import Summary

IDLE = (0.0,) * STEPS
# A shorter time has too few calls for a rate.
_COUNTED_S_MIN = 1.0


def answerable(query: Query, summary: Summary) -> Query:
    """Return a query, or one for the whole minutes before its end if its summary has only sums for that time.

    The sum of the minute in which it ends would include later calls.
    """
    if not query.at or not query.window_s or query.at - STEP_S >= summary.reports_from:
        return query
    return replace(
        query, at=query.at // STEP_S * STEP_S, window_s=math.ceil(query.window_s / STEP_S) * STEP_S
    )


def counted_spans(summary: Summary, source: Source, *, until_now: bool) -> list[Span]:
    """Return the periods for which a zone still has the counts of a service's proxies.

    Args:
        until_now: Whether the newest reports stand for the time since.
    """
    spans = union(summary.counted.get(source, ()), SPAN_GAP_S)
    # Some of several proxies may have reported to the worker that lost its counts.
    begin = max(summary.restarted if summary.proxies[source] > 1 else 0.0, summary.now - STEPS * STEP_S)
    spans = [(max(start, begin), end) for start, end in spans if end > begin]
    if spans and until_now and summary.proxies[source]:
        spans[-1] = spans[-1][0], max(spans[-1][1], summary.now)
    return spans


def seconds_within(spans: list[Span], start: float, end: float) -> float:
    """Return how much of a period some spans cover."""
    return sum(max(min(last, end) - max(first, start), 0.0) for first, last in spans)


def minute_factors(spans: list[Span], first_seen: float, now: float) -> list[float | None]:
    """Return for each minute of the last hour the factor that extends its counts to all of it; None if it is unknown.

    Args:
        spans: The periods that were counted.
        first_seen: When the calls began. Their first minute is averaged only from then on.
    """
    factors: list[float | None] = []
    for step in range(int(now // STEP_S) - STEPS + 1, int(now // STEP_S) + 1):
        start = step * STEP_S
        end = min(start + STEP_S, now)
        begin = first_seen if start < first_seen < end else start
        counted_s = seconds_within(spans, begin, end)
        # Older reports count wholly for the minute in which they end, which distorts a small part of a minute.
        least_s = min(_COUNTED_S_MIN, (end - begin) / 2) if now - start <= RECENT_S else (end - begin) / 2
        if end == start:
            factors.append(None)
        else:
            factors.append((end - start) / counted_s if counted_s >= least_s else None)
    return factors


def join_series(summary: Summary) -> None:
    """Add the errors that only the other end knows, such as denials, to the time series of the calls, in place."""
    zones = list(summary.zones.values()) or [summary]
    failures = (
        rates
        for details in summary.details.values()
        for detail, rates in details.items()
        if detail.field == "failures"
    )
    for step in {step for rates in failures for step, rate in enumerate(rates) if rate}:
        minutes = [_minute(zone, step) for zone in zones]
        for minute in minutes:
            join_zone(minute)
        join_ends(minutes)
        for zone, minute in zip(zones, minutes, strict=True):
            for edge, values in minute.items():
                errors = zone.series[edge].error_rate
                if values.error_rate and not errors:
                    errors += IDLE
                if errors:
                    errors[step] = values.error_rate


def _minute(summary: Summary, step: int) -> dict[Edge, Values]:
    """Return what the join needs of the edges that had calls in one minute."""
    edges = {}
    for edge, series in summary.series.items():
        if edge not in summary.edges or not series.rate or not series.rate[step]:
            continue
        present = summary.edges[edge]
        values = edges[edge] = replace(
            Values(0.0, 0.0, series.rate[step], (series.error_rate or IDLE)[step]),
            serves=present.serves,
            identities=present.identities,
        )
        callers: dict[str, Values] = defaultdict(lambda: Values(0.0, 0.0))
        for detail, rates in summary.details.get(edge, {}).items():
            if rates[step] and detail.failure is not None:
                shares = values.failures if detail.field == "failures" else values.suspects
                shares.append((detail.failure, rates[step]))
            elif rates[step] and detail.caller is not None and detail.field == "rate":
                callers[detail.caller].rate = rates[step]
        values.callers = dict(callers)
    return edges


def as_of(summary: Summary, topology: Topology, at: float) -> Summary:
    """Return the summary of the minute before a past time as it would have been then, for a diagnosis."""
    edges = {
        edge: replace(
            values,
            last_seen=min(values.last_seen, at),
            last_error=min(values.last_error, at) if values.error_rate or values.retried_rate else 0.0,
            errors_by=min(values.errors_by, at),
            errors_resumed=0.0,
            last_drained=0.0,
            active=0.0,
        )
        for edge, values in summary.edges.items()
        if values.first_seen <= at
    }
    reporting = _reporting_at(summary, topology, at)
    return dataclasses.replace(summary, now=at, edges=edges, reporting=reporting, plaintext={})


def _reporting_at(summary: Summary, topology: Topology, at: float) -> dict[ProxyKey, Reporting]:
    """Return the proxies whose service has counts in the minute before a time."""
    counted = {
        (zone, source.mesh, source.name)
        for zone, part in (summary.zones or {topology.zone: summary}).items()
        for source in part.counted
        if seconds_within(counted_spans(part, source, until_now=False), at - STEP_S, at)
    }
    return {
        key: Reporting(at, at + STEP_S, key not in summary.reporting or summary.reporting[key].detailed)
        for key, proxy in topology.proxies.items()
        if (proxy.zone, proxy.mesh, proxy.caller) in counted
    }
