"""The settings for proxies: their server, tokens, bootstrap, streams, and the addresses of their destinations."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from cp.runtime.settings.api_server import Validator
from cp.runtime.settings.kubernetes import Kubernetes
from cp.runtime.settings.section import Count, Duration, Limits, Port, Section, TlsVersion


class ProxyToken(Section, frozen=True):
    """enable_issuer: whether the control plane issues such tokens.
    enable_renewal: whether it renews valid ones; if so, a token lasts until it is revoked or no longer used.
    close_streams_on_expiry: end an open stream when the token expires with which it was opened."""

    enable_issuer: bool = True
    enable_renewal: bool = True
    close_streams_on_expiry: bool = False
    validator: Validator = Validator()


class DpProxyAuthn(Section, frozen=True):
    """type: how Dataplanes authenticate; with `none`, every client may connect as any of them.
    token_binding: which tokens give a proxy only the services, labels and tags that they name: `newTokens`, all but
    those of Kuma, of earlier releases and from `--unbound`; `allTokens`; `none`, as in Kuma, where a proxy also
    replaces a resource that an operator wrote. Tokens for a Dataplane file are always bound to it."""

    type: Literal["", "dpToken", "none"] = "dpToken"
    token_binding: Literal["newTokens", "allTokens", "none"] = "newTokens"
    dp_token: ProxyToken = ProxyToken()


class ZoneProxyAuthn(Section, frozen=True):
    """type: how zone ingresses and egresses authenticate; with `none`, every client may connect as any of them."""

    type: Literal["", "zoneToken", "none"] = "zoneToken"
    zone_token: ProxyToken = ProxyToken()


class DpAuthn(Section, frozen=True):
    """enable_reloadable_tokens: Envoy reads the file of its token for each connection, and knows only one replica.
    reread_token_files: the Envoy of kuma-dp, from 1.36 on, reads that file for each stream, with a Lua filter."""

    dp_proxy: DpProxyAuthn = DpProxyAuthn()
    zone_proxy: ZoneProxyAuthn = ZoneProxyAuthn()
    enable_reloadable_tokens: bool = False
    reread_token_files: bool = True


class CheckDefaults(Section, frozen=True):
    """Of health checks, for what a `serviceProbe` does not set itself.

    timeout: of one check. interval: between two checks. no_traffic_interval: the same while there is no traffic.
    healthy_threshold: successes in a row that make an inbound ready. unhealthy_threshold: failures in a row that
    make it not ready.
    """

    timeout: Annotated[float, Meta(gt=0, extra={"duration": True})] = 2.0
    interval: Annotated[float, Meta(gt=0, extra={"duration": True})] = 1.0
    no_traffic_interval: Annotated[float, Meta(gt=0, extra={"duration": True})] = 1.0
    healthy_threshold: Count = 1
    unhealthy_threshold: Count = 1


class Hds(Section, frozen=True):
    """Health checks of applications, run by their proxies. interval: how often a proxy reports the results."""

    enabled: bool = True
    interval: Annotated[float, Meta(ge=0.5, extra={"duration": True})] = 5.0
    check_defaults: CheckDefaults = CheckDefaults()


class Traffic(Section, frozen=True):
    """Reports of proxies, from which `GET /traffic`, `doctor`, `top`, `suggest` and `plan` know all calls.

    enabled: whether they report. report_interval: how often; 0s means 5s for the first 100 proxies, 15s up to 500, and
    28s for further ones. Both reach a proxy when its Envoy starts. reports_per_second: only for proxies that send load
    reports, whose interval grows, up to 5m, so that a replica gets at most this many. metrics_edges: how many pairs of
    caller and destination each worker publishes to Prometheus.
    """

    enabled: bool = True
    report_interval: Annotated[float, Meta(ge=0, le=299, extra={"duration": True})] = 0.0
    reports_per_second: Count = 10
    metrics_edges: Annotated[int, Meta(ge=0, le=20_000)] = 1_000


class DpLimits(Section, frozen=True):
    """connections_per_address: with 0, one address can use at most half of the process's file descriptors.
    head_timeout: for the request line and headers. proxies_per_token: how many proxies a token without a name can
    register, with 64 KiB each on average; 0 for no limit."""

    proxies_per_token: Annotated[int, Meta(ge=0)] = 1_000
    connections_per_address: Annotated[int, Meta(ge=0)] = 0
    head_timeout: Duration = 5.0


class DpServer(Section, frozen=True):
    """interface: "" for all addresses, IPv4 and IPv6. Envoy may resolve `localhost` to ::1 only.
    graceful_shutdown_timeout: how long streams may take to end when the replica stops.
    local_addresses: which proxies may register a loopback or link-local address: those that connect from loopback;
    `never`, for a load balancer on this machine; `always`, as in Kuma.
    additional_cert_dir: has `tls.crt` and `tls.key` of a second certificate, for proxies that connect to one of its
    host names, such as those of a control plane that this one has replaced."""

    interface: str = ""
    port: Port = 5678
    additional_cert_dir: str = ""
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    graceful_shutdown_timeout: Duration = 10.0
    local_addresses: Literal["fromLoopback", "never", "always"] = "fromLoopback"
    authn: DpAuthn = DpAuthn()
    hds: Hds = Hds()
    limits: DpLimits = DpLimits()


class BootstrapParams(Section, frozen=True):
    """What the bootstrap of each Envoy contains.

    admin_address, admin_port: of Envoy's admin API, if it has no Unix socket. admin_access_log_path: where requests
    to it are logged. envoy_admin_unix_socket: serve it on a Unix socket. xds_host: to which proxies connect; "" for
    the one that they asked. xds_port: to which they connect; 0 to find it out. xds_connect_timeout: for this
    connection. lean_stats: sidecars with Envoy 1.39 or newer leave out the statistics of outbound listeners and
    some of clusters, and create clusters on first use; a change applies to proxies that start afterwards.
    filter_discovery: proxies get their filters by ECDS over delta xDS, so that a change of policy keeps their
    connections open; a change applies to proxies that start afterwards.
    """

    admin_address: str = "127.0.0.1"
    admin_port: Port = 9901
    admin_access_log_path: str = "/dev/null"
    envoy_admin_unix_socket: bool = True
    xds_host: str = ""
    xds_port: Port = 0
    xds_connect_timeout: Duration = 1.0
    lean_stats: bool = True
    filter_discovery: bool = True


class BootstrapServer(Section, frozen=True):
    params: BootstrapParams = BootstrapParams()


class GatewayProxy(Section, frozen=True):
    """global_downstream_max_connections: open connections of clients to one builtin gateway."""

    global_downstream_max_connections: Count = 50_000


class ProxySettings(Section, frozen=True):
    gateway: GatewayProxy = GatewayProxy()


class Streams(Section, frozen=True):
    """Admission, draining and balancing of the streams of proxies (docs/adr/0020).

    Rates are per second; 0: no limit (`balance_per_second`: no balancing). balance_tolerance: the tolerated surplus
    over the mean of all replicas, as a fraction of the mean. balance_settle: how long the set of replicas must be
    unchanged, so that a rolling restart has ended, and its proxies have reconnected. admission_per_second: new
    streams that are admitted. admission_burst: how many may come at once. drain_per_second: streams that a stopping
    replica closes. balance_per_second: streams that a replica with too many sends away. balance_interval: between
    two comparisons of the replicas. per_token: open streams with one token at one worker; a proxy has three; 0: no
    limit.
    """

    admission_per_second: Annotated[float, Meta(ge=0)] = 200.0
    admission_burst: Annotated[int, Meta(ge=1)] = 100
    drain_per_second: Annotated[float, Meta(ge=0)] = 200.0
    balance_per_second: Annotated[float, Meta(ge=0)] = 5.0
    balance_tolerance: Annotated[float, Meta(ge=0.05, le=10)] = 0.2
    balance_interval: Duration = 10.0
    balance_settle: Duration = 30.0
    per_token: Annotated[int, Meta(ge=0)] = 10_000


class UnreachableProxies(Section, frozen=True):
    """retention: how long a Dataplane that its proxy registered is kept after the proxy has become unreachable.
    hold_removals: keep unreachable proxies beyond that while they are the last of their service, or many became
    unreachable at once."""

    retention: Duration = 3600.0
    hold_removals: bool = True


class OnDemand(Section, frozen=True):
    """For proxies that load destinations on demand. unload_after: a destination that a workload has not called for this
    long is unloaded; at least a minute. switch_step: how long each step takes in which a running proxy changes its way
    of loading; longer than Envoy's drain time, and than two reports of traffic."""

    unload_after: Annotated[float, Meta(ge=60, extra={"duration": True})] = 604_800.0
    switch_step: Annotated[float, Meta(ge=1, extra={"duration": True})] = 120.0


