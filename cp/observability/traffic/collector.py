"""Folds the load reports of this worker's proxies into its table, and tells them how often to report."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from cp.observability.traffic import limits
from cp.observability.traffic.counts import Sample
from cp.observability.traffic.edges import Part, Query, Source, Target
from cp.observability.traffic.names import Names, inbound_of, source_of
from cp.observability.traffic.table import Measured, Table
from cp.runtime.settings.schema import Config
from mesh.resource import Resource
from mesh.view import View
from xds.server.load_reports import Load

_DAY_US = 86_400e6


class Reporter:
    """One stream of a proxy (xds.server.load_reports.LoadHandle). The newest sample holds until `due`."""

    __slots__ = ("_collector", "_jitter", "_reports", "due", "node_id", "on_change", "sample", "source")

    def __init__(self, collector: Collector, node_id: str, on_change: Callable[[], None]) -> None:
        self.node_id = node_id
        self.on_change = on_change
        self.source: Source | None = None
        self.sample: Sample | None = None
        self.due = 0.0
        self._collector = collector
        self._jitter = random.uniform(0.9, 1.1)  # spreads proxies that connected together
        self._reports = 0

    def interval_s(self) -> float:
        return min((self._collector.interval_s(), *limits.FIRST_INTERVALS_S[self._reports :])) * self._jitter

    def has_changed(self) -> bool:
        return self._collector.identify(self.node_id)[1] != self.source

    def report(self, seconds: float, loads: Iterator[Load]) -> None:
        self._reports += 1
        self._collector.count(self, seconds, loads)

    def close(self) -> None:
        self._collector.reporters.discard(self)


class Collector:
    """An xds.server.load_reports.LoadSink. view: returns the newest one. clock: Unix seconds."""

    def __init__(self, config: Config, view: Callable[[], View], clock: Callable[[], float]) -> None:
        self.table = Table()
        self.reporters: set[Reporter] = set()
        self.reports = 0
        self.clock = clock
        self._view = view
        self._zone = config.multizone.zone.name
        self._interval_s = self._live_interval_s = config.traffic.report_interval
        self._reports_per_s = config.traffic.reports_per_second / config.workers
        self._live_until = 0.0
        self._started = self._cached_at = clock()
        # By (mesh, cluster, locality). Names without a destination are only cached while the view stays the same.
        self._targets: dict[tuple[str, str, str], Target] = {}
        self._unknown: set[tuple[str, str, str]] = set()
        self._unknown_index = self._cached_index = 0

    def connect(self, node_id: str, on_change: Callable[[], None]) -> Reporter:
        reporter = Reporter(self, node_id, on_change)
        self.reporters.add(reporter)
        return reporter

    def interval_s(self) -> float:
        """Return how often proxies should report now."""
        return self._live_interval_s if self.clock() < self._live_until else self._usual_interval_s()

    def _usual_interval_s(self) -> float:
        return min(max(self._interval_s, len(self.reporters) // self._reports_per_s), limits.INTERVAL_S_MAX)

    def identify(self, node_id: str) -> tuple[Resource | None, Source | None]:
        """Return the stored Dataplane of a proxy, and the service as which it calls."""
        mesh, _, name = node_id.partition(".")
        dataplane = self._view().get("Dataplane", mesh, name)
        return dataplane, None if dataplane is None else source_of(dataplane)

    def count(self, reporter: Reporter, seconds: float, loads: Iterable[Load]) -> None:
        """Count a report for the service that the stored Dataplane names; without one it is dropped."""
        self.reports += 1
        view, now = self._view(), self.clock()
        dataplane, source = self.identify(reporter.node_id)
        reporter.source, reporter.sample = source, None
        if dataplane is None or source is None:
            return
        self._expire_names(view, now)
        start = now - min(max(seconds, 0.1), limits.REPORT_COVERS_S_MAX)
        reporter.sample = self.table.add(source, start, now, list(self._measured(dataplane, source, loads)))
        reporter.due = now + reporter.interval_s() + limits.REPORT_LATE_S

    def newest(self) -> list[Sample]:
        """Return the last report of each proxy that still reports."""
        now = self.clock()
        return [each.sample for each in self.reporters if each.sample is not None and now < each.due]

    def respond(self, query: Query) -> Part:
        """This worker's part of the response."""
        now = self.clock()
        if query.live:
            self._watch(now)
        part = self.table.respond(query, self.newest(), now)
        part.started = self._started
        sources = (each.source for each in self.reporters if each.source is not None and now < each.due)
        part.proxies = list(Counter(each for each in sources if query.mesh in ("", each.mesh)).items())
        return part

    def _watch(self, now: float) -> None:
        """Shorten the interval. Streams are woken once only: each new interval restarts Envoy's timer."""
        was_live, self._live_until = now < self._live_until, now + limits.LIVE_S
        shortest_s = max(limits.LIVE_INTERVAL_S, len(self.reporters) // limits.LIVE_REPORTS_PER_S)
        self._live_interval_s = min(self._usual_interval_s(), shortest_s)
        if not was_live and self._live_interval_s < self._usual_interval_s():
            for reporter in self.reporters:
                reporter.due += self._live_interval_s
                reporter.on_change()

    def _measured(self, dataplane: Resource, source: Source, loads: Iterable[Load]) -> Iterator[Measured]:
        mesh, targets = source.mesh, self._targets
        # More than fit into the table, which then notes that calls are missing.
        for load in islice(loads, 2 * limits.EDGES_PER_SOURCE_MAX):
            cluster, zone, issued, succeeded, failed, active, latency_us, timed = load
            target = targets.get((mesh, cluster, zone)) or self._resolve(dataplane, source, cluster, zone)
            if target is None or not (issued or succeeded or failed or active):
                continue
            if timed and not 0 <= latency_us <= timed * _DAY_US:
                timed = 0
            # A request without a connection fails without being issued. One whose caller left is only issued, and so
            # is a connection that a MeshTCPRoute sends to an HTTP service.
            count = issued if target.protocol == "tcp" else issued - active
            yield target, max(count, succeeded + failed), failed, latency_us if timed else 0.0, timed, active

    def _resolve(self, dataplane: Resource, source: Source, cluster: str, zone: str) -> Target | None:
        key = source.mesh, cluster, zone
        target = inbound_of(dataplane, source, cluster, self._zone)
        if target is not None or key in self._unknown or len(cluster) + len(zone) > limits.NAME_CHARS_MAX:
            return target
        target = Names(self._view(), self._zone).target(*key)
        if target is None:
            self._unknown.add(key)
        else:
            self._targets[key] = target
        return target

    def _expire_names(self, view: View, now: float) -> None:
        is_full = len(self._targets) + len(self._unknown) > limits.NAMES_MAX
        if view.index != self._unknown_index or is_full:
            self._unknown.clear()
            self._unknown_index = view.index
        is_old = view.index != self._cached_index and abs(now - self._cached_at) > limits.NAMES_CACHED_S
        if is_old or is_full:
            self._targets.clear()
            self._cached_at, self._cached_index = now, view.index
