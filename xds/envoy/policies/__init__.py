"""The effects of policies on drafts: one module per kind, applied in the order of the kinds.

A module has functions with the names below for the drafts that its kind configures. The derivation of a resource
calls the functions of this module, which call those of the kinds in order:

    edit_backend(draft, backend)              cluster of a destination
    edit_inbound_cluster(draft, inbound)      cluster of the application
    edit_inbound_listener(draft, inbound)     listener of an inbound
    edit_outbound_listener(draft, outbound)   listener of a destination
    edit_route(draft, route, outbound)        one route of an outbound listener
    edit_passthrough(draft, passthrough)      listener of redirected traffic

Each reads its config from the value from which the draft is made, so that the configs are part of the identity of the
resource.
"""

from __future__ import annotations

from xds.envoy.draft import Draft
from xds.envoy.messages import hcm
from xds.envoy.policies import (
    accesslog,
    callers,
    circuitbreaker,
    faultinjection,
    healthcheck,
    loadbalancing,
    meshtls,
    passthrough,
    permission,
    ratelimit,
    retry,
    timeout,
    trace,
)
from xds.model.external_service import External
from xds.model.gateway import GatewayListener
from xds.model.inbound import Inbound
from xds.model.inputs.policy_config import KindConfigs
from xds.model.outbound import Backend, Outbound
from xds.model.routes import Route
from xds.model.transparent_proxy import Passthrough
from xds.model.zone_proxy import Chain, ZoneListener

BACKEND_KINDS = frozenset(
    {"MeshLoadBalancingStrategy", "MeshTimeout", "MeshHealthCheck", "MeshCircuitBreaker"}
)
"""Kinds whose `to` configures clusters."""

INBOUND_CLUSTER_KINDS = frozenset({"MeshTimeout", "MeshCircuitBreaker"})
"""Kinds that configure the cluster of the application."""

LISTENER_KINDS = frozenset({"MeshLoadBalancingStrategy", "MeshAccessLog", "MeshTimeout", "MeshRetry"})
"""Kinds whose `to` configures listeners and their routes."""

ROUTE_KINDS = frozenset({"MeshLoadBalancingStrategy", "MeshAccessLog", "MeshTimeout", "MeshRetry"})
"""Kinds that can have a config for one MeshHTTPRoute."""

GATEWAY_KINDS = frozenset(
    {"MeshAccessLog", "MeshFaultInjection", "MeshLoadBalancingStrategy", "MeshRateLimit", "MeshRetry"}
)
"""Kinds whose `to` configures listeners of gateways."""

GATEWAY_ROUTE_KINDS = frozenset({"MeshRateLimit"})
"""Kinds whose `to` configures only routes of gateways."""

NOTED_KINDS = ("MeshAccessLog", "MeshTimeout")
"""Kinds for which the metadata of each request contains the rule that applies."""

PASSTHROUGH_KINDS = frozenset({"MeshAccessLog"})
"""Kinds whose config for the whole mesh also applies to traffic that leaves it."""


def edit_backend(draft: Draft, backend: Backend) -> None:
    """Apply the policies for a destination to its cluster."""
    meshtls.edit_backend(draft, backend)
    loadbalancing.edit_backend(draft, backend)
    timeout.edit_backend(draft, backend)
    healthcheck.edit_backend(draft, backend)
    circuitbreaker.edit_backend(draft, backend)


def edit_inbound_cluster(draft: Draft, inbound: Inbound) -> None:
    """Apply the policies for an inbound to the cluster of the application."""
    timeout.edit_inbound_cluster(draft, inbound)
    circuitbreaker.edit_inbound_cluster(draft, inbound)


def edit_inbound_listener(draft: Draft, inbound: Inbound) -> None:
    """Apply the policies for an inbound to its listener."""
    meshtls.edit_inbound_listener(draft, inbound)
    accesslog.edit_inbound_listener(draft, inbound)
    trace.edit_inbound_listener(draft, inbound)
    faultinjection.edit_inbound_listener(draft, inbound)
    ratelimit.edit_inbound_listener(draft, inbound)
    timeout.edit_inbound_listener(draft, inbound)
    permission.edit_inbound_listener(draft, inbound)
    callers.note_callers(hcm.managers(draft), inbound.rules, NOTED_KINDS)


def edit_gateway_listener(draft: Draft, listener: GatewayListener) -> None:
    """Apply the policies for a port of a gateway to its listener."""
    loadbalancing.edit_gateway_listener(draft, listener)
    accesslog.edit_gateway_listener(draft, listener)
    trace.edit_gateway_listener(draft, listener)
    faultinjection.edit_gateway_listener(draft, listener)
    ratelimit.edit_gateway_listener(draft, listener)
    timeout.edit_gateway_listener(draft, listener)
    retry.edit_gateway_listener(draft, listener)


def edit_gateway_route(draft: Draft, configs: KindConfigs) -> None:
    """Apply policies that only gateways support to one of their routes."""
    ratelimit.edit_gateway_route(draft, configs)


def edit_outbound_listener(draft: Draft, outbound: Outbound) -> None:
    """Apply the policies for a destination to its listener."""
    loadbalancing.edit_outbound_listener(draft, outbound)
    accesslog.edit_outbound_listener(draft, outbound)
    trace.edit_outbound_listener(draft, outbound)
    faultinjection.edit_outbound_listener(draft, outbound)
    timeout.edit_outbound_listener(draft, outbound)
    retry.edit_outbound_listener(draft, outbound)


def edit_route(draft: Draft, route: Route, outbound: Outbound) -> None:
    """Apply the policies for a destination, or for one of its routes, to a route."""
    loadbalancing.edit_route(draft, route, outbound)
    accesslog.edit_route(draft, route, outbound)
    timeout.edit_route(draft, route, outbound)
    retry.edit_route(draft, route, outbound)


def edit_external(draft: Draft, external: External) -> None:
    """Apply the policies for an external service to its cluster."""
    loadbalancing.edit_backend(draft, external)
    timeout.edit_external(draft, external)
    healthcheck.edit_backend(draft, external)
    circuitbreaker.edit_backend(draft, external)


def edit_zone_chain(draft: Draft, chain: Chain, listener: ZoneListener) -> None:
    """Apply the policies for a server name to its filter chain in an egress."""
    accesslog.edit_zone_chain(draft, chain, listener.source)
    trace.edit_zone_chain(draft, listener)
    faultinjection.edit_zone_chain(draft, chain)
    ratelimit.edit_zone_chain(draft, chain)
    timeout.edit_zone_chain(draft, chain)
    permission.edit_zone_chain(draft, chain, listener)
    callers.note_callers(hcm.managers({"filter_chains": [draft]}), chain.rules, NOTED_KINDS)


def edit_passed_chain(draft: Draft, chain: Chain, listener: ZoneListener) -> None:
    """Apply the policies for a server name to its filter chain in an ingress, which forwards encrypted bytes: only
    policies for connections apply."""
    accesslog.edit_zone_chain(draft, chain, listener.source)
    ratelimit.edit_zone_chain(draft, chain)
    timeout.edit_zone_chain(draft, chain)


def edit_passthrough(draft: Draft, value: Passthrough) -> None:
    """Apply the policies for the whole mesh to redirected traffic."""
    passthrough.edit_passthrough(draft, value)
    accesslog.edit_passthrough(draft, value)


def permissive(inbound: Inbound) -> bool:
    """Whether an inbound accepts unencrypted traffic in addition to mTLS."""
    security = inbound.security
    return security is not None and (
        security.accepts_plain or meshtls.permissive(inbound.configs, security.permissive)
    )
