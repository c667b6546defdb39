"""Outbounds and routes that lead nowhere. Most have no listener, so no Envoy counts a failure. Pure."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from mesh.analysis.diagnostic import diagnostic
from mesh.analysis.proxy_state import LEFT_OUT
from mesh.analysis.services import service_name as name_of_resource
from mesh.kinds.common import ports_of
from mesh.kinds.proxies.dataplane_networking import Outbound
from mesh.kinds.proxies.pods import is_of_headless, name_in_zone, parse_service_tag
from mesh.kinds.services.service_key import ServiceKey
from mesh.policy.matching.destination import may_be_tag, resolve_backend
from mesh.policy.matching.proxy import has_tags, item_of, proxy_in
from mesh.policy.matching.targetref import matched
from mesh.policy.metadata import Role
from mesh.policy.producers import out_of_namespace
from mesh.policy.values import target_of
from mesh.proxies.external_access import stand_in
from mesh.proxies.layout import destinations_of
from mesh.reader import Reader
from mesh.records import OUTSIDE_BACKEND
from mesh.records.outside_backends import record_name
from mesh.registry import ROUTE_KINDS
from mesh.resource import DISPLAY_NAME, GATEWAY_API_ROUTE, MESH, Resource, ResourceKey, namespace_in
from observe.diagnosis.calls.changes import Noted
from observe.diagnosis.calls.evidence import (
    Call,
    Evidence,
    ProbableCause,
    Rates,
    Suspects,
    any_of,
    named,
    of_resources,
    of_service,
    service_name,
)
from observe.diagnosis.incremental.change_log import IndexedSuspects
from observe.traffic.edges import TAGGED, Edge, Source, Target
from observe.traffic.names import Names
from raftmesh_base.json_types import JsonMapping
from xds.model.inputs.facts import destination, is_http
from xds.model.inputs.protocols import service_protocol
from xds.model.routes import CATCH_ALL

# A destination or gateway counts as in use for this long after its last call.
WANTED_S = 900.0
DRAINED_S = 120.0  # for so long, the open connections of a listener that was removed may still carry calls


def dead_ends(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each caller whose destination, or whose route's backend, does not exist."""
    seen = evidence.traffic.last_calls
    suspected = _routes_with_missing_backends(evidence)
    # An outbound that resolves matters only if a route may lead its calls astray.
    keys = evidence.topology.proxies if suspected or evidence.unresolved is None else evidence.unresolved
    called: dict[tuple[str, str], float] = defaultdict(float)
    for target, callers in seen.items() if keys else ():
        key = target.mesh, service_name(target)
        called[key] = max(called[key], *callers.values())
    declared: dict[Edge, None] = {}
    for (source, _), (dataplane, outbound) in _declared(evidence, keys).items():
        target, fault = _resolve(evidence, dataplane, outbound)
        last_seen = called.get((target.mesh, service_name(target)), 0.0)
        # The outbound of a tag has a listener in any case, so it is known whether it is used.
        is_unused = target.kind == TAGGED and evidence.traffic.now > last_seen + WANTED_S
        if not fault:
            declared[source, target] = None
        elif last_seen and not is_unused and evidence.service(target) is None:
            yield _uncounted(without_instances(evidence, target), source, target)
        elif evidence.zone or _is_missing_for_global(evidence, dataplane, outbound, target):
            subject = "Service", source.mesh, source.name, target.zone
            message = f"has an outbound at port {outbound.port} whose destination does not exist"
            problem = diagnostic(
                "unknown-destination", subject, message, fault, source.name, (name_in_zone(dataplane),)
            )
            problem = replace(problem, severity="warning") if is_unused else problem
            suspects = any_of(
                of_resources(dataplane.key),
                of_service(target.mesh, target.service.qualified_name, "left", "deleted"),
            )
            yield _uncounted(
                ProbableCause(problem, suspects, is_configured=True, covers={dataplane.key}), source, target
            )
    for source, target in _edges(entry for entry in seen.items() if evidence.service(entry[0]) is None):
        if _is_looked_up(evidence, source, target):
            yield _uncounted(without_instances(evidence, target), source, target)
    yield from _closed_gateways(evidence)
    yield from _unrouted_listeners(evidence)
    yield from _removed_outbounds(evidence)
    for source, target in dict.fromkeys(_edges(seen.items())) | declared if suspected else ():
        is_suspected = not suspected[source.mesh].isdisjoint((target.name, ""))
        if is_suspected and (cause := broken_route(evidence, source, target, of_all_requests=True)):
            yield _uncounted(cause, source, target)


