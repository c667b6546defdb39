"""The calls of all callers, each counted once, and the services for which they count.

Calls without a certificate come from `(other clients)`. Without mTLS, they are what the destination has received
beyond the calls of the mesh, if that is over a quarter.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from observe.graph.directory import CLIENTS, Directory
from observe.graph.reports import Reporter, Reports
from observe.traffic.arrivals import Arrival, arrivals, unexplained
from observe.traffic.edges import Detail, Edge, Target, TimeSeries, Values
from observe.traffic.limits import STEP_S, STEPS
from observe.traffic.past import IDLE
from observe.zones.traffic import unreported_zones
from raftmesh_api.topology import ServiceSummary


@dataclass(eq=False, slots=True)
class Flow:
    """The calls from one service to one port of another.

    Attributes:
        reporter: The proxies that have counted them: those of the caller, or for an `arrival` of the destination.
    """

    caller: ServiceSummary
    callee: ServiceSummary
    edge: Edge
    values: Values
    reporter: Reporter
    arrival: Arrival | None = None


class Portion(NamedTuple):
    """A flow, or only those of its requests that were addressed to some other destinations."""

    flow: Flow
    requested: tuple[Target, ...] = ()

    def values(self) -> Values:
        """Return its rates. Errors and latencies are not counted by requested destination, and are prorated."""
        whole = self.flow.values
        if not self.requested or not whole.rate:
            return whole
        return scaled(
            whole, sum(rate for target, rate in whole.requested if target in self.requested) / whole.rate
        )


def scaled(values: Values, factor: float) -> Values:
    """Return rates multiplied by a factor. Summaries are shared, so the original is not changed."""
    if factor == 1:
        return values
    copy = Values(values.first_seen, values.last_seen)
    copy.add(values)
    copy.scale(factor)
    return copy


def flows_of(reports: Reports) -> Iterator[Flow]:
    """Yield the calls that callers have reported, and then those that only their destinations know."""
    directory = reports.directory
    for zone, summary in reports.zones.items():
        for edge, values in summary.outbounds():
            source, target = edge
            if values.first_seen <= reports.end:
                reporter = Reporter(zone, source)
                values = scaled(values, reports.factor(reporter, values.first_seen))
                caller = directory.find(source.mesh, source.name, zone)
                yield Flow(caller, directory.destination(target), edge, values, reporter)
    view = directory.topology.view
    zones = unreported_zones(reports.summary, view, directory.topology.zone)
    for arrival in arrivals(reports.summary, view, zones):
        flow = _of_arrival(reports, arrival)
        is_unknown = not arrival.senders and reports.is_missing(flow.reporter)
        if flow.values.rate or flow.values.active or (is_unknown and flow.values.first_seen <= reports.end):
            yield flow
        elif (series := series_of(reports, Portion(flow))) is not None and any(series.rate):
            last = max(step for step, rate in enumerate(series.rate) if rate)
            ended = (reports.summary.now // STEP_S - STEPS + last + 2) * STEP_S
            flow.values.last_seen = min(flow.values.last_seen, ended)
            yield flow


def _of_arrival(reports: Reports, arrival: Arrival) -> Flow:
    directory = reports.directory
    source, target = arrival.edge
    owner, inbound = arrival.inbound
    reporter = Reporter(inbound.zone, owner)
    if arrival.identity:
        caller = directory.find(
            source.mesh, source.name, arrival.zone, "service" if arrival.zone else "remote"
        )
    else:
        caller = CLIENTS
    # Several services may select an instance. A call by address is one to the service that the instance names.
    callee = directory.declared(inbound.mesh, inbound.name, inbound.zone) or directory.destination(target)
    values = scaled(arrival.values, reports.factor(reporter, arrival.values.first_seen))
    return Flow(caller, callee, arrival.edge, values, reporter, arrival)


def series_of(reports: Reports, portion: Portion) -> TimeSeries | None:
    """Return the means of each minute, as they were counted; None if they were not queried."""
    flow = portion.flow
    zone = reports.zones.get(flow.reporter.zone)
    edge = flow.arrival.inbound if flow.arrival else flow.edge
    if zone is None or edge not in zone.series:
        return None
    whole = TimeSeries._make(means or list(IDLE) for means in zone.series[edge])
    details = zone.details.get(edge, {})
    if flow.arrival is not None:
        senders = (reports.summary.series.get(sender) for sender in flow.arrival.senders)
        sent = _sums(series.rate for series in senders if series is not None)
        received = details.get(Detail("rate", caller=flow.arrival.identity), IDLE)
        errors = details.get(Detail("error_rate", caller=flow.arrival.identity), IDLE)
        shares = [_unexplained_in(step, received, sent) for step in range(STEPS)]
        return _part(whole, _times(received, shares))._replace(error_rate=_times(errors, shares))
    if portion.requested:
        return _part(whole, _sums(details.get(Detail("rate", requested=to), ()) for to in portion.requested))
    return whole


def _unexplained_in(step: int, received: Sequence[float], sent: Sequence[float]) -> float:
    """Return the share of a minute's calls that no known caller has sent, also not in the minutes around it.

    The reports of the two ends may count the same calls for different minutes.
    """
    around = slice(max(step - 1, 0), step + 2)
    if not unexplained(sum(received[around]), sum(sent[around])):
        return 0.0
    return unexplained(received[step], sent[step])


def _sums(rows: Iterable[Sequence[float]]) -> list[float]:
    return list(map(sum, zip(IDLE, *filter(None, rows), strict=True)))


def _times(means: Sequence[float], factors: Sequence[float]) -> list[float]:
    return [mean * factor for mean, factor in zip(means, factors, strict=True)]


def _part(whole: TimeSeries, rates: Sequence[float]) -> TimeSeries:
    shares = [total and rate / total for rate, total in zip(rates, whole.rate, strict=True)]
    return TimeSeries._make(_times(means, shares) for means in whole)


def incoming(reports: Reports, flows: Iterable[Flow]) -> dict[str, list[Portion]]:
    """Return the calls that count for each service, by its ID."""
    directory = reports.directory
    portions: dict[str, list[Portion]] = defaultdict(list)
    for flow in flows:
        target = flow.edge[1]
        whole = [flow.callee, *directory.owners(flow.callee)]
        if target.kind == "MeshMultiZoneService":
            whole.append(directory.destination(target._replace(zone="")))
        if flow.caller.role == "gateway" and flow.arrival is None:
            whole.append(flow.caller)
        # A gateway's own figures are those of the requests that it forwards, whoever has sent them.
        ids = {
            directory.id_of(service)
            for service in whole
            if service.role != "gateway" or service is flow.caller
        }
        for service_id in ids:
            portions[service_id].append(Portion(flow))
        routed: dict[str, list[Target]] = defaultdict(list)
        for requested in _requested(reports, flow):
            service = directory.destination(requested)
            if _includes(service, flow.callee) and directory.id_of(service) not in ids:
                routed[directory.id_of(service)].append(requested)
        for service_id, targets in routed.items():
            portions[service_id].append(Portion(flow, tuple(targets)))
    return portions


def _requested(reports: Reports, flow: Flow) -> set[Target]:
    """Return the destinations from which routes have led to a flow's, in the window or in its time series."""
    earlier = (detail.requested for detail in reports.summary.details.get(flow.edge, ()))
    return {target for target, _ in flow.values.requested}.union(filter(None, earlier))


