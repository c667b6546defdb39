"""The plan of a sidecar: the list of its resources, with the derivation of each.

A plan refers to resources, it does not contain them. So a changed endpoint does not change the plans of a thousand
clients, only one assignment to which all of these plans refer.

Resources that proxies share are planned once per profile (a group); the others belong to the proxy's own plan.
"""

import dataclasses
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from mesh import naming
from mesh.features import Feature
from mesh.proxies.container_networks import CATCH_ALL_PORT, NETWORK_TAG
from mesh.resource import ENVOY_ZONE, WORKLOAD, ResourceKey, is_proxyless, namespace_in
from xds.engine import Context, Query, derivation
from xds.envoy.observability import admin, metrics, otel_pipes, probes, telemetry
from xds.envoy.observability.mesh_metrics import mesh_metric_items
from xds.envoy.plans.identities import after_revocations, identities, identity_items
from xds.envoy.plans.inbounds import floating_inbounds, gates_of, inbound_items
from xds.envoy.plans.loading import DesiredMode, loaded_of
from xds.envoy.plans.outbounds import outbound_groups, profile_of, reach_of
from xds.envoy.plans.patched import patch_of, patched_group, patched_items
from xds.envoy.plans.proxy_policies import ProxyPolicies, proxy_policies
from xds.envoy.policies import hooks, meshtls, passthrough
from xds.envoy.policies.opa import closes_tcp
from xds.envoy.resources import dynamic_config, opa
from xds.envoy.resources.backends import Item, Profile
from xds.envoy.resources.gateway.plan import gateway_items
from xds.envoy.resources.redirection import transparent_proxy
from xds.envoy.resources.redirection.dns import dns_item
from xds.envoy.resources.zone_proxy import zone_proxy_items
from xds.grpc.plan import proxyless_plan
from xds.model.identity import tls
from xds.model.identity.admin_tls import admin_tls
from xds.model.identity.provider import Identity
from xds.model.identity.spiffe import security_of, spiffe_of
from xds.model.inbound import Inbound
from xds.model.inputs import policy_config
from xds.model.inputs.addresses.kubernetes import Reach
from xds.model.inputs.addresses.names import NOTHING, Asking, Names
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import DataplaneFacts, dataplane_facts
from xds.model.inputs.facts import MeshFacts, Pairs, is_http, mesh_facts
from xds.model.inputs.policy_config import KindConfigs
from xds.model.inputs.policy_sets import PolicySet, proxy_sets
from xds.model.telemetry import TelemetrySource
from xds.model.transparent_proxy import Holding, Passthrough, Resolution
from xds.types import CLUSTER, LISTENER, SECRET


class ProxyPlan(NamedTuple):
    """The list of a proxy's Envoy resources, as queries that derive them.

    Attributes:
        items: The proxy's own resources.
        groups: The queries for the resource groups that it shares with other proxies.
        identities: The identities for which it needs certificates.
        desired_mode: Set if the proxy is configured to load its destinations on demand.
    """

    items: tuple[Item, ...]
    groups: tuple[Query, ...]
    identities: tuple[Identity, ...] = ()
    desired_mode: DesiredMode | None = None


class _Outline(NamedTuple):
    """A proxy's plan before its inbound resources are added and MeshProxyPatch is applied.

    Attributes:
        inbounds: Each inbound with its policy set.
    """

    plan: ProxyPlan
    inbounds: tuple[tuple[Inbound, PolicySet], ...]
    patch: str


@derivation
def sidecar_plan(ctx: Context, mesh: str, name: str, client: Client) -> ProxyPlan | None:
    """Return the plan of a Dataplane's proxy; None if the Dataplane or its Mesh does not exist."""
    outline = _outline(ctx, mesh, name, client)
    if outline is None:
        return None
    of_inbounds: list[Item] = []
    for inbound, policies in outline.inbounds:
        of_inbounds += inbound_items(ctx, inbound, policies, name, client, is_patched=bool(outline.patch))
    items = (*of_inbounds, *outline.plan.items)
    groups = outline.plan.groups
    if outline.patch:
        items = tuple(patched_items(items, outline.patch))
        groups = tuple(patched_group.query(group, outline.patch) for group in groups)
    return outline.plan._replace(items=items, groups=groups)


