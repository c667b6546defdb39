"""MeshTimeout: connection timeouts on clusters, request and stream timeouts on routes.

Without a policy the values of the draft remain. With a policy, fields that it does not set have the defaults below.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from mesh.formats.durations import parse_ns
from xds.envoy.draft import Draft, copied, duration, duration_ns, seconds
from xds.envoy.messages import cluster, hcm
from xds.envoy.policies import callers
from xds.model.external_service import External
from xds.model.gateway import GatewayListener
from xds.model.inbound import Inbound
from xds.model.inputs.policy_config import KindConfigs, config_of
from xds.model.outbound import Backend, Outbound
from xds.model.routes import Route
from xds.model.zone_proxy import Chain

KIND = "MeshTimeout"
_SECOND_NS = 1_000_000_000
_IDLE_NS = 3600 * _SECOND_NS
_REQUEST_NS = 15 * _SECOND_NS
_STREAM_IDLE_NS = 1800 * _SECOND_NS
# Clients outside the mesh have shorter timeouts.
_GATEWAY_IDLE_NS = 300 * _SECOND_NS
_GATEWAY_HEADERS_NS = _SECOND_NS // 2
_GATEWAY_STREAM_IDLE_NS = 5 * _SECOND_NS


def edit_backend(draft: Draft, backend: Backend) -> None:
    """Set the timeouts of connections to a destination."""
    _edit_cluster(draft, config_of(KIND, backend.configs), backend.protocol)


def edit_inbound_cluster(draft: Draft, inbound: Inbound) -> None:
    """Set the timeouts of connections to the application."""
    _edit_cluster(draft, config_of(KIND, inbound.configs), inbound.facts.protocol)


def _edit_cluster(draft: Draft, config: Any, protocol: str) -> None:
    if config is not None and config.connection_timeout is not None:
        draft["connect_timeout"] = duration(config.connection_timeout)
    if protocol in ("http", "http2"):  # the streams of gRPC may last for days
        http = config.http if config is not None else None
        cluster.set_common_http(
            draft,
            idle_timeout=_ns(config, "idle_timeout", _IDLE_NS),
            max_connection_duration=_ns(http, "max_connection_duration", 0),
            max_stream_duration=_ns(http, "max_stream_duration", 0),
        )


def _ns(config: Any, name: str, default: int) -> int:
    text = getattr(config, name, None)
    return default if text is None else parse_ns(text)


def edit_inbound_listener(draft: Draft, inbound: Inbound) -> None:
    """Set the timeouts of incoming traffic."""
    _edit_inbound(draft, config_of(KIND, inbound.configs), callers.rules_of(KIND, inbound.rules))


def _edit_inbound(draft: Draft, config: Any, rules: Sequence[callers.Rule]) -> None:
    if config is not None:
        _edit_filters(draft, config)
    for manager in hcm.managers(draft):
        for host in manager["route_config"]["virtual_hosts"]:
            common = host["routes"]
            host["routes"] = [_route_of(rule, route) for rule in rules for route in common if rule.match]
            host["routes"] += common
            for route in common if config is not None else ():
                _edit_route(route, config)


def _route_of(rule: callers.Rule, route: Draft) -> Draft:
    """A route for the clients of one rule. Only request timeouts can depend on the client."""
    own = copied(route)
    own["match"]["dynamic_metadata"] = [callers.noted(KIND, rule)]
    _edit_route(own, rule.typed(KIND))
    return own


def edit_zone_chain(draft: Draft, chain: Chain) -> None:
    """Set the timeouts of traffic through an egress."""
    config = config_of(KIND, chain.configs)
    listener = {"filter_chains": [draft]}
    _edit_inbound(listener, config, callers.rules_of(KIND, chain.rules))
    if config is not None:
        for manager in hcm.managers(listener):
            manager["common_http_protocol_options"] = {"idle_timeout": seconds(0)}


def edit_gateway_listener(draft: Draft, listener: GatewayListener) -> None:
    """Set the timeouts of traffic from outside the mesh."""
    config = config_of(KIND, listener.configs)
    if config is None:
        return
    http = config.http
    idle = duration_ns(_ns(config, "idle_timeout", _GATEWAY_IDLE_NS))
    for proxy in hcm.tcp_proxies(draft):
        proxy["idle_timeout"] = idle
    for manager in hcm.managers(draft):
        manager["common_http_protocol_options"]["idle_timeout"] = idle
        headers_ns = _ns(http, "request_headers_timeout", _GATEWAY_HEADERS_NS)
        manager["request_headers_timeout"] = duration_ns(headers_ns)
        stream_ns = _ns(http, "stream_idle_timeout", _GATEWAY_STREAM_IDLE_NS)
        manager["stream_idle_timeout"] = duration_ns(stream_ns)
        if http is not None and http.request_timeout is not None:
            manager["request_timeout"] = duration(http.request_timeout)


def edit_external(draft: Draft, external: External) -> None:
    """Set the timeouts of connections to destinations outside the mesh."""
    _edit_cluster(draft, config_of(KIND, external.configs), external.protocol)


def edit_outbound_listener(draft: Draft, outbound: Outbound) -> None:
    """Set the timeouts of traffic to a destination, except those of its routes."""
    config = config_of(KIND, outbound.configs)
    if config is not None:
        _edit_filters(draft, config)


def _edit_filters(draft: Draft, config: Any) -> None:
    for proxy in hcm.tcp_proxies(draft):
        proxy["idle_timeout"] = duration_ns(_ns(config, "idle_timeout", _IDLE_NS))
    for manager in hcm.managers(draft):
        headers_ns = _ns(config.http, "request_headers_timeout", 0)
        manager["request_headers_timeout"] = duration_ns(headers_ns)


def edit_route(draft: Draft, route: Route, outbound: Outbound) -> None:
    """Set the timeouts of one route: its own config is merged over the destination's."""
    config = _effective(route.configs, outbound.configs)
    if config is not None:
        _edit_route(draft, config)


def _effective(own: KindConfigs, common: KindConfigs) -> Any:
    return config_of(KIND, own) or config_of(KIND, common)


def _edit_route(draft: Draft, config: Any) -> None:
    action = draft.get("route")
    if action is None:
        return
    action["timeout"] = duration_ns(_ns(config.http, "request_timeout", _REQUEST_NS))
    if "idle_timeout" not in action or getattr(config.http, "stream_idle_timeout", None) is not None:
        action["idle_timeout"] = duration_ns(_ns(config.http, "stream_idle_timeout", _STREAM_IDLE_NS))
