"""The API's `ServiceGraph` (docs/observability/traffic.md)."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesh.analysis.diagnostic import Diagnostic, problem_id
from observe.graph.directory import OUTSIDE_ROLES, is_named
from observe.graph.figures import (
    figures_document,
    series_document,
    shares_document,
)
from observe.graph.flows import Flow, Portion, flows_of, incoming, route_shares, routed_rates
from observe.graph.health import HEALTH_OF_STATUS, WORST_FIRST, Judge, worst
from observe.graph.reports import Reports
from observe.graph.totals import Total, Totals, dated
from observe.traffic.documents import unseen_sentence
from observe.traffic.edges import timestamp
from observe.traffic.failures import DESTINATION
from raftmesh_api.topology import ServiceSummary
from raftmesh_base.json_types import Json


class Subject(NamedTuple):
    """The part of a graph that a request is about.

    Attributes:
        service: Only this service and its calls; "" for all.
        caller: Only the calls from this service to `service`.
        may_see: Returns whether the user may read the traffic of a mesh.
    """

    service: str = ""
    caller: str = ""
    with_series: bool = False
    may_see: Callable[[str], bool] = lambda mesh: True


def graph_document(reports: Reports, problems: Sequence[Diagnostic], subject: Subject) -> Json:
    """Return the services and calls of a subject, each with its traffic and health."""
    return _Graph(reports, problems, subject).document()


class _Graph:
    """Builds one response."""

    def __init__(self, reports: Reports, problems: Sequence[Diagnostic], subject: Subject) -> None:
        self._reports = reports
        self._subject = subject
        self._directory = directory = reports.directory
        self._judge = Judge(directory, problems)
        flows = [flow for flow in flows_of(reports) if subject.may_see(flow.edge[0].mesh)]
        self._incoming = incoming(reports, flows)
        self._routed = routed_rates(directory, flows)
        self._shares = route_shares(flows)
        services = [*directory.services, *self._vanished(problems)]
        self._services = {
            directory.id_of(service): service for service in services if subject.may_see(service.mesh)
        }
        ends = {directory.id_of(end): end for flow in flows for end in (flow.caller, flow.callee)}
        if subject.service:
            named = (self._services | ends).items()
            self._services = {key: service for key, service in named if is_named(service, subject.service)}
            flows = self._selected(flows)
        self._flows = flows
        self._totals = Totals(reports, self._judge.without_full_reports(), subject.may_see)

    def _vanished(self, problems: Sequence[Diagnostic]) -> Iterator[ServiceSummary]:
        """Yield the services that are still called, but have no Dataplane any more."""
        directory = self._directory
        for problem in problems:
            if problem.code == "no-instances" and directory.mesh in ("", problem.mesh):
                service = directory.find(problem.mesh, problem.name, problem.zone or directory.topology.zone)
                if directory.declared(service.mesh, service.name, service.zone) is None:
                    yield replace(service, status="offline")

    def _selected(self, flows: Sequence[Flow]) -> list[Flow]:
        subject = self._subject
        received = set(self._received())
        received.update(flow for flow in flows if is_named(flow.callee, subject.service))
        if subject.caller:
            return [flow for flow in flows if flow in received and is_named(flow.caller, subject.caller)]
        return [flow for flow in flows if flow in received or is_named(flow.caller, subject.service)]

    def document(self) -> Json:
        id_of = self._directory.id_of
        grouped: dict[tuple[str, str], list[Flow]] = defaultdict(list)
        for flow in _without_placeholders(self._flows):
            grouped[id_of(flow.caller), id_of(flow.callee)].append(flow)
        calls = [self._call(*ends, flows) for ends, flows in grouped.items()]
        calls.sort(key=_urgency)
        own = [self._service(service, is_whole=True) for service in self._services.values()]
        ends = {id_of(end): end for flows in grouped.values() for end in (flows[0].caller, flows[0].callee)}
        others = [
            self._service(end, is_whole=not self._subject.service and key in self._incoming)
            for key, end in ends.items()
            if key not in self._services
        ]
        total, figures = self._total()
        healths = [row["health"] for row in (calls if self._subject.caller else own)]
        if not self._subject.service:
            healths += [call["health"] for call in calls]
        if (total.values is None or total.is_partial) and not self._reports.is_disabled:
            healths.append("unknown")
        tcp = (call["traffic"] for call in calls if call["traffic"]["isTcp"])
        return {
            "services": own + others,
            "calls": calls,
            "total": figures,
            "health": worst(healths),
            "healthyServices": sum(service["status"] == "online" for service in own),
            "monitoredServices": sum(service["status"] != "unmonitored" for service in own),
            "tcpCalls": sum(bool(traffic["rate"] or traffic["active"]) for traffic in tcp),
        } | self._proxies()

    def _call(self, caller_id: str, callee_id: str, flows: Sequence[Flow]) -> Json:
        portions = [Portion(flow) for flow in flows]
        total = self._totals.of_calls(portions, {flow.reporter for flow in flows})
        problems = self._judge.of_call(flows[0].caller, flows[0].callee)
        splits = [self._shares[flow] for flow in flows if flow in self._shares]
        # The edge from before a port's protocol was declared stays for an hour.
        with_requests = {flow.edge[1].port for flow in flows if flow.edge[1].protocol == "http"}
        targets = (flow.edge[1] for flow in flows if flow.edge[1].port not in with_requests)
        return {
            "id": f"{caller_id} {callee_id}",
            "from": caller_id,
            "to": callee_id,
            "health": self._judge.call_health(total, portions, problems),
            "problems": _ids(problems),
            "destination": _destination(max(flows, key=lambda flow: flow.values.rate)),
            "share": round(sum(own for own, _ in splits) / max(whole for _, whole in splits), 4)
            if splits
            else None,
            "unseen": sorted(set(filter(None, map(unseen_sentence, targets)))),
            "traffic": figures_document(self._reports, total),
            "seenBy": DESTINATION if all(flow.arrival for flow in flows) else "",
            "ports": list(map(self._port, flows)) if len(flows) > 1 else (),
        }

    def _port(self, flow: Flow) -> Json:
        total = self._totals.of_calls([Portion(flow)], {flow.reporter})
        return {"destination": _destination(flow), "traffic": figures_document(self._reports, total)}

    def _service(self, service: ServiceSummary, *, is_whole: bool) -> Json:
        """Return a service; with its traffic if all its calls were queried."""
        id_of = self._directory.id_of
        portions = self._incoming.get(id_of(service), []) if is_whole else []
        total = self._totals.of_services([service], portions) if is_whole else None
        problems = self._judge.of_service(service)
        status = self._judge.service_status(
            service, problems, None if self._reports.is_disabled else total, portions
        )
        heard = self._silent_since(service, portions) if status == "unknown" else 0.0
        tags = (tag for proxy in self._directory.members(service) for tag in proxy.tags)
        versions = {tag.removeprefix("version=") for tag in tags if tag.startswith("version=")}
        return {
            "id": id_of(service),
            "mesh": service.mesh,
            "name": service.name,
            "zone": service.zone,
            "namespace": service.namespace,
            "role": service.role,
            "isOutside": service.role in OUTSIDE_ROLES,
            "status": status,
            "health": HEALTH_OF_STATUS[status],
            "unknownSince": service.unknown_since or timestamp(heard),
            "problems": _ids(problems),
            "incoming": sorted({f"{id_of(flow.caller)} {id_of(flow.callee)}" for flow, _ in portions}),
            "routedRate": round(self._routed.get(id_of(service), 0.0), 4),
            "traffic": total and figures_document(self._reports, total, versions),
        }

    def _silent_since(self, service: ServiceSummary, portions: Sequence[Portion]) -> float:
        """Return the last report of the first of a service's instances and callers that fell silent; or 0."""
        reports = self._reports
        reporters = reports.of_instances(service) | {portion.flow.reporter for portion in portions}
        times = [reports.last_heard([reporter]) for reporter in reporters if reports.is_missing(reporter)]
        for proxy in () if reports.is_past else self._directory.members(service):
            if proxy.key in reports.summary.reporting and reports.summary.is_silent(proxy.key):
                times.append(reports.summary.reporting[proxy.key].heard_at)
        return min(filter(None, times), default=0.0)

    def _total(self) -> tuple[Total, Json]:
        """Return the traffic of the subject, also as a document with its instances and its series."""
        subject, totals = self._subject, self._totals
        services = list(self._services.values())
        if subject.caller:
            received = self._received()
            portions = [received.get(flow) or Portion(flow) for flow in self._flows]
            callers = self._directory.named(subject.caller)
            witnesses = totals.witnesses_of_call(callers, portions) or totals.witnesses(services, ())
            total = dated(totals.of_calls(portions, witnesses), callers)
        elif subject.service:
            portions = list(self._received().values())
            witnesses = totals.witnesses(services, portions)
            total = totals.of_services(services, portions)
        else:
            portions = [Portion(flow) for flow in self._flows if flow.edge[1].protocol == "http"]
            witnesses = totals.everyone
            total = totals.of_calls(portions, witnesses)
        figures = figures_document(self._reports, total)
        if subject.service:
            figures["instances"] = shares_document(totals.instances(services))
        if subject.with_series:
            inbounds = () if subject.caller else totals.inbounds(services)
            figures["series"] = series_document(self._reports, portions, witnesses, inbounds)
        return total, figures

    def _received(self) -> dict[Flow, Portion]:
        """Return the calls to the subject in all zones. A flow that counts wholly in one of them is whole."""
        portions = [portion for key in self._services for portion in self._incoming.get(key, ())]
        portions.sort(key=lambda portion: not portion.requested)
        return {portion.flow: portion for portion in portions}

    def _proxies(self) -> Json:
        """Count the mesh's proxies with the zone proxies, and list those whose status a problem changes."""
        mesh, reports = self._directory.mesh, self._reports
        proxies = [
            proxy
            for proxy in self._directory.topology.proxies.values()
            if (not proxy.mesh or mesh in ("", proxy.mesh)) and self._subject.may_see(proxy.mesh)
        ]
        statuses = [
            self._judge.proxy_status(proxy) if self._judge.of_proxy else proxy.status for proxy in proxies
        ]
        changed = []
        for proxy, status in zip(proxies, statuses, strict=True):
            if status != proxy.status:
                heard = None if reports.is_past else reports.summary.reporting.get(proxy.key)
                since = timestamp(heard.heard_at) if heard else proxy.since or None
                identity = {"type": proxy.type, "mesh": proxy.mesh, "name": proxy.name}
                changed.append(
                    identity | {"status": status, "unknownSince": since if status == "unknown" else None}
                )
        return {
            "connectedProxies": sum(
                proxy.status not in ("offline", "unknown") and status != "unknown"
                for proxy, status in zip(proxies, statuses, strict=True)
            ),
            "unknownProxies": sum(
                "unknown" in (proxy.status, status) for proxy, status in zip(proxies, statuses, strict=True)
            ),
            "totalProxies": len(proxies),
            "proxies": changed,
        }


def _destination(flow: Flow) -> Json:
    destination = flow.edge[1]._asdict()
    del destination["protocol"]
    return destination


def _urgency(call: Json) -> tuple[int, float, float, str]:
    traffic = call["traffic"]
    return (
        WORST_FIRST.index(call["health"]),
        -(traffic["errorRate"] or 0),
        -(traffic["rate"] or 0),
        call["id"],
    )


def _ids(problems: Sequence[Diagnostic]) -> list[str]:
    return list(dict.fromkeys(map(problem_id, problems))) if problems else []


def _without_placeholders(flows: Sequence[Flow]) -> list[Flow]:
    """Leave out the idle calls to a multi-zone service that are also shown at the zones that respond."""
    placed = {(flow.reporter, flow.callee.name) for flow in flows if flow.callee.role != "multizone"}
    return [
        flow
        for flow in flows
        if flow.callee.role != "multizone"
        or flow.values.rate
        or (flow.reporter, flow.callee.name) not in placed
    ]