@derivation
def _outline(ctx: Context, mesh: str, name: str, client: Client) -> _Outline | None:
    """Plan everything except inbound resources and patches, so that an inbound policy change does not repeat this."""
    dataplane = dataplane_facts(ctx, mesh, name)
    settings = mesh_facts(ctx, mesh)
    sets = proxy_sets(ctx, mesh, name, client.shadow)
    if dataplane is None or settings is None or sets is None:
        return None
    if is_proxyless(dict(dataplane.labels)):
        return _Outline(ProxyPlan(*proxyless_plan(ctx, dataplane, settings, sets, client)), (), "")
    facts = (
        dataplane.with_bound_outbounds()
        if client.capabilities.binds_outbounds
        else dataplane.redirected(client.redirect)
    )
    spiffe = spiffe_of(ctx, mesh, name, client.zone)
    security = security_of(ctx, mesh, spiffe, client.capabilities)
    security = after_revocations(ctx, facts, client, security)
    policies = proxy_policies(ctx, sets, client.capabilities.unified)
    source = source_of(facts, client, policies.log_clusters)
    inbounds = tuple(
        _inbounds(facts, client, security, policies.of_inbound_listeners, source, is_3_0=settings.is_3_0)
    )
    as_client = None if settings.sends_plain and spiffe is None else security
    profile = profile_of(ctx, settings, facts, client, as_client, sets.outbound, policies, source)
    restricted, proxying = settings.restricts(client), facts.transparent
    reach = NOTHING if proxying is None else reach_of(ctx, facts, settings, proxying, restricted=restricted)
    loaded = loaded_of(ctx, facts, client, profile, reach)
    plain = _plain_ports(facts, client, security, policies)
    names = _names(facts, settings, client, security, reach)
    items = [
        *_probes(facts, client, inbounds),
        *_transparent(ctx, facts, settings, client, policies, source, plain, loaded.holding),
        *loaded.items,
        *admin_items(ctx, ResourceKey("Dataplane", mesh, name), facts.address, facts.admin_port, client),
        *_telemetry(ctx, facts, settings, client, security, policies, names, loaded.asking),
        *identity_items(mesh, client, security, spiffe),
        *opa.opa_items(mesh, policies.proxy, policies.opa, client),
    ]
    items += _listeners(ctx, facts, client, security, profile, policies, source)
    groups = tuple(
        outbound_groups(
            ctx,
            facts,
            settings,
            profile,
            policies.passthrough,
            loaded,
            restricted=restricted,
            binds=client.capabilities.binds_outbounds,
        )
    )
    plan = ProxyPlan(
        tuple(items), groups, identities(ctx, facts, client, security, spiffe), loaded.desired_mode
    )
    declared = tuple(zip(inbounds, sets.endpoints[: len(inbounds)], strict=True))
    floating = floating_inbounds(ctx, facts, profile, declared)
    return _Outline(plan, (*declared, *floating), patch_of(policies.proxy))


def _listeners(
    ctx: Context,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    profile: Profile,
    policies: ProxyPolicies,
    source: TelemetrySource,
) -> Iterator[Item]:
    """The resources of a zone proxy or a builtin gateway."""
    if not facts.listeners and facts.gateway != "BUILTIN":
        return
    matched = policy_config.matched_policies(ctx, facts.mesh, facts.name, client.shadow)
    assert matched is not None, "the Dataplane exists"
    yield from zone_proxy_items(ctx, facts, client, security, matched, profile.proxy, source)
    if facts.gateway == "BUILTIN":
        own = msgspec.structs.replace(profile, gateway=facts.tags)
        proxy = policy_config.only(policies.proxy, hooks.GATEWAY_LISTENER.single_kinds)
        yield from gateway_items(ctx, facts, client, own, matched, proxy, source)


