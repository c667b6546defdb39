"""Outbounds: the listener for a destination's address, with its routes, and the clusters behind it.

The arguments identify the results: two proxies with equal outbounds share one listener and one cluster, which are
encoded once.
"""

from typing import NamedTuple

from mesh.proxies.capabilities import Counting
from xds.ecds.split import encode_listener
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, seconds, serialized, wrap_value
from xds.envoy.messages import cluster, hcm, lean_stats, outside, request_ids, traffic_stats, transparency
from xds.envoy.messages.routes import route_drafts
from xds.envoy.messages.sockets import offer_h2
from xds.envoy.policies import hooks
from xds.envoy.resources import remote_instances, roles, split_clusters, zone_failover
from xds.model.inputs.facts import HTTP2_PROTOCOLS, is_http
from xds.model.outbound import Backend, Outbound
from xds.types import CLUSTER, ROUTE, Encoded, SplitOptions

TCP_IDLE_S = 3600


@derivation
def backend_cluster(ctx: Context, backend: Backend) -> Encoded:
    """Return the cluster of a destination."""
    draft = cluster.eds(backend.name, backend.tls, http2=backend.http2)
    if backend.keeps_address:
        cluster.use_original_destination(draft)
    if backend.tls is not None and backend.tls.offers_h2 and backend.protocol in HTTP2_PROTOCOLS:
        offer_h2(draft["transport_socket"])
    if backend.buffer_limit_bytes:
        draft["per_connection_buffer_limit_bytes"] = wrap_value(backend.buffer_limit_bytes)
    hooks.CLUSTER.apply(draft, backend)
    split_clusters.complete_cluster(draft, backend)
    transparency.complete_cluster(draft, caps_rto=backend.caps_rto)
    if is_http(backend.protocol) and backend.has_unmeshed:
        transparency.complete_server_pool(draft, transparency.TO_APPLICATION)
        # A gRPC server closes the connection of a client that pings it often.
        transparency.detect_dead_servers(draft)
    elif is_http(backend.protocol):
        transparency.complete_proxy_pool(
            draft, _flow_control(backend), pings=not _may_be_proxyless(backend), drain_s=backend.peer_drain_s
        )
    elif backend.http2 is None:
        # A gateway may route requests to a TCP port, whose sidecar passes the connections on to the application.
        transparency.complete_server_pool(draft, transparency.AT_GATEWAY)
    prompt_hello = backend.tls is not None and backend.tls.prompt_hello
    if prompt_hello and not backend.has_unmeshed and not is_http(backend.protocol):
        transparency.connect_with_hello(draft)
    if backend.keeps_http_version:
        transparency.keep_http_version(draft)
    if backend.role:
        roles.complete_cluster(draft, backend)
    if backend.tls is not None and backend.tls.sni_by_zone:
        cluster.set_sni_by_zone(draft, backend.tls.sni_by_zone)
    remote_instances.complete_cluster(draft, backend)
    if backend.has_zone_subsets:
        cluster.set_subsets(draft, zone_failover.SUBSET_TAG)
    if backend.tls is not None and backend.has_unmeshed:
        cluster.allow_unmeshed(draft)
    plain = encode_draft(CLUSTER, draft)
    return cluster.with_checks(plain, backend.fallbacks) if backend.checked else plain


def _flow_control(backend: Backend) -> transparency.FlowControl:
    """Choose a cluster's HTTP/2 windows. A stream carries one per round trip, so other zones need larger ones."""
    if backend.buffer_limit_bytes:
        return transparency.TO_SAME_ZONE if backend.remote else transparency.AT_GATEWAY
    return transparency.TO_OTHER_ZONE if backend.remote else transparency.TO_SAME_ZONE


def _may_be_proxyless(backend: Backend) -> bool:
    """Whether an endpoint may be a gRPC server without a sidecar."""
    return backend.protocol in HTTP2_PROTOCOLS and (backend.tls is None or backend.tls.offers_h2)


class _Parts(NamedTuple):
    listener: Encoded
    routes: Encoded | None


