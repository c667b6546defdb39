"""The traffic that the rules compare: the calls from one service to one destination, and their other end. Pure."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache

from observe.diagnosis.calls.evidence import Evidence, per_destination
from observe.traffic.comparison import Sample, pool
from observe.traffic.edges import INBOUND, UNROUTED, Edge, Source, Target, Values

type Measure = Callable[[Values], float]
"""Returns the rate of the calls that have one symptom, such as a redirect."""


@dataclass
class Flow:
    """Edges that are judged together, because their calls can move from one to another.

    These are a caller's edges to all zones of a destination. Requests without a destination belong with all others of
    their gateway. An inbound is a flow by itself.
    """

    evidence: Evidence
    edges: Sequence[Edge]

    @cached_property
    def now(self) -> Sample:
        """The calls in the window, or the last ones if they are rare."""
        sample = pool(sample_of(self.evidence, values) for values in self._current)
        busiest = max(self._current, key=lambda values: values.rate)
        return sample._replace(duration_s=max(sample.duration_s, busiest.duration_s))

    @cached_property
    def before(self) -> Sample:
        """The calls in the baseline; none if there is no baseline."""
        return pool(Sample.from_values(usual, usual.duration_s) for usual in self._baselines)

    def count_now(self, measure: Measure) -> float:
        """Return the number of calls with a symptom in the window."""
        return sum(measure(values) * duration_s(self.evidence, values) for values in self._current)

    def count_before(self, measure: Measure) -> float:
        """Return the number of calls with a symptom in the baseline."""
        return sum(measure(usual) * usual.duration_s for usual in self._baselines)

    @cached_property
    def _current(self) -> list[Values]:
        """The edges' values, except for past calls on edges whose traffic has since moved to another edge."""
        edges = [self.evidence.traffic.edges[edge] for edge in self.edges]
        newest = max(edges, key=lambda values: values.last_seen)
        start = newest.last_seen - max(self.evidence.window_s, newest.duration_s)
        return [values for values in edges if not values.duration_s or values.last_seen > start]

    @cached_property
    def _baselines(self) -> list[Values]:
        return [self.evidence.usual[edge] for edge in self.edges if edge in self.evidence.usual]


class _Index:
    """The edges of one diagnosis, by either end."""

    def __init__(self, edges: Mapping[Edge, Values]) -> None:
        self.by_source: dict[Source, list[Edge]] = defaultdict(list)
        self.by_name: dict[tuple[Source, str], list[Edge]] = defaultdict(list)
        self.inbounds: dict[Target, list[Edge]] = defaultdict(list)
        for edge, values in edges.items():
            source, target = edge
            if target.kind == INBOUND:
                for served in values.serves:
                    self.inbounds[served].append(edge)
            else:
                self.by_source[source].append(edge)
                self.by_name[source, target.name].append(edge)


def _index(evidence: Evidence) -> _Index:
    return evidence.once("flows", lambda: _Index(evidence.traffic.edges))


def flow_of(evidence: Evidence, edge: Edge) -> Flow:
    """Return the flow to which an edge belongs."""
    source, target = edge
    if target.kind == INBOUND:
        return Flow(evidence, [edge])
    if target.kind == UNROUTED:
        return Flow(evidence, _index(evidence).by_source[source])
    namesakes = _index(evidence).by_name[source, target.name]
    return Flow(evidence, [other for other in namesakes if other[1].addressed() == target.addressed()])


def inbounds_of(evidence: Evidence, edge: Edge) -> dict[Edge, Values]:
    """Return the inbounds that receive the calls of an edge, as far as they report to this control plane."""
    target = edge[1]
    inbounds = [edge] if target.kind == INBOUND else _index(evidence).inbounds.get(target.addressed(), [])
    return {
        inbound: evidence.traffic.edges[inbound]
        for inbound in inbounds
        if not target.zone or inbound[1].zone in ("", target.zone)
    }


@per_destination
def inbound_flow(evidence: Evidence, edge: Edge) -> Flow:
    """Return the calls that an edge's destination receives from all its callers."""
    return Flow(evidence, list(inbounds_of(evidence, edge)))


def duration_s(evidence: Evidence, values: Values) -> float:
    """Return the time over which the rates of an edge are means: the window, or less if the edge is new."""
    age_s = evidence.traffic.now - values.first_seen
    return min(age_s, evidence.window_s) if age_s > 0 else evidence.window_s


def sample_of(evidence: Evidence, values: Values) -> Sample:
    """Return the counts of an edge or an instance in the window."""
    sample = Sample.from_values(values, duration_s(evidence, values))
    # The last calls of a rarely called edge stand in for the window, and cover a longer time.
    return sample._replace(duration_s=max(sample.duration_s, values.duration_s))


@lru_cache(maxsize=100)  # a measure is a key of cached comparisons
def failing_for(reason: str) -> Measure:
    """Return a measure of the calls that fail for a reason."""
    return lambda values: sum(rate for failure, rate in values.failures if failure.reason == reason)
