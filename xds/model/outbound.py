"""Outbounds: what the listener of a destination and its clusters depend on.

The values identify the resources made from them: two proxies with equal outbounds share one listener and one cluster,
which are encoded once.
"""

from __future__ import annotations

import msgspec

from xds.model.identity.tls import UpstreamTls
from xds.model.inputs.client import Counting
from xds.model.inputs.facts import Pairs, is_http
from xds.model.inputs.policy_config import KindConfigs
from xds.model.routes import Route, Split
from xds.model.telemetry import TelemetrySource


class Backend(msgspec.Struct, frozen=True, cache_hash=True):
    """What the cluster of a destination depends on.

    http2: None if it does not carry requests. configs: of the kinds that configure clusters. tls_config: MeshTLS of
    the client, which determines versions and ciphers for both directions. client_tags: tags of the client that health
    checks contain. remote: whether other zones may have endpoints.
    log_dirs: in which health checks may write logs. checked: whether unreachable endpoints get traffic.
    fallbacks: the kinds whose fallback policy is active in `configs`.
    needs_weights, reconnect_s: see xds/envoy/resources/split_clusters.py. has_unmeshed: whether endpoints may be pods
    without a sidecar. keeps_address, keeps_http_version: whether calls keep those that the application chose (ADR 246).
    """

    name: str
    protocol: str
    tls: UpstreamTls | None = None
    http2: bool | None = True
    buffer_limit_bytes: int = 0
    configs: KindConfigs = ()
    tls_config: KindConfigs = ()
    client_tags: Pairs = ()
    remote: bool = False
    log_dirs: tuple[str, ...] = ()
    checked: bool = False
    fallbacks: tuple[str, ...] = ()
    caps_rto: bool = False  # see Client
    peer_drain_s: int = 0  # see Client
    needs_weights: bool = False
    reconnect_s: int = 0
    has_unmeshed: bool = False
    keeps_address: bool = False
    keeps_http_version: bool = False


class Outbound(msgspec.Struct, frozen=True, cache_hash=True):
    """What the listener of a destination depends on.

    service: name of the destination in statistics; display_service: in logs. tags: metadata. client_tags: tags of the
    client that requests contain, for servers that inject faults by tags. splits: destinations of a TCP route,
    None without one. proxy: configs for the client as a whole. kafka: whether Kafka messages are counted, which this
    Envoy supports. dynamic_routes: routes are a separate resource with the name of the listener (ADR 5).
    """

    name: str
    address: str
    port: int
    protocol: str
    service: str
    display_service: str
    virtual_host: str
    route_config: str
    tags: Pairs
    bind: bool
    dynamic_routes: bool = False
    routes: tuple[Route, ...] = ()
    splits: tuple[Split, ...] | None = None
    configs: KindConfigs = ()
    proxy: KindConfigs = ()
    source: TelemetrySource | None = None
    client_tags: Pairs = ()
    kafka: bool = False
    counting: Counting = Counting.NONE
    lean_stats: bool = False

    @property
    def http(self) -> bool:
        """Whether it carries HTTP requests. A destination with TCP routes only carries bytes."""
        return is_http(self.protocol) and self.splits is None

    @property
    def resource(self) -> bool:
        """Whether the destination is a resource, not a set of tags."""
        return self.route_config.startswith("kri_")
