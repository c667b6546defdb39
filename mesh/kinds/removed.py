"""Kinds of earlier Kuma that raftmesh does not have, and the ones that replace them.

Kuma deprecated them for policies with a `targetRef`, and removed them in 3.0. Who uses them learns what to write
instead; `raftmesh migrate kuma` translates them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

_DOCS = "https://kuma.io/docs/latest"


@dataclass(frozen=True, slots=True)
class RemovedKind:
    """arg: its name on the command line. instead: the kinds that replace it. docs: a page about the first of them."""

    name: str
    path: str
    arg: str
    instead: str
    docs: str

    @property
    def detail(self) -> str:
        """What to do, for a message to a user."""
        return f"{self.name} was removed: use {self.instead}, see {_DOCS}/{self.docs}/"


_ALL = (
    RemovedKind(
        "CircuitBreaker",
        "circuit-breakers",
        "circuit-breaker",
        "MeshCircuitBreaker",
        "policies/meshcircuitbreaker",
    ),
    RemovedKind(
        "ExternalService",
        "external-services",
        "external-service",
        "MeshExternalService",
        "networking/meshexternalservice",
    ),
    RemovedKind(
        "FaultInjection",
        "fault-injections",
        "fault-injection",
        "MeshFaultInjection",
        "policies/meshfaultinjection",
    ),
    RemovedKind("HealthCheck", "health-checks", "healthcheck", "MeshHealthCheck", "policies/meshhealthcheck"),
    RemovedKind(
        "MeshGatewayRoute",
        "meshgatewayroutes",
        "meshgatewayroute",
        "MeshHTTPRoute or MeshTCPRoute",
        "policies/meshhttproute",
    ),
    RemovedKind(
        "ProxyTemplate", "proxytemplates", "proxytemplate", "MeshProxyPatch", "policies/meshproxypatch"
    ),
    RemovedKind("RateLimit", "rate-limits", "rate-limit", "MeshRateLimit", "policies/meshratelimit"),
    RemovedKind("Retry", "retries", "retry", "MeshRetry", "policies/meshretry"),
    RemovedKind("Timeout", "timeouts", "timeout", "MeshTimeout", "policies/meshtimeout"),
    RemovedKind("TrafficLog", "traffic-logs", "traffic-log", "MeshAccessLog", "policies/meshaccesslog"),
    RemovedKind(
        "TrafficPermission",
        "traffic-permissions",
        "traffic-permission",
        "MeshTrafficPermission",
        "policies/meshtrafficpermission",
    ),
    RemovedKind(
        "TrafficRoute",
        "traffic-routes",
        "traffic-route",
        "MeshHTTPRoute or MeshTCPRoute",
        "policies/meshhttproute",
    ),
    RemovedKind("TrafficTrace", "traffic-traces", "traffic-trace", "MeshTrace", "policies/meshtrace"),
    RemovedKind(
        "VirtualOutbound",
        "virtual-outbounds",
        "virtual-outbound",
        "HostnameGenerator",
        "networking/hostnamegenerator",
    ),
)
REMOVED: Mapping[str, RemovedKind] = MappingProxyType({kind.name: kind for kind in _ALL})
_BY_ARG = {arg: kind for kind in _ALL for arg in (kind.name.lower(), kind.path, kind.arg, f"{kind.arg}s")}


def removed_kind(argument: str) -> RemovedKind | None:
    """Return the removed kind with that name, URL path or name on the command line."""
    return _BY_ARG.get(argument.lower())
