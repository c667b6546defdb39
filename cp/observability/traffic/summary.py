"""The responses of all workers, added up, with what is missing from them. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, zip_longest

from cp.observability.traffic import limits
from cp.observability.traffic.edges import (
    INBOUND,
    Edge,
    Part,
    Query,
    Source,
    Span,
    Values,
    decode_part,
    timestamp,
    union,
)


@dataclass
class Summary:
    """The traffic of a zone between `since` and `now` (Unix seconds); the other fields are those of a Part.

    started: since when all workers count. restarted: when one last lost its counts.
    warnings: why edges may be missing, as sentences for users.
    """

    since: float
    now: float
    started: float = 0.0
    restarted: float = 0.0
    dropped_at: float = 0.0
    edges: dict[Edge, Values] = field(default_factory=dict)
    observed: dict[Source, list[Span]] = field(default_factory=dict)
    proxies: Counter[Source] = field(default_factory=Counter)
    series: dict[Edge, tuple[list[float], list[float]]] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    def add(self, query: Query, part: Part) -> None:
        """Add the response of one worker."""
        self.started = max(self.started, part.started)
        if part.has_restarted:
            self.restarted = max(self.restarted, part.started)
        self.dropped_at = max(self.dropped_at, part.dropped_at)
        self.proxies.update(dict(part.proxies))
        for source, target, values in part.edges():
            if (known := self.edges.setdefault((source, target), values)) is not values:
                known.add(values)
        for source, spans in part.observed:
            self.observed.setdefault(source, []).extend(spans)
        for edge, (rates, errors) in zip(query.series, part.series, strict=False):
            before = self.series.get(edge, ([], []))
            self.series[edge] = _sums(before[0], rates), _sums(before[1], errors)

    def keep_meshes(self, is_kept: Callable[[str], bool]) -> None:
        """Remove the callers of other meshes."""
        meshes = {each.mesh for each in chain(self.observed, self.proxies, (edge[0] for edge in self.edges))}
        kept = set(filter(is_kept, meshes))
        if kept != meshes:
            self.edges = {edge: values for edge, values in self.edges.items() if edge[0].mesh in kept}
            self.observed = {each: spans for each, spans in self.observed.items() if each.mesh in kept}
            self.proxies = Counter({each: count for each, count in self.proxies.items() if each.mesh in kept})

    def calls(self) -> Iterator[tuple[Edge, Values]]:
        """Yield the edges between services, sorted."""
        return ((edge, self.edges[edge]) for edge in sorted(self.edges) if edge[1].kind != INBOUND)

    def spans(self, source: Source | None = None) -> list[Span]:
        """When at least one proxy of a service reported; without one, of any service."""
        spans = chain(*self.observed.values()) if source is None else self.observed.get(source, ())
        return [(max(start, self.since), end) for start, end in union(spans) if end > self.since]

    def observed_s(self, source: Source | None = None) -> float:
        """Return the length of `spans`."""
        return sum(end - start for start, end in self.spans(source))


def summarise(query: Query, answers: Mapping[str, Sequence[bytes]], now: float) -> Summary:
    """Add up the encoded parts of each replica."""
    summary = Summary(query.seen_after, now)
    for replica, encoded in sorted(answers.items()):
        answered, workers = 0, 1
        for data in encoded:
            try:
                part = decode_part(data)
            except ValueError:
                continue  # reported below, as a worker that did not answer
            summary.add(query, part)
            answered, workers = answered + 1, part.workers
        if answered < workers:
            which = f"{workers - answered} of {workers} workers of replica" if answered else "replica"
            summary.warnings.append(f"{which} {replica} did not respond: traffic reported there is missing")
    if query.window_s:  # only now: an edge that is new to one worker may be old to another
        end = query.at or now
        for values in summary.edges.values():
            values.shorten_window(end - query.window_s, end)
    if summary.dropped_at > query.seen_after:
        summary.warnings.append(
            f"calls until {timestamp(summary.dropped_at)} may be missing: a worker keeps at most {limits.EDGES_MAX} "
            f"pairs of caller and destination, and {limits.EDGES_PER_SOURCE_MAX} per caller"
        )
    return summary


def _sums(one: list[float], other: list[float]) -> list[float]:
    return [a + b for a, b in zip_longest(one, other, fillvalue=0.0)] if one and other else one or other
