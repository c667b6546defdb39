"""The inputs from which a destination's outbound listener and clusters are generated.

The values identify the resources made from them: two proxies with equal outbounds share one listener and one cluster,
which are encoded once.
"""

import msgspec

from mesh.proxies.capabilities import Counting
from xds.model.identity.tls import UpstreamTls
from xds.model.inputs.facts import Pairs, is_http
from xds.model.inputs.policy_config import KindConfigs
from xds.model.routes import Route, Split
from xds.model.telemetry import TelemetrySource

FailoverClusters = tuple[tuple[str, bool], ...]
"""The clusters that may get zone subsets, each as its name and whether it has them now."""


class Backend(msgspec.Struct, frozen=True, cache_hash=True):
    """The inputs of a destination's cluster.

    Attributes:
        http2: Whether to use HTTP/2 upstream; None if the cluster does not carry HTTP.
        configs: The configs of the policy kinds that affect clusters.
        tls_config: The client's MeshTLS, which determines versions and ciphers for both directions.
        client_tags: The client's tags, which are sent with health checks.
        remote: Whether other zones may have endpoints.
        log_dirs: The directories in which health checks may write logs.
        checked: Whether unreachable endpoints are health-checked, and so can get traffic.
        fallbacks: The kinds whose fallback policy is active in `configs`.
        needs_weights, reconnect_s: See xds/envoy/resources/split_clusters.py.
        has_unmeshed: Whether endpoints may be pods without a sidecar.
        keeps_address, keeps_http_version: Whether calls keep the address and HTTP version that the application chose.
        slot_counts, selects_zones, spreads_over_zones: See xds/envoy/resources/remote_instances.py.
        needs_failover_filter, has_zone_subsets: See xds/envoy/resources/zone_failover.py.
        role: The role that its calls ask for (xds/envoy/resources/roles.py).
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
    slot_counts: tuple[tuple[str, int], ...] = ()
    selects_zones: bool = False
    spreads_over_zones: bool = False
    needs_failover_filter: bool = False
    has_zone_subsets: bool = False
    role: str = ""


class Outbound(msgspec.Struct, frozen=True, cache_hash=True):
    """The inputs of a destination's outbound listener.

    Attributes:
        service: The destination's name in statistics.
        display_service: Its name in logs.
        tags: The tags in the listener's metadata.
        dynamic_routes: Whether the routes are a separate resource (RDS), named after the listener.
        splits: The destinations of a TCP route; None without one.
        proxy: The client's proxy-wide policy configs.
        client_tags: The client's tags, which are sent with requests for servers that inject faults by tags.
        kafka: Whether Kafka messages are counted, which requires an Envoy that supports it.
        calls_role: Whether one of its destinations is a role.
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
    failover_clusters: FailoverClusters = ()
    calls_role: bool = False

    @property
    def http(self) -> bool:
        """Whether it carries HTTP requests. A destination with TCP routes only carries bytes."""
        return is_http(self.protocol) and self.splits is None

    @property
    def is_external(self) -> bool:
        """Whether all of its traffic goes to external services."""
        splits = self.splits or [split for route in self.routes for split in route.splits]
        return bool(splits) and all(split.external for split in splits)

    @property
    def resource(self) -> bool:
        """Whether the destination is a resource, not a set of tags."""
        return self.route_config.startswith("kri_")