@derivation
def outbound_listener(ctx: Context, outbound: Outbound) -> Encoded:
    """Return the listener of a destination."""
    return _parts(ctx, outbound).listener


@derivation
def outbound_routes(ctx: Context, outbound: Outbound) -> Encoded | None:
    """Return the routes of a destination, for proxies that receive them separately from the listener."""
    return _parts(ctx, outbound).routes


@derivation
def _parts(ctx: Context, outbound: Outbound) -> _Parts:
    """Build an outbound's listener and routes together, so that policies edit inline and RDS routes in the same way."""
    draft = hcm.listener(outbound.name, outbound.address, outbound.port, "OUTBOUND")
    if not outbound.bind:
        draft["bind_to_port"] = wrap_value(False)
    if outbound.tags:
        hcm.set_tags(draft, outbound.tags)
    draft["filter_chains"] = [{"filters": _filters(outbound)}]
    hooks.OUTBOUND_LISTENER.apply(draft, outbound)
    transparency.complete_outbound(draft)
    if outbound.calls_role:
        roles.complete_listener(draft)
    if Counting.LEAN in outbound.counting:
        request_ids.omit_unread(draft)
    # An Envoy before 1.38 would reject this. Proxies that count their traffic have at least that version.
    if outbound.counting is not Counting.NONE and outbound.protocol != "grpc":
        for manager in hcm.managers(draft):
            transparency.pool_upgrades_apart(manager)
    if outbound.failover_clusters:
        for manager in hcm.managers(draft):
            hcm.insert_http_filter(manager, zone_failover.http_filter())
    addressed = outbound.route_config if outbound.resource else outbound.service
    traffic_stats.count_traffic(draft, outbound.counting, traffic_stats.OUTBOUND, addressed)
    if outbound.lean_stats and not outbound.kafka:  # statistics are the Kafka filter's purpose
        lean_stats.limit_stats(draft)
    routes = None
    if outbound.dynamic_routes and outbound.http:
        taken = hcm.take_routes(draft, outbound.name)
        routes = encode_draft(ROUTE, taken)
    return _Parts(encode_listener(outbound.name, serialized(hcm.LISTENER, draft), SplitOptions()), routes)


def _filters(outbound: Outbound) -> list[Draft]:
    """The network filters; none, so that Envoy closes connections, if no destination of a TCP route exists."""
    if outbound.splits == ():
        return []
    filters = [_filter(outbound)]
    if outbound.kafka:
        filters.insert(0, hcm.kafka(outbound.service))
    return filters


def _filter(outbound: Outbound) -> Draft:
    """Return an outbound's HTTP connection manager or TCP proxy. Tag-based services get no default timeouts."""
    if not outbound.http:
        return _tcp(outbound)
    drafts = []
    for route, draft in route_drafts(outbound.routes):
        if not outbound.resource and "route" in draft:
            draft["route"]["timeout"] = seconds(0)
            del draft["route"]["idle_timeout"]
        hooks.ROUTE.apply(draft, route, outbound)
        zone_failover.enable_filter(draft, outbound.failover_clusters)
        drafts.append(draft)
    routes = hcm.route_config(outbound.route_config, outbound.virtual_host, drafts)
    manager = hcm.http_manager(outbound.service, routes, grpc=outbound.protocol == "grpc")
    manager["typed_config"] |= {
        "common_http_protocol_options": {"idle_timeout": seconds(0)},
        "normalize_path": wrap_value(True),
    }
    if outbound.resource:
        manager["typed_config"]["request_headers_timeout"] = seconds(0)
    if outbound.protocol in HTTP2_PROTOCOLS and outbound.is_external:
        outside.match_scheme(manager["typed_config"])
    return manager


def _tcp(outbound: Outbound) -> Draft:
    splits = outbound.splits or outbound.routes[0].splits
    draft = hcm.tcp_proxy(outbound.service, splits[0].cluster, TCP_IDLE_S if outbound.resource else None)
    if len(splits) > 1:
        hcm.split_tcp(draft, [(split.cluster, split.weight) for split in splits])
    return draft