def _includes(service: ServiceSummary, other: ServiceSummary) -> bool:
    return bool(other.proxies) and service.mesh == other.mesh and set(other.proxies).issubset(service.proxies)


def routed_rates(directory: Directory, flows: Iterable[Flow]) -> dict[str, float]:
    """Return the rate of the requests for each service that routes send to others, by its ID."""
    rates: dict[str, float] = defaultdict(float)
    for flow in flows:
        for target, rate in flow.values.requested:
            rates[directory.id_of(directory.destination(target))] += rate
    return rates


def route_shares(flows: Iterable[Flow]) -> dict[Flow, tuple[float, float]]:
    """Return for each flow that takes part in a split its rate within that split, and the rate of the whole split."""
    splits: dict[tuple[Reporter, str, str], dict[Flow, float]] = defaultdict(dict)
    routed = set()
    for flow in flows:
        direct = flow.values.rate - sum(rate for _, rate in flow.values.requested)
        for target, rate in (*flow.values.requested, (flow.edge[1], direct)):
            key = flow.reporter, target.name, target.namespace
            if rate > flow.values.rate / 1e6 and flow.arrival is None:
                splits[key][flow] = splits[key].get(flow, 0.0) + rate
                if target is not flow.edge[1]:
                    routed.add(key)
    return {
        flow: (rate, sum(splits[key].values()))
        for key in sorted(routed)
        for flow, rate in splits[key].items()
    }
