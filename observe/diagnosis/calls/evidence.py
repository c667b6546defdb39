"""The input of a traffic diagnosis, and the causes that it finds. Times are Unix seconds. There is no I/O."""

import copy
import dataclasses
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.proxies import ProxySummary
from mesh.analysis.topology import Topology
from mesh.errors import closest
from mesh.policy.inspection.provenance import Callee, applies_to_port, mesh_wide_values, sections_of
from mesh.policy.matching.proxy import item_of, proxy_in, proxy_of
from mesh.policy.matching.targetref import consider, matched
from mesh.policy.merging.subset import TooManySubsets
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from observe.diagnosis.calls.changes import Noted, causes_among
from observe.diagnosis.incremental.change_log import ChangeLog, IndexedSuspects, service_names
from observe.drains.counts import Drained
from observe.traffic.edges import (
    INBOUND,
    TAGGED,
    Edge,
    ProxyKey,
    Source,
    Target,
    Values,
)
from observe.traffic.profiles import Profiles
from observe.traffic.summary import Summary
from raftmesh_api.problems import Severity
from raftmesh_api.topology import ServiceSummary

# The work of one diagnosis is limited. Beyond these limits, problems are listed without their policy or their change.
CALLS_EXPLAINED_MAX, CHANGES_READ_MAX = 200, 200_000

type Suspects = Callable[[Noted], bool]


def nothing(noted: Noted) -> bool:
    """Reject every change. This is the filter for a cause that no recorded change can explain."""
    return False


_BY_GRAVITY = (None, "info", "unknown", "warning", "error")


def gravest(*severities: Severity | None) -> Severity | None:
    """Return the highest of some severities. None, for a cause that is not listed, is the lowest."""
    return max(severities, key=_BY_GRAVITY.index)


def mildest(*severities: Severity) -> Severity:
    """Return the lowest of some severities."""
    return min(severities, key=_BY_GRAVITY.index)


class Call(NamedTuple):
    """A pair of calling and called service, for all ports. `caller` is "" for clients without a proxy in this zone."""

    caller: str
    caller_mesh: str
    service: str
    mesh: str


class Rates(msgspec.Struct, frozen=True, gc=False):
    """The rates of the calls between two services, per second.

    Attributes:
        total: All calls.
        failed: The calls that failed because of one particular cause.
        retried: The attempts that failed because of that cause, but were retried.
    """

    total: float = 0.0
    failed: float = 0.0
    retried: float = 0.0


class Onset(NamedTuple):
    """The interval in which calls got worse.

    Attributes:
        since: Its start, in Unix seconds.
        by: Its end, in Unix seconds.
        quiet_s: For how long there were no calls before it.
    """

    since: float
    by: float
    quiet_s: float = 0.0


class PastCalls(NamedTuple):
    """The last calls between two services, if they stand in for a window that has too few.

    Attributes:
        period_s: The time that they cover.
        last_call: The Unix time of the last one.
    """

    period_s: float
    last_call: float


