"""From destinations to resources: the listener, clusters and assignments that an outbound needs.

Proxies with equal profiles share all of these. The resources themselves depend on their content only, so different
profiles with equal content share them, too.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from typing import Any

from msgspec.structs import replace

from mesh import naming
from mesh.kinds.observability import meshaccesslog, meshtrace
from mesh.kinds.policy_checks import UNRESOLVED_BACKEND
from mesh.kinds.proxies.pods import INSTANCE_TAG, is_of_service
from mesh.policy.metadata import with_section
from mesh.proxies.external_access import stand_in
from mesh.registry import POLICY_KINDS
from mesh.resource import DISPLAY_NAME, SERVICE_TAG
from xds.engine import Context, derivation
from xds.envoy.messages.cluster_names import tagged_cluster_name
from xds.envoy.policies import hooks
from xds.envoy.resources.backends import (
    Backends,
    Item,
    Profile,
    cluster_name,
    instance_cluster_name,
    is_traced_by_egress,
    port_configs,
    tagged_configs,
)
from xds.envoy.resources.outbound import outbound_listener, outbound_routes
from xds.model import routes
from xds.model.inputs import policy_config, policy_sets
from xds.model.inputs.addresses import kubernetes, vips
from xds.model.inputs.addresses.kubernetes import Reach
from xds.model.inputs.facts import Pairs, destination, destinations, is_http
from xds.model.inputs.policy_config import KindConfigs
from xds.model.inputs.protocols import service_protocol
from xds.model.outbound import Outbound
from xds.model.telemetry import TelemetrySource
from xds.types import LISTENER, ROUTE


@derivation
def all_destinations(ctx: Context, profile: Profile, ipv6: bool) -> tuple[Item, ...]:
    """Listeners on the virtual addresses of all destinations of the mesh."""
    keys = destinations(ctx, profile.mesh)
    return tuple(item for kind, name in keys for item in at_vips(ctx, profile, kind, name, ipv6))


@derivation
def some_destinations(
    ctx: Context, profile: Profile, wanted: tuple[tuple[str, str, int], ...], ipv6: bool
) -> tuple[Item, ...]:
    """Return the outbound resources for the virtual IPs of selected destinations.

    Args:
        wanted: (kind, stored name, port) for each destination. Port 0 selects all ports.
    """
    return tuple(
        item for kind, name, port in wanted for item in at_vips(ctx, profile, kind, name, ipv6, port)
    )


def at_vips(
    ctx: Context, profile: Profile, kind: str, name: str, ipv6: bool, only: int = 0
) -> Iterator[Item]:
    """Yield the outbound resources for a destination's virtual IPs.

    Args:
        only: The port to include, or 0 for all.
    """
    facts = destination(ctx, kind, profile.mesh, name)
    if facts is None or kubernetes.is_instance(facts):
        return
    if profile.bind and is_of_service(dict(facts.labels)):  # no host can listen on a cluster IP
        return
    for port in facts.ports:
        for position, vip in enumerate(address for address in facts.vips if ipv6 or ":" not in address):
            if only in (0, port.number):
                named = (
                    replace(profile, unified=False) if position else profile
                )  # a unified name has no address
                yield from outbound_items(ctx, named, kind, name, port.number, vip, port.number)
                if port.number != vips.PORT and vips.service_of(ctx, facts, profile.zone):
                    yield from _second_listener(ctx, profile, name, vip, vips.PORT)


def _second_listener(ctx: Context, profile: Profile, name: str, address: str, port: int) -> tuple[Item, ...]:
    """Return an additional outbound for a MeshExternalService that clients address by a `kuma.io/service` tag.

    The listener is named by its address, because the service's main listener has the unified name.
    """
    facts = destination(ctx, "MeshExternalService", profile.mesh, name)
    if facts is None:
        return ()
    return outbound_items(
        ctx, replace(profile, unified=False), facts.kind, name, facts.ports[0].number, address, port
    )


@derivation
def service_destinations(ctx: Context, profile: Profile, wanted: tuple[str, ...]) -> tuple[Item, ...]:
    """Return the outbound resources for the virtual IPs of tag-based services.

    Args:
        wanted: The service names; empty for all.
    """
    return tuple(
        item
        for service, address in vips.service_vips(ctx, profile.mesh, profile.zone)
        if not wanted or service in wanted
        for item in service_items(ctx, profile, ((SERVICE_TAG, service),), address, vips.PORT)
    )


@derivation
def cluster_ip_destinations(ctx: Context, profile: Profile, reach: Reach, ipv6: bool) -> tuple[Item, ...]:
    """Return the outbound resources for the cluster IPs of tag-based services, except where a MeshService listens."""
    known = kubernetes.tagged_cluster_ips(ctx, profile.mesh, profile.zone)
    return tuple(item for tagged in known for item in at_cluster_ip(ctx, profile, reach, ipv6, tagged))


def at_cluster_ip(
    ctx: Context, profile: Profile, reach: Reach, ipv6: bool, tagged: kubernetes.Tagged
) -> tuple[Item, ...]:
    """Return the outbound resources for one tag-based service's cluster IP.

    The result is empty if the proxy may not reach the service, or already has a MeshService listener there.
    """
    service, address, port, *_ = tagged
    if (reach.services is not None and service not in reach.services) or (":" in address and not ipv6):
        return ()
    name = ".".join(service.split("_")[:2])
    facts = destination(ctx, "MeshService", profile.mesh, name)
    is_taken = facts is not None and address in facts.vips and facts.port(port) is not None
    if is_taken and kubernetes.reaches(reach, name, port):
        return ()
    return service_items(ctx, profile, ((SERVICE_TAG, service),), address, port)


@derivation
def instance_destinations(
    ctx: Context, profile: Profile, reach: Reach, ipv6: bool, own: str
) -> tuple[Item, ...]:
    """Return the outbound resources for the pod IPs of headless Services.

    Envoy rejects a second listener on an address, so a pod in several Services gets only one per port.

    Args:
        own: The proxy's own address, which is skipped because its inbounds listen there.
    """
    by_address: dict[tuple[str, int], tuple[Item, ...]] = {}
    for name in kubernetes.mesh_service_instances(ctx, profile.mesh):
        facts = destination(ctx, "MeshService", profile.mesh, name)
        addresses = facts.vips if facts is not None else ()
        for port in facts.ports if facts is not None else ():
            numbers = kubernetes.instance_ports(ctx, profile.mesh, name, port)
            for address, number in product(addresses, numbers):
                if (address, number) not in by_address and kubernetes.reaches(reach, name, port.number):
                    is_first = (address, number) == (addresses[0], port.number)
                    named = profile if is_first else replace(profile, unified=False)
                    by_address[address, number] = outbound_items(
                        ctx, named, "MeshService", name, port.number, address, number
                    )
    for service, address, number, instance, _ in kubernetes.tagged_instances(ctx, profile.mesh):
        if (address, number) not in by_address and (reach.services is None or service in reach.services):
            tags = ((INSTANCE_TAG, instance), (SERVICE_TAG, service))
            by_address[address, number] = service_items(ctx, profile, tags, address, number)
    return tuple(
        item
        for (address, _), items in by_address.items()
        if address != own and (ipv6 or ":" not in address)
        for item in items
    )


@derivation
def outbound_items(
    ctx: Context, profile: Profile, kind: str, name: str, port_number: int, address: str, listen_port: int
) -> tuple[Item, ...]:
    """Return the listener for one port of a destination at an address, with the resources to which it refers."""
    # With redirection, all clients use the same address for a destination, so memoizing this step gains nothing.
    resolve = unplaced_outbound if profile.bind else unplaced_outbound.fn
    if (unplaced := resolve(ctx, profile, kind, name, port_number)) is None:
        return ()
    outbound, backends = unplaced
    listener = naming.outbound_listener_name(
        address, listen_port, outbound.route_config, unified=profile.unified
    )
    return (*listener_items(replace(outbound, name=listener, address=address, port=listen_port)), *backends)


@derivation
def unplaced_outbound(
    ctx: Context, profile: Profile, kind: str, name: str, port_number: int
) -> tuple[Outbound, tuple[Item, ...]] | None:
    """Return a destination port's Outbound without listener name and address, and its clusters.

    Clients that declare the destination on different local ports share this result. It is None if the port does not
    exist or has no routes.
    """
    facts = destination(ctx, kind, profile.mesh, name)
    port = facts.port(port_number) if facts is not None else None
    if facts is None or port is None:
        return None
    policies = port_configs(ctx, profile, facts, port)
    backends = Backends(ctx, profile, legacy=False)
    service = cluster_name(facts, port, profile)
    # In a container network, the application has chosen an instance. Only the backendRefs of a route choose another.
    own_cluster = instance_cluster_name(service) if profile.networks else service
    own = routes.Split(own_cluster, external=kind == "MeshExternalService")
    matched_routes, splits = routes_to(ctx, profile, policies, port.protocol, own, backends)
    if not matched_routes and splits is None:
        return None
    if _uses(own, matched_routes, splits):
        backends.add_port(facts, port, keeps_address=bool(profile.networks))
    kri = with_section(facts.envoy_kri, port.section)
    outbound = Outbound(
        name="",
        address="",
        port=0,
        protocol=port.protocol,
        service=service,
        display_service=facts.display_name,
        virtual_host=service,
        route_config=kri,
        tags=(("kuma.io/unified-name", kri),),
        bind=profile.bind,
        routes=matched_routes,
        splits=splits,
    )
    outbound = _completed(outbound, profile, policies, backends)
    if profile.proxy and is_traced_by_egress(ctx, profile, facts):
        outbound = replace(outbound, proxy=_without_trace(profile.proxy))
    return outbound, tuple(backends.items())


@derivation
def service_items(
    ctx: Context, profile: Profile, tags: Pairs, address: str, listen_port: int
) -> tuple[Item, ...]:
    """Return the listener of a declared outbound whose destination is given by tags."""
    service = dict(tags).get(SERVICE_TAG, "")
    if external := stand_in(ctx, profile.mesh, profile.zone, service):
        return _second_listener(ctx, profile, external, address, listen_port)
    policies = tagged_configs(ctx, profile, tags)
    protocol = service_protocol(ctx, profile.mesh, service)
    backends = Backends(ctx, profile, legacy=True)
    own = routes.Split(tagged_cluster_name(dict(tags)))
    matched_routes, splits = routes_to(ctx, profile, policies, protocol, own, backends)
    if not matched_routes and splits is None:
        return ()
    if _uses(own, matched_routes, splits):
        backends.add_service(tags)
    outbound = Outbound(
        name=naming.outbound_listener_name(address, listen_port),
        address=address,
        port=listen_port,
        protocol=protocol,
        service=service,
        display_service=service,
        virtual_host=service,
        route_config=naming.outbound_route_name(service),
        tags=tags,
        bind=profile.bind,
        routes=matched_routes,
        splits=splits,
    )
    return (*listener_items(_completed(outbound, profile, policies, backends)), *backends.items())


def _completed(outbound: Outbound, profile: Profile, policies: KindConfigs, backends: Backends) -> Outbound:
    """Return an outbound that has its routes, with the settings of its client, its policies and its clusters."""
    return replace(
        outbound,
        dynamic_routes=profile.capabilities.dynamic_routes,
        configs=hooks.outbound_configs(policies),
        proxy=profile.proxy,
        source=_source(profile, policies, outbound.routes),
        client_tags=backends.tags_to_send(profile),
        kafka=profile.capabilities.kafka_filter and outbound.protocol == "kafka",
        counting=profile.capabilities.counting,
        lean_stats=profile.capabilities.lean_stats,
        failover_clusters=backends.failover_clusters(outbound.routes),
        calls_role=backends.has_role,
    )


def _source(
    profile: Profile, policies: KindConfigs, http_routes: Iterable[routes.Route]
) -> TelemetrySource | None:
    """The client's identity, if the listener of a destination with these configs and routes logs or traces."""
    if profile.source is None or profile.proxy:
        return profile.source
    configs = (policies, *(route.configs for route in http_routes))
    return (
        profile.source
        if any(meshaccesslog.KIND.name in dict(kind_configs) for kind_configs in configs)
        else None
    )