class XdsServer(Section, frozen=True):
    """dataplane_deregistration_delay: how long a Dataplane that its proxy registered is kept after a graceful
    deregistration. A proxy that disconnects without deregistering is unreachable after half of this time.
    dataplane_status_flush_interval: how often the counters in insights may be written. consistency_check_interval:
    how often the configuration of one proxy is derived again and compared; 0 for never."""

    dataplane_deregistration_delay: Duration = 10.0
    dataplane_status_flush_interval: Duration = 10.0
    consistency_check_interval: Duration = 0.0
    streams: Streams = Streams()
    unreachable_proxies: UnreachableProxies = UnreachableProxies()
    on_demand: OnDemand = OnDemand()


class MonitoringAssignmentServer(Section, frozen=True):
    """Discovery for Prometheus. interface: "" for all addresses, IPv4 and IPv6. default_fetch_timeout: how long a
    client waits for a change if it does not say."""

    enabled: bool = True
    interface: str = ""
    port: Port = 5676
    default_fetch_timeout: Duration = 30.0
    tls_enabled: bool = False
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    limits: Limits = Limits()


class Universal(Section, frozen=True):
    """dataplane_cleanup_age: a Dataplane is deleted if no proxy connects for so long. zone_resource_cleanup_age:
    the same for zone ingresses and egresses."""

    dataplane_cleanup_age: Duration = 72 * 3600.0
    zone_resource_cleanup_age: Duration = 72 * 3600.0


class Runtime(Section, frozen=True):
    universal: Universal = Universal()
    kubernetes: Kubernetes = Kubernetes()


class MeshServiceSettings(Section, frozen=True):
    """deletion_grace_period: how long a generated resource is kept after its last Dataplane."""

    deletion_grace_period: Duration = 3600.0


class AddressRange(Section, frozen=True):
    """A network of virtual addresses, such as 241.0.0.0/8.

    cidr: the network.
    """

    cidr: str


class Ipam(Section, frozen=True):
    """The virtual addresses of destinations."""

    mesh_service: AddressRange = AddressRange("241.0.0.0/8")
    mesh_external_service: AddressRange = AddressRange("242.0.0.0/8")
    mesh_multi_zone_service: AddressRange = AddressRange("243.0.0.0/8")
