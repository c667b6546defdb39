"""Zone proxies in a mesh: Dataplanes with listeners for traffic into or out of a zone.

An ingress forwards bytes by server name to a proxy of its zone. It does not terminate TLS, so client and server
authenticate each other. An egress terminates TLS, because its destinations are outside the mesh: it checks which
client may use which external service, and opens the connection. Calls to other zones it forwards as an ingress does.
"""

import json
from collections.abc import Iterator
from itertools import groupby

from mesh import naming
from mesh.kinds.services.slots import SLOT_TAG, alpn_selector
from mesh.policy.metadata import with_section
from mesh.proxies.ingress_addresses import PROBE_SNI
from mesh.resource import SERVICE_TAG, ZONE_TAG
from mesh.work import spend
from xds.ecds.split import encode_listener
from xds.encode import LB_METADATA
from xds.engine import Context, Query, derivation
from xds.envoy.draft import ADS, Draft, Fields, encode_draft, named_extension, seconds, serialized, wrap_value
from xds.envoy.messages import cluster, hcm, outside, traffic_stats, transparency
from xds.envoy.messages.cluster_names import tagged_cluster_name
from xds.envoy.messages.load_assignment import locality_assignment
from xds.envoy.messages.sockets import downstream_socket
from xds.envoy.policies import callers, hooks
from xds.envoy.policies.loadbalancing import hashing_config
from xds.envoy.resources import assignments
from xds.envoy.resources.backends import Item, egress_items, shared_cluster_name
from xds.envoy.resources.external_service import connection_attempts
from xds.model.identity import tls
from xds.model.identity.permissions import permissions_by_sni
from xds.model.inputs import policy_config, routing
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import DataplaneFacts, ListenerFacts
from xds.model.inputs.facts import (
    HTTP2_PROTOCOLS,
    Destination,
    DestinationPort,
    Pairs,
    destination,
    destinations,
    is_http,
)
from xds.model.inputs.localities import ClientLocality
from xds.model.inputs.other_zones import local_slot_count, remote_endpoints, remote_slot_counts
from xds.model.inputs.policy_config import KindConfigs, Matched
from xds.model.telemetry import TelemetrySource
from xds.model.zone_proxy import Chain, ZoneListener
from xds.types import CLUSTER, ENDPOINT, LISTENER, Encoded, HttpDiscovery, SplitOptions

DIRECT_RESPONSE = "envoy.extensions.filters.network.direct_response.v3.Config"
# The work units for one destination's names, filter chain and items. The engine uses them to decide when to restart a
# plan.
_WORK_PER_DESTINATION = 24

type Exits = tuple[tuple[Chain, ...], tuple[Item, ...]]


@derivation
def zone_listener(ctx: Context, value: ZoneListener) -> Encoded:
    """Return a zone ingress or egress listener with a filter chain per SNI, or a placeholder, as Envoy requires one."""
    draft = hcm.listener(value.name, value.address, value.port, "INBOUND")
    draft["enable_reuse_port"] = wrap_value(value.capabilities.reuse_port)
    draft["stat_prefix"] = value.name
    hcm.add_tls_inspector(draft)
    # Envoy rejects two chains with the same SNI, which services in different zones may have. The first one wins.
    chains = (next(same) for _, same in groupby(value.chains, key=lambda chain: chain.sni))
    drafts = []
    for chain in chains:
        drafts.append(_chain(value, chain))
        drafts += [_select_subset(_chain(value, chain), *subset) for subset in chain.subsets]
    draft["filter_chains"] = drafts or [_placeholder_chain(value)]
    transparency.complete_last_hop(draft)
    transparency.detect_dead_clients(draft, value.capabilities)
    traffic_stats.count_traffic(draft, value.capabilities.counting, traffic_stats.ZONE, str(value.port))
    body = serialized(hcm.LISTENER, draft)
    # A ZoneIngress or ZoneEgress applies no policy to the connections that it only forwards.
    options = SplitOptions(
        HttpDiscovery.FILTERS,
        only_tls_chains=not value.mesh,
        denies_early=value.capabilities.denies_early,
        connection_log=value.connection_log,
    )
    return encode_listener(value.name, body, options)


