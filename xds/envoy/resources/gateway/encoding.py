"""Build a builtin gateway's Envoy resources: listeners, route configurations and a runtime layer."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import msgspec

from mesh.proxies.capabilities import Counting
from xds.ecds.split import as_listener_variant, encode_listener
from xds.engine import Context, derivation
from xds.envoy.draft import (
    ADS,
    Draft,
    Fields,
    Typed,
    duration_ns,
    encode_draft,
    named_extension,
    seconds,
    serialized,
    wrap_value,
)
from xds.envoy.messages import hcm, routes, traffic_stats, transparency
from xds.envoy.messages.sockets import ALPN_MESH, downstream_socket, server_socket
from xds.envoy.policies import hooks, revocation
from xds.envoy.policies.faultinjection import TAGS_HEADER, tags_header
from xds.envoy.policies.permission import HTTP_RBAC
from xds.envoy.resources import zone_failover
from xds.envoy.resources.backends import GATEWAY_BUFFER_BYTES
from xds.envoy.resources.gateway.hostnames import ANY_HOST, normalize_hostname
from xds.model.gateway import GatewayHost, GatewayListener
from xds.model.inputs.facts import Pairs
from xds.model.inputs.policy_config import KindConfigs
from xds.model.outbound import FailoverClusters, Outbound
from xds.model.routes import Route, precedence
from xds.types import ROUTE, RUNTIME, Encoded, HttpDiscovery, SplitOptions

COMPRESSOR = "envoy.extensions.filters.http.compressor.v3.Compressor"
GZIP = "envoy.extensions.compression.gzip.compressor.v3.Gzip"
LOCAL_LIMIT = "envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit"
FILTER_CONFIG = "envoy.config.route.v3.FilterConfig"
RUNTIME_LAYER = "gateway.listeners"
STREAM_IDLE_S = 5
IDLE_S = 300
REQUEST_HEADERS_NS = 500_000_000
# As at a sidecar, which has Envoy's default buffers.
RETRIED_BODY_BYTES_MAX = 1 << 20
HSTS = "max-age=31536000; includeSubDomains"
MISDIRECTED_STATUS = 421
"""The response to a request for a host name that has its own certificate, so the client needs another connection."""


class Host(NamedTuple):
    """The inputs of a gateway's virtual host.

    Attributes:
        routes: Groups of routes, in descending order of precedence.
        configs: The policy configs for its destinations.
        misdirected: Whether its requests belong to another listener, and so get status 421.
        listener: The host name of its MeshGateway listener.
    """

    name: str
    routes: tuple[tuple[Route, ...], ...]
    configs: KindConfigs = ()
    misdirected: bool = False
    listener: str = ""
    failover_clusters: FailoverClusters = ()


@dataclass(frozen=True, slots=True)
class Routes:
    """The inputs of a gateway's route configuration.

    Attributes:
        tags: The gateway's tags.
        secure: Whether the routes require TLS.
        sends_tags: Whether to send the tags upstream, because a server may inject faults by client tags.
        listeners: The host names of the MeshGateway listeners, if several share a filter chain.
    """

    name: str
    hosts: tuple[Host, ...]
    tags: Pairs
    secure: bool = False
    sends_tags: bool = False
    listeners: tuple[str, ...] = ()


@derivation
def runtime_layer(ctx: Context, limits: tuple[tuple[str, int], ...]) -> Encoded:
    """Return the runtime layer that gateways request: the connection limits of listeners."""
    layer = {f"envoy.resource_limits.listener.{name}.connection_limit": limit for name, limit in limits}
    draft = {"name": RUNTIME_LAYER, "layer": Fields(layer)}
    return encode_draft(RUNTIME, draft)


@derivation
def gateway_routes(ctx: Context, value: Routes) -> Encoded:
    """Return the route configuration of a gateway."""
    draft = {
        "name": value.name,
        "virtual_hosts": [_virtual_host(value, host) for host in value.hosts],
        "request_headers_to_remove": [TAGS_HEADER],
        "ignore_port_in_host_matching": True,
        "validate_clusters": wrap_value(False),
    }
    # The filters of all host names are turned off here, and each virtual host turns its own on again. Envoy updates
    # routes and filters separately, so this also names those that no policy has added. An unknown one runs for all.
    # So a listener that is newer than its routes refuses too much, and never too little.
    draft["typed_per_filter_config"] = _switch_filters(value.listeners, {"disabled": True})
    transparency.remove_marks(draft)
    if value.sends_tags:  # Envoy applies the removal above after the headers of routes
        draft["request_headers_to_add"] = [{"header": {"key": TAGS_HEADER, "value": tags_header(value.tags)}}]
    return encode_draft(ROUTE, draft)


def _virtual_host(value: Routes, host: Host) -> Draft:
    draft: Draft = {"name": host.name, "domains": [host.name]}
    if value.secure:
        draft["require_tls"] = "ALL"
        draft["response_headers_to_add"] = [
            routes.header_option("Strict-Transport-Security", HSTS, append=False)
        ]
    if host.misdirected:
        response = {"match": {"prefix": "/"}, "direct_response": {"status": MISDIRECTED_STATUS}}
        return draft | {"routes": [response]}
    own = (listener for listener in value.listeners if normalize_hostname(listener) == host.listener)
    draft["typed_per_filter_config"] = _switch_filters(own, {"config": {}})
    pairs = [pair for group in host.routes for pair in sorted(routes.route_drafts(group), key=_position)]
    return draft | {"routes": [_route(route, route_draft, value, host) for route, route_draft in pairs]}


_PATHS = ("path", "prefix", "safe_regex")


def _position(pair: tuple[Route, Draft]) -> tuple[Any, ...]:
    """Return an Envoy route's sort key: exact paths, then the longest prefixes, then regular expressions.

    A match without a path counts as the prefix `/`. For equal paths, the route with the most conditions comes first,
    and an exact path precedes the same path as a prefix.
    """
    route, match = pair[0], pair[1]["match"]
    conditions = precedence(msgspec.json.decode(route.match), is_3_0=True)
    kind = next(name for name in _PATHS if name in match)
    text = match["safe_regex"]["regex"] if kind == "safe_regex" else match[kind]
    return _PATHS.index(kind), -len(text), *conditions, text


def _route(route: Route, draft: Draft, value: Routes, host: Host) -> Draft:
    action = draft.get("route")
    if action is None:
        return draft
    action.pop("timeout", None)
    action.pop("cluster", None)
    action["idle_timeout"] = seconds(STREAM_IDLE_S)
    action["cluster_not_found_response_code"] = "INTERNAL_SERVER_ERROR"
    header = {"header": {"key": TAGS_HEADER, "value": tags_header(value.tags)}}
    clusters = [routes.weighted_cluster(split) for split in route.splits]
    for cluster in clusters:
        cluster.setdefault("request_headers_to_add", []).append(header)
    action["weighted_clusters"] = {"clusters": clusters}
    outbound = Outbound(value.name, "", 0, "http", "", "", "", value.name, (), True, configs=host.configs)
    hooks.ROUTE.apply(draft, route, outbound)
    if "retry_policy" in action:
        # Otherwise the small buffer of the connection is the limit.
        draft["request_body_buffer_limit"] = wrap_value(RETRIED_BODY_BYTES_MAX)
    hooks.GATEWAY_ROUTE.apply(draft, (*route.configs, *host.configs))
    zone_failover.enable_filter(draft, host.failover_clusters)
    return draft


@derivation
def gateway_listener(ctx: Context, value: GatewayListener) -> Encoded:
    """Return the Envoy listener for one port of a builtin gateway."""
    draft = hcm.listener(value.name, value.address, value.port, "INBOUND")
    draft["enable_reuse_port"] = wrap_value(value.capabilities.reuse_port)
    draft["per_connection_buffer_limit_bytes"] = wrap_value(GATEWAY_BUFFER_BYTES)
    if value.protocol != "TCP":  # the inspector would stall server-first protocols
        hcm.add_tls_inspector(draft)
    draft["filter_chains"] = list(_chains(value))
    hooks.GATEWAY_LISTENER.apply(draft, value)
    # Only for an Envoy that has started with this feature: a running one would drain its HTTPS connections.
    transparency.complete_gateway(draft, strips_timeouts=Counting.LEAN in value.capabilities.counting)
    for manager in hcm.managers(draft) if value.trusted_hops else ():
        manager["xff_num_trusted_hops"] = value.trusted_hops
    if value.fails_over:
        for manager in hcm.managers(draft):
            hcm.insert_http_filter(manager, zone_failover.http_filter())
    transparency.detect_dead_clients(draft, value.capabilities)
    traffic_stats.count_traffic(draft, value.capabilities.counting, traffic_stats.OUTBOUND)
    traffic_stats.count_handshakes(draft, value.capabilities.counting, value.port)
    # With HTTPS, each host name has a chain, and adding one must not drain the others.
    http = HttpDiscovery.MANAGER if value.has_one_chain else HttpDiscovery.FILTERS
    encoded = encode_listener(value.name, serialized(hcm.LISTENER, draft), SplitOptions(http))
    alone = tuple(
        replace(host, share=host.share._replace(instances=1)) if host.share else host for host in value.hosts
    )
    if alone == value.hosts:
        return encoded
    return as_listener_variant(encoded, gateway_listener(ctx, replace(value, hosts=alone)))


def _chains(value: GatewayListener) -> Iterator[Draft]:
    certificates = dict(value.certificates)
    for hostname, splits in value.splits:
        if splits:
            proxy = hcm.tcp_proxy(value.name, splits[0].cluster, IDLE_S)
            if len(splits) > 1:
                hcm.split_tcp(proxy, [(split.cluster, split.weight) for split in splits])
            carried: Draft = _matching(value, hostname) | {"filters": [proxy]}
            if certificates.get(hostname):
                carried["transport_socket"] = server_socket(certificates[hostname], alpn=())
            yield carried
    for hostname, route_config in value.route_configs:
        hosts = (host for host in value.hosts if value.has_one_chain or host.hostname == hostname)
        filters = [added for host in hosts for added in _host_filters(host)]
        if value.security is not None and value.security.revoked:
            rules = revocation.denial(value.security.revoked)
            filters.insert(0, named_extension("raftmesh.rbac.revoked", HTTP_RBAC, {"rules": rules}))
        chain: Draft = {"filters": [_manager(value.name, route_config, filters)]}
        if value.security is not None:
            chain["filter_chain_match"] = {
                "transport_protocol": "tls",
                "application_protocols": [ALPN_MESH],
            }
            chain["transport_socket"] = downstream_socket(value.security)
        elif value.protocol == "HTTPS":
            chain |= _matching(value, hostname)
            chain["transport_socket"] = server_socket(certificates.get(hostname, ()))
        yield chain


def _host_filters(host: GatewayHost) -> list[Draft]:
    filters: list[Draft] = []
    hooks.GATEWAY_HOST.apply(filters, host)
    return [added | {"name": f"{added['name']}:{host.hostname}"} for added in filters]


def _switch_filters(hostnames: Iterable[str], setting: Draft) -> Draft:
    """Return one FilterConfig for each HTTP filter that policies can add for these host names."""
    names: list[str] = []
    hooks.GATEWAY_HOST_FILTER_NAMES.apply(names)
    return {f"{name}:{hostname}": Typed(FILTER_CONFIG, setting) for hostname in hostnames for name in names}


def _matching(value: GatewayListener, hostname: str) -> Draft:
    if value.protocol == "TCP":
        return {}
    match: Draft = {"transport_protocol": "tls"}
    if hostname != ANY_HOST:
        match["server_names"] = [hostname]
    return {"filter_chain_match": match}


def _manager(name: str, route_config: str, filters: list[Draft]) -> Draft:
    manager = hcm.http_manager(name, {})
    config = manager["typed_config"]
    del config["route_config"]
    config |= {
        "rds": {"config_source": ADS, "route_config_name": route_config},
        "common_http_protocol_options": {
            "idle_timeout": seconds(IDLE_S),
            "headers_with_underscores_action": "REJECT_REQUEST",
        },
        "merge_slashes": True,
        "normalize_path": wrap_value(True),
        "path_with_escaped_slashes_action": "UNESCAPE_AND_REDIRECT",
        "request_headers_timeout": duration_ns(REQUEST_HEADERS_NS),
        "stream_idle_timeout": seconds(STREAM_IDLE_S),
        "use_remote_address": wrap_value(True),
    }
    compression = {
        "compressor_library": named_extension("gzip", GZIP),
        "response_direction_config": {"disable_on_etag_header": True},
    }
    limit = {"stat_prefix": "rate_limit"}
    hcm.insert_http_filter(config, named_extension("envoy.filters.http.local_ratelimit", LOCAL_LIMIT, limit))
    for added in filters:
        hcm.insert_http_filter(config, added)
    hcm.insert_http_filter(config, named_extension("gzip-compress", COMPRESSOR, compression))
    return manager