@dataclass
class ProbableCause:
    """A candidate root cause, with the calls that it makes fail.

    Attributes:
        problem: The diagnostic to report. Its `since`, `calls` and `change` are filled in later, and the share of
            failing calls may change its severity.
        suspects: A filter that selects the recorded changes that may have introduced this cause.
        is_configured: Whether the cause lies in the configuration, or in the stored state of a proxy.
        is_inferred: Whether the cause was found by elimination, which is unreliable shortly after a change.
        is_counted: Whether the cause is reported only if proxies count enough failing calls.
        is_unconfirmed: Whether the destination's proxy, which knows the cause, has not reported it yet.
        since: The earliest Unix time at which the failures may have begun, or 0 if none were counted.
        by: The latest such time, or 0.
        worsened: When its calls last got worse: at its beginning, or when it returned or escalated.
        has_worked: Whether its calls are known to have been normal once.
        last_call: If it rests on calls from before the window, the Unix time of the last one; else 0.
        past_calls: When such calls were made. Their rates are counts divided by the window.
        lapses_when_idle: Whether it ends when its calls cease, because no success would show its repair.
        recovering_since: If its calls have only succeeded for a while, the Unix time of its last failures; else 0.
        delay_s: How long a change can take to have this effect, in addition to the delay of traffic reports.
        covers: The resources whose warnings about references this cause explains, and therefore replaces.
        crosses_zones: Whether only callers in other zones get no response, so that an ingress may be at fault.
        is_outlier: Whether an instance fails while its siblings work, which is listed however few calls it gets.
        as_of: When it was found, if newer counts are waiting to be examined; otherwise 0.
    """

    problem: Diagnostic
    suspects: Suspects = nothing
    is_configured: bool = False
    is_inferred: bool = False
    is_counted: bool = True
    is_unconfirmed: bool = False
    since: float = 0.0
    by: float = 0.0
    delay_s: float = 0.0
    calls: dict[Call, Rates] = field(default_factory=dict)
    covers: set[ResourceKey] = field(default_factory=set)
    crosses_zones: bool = False
    worsened: Onset | None = None
    has_worked: bool = False
    last_call: float = 0.0
    past_calls: Mapping[Call, PastCalls] = field(default_factory=dict)
    lapses_when_idle: bool = False
    recovering_since: float = 0.0
    is_outlier: bool = False
    as_of: float = 0.0

    @property
    def failed(self) -> float:
        """The calls that fail for this cause, per second."""
        return sum(rates.failed for rates in self.calls.values())

    def copy(self) -> ProbableCause:
        """Return a cause to which effects can be added without changing this one."""
        cause = copy.copy(self)
        cause.calls = dict(self.calls)
        return cause

    def add_calls(self, effect: ProbableCause) -> None:
        """Attribute the failed and retried calls of `effect`, a consequence of this cause, to this cause."""
        self.is_outlier |= effect.is_outlier
        if self.is_counted and effect.is_counted:
            # A harmless cause must not hide a harmful effect.
            severity = gravest(self.problem.severity, effect.problem.severity)
            if severity != self.problem.severity:
                self.problem = replace(self.problem, severity=severity)
        for call, rates in effect.calls.items():
            if known := self.calls.get(call):
                total = max(known.total, rates.total)
                rates = Rates(total, known.failed + rates.failed, known.retried + rates.retried)
            self.calls[call] = rates
        if effect.past_calls:
            self.past_calls = {**self.past_calls, **effect.past_calls}

    def absorb(self, effect: ProbableCause) -> None:
        """Attribute the failing calls of a direct consequence to this cause, and keep the earlier start time."""
        self.add_calls(effect)
        if effect.since and (not self.since or effect.since < self.since):
            self.since, self.by = effect.since, effect.by
            self.worsened = effect.worsened
        self.delay_s = max(self.delay_s, effect.delay_s)
        self.has_worked |= effect.has_worked
        self.last_call = _later_of_both(self.last_call, effect.last_call)
        self.recovering_since = _later_of_both(self.recovering_since, effect.recovering_since)


def _later_of_both(first: float, second: float) -> float:
    """Return the later of two Unix times, or 0 if either is 0."""
    return max(first, second) if first and second else 0.0


class Setting(NamedTuple):
    """The value of a policy setting that is in force, and the policy from which it comes."""

    value: Any
    policy: Resource


