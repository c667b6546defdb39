"""All settings of the control plane, with their types, bounds and defaults.

Names and defaults are Kuma's if Kuma has the setting, so that an existing settings file keeps working; most
others are in `raft`, `workers` and `log`. Loading, environment variables, errors and `/config` are derived from
these declarations (`cp/runtime/settings/loader.py`).

Durations are seconds (float) once read, and written as Go writes them: `500ms`, `10s`, `72h`.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from cp.runtime.settings.kubernetes import Kubernetes, KubernetesStore
from cp.runtime.settings.section import Count, Duration, Limits, Port, Secret, Section, TlsVersion

# --- general ------------------------------------------------------------------------------


class General(Section, frozen=True):
    """`data_source_dir`: contains the files to which resources may refer (docs/operations.md); "": none.

    tls_cipher_suites: those of TLS 1.2, by their IANA names; empty: OpenSSL's choice. tls_cert_file: the
    certificate (PEM) of all servers that have none of their own. tls_min_version: the oldest version of TLS that
    they accept. tls_max_version: the newest; "" for no limit. work_dir: its folder `tls` keeps the self-signed
    certificate; "" for `raft.dataDir`.
    """

    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = "TLSv1_2"
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    work_dir: str = ""
    data_source_dir: str = ""


class Log(Section, frozen=True):
    """level: the least severe that is logged. format: of each line. access: also log each request to the API."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    format: Literal["text", "json"] = "text"
    access: bool = False


class Diagnostics(Section, frozen=True):
    """view_check_interval: how often each worker compares its view with the store; 0: never."""

    interface: str = "127.0.0.1"
    server_port: Port = 5680
    view_check_interval: Duration = 60.0
    limits: Limits = Limits()


OtlpEndpoint = Annotated[
    str,
    Meta(
        pattern=r"^(https?://[^\s@?]+|[^\s@/]+:[0-9]+|)$",
        description="the URL of an OpenTelemetry collector, or HOST:PORT for one without TLS",
    ),
]


class TraceExport(Section, frozen=True):
    """Traces of the control plane over OTLP (docs/observability.md).

    enabled: export also without `endpoint`, to OTEL_EXPORTER_OTLP_ENDPOINT or localhost. endpoint: the URL of the
    collector, or `HOST:PORT` for one without TLS.
    """

    enabled: bool = False
    endpoint: OtlpEndpoint = ""


class Tracing(Section, frozen=True):
    open_telemetry: TraceExport = TraceExport()


class MetricExport(Section, frozen=True):
    """Metrics of the control plane over OTLP (docs/observability.md).

    enabled: export if `endpoint` or OTEL_EXPORTER_OTLP_ENDPOINT is set. interval: between two exports. endpoint:
    the URL of the collector, or `HOST:PORT` for one without TLS.
    """

    enabled: bool = True
    endpoint: OtlpEndpoint = ""
    interval: Annotated[float, Meta(ge=1, extra={"duration": True})] = 30.0


class MetricSettings(Section, frozen=True):
    open_telemetry: MetricExport = MetricExport()


class Defaults(Section, frozen=True):
    """`compatibility`: the line of Kuma of new meshes. `restrict_outbound`: whether a transparent proxy without
    `reachableBackends` reaches nothing; null: as in the line of its mesh (3.0: nothing, 2.14: everything).
    skip_mesh_creation: do not create the mesh `default`. mesh_services_mode: its `meshServices.mode` when it is
    created with `compatibility` 2.14; Kuma's is `Disabled`. skip_hostname_generators: do not create the default
    HostnameGenerators. access_log_dirs: the directories in which policies may write logs on the hosts of proxies whose
    runner names none, such as kuma-dp; `/` allows every file, as in Kuma."""

    compatibility: Literal["2.14", "3.0"] = "2.14"
    restrict_outbound: bool | None = None
    access_log_dirs: tuple[str, ...] = ()
    skip_mesh_creation: bool = False
    mesh_services_mode: Literal["Disabled", "Everywhere", "ReachableBackends", "Exclusive"] = "Exclusive"
    skip_hostname_generators: bool = False