def listener_items(outbound: Outbound) -> Iterator[Item]:
    """Yield an outbound's listener, and its routes if they are a separate resource."""
    yield Item(LISTENER, outbound.name, outbound_listener.query(outbound))
    if outbound.dynamic_routes and outbound.http:
        yield Item(ROUTE, outbound.name, outbound_routes.query(outbound))


def _uses(
    own: routes.Split, http_routes: Iterable[routes.Route], splits: Iterable[routes.Split] | None
) -> bool:
    """Whether any route leads to the destination itself."""
    of_routes = (split for route in http_routes for split in route.splits)
    return any(split.cluster == own.cluster for split in (of_routes if splits is None else splits))


# --- routes --------------------------------------------------------------------------------------


def routes_to(
    ctx: Context,
    profile: Profile,
    policies: KindConfigs,
    protocol: str,
    own: routes.Split,
    backends: Backends,
) -> tuple[tuple[routes.Route, ...], tuple[routes.Split, ...] | None]:
    """Return an outbound's HTTP routes, and the weighted clusters of its MeshTCPRoute (None without one).

    Args:
        own: The destination's own cluster, for traffic that no backendRef redirects.
        backends: Collects the clusters to which backendRefs refer.
    """
    http = policy_config.raw_config("MeshHTTPRoute", policies) if is_http(protocol) else None
    if http is not None:
        rules = _rules(ctx, profile, policies, http, own, backends)
        http_routes = routes.routes_of(
            rules, own, is_3_0=profile.is_3_0, rejects_unmatched="rejectsUnmatched" in http
        )
        if not http_routes and not profile.bind and not profile.proxyless:
            # Without a listener, redirected calls would take the passthrough, in plain text and without policies.
            return (routes.FAILING_ROUTE,), None
        return http_routes, None
    tcp = policy_config.raw_config("MeshTCPRoute", policies)
    refs = (tcp["conf"].get("default") or {}).get("backendRefs") if tcp is not None else None
    splits = _splits(backends, tcp["origin"], refs) if tcp is not None and refs else None
    return (routes.default_route(own),), splits


