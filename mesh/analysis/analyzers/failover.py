"""Find the zones to which a MeshMultiZoneService cannot fail over.

Callers prefer their own zone, so no request reveals such an error until that zone's instances are gone. Untrusted CAs,
stopped ingresses and conflicting addresses affect all services of a zone, and have analyzers of their own.
"""

import shlex
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.grants import admitting, lists_caller
from mesh.analysis.registry import Needs, analyzer
from mesh.analysis.status.population import Group, Population, backend_refs, backends_of, shape_of
from mesh.kinds.policy_structs import REQUESTS
from mesh.naming import service_id
from mesh.policy.binding import PERMISSION
from mesh.policy.elements import Callee
from mesh.policy.matching.proxy import item_of
from mesh.policy.matching.targetref import matched
from mesh.policy.values import Item, elements
from mesh.proxies.coverage import has_mtls, intended_identity
from mesh.proxies.identity import caller_name, services_of, valid_id
from mesh.proxies.ingress_addresses import advertised_addresses, members_by_zone, resolved_hosts
from mesh.proxies.selection import dataplanes_of
from mesh.reader import Reader
from mesh.records import UNREACHABLE_ZONES
from mesh.registry import ROUTE_KINDS
from mesh.resource import Resource
from mesh.wording import NAMED_MAX, some_of
from mesh.work import spend

_RUN_INGRESS = "raftmesh dp run --proxy-type ingress"

type Inbounds = list[Sequence[Item]]
"""The MeshTrafficPermissions of each inbound that serves a service in one zone."""


class _Obstacle(NamedTuple):
    reason: str
    remedy: str


class _Caller(NamedTuple):
    """A workload that may call a service.

    Attributes:
        has_identity: Whether its SPIFFE IDs come from a MeshIdentity, as opposed to `Mesh.mtls`.
        is_declared: Whether it has an outbound or route for the service. A transparent proxy may call any service.
    """

    name: str
    zone: str
    spiffe_ids: tuple[str, ...]
    has_identity: bool
    is_declared: bool