class StoreSettings(Section, frozen=True):
    """unsafe_delete: allow deleting a Mesh that has Dataplanes, or a Zone that is connected."""

    unsafe_delete: bool = False
    kubernetes: KubernetesStore = KubernetesStore()


# --- HTTP API -----------------------------------------------------------------------------


class Http(Section, frozen=True):
    enabled: bool = True
    interface: str = "0.0.0.0"
    port: Port = 5681


class Https(Section, frozen=True):
    """require_client_cert: refuse clients without a certificate of `apiServer.auth.clientCertsDir`."""

    enabled: bool = True
    interface: str = "0.0.0.0"
    port: Port = 5682
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    require_client_cert: bool = False


class PublicKey(Section, frozen=True):
    """kid: the id by which tokens name the key. mesh: for tokens of Dataplanes, their mesh. key: as PEM. key_file:
    instead of `key`."""

    kid: str = ""
    mesh: str = ""
    key: str = ""
    key_file: str = ""


class Validator(Section, frozen=True):
    """use_secrets: accept tokens that a stored signing key has signed. public_keys: accept those of these keys,
    too."""

    use_secrets: bool = True
    public_keys: tuple[PublicKey, ...] = ()


class TokenAuth(Section, frozen=True):
    """bootstrap_admin_token: keep a token of an administrator in the GlobalSecret `admin-user-token`.
    enable_issuer: whether the API issues user tokens."""

    bootstrap_admin_token: bool = True
    enable_issuer: bool = True
    validator: Validator = Validator()


class LoginMapping(Section, frozen=True):
    """group, user: one of them, as the provider names it. member_of: the groups that its tokens get."""

    group: str = ""
    user: str = ""
    member_of: tuple[str, ...] = ()


class Oidc(Section, frozen=True):
    """The OpenID Connect provider of `raftmesh login` (docs/tokens.md).

    issuer: its URL; "": no logins. client_id: of a client that may use the device flow. client_secret: "" for a
    public client. ca_cert_file: "" for the system's CAs. scopes: asked for besides `openid`. username_claim:
    one that users cannot change. groups_claim: lists the user's groups. mappings: who may log in, and with which
    groups. token_lifetime: of the token that a login gives.
    """

    issuer: str = ""
    client_id: str = ""
    client_secret: Secret = ""
    ca_cert_file: str = ""
    scopes: tuple[str, ...] = ("email",)
    username_claim: str = "email"
    groups_claim: str = "groups"
    mappings: tuple[LoginMapping, ...] = ()
    token_lifetime: Annotated[float, Meta(ge=60, le=24 * 3600, extra={"duration": True})] = 3600.0


class ApiAuthn(Section, frozen=True):
    """open_to_network: all clients that can reach the API may read and write without a token, as in Kuma.
    host_names: further names of this control plane, for requests without a token (docs/adr/0027). type: how clients
    authenticate. localhost_is_admin: requests to the HTTP port from a loopback address have all rights without a token,
    as in Kuma; unsafe, since every local user and every relay on the machine can send them (docs/adr/0060)."""

    type: Literal["tokens", "adminClientCerts"] = "tokens"
    localhost_is_admin: bool = False
    open_to_network: bool = False
    host_names: tuple[str, ...] = ()
    tokens: TokenAuth = TokenAuth()
    oidc: Oidc = Oidc()


class ApiAuth(Section, frozen=True):
    """client_certs_dir: a folder with the certificates (PEM) of clients that the API over TLS trusts."""

    client_certs_dir: str = ""


class Gui(Section, frozen=True):
    """root_url: the public URL of the web page, behind a reverse proxy. base_path: where it is served."""

    enabled: bool = True
    root_url: str = ""
    base_path: str = "/gui"


