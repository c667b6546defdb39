"""Zone proxies: what the listener of an ingress or egress depends on."""

from __future__ import annotations

from dataclasses import dataclass

from xds.model.identity import tls
from xds.model.inputs.client import Counting
from xds.model.inputs.policy_config import KindConfigs
from xds.model.telemetry import TelemetrySource


@dataclass(frozen=True, slots=True)
class Chain:
    """The filter chain for one server name.

    security: set if TLS is terminated. configs, permissions: of policies for this server name. rules: configs that
    depend on the client. service: display name of the destination.
    """

    sni: str
    cluster: str
    protocol: str = "tcp"
    security: tls.Security | None = None
    configs: KindConfigs = ()
    permissions: str = ""
    rules: KindConfigs = ()
    service: str = ""


@dataclass(frozen=True, slots=True)
class ZoneListener:
    """What the listener of a zone proxy depends on."""

    name: str
    address: str
    port: int
    mesh: str
    proxy_name: str
    zone: str
    reuse_port: bool
    chains: tuple[Chain, ...]
    proxy: KindConfigs = ()
    source: TelemetrySource | None = None
    counting: Counting = Counting.NONE
    caps_rto: bool = False  # see Client
    listener_keepalive: bool = False  # see Client
    denies_early: bool = False  # see Client
