"""The plan of a sidecar: the list of its resources, with the derivation of each.

A plan refers to resources, it does not contain them. So a changed endpoint does not change the plans of a thousand
clients, only one assignment to which all of these plans refer.

Resources that proxies share are planned once per profile (a group); the others belong to the proxy's own plan.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, NamedTuple

from mesh import naming
from mesh.policy.matching.destination import resolve
from mesh.policy.metadata import Meta
from mesh.resource import WORKLOAD
from xds.engine import Context, Query, derivation
from xds.envoy.identity import tls
from xds.envoy.identity.admin_tls import admin_tls
from xds.envoy.identity.spiffe import Spiffe, spiffe_of, spiffe_security, trust_bundle, trusts
from xds.envoy.inputs import policy_config
from xds.envoy.inputs.facts import (
    Client,
    DataplaneFacts,
    InboundFacts,
    MeshFacts,
    OutboundFacts,
    Pairs,
    TransparentProxy,
    dataplane_facts,
    destination,
    mesh_facts,
)
from xds.envoy.inputs.identity_provider import Identity
from xds.envoy.inputs.names import NOTHING, Names, Reach
from xds.envoy.inputs.policy_config import KindConfigs, Matched
from xds.envoy.model.inbound import Inbound
from xds.envoy.model.telemetry import TelemetrySource
from xds.envoy.model.transparent_proxy import Passthrough
from xds.envoy.observability import admin, metrics, otel_pipes, probes, telemetry
from xds.envoy.observability.mesh_metrics import mesh_metric_items
from xds.envoy.plans.patched import patch_of, patched_group, patched_items
from xds.envoy.policies import PASSTHROUGH_KINDS, meshtls, passthrough
from xds.envoy.resources import dynamic_config, inbound, transparent_proxy
from xds.envoy.resources.backends import Item, Profile
from xds.envoy.resources.cross_mesh import MESH_TAG, cross_mesh_destinations, cross_mesh_items
from xds.envoy.resources.destinations import (
    all_destinations,
    outbound_items,
    service_destinations,
    service_items,
    some_destinations,
)
from xds.envoy.resources.direct_access import direct_items
from xds.envoy.resources.dns import dns_item
from xds.envoy.resources.gateway.plan import gateway_items
from xds.envoy.resources.zone_proxy import zone_proxy_items
from xds.types import CLUSTER, LISTENER, SECRET

PROXY_KINDS_OF_LISTENERS = frozenset({"MeshTrace"})
UNKNOWN_SERVICE = "unknown"
"""The name in logs and spans of a proxy without a service tag, for example a zone proxy."""
LOGGING_KINDS = frozenset({"MeshAccessLog", "MeshTrace"})
# Kinds whose effect on outbounds depends on the client's tags.
TAGGED_KINDS = frozenset({"MeshLoadBalancingStrategy", "MeshHealthCheck"})


class ProxyPlan(NamedTuple):
    """items: the proxy's own resources. groups: derivations of the resources that it shares."""

    items: tuple[Item, ...]
    groups: tuple[Query, ...]
    identities: tuple[Identity, ...] = ()


