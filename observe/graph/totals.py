"""Adds up the calls of a subject: one call, a service or a mesh. What no proxy has reported is unknown."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from mesh.resource import ResourceKey
from observe.graph.flows import Portion, scaled
from observe.graph.reports import Reporter, Reports, reporter_of
from observe.traffic.arrivals import unexplained
from observe.traffic.edges import Edge, Values
from raftmesh_api.topology import ServiceSummary


class Total(NamedTuple):
    """The sum of some calls.

    Attributes:
        values: None if it is unknown.
        as_of: The Unix time of its newest report, or 0.
        last_seen: The Unix time of its last call, or 0.
    """

    values: Values | None
    as_of: float
    is_partial: bool
    is_tcp: bool
    last_seen: float


class Totals:
    """Computes the sums of one response.

    The *witnesses* of a subject are the proxies that would know of further calls. Unless one of them reports, a lack
    of calls is unknown.

    Args:
        doubted: The proxies whose reports are missing or incomplete.
        may_see: Returns whether the user may read the traffic of a mesh.
    """

    def __init__(self, reports: Reports, doubted: set[ResourceKey], may_see: Callable[[str], bool]) -> None:
        self._reports = reports
        self._directory = reports.directory
        self._doubted = doubted
        self._partial = {reporter_of(self._directory.topology.proxies[key]) for key in doubted}
        self._may_see = may_see

    @cached_property
    def everyone(self) -> set[Reporter]:
        """The witnesses of the whole mesh."""
        mesh = self._directory.mesh
        reporters = (reporter for reporter in self._reports.envoys if mesh in ("", reporter.source.mesh))
        return {reporter for reporter in reporters if self._may_see(reporter.source.mesh)}

    def witnesses(self, services: Sequence[ServiceSummary], portions: Sequence[Portion]) -> set[Reporter]:
        """Return the witnesses of some services: their instances, or else their callers."""
        instances = {reporter for service in services for reporter in self._reports.of_instances(service)}
        return instances or {portion.flow.reporter for portion in portions} or self.everyone

    def witnesses_of_call(
        self, callers: Sequence[ServiceSummary], portions: Sequence[Portion]
    ) -> set[Reporter]:
        """Return the witnesses of the calls that a service makes in all zones."""
        instances = {reporter for caller in callers for reporter in self._reports.of_instances(caller)}
        if not portions:
            return instances
        unknown = {reporter for reporter in instances if reporter.zone in self._reports.summary.unknown_zones}
        return unknown | {portion.flow.reporter for portion in portions}

    def of_calls(self, portions: Sequence[Portion], witnesses: Collection[Reporter]) -> Total:
        """Add up calls whose witnesses are their callers."""
        return self._add(portions, witnesses, is_partial=not self._partial.isdisjoint(witnesses))

    def of_services(self, services: Sequence[ServiceSummary], portions: Sequence[Portion]) -> Total:
        """Add up the calls to some services."""
        witnesses = self.witnesses(services, portions)
        if witnesses is self.everyone:
            return dated(self._of_uncalled, services)
        keys = (("Dataplane", service.mesh, name) for service in services for name in service.proxies)
        total = self._add(
            portions, witnesses, is_partial=bool(self._doubted) and not self._doubted.isdisjoint(keys)
        )
        callers = {portion.flow.reporter for portion in portions}
        lacks_caller = not self._partial.isdisjoint(callers) or any(map(self._reports.is_missing, callers))
        if lacks_caller and total.values is not None:
            # That caller may be switched off. The instances tell whether calls are missing.
            received = sum(values.rate for values in self._received(services).values())
            if unexplained(received, total.values.rate):
                total = total._replace(is_partial=True)
        return dated(total, services)

    @cached_property
    def _of_uncalled(self) -> Total:
        # Any proxy could call such a service, but one without reports is no reason to doubt all of them.
        return self._add((), self.everyone, is_partial=False)._replace(is_partial=False)

    def _add(
        self, portions: Sequence[Portion], witnesses: Collection[Reporter], *, is_partial: bool
    ) -> Total:
        reports = self._reports
        counted = [portion.values() for portion in portions if not reports.is_missing(portion.flow.reporter)]
        values = counted[0] if len(counted) == 1 else _sum(counted)
        is_tcp = bool(portions) and all(portion.flow.edge[1].protocol == "tcp" for portion in portions)
        last_seen = min(
            max((portion.flow.values.last_seen for portion in portions), default=0.0), reports.end
        )
        missing = [witness for witness in witnesses if reports.is_missing(witness)]
        if not values.rate and not values.active and missing and not any(map(reports.is_known, witnesses)):
            return Total(None, reports.last_heard(missing), False, is_tcp, last_seen)
        heard = reports.last_heard({*witnesses, *(portion.flow.reporter for portion in portions)})
        return Total(values, heard, is_partial or bool(missing), is_tcp, last_seen)

    def instances(self, services: Sequence[ServiceSummary]) -> dict[str, Values | None]:
        """Return what each of the own proxies of some services has received; None if that is unknown."""
        reports = self._reports
        instances: dict[str, Values | None] = dict(self._received(services))
        for proxy in (member for service in services for member in self._directory.members(service)):
            is_silent = not reports.is_past and reports.summary.is_silent(proxy.key)
            if is_silent or not reports.is_known(reporter_of(proxy)):
                instances[proxy.name] = None
        return instances

    def inbounds(self, services: Iterable[ServiceSummary]) -> set[Edge]:
        """Return the inbounds to which some services lead."""
        return {
            edge for service in services for edge in self._inbounds.get(self._directory.id_of(service), ())
        }

    @cached_property
    def _inbounds(self) -> dict[str, set[Edge]]:
        directory = self._directory
        inbounds = defaultdict(set)
        for edge, values in self._reports.summary.inbounds():
            inbound = edge[1]
            served = [directory.destination(target._replace(zone=inbound.zone)) for target in values.serves]
            for service in served or [directory.find(inbound.mesh, inbound.name, inbound.zone)]:
                inbounds[directory.id_of(service)].add(edge)
        return inbounds

    def _received(self, services: Sequence[ServiceSummary]) -> dict[str, Values]:
        received = {name: Values(0.0, 0.0) for service in services for name in service.proxies}
        for edge in self.inbounds(services):
            values = self._reports.summary.edges[edge]
            factor = self._reports.factor(Reporter(edge[1].zone, edge[0]), values.first_seen)
            for name in received.keys() & values.instances.keys():
                received[name].add(scaled(values.instances[name], factor))
        return received


def dated(total: Total, services: Iterable[ServiceSummary]) -> Total:
    """Return a total that, if it is unknown because the zones of some services are disconnected, says since when."""
    if total.values is not None or total.as_of:
        return total
    times = (datetime.fromisoformat(service.unknown_since) for service in services if service.unknown_since)
    return total._replace(as_of=max((time.timestamp() for time in times), default=0.0))


def _sum(parts: Iterable[Values]) -> Values:
    total = Values(0.0, 0.0)
    for part in parts:
        total.add(part)
    return total
