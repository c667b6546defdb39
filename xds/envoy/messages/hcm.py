"""Listeners and their filters: the HTTP connection manager, tcp_proxy, and related messages."""

from collections.abc import Iterator
from typing import Any

from xds.ecds.split import TAGS_METADATA
from xds.envoy.draft import (
    ADS,
    Draft,
    Fields,
    Typed,
    named_extension,
    seconds,
    socket_address,
    stat_name,
    wrap_value,
)
from xds.model.inputs.facts import Pairs

LISTENER = "envoy.config.listener.v3.Listener"
ROUTES = "envoy.config.route.v3.RouteConfiguration"
HCM = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"
HCM_FILTER = "envoy.filters.network.http_connection_manager"
TCP_PROXY = "envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy"
TCP_PROXY_FILTER = "envoy.filters.network.tcp_proxy"
KAFKA = "envoy.extensions.filters.network.kafka_broker.v3.KafkaBroker"
KAFKA_FILTER = "envoy.filters.network.kafka_broker"
ROUTER = "envoy.extensions.filters.http.router.v3.Router"
ROUTER_FILTER = "envoy.filters.http.router"
TLS_INSPECTOR = "envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector"
TLS_INSPECTOR_FILTER = "envoy.filters.listener.tls_inspector"
GRPC_STATS = "envoy.extensions.filters.http.grpc_stats.v3.FilterConfig"
GRPC_STATS_FILTER = "envoy.filters.http.grpc_stats"
LUA = "envoy.extensions.filters.http.lua.v3.Lua"
LUA_FILTER = "envoy.filters.http.lua"

# Private networks: for Envoy's header rules, clients in them are internal.
PRIVATE_NETWORKS = (("10.0.0.0", 8), ("192.168.0.0", 16), ("172.16.0.0", 12), ("127.0.0.1", 32))
LOOPBACK = (("127.0.0.1", 32),)
SILENT_CLIENT_S = 2


def listener(name: str, address: str, port: int, direction: str) -> Draft:
    """Return a listener without filter chains.

    Args:
        direction: "INBOUND" or "OUTBOUND".
    """
    return {
        "name": name,
        "address": socket_address(address, port),
        "traffic_direction": direction,
        "filter_chains": [],
    }


def set_tags(draft: Draft, tags: Pairs | dict[str, str]) -> None:
    """Add tags to the metadata, where access logs and users find them."""
    draft["metadata"] = {"filter_metadata": {TAGS_METADATA: Fields(dict(tags))}}


def networks(ranges: tuple[tuple[str, int], ...]) -> Draft:
    """Return an InternalAddressConfig for (address, prefix length) pairs."""
    return {"cidr_ranges": [{"address_prefix": ip, "prefix_len": wrap_value(bits)} for ip, bits in ranges]}


def http_manager(stat_prefix: str, route_config: Draft, *, grpc: bool = False) -> Draft:
    """Return an HTTP connection manager with inline routes."""
    filters = [named_extension(ROUTER_FILTER, ROUTER)]
    if grpc:
        filters.insert(0, named_extension(GRPC_STATS_FILTER, GRPC_STATS, {"emit_filter_state": True}))
    return named_extension(
        HCM_FILTER,
        HCM,
        {
            "stat_prefix": stat_name(stat_prefix),
            "http_filters": filters,
            "route_config": route_config,
            "internal_address_config": networks(PRIVATE_NETWORKS),
        },
    )


def system_manager(stat_prefix: str, route_config: Draft) -> Draft:
    """Return an HTTP connection manager for the proxy's own endpoints, which normalises paths before it routes them."""
    manager = http_manager(stat_prefix, route_config)
    manager["typed_config"]["normalize_path"] = wrap_value(True)
    return manager


def exact_get(path: str) -> Draft:
    """Return a route match for GET requests to exactly one path, for endpoints that are open without a certificate."""
    return {"path": path, "headers": [{"name": ":method", "string_match": {"exact": "GET"}}]}