def _placeholder_chain(value: ZoneListener) -> Draft:
    text = json.dumps({"proxy": value.proxy_name, "zone": value.zone}, separators=(",", ":"))
    config = {"response": {"inline_string": text}}
    return {"filters": [named_extension("envoy.filters.network.direct_response", DIRECT_RESPONSE, config)]}


def _chain(value: ZoneListener, chain: Chain) -> Draft:
    match = {"transport_protocol": "tls", "server_names": [chain.sni]}
    draft: Draft = {"filter_chain_match": match}
    if not chain.cluster:
        return draft | _placeholder_chain(value)
    if chain.security is None:
        draft["filters"] = [hcm.tcp_proxy(chain.cluster, chain.cluster)]
        hooks.INGRESS_CHAIN.apply(draft, chain, value)
        return draft
    draft |= {
        "name": chain.cluster,
        "filters": [_filter(chain)],
        "transport_socket": downstream_socket(chain.security),
    }
    hooks.EGRESS_CHAIN.apply(draft, chain, value)
    callers.note_callers(hcm.managers({"filter_chains": [draft]}), chain.rules)
    return draft


def _select_subset(draft: Draft, tag: str, value: str) -> Draft:
    """Narrow a filter chain to the callers that select a tag, and to the endpoints that have it."""
    draft["filter_chain_match"]["application_protocols"] = [alpn_selector(tag, value)]
    for proxy in hcm.tcp_proxies({"filter_chains": [draft]}):
        proxy["metadata_match"] = {"filter_metadata": {LB_METADATA: Fields({tag: value})}}
    return draft


def _filter(chain: Chain) -> Draft:
    if not is_http(chain.protocol):
        proxy = hcm.tcp_proxy(chain.cluster, chain.cluster)
        # The caller's attempts end at the egress, which accepts each connection.
        if chain.attempts > 1:
            proxy["typed_config"]["max_connect_attempts"] = wrap_value(chain.attempts)
            outside.pause_between_attempts(proxy["typed_config"])
        return proxy
    action = {"cluster": chain.cluster, "timeout": seconds(0), "auto_host_rewrite": wrap_value(True)}
    if chain.protocol in HTTP2_PROTOCOLS:
        transparency.retry_refused_streams(action)
    if chain.attempts > 1:
        outside.retry_other_addresses(action, chain.attempts)
    routes = hcm.route_config(chain.cluster, chain.cluster, [{"match": {"prefix": "/"}, "route": action}])
    manager = hcm.http_manager(chain.cluster, routes)
    if chain.protocol in HTTP2_PROTOCOLS:
        outside.match_scheme(manager["typed_config"])
    return manager


@derivation
def passed_cluster(
    ctx: Context, name: str, checked: bool, caps_rto: bool, subset_tag: str, prompt_hello: bool
) -> Encoded:
    """Return a zone proxy's EDS cluster for TLS passthrough. It needs no TLS, as the bytes are already encrypted."""
    draft = cluster.base(name, "EDS") | {"eds_cluster_config": {"eds_config": ADS}}
    if subset_tag:
        # A caller's knowledge may be outdated, for example while Global is down.
        cluster.set_subsets(draft, subset_tag)
    transparency.complete_cluster(draft, caps_rto=caps_rto)
    if prompt_hello:
        transparency.connect_with_hello(draft)
    plain = encode_draft(CLUSTER, draft)
    return cluster.with_checks(plain) if checked else plain


def passed_items(
    ctx: Context,
    name: str,
    assignment: Query,
    caps_rto: bool,
    subsets: Pairs = (),
    *,
    prompt_hello: bool = False,
) -> tuple[Item, Item]:
    """Return a cluster to which a zone proxy forwards bytes, and its assignment."""
    spend(_WORK_PER_DESTINATION)
    assigned = assignments.name_of(ctx, assignment)
    subset_tag = subsets[0][0] if subsets else ""
    query = passed_cluster.query(name, assigned != name, caps_rto, subset_tag, prompt_hello)
    return Item(CLUSTER, name, query), Item(ENDPOINT, assigned, assignment)