def _rules(
    ctx: Context,
    profile: Profile,
    policies: KindConfigs,
    found: Mapping[str, Any],
    own: routes.Split,
    backends: Backends,
) -> Iterator[routes.Rule]:
    for config in found["confs"]:
        for rule in config["rules"]:
            matches = rule.get("matches") or []
            default = rule.get("default") or {}
            kris = policy_config.routes_with(config, matches)
            kri = kris[0]
            filters = default.get("filters") or []
            refs = default.get("backendRefs")
            if refs or (refs is not None and profile.is_3_0):
                splits = _splits(backends, kri, refs, http=True)
            else:
                splits = (own,)
            failing = _failing_percentage(refs or (), splits, is_3_0=profile.is_3_0)
            resolved = routes.Rule(
                matches,
                filters,
                splits,
                tuple(mirrors_of(backends, kri, filters)),
                kri,
                tuple(_route_configs(ctx, profile, policies, kris)) if kri else (),
                fails=bool(failing),
                status=routes.NO_WEIGHT_STATUS if refs and not _weight(refs) else routes.NOWHERE_STATUS,
            )
            if failing and splits and not resolved.redirects:
                some = [{**match, routes.PERCENTAGE: f"{failing:.4f}"} for match in matches]
                yield routes.Rule(some, (), (), (), kri, fails=True)
            yield resolved


