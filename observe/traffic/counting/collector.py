"""Folds the reports of this worker's proxies into its table: statistics, or else load reports."""

import copy
import random
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial
from itertools import chain, islice, product

from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from mesh.admission.zone_naming import alias_of_default
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.naming import passthrough_name
from mesh.proxies.installed_hosts import is_installed, old_envoys
from mesh.proxies.types import KIND_OF_TYPE, type_in
from mesh.records.loading import Caller, Place, caller_of, is_on_demand
from mesh.resource import SERVICE_TAG, UNNAMED_ZONE, Resource, ResourceKey
from mesh.view import View
from observe.traffic import limits
from observe.traffic.counting.backlogs import follow_backlogs
from observe.traffic.counting.counts import COUNT_MAX, Sample, Series, Sums, pack_histogram
from observe.traffic.counting.outcomes import FAILURES, Outcome
from observe.traffic.counting.reporter import Reporter
from observe.traffic.counting.series import Key, Reader
from observe.traffic.counting.shifts import find_shifts
from observe.traffic.counting.table import Table
from observe.traffic.edges import (
    INBOUND,
    TAGGED,
    UNROUTED,
    ZONE_PROXIES,
    Part,
    ProxyKey,
    Query,
    Source,
    Target,
    Values,
)
from observe.traffic.failures import Failure, Reason
from observe.traffic.names import Names, NamesCache, inbound_of, places_of, source_of, tagged_service
from observe.traffic.plaintext.floating import has_mtls_at
from observe.traffic.plaintext.sightings import COUNTER_PREFIX
from xds.config_source import NodeInfo
from xds.envoy.draft import stat_name
from xds.envoy.resources.redirection import direct_access
from xds.limits import STAT_SERIES_MAX
from xds.server.load_reports import FailedProbe, Load
from xds.server.stat_reports import Report

_GAUGE_START, _GAUGE_END = "cluster.", ".upstream_rq_active"
_LISTENER_GAUGE = re.compile(r"listener\.\[?([0-9a-f._]{2,45})\]?_([0-9]{1,5})\.downstream_cx_active")
_PASSTHROUGH_CLUSTERS = frozenset(
    stat_name(passthrough_name("outbound", version, unified=unified))
    for version, unified in product((4, 6), (False, True))
)
_SEEN, _SUCCEEDED = Outcome(counts=False), Outcome()
_FAILED = Outcome(failure=Failure(Reason.UNKNOWN.value), shares=FAILURES)


def default_interval_s(proxies: int) -> float:
    """Return how often a proxy sends statistics if it starts in a zone of this many."""
    if proxies < limits.SMALL_ZONE_PROXIES:
        return limits.SMALL_ZONE_INTERVAL_S
    return limits.INTERVAL_S if proxies < limits.LARGE_ZONE_PROXIES else limits.LARGE_ZONE_INTERVAL_S


class _LoadStream:
    """One proxy's load-report (LRS) stream. It implements xds.server.load_reports.LoadHandle."""

    def __init__(self, collector: Collector, key: ProxyKey) -> None:
        self._collector = collector
        self._key = key
        self._source: Source | None = None
        self._jitter = random.uniform(0.9, 1.1)  # spreads proxies that connected together
        self._reports = 0

    def interval_s(self) -> float:
        return (
            min((self._collector.load_interval_s(), *limits.FIRST_INTERVALS_S[self._reports :]))
            * self._jitter
        )

    def has_changed(self) -> bool:
        return self._collector.source_of(self._key) != self._source

    def report(self, seconds: float, loads: Iterator[Load], probes: Iterable[FailedProbe] = ()) -> None:
        self._reports += 1
        self._source = self._collector.source_of(self._key)
        self._collector.count_loads(self._key, seconds, self.interval_s(), loads, probes)

    def close(self) -> None:
        self._collector.load_streams -= 1
        if (reporter := self._collector.reporters.get(self._key)) is not None and not reporter.detailed:
            reporter.due = min(reporter.due, self._collector.clock())


