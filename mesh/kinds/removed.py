"""The legacy Kuma kinds that raftmesh does not support, and their replacements.

Kuma deprecated them in favour of policies with a `targetRef`, and removed them in 3.0. An attempt to use one gets an
error that names the replacement, and `raftmesh migrate kuma` translates them.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

_DOCS = "https://kuma.io/docs/latest"


@dataclass(frozen=True, slots=True)
class RemovedKind:
    """A legacy Kuma kind, with its replacement.

    Attributes:
        path: Its URL segment in Kuma's API.
        arg: Its name on the command line.
        instead: The kinds that replace it, as text for a message.
    """

    name: str
    path: str
    arg: str
    instead: str

    @property
    def detail(self) -> str:
        """The error message for a user of this kind, which names the replacement and its documentation."""
        first = self.instead.split()[0]
        section = "networking" if first in ("MeshExternalService", "HostnameGenerator") else "policies"
        return f"{self.name} was removed: use {self.instead}, see {_DOCS}/{section}/{first.lower()}/"


_ALL = (
    RemovedKind("CircuitBreaker", "circuit-breakers", "circuit-breaker", "MeshCircuitBreaker"),
    RemovedKind("ExternalService", "external-services", "external-service", "MeshExternalService"),
    RemovedKind("FaultInjection", "fault-injections", "fault-injection", "MeshFaultInjection"),
    RemovedKind("HealthCheck", "health-checks", "healthcheck", "MeshHealthCheck"),
    RemovedKind("MeshGatewayRoute", "meshgatewayroutes", "meshgatewayroute", "MeshHTTPRoute or MeshTCPRoute"),
    RemovedKind("ProxyTemplate", "proxytemplates", "proxytemplate", "MeshProxyPatch"),
    RemovedKind("RateLimit", "rate-limits", "rate-limit", "MeshRateLimit"),
    RemovedKind("Retry", "retries", "retry", "MeshRetry"),
    RemovedKind("Timeout", "timeouts", "timeout", "MeshTimeout"),
    RemovedKind("TrafficLog", "traffic-logs", "traffic-log", "MeshAccessLog"),
    RemovedKind("TrafficPermission", "traffic-permissions", "traffic-permission", "MeshTrafficPermission"),
    RemovedKind("TrafficRoute", "traffic-routes", "traffic-route", "MeshHTTPRoute or MeshTCPRoute"),
    RemovedKind("TrafficTrace", "traffic-traces", "traffic-trace", "MeshTrace"),
    RemovedKind("VirtualOutbound", "virtual-outbounds", "virtual-outbound", "HostnameGenerator"),
)
REMOVED: Mapping[str, RemovedKind] = MappingProxyType({kind.name: kind for kind in _ALL})
_BY_ARG = {arg: kind for kind in _ALL for arg in (kind.name.lower(), kind.path, kind.arg, f"{kind.arg}s")}


def removed_kind(argument: str) -> RemovedKind | None:
    """Return the removed kind with this name, URL segment or command-line name, in any case; else None."""
    return _BY_ARG.get(argument.lower())