@dataclass
class Evidence:
    """The stored state, the recent changes and the traffic statistics from which one diagnosis is made.

    Attributes:
        zone: The control plane's zone, or "" on Global.
        traffic: The rates during the last `window_s` seconds, for each caller and destination seen in the last hour.
            Pairs whose calls are healthy may be omitted.
        usual: The baseline of each edge that has one: the rates of its normal calls during `duration_s`.
        changes: The recent changes to resources and proxies, oldest first.
        drained: The connections that listener drains have closed in the last minutes.
        other_edges: While the rules examine only some destinations, the edges of the other degraded ones.
        unresolved: The Dataplanes that may have an outbound without a destination; None if any may.
        age_s: The time since `traffic.now`.
        is_reclassified: Whether the service profiles have been applied to `traffic` already.
        change_log: `changes` with their index, if the caller keeps one.
    """

    view: View
    topology: Topology
    zone: str
    traffic: Summary
    window_s: float
    usual: Mapping[Edge, Values] = field(default_factory=dict)
    changes: Sequence[Noted] = ()
    drained: Sequence[Drained] = ()
    other_edges: Mapping[Edge, Values] = field(default_factory=dict)
    unresolved: Sequence[ResourceKey] | None = None
    age_s: float = 0.0
    is_reclassified: bool = False
    change_log: ChangeLog | None = None
    _changes_read: int = 0
    _sections: dict[object, list[dict[str, Any]]] = field(default_factory=dict)
    _known: dict[object, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.profiles = Profiles(self.view)
        if self.profiles and not self.is_reclassified:
            # All rules then see the expected statuses as successes, now and in the baseline.
            self.traffic = dataclasses.replace(
                self.traffic, edges=self.profiles.reclassify(self.traffic.edges)
            )
            self.usual = self.profiles.reclassify(self.usual)

    def once[T](self, key: object, compute: Callable[[], T]) -> T:
        """Return the result of `compute()`, cached under `key` for the rest of this diagnosis."""
        if key not in self._known:
            self._known[key] = compute()
        known: T = self._known[key]
        return known

    def newest_changes(self, after: float = 0.0) -> Iterator[Noted]:
        """Yield the changes since a Unix time, newest first. One diagnosis reads at most CHANGES_READ_MAX in total."""
        return self._read(self.once("changes", lambda: causes_among(self.changes)), after)

    def _read(self, changes: Iterable[Noted], after: float) -> Iterator[Noted]:
        for noted in changes:
            self._changes_read += 1
            if noted.time_s < after or self._changes_read > CHANGES_READ_MAX:
                return
            yield noted

    def suspected(self, suspects: Suspects, after: float = 0.0) -> Iterator[Noted]:
        """Yield the changes since a Unix time that a filter selects, newest first."""
        if not isinstance(suspects, IndexedSuspects):
            return filter(suspects, self.newest_changes(after))
        self.change_log = self.change_log or ChangeLog().extended(self.changes)
        terms = tuple(suspects.terms)
        candidates = self.once(("changes", terms), partial(self.change_log.candidates, terms))
        return filter(suspects, self._read(candidates, after))

    @cached_property
    def rejecting_since(self) -> Mapping[ResourceKey, float]:
        """The Unix time at which each proxy last began to reject an xDS resource, if the history still shows it."""
        return {noted.key: noted.time_s for noted in self.changes if noted.mark == "rejects"}

    @cached_property
    def lag_s(self) -> float:
        """The number of seconds that it can take until the traffic reports of all proxies reflect a change."""
        intervals = [report.interval_s for report in self.traffic.reporting.values() if report.detailed]
        return min(2 * max(intervals, default=self.window_s) + 1, self.window_s)

    @cached_property
    def _services(self) -> Mapping[tuple[str, str], list[ServiceSummary]]:
        by_name = defaultdict(list)
        for service in self.topology.services:
            by_name[service.mesh, service.name].append(service)
        return by_name

    @cached_property
    def _callers(self) -> Mapping[tuple[str, str], list[Resource]]:
        by_name = defaultdict(list)
        for key, proxy in self.topology.proxies.items():
            if key.kind == "Dataplane" and proxy.status != "offline":
                by_name[key.mesh, proxy.caller].append(self.topology.sources[key][0])
        return by_name

    @cached_property
    def _by_address(self) -> Mapping[tuple[str, str], list[Resource]]:
        by_address = defaultdict(list)
        for dataplanes in self._callers.values():
            for dataplane in dataplanes:
                by_address[dataplane.mesh, dataplane.spec.networking.address].append(dataplane)
        return by_address

    @cached_property
    def _by_instance(self) -> Mapping[tuple[str, str, str], list[str]]:
        by_instance = defaultdict(list)
        for service in sorted(self.topology.services, key=lambda service: bool(service.held_role)):
            for name in service.proxies:
                by_instance["Dataplane", service.mesh, name].append(service.name)
        return by_instance

    def services_of(self, proxy: ResourceKey) -> Sequence[str]:
        """Return the names of the services of which a proxy is an instance, with its roles last."""
        return self._by_instance.get(proxy, ())

    def reports_reasons(self, proxy: ProxyKey) -> bool:
        """Return whether a proxy's reports are up to date, and have statuses and the reasons of failures."""
        return not self.traffic.is_silent(proxy) and self.traffic.reporting[proxy].detailed

    def dataplanes_at(self, mesh: str, address: str) -> Sequence[Resource]:
        """Return the Dataplanes with an IP address whose proxies are not offline."""
        return self._by_address.get((mesh, address), ())

    def services(self, mesh: str, name: str) -> Sequence[ServiceSummary]:
        """Return the services with a name, in all zones."""
        return self._services.get((mesh, name), ())

    def service(self, target: Target) -> ServiceSummary | None:
        """Return the service that a call was meant for, or None. A service tag may resolve to a remote service."""
        named = self.services(target.mesh, service_name(target))
        if target.kind in ("MeshExternalService", "MeshMultiZoneService"):
            return next((service for service in named if service.type == target.kind), None)
        in_zone = next((service for service in named if service.zone == (target.zone or self.zone)), None)
        return in_zone or (named[0] if named and target.kind == TAGGED else None)

    def instances(self, service: ServiceSummary | None) -> list[ProxySummary]:
        """Return the proxies of a service that this control plane knows."""
        keys = (ResourceKey("Dataplane", service.mesh, name) for name in service.proxies) if service else ()
        return [self.topology.proxies[key] for key in keys]

    def dataplanes(self, service: ServiceSummary | None) -> Sequence[Resource]:
        """Return the Dataplanes of a service that this control plane knows."""
        key = service and (service.mesh, *service.proxies)
        return self.once(
            ("dataplanes", key), lambda: [self.resource(proxy) for proxy in self.instances(service)]
        )

    def resource(self, proxy: ProxySummary) -> Resource:
        return self.topology.sources[proxy.key][0]

    def declaration(self, service: ServiceSummary | None) -> Resource | None:
        """Return the resource that declares a service; None if only tags do."""
        return (
            self.view.get(service.type, service.mesh, service.resource) if service and service.type else None
        )

    def services_in(self, mesh: str, name: str, zone: str) -> list[ServiceSummary]:
        """Return the services with a name in one zone."""
        return [service for service in self.services(mesh, name) if service.zone == zone]

    def gateway_of(self, source: Source) -> Resource | None:
        """Return the MeshGateway that configures the connected proxies of a service, or None."""
        for dataplane in self.callers(source)[:1]:
            if meta := proxy_in(self.view, dataplane).gateway_meta:
                return self.view.get(*meta.key)
        return None

    @cached_property
    def last_gateway_calls(self) -> Mapping[Source, float]:
        """The Unix time of each gateway's last call to any service."""
        last_calls: dict[Source, float] = {}
        for callers in self.traffic.last_calls.values():
            for source, called_at in callers.items():
                if source.kind == "Gateway":
                    last_calls[source] = max(last_calls.get(source, 0.0), called_at)
        return last_calls

    def callers(self, source: Source) -> Sequence[Resource]:
        """Return the Dataplanes of the calling service whose proxies are connected."""
        return self._callers.get((source.mesh, source.name), ())

    def zone_proxies(self, role: str, mesh: str, zone: str) -> list[ProxySummary]:
        """Return a zone's proxies with the role "ingress" or "egress": the mesh's own, or else the shared ones."""
        everywhere = self.topology.proxies.values()
        proxies = self.once(
            ("role", role, zone),
            lambda: [proxy for proxy in everywhere if (proxy.role, proxy.zone) == (role, zone)],
        )
        return [proxy for proxy in proxies if proxy.mesh == mesh] or [
            proxy for proxy in proxies if not proxy.mesh
        ]

    def did_you_mean(self, mesh: str, name: str) -> str:
        """Return "; did you mean SERVICE?" if a service has a similar name, else ""."""
        return did_you_mean(name, (other for of, other in self._services if of == mesh))

    def policies(self, kind: str, dataplanes: Sequence[Resource]) -> list[Resource]:
        """Return the policies of a kind that select `dataplanes[0]`, with the highest precedence first."""
        if not dataplanes:
            return []
        items = self.once((kind, dataplanes[0].key), lambda: matched(self.view, dataplanes[0], kind).policies)
        return [policy for item in reversed(items) if (policy := self.view.get(*item.meta.key))]

    def setting(self, kind: str, path: str, source: Source, target: Target) -> Setting | None:
        """Return a policy setting that the caller's proxy applies to calls to `target`, or None.

        Args:
            kind: The policy kind, such as "MeshTimeout".
            path: A prefix of the setting's dotted path, such as "http.requestTimeout". The first match is returned.
        """
        return next(self._settings(kind, path, self.callers(source), self._callee(target)), None)

    def egress_dataplanes(self, mesh: str) -> list[Resource]:
        """Return the egresses of this zone that are Dataplanes of a mesh."""
        return [self.resource(proxy) for proxy in self.zone_proxies("egress", mesh, self.zone) if proxy.mesh]

    def egress_setting(self, kind: str, path: str, target: Target) -> Setting | None:
        """Return the setting at `path` of a policy kind that the egress applies to an external service, or None."""
        callee = self._callee(target)
        if dataplanes := self.egress_dataplanes(target.mesh):
            return next(self._settings(kind, path, dataplanes, callee), None)
        values = self.once(
            ("egress", kind, target),
            lambda: mesh_wide_values(self.view, kind, target.mesh, self.zone, callee),
        )
        return next(self._matching(kind, target.mesh, path, values), None)

    def _callee(self, target: Target) -> Callee:
        resource = None if target.kind == TAGGED else self.declaration(self.service(target))
        return Callee(target.name, resource, target.port)

    def inbound_setting(
        self, kind: str, path: str, dataplanes: Sequence[Resource], port: int = 0
    ) -> Setting | None:
        """Return a policy setting that applies to the inbound traffic of `dataplanes[0]`, or None.

        Args:
            path: A prefix of the setting's dotted path. The first match is returned.
            port: The inbound's port, or 0 for any.
        """
        return next(self._settings(kind, path, dataplanes, None, port), None)

    def _settings(
        self, kind: str, path: str, dataplanes: Sequence[Resource], callee: Callee | None, port: int = 0
    ) -> Iterator[Setting]:
        if not dataplanes or not self.view.count(kind, dataplanes[0].mesh):
            return
        key = dataplanes[0].key, callee
        if key not in self._sections and len(self._sections) < CALLS_EXPLAINED_MAX:
            try:
                self._sections[key] = sections_of(self.view, dataplanes[0], callee)
            except TooManySubsets:
                self._sections[key] = []
        for section in self._sections.get(key, ()):
            is_wanted = section["kind"] == kind and (callee is not None or section["direction"] != "outbound")
            if is_wanted and (not port or applies_to_port(section, port)):
                yield from self._matching(kind, dataplanes[0].mesh, path, section["values"])

    def _matching(
        self, kind: str, mesh: str, path: str, values: Iterable[Mapping[str, Any]]
    ) -> Iterator[Setting]:
        for entry in values:
            if entry["path"].startswith(path) and entry["from"]:
                policy = self.view.get(kind, mesh, entry["from"][0]["policy"])
                if policy is not None:
                    yield Setting(entry["value"], policy)

    def of_policies(self, kinds: Iterable[str], dataplanes: Sequence[Resource]) -> Suspects:
        """Return a filter for changes to policies of these kinds that select, or used to select, the Dataplanes.

        Only the first and the last Dataplane are checked.
        """
        kinds, sample = set(kinds), (*dataplanes[:1], *dataplanes[-1:])

        def selects(policy: Resource, dataplane: Resource) -> bool:
            proxy = proxy_of(self.view, item_of(dataplane))
            return policy.mesh == dataplane.mesh and consider(self.view, item_of(policy), proxy).selected

        return IndexedSuspects(
            list(kinds),
            lambda noted: (
                noted.change.type in kinds
                and any(selects(policy, dataplane) for policy in noted.versions for dataplane in sample)
            ),
        )


def per_diagnosis[T](compute: Callable[[Evidence], T]) -> Callable[[Evidence], T]:
    """Decorate a function so that it runs once in each diagnosis."""
    return lambda evidence: evidence.once(compute, lambda: compute(evidence))


def per_destination[*Ts, T](
    compute: Callable[[Evidence, Edge, *Ts], T],
) -> Callable[[Evidence, Edge, *Ts], T]:
    """Decorate a function of an edge, so that all callers of a destination share its result in a diagnosis."""

    def cached(evidence: Evidence, edge: Edge, *arguments: *Ts) -> T:
        return evidence.once((compute, edge[1], arguments), lambda: compute(evidence, edge, *arguments))

    return cached


def of_resources(*keys: ResourceKey) -> Suspects:
    """Return a filter that selects all changes to these resources."""
    wanted = set(keys)
    return IndexedSuspects(keys, lambda noted: noted.key in wanted)


def of_service(mesh: str, name: str, *actions: str) -> Suspects:
    """Return a filter for changes to a service's resource, and to its present or former Dataplanes.

    Args:
        actions: If given, only these types of change are selected, such as "left" or "deleted".
    """

    def selects(noted: Noted) -> bool:
        if noted.change.mesh != mesh or (actions and noted.change.action not in actions):
            return False
        return any(name in service_names(resource) for resource in noted.versions)

    return IndexedSuspects([(mesh, name)], selects)


def any_of(*suspects: Suspects) -> Suspects:
    """Return a filter for the changes that any of some filters selects."""
    filters = [change_filter for change_filter in suspects if change_filter is not nothing]

    def selects(noted: Noted) -> bool:
        return any(change_filter(noted) for change_filter in filters)

    indexed = [change_filter for change_filter in filters if isinstance(change_filter, IndexedSuspects)]
    if len(indexed) < len(filters):
        return selects
    return IndexedSuspects(list({term for change_filter in indexed for term in change_filter.terms}), selects)


def service_name(target: Target) -> str:
    """Return the name under which a destination appears in the list of services, including any namespace."""
    return target.service.qualified_name


def call_of(edge: Edge) -> Call:
    source, target = edge
    if target.kind == INBOUND:
        return Call("", "", service_name(target), target.mesh)
    return Call(source.name, source.mesh, service_name(target), target.mesh or source.mesh)


def named(policy: Resource) -> str:
    """Return the kind of a policy, and the name that its author gave it."""
    return f"{policy.kind} {policy.display_name}"


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return "; did you mean NAME?" with the most similar other name, or ""."""
    similar = closest(name, known)
    return f"; did you mean {similar}?" if similar else ""