class ApiLimits(Limits, frozen=True):
    """body_timeout: for the body of a request."""

    connections_per_address: Count = 4_000
    idle_timeout: Duration = 120.0
    body_timeout: Duration = 10.0


class ApiServer(Section, frozen=True):
    """read_only: refuse writes of resources. cors_allowed_domains: patterns of the origins whose pages may use the
    API. base_path: the prefix of all paths. root_url: the public URL of the API, for links in responses."""

    read_only: bool = False
    cors_allowed_domains: tuple[str, ...] = ()
    base_path: str = "/"
    root_url: str = ""
    http: Http = Http()
    https: Https = Https()
    auth: ApiAuth = ApiAuth()
    authn: ApiAuthn = ApiAuthn()
    gui: Gui = Gui()
    limits: ApiLimits = ApiLimits()


class Subjects(Section, frozen=True):
    """users: those who have this right (docs/rights.md). groups: those whose members have it."""

    users: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


_ADMINS = Subjects(users=("mesh-system:admin",), groups=("mesh-system:admin",))
_EVERYONE = Subjects(groups=("mesh-system:unauthenticated", "mesh-system:authenticated"))


class StaticAccess(Section, frozen=True):
    admin_resources: Subjects = _ADMINS
    generate_dp_token: Subjects = _ADMINS
    generate_user_token: Subjects = _ADMINS
    generate_zone_token: Subjects = _ADMINS
    view_config_dump: Subjects = _EVERYONE
    view_stats: Subjects = _EVERYONE
    view_clusters: Subjects = _EVERYONE
    control_plane_metadata: Subjects = _EVERYONE
    tap: Subjects = _ADMINS


class Access(Section, frozen=True):
    """type: whether rights come from `access.static`, or from AccessRoles (docs/rights.md)."""

    type: Literal["static", "rbac"] = "static"
    static: StaticAccess = StaticAccess()