def local_instances(
    ctx: Context, name: str, target: Destination, port: int, zone: str
) -> tuple[Query, Pairs]:
    """Return the assignment of an ingress's cluster for a local service, and the slots that callers can select."""
    key = (target.kind, target.mesh, target.name)
    count = local_slot_count(ctx, *key, zone)
    if count <= 1:
        return assignments.assignment.query(name, *key, port, ClientLocality(zone)), ()
    subsets = tuple((SLOT_TAG, str(slot)) for slot in range(count))
    return assignments.slot_assignment.query(name, *key, port, zone), subsets


def probe_chains(ctx: Context, target: Destination, zone: str) -> list[Chain]:
    """Return the chain by which other zones verify this ingress's address, if they may fail over to a destination."""
    is_multi_zone = target.kind == "MeshMultiZoneService"
    if is_multi_zone and local_slot_count(ctx, target.kind, target.mesh, target.name, zone):
        return [Chain(PROBE_SNI, "")]
    return []


# --- from an egress to other zones ----------------------------------------------------------------


@derivation
def remote_destination_exits(
    ctx: Context, mesh: str, zone: str, unified: bool, caps_rto: bool, marks: Pairs
) -> Exits:
    """Return an egress's filter chains and clusters for the MeshServices and MeshMultiZoneServices of other zones.

    Args:
        marks: They make the names of the clusters differ from those of the proxy's other clusters.
    """
    chains: list[Chain] = []
    items: dict[str, tuple[Item, Item]] = {}
    # Hashed server names have no zone. The oldest service keeps its name, so that no zone takes it from another.
    for kind, stored in sorted(
        destinations(ctx, mesh), key=lambda kind_and_name: _created_ms(ctx, mesh, *kind_and_name)
    ):
        facts = destination(ctx, kind, mesh, stored) if kind != "MeshExternalService" else None
        if facts is None or (kind == "MeshService" and facts.zone in ("", zone)):
            continue
        for port in facts.ports:
            name = tagged_cluster_name(
                {SERVICE_TAG: shared_cluster_name(facts, port, unified=unified)}, dict(marks)
            )
            known = (tls.hashed_sni(facts, port), *tls.readable_snis(facts, port))
            subsets: Pairs = ()
            if kind == "MeshMultiZoneService":
                counts = remote_slot_counts(ctx, kind, mesh, stored, port.number, zone)
                subsets = tuple((ZONE_TAG, other) for other, count in counts if count)
            chains += [Chain(sni, name, subsets=subsets) for sni in known]
            query = remote_assignment.query(name, kind, mesh, stored, port.number, zone)
            items[name] = passed_items(ctx, name, query, caps_rto, subsets)
    return tuple(chains), tuple(item for both in items.values() for item in both)


@derivation
def _created_ms(ctx: Context, mesh: str, kind: str, name: str) -> int:
    resource = ctx.get(kind, mesh, name)
    return 0 if resource is None else resource.created_ms


@derivation
def remote_assignment(
    ctx: Context, cluster: str, kind: str, mesh: str, name: str, port: int, zone: str
) -> Encoded:
    """Return the zone ingresses through which one port of a destination in other zones is reached."""
    endpoints = remote_endpoints(ctx, kind, mesh, name, port, zone)
    routed = routing.of_destination(ctx, kind, mesh, name, port, zone)
    return locality_assignment(cluster, endpoints, ClientLocality(zone), routed)


# --- resources of a zone proxy --------------------------------------------------------------------


def zone_proxy_items(
    ctx: Context,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    proxy: KindConfigs,
    source: TelemetrySource | None,
) -> Iterator[Item]:
    """Yield the listeners, clusters and assignments for a Dataplane's ingress and egress listeners."""
    for listener in facts.listeners:
        if listener.kind == "ZoneIngress":
            chains, items = _ingress(ctx, facts, client, security, matched, listener)
        else:
            chains, items = _egress(ctx, facts, client, security, matched, listener)
        value = ZoneListener(
            name=naming.zone_proxy_listener(listener.kind, listener.section),
            address=listener.address,
            port=listener.port,
            mesh=facts.mesh,
            proxy_name=facts.name,
            zone=facts.zone or client.zone,
            capabilities=client.capabilities,
            connection_log=client.connection_log,
            chains=tuple(sorted(chains, key=lambda chain: chain.sni)),
            proxy=proxy,
            source=source,
        )
        yield Item(LISTENER, value.name, zone_listener.query(value))
        yield from items


