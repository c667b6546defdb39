"""Connect to the name that a client has sent in its SNI or `Host`, at the port that it has dialed.

This is Envoy's dynamic forward proxy. It resolves a name when it is first called, so it needs no list of names.
"""

from xds.envoy.draft import Draft, named_extension, wrap_value
from xds.envoy.messages import cluster, hcm, outside

_CLUSTER = "envoy.extensions.clusters.dynamic_forward_proxy.v3.ClusterConfig"
_HTTP_FILTER = "envoy.extensions.filters.http.dynamic_forward_proxy.v3.FilterConfig"
_SNI_FILTER = "envoy.extensions.filters.network.sni_dynamic_forward_proxy.v3.FilterConfig"
_SET_HTTP_STATE = "envoy.extensions.filters.http.set_filter_state.v3.Config"
_SET_NETWORK_STATE = "envoy.extensions.filters.network.set_filter_state.v3.Config"
_DIALED_PORT = {
    "object_key": "envoy.upstream.dynamic_port",
    "format_string": {"text_format_source": {"inline_string": "%DOWNSTREAM_LOCAL_PORT%"}},
}
# Envoy refuses calls to further names. It forgets a name after five minutes without a call.
_NAMES_MAX = 16_384

PLAIN_HOST = {"name": ":authority", "string_match": {"safe_regex": {"regex": r"[\w.-]+(:\d+)?"}}}
"""Matches a `Host` that is only a name and a port. A wildcard of a virtual host also matches any other text."""


def _cache(ipv6: bool) -> Draft:
    # Envoy rejects two caches that have one name and different settings, so change the name along with them.
    return {
        "name": "passthrough_dual_stack" if ipv6 else "passthrough",
        "dns_lookup_family": "ALL" if ipv6 else "V4_ONLY",
        "max_hosts": wrap_value(_NAMES_MAX),
        "dns_cache_circuit_breaker": {"max_pending_requests": wrap_value(cluster.UNLIMITED)},
        "typed_dns_resolver_config": outside.resolver(),
    }


def forwarding_cluster(name: str, *, ipv6: bool) -> Draft:
    """Return a cluster whose endpoints are the names that the filters below have resolved."""
    draft = cluster.base(name, "")
    del draft["type"]
    # The cluster has no TLS of its own, so there is no certificate to verify.
    config = {"dns_cache_config": _cache(ipv6), "allow_insecure_cluster_options": True}
    return draft | {
        "lb_policy": "CLUSTER_PROVIDED",
        "cluster_type": named_extension("envoy.clusters.dynamic_forward_proxy", _CLUSTER, config),
    }


def sni_filters(*, ipv6: bool) -> list[Draft]:
    """Return the network filters that resolve a connection's server name, for the TCP proxy that follows them."""
    # The field for the port is required, but the dialed one replaces it.
    config = {"dns_cache_config": _cache(ipv6), "port_value": 443}
    return [
        named_extension("dialed_port", _SET_NETWORK_STATE, {"on_new_connection": [_DIALED_PORT]}),
        named_extension("envoy.filters.network.sni_dynamic_forward_proxy", _SNI_FILTER, config),
    ]


def resolve_hosts(manager: Draft, *, ipv6: bool) -> None:
    """Let an HTTP connection manager resolve the `Host` of the requests that it routes to a forwarding cluster."""
    config = {"dns_cache_config": _cache(ipv6), "allow_dynamic_host_from_filter_state": True}
    hcm.insert_http_filter(
        manager, named_extension("dialed_port", _SET_HTTP_STATE, {"on_request_headers": [_DIALED_PORT]})
    )
    hcm.insert_http_filter(
        manager, named_extension("envoy.filters.http.dynamic_forward_proxy", _HTTP_FILTER, config)
    )