# --- proxies ------------------------------------------------------------------------------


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
    reports, whose interval grows, up to 5m, so that a replica gets at most so many. metrics_edges: how many pairs of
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
    connection.
    """

    admin_address: str = "127.0.0.1"
    admin_port: Port = 9901
    admin_access_log_path: str = "/dev/null"
    envoy_admin_unix_socket: bool = True
    xds_host: str = ""
    xds_port: Port = 0
    xds_connect_timeout: Duration = 1.0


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


class SilentProxies(Section, frozen=True):
    """retention: how long a Dataplane that its proxy registered is kept after the proxy has fallen silent.
    hold_removals: keep silent proxies beyond that while they are the last of their service, or many fell silent at
    once."""

    retention: Duration = 3600.0
    hold_removals: bool = True


class XdsServer(Section, frozen=True):
    """dataplane_deregistration_delay: how long a Dataplane that its proxy registered is kept after a goodbye. A
    proxy that disconnects without one is silent after half of this time.
    dataplane_status_flush_interval: how often the counters in insights may be written. consistency_check_interval:
    how often the configuration of one proxy is derived again and compared; 0 for never."""

    dataplane_deregistration_delay: Duration = 10.0
    dataplane_status_flush_interval: Duration = 10.0
    consistency_check_interval: Duration = 0.0
    streams: Streams = Streams()
    silent_proxies: SilentProxies = SilentProxies()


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


# --- zones --------------------------------------------------------------------------------


class ZoneToken(Section, frozen=True):
    """The token with which this zone authenticates to Global. The file is read for each connection.

    token_inline: the token itself. token_path: a file with it.
    """

    token_inline: Secret = ""
    token_path: str = ""


class ZoneKds(Section, frozen=True):
    """root_ca_file: "" for the system's CAs. max_msg_size: of one received message, in bytes, uncompressed.
    tls_skip_verify: accept any certificate of Global."""

    root_ca_file: str = ""
    tls_skip_verify: bool = False
    max_msg_size: Annotated[int, Meta(ge=1 << 16, le=1 << 30)] = 10 << 20
    auth: ZoneToken = ZoneToken()


class ZoneCpAuth(Section, frozen=True):
    """Which zones may connect. cpToken: Kong Mesh's name of zoneToken. none: every client may connect as any zone.
    type: how zones authenticate."""

    type: Literal["zoneToken", "cpToken", "none"] = "zoneToken"
    zone_token: ProxyToken = ProxyToken()


class ZoneHealthCheck(Section, frozen=True):
    """If both are set, zones report every poll_interval, and the streams of one that is silent for `timeout` end.

    poll_interval: between two reports. timeout: the longest silence.
    """

    poll_interval: Duration = 0.0
    timeout: Duration = 0.0


class GlobalKds(Section, frozen=True):
    """interface: "" for all addresses, IPv4 and IPv6. max_msg_size: of one message, in bytes, uncompressed.
    zone_insight_flush_interval: how often the counters in ZoneInsights may be written."""

    interface: str = ""
    grpc_port: Port = 5685
    tls_enabled: bool = True
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    max_msg_size: Annotated[int, Meta(ge=1 << 16, le=1 << 30)] = 10 << 20
    zone_insight_flush_interval: Annotated[float, Meta(ge=1, extra={"duration": True})] = 10.0
    zone_health_check: ZoneHealthCheck = ZoneHealthCheck()
    auth: ZoneCpAuth = ZoneCpAuth()


class ZoneSettings(Section, frozen=True):
    """global_address: URL of the global control plane, or several, separated by commas, which are tried in turn.
    name: of this zone. disable_origin_label_validation: accept policies without the label `kuma.io/origin` in a
    zone that has a Global."""

    name: str = "default"
    global_address: str = ""
    disable_origin_label_validation: bool = False
    kds: ZoneKds = ZoneKds()


class GlobalSettings(Section, frozen=True):
    kds: GlobalKds = GlobalKds()


class Multizone(Section, frozen=True):
    zone: ZoneSettings = ZoneSettings()
    global_: GlobalSettings = msgspec.field(default=GlobalSettings(), name="global")


# --- external authorities and encryption at rest --------------------------------------------


class VaultServer(Section, frozen=True):
    """ca_file: "" for the system's CAs. address: the URL of Vault. namespace: of Vault Enterprise.
    token_file: has a token of Vault. role_id, secret_id_file: for AppRole. app_role_mount: the path of that method."""

    address: str = ""
    ca_file: str = ""
    namespace: str = ""
    token_file: str = ""
    role_id: Secret = ""
    secret_id_file: str = ""
    app_role_mount: str = "approle"


class VaultPki(VaultServer, frozen=True):
    """mount: the path of the PKI engine. role: that signs certificates."""

    mount: str = "pki"
    role: str = ""


class VaultTransit(VaultServer, frozen=True):
    """mount: the path of the transit engine. key_name: of the master key in it."""

    mount: str = "transit"
    key_name: str = ""


class AcmPca(Section, frozen=True):
    """endpoint: "" for that of the ARN's region. profile: of ~/.aws/config. arn: of the private CA."""

    arn: str = ""
    endpoint: str = ""
    profile: str = ""


class AuthoritySettings(Section, frozen=True):
    """A CA that Meshes can name (docs/external-authorities.md). meshes: those that may, or "*". name: by
    which they do. command: a program that signs, with its arguments."""

    name: str = ""
    meshes: tuple[str, ...] = ()
    vault: VaultPki | None = None
    acmpca: AcmPca | None = None
    command: tuple[str, ...] = ()


class Encryption(Section, frozen=True):
    """The master keys of encryption at rest (docs/encryption.md). key_file, key: one or more keys in base64."""

    vault: VaultTransit = VaultTransit()
    key_file: str = ""
    key: Secret = ""


