"""What keeps the log from following Kubernetes: as the record behind `GET /problems`, and as metrics."""

from __future__ import annotations

import heapq
import logging
import time
from collections import Counter
from collections.abc import Iterator, Mapping

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from kds.link_status import truncate_problem
from kube.api.cluster import Cluster
from kube.source.copies import Copies
from kube.source.graph import Graph
from kube.source.losses import Losses
from mesh.documents.json_form import rfc3339
from mesh.records.kubernetes import REFUSED_MAX, Cause, Outage, SourceStatus
from mesh.records.links import Problem

log = logging.getLogger(__name__)

# A shorter failure, such as that of one connection, is not reported.
REPORT_AFTER_S = 2.0
KINDS_NAMED_MAX = 10


class Health:
    """Computes the record during one period of leadership.

    Attributes:
        unwritable: By what cannot be written, such as "meshes.kuma.io/status": the response of the API server.
        due_at: When `status` may have another result by itself, in the time of the event loop.
    """

    def __init__(self, cluster: Cluster, graph: Graph, copies: Copies, losses: Losses) -> None:
        self.unwritable: dict[str, str] = {}
        self.due_at: float | None = None
        self._cluster, self._graph, self._copies, self._losses = cluster, graph, copies, losses
        self._began: dict[Cause, float] = {}

    def status(self, before: SourceStatus, now: float) -> SourceStatus:
        """Return the present status. before: that in the log."""
        refused = list(self._refused())
        return SourceStatus(
            tuple(self._outages({each.cause: each for each in before.outages}, now)),
            tuple(self._losses.held[kind] for kind in sorted(self._losses.held)),
            self._losses.because if self._losses.held else "",
            tuple(Problem(*truncate_problem(*each)) for each in heapq.nsmallest(REFUSED_MAX, refused)),
            len(refused),
            tuple(
                Problem(*truncate_problem(*key, reason))
                for key, reason in heapq.nsmallest(REFUSED_MAX, self._copies.in_use.items())
            ),
        )

    def _outages(self, before: Mapping[Cause, Outage], now: float) -> Iterator[Outage]:
        failing: dict[Cause, dict[str, str]] = {}
        for cause, what, message in self._failures():
            failing.setdefault(cause, {})[what] = message
        self._began = {cause: self._began.get(cause, now) for cause in failing}
        self.due_at = None
        is_starting = any(not each.is_listed() and not each.problems for each in self._cluster.watched())
        for cause in sorted(failing.keys() | before.keys()):
            was = before.get(cause)
            if cause not in failing:
                if is_starting:  # a new leader does not know yet
                    yield before[cause]
                else:
                    log.info("Kubernetes: no longer %s", cause)
            elif was is None and now < (due_at := self._began[cause] + REPORT_AFTER_S):
                self.due_at = min(self.due_at or due_at, due_at)
            else:
                yield _outage(cause, failing[cause], was)

    def _failures(self) -> Iterator[tuple[Cause, str, str]]:
        if (failure := self._cluster.failure) is not None:
            yield failure.cause, "anything", failure.message
        for objects in self._cluster.watched():
            name = objects.watch.kind.full_name
            for scope, failure in objects.problems.items():
                if failure.cause != "absent":
                    yield failure.cause, f"{name} in {scope}" if scope else name, failure.message
                elif not objects.watch.optional:
                    yield failure.cause, name, ""
        yield from (("unwritable", what, message) for what, message in self.unwritable.items())

    def _refused(self) -> Iterator[tuple[str, str, str, str]]:
        """The kind, mesh, name and reason of each object that is not copied."""
        graph = self._graph
        for source, reason in graph.refusals.items():
            mesh = next((key.mesh for key in graph.translation(source).kept), "")
            yield source.kind, mesh, str(source.ref), reason
        for key, refusal in self._copies.refused.items():
            if (wanted := graph.wanted(key)) is not None:
                yield wanted[0].kind, key.mesh, str(wanted[0].ref), f"{key.kind} {key.name}: {refusal.reason}"
        for watch, objects in graph.objects.items():
            yield from ((watch.kind.kind, "", str(ref), reason) for ref, reason in objects.unreadable.items())


def _outage(cause: Cause, messages: Mapping[str, str], was: Outage | None) -> Outage:
    """An outage keeps its message while it concerns the same kinds, so that the record is not written at each retry."""
    names = sorted(messages)
    more = [f"{len(names) - KINDS_NAMED_MAX} more"] if len(names) > KINDS_NAMED_MAX else []
    kinds = () if cause == "unreachable" else (*names[:KINDS_NAMED_MAX], *more)
    if was is not None and was.kinds == kinds:
        return was
    if was is None:
        log.warning("Kubernetes: %s: %s", cause, messages[names[0]] or ", ".join(kinds))
    return Outage(cause, kinds, messages[names[0]], was.since if was else rfc3339(int(time.time()) * 1000))


class WatchMetrics(Collector):
    """The watches of one worker. Unlike the record, they need no quorum."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def collect(self) -> Iterator[Metric]:
        states: Counter[tuple[str, str]] = Counter()
        sizes: Counter[str] = Counter()
        for objects in self._cluster.watched():
            name = objects.watch.kind.full_name
            sizes[name] += len(objects)
            for scope in objects.scopes:
                failure = objects.problems.get(scope) or self._cluster.failure
                states[
                    name, failure.cause if failure else "watching" if objects.is_listed(scope) else "listing"
                ] += 1
        watches = GaugeMetricFamily(
            "kubernetes_watches",
            "Watches of the API server, by state: listing, watching, unreachable, forbidden or absent.",
            labels=("resource", "state"),
        )
        for labels, count in states.items():
            watches.add_metric(labels, count)
        kept = GaugeMetricFamily(
            "kubernetes_objects", "Objects of the API server in memory.", labels=("resource",)
        )
        for name, count in sizes.items():
            kept.add_metric((name,), count)
        yield from (watches, kept)