def source_of(facts: DataplaneFacts, client: Client, clusters: Pairs) -> TelemetrySource:
    """Return the proxy's identity for access logs and spans.

    Args:
        clusters: (endpoint, cluster name) for each access log collector.
    """
    labels = dict(facts.labels)
    workload = labels.get(WORKLOAD, "")
    return TelemetrySource(
        facts.caller,
        facts.mesh,
        facts.zone,
        facts.address,
        client.socket(f"kuma-al-{facts.name}-{facts.mesh}") if client.capabilities.collects_logs else "",
        naming.kri("wl", facts.mesh, workload, zone=facts.zone, namespace=namespace_in(labels))
        if workload
        else "",
        clusters,
        client.capabilities.unified,
        client.log_dirs,
        client.capabilities.otel_log_service,
    )


def _inbounds(
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    proxy: KindConfigs,
    source: TelemetrySource,
    *,
    is_3_0: bool,
) -> Iterator[Inbound]:
    preserves_address = client.redirect is not None and client.redirect.preserves_client_address
    networks = facts.networks
    # With several addresses, a port may have several listeners, whose parts need different names.
    shares_parts = client.capabilities.shares_parts and not networks
    for inbound in facts.inbounds:
        planned = Inbound(
            facts=inbound,
            is_3_0=is_3_0,
            mesh=facts.mesh,
            transparent=facts.transparent is not None,
            capabilities=client.capabilities,
            connection_log=client.connection_log,
            shares_parts=shares_parts and inbound.address == facts.address,
            security=security,
            proxy=proxy,
            source=source,
            kafka=client.capabilities.kafka_filter and inbound.protocol == "kafka",
            # Replies from a loopback address or another host cannot be routed back to Envoy.
            original_source=preserves_address and not inbound.service_address,
            # At an HTTP port, a connection without a request does not reach the application anyway.
            answers_checks=client.capabilities.separates_probes and not is_http(inbound.protocol),
            envoy_zone=dict(facts.labels).get(ENVOY_ZONE, ""),
            gates=gates_of(facts, inbound.service) if facts.checks else (),
        )
        if facts.transparent is not None and networks:
            planned = _in_container_network(planned, facts.transparent.inbound_port)
        yield planned


def _in_container_network(inbound: Inbound, redirect_port: int) -> Inbound:
    """Adapt an inbound to a container network. The catch-all inbounds of all networks map to one listener."""
    inbound = msgspec.structs.replace(inbound, in_container_network=True)
    if inbound.facts.port != CATCH_ALL_PORT:
        return inbound
    tags = tuple(pair for pair in inbound.facts.tags if pair[0] != NETWORK_TAG)
    facts = dataclasses.replace(inbound.facts, address="0.0.0.0", advertised="", tags=tags)
    # The chain for checks needs a TLS inspector, which would also hold up the connections for all other inbounds.
    return msgspec.structs.replace(inbound, facts=facts, redirect_port=redirect_port, answers_checks=False)


def _probes(facts: DataplaneFacts, client: Client, inbounds: tuple[Inbound, ...]) -> Iterator[Item]:
    clusters = {inbound.facts.service_port: inbound.cluster_name for inbound in inbounds}
    of_probes = probes.probing(
        facts, tuple(sorted(clusters.items())), reuse_port=client.capabilities.reuse_port
    )
    if of_probes is not None and not client.probe_proxy:
        yield Item(LISTENER, probes.NAME, probes.probe_listener.query(of_probes))


# --- transparent proxying and admin ----------------------------------------------------------------