class Collector:
    """Counts the traffic reports of this worker's proxies. It implements the StatSink and LoadSink of xds.server.

    Args:
        view: Returns the newest view.
        clock: Returns Unix seconds.

    Attributes:
        reports: The number of reports received.
        lost: The number of reports that were missing between two others.
        capped: The number of reports that exceeded a limit.
        on_calls: Called with the destinations in each report of a proxy that loads them on demand.
    """

    def __init__(self, config: Config, view: Callable[[], View], clock: Callable[[], float]) -> None:
        self.table = Table()
        self.reporters: dict[ProxyKey, Reporter] = {}
        self.reports = self.lost = self.capped = self.load_streams = 0
        self.clock = clock
        self.on_calls: Callable[[Caller, Mapping[Place, float]], object] = lambda caller, calls: None
        self._config = config
        self._view = view
        self._names = NamesCache(view, config.multizone.zone.name)
        self._started = clock()
        self._unknown_targets = 0
        self._aliases: list[tuple[str, str]] = []
        self._aliases_inputs: object = None
        self._zone_of_table = config.multizone.zone.name

    @property
    def zone(self) -> str:
        return zone_name(self._config, self._view())

    def merge(self, part: Part) -> None:
        """Learn the calls that another worker or an earlier process has seen, perhaps before the zone was named."""
        self.follow_name()
        self.table.merge(part)
        if name := alias_of_default(self._view()):
            self.table.rename_zone(UNNAMED_ZONE, name)

    def follow_name(self) -> None:
        """Move the observed calls to the zone's new name, if it has one. Write checks and suggestions rely on them."""
        zone = self.zone
        if zone != self._zone_of_table:
            self.table.rename_zone(self._zone_of_table, zone)
            self._names = NamesCache(self._view, zone)
            self._zone_of_table = zone

    # --- statistics ------------------------------------------------------------------------------

    def stats_interval_s(self) -> float:
        """Return how often a proxy that starts now reports."""
        view = self._view()
        return self._config.traffic.report_interval or default_interval_s(view.count("Dataplane"))

    def accepts(self, node: NodeInfo) -> bool:
        """Return False if a proxy reports too often."""
        reporter = self.reporters.get(_key_of(node))
        return reporter is None or reporter.reports.take(time.monotonic())

    def receive(self, node: NodeInfo, interval_s: float, report: Report) -> None:
        """Count a report for the service that the proxy's stored resource names; without one it is dropped."""
        seconds = min(interval_s, limits.INTERVAL_S_MAX) if interval_s >= 1 else 1.0
        key = _key_of(node)
        old = old_envoys(self._view(), ResourceKey(*key)) if key in self.reporters else ()
        if old and self.reporters[key].defers(report, seconds, self.clock(), len(old)):
            return
        if (begun := self._begin(key, seconds)) is None:
            return
        reporter, reader, start = begun
        if reporter.of_old_envoys:
            parts = zip(report, *reporter.of_old_envoys, strict=True)
            report = Report(*(list(chain(*statistics)) for statistics in parts))
            reporter.of_old_envoys = []
        reporter.detailed, reporter.active = True, []
        wanted = len(report.histograms) + len(report.counters)
        room = max(int(min(STAT_SERIES_MAX, reporter.allowance)), 0)
        reporter.allowance -= min(wanted, room)
        timed = ((name, pack_histogram(sum_us, counts)) for name, sum_us, counts in report.histograms)
        counted = ((name, count) for name, count in report.counters if count <= COUNT_MAX)
        sums: Sums = {}
        known = reporter.series
        for name, count in islice(chain(timed, counted), room):
            for counter in known.get(name) or self._read(reporter, reader, name, start) if count else ():
                sums[counter] = sums[counter] + count if counter in sums else count
        for name, level in islice(
            (gauge for gauge in report.gauges if 0 < gauge[1] <= COUNT_MAX), STAT_SERIES_MAX
        ):
            reporter.active += [
                (series, level) for series in known.get(name) or self._read(reporter, reader, name, start)
            ]
        self.table.plaintext.note_bypassing(self._view(), reader.proxy, self.clock())
        self._end(reporter, start, sums, is_capped=wanted > room)

    def _read(self, reporter: Reporter, reader: Reader, name: bytes, start: float) -> tuple[Series, ...]:
        """Resolve a statistic's name to its series after a cache miss, within the proxy's work budget."""
        if name in reporter.series:
            return ()
        reporter.allowance -= limits.WORK_OF_NEW_NAME
        if reporter.allowance < -limits.WORK_AT_ONCE or len(name) > limits.STAT_NAME_BYTES_MAX:
            reporter.capped_at = self.clock()
            return ()
        text = name.decode("ascii", "replace")
        if text.startswith(COUNTER_PREFIX):
            self.table.plaintext.note_counter(self._view(), reader.proxy, text, start, self.clock())
            return ()
        if text.startswith(_GAUGE_START) and text.endswith(_GAUGE_END):
            cluster = self._names.cluster_of(reader.proxy, text[len(_GAUGE_START) : -len(_GAUGE_END)])
            keys: list[Key] | None = self._of_cluster(reader, cluster, "", _SEEN)
            if self._is_passthrough(reader.proxy, cluster):
                keys = reader.passthrough_keys()
        elif listener := _LISTENER_GAUGE.fullmatch(text):
            # Envoy writes the colons of an IPv6 address as underscores.
            address, port = listener[1].replace("_", ":"), int(listener[2])
            # An inbound's connections are counted by its cluster.
            is_inbound = has_mtls_at(self._view(), reader.proxy, address, port)
            keys = [] if is_inbound else reader.direct_keys(address, port)
        else:
            keys = self._keys(reader, name)
        series = self._series(reporter, keys or (), start)
        failure = keys[0].outcome.failure if keys else None
        if keys and failure is not None and failure.reason == Reason.CALLER_WITHOUT_MTLS:
            view = self._view()
            self.table.plaintext.note_rejection(view, reader.proxy, keys[0].target.port, failure.peer, start)
            if is_installed(view, reader.proxy):
                return series  # not cached, because the client may have got a proxy by its next call
        # Do not cache a name that may resolve to a destination, or find room in the table, the next time.
        is_final = keys == [found.key for found in series if found.key.target.kind != UNROUTED]
        if is_final and len(reporter.series) < 2 * STAT_SERIES_MAX:
            reporter.series[name] = series
        return series

    def _is_passthrough(self, proxy: Resource, cluster: str) -> bool:
        """Return whether the connections of a cluster, by its name in statistics, count as passthrough traffic."""
        if cluster == direct_access.CLUSTER_NAME:
            return not is_installed(self._view(), proxy)
        return cluster in _PASSTHROUGH_CLUSTERS

    def _keys(self, reader: Reader, name: bytes) -> list[Key] | None:
        """Return `reader.keys(name)`. All callers of a service send the same names, so each is parsed only once."""
        source = reader.service
        if source is None:
            return reader.keys(name)
        parsed = self._names.statistics
        if (shared := parsed.get((source.mesh, name))) is not None:
            return [Key(source, *shared)]
        unknown_before = self._unknown_targets
        keys = reader.keys(name)
        # What a destination outside the view means depends on the caller, and so do the other kinds.
        if keys and len(keys) == 1 and self._unknown_targets == unknown_before:
            is_shared = keys[0].source == source and keys[0].target.kind in (TAGGED, "MeshService")
            if is_shared and len(parsed) < limits.NAMES_MAX and len(name) <= limits.NAME_CHARS_MAX:
                parsed[source.mesh, name] = keys[0][1:]
        return keys

    # --- load reports ----------------------------------------------------------------------------

    def connect(self, node_id: str) -> _LoadStream:
        """Start a stream of load reports."""
        self.load_streams += 1
        return _LoadStream(self, _key_of(NodeInfo(node_id)))

    def load_interval_s(self) -> float:
        """Return how often proxies should send load reports, which cost far more than statistics."""
        traffic = self._config.traffic
        spread_s = self.load_streams * self._config.workers // traffic.reports_per_second
        return min(max(traffic.report_interval or limits.INTERVAL_S, spread_s), limits.INTERVAL_S_MAX)

    def source_of(self, key: ProxyKey) -> Source | None:
        """Return the calling service of a proxy; None for a zone proxy or an unknown one."""
        proxy = self._view().get(*key)
        return source_of(proxy) if proxy is not None and proxy.kind == "Dataplane" else None

    def count_loads(
        self,
        key: ProxyKey,
        seconds: float,
        next_s: float,
        loads: Iterable[Load],
        probes: Iterable[FailedProbe],
    ) -> None:
        """Count a load report.

        Args:
            next_s: The seconds until the next report is due.
        """
        seconds = min(max(seconds, 0.1), limits.REPORT_COVERS_S_MAX)
        if self.source_of(key) is None or (begun := self._begin(key, seconds)) is None:
            return
        reporter, reader, start = begun
        reporter.detailed, reporter.active = False, []
        reporter.due += next_s - seconds
        sums: Sums = {}
        for cluster, zone, issued, succeeded, failed, active in islice(
            loads, 2 * limits.EDGES_PER_SOURCE_MAX
        ):
            for seen in (
                self._of_cluster(reader, cluster, zone, _SEEN)
                if issued or succeeded or failed or active
                else ()
            ):
                # A request without a connection fails without being issued. One whose caller left is only issued, and
                # so is a connection that a MeshTCPRoute sends to an HTTP service.
                total = max(issued if seen.target.protocol == "tcp" else issued - active, succeeded + failed)
                for outcome, count in ((_SUCCEEDED, total - failed), (_FAILED, failed)):
                    for counter in self._series(
                        reporter, [seen._replace(outcome=outcome)] if count else (), start
                    ):
                        sums[counter] = sums.get(counter, 0) + min(count, COUNT_MAX)
                reporter.active += [
                    (series, active) for series in self._series(reporter, [seen] if active else (), start)
                ]
        for probe in islice(probes, limits.EDGES_PER_SOURCE_MAX):
            for counter in self._series(reporter, reader.probe_keys(probe), start):
                sums[counter] = sums.get(counter, 0) + 1
        self._end(reporter, start, sums, is_capped=False)

    # --- both ------------------------------------------------------------------------------------

    def _begin(self, key: ProxyKey, seconds: float) -> tuple[Reporter, Reader, float] | None:
        self.reports += 1
        self.follow_name()
        proxy, now = self._view().get(*key), self.clock()
        if proxy is None or proxy.spec.networking is None:
            self.reporters.pop(key, None)
            return None
        self._names.expire(now)
        reporter = self.reporters.get(key) or self.reporters.setdefault(key, Reporter(key))
        if (
            reporter.version != proxy.version
            or not 0 < reporter.forget_at - now <= 2 * limits.SERIES_CACHED_S
        ):
            reporter.series, reporter.version = {}, proxy.version
            reporter.forget_at = now + limits.SERIES_CACHED_S * random.uniform(0.5, 1.5)
            reporter.source = self.source_of(key)
        start, missing = reporter.cover(seconds, now)
        self.lost += missing
        reader = Reader(proxy, reporter.source, self.zone, partial(self._target, proxy), self._names)
        return reporter, reader, start

    def _end(self, reporter: Reporter, start: float, sums: Sums, *, is_capped: bool) -> None:
        now = reporter.spans[-1][1]
        if is_capped or reporter.capped_at >= now:
            reporter.capped_at = now
            self.capped += 1
        reporter.sample = Sample(start, now, tuple(sums), tuple(sums.values()), reporter.key)
        for shifted in find_shifts(reporter.levels, sums):
            self.table.shifted_at[shifted.key.target.name] = now
        self.table.add(reporter.source, reporter.sample, reporter.active)
        reporter.backlogs = follow_backlogs(reporter.backlogs, reporter.active, reporter.sample)
        for row, backlog in reporter.backlogs.items():
            if backlog.rises and backlog.is_piling_up(self.table.histories.usual_rate(row)):
                self.table.note_backlog(row, backlog.since, now, reporter.due)
        view = self._view()
        proxy = DATAPLANE.get(view, *reporter.key[1:]) if reporter.source is not None else None
        if proxy is not None and is_on_demand(view, proxy):
            keys = (series.key for series in chain(sums, (gauge for gauge, _ in reporter.active)))
            targets = {key.requested or key.target for key in keys}
            places = (
                place for target in targets if target.mesh == proxy.mesh for place in places_of(view, target)
            )
            self.on_calls(caller_of(proxy), dict.fromkeys(places, now))

    def _target(self, proxy: Resource, mesh: str, cluster: str, zone: str) -> Target | None:
        """The destination of a cluster. A service that is known by tags leaves the view with its last proxy, but its
        callers still fail: it counts if the proxy has an outbound to it, or its service has called it before."""
        target = self._names.target(mesh, cluster, zone)
        if target is not None or (source := self.source_of(proxy.key)) is None:
            return target
        self._unknown_targets += 1
        gone = Target(TAGGED, mesh, tagged_service(cluster), zone=self.zone)
        declared = ((outbound.tags or {}).get(SERVICE_TAG) for outbound in proxy.spec.networking.outbound)
        was_called = any(
            self.table.has(source, gone._replace(protocol=protocol)) for protocol in ("http", "tcp")
        )
        return gone if was_called or gone.name in declared else None

    def _of_cluster(self, reader: Reader, cluster: str, zone: str, outcome: Outcome) -> list[Key]:
        proxy, source = reader.proxy, reader.service
        target = None if source is None else inbound_of(proxy, source, cluster, self.zone)
        target = target or reader.target(proxy.mesh, cluster, zone)
        if target is not None and source is None and target.kind != "MeshExternalService":
            target = target._replace(protocol="tcp")  # a zone proxy only sees connections
        return [] if target is None else [Key(reader.source(target), target, outcome)]

    def _series(self, reporter: Reporter, keys: Iterable[Key], start: float) -> tuple[Series, ...]:
        series = []
        for key in keys:
            found = self.table.series(key, start)
            if found is None or found.key != key:
                reporter.capped_at = self.clock()
            if found is not None:
                series.append(found)
        return tuple(series)

    def expire(self) -> None:
        """Forget old counts, and the proxies that have not reported for long."""
        now = self.clock()
        self.follow_name()
        self.table.expire_counts(now)
        for key in [
            key
            for key, reporter in self.reporters.items()
            if abs(now - reporter.due) > limits.REPORTER_KEPT_S
        ]:
            del self.reporters[key]

    def current(self) -> list[Reporter]:
        """Return the proxies whose next report is not overdue."""
        now = self.clock()
        return [reporter for reporter in self.reporters.values() if now < reporter.due]

    def is_large(self) -> bool:
        """Return whether `respond` takes too long for the event loop."""
        series = sum(
            len(reporter.sample.series) for reporter in self.reporters.values() if reporter.sample is not None
        )
        return len(self.table) + series >= limits.LARGE_SIZE

    def snapshot(self) -> Collector:
        """Return a copy of this moment, whose `respond` may run in another thread."""
        self.follow_name()
        collector, now = copy.copy(self), self.clock()
        collector.clock, collector.table = lambda: now, self.table.snapshot(now)
        collector.reporters = {key: copy.copy(reporter) for key, reporter in self.reporters.items()}
        return collector

    def respond(self, query: Query) -> Part:
        """Return this worker's counts for a traffic query."""
        now, current = self.clock(), self.current()
        # Once its next report is late, another worker may have got it.
        punctual = (
            reporter for reporter in current if now < reporter.due - limits.REPORT_LATE_S + limits.SPAN_GAP_S
        )
        newest = [reporter.sample for reporter in punctual if reporter.sample is not None]
        if query.finds_degraded:
            return self._survey(query, current, newest)
        part = self.table.respond(query, newest, chain(*(reporter.active for reporter in current)), now)
        part.started = self._started
        sources = (reporter.source for reporter in current if reporter.source is not None)
        part.proxies = list(Counter(source for source in sources if query.mesh in ("", source.mesh)).items())
        if query.window_s is not None and not query.series:
            start = now - query.window_s
            part.reporting = [
                (key, reporter.reporting(start))
                for key, reporter in self.reporters.items()
                if query.mesh in ("", key[1]) or not key[1]
            ]
            self._add_names(part, with_idle=query.with_ends)
        return part

    def _survey(self, query: Query, current: Iterable[Reporter], newest: Iterable[Sample]) -> Part:
        """Return the names of this worker's degraded destinations, without rates, as its part of a `Survey`."""
        # Failures just before the window can be the cause of those in it.
        since = min(
            [(query.at or self.clock()) - 2 * (query.window_s or 0), *(sample.end for sample in newest)]
        )
        if since < self.clock() - limits.RECENT_S:
            since -= limits.STEP_S  # such counts are kept by whole minutes
        degraded = list(self.table.degraded(since))
        names = {target.name for _, target in degraded}
        # A caller may not notice what fails at an inbound, so all destinations that lead there are degraded, too.
        aliases = self._inbound_aliases()
        names.update([served for inbound, served in aliases if inbound in names])
        for source, target in degraded:
            if target.kind == UNROUTED:
                aliases += [(target.name, other.name) for other in self.table.targets_of(source)]
        coverage = hash(
            frozenset((reporter.key, reporter.detailed, reporter.capped_at > since) for reporter in current)
        )
        return Part(
            degraded=names, revisions=self.table.shifted_at.copy(), aliases=aliases, coverage=coverage
        )

    def _inbound_aliases(self) -> list[tuple[str, str]]:
        """Return the name of each inbound with each other name that leads to it."""
        view = self._view()
        # Other writes have no effect on `served_by` until its cache is cleared.
        versions = [reporter.version for reporter in self.reporters.values()]
        inputs = versions, self.table.added, self._names.cleared_at
        if inputs != self._aliases_inputs:
            self._aliases_inputs = inputs
            self._aliases = []
            for source, keys in self._proxies().items():
                targets = self.table.targets_of(source) if source else ()
                for inbound in [target for target in targets if target.kind == INBOUND]:
                    served = self._names.served_by(_dataplanes(view, keys), inbound.port)
                    self._aliases += [
                        (inbound.name, other.name) for other in served if other.name != inbound.name
                    ]
        return list(self._aliases)

    def _proxies(self) -> dict[Source | None, list[ProxyKey]]:
        proxies: dict[Source | None, list[ProxyKey]] = {}
        for key, reporter in self.reporters.items():
            proxies.setdefault(reporter.source, []).append(key)
        return proxies

    def _add_names(self, part: Part, *, with_idle: bool) -> None:
        """Add the facts that joining both ends of calls needs: instance names, served destinations and SPIFFE IDs.

        Args:
            with_idle: Also for the callers without calls in the window, whose time series will be joined.
        """
        view, proxies = self._view(), self._proxies()
        placed = cache(partial(self._names.placed, Names(view, self.zone)))
        identities: dict[Source, list[str]] = {}
        # The copy of a history must be joined even before its proxies have found another worker.
        if absent := {
            source for source, _, values in part.edges() if source not in proxies and _has_last_calls(values)
        }:
            for dataplane in view.list("Dataplane"):
                if (owner := source_of(dataplane)) in absent:
                    proxies.setdefault(owner, []).append(dataplane.key)
        for source, target, values in part.edges():
            if target.kind == INBOUND:
                values.serves = self._names.served_by(_dataplanes(view, proxies.get(source, ())), target.port)
                continue
            is_joined = values.rate or values.failures or values.histories or with_idle
            if source.kind not in ZONE_PROXIES and is_joined:
                if source not in identities:
                    dataplanes = _dataplanes(view, proxies.get(source, ()))
                    identities[source] = sorted(
                        {identity for one in dataplanes for identity in self._names.identities(one)}
                    )
                values.identities = identities[source]
            last_calls = [history.last_calls for history in values.histories if history.last_calls]
            for calls in (values, *last_calls):
                for variant in (calls, *calls.versions.values()) if calls.attempts else ():
                    variant.attempts = [(placed(target, failure), rate) for failure, rate in variant.attempts]


def _has_last_calls(values: Values) -> bool:
    return any(history.last_calls for history in values.histories)


def _dataplanes(view: View, keys: Iterable[ProxyKey]) -> list[Resource]:
    return [proxy for key in keys if (proxy := view.get(*key)) is not None]


def _key_of(node: NodeInfo) -> ProxyKey:
    mesh, _, name = node.id.partition(".")
    return KIND_OF_TYPE.get(type_in(node.metadata), ""), mesh, name