# --- the replicated log -------------------------------------------------------------------


class StatefulSet(Section, frozen=True):
    """For replicas that are the pods of a StatefulSet; the Helm chart sets these (docs/kubernetes-operations.md).

    name: of the StatefulSet; "" if there is none. secret: the Secret with the CA and the record of the replicas.
    host_names: for which each replica's certificate is valid. webhook_configuration: the name of the mutating and the
    validating one, to which the CA is written; "" for none.
    """

    name: str = ""
    secret: str = "raftmesh-replicas"
    host_names: tuple[str, ...] = ()
    webhook_configuration: str = ""


class Raft(Section, frozen=True):
    """`peers`: the other replicas, each `ID=HOST:PORT`; empty for a cluster of one. `join`: this replica joins an
    existing cluster, and waits until it is added. node_id: the name of this replica, as in its certificate.
    data_dir: keeps the log and its snapshots. listen: the address for other replicas. advertise: `HOST:PORT` at
    which they reach it. tls_dir: has `ca.pem`, and the certificate and key of this replica. embedded: whether store
    and worker share one process; `auto` if there is one worker and no peer. election_timeout: how long a leader may
    be silent; at least ten round trips."""

    node_id: str = "cp-1"
    data_dir: str = "/var/lib/raftmesh"
    listen: str = "0.0.0.0:5683"
    advertise: str = ""
    peers: tuple[str, ...] = ()
    join: bool = False
    tls_dir: str = ""
    embedded: Literal["auto", "always", "never"] = "auto"
    election_timeout: Annotated[float, Meta(ge=0.1, le=60, extra={"duration": True})] = 0.5
    stateful_set: StatefulSet = StatefulSet()


class Config(Section, frozen=True):
    """mode: a zone, which serves proxies, or the global control plane of zones. environment: with `kubernetes`,
    resources also come from a cluster (docs/kubernetes.md). workers: processes that serve the API and proxies.
    external_authorities: the CAs outside that Meshes may use (docs/external-authorities.md)."""

    mode: Literal["zone", "global"] = "zone"
    environment: Literal["universal", "kubernetes"] = "universal"
    workers: Annotated[int, Meta(ge=1, le=64)] = 1
    general: General = General()
    log: Log = Log()
    raft: Raft = Raft()
    store: StoreSettings = StoreSettings()
    defaults: Defaults = Defaults()
    diagnostics: Diagnostics = Diagnostics()
    tracing: Tracing = Tracing()
    metrics: MetricSettings = MetricSettings()
    api_server: ApiServer = ApiServer()
    access: Access = Access()
    dp_server: DpServer = DpServer()
    bootstrap_server: BootstrapServer = BootstrapServer()
    xds_server: XdsServer = XdsServer()
    monitoring_assignment_server: MonitoringAssignmentServer = MonitoringAssignmentServer()
    traffic: Traffic = Traffic()
    runtime: Runtime = Runtime()
    proxy: ProxySettings = ProxySettings()
    mesh_service: MeshServiceSettings = MeshServiceSettings()
    ipam: Ipam = Ipam()
    multizone: Multizone = Multizone()
    # Secret, since the arguments of a command may be.
    external_authorities: Annotated[tuple[AuthoritySettings, ...], Meta(extra={"secret": True})] = ()
    encryption: Encryption = Encryption()

    @property
    def on_kubernetes(self) -> bool:
        """Whether resources also come from a Kubernetes cluster."""
        return self.environment == "kubernetes"

    @property
    def system_namespace(self) -> str:
        """The Kubernetes namespace of the control plane."""
        return self.store.kubernetes.system_namespace

    @property
    def embedded(self) -> bool:
        """Whether store and worker share one process."""
        if self.raft.embedded == "auto":
            return not (self.raft.peers or self.raft.stateful_set.name) and self.workers == 1
        return self.raft.embedded == "always"