def _transparent(
    ctx: Context,
    facts: DataplaneFacts,
    settings: MeshFacts,
    client: Client,
    policies: ProxyPolicies,
    source: TelemetrySource,
    plain: _PlainPorts,
    holding: Holding | None,
) -> Iterator[Item]:
    proxying = facts.transparent
    if proxying is None:
        return
    allowed = passthrough.allowed_of(policies.proxy, settings.passes_through(client))
    resolution = Resolution()
    if any(match.kind == "Domain" for match in allowed.matches):
        resolution = Resolution(client.ipv6, Feature.RESOLVED_WILDCARDS.is_enabled(ctx))
    of_mesh = policies.passthrough
    has_catch_all = facts.networks and any(inbound.port == CATCH_ALL_PORT for inbound in facts.inbounds)
    for ip_version in (4, 6) if proxying.ipv6 else (4,):
        value = Passthrough(
            "outbound",
            ip_version,
            proxying.outbound_port,
            client.capabilities,
            matches=allowed.matches,
            resolution=resolution,
            configs=of_mesh,
            source=source if of_mesh else None,
            holding=holding,
            allows_all=allowed.everything,
        )
        yield from _passthrough(value)
        if proxying.inbound_port and not (has_catch_all and ip_version == 4):
            value = Passthrough(
                "inbound",
                ip_version,
                proxying.inbound_port,
                client.capabilities,
                *plain,
            )
            yield from _passthrough(value)
    for match, http2 in allowed.clusters():
        query = transparent_proxy.matched_cluster.query(
            match, http2, resolution, client.capabilities.caps_rto
        )
        yield Item(CLUSTER, match.cluster, query)
    if (client.capabilities.strict_inbound_ports or plain.closed) and proxying.inbound_port:
        name = naming.NO_DESTINATION_INBOUND
        yield Item(CLUSTER, name, transparent_proxy.no_destination_cluster.query())


class _PlainPorts(NamedTuple):
    """The ports that the inbound passthrough listener serves without authentication.

    Attributes:
        ports: The ports that it forwards; None for all that are not closed.
        closed: The ports whose connections it closes.
    """

    ports: tuple[int, ...] | None
    closed: tuple[int, ...] = ()


def _plain_ports(
    facts: DataplaneFacts, client: Client, security: tls.Security | None, policies: ProxyPolicies
) -> _PlainPorts:
    """Return the ports that are open to unauthenticated inbound traffic, which no inbound listener has accepted.

    An inbound that requires mTLS or authorizes requests closes its own port and its application's. With mTLS,
    undeclared ports are open only if the whole proxy is permissive, or its runner is configured to leave them open.
    An installed host is also permissive as a whole if each of its services is, because `mesh tls` selects services.
    """
    closed = {
        port
        for inbound, authenticates in zip(facts.inbounds, policies.authenticates, strict=False)
        if authenticates or (policies.opa and is_http(inbound.protocol)) or closes_tcp(policies.proxy)
        for port in (inbound.port, inbound.service_port)
    }
    if security is None or security.accepts_plain:
        return _PlainPorts(None, tuple(sorted(closed)))
    modes = zip(facts.inbounds, policies.tls, strict=False)
    strict = [
        inbound for inbound, configs in modes if not meshtls.is_permissive(configs, security.permissive)
    ]
    declared = {inbound.port for inbound in facts.inbounds}
    closed |= {port for inbound in strict for port in (inbound.port, inbound.service_port)}
    is_permissive = meshtls.is_permissive(policies.proxy_tls, security.permissive)
    if client.capabilities.is_installed:
        is_permissive |= all(
            meshtls.is_permissive(configs, security.permissive) for configs in policies.service_tls
        )
    if not client.capabilities.strict_inbound_ports or (is_permissive and len(strict) < len(facts.inbounds)):
        return _PlainPorts(None, tuple(sorted(closed)))
    return _PlainPorts(tuple(sorted(declared - closed)), tuple(sorted(declared & closed)))


def _passthrough(value: Passthrough) -> Iterator[Item]:
    """Yield a passthrough listener, and its original-destination cluster if all destinations are allowed."""
    yield Item(LISTENER, value.name, transparent_proxy.passthrough_listener.query(value))
    if value.allows_all:
        query = transparent_proxy.passthrough_cluster.query(
            value.direction, value.ip_version, value.capabilities.unified, value.capabilities.caps_rto
        )
        yield Item(CLUSTER, value.name, query)