@derivation
def sidecar_plan(ctx: Context, mesh: str, name: str, client: Client) -> ProxyPlan | None:
    """The plan of a Dataplane's proxy; None if the Dataplane or its Mesh does not exist."""
    found = dataplane_facts(ctx, mesh, name)
    settings = mesh_facts(ctx, mesh)
    matched = policy_config.matched_policies(ctx, mesh, name, client.shadow)
    if found is None or settings is None or matched is None:
        return None
    facts = found.redirected(client.redirect)
    spiffe = spiffe_of(ctx, mesh, name, client.zone)
    if spiffe is not None:
        domains = tuple(domain for domain, _ in trusts(ctx, mesh))
        security: tls.Security | None = spiffe_security(spiffe, domains)
    else:
        security = tls.mesh_security(settings, unified=client.unified)
    proxy = policy_config.single_configs(ctx, mesh, matched.to)
    clusters = telemetry.log_clusters(_logging(ctx, mesh, matched), unified=client.unified)
    source = source_of(facts, client, clusters) if logs(matched) else None
    permissive = _permissive(ctx, facts, security, matched)
    items = [
        *_inbounds(ctx, facts, client, security, matched, proxy, source),
        *_transparent(ctx, facts, settings, client, matched, proxy, source, permissive),
        *admin_items(ctx, facts.address, facts.admin_port, client),
        *_telemetry(ctx, facts, settings, client, security, proxy, clusters),
        *_zone_proxy(ctx, facts, client, security, matched, proxy, source),
    ]
    if spiffe is not None:
        items.append(Item(SECRET, naming.TRUST_BUNDLE_SECRET, trust_bundle.query(mesh)))
    as_client = None if settings.sends_plain and spiffe is None else security
    profile = _profile(ctx, settings, facts, client, as_client, matched, proxy, source)
    if facts.gateway == "BUILTIN":
        of_listeners = policy_config.only(proxy, PROXY_KINDS_OF_LISTENERS)
        own = replace(profile, gateway=facts.tags)
        items.extend(gateway_items(ctx, facts, client, own, matched, of_listeners, source))
    restricted = settings.restricts(client)
    groups = tuple(_outbounds(ctx, facts, settings, profile, restricted=restricted))
    if patch := patch_of(proxy):
        items = list(patched_items(items, patch))
        groups = tuple(patched_group.query(group, patch) for group in groups)
    return ProxyPlan(tuple(items), groups, _identities(facts, security, spiffe))


def _identities(
    facts: DataplaneFacts, security: tls.Security | None, spiffe: Spiffe | None
) -> tuple[Identity, ...]:
    if security is None:
        return ()
    identity = Identity(
        facts.mesh,
        facts.name,
        security.identity_secret,
        "" if spiffe is not None else security.ca_secret,
        facts.services,
        facts.tags,
        provider=spiffe.name if spiffe is not None else "",
        spiffe_id=spiffe.spiffe_id if spiffe is not None else "",
    )
    return (identity,)


def _zone_proxy(
    ctx: Context,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    proxy: KindConfigs,
    source: TelemetrySource | None,
) -> Iterator[Item]:
    of_listeners = policy_config.only(proxy, PROXY_KINDS_OF_LISTENERS)
    yield from zone_proxy_items(ctx, facts, client, security, matched, of_listeners, source)


def _profile(
    ctx: Context,
    settings: MeshFacts,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    proxy: KindConfigs,
    source: TelemetrySource | None,
) -> Profile:
    return Profile(
        mesh=facts.mesh,
        zone=facts.zone or client.zone,
        matched=matched.to,
        security=security,
        bind=facts.transparent is None,
        unified=client.unified,
        dynamic_routes=client.dynamic_routes,
        proxy=policy_config.only(proxy, PROXY_KINDS_OF_LISTENERS),
        source=source,
        tags=facts.tags if any(kind in TAGGED_KINDS for kind, _ in matched.to) else (),
        zone_first=settings.locality_aware,
        is_3_0=settings.is_3_0,
        ipv6=client.ipv6,
        system_ca=client.system_ca_path,
        kafka=client.kafka_filter,
        latency=client.latency,
        tls_config=policy_config.only(_first_inbound_configs(ctx, facts, matched), ("MeshTLS",)),
        client_tags=facts.tags if policy_config.faults_exist(ctx, facts.mesh) else (),
    )


def _first_inbound_configs(ctx: Context, facts: DataplaneFacts, matched: Matched) -> KindConfigs:
    """The policy configs of the first inbound, which also determine the TLS settings of the proxy as a client."""
    if not facts.inbounds:
        return ()
    first = facts.inbounds[0]
    return policy_config.inbound_configs(ctx, facts.mesh, matched.of_inbound(first.address, first.port))


def logs(matched: Matched) -> bool:
    """Whether a policy writes logs or spans, which contain the name of the proxy."""
    return any(kind in LOGGING_KINDS for kind, _ in matched.to)


def _logging(ctx: Context, mesh: str, matched: Matched) -> Iterator[KindConfigs]:
    """All configs that can contain collectors of log records."""
    for _, policies in matched.inbound:
        yield policy_config.inbound_configs(ctx, mesh, policies)
        names = dict(policies).get("MeshAccessLog", ())
        yield policy_config.configs_by_caller(ctx, "MeshAccessLog", mesh, names)
    yield policy_config.all_to_configs(ctx, mesh, matched.to, "MeshAccessLog")