@analyzer("failover-broken", inputs=["MeshMultiZoneService"], needs=Needs.PROXIES)
def check_failover(service: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a zone that cannot serve a MeshMultiZoneService, because of a port, protocol, ingress or permission."""
    members = members_by_zone(context.view, service)
    if not members.keys() - {context.zone}:
        return
    callers = sorted(set(_callers(service, context)))
    # A zone has neither the Dataplanes nor the permissions of other zones.
    inbounds = {
        zone: _inbounds(context.view, service, members[zone]) for zone in members if context.is_global
    }
    for zone in sorted(members):
        obstacles = list(_port_obstacles(service, zone, members[zone]))
        if remote_callers := [caller for caller in callers if caller.zone != zone]:
            obstacles += _path_obstacles(context, service.mesh, zone)
            if has_mtls(context.view, service.mesh) and inbounds.get(zone):
                for caller in _denied_callers(remote_callers, zone, inbounds):
                    obstacles.append(_permission_obstacle(caller, members[zone][0], inbounds[zone]))
        if obstacles := list(dict.fromkeys(obstacles)):
            message = f"cannot fail over to zone {zone}: {some_of([reason for reason, _ in obstacles])}"
            problem = diagnostic("failover-broken", (service.kind, service.mesh, service.name, zone), message)
            yield replace(problem, remedy="; ".join(remedy for _, remedy in obstacles[:NAMED_MAX]))


def _calling_groups(context: AnalysisContext, mesh: str) -> list[Group]:
    groups = Population(context.view, mesh).groups()
    # Zone proxies only forward the calls of others.
    return [group for group in groups if group.is_caller and not group.dataplane.spec.networking.listeners]


def _routes_by_backend(context: AnalysisContext, mesh: str) -> dict[Callee, list[Item]]:
    """Return the routes that lead to each MeshMultiZoneService."""
    routes: dict[Callee, list[Item]] = {}
    for kind in sorted(ROUTE_KINDS):
        for route in map(item_of, context.view.list(kind, mesh)):
            refs = [ref for _, ref in backend_refs(route) if ref["kind"] == "MeshMultiZoneService"]
            for key in {
                backend.meta.key for ref in refs for backend in backends_of(context.view, route, ref)
            }:
                routes.setdefault(key, []).append(route)
    return routes


def _follows_route(reader: Reader, group: Group, route: Item) -> bool:
    """Return whether a route applies to a builtin gateway, or to a declared outbound of a sidecar."""
    if not group.selection(route).selected:
        return False
    for entry in elements(route, "to"):
        target = entry["targetRef"]
        if target["kind"] == "Mesh":
            is_called = group.is_forwarding or bool(group.outbounds)
        else:
            keys = (destination.meta.key for destination in backends_of(reader, route, target))
            is_called = not group.outbounds.isdisjoint([target.get("name"), *keys])
        if is_called:
            return True
    return False


def _callers(service: Resource, context: AnalysisContext) -> Iterator[_Caller]:
    groups = context.shared(_calling_groups, service.mesh)
    routes = context.shared(_routes_by_backend, service.mesh).get(service.key, [])
    spend(len(groups) * (1 + len(routes)))
    for group in groups:
        is_routed = any(_follows_route(context.view, group, route) for route in routes)
        is_declared = is_routed or service.key in group.outbounds
        if not is_declared and not group.is_transparent:
            continue
        dataplane = group.dataplane
        zone = context.zone or dataplane.zone
        identity = intended_identity(context.view, dataplane, on_global=context.is_global)
        if identity is None:
            spiffe_ids = tuple(service_id(service.mesh, name) for name in services_of(dataplane))
        else:
            spiffe_ids = (valid_id(identity, dataplane, zone),)
        yield _Caller(
            name=caller_name(dataplane),
            zone=zone,
            spiffe_ids=tuple(filter(None, spiffe_ids)),
            has_identity=identity is not None,
            is_declared=is_declared,
        )


def _port_obstacles(service: Resource, zone: str, members: Sequence[Resource]) -> Iterator[_Obstacle]:
    name = members[0].display_name
    served = {port.port: port.app_protocol for member in members for port in member.spec.ports or ()}
    # A further proxy would change the ports of the whole service, and so break its present callers.
    command = f"its `raftmesh dp run` or `dp install` in zone {zone}"
    for port in service.spec.ports:
        if port.port not in served:
            reason = f"{name} has no port {port.port} there"
            flag = f"--port {port.port}:APP_PORT/{port.app_protocol}"
            change = f"add `{flag}` to {command}, where APP_PORT is the application's port"
        elif not _is_compatible(port.app_protocol, served[port.port]):
            reason = f"port {port.port} of {name} is {served[port.port]} there instead of {port.app_protocol}"
            change = f"end `--port {port.port}` with `/{port.app_protocol}` in {command}"
        else:
            continue
        if namespace := members[0].namespace:
            change = (
                f"declare the port in zone {zone} with `kubectl edit service {name} --namespace {namespace}`"
            )
        yield _Obstacle(reason, f"correct spec.ports, or {change}")


def _is_compatible(called_as: str, served_as: str) -> bool:
    if called_as == "http":
        # Proxies use HTTP/2 between each other, which a TCP inbound would pass on to an HTTP/1.1 application.
        return served_as in REQUESTS
    # An HTTP inbound converts requests to HTTP/1.1, which cannot carry gRPC.
    return (called_as, served_as) != ("grpc", "http")


def _ingress_hosts(context: AnalysisContext, mesh: str) -> dict[str, dict[str, bool]]:
    return resolved_hosts(context.view, mesh)


def _path_obstacles(context: AnalysisContext, mesh: str, zone: str) -> Iterator[_Obstacle]:
    if not has_mtls(context.view, mesh):
        yield _Obstacle("calls between zones need mTLS", f"run `raftmesh mesh init --mesh {mesh}` on Global")
    hosts = context.shared(_ingress_hosts, mesh).get(zone)
    if not hosts:
        yield _Obstacle(
            "it has no ingress with an advertised address", f"run `{_RUN_INGRESS}` in zone {zone}"
        )
    elif not context.is_global and not any(hosts.values()):
        yield _Obstacle(
            f"its ingress name {min(hosts)} does not resolve",
            f"add the DNS record, or run `{_RUN_INGRESS} --advertise HOST:PORT` in zone {zone}",
        )
    elif zone in (UNREACHABLE_ZONES.get(context.view, mesh) or ()):
        host, port = min(advertised_addresses(context.view, mesh)[zone])
        yield _Obstacle(
            f"this zone's control plane cannot connect to its ingress at port {port} of {host}, "
            "or something else answers there",
            "open the ingress's port for this zone's proxies and replicas, or run "
            f"`{_RUN_INGRESS} --advertise HOST:PORT` in zone {zone}",
        )


def _inbounds(reader: Reader, service: Resource, members: Sequence[Resource]) -> Inbounds:
    called_ports = {port.port for port in service.spec.ports}
    inbounds: Inbounds = []
    for member in members:
        targets = {port.target for port in member.spec.ports or () if port.port in called_ports}
        servers = [server for server in dataplanes_of(reader, member) if server.zone == member.zone]
        for server in {shape_of(reader, server): server for server in servers}.values():
            permissions = matched(reader, server, PERMISSION).by_endpoint
            by_port = {endpoint.port: policies for endpoint, policies in permissions.items()}
            for inbound in server.spec.networking.inbound:
                if targets & {inbound.target_port, inbound.name}:
                    inbounds.append(by_port.get(inbound.port, ()))
    return inbounds


def _denied_callers(
    callers: Sequence[_Caller], zone: str, inbounds: dict[str, Inbounds]
) -> Iterator[_Caller]:
    """Yield the callers that rely on failing over to a zone which denies them."""
    denied = []
    admitted_zones = set()
    for caller in callers:
        if all(admitting(policies, caller.spiffe_ids) for policies in inbounds[zone]):
            admitted_zones.add(caller.zone)
        elif caller.spiffe_ids:
            denied.append(caller)
    for caller in denied:
        at_home = inbounds.get(caller.zone, [])
        is_admitted_at_home = any(admitting(policies, caller.spiffe_ids) for policies in at_home)
        if caller.is_declared:
            # A caller that its own zone denies is not meant to reach the service at all.
            if is_admitted_at_home or not at_home:
                yield caller
        # Most transparent proxies never call this service, so they only count if their whole zone is locked out.
        elif is_admitted_at_home and caller.zone not in admitted_zones:
            yield caller


def _permission_obstacle(caller: _Caller, member: Resource, inbounds: Inbounds) -> _Obstacle:
    client = f"{caller.name}@{caller.zone}"
    spiffe_id = caller.spiffe_ids[0]
    for policy in (policy for policies in inbounds for policy in policies):
        if lists_caller(policy, caller.spiffe_ids, "deny"):
            reason = f'{PERMISSION} "{policy.meta.display_name}" denies {client}'
            return _Obstacle(reason, f"exempt {spiffe_id} from its `deny`, and run `raftmesh apply`")
    reason = f"no permission allows {client}"
    if not caller.has_identity:
        return _Obstacle(reason, f"allow {spiffe_id} in a {PERMISSION}, and run `raftmesh apply` on Global")
    server = ".".join(filter(None, (member.display_name, member.namespace)))
    command = shlex.join(["raftmesh", "mesh", "allow", client, "--to", server, "--mesh", member.mesh])
    return _Obstacle(reason, f"run `{command}` on Global")