def _weight(refs: Iterable[Mapping[str, Any]]) -> int:
    return sum(int(ref.get("weight", 1)) for ref in refs)


def _failing_percentage(
    refs: Sequence[Mapping[str, Any]], splits: Iterable[routes.Split], *, is_3_0: bool
) -> float:
    """Return the percentage of a rule's requests that get status 500, because their backend does not exist.

    In Kuma 2.14, the other backends take over that share, unless it is that of UNRESOLVED_BACKEND.
    """
    total = _weight(refs)
    if not total:
        return 0.0
    if is_3_0:
        return 100 * (total - sum(split.weight for split in splits)) / total
    return 100 * _weight(filter(_is_placeholder, refs)) / total


def _is_placeholder(ref: Mapping[str, Any]) -> bool:
    """Return whether a backendRef is UNRESOLVED_BACKEND, which other zones name by a label."""
    name = (ref.get("labels") or {}).get(DISPLAY_NAME, ref.get("name"))
    return "port" in ref and name == UNRESOLVED_BACKEND


def _route_configs(
    ctx: Context, profile: Profile, base: KindConfigs, kris: Sequence[str]
) -> Iterator[tuple[str, str]]:
    """Yield (policy kind, JSON config) for the policies that target the MeshHTTPRoutes of one rule.

    Args:
        base: The configs for the route's destination.
    """
    for kind in POLICY_KINDS:
        if kind in hooks.ROUTE.kinds and (names := policy_sets.members_of_kind(ctx, profile.policies, kind)):
            text = policy_config.config_of_routes(
                ctx, kind, profile.mesh, names, kris, dict(base).get(kind, "")
            )
            if text:
                yield kind, text


def _splits(
    backends: Backends, kri: str, refs: Iterable[Mapping[str, Any]], *, http: bool = False
) -> tuple[routes.Split, ...]:
    """The clusters of backendRefs, without those that have weight 0 or whose destination does not exist."""
    splits = []
    for ref in refs:
        cluster = backends.add_ref(kri, ref, http=http) if ref.get("weight", 1) else ""
        if cluster:
            splits.append(routes.split_of(cluster, ref))
    return routes.merged_splits(splits)


def mirrors_of(
    backends: Backends, kri: str, filters: Iterable[Mapping[str, Any]]
) -> Iterator[tuple[str, str]]:
    """Add the clusters for a route rule's request mirrors, and yield (cluster name, percentage) for each."""
    for route_filter in filters:
        mirror = route_filter.get("requestMirror")
        cluster = (
            (backends.add_ref(kri, mirror["backendRef"]) or backends.add_outside(mirror["backendRef"]))
            if mirror
            else ""
        )
        if mirror and cluster:
            percentage = mirror.get("percentage")
            yield cluster, "" if percentage is None else str(percentage)


def _without_trace(configs: KindConfigs) -> KindConfigs:
    return tuple(pair for pair in configs if pair[0] != meshtrace.KIND.name)