def source_of(facts: DataplaneFacts, client: Client, clusters: Pairs) -> TelemetrySource:
    """The identity of the proxy in logs and spans. clusters: of the collectors of log records."""
    workload = dict(facts.labels).get(WORKLOAD, "")
    return TelemetrySource(
        facts.service or UNKNOWN_SERVICE,
        facts.mesh,
        facts.zone,
        facts.address,
        client.socket(f"kuma-al-{facts.name}-{facts.mesh}") if client.collects_logs else "",
        naming.kri("wl", facts.mesh, workload, zone=facts.zone) if workload else "",
        clusters,
        client.unified,
    )


# --- inbound -------------------------------------------------------------------------------------


def _inbounds(
    ctx: Context,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    proxy: KindConfigs,
    source: TelemetrySource | None,
) -> Iterator[Item]:
    clusters: dict[int, str] = {}
    for found in facts.inbounds:
        value = _inbound(ctx, facts, found, client, security, matched, proxy, source)
        yield Item(LISTENER, value.listener_name, inbound.inbound_listener.query(value))
        yield Item(CLUSTER, value.cluster_name, inbound.inbound_cluster.query(value))
        clusters[found.service_port] = value.cluster_name
    of_probes = probes.probing(facts, tuple(sorted(clusters.items())), reuse_port=client.reuse_port)
    if of_probes is not None and not client.probe_proxy:
        yield Item(LISTENER, probes.NAME, probes.probe_listener.query(of_probes))


def _inbound(
    ctx: Context,
    facts: DataplaneFacts,
    found: InboundFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    proxy: KindConfigs,
    source: TelemetrySource | None,
) -> Inbound:
    policies = matched.of_inbound(found.address, found.port)
    return Inbound(
        facts=found,
        mesh=facts.mesh,
        unified=client.unified,
        transparent=facts.transparent is not None,
        reuse_port=client.reuse_port,
        security=security,
        configs=policy_config.inbound_configs(ctx, facts.mesh, policies),
        rules=policy_config.inbound_rules_by_client(ctx, facts.mesh, policies),
        proxy=policy_config.only(proxy, PROXY_KINDS_OF_LISTENERS),
        source=source,
        kafka=client.kafka_filter and found.protocol == "kafka",
    )


# --- outbound ------------------------------------------------------------------------------------


def _outbounds(
    ctx: Context, facts: DataplaneFacts, settings: MeshFacts, profile: Profile, *, restricted: bool
) -> Iterator[Query]:
    """restricted: a transparent proxy only reaches the destinations that it declares."""
    # Envoy refuses a second listener on an address: inbounds take precedence, then the first outbound.
    taken = {(found.address, found.port) for found in facts.inbounds}
    named: set[tuple[Any, ...]] = set()
    proxying = facts.transparent
    for found in facts.outbounds:
        if (found.address, found.port) in taken:
            continue
        query = _declared(ctx, facts, profile, found)
        if query is not None and profile.unified and query.derivation is outbound_items:
            # In the unified naming scheme, the name only depends on the destination, so there can only be one such
            # listener.
            place = query.args[1:4]
            if place in named or proxying is not None:
                query = _declared(ctx, facts, replace(profile, unified=False), found)
            named.add(place)
        if query is not None:
            taken.add((found.address, found.port))
            yield query
    if proxying is None:
        return
    if proxying.direct_access:
        of_mesh = policy_config.only(
            policy_config.mesh_configs(ctx, facts.mesh, profile.matched), PASSTHROUGH_KINDS
        )
        source = profile.source if of_mesh else None
        yield direct_items.query(
            facts.mesh, facts.name, proxying.direct_access, profile.security, of_mesh, source
        )
    reach = _reach(ctx, facts, settings, proxying, restricted=restricted)
    if reach == NOTHING:
        return
    if not settings.exclusive:
        yield service_destinations.query(profile, reach.services or ())
    if profile.security is not None and not profile.security.spiffe:
        yield cross_mesh_destinations.query(profile)
    if reach.resources is None:
        yield all_destinations.query(profile, proxying.ipv6)
    elif reach.resources:
        yield some_destinations.query(profile, reach.resources, proxying.ipv6)


