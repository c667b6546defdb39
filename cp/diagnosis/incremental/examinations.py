"""Keeps the causes found at each degraded destination, and decides which to examine again (ADR 210).

Pure; times are Unix seconds. A destination is known by its name, as in `Query.degraded`.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from cp.diagnosis.calls.changes import Noted
from cp.diagnosis.calls.evidence import Evidence, ProbableCause, service_name
from cp.diagnosis.calls.problems import merge_causes
from cp.diagnosis.calls.rules.detection import detect
from cp.observability.traffic.edges import Edge, Values
from cp.observability.traffic.summary import Survey

# A round that has fewer due destinations is filled up with those that were examined longest ago.
ROUND_SIZE = 40
# If a change is passing through the windows of more destinations, they are examined again only when it has passed.
_SETTLING_MAX = 40
# After more changes, examining a destination costs less than asking whether they concern it.
_CHANGES_MAX = 200


@dataclass
class _Destination:
    """The last examination of a destination.

    Attributes:
        revision: Its newest entry in `Survey.revisions`.
        changed_at: When that last changed, or a resource that its causes suspect.
    """

    revision: float = -1.0
    changed_at: float = 0.0
    is_changed: bool = True
    examined_at: float = -math.inf
    edges: dict[Edge, Values] = field(default_factory=dict)
    causes: list[ProbableCause] = field(default_factory=list)


class Examinations:
    """The edges and causes of all degraded destinations. `window_s` is the length of the window of their rates."""

    def __init__(self, window_s: float) -> None:
        self._window_s = window_s
        self._destinations: dict[str, _Destination] = {}
        self._aliases: dict[str, set[str]] = defaultdict(set)
        self._last_round = 0.0
        self._warnings: list[str] = []

    def __len__(self) -> int:
        return len(self._destinations)

    def note_survey(self, survey: Survey, now: float) -> None:
        """Learn which destinations are degraded, and at which of them counts have shifted."""
        if survey.is_complete:
            self._aliases.clear()
        for name in self._destinations.keys() - survey.revisions.keys():
            destination = self._destinations[name]
            if not destination.causes:
                del self._destinations[name]
            else:
                # It has recovered, unless the worker that knows better has not responded.
                destination.is_changed = True
        for name, revision in survey.revisions.items():
            destination = self._destinations.get(name) or self._destinations.setdefault(name, _Destination())
            if revision != destination.revision:
                destination.revision = revision
                destination.changed_at = now
                destination.is_changed = True
        for one, other in survey.aliases:
            self._aliases[one].add(other)
            self._aliases[other].add(one)

    def note_changes(self, changes: Sequence[Noted], now: float) -> None:
        """Learn of writes, after which the same failures may have another cause."""
        for destination in self._destinations.values() if changes else ():
            suspected = (cause.suspects(noted) for cause in destination.causes for noted in changes)
            if len(changes) > _CHANGES_MAX or any(suspected):
                destination.changed_at = now
                destination.is_changed = True

    def due(self, now: float) -> set[str]:
        """Return the destinations that have changed, or whose window still had calls from before a change."""
        due = set()
        settling = set()
        for name, destination in self._destinations.items():
            settled_at = destination.changed_at + self._window_s
            if destination.is_changed or destination.examined_at < settled_at <= now:
                due.add(name)
            elif now < settled_at:
                settling.add(name)
        return due | settling if len(settling) <= _SETTLING_MAX else due

    def next_round(self, now: float) -> frozenset[str]:
        """Return the destinations to examine now."""
        names = self.due(now)
        by_age = sorted(
            self._destinations.keys() - names, key=lambda name: (self._destinations[name].examined_at, name)
        )
        names.update(by_age[: max(ROUND_SIZE - len(names), ROUND_SIZE // 4)])
        # Both ends of a call must be examined together.
        unvisited = list(names)
        while unvisited:
            aliases = self._aliases.get(unvisited.pop(), set()) - names
            names |= aliases
            unvisited += aliases
        return frozenset(names)

    def examine(
        self, evidence: Evidence, names: frozenset[str]
    ) -> tuple[dict[Edge, Values], list[ProbableCause]]:
        """Run the rules on `evidence`, which has the edges to `names`. Return the edges and causes of all names."""
        traffic = evidence.traffic
        for name in names - self._destinations.keys():
            self._destinations[name] = _Destination()
        kept: dict[Edge, Values] = {}
        for name, destination in self._destinations.items():
            if name in names:
                destination.edges = {}
                destination.causes = []
                destination.examined_at = traffic.now
                destination.is_changed = False
            else:
                # A worker has begun or ceased to respond, so all sums are different.
                destination.is_changed |= traffic.warnings != self._warnings
                _extend_failures(destination.edges.values(), traffic.now - self._last_round)
                kept.update(destination.edges)
        self._last_round = traffic.now
        self._warnings = traffic.warnings
        evidence.other_edges = {edge: values for edge, values in kept.items() if edge not in traffic.edges}

        for edge, values in traffic.edges.items():
            if edge[1].name in names:
                self._destinations[edge[1].name].edges[edge] = values
        by_name = _causes_by_destination(evidence)
        for name in names:
            self._destinations[name].causes = merge_causes(by_name[name])
        causes = [cause for name in sorted(self._destinations) for cause in self._destinations[name].causes]
        # Causes refer to their evidence, which must not keep the edges of all earlier rounds alive.
        evidence.other_edges = {}
        return kept | traffic.edges, causes + by_name[""]


def _causes_by_destination(evidence: Evidence) -> dict[str, list[ProbableCause]]:
    """Run the rules. Causes that belong to no edge are listed under ""."""
    targets = {target for _, target in evidence.traffic.edges}
    names = {service_name(target): target.name for target in targets}
    by_name: dict[str, list[ProbableCause]] = defaultdict(list)
    for cause in detect(evidence):
        call = next(iter(cause.calls), None)
        by_name[names.get(call.service if call else cause.problem.service, "")].append(cause)
    return by_name


def _extend_failures(edges: Iterable[Values], seconds: float) -> None:
    """Move the time of the last failure along. Without a shift they have gone on, and chains.py compares such times."""
    for values in edges:
        # With a duration, the rates are those of a rarely called edge's last calls.
        if values.error_rate and not values.duration_s:
            values.last_error += seconds
            values.last_seen += seconds
