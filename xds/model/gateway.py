"""Builtin gateways: what the listener of one port depends on."""

from __future__ import annotations

from dataclasses import dataclass

from xds.model import routes
from xds.model.identity import tls
from xds.model.inputs.client import Counting
from xds.model.inputs.policy_config import KindConfigs
from xds.model.shares import Share
from xds.model.telemetry import TelemetrySource


@dataclass(frozen=True, slots=True)
class GatewayHost:
    """What the HTTP filters for one host name on a port depend on. share: of a MeshGlobalRateLimit."""

    hostname: str
    configs: KindConfigs
    share: Share | None = None


@dataclass(frozen=True, slots=True)
class GatewayListener:
    """What the listener of one port depends on.

    route_configs: (host name, name) pairs. certificates: secrets per host name. splits: the destinations of TCP
    traffic. configs: policies for incoming traffic; to_configs: for outgoing traffic. proxy, source: as for any proxy
    with logs or traces. security: set if only proxies of any mesh may connect (`crossMesh`). hosts: the host names
    with filters of their own.
    """

    name: str
    address: str
    port: int
    protocol: str
    reuse_port: bool
    route_configs: tuple[tuple[str, str], ...] = ()
    certificates: tuple[tuple[str, tuple[str, ...]], ...] = ()
    splits: tuple[tuple[str, tuple[routes.Split, ...]], ...] = ()
    configs: KindConfigs = ()
    to_configs: KindConfigs = ()
    proxy: KindConfigs = ()
    source: TelemetrySource | None = None
    security: tls.Security | None = None
    counting: Counting = Counting.NONE
    hosts: tuple[GatewayHost, ...] = ()
    caps_rto: bool = False  # see Client
    listener_keepalive: bool = False  # see Client

    @property
    def leads_somewhere(self) -> bool:
        """Whether it has a filter chain, without which Envoy refuses a listener."""
        return bool(self.route_configs) or any(splits for _, splits in self.splits)

    @property
    def has_one_chain(self) -> bool:
        """Whether all host names share one filter chain for requests; with HTTPS, each has its own."""
        return self.protocol == "HTTP" or self.security is not None

    @property
    def secure(self) -> bool:
        """Whether it serves requests over TLS only."""
        return self.protocol == "HTTPS" or self.security is not None