def _reach(
    ctx: Context, facts: DataplaneFacts, settings: MeshFacts, proxying: TransparentProxy, *, restricted: bool
) -> Reach:
    """The destinations of a transparent proxy. If it only declares services known by tags, it gets no others."""
    declares = proxying.reachable is not None or bool(proxying.reachable_services)
    if restricted and not declares:
        return NOTHING
    resources = None
    if proxying.reachable is not None:
        resources = tuple(_reachable(ctx, facts, proxying))
    elif settings.on_request or proxying.reachable_services:
        resources = ()
    return Reach(proxying.reachable_services or None, resources)


def _declared(ctx: Context, facts: DataplaneFacts, profile: Profile, found: OutboundFacts) -> Query | None:
    """The derivation for a declared outbound; None if its destination does not exist."""
    if not found.kind and dict(found.tags).get(MESH_TAG, facts.mesh) != facts.mesh:
        return cross_mesh_items.query(profile, found.tags, found.address, found.port)
    if not found.kind:
        return service_items.query(profile, found.tags, found.address, found.port)
    for kind, name in _targets(ctx, facts, found.kind, found.name, found.labels):
        target = destination(ctx, kind, facts.mesh, name)
        port = target.port(found.ref_port) if target is not None else None
        if port is not None:
            return outbound_items.query(profile, kind, name, port.number, found.address, found.port)
    return None


def _targets(
    ctx: Context, facts: DataplaneFacts, kind: str, name: str, labels: tuple[tuple[str, str], ...]
) -> list[tuple[str, str]]:
    """(kind, stored name) of the resources to which a reference in a Dataplane refers. A name refers to the resource of
    the own zone; if there is none, to the oldest one of Global and other zones."""
    if name and ctx.get(kind, facts.mesh, name) is not None:
        return [(kind, name)]
    ref = {"kind": kind, "name": name} | ({"labels": dict(labels)} if labels else {})
    meta = Meta("Dataplane", facts.mesh, facts.name, dict(facts.labels))
    found = [(target.meta.kind, target.meta.name) for target in resolve(ctx, meta, ref)]
    if found or labels:
        return found
    copies = (ctx.get(*key) for key in ctx.lookup("by_display_name", kind, facts.mesh, name))
    oldest = sorted((each.created_ms, each.name) for each in copies if each is not None)
    return [(kind, stored) for _, stored in oldest[:1]]


def _reachable(
    ctx: Context, facts: DataplaneFacts, proxying: TransparentProxy
) -> Iterator[tuple[str, str, int]]:
    for kind, name, labels, port in proxying.reachable or ():
        for target_kind, target in _targets(ctx, facts, kind, name, labels):
            yield target_kind, target, port


# --- transparent proxying and admin ----------------------------------------------------------------


def _transparent(
    ctx: Context,
    facts: DataplaneFacts,
    settings: MeshFacts,
    client: Client,
    matched: Matched,
    proxy: KindConfigs,
    source: TelemetrySource | None,
    permissive: bool,
) -> Iterator[Item]:
    proxying = facts.transparent
    if proxying is None:
        return
    strict = client.strict_inbound_ports and not permissive
    ports = tuple(sorted({found.port for found in facts.inbounds})) if strict else None
    allowed = passthrough.allowed_of(proxy, settings.passthrough)
    of_mesh = policy_config.only(policy_config.mesh_configs(ctx, facts.mesh, matched.to), PASSTHROUGH_KINDS)
    for ip_version in (4, 6) if proxying.ipv6 else (4,):
        value = Passthrough(
            "outbound",
            ip_version,
            proxying.outbound_port,
            client.unified,
            client.reuse_port,
            matches=allowed.matches,
            configs=of_mesh,
            source=source if of_mesh else None,
        )
        yield from _passthrough(value, reachable=allowed.everything)
        if proxying.inbound_port:
            value = Passthrough(
                "inbound", ip_version, proxying.inbound_port, client.unified, client.reuse_port, ports
            )
            yield from _passthrough(value)
    for name, http2 in allowed.clusters():
        yield Item(CLUSTER, name, transparent_proxy.matched_cluster.query(name, http2))
    if client.strict_inbound_ports and proxying.inbound_port:
        name = naming.NO_DESTINATION_INBOUND
        yield Item(CLUSTER, name, transparent_proxy.no_destination_cluster.query())