def route_config(name: str, virtual_host: str, routes: list[Draft]) -> Draft:
    """Return a route configuration for all hosts. Clusters are not validated, because they may arrive later."""
    host = {"name": virtual_host, "domains": ["*"], "routes": routes}
    draft: Draft = {"validate_clusters": wrap_value(False), "virtual_hosts": [host]}
    return draft | {"name": name} if name else draft


def tcp_proxy(stat_prefix: str, cluster: str, idle_s: int | None = None) -> Draft:
    """Return a tcp_proxy filter that forwards bytes to one cluster."""
    fields: Draft = {"stat_prefix": stat_name(stat_prefix), "cluster": cluster}
    if idle_s is not None:
        fields["idle_timeout"] = seconds(idle_s)
    return named_extension(TCP_PROXY_FILTER, TCP_PROXY, fields)


def kafka(stat_prefix: str) -> Draft:
    """Return a filter that counts the Kafka messages of clients and brokers, and forwards them."""
    return named_extension(KAFKA_FILTER, KAFKA, {"stat_prefix": stat_name(stat_prefix)})


def lua_filter(code: str) -> Draft:
    """Return an HTTP filter that runs a script."""
    return named_extension(LUA_FILTER, LUA, {"default_source_code": {"inline_string": code}})


def split_tcp(proxy: Draft, clusters: list[tuple[str, int]]) -> None:
    """Let a TCP proxy distribute its connections over several clusters, by weight."""
    config = proxy["typed_config"]
    config.pop("cluster", None)
    shares = [{"name": name, "weight": weight} for name, weight in clusters]
    config["weighted_clusters"] = {"clusters": shares}


def add_tls_inspector(draft: Draft) -> None:
    """Add the TLS inspector, so that filter chains can match the TLS handshake. Idempotent."""
    filters = draft.setdefault("listener_filters", [])
    if not any(found["name"] == TLS_INSPECTOR_FILTER for found in filters):
        filters.append(named_extension(TLS_INSPECTOR_FILTER, TLS_INSPECTOR))


def serve_silent_clients(draft: Draft) -> None:
    """Treat a client that sends nothing before the inspectors time out as plain text, for server-first protocols.

    Such a client waits that long at each connection. A shorter time would take a busy proxy's late handshake for plain
    text, unless its ClientHello completes the TCP handshake (transparency.py).
    """
    draft["listener_filters_timeout"] = seconds(SILENT_CLIENT_S)
    draft["continue_on_listener_filters_timeout"] = True


# --- editing -------------------------------------------------------------------------------------


def filters_of(draft: Draft, name: str) -> Iterator[Draft]:
    """Yield the configurations of all network filters called `name` in a listener, to be edited."""
    for chain in draft["filter_chains"]:
        for network_filter in chain["filters"]:
            if network_filter["name"] == name:
                config: Typed = network_filter["typed_config"]
                yield config


def managers(draft: Draft) -> Iterator[Draft]:
    """Yield the HTTP connection managers of a listener."""
    return filters_of(draft, HCM_FILTER)


def tcp_proxies(draft: Draft) -> Iterator[Draft]:
    """Yield the TCP proxies of a listener."""
    return filters_of(draft, TCP_PROXY_FILTER)


def routes_of(manager: Draft) -> Iterator[Draft]:
    """Yield the routes inside an HTTP connection manager."""
    for host in manager.get("route_config", {}).get("virtual_hosts", ()):
        yield from host["routes"]


def take_routes(draft: Draft, name: str) -> Draft:
    """Switch a listener's only HTTP connection manager to RDS, and return its former inline route configuration."""
    manager = next(managers(draft))
    routes: Draft = manager.pop("route_config") | {"name": name}
    manager["rds"] = {"config_source": ADS, "route_config_name": name}
    return routes


def insert_http_filter(manager: Draft, added: Draft) -> None:
    """Add an HTTP filter before the router, which must be the last one."""
    filters: list[Any] = manager["http_filters"]
    filters.insert(len(filters) - 1, added)


def prepend_http_filter(manager: Draft, added: Draft) -> None:
    """Add an HTTP filter before all others."""
    manager["http_filters"].insert(0, added)