def admin_items(
    ctx: Context, proxy: ResourceKey, address: str, own_port: int, client: Client
) -> Iterator[Item]:
    """Yield the resources that expose a proxy's admin API and readiness; none without an admin port.

    Args:
        own_port: The admin port in the proxy's resource; 0 to use the one that the proxy has reported.
    """
    port = own_port or client.admin_port
    if not port:
        return
    name = naming.admin_name(unified=client.capabilities.unified)
    query = admin.admin_cluster.query(name, client.admin_socket or client.admin_address, port)
    yield Item(CLUSTER, name, query)
    if client.readiness_address is not None:
        ready = naming.readiness_name(unified=client.capabilities.unified)
        yield Item(CLUSTER, ready, admin.admin_cluster.query(ready, *client.readiness_address))
    if bound := client.admin_listener(address, own_port):
        value = admin.Admin(
            address=bound[0],
            admin_port=bound[1],
            readiness=client.readiness_address is not None,
            unified=client.capabilities.unified,
            reuse_port=client.capabilities.reuse_port,
            tls=admin_tls(ctx, proxy),
        )
        yield Item(LISTENER, name, admin.admin_listener.query(value))
        if value.tls is not None:
            yield Item(SECRET, admin.ADMIN_SECRET, admin.admin_secret.query(value.tls))


def _telemetry(
    ctx: Context,
    facts: DataplaneFacts,
    settings: MeshFacts,
    client: Client,
    security: tls.Security | None,
    policies: ProxyPolicies,
    names: Names | None,
    asking: Asking | None,
) -> Iterator[Item]:
    proxy, log_clusters = policies.proxy, policies.log_clusters
    pipes = otel_pipes.pipes_of(ctx, facts.mesh, client)
    yield from telemetry.log_items(log_clusters, pipes, ipv6=client.ipv6)
    yield from telemetry.trace_items(proxy, pipes, ipv6=client.ipv6, unified=client.capabilities.unified)
    measured = list(metrics.metric_items(proxy, facts, client, security, pipes, is_3_0=settings.is_3_0))
    yield from measured or mesh_metric_items(ctx, facts, client, security)
    if names is not None and not client.capabilities.embedded_dns:
        yield dns_item(names, client)
        names = None
    published = dynamic_config.metric_document(
        proxy,
        facts,
        client.work_dir,
        unified=client.capabilities.unified,
        piped=pipes,
        counts_traffic=bool(client.capabilities.counting),
    )
    otel = otel_pipes.otel_document(client, pipes, proxy, log_clusters)
    has_agent = opa.has_agent(proxy, client)
    has_identity = security is not None if client.capabilities.checks_identity else None
    if published or otel or has_agent or names is not None or has_identity is not None:
        value = dynamic_config.Dynamic(
            socket=client.socket("kuma-mesh-metric-config"),
            metrics=published,
            names=names,
            labels=dynamic_config.name_labels(facts) if names is not None else (),
            unified=client.capabilities.unified,
            otel=otel,
            asking=asking,
            opa=has_agent,
            lists_stopped=client.capabilities.is_installed,
            has_identity=has_identity,
        )
        yield Item(LISTENER, value.name, dynamic_config.dynamic_listener.query(value))


def _names(
    facts: DataplaneFacts,
    settings: MeshFacts,
    client: Client,
    security: tls.Security | None,
    reach: Reach,
) -> Names | None:
    """Return the inputs of a proxy's DNS table; None without transparent proxying or DNS resolution."""
    proxying = facts.transparent
    if proxying is None or not client.resolves_names:
        return None
    encrypts = security is not None and not settings.sends_plain
    declared = tuple(sorted({found.address for found in facts.outbounds}))
    zone = facts.zone or client.zone
    return Names(
        facts.mesh, zone, reach, encrypts and reach != NOTHING, declared, proxying.ipv6, facts.is_pod
    )