def _permissive(ctx: Context, facts: DataplaneFacts, security: tls.Security | None, matched: Matched) -> bool:
    """Whether an inbound accepts unencrypted traffic."""
    if security is None:
        return True
    by_port = (matched.of_inbound(found.address, found.port) for found in facts.inbounds)
    return security.accepts_plain or any(
        meshtls.permissive(policy_config.inbound_configs(ctx, facts.mesh, policies), security.permissive)
        for policies in by_port
    )


def _passthrough(value: Passthrough, *, reachable: bool = True) -> Iterator[Item]:
    """The listener and, unless no destination is allowed, its cluster."""
    yield Item(LISTENER, value.name, transparent_proxy.passthrough_listener.query(value))
    if reachable:
        query = transparent_proxy.passthrough_cluster.query(value.direction, value.ip_version, value.unified)
        yield Item(CLUSTER, value.name, query)


def admin_items(ctx: Context, address: str, own_port: int, client: Client) -> Iterator[Item]:
    """The admin and readiness interfaces of a proxy at `address`; none without an admin port. own_port: the admin port
    that its resource names, or 0."""
    port = own_port or client.admin_port
    if not port:
        return
    name = naming.admin_name(unified=client.unified)
    query = admin.admin_cluster.query(client.admin_socket or client.admin_address, port, client.unified)
    yield Item(CLUSTER, name, query)
    if client.readiness_address is not None:
        ready = naming.readiness_name(unified=client.unified)
        query = admin.readiness_cluster.query(*client.readiness_address, client.unified)
        yield Item(CLUSTER, ready, query)
    if client.listens_for_admin(address, own_port):
        value = admin.Admin(
            address=address,
            admin_port=port,
            readiness=client.readiness_address is not None,
            unified=client.unified,
            reuse_port=client.reuse_port,
            tls=admin_tls(ctx),
        )
        yield Item(LISTENER, name, admin.admin_listener.query(value))


def _telemetry(
    ctx: Context,
    facts: DataplaneFacts,
    settings: MeshFacts,
    client: Client,
    security: tls.Security | None,
    proxy: KindConfigs,
    log_clusters: Pairs,
) -> Iterator[Item]:
    pipes = otel_pipes.pipes_of(ctx, facts.mesh, client)
    yield from telemetry.log_items(log_clusters, pipes, ipv6=client.ipv6)
    yield from telemetry.trace_items(proxy, pipes, ipv6=client.ipv6, unified=client.unified)
    protected = security if settings.is_3_0 else None
    measured = list(metrics.metric_items(proxy, facts, client, protected, pipes))
    yield from measured or mesh_metric_items(ctx, facts, client, security)
    names = _names(ctx, facts, settings, client, security)
    if names is not None and not client.embedded_dns:
        yield dns_item(names, client)
        names = None
    published = dynamic_config.metric_document(
        proxy, facts, client.work_dir, unified=client.unified, piped=pipes
    )
    otel = otel_pipes.otel_document(client, pipes, proxy, log_clusters)
    if published or otel or names is not None:
        labels = dynamic_config.name_labels(facts) if names is not None else ()
        socket = client.socket("kuma-mesh-metric-config")
        value = dynamic_config.Dynamic(socket, published, names, labels, client.unified, otel)
        yield Item(LISTENER, value.name, dynamic_config.dynamic_listener.query(value))


def _names(
    ctx: Context,
    facts: DataplaneFacts,
    settings: MeshFacts,
    client: Client,
    security: tls.Security | None,
) -> Names | None:
    """The host names that lead to outbounds of the proxy; None if nothing is redirected to it."""
    proxying = facts.transparent
    if proxying is None or not client.resolves_names:
        return None
    reach = _reach(ctx, facts, settings, proxying, restricted=settings.restricts(client))
    encrypts = security is not None and not security.spiffe and not settings.sends_plain
    declared = tuple(sorted({found.address for found in facts.outbounds}))
    zone = facts.zone or client.zone
    return Names(facts.mesh, zone, reach, encrypts and reach != NOTHING, declared, proxying.ipv6)