def _is_missing_for_global(
    evidence: Evidence, dataplane: Resource, outbound: Outbound, target: Target
) -> bool:
    """Return whether Global can be sure that an outbound's destination or port does not exist.

    It cannot for a zone that reports no traffic, such as a Kuma zone, where a name may resolve differently.
    """
    if dataplane.zone not in evidence.traffic.zones:
        return False
    ref = outbound.backend_ref
    zones = ("", dataplane.zone) if ref is not None and ref.name else None
    return bool(target.port) or not any(
        service.mesh == target.mesh
        and target.name in (service.name, service.name.partition(".")[0], service.resource)
        for service in evidence.topology.services
        if zones is None or service.zone in zones
    )


def _edges(seen: Iterable[tuple[Target, Iterable[Source]]]) -> list[Edge]:
    return sorted((source, target) for target, callers in seen for source in callers)


def _closed_gateways(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each recently used builtin gateway that no MeshGateway selects, so that it has no listener."""
    for source, last_call in sorted(evidence.last_gateway_calls.items()):
        if evidence.traffic.now >= last_call + WANTED_S:
            continue
        dataplanes = evidence.callers(source)
        proxies = (proxy_in(evidence.view, dataplane) for dataplane in dataplanes)
        if dataplanes and all(proxy.gateway == "BUILTIN" and proxy.gateway_meta is None for proxy in proxies):
            subject = "Service", source.mesh, source.name, evidence.zone or dataplanes[0].zone
            message = "refuses all connections, because no MeshGateway selects its proxies"
            names = tuple(dataplane.display_name for dataplane in dataplanes)
            routes = (route for kind in ROUTE_KINDS for route in evidence.view.list(kind, source.mesh))
            yield ProbableCause(
                diagnostic("gateway-closed", subject, message, "", source.name, names),
                any_of(
                    of_resources(*(dataplane.key for dataplane in dataplanes)), _of_gateway(dataplanes[0])
                ),
                is_configured=True,
                is_counted=False,
                covers={route.key for route in routes if target_of(item_of(route))["kind"] == "MeshGateway"},
            )


def _unrouted_listeners(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each gateway whose TCP calls ceased when a listener lost its route, which closes its port."""
    now = evidence.traffic.now
    ceased = {
        source: (target, last_seen)
        for target, callers in evidence.traffic.last_calls.items()
        for source, last_seen in callers.items()
        if source.kind == "Gateway"
        and target.protocol == "tcp"
        and evidence.lag_s < now - last_seen < WANTED_S
    }
    for source, (target, last_seen) in ceased.items():
        dataplanes = evidence.callers(source)
        ports = _unrouted_ports(evidence, source)
        suspects = evidence.of_policies(["MeshTCPRoute"], dataplanes)
        # A listener that is still waiting for its first route has no clients.
        changes = filter(suspects, evidence.newest_changes(last_seen - DRAINED_S))
        if not ports or all(noted.change.action == "created" for noted in changes):
            continue
        subject = "Service", source.mesh, source.name, evidence.zone or dataplanes[0].zone
        message = f"refuses connections at port {min(ports)}, whose listener has no route"
        problem = diagnostic("no-route", subject, message, "", source.name)
        problem = replace(
            problem, remedy="apply a MeshTCPRoute for this listener, or remove it from the MeshGateway"
        )
        yield _uncounted(ProbableCause(problem, suspects, is_configured=True), source, target)


def _unrouted_ports(evidence: Evidence, source: Source) -> set[int]:
    """Return the ports of a gateway's TCP and TLS listeners that no MeshTCPRoute selects."""
    gateway = evidence.gateway_of(source)
    if gateway is None:
        return set()
    ports = {listener.port for listener in gateway.spec.conf.listeners if listener.protocol in ("TCP", "TLS")}
    routes = matched(evidence.view, evidence.callers(source)[0], "MeshTCPRoute")
    return ports - {port for _, port in routes.by_socket()}


def _removed_outbounds(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each outbound that a user removed while it was in use, and whose calls have since stopped."""
    now = evidence.traffic.now
    seen = evidence.traffic.last_calls
    updates = IndexedSuspects(["updated"], lambda noted: noted.change.action == "updated")
    for noted in evidence.suspected(updates, now - WANTED_S):
        change, proxy = noted.change, evidence.topology.proxies.get(noted.key)
        if proxy is None or change.type != "Dataplane":
            continue
        if change.actor.startswith("proxy ") or proxy.status == "offline":
            continue
        dataplane, source = evidence.resource(proxy), Source(proxy.mesh, proxy.caller)
        ports = {current.port for current in dataplane.spec.networking.outbound}
        for outbound in (
            former for former in noted.versions[0].spec.networking.outbound if former.port not in ports
        ):
            target, fault = _resolve(evidence, dataplane, outbound)
            name = service_name(target)
            times = (
                callers.get(source, 0.0) for called, callers in seen.items() if service_name(called) == name
            )
            last_seen = max(times, default=0.0)
            was_used = -evidence.lag_s / 2 < last_seen - noted.time_s < DRAINED_S
            if fault or not was_used or now < last_seen + evidence.lag_s or _has_restarted(evidence, noted):
                continue
            message = f"has lost its outbound to {name} at port {outbound.port}, which was in use"
            subject, instances = ("Service", source.mesh, source.name, proxy.zone), (name_in_zone(dataplane),)
            problem = diagnostic("outbound-removed", subject, message, "", source.name, instances)
            cause = ProbableCause(problem, noted.__eq__, is_configured=True)
            yield _uncounted(cause, source, target)


def _has_restarted(evidence: Evidence, noted: Noted) -> bool:
    """Return whether a proxy has restarted since a change to its Dataplane, perhaps with another application."""
    later = evidence.newest_changes(noted.time_s)
    return any(entry.key == noted.key and entry.change.action == "joined" for entry in later)


def _of_gateway(dataplane: Resource) -> Suspects:
    """Return a filter for changes to the MeshGateways that select a proxy, or used to."""
    tags = dataplane.spec.networking.gateway.tags or {}
    return lambda noted: (
        noted.key[:2] == ("MeshGateway", dataplane.mesh)
        and any(
            has_tags(selector.match or {}, tags)
            for gateway in noted.versions
            for selector in gateway.spec.selectors
        )
    )


def _uncounted(cause: ProbableCause, source: Source, target: Target) -> ProbableCause:
    cause.is_counted = False
    cause.calls[Call(source.name, source.mesh, service_name(target), target.mesh)] = Rates()
    return cause


def without_instances(evidence: Evidence, target: Target) -> ProbableCause:
    """Return the cause of a destination that has no Dataplane, or does not exist any more."""
    name, service = service_name(target), evidence.service(target)
    resource = evidence.declaration(service)
    has_left = of_service(target.mesh, target.service.qualified_name, "left", "deleted")
    is_unknown = service is None and not any(evidence.suspected(has_left))
    detail = f"there is no such service{evidence.did_you_mean(target.mesh, name)}" if is_unknown else ""
    if resource is not None and resource.kind == "MeshService":
        selector = resource.spec.selector
        labels = (
            selector.dataplane_labels.match_labels if selector.dataplane_labels else selector.dataplane_tags
        )
        detail = f"no Dataplane has {_pairs(labels)}" if labels else ""
    if service is not None and service.left_out:
        detail = LEFT_OUT
    subject = "Service", target.mesh, name, target.zone or evidence.zone
    problem = diagnostic("no-instances", subject, "is called, but has no instances", detail, name)
    return ProbableCause(problem, of_service(target.mesh, target.service.qualified_name), is_configured=True)


def _is_looked_up(evidence: Evidence, source: Source, target: Target) -> bool:
    """Return whether a caller's DNS lookups of a service's host name keep failing."""
    proxies = (evidence.topology.proxies[dataplane.key] for dataplane in evidence.callers(source))
    return any(proxy.unknown_name.startswith(f"{service_name(target)}.") for proxy in proxies)


def former_destination(
    evidence: Evidence, source: Source, address: str, failing_since: float
) -> Target | None:
    """Return the service that is gone, and whose virtual IP a caller probably still dials; None if there is none.

    The address is no longer stored, so this is the service whose calls ceased when the failures began.

    Args:
        address: The "ip:port" of the connections that were passed through, and failed.
    """
    host, _, port = address.rpartition(":")
    # The default ranges of virtual IPs are in 240.0.0.0/4, which is reserved.
    if not re.fullmatch(r"24\d(\.\d+){3}", host):
        return None
    distances = {
        target: abs(callers[source] - failing_since)
        for target, callers in evidence.traffic.last_calls.items()
        if source in callers and str(target.port) in ("0", port) and evidence.service(target) is None
    }
    return min(distances, key=distances.__getitem__, default=None)


def unknown_port(evidence: Evidence, source: Source, address: str) -> ProbableCause | None:
    """Return a cause if a caller dials the virtual IP of a service at a port without a listener; otherwise None.

    Args:
        address: The "ip:port" of the connections that were passed through, and failed.
    """
    host, _, port = address.rpartition(":")
    services = evidence.once(("by vip", source.mesh), lambda: _by_virtual_ip(evidence.view, source.mesh))
    service = services.get(host.strip("[]"))
    if service is None or not port.isdigit():
        return None
    name = name_of_resource(service)
    fault = _fault(evidence, source.mesh, {"kind": service.kind, "port": int(port)}, [service])
    subject = "Service", source.mesh, source.name, evidence.zone or service.zone
    message = f"calls {name} at port {port}, for which its proxy has no destination"
    problem = diagnostic("unknown-destination", subject, message, fault, source.name)
    if fault:
        problem = replace(problem, remedy="call one of the service's ports, or add this port to the service")
    else:
        # The port may just have been restored, and no later success can be matched with these calls.
        detail = "the service has this port, but the caller's proxy did not know it"
        remedy = "if this lasts, check that the proxy is connected, and that its reachableBackends include the port"
        problem = replace(problem, detail=detail, remedy=remedy)
    return ProbableCause(problem, of_service(source.mesh, name), is_configured=True)


def _by_virtual_ip(view: Reader, mesh: str) -> dict[str, Resource]:
    services = {}
    for kind in ("MeshService", "MeshMultiZoneService"):
        for service in view.list(kind, mesh):
            # A headless service has the addresses of its pods, which may be called at any port.
            if service.status is not None and not is_of_headless(service.labels):
                services.update({vip.ip: service for vip in service.status.vips})
    return services


def _declared(
    evidence: Evidence, keys: Iterable[ResourceKey]
) -> dict[tuple[Source, str], tuple[Resource, Outbound]]:
    """Return the outbounds of connected proxies with their Dataplanes, one per caller, zone and destination."""
    declaring: dict[tuple[Source, str], list[Resource]] = defaultdict(list)
    for key in keys:
        proxy = evidence.topology.proxies[key]
        dataplane = evidence.resource(proxy)
        if key.kind == "Dataplane" and proxy.status != "offline" and dataplane.spec.networking:
            others = declaring[Source(key.mesh, proxy.caller), proxy.zone]
            if others and others[-1].spec.networking.outbound == dataplane.spec.networking.outbound:
                others.pop()
            others.append(dataplane)
    return {
        (source, repr((zone, outbound.backend_ref or outbound.tags))): (dataplane, outbound)
        for (source, zone), dataplanes in declaring.items()
        for dataplane in dataplanes
        for outbound in dataplane.spec.networking.outbound
        if (outbound.tags or {}).get(MESH, source.mesh) == source.mesh
    }


def _resolve(evidence: Evidence, dataplane: Resource, outbound: Outbound) -> tuple[Target, str]:
    """Return an outbound's destination, and the reason why it cannot be called, which is "" if it can."""
    mesh, ref, zone = dataplane.mesh, outbound.backend_ref, evidence.zone or dataplane.zone
    if ref is None:
        name = outbound.service
        exists = evidence.services(mesh, name) or stand_in(evidence.view, mesh, zone, name)
        is_tag = evidence.view.lookup("dataplane_by_service", mesh, name)
        fault = "" if exists or is_tag else f"there is no service {name}{evidence.did_you_mean(mesh, name)}"
        return Target(TAGGED, mesh, name, zone=zone), fault
    name, services = (
        ref.name or (ref.labels or {}).get(DISPLAY_NAME, ""),
        destinations_of(evidence.view, dataplane, ref),
    )
    fault = _fault(
        evidence, mesh, {"kind": ref.kind, "name": ref.name, "labels": ref.labels, "port": ref.port}, services
    )
    if not services:
        return Target(ref.kind, mesh, name, namespace_in(ref.labels or {}), zone=zone), fault
    first = services[0]
    return Target(ref.kind, mesh, first.display_name, first.namespace, ref.port or 0, first.zone), fault


def _fault(evidence: Evidence, mesh: str, ref: JsonMapping, services: Sequence[Resource]) -> str:
    """Return why a backendRef's service or port does not exist, or "".

    Args:
        services: The resources to which the reference resolves.
    """
    kind, labels, name = ref["kind"], ref.get("labels") or {}, _name_in(ref)
    if not services:
        if kind == "MeshService" and any(not namesake.type for namesake in evidence.services(mesh, name)):
            return (
                f"there is no MeshService {name}, only a service with that kuma.io/service tag; "
                "omit the port to refer to it"
            )
        what = f"with the labels {_pairs(labels)}" if labels else name
        return f"there is no {kind} {what}{evidence.did_you_mean(mesh, name)}"
    ports = sorted({port.port for service in services for port in ports_of(service)})
    if ports and (not ref.get("port") or ref["port"] in ports):
        return ""
    others = ", ".join(map(str, ports)) or "none"
    return f"{kind} {name_of_resource(services[0])} has no port {ref.get('port')}, only {others}"


# --- routes ----------------------------------------------------------------------------------------


def route_rules(evidence: Evidence, source: Source, target: Target) -> Iterator[tuple[Resource, JsonMapping]]:
    """Yield (route, rule) for each rule in force for calls from `source` to `target`.

    The route is the resource from which the rule's backends come.
    """
    for kind in sorted(ROUTE_KINDS):
        setting = evidence.setting(kind, "", source, target)
        if setting is None or not isinstance(setting.value, list):
            continue
        if kind == "MeshHTTPRoute" and _is_tcp(evidence, target):
            continue
        # The rules of TCP routes are merged into one list of backends.
        rules = setting.value if kind == "MeshHTTPRoute" else [{"default": {"backendRefs": setting.value}}]
        routes = evidence.policies(kind, evidence.callers(source))
        for rule in (entry for entry in rules if isinstance(entry, Mapping)):
            authors = (route for route in routes if _refs(rule) in map(_refs, _rules(route)))
            yield next(authors, setting.policy), rule


def broken_route(
    evidence: Evidence, source: Source, target: Target, *, of_all_requests: bool
) -> ProbableCause | None:
    """Return a cause if a route rule for calls from `source` to `target` has no usable backend, or None.

    Args:
        of_all_requests: Whether to consider only catch-all rules. A narrower rule may never match a real request.
    """
    for route, rule in route_rules(evidence, source, target):
        is_relevant = not of_all_requests or _is_catch_all(route, rule)
        if is_relevant and (fault := _missing_backends(evidence, route, rule)):
            name = service_name(target)
            subject = "Service", target.mesh, name, target.zone or evidence.zone
            message = f"cannot be called: {named(route)} has no backend that can take its calls"
            problem = diagnostic("route-without-backend", subject, message, fault, name)
            return ProbableCause(problem, of_resources(route.key), is_configured=True, covers={route.key})
    return None


def _is_catch_all(route: Resource, rule: JsonMapping) -> bool:
    # At a gateway, a route for some host names has no bearing on the requests for others.
    is_for_all_hosts = any(not entry.get("hostnames") for entry in item_of(route).spec.get("to") or ())
    return is_for_all_hosts and (rule.get("matches") or list(CATCH_ALL)) == list(CATCH_ALL)


def routed_to(reader: Reader, mesh: str, service: str) -> set[str]:
    """Return the names of the backends to which routes send calls to a service. An empty `mesh` means all meshes."""
    routes = (
        resource for kind in ROUTE_KINDS for resource in reader.list(kind) if mesh in ("", resource.mesh)
    )
    backends: set[str] = set()
    for route in routes:
        for entry in item_of(route).spec.get("to") or ():
            if _qualified_name_in(route, entry["targetRef"]) == service:
                refs = (ref for rule in entry.get("rules") or () for ref in backends_of(rule))
                backends.update(_qualified_name_in(route, ref) for ref in refs)
    return backends


def _qualified_name_in(route: Resource, ref: JsonMapping) -> str:
    if parse_service_tag(_name_in(ref)):
        return _name_in(ref)  # the topology names such a service by its whole tag
    # A route of the system namespace names the services of machines without a namespace.
    namespace = "" if item_of(route).meta.role is Role.SYSTEM else route.namespace
    return ServiceKey.from_reference(route.mesh, ref, namespace).qualified_name


def _name_in(ref: JsonMapping) -> str:
    return str(ref.get("name") or (ref.get("labels") or {}).get(DISPLAY_NAME, ""))


def backends_of(rule: JsonMapping) -> list[JsonMapping]:
    """Return the backends of a route's rule that get a share of its calls."""
    return [ref for ref in _refs(rule) if ref.get("weight", 1)]


def _refs(rule: JsonMapping) -> list[JsonMapping]:
    return list((rule.get("default") or {}).get("backendRefs") or ())


def _rules(route: Resource) -> Iterator[JsonMapping]:
    return (rule for entry in item_of(route).spec.get("to") or () for rule in entry.get("rules") or ())


def _routes_with_missing_backends(evidence: Evidence) -> Mapping[str, set[str]]:
    """Map each mesh to the destinations that have a route rule without a usable backend. "" means any destination."""
    suspected: dict[str, set[str]] = defaultdict(set)
    for route in (resource for kind in ROUTE_KINDS for resource in evidence.view.list(kind)):
        for entry in item_of(route).spec.get("to") or ():
            if any(_missing_backends(evidence, route, rule) for rule in entry.get("rules") or ()):
                suspected[route.mesh].add(_name_in(entry["targetRef"]))
    return suspected


def _missing_backends(evidence: Evidence, route: Resource, rule: JsonMapping) -> str:
    """Return why a route rule has no usable backend, or "" if it has one, which then gets all the traffic."""
    if any(
        route_filter["type"] == "RequestRedirect"
        for route_filter in (rule.get("default") or {}).get("filters") or ()
    ):
        return ""
    if _refs(rule) and not backends_of(rule):
        return "all backends of a rule have the weight 0"
    faults = []

    def of_protocol(target: Target) -> str:
        is_unfit = route.kind == "MeshHTTPRoute" and _is_tcp(evidence, target)
        return f"the protocol of {service_name(target)} is not HTTP" if is_unfit else ""

    for ref in backends_of(rule):
        name = ref.get("name") or ""
        if GATEWAY_API_ROUTE in route.labels and OUTSIDE_BACKEND.get(evidence.view, record_name(ref)):
            return ""
        if ref["kind"] == "MeshServiceSubset" or (may_be_tag(ref) and evidence.services(route.mesh, name)):
            faults.append(of_protocol(Target(TAGGED, route.mesh, name)))
            continue
        candidates = resolve_backend(
            evidence.view, item_of(route).meta, {**ref, "sectionName": ""}, evidence.zone
        )
        services = [
            service for candidate in candidates if (service := evidence.view.get(*candidate.meta.key))
        ]
        port = ref.get("port") or 0
        targets = (
            Target(backend.kind, backend.mesh, backend.display_name, backend.namespace, port, backend.zone)
            for backend in services
        )
        labels = (service.labels for service in evidence.view.list(ref["kind"], route.mesh))
        confined = "" if services else out_of_namespace(item_of(route).meta, ref, labels)
        fault = confined and f"it may not select the {ref['kind']} {_name_in(ref)}: {confined}"
        faults.append(fault or _fault(evidence, route.mesh, ref, services) or min(map(of_protocol, targets)))
    return faults[0] if faults and all(faults) else ""


def _is_tcp(evidence: Evidence, target: Target) -> bool:
    """Whether a destination is known to take no HTTP requests."""
    service, names = evidence.service(target), Names(evidence.view, evidence.zone)
    if service is None:
        return False
    if target.kind == TAGGED:
        is_known = bool(evidence.zone and service.serving and not service.type)
        return is_known and not is_http(service_protocol(names, target.mesh, target.name))
    facts = destination(names, service.type, service.mesh, service.resource) if service.type else None
    port = facts.port(target.port) if facts is not None and target.port else None
    return port is not None and not is_http(port.protocol)


def _pairs(labels: Mapping[str, str]) -> str:
    return ", ".join(f"{name}={value}" for name, value in sorted(labels.items()))