def _ports(ctx: Context, mesh: str, *kinds: str) -> Iterator[tuple[Destination, DestinationPort, str]]:
    """(destination, port, cluster name) of all destinations of certain kinds."""
    for kind, name in destinations(ctx, mesh):
        facts = destination(ctx, kind, mesh, name) if kind in kinds else None
        if facts is not None:
            for port in facts.ports:
                yield facts, port, with_section(facts.envoy_kri, port.section)


def _ingress(
    ctx: Context,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    listener: ListenerFacts,
) -> tuple[list[Chain], list[Item]]:
    # Clients with certificates of the mesh's own CA send hashed names.
    hashed = security is not None and security.has_mesh_ca
    chains: list[Chain] = []
    items: list[Item] = []
    names = matched.of_inbound(listener.address, listener.port)
    for target, port, name in _ports(ctx, facts.mesh, "MeshService", "MeshMultiZoneService"):
        if target.kind == "MeshService" and target.zone not in ("", facts.zone):
            continue
        sni = tls.readable_sni(target, port)
        of_name = policy_config.sni_configs(ctx, facts.mesh, names, sni)
        rules = policy_config.sni_rules_by_client(ctx, facts.mesh, names, sni)
        known = (*tls.readable_snis(target, port), *([tls.hashed_sni(target, port)] if hashed else []))
        query, subsets = local_instances(ctx, name, target, port.number, facts.zone)
        if "MeshRateLimit" in dict(of_name + rules):
            subsets = ()  # each filter chain would count for itself, and so multiply the limit
        chains += [
            Chain(
                server_name, name, configs=of_name, rules=rules, service=target.display_name, subsets=subsets
            )
            for server_name in known
        ]
        chains += probe_chains(ctx, target, facts.zone)
        items += passed_items(
            ctx,
            name,
            query,
            client.capabilities.caps_rto,
            subsets,
            prompt_hello=client.capabilities.prompt_hello,
        )
    return chains, items


def _egress(
    ctx: Context,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    matched: Matched,
    listener: ListenerFacts,
) -> tuple[list[Chain], list[Item]]:
    chains: list[Chain] = []
    items: list[Item] = []
    if security is None:
        return chains, items
    names = matched.of_inbound(listener.address, listener.port)
    by_sni = permissions_by_sni(ctx, facts.mesh, dict(names).get("MeshTrafficPermission", ()), client.zone)
    for target, port, name in _ports(ctx, facts.mesh, "MeshExternalService"):
        sni = tls.readable_sni(target, port)
        to_configs = policy_config.to_configs(ctx, facts.mesh, matched.to, target.kri, port.section)
        policies = policy_config.sni_configs(ctx, facts.mesh, names, sni) + hashing_config([to_configs])
        rules = policy_config.sni_rules_by_client(ctx, facts.mesh, names, sni)
        service, permissions = target.display_name, by_sni.get(sni, by_sni[""])
        chains.append(
            Chain(
                sni=sni,
                cluster=name,
                protocol=port.protocol,
                security=security.for_all_clients(),
                configs=policies,
                permissions=permissions,
                rules=rules,
                service=service,
                attempts=connection_attempts(ctx, facts.mesh, target.name),
            )
        )
        items += egress_items(ctx, client, name, target, port, to_configs)
    # Also without `routing.zoneEgress`, or requests would fail if a client received that setting before the egress.
    if not security.has_mesh_ca:
        marks = (("listener", listener.section),)
        to_zones, their_items = remote_destination_exits(
            ctx, facts.mesh, facts.zone or client.zone, True, client.capabilities.caps_rto, marks
        )
        chains += to_zones
        items += their_items
    return chains, items
