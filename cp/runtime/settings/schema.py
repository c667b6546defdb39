"""All settings of the control plane, with their types, bounds and defaults. Large sections have their own modules.

Names and defaults are Kuma's if Kuma has the setting, so that an existing settings file keeps working; most
others are in `raft`, `workers` and `log`. Loading, environment variables, errors and `/config` are derived from
these declarations (`cp/runtime/settings/loader.py`).

Durations are seconds (float) once read, and written as Go writes them: `500ms`, `10s`, `72h`.
"""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from cp.runtime.settings.api_server import (
    Access,
    ApiServer,
)
from cp.runtime.settings.kubernetes import KubernetesStore
from cp.runtime.settings.proxies import (
    BootstrapServer,
    DpServer,
    Ipam,
    MeshServiceSettings,
    MonitoringAssignmentServer,
    ProxySettings,
    ProxyToken,
    Runtime,
    Traffic,
    XdsServer,
)
from cp.runtime.settings.section import Duration, Limits, Port, Secret, Section, TlsVersion

# --- general ------------------------------------------------------------------------------


class General(Section, frozen=True):
    """The TLS defaults of the control plane's servers, and its directories.

    Attributes:
        tls_cert_file: The file with the certificate (PEM) of all servers that have none of their own.
        tls_min_version: The oldest TLS version that servers accept, unless they set their own.
        tls_max_version: The newest TLS version that servers accept, unless they set their own. If empty, there is no
            limit.
        tls_cipher_suites: The TLS 1.2 cipher suites that servers accept, by their IANA names, unless they set their
            own. If empty, OpenSSL's defaults apply.
        work_dir: The directory in whose subdirectory `tls` the self-signed certificate is kept. If empty, it is
            `raft.dataDir`.
        data_source_dir: The directory with the files to which resources may refer (docs/kuma/mtls.md). If empty,
            they may refer to no file.
    """

    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = "TLSv1_2"
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    work_dir: str = ""
    data_source_dir: str = ""


class Log(Section, frozen=True):
    """The control plane's log output.

    Attributes:
        level: The lowest severity that is logged.
        format: The format of each log line.
        access: Whether each API request is logged too.
    """

    level: Literal["debug", "info", "warning", "error"] = "info"
    format: Literal["text", "json"] = "text"
    access: bool = False


class Diagnostics(Section, frozen=True):
    """The diagnostics server, which serves the control plane's metrics and health, and the workers' self-check.

    Attributes:
        view_check_interval: How often each worker compares its in-memory copy of the resources with the store; 0
            disables the check.
    """

    interface: str = "127.0.0.1"
    server_port: Port = 5680
    view_check_interval: Duration = 60.0
    limits: Limits = Limits()


class HistorySettings(Section, frozen=True):
    """How long the changes by users are kept (docs/security/roles.md). The leader's settings apply.

    Attributes:
        max_age: The age after which a change is deleted.
        max_size_mib: The most memory that the compressed changes may take in each replica, in MiB. Snapshots and
            backups grow by as much. Beyond it, the oldest changes are deleted early, of which `doctor` warns before.
    """

    max_age: Annotated[float, Meta(ge=1, extra={"duration": True})] = 400 * 86_400.0
    max_size_mib: Annotated[int, Meta(ge=1, le=4096)] = 128

    @property
    def max_bytes(self) -> int:
        return self.max_size_mib << 20


OtlpEndpoint = Annotated[
    str,
    Meta(
        pattern=r"^(https?://[^\s@?]+|[^\s@/]+:[0-9]+|)$",
        description="the URL of an OpenTelemetry collector, or HOST:PORT for one without TLS",
    ),
]


class TraceExport(Section, frozen=True):
    """The export of the control plane's own traces over OTLP (docs/observability/monitoring.md).

    Attributes:
        enabled: Whether to export traces even without `endpoint`. They then go to `OTEL_EXPORTER_OTLP_ENDPOINT`, or to
            localhost.
        endpoint: The collector's URL, or `HOST:PORT` for a collector without TLS. Setting it enables the export.
    """

    enabled: bool = False
    endpoint: OtlpEndpoint = ""


class Tracing(Section, frozen=True):
    open_telemetry: TraceExport = TraceExport()


class MetricExport(Section, frozen=True):
    """The export of the control plane's own metrics over OTLP (docs/observability/monitoring.md).

    Attributes:
        enabled: Whether to export metrics if `endpoint` or `OTEL_EXPORTER_OTLP_ENDPOINT` is set.
        endpoint: The collector's URL, or `HOST:PORT` for a collector without TLS.
        interval: The time between two exports.
    """

    enabled: bool = True
    endpoint: OtlpEndpoint = ""
    interval: Annotated[float, Meta(ge=1, extra={"duration": True})] = 30.0


class MetricSettings(Section, frozen=True):
    open_telemetry: MetricExport = MetricExport()


class Defaults(Section, frozen=True):
    """The default behaviour of meshes, and the resources that a new cluster creates.

    Attributes:
        compatibility: The Kuma version whose behaviour new meshes follow.
        restrict_outbound: Whether a transparent proxy without `reachableBackends` reaches no service, and one without a
            MeshPassthrough nothing outside the mesh. If null, that is so in meshes of Kuma 3.0, but not of 2.14.
        access_log_dirs: The directories on a proxy's host in which policies may write access logs, if the proxy's
            runner names none itself, as with kuma-dp. `/` allows every file, as in Kuma.
        skip_mesh_creation: Whether to skip creating the mesh `default`.
        mtls: Whether the mesh `default` is created with mutual TLS. Without it, as in Kuma, everybody who can reach a
            proxy can call its application.
        mesh_services_mode: The `meshServices.mode` with which the mesh `default` is created if `compatibility` is 2.14.
            Kuma's default is `Disabled`.
        skip_hostname_generators: Whether to skip creating the default HostnameGenerators.
        security_profile: The set of security defaults (docs/security/roles.md). `strict` has safe defaults, and
            `compatible` has those of Kuma and of earlier releases. `auto` means `strict`, unless the cluster was
            founded by an earlier release or with `compatible`.
    """

    compatibility: Literal["2.14", "3.0"] = "2.14"
    restrict_outbound: bool | None = None
    access_log_dirs: tuple[str, ...] = ()
    skip_mesh_creation: bool = False
    mtls: bool = True
    mesh_services_mode: Literal["Disabled", "Everywhere", "ReachableBackends", "Exclusive"] = "Exclusive"
    skip_hostname_generators: bool = False
    security_profile: Literal["auto", "strict", "compatible"] = "auto"


class StoreSettings(Section, frozen=True):
    """The storage of resources.

    Attributes:
        unsafe_delete: Whether to allow deleting a Mesh that still has Dataplanes, or a Zone that is still connected.
    """

    unsafe_delete: bool = False
    kubernetes: KubernetesStore = KubernetesStore()


# --- zones --------------------------------------------------------------------------------


class ZoneToken(Section, frozen=True):
    """The token with which this zone authenticates to Global.

    Attributes:
        token_inline: The token itself.
        token_path: The file that contains the token. It is read again for each connection.
    """

    token_inline: Secret = ""
    token_path: str = ""


class ZoneKds(Section, frozen=True):
    """This zone's connection to Global, over which resources are synchronized (KDS).

    Attributes:
        root_ca_file: The file with the CA certificates that verify Global. If empty, the system's CAs are used.
        tls_skip_verify: Whether to accept any certificate from Global, without verifying it.
        max_msg_size: The maximum size of a received message, in bytes before compression.
    """

    root_ca_file: str = ""
    tls_skip_verify: bool = False
    max_msg_size: Annotated[int, Meta(ge=1 << 16, le=1 << 30)] = 10 << 20
    auth: ZoneToken = ZoneToken()


class ZoneCpAuth(Section, frozen=True):
    """The authentication of the zones that connect to Global.

    Attributes:
        type: How zones authenticate. `cpToken` is Kong Mesh's name for `zoneToken`. With `none`, any client may connect
            as any zone.
        zone_token: The issuing, renewal and expiry of the zone tokens of zone control planes.
    """

    type: Literal["zoneToken", "cpToken", "none"] = "zoneToken"
    zone_token: ProxyToken = ProxyToken()


class ZoneHealthCheck(Section, frozen=True):
    """The detection of unresponsive zones. Set both values to enable it, or neither.

    Attributes:
        poll_interval: How often each zone must send a health check to Global.
        timeout: The time without a health check after which Global ends a zone's streams.
    """

    poll_interval: Duration = 0.0
    timeout: Duration = 0.0


class GlobalKds(Section, frozen=True):
    """Global's KDS server, to which zones connect in order to synchronize resources.

    Attributes:
        interface: The IP address to listen on. If empty, the server listens on all IPv4 and IPv6 addresses.
        max_msg_size: The maximum size of a message, in bytes before compression.
        zone_insight_flush_interval: How often the counters in ZoneInsights may be written.
    """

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
    """Settings that take effect with `mode: zone`.

    Attributes:
        name: The name of this zone, which is fixed from its first start on. Only a zone with the name `default` can be
            named later, with `raftmesh zone name` or `raftmesh zone join`.
        global_address: The URL of the global control plane. Several URLs, separated by commas, are tried in turn.
    """

    name: str = "default"
    global_address: str = ""
    kds: ZoneKds = ZoneKds()


class GlobalSettings(Section, frozen=True):
    """Settings that take effect with `mode: global`."""

    kds: GlobalKds = GlobalKds()


class Multizone(Section, frozen=True):
    """The connections between zones and the global control plane, which is called Global below."""

    zone: ZoneSettings = ZoneSettings()
    global_: GlobalSettings = msgspec.field(default=GlobalSettings(), name="global")


# --- external authorities and encryption at rest --------------------------------------------


class VaultServer(Section, frozen=True):
    """The address of a Vault server, and the credentials for it.

    Attributes:
        address: The URL of the Vault server.
        ca_file: The file with the CA certificates that verify Vault. If empty, the system's CAs are used.
        namespace: The Vault Enterprise namespace, if any.
        token_file: The file that contains a Vault token. Set either this, or `role_id` and `secret_id_file`.
        role_id: The role ID for a login with AppRole.
        secret_id_file: The file that contains the secret ID for a login with AppRole.
        app_role_mount: The path at which the AppRole auth method is mounted.
    """

    address: str = ""
    ca_file: str = ""
    namespace: str = ""
    token_file: str = ""
    role_id: Secret = ""
    secret_id_file: str = ""
    app_role_mount: str = "approle"


class VaultPki(VaultServer, frozen=True):
    """A CA in Vault's PKI secrets engine.

    Attributes:
        mount: The path at which the PKI engine is mounted.
        role: The PKI role that signs the certificates.
    """

    mount: str = "pki"
    role: str = ""


class VaultTransit(VaultServer, frozen=True):
    """A master key in Vault's transit secrets engine.

    Attributes:
        mount: The path at which the transit engine is mounted.
        key_name: The name of the master key in the transit engine.
    """

    mount: str = "transit"
    key_name: str = ""


class AcmPca(Section, frozen=True):
    """A CA in AWS Private CA (ACM PCA).

    Attributes:
        arn: The ARN of the private CA.
        endpoint: The URL of the AWS API. If empty, it is the endpoint of the ARN's region.
        profile: The name of the profile in `~/.aws/config` to use.
    """

    arn: str = ""
    endpoint: str = ""
    profile: str = ""


class IssuerRef(Section, frozen=True):
    """The reference to the cert-manager issuer that signs the certificates.

    Attributes:
        name: The name of an Issuer in the system namespace, or of a ClusterIssuer.
        kind: The kind of the issuer, such as `Issuer` or `ClusterIssuer`.
        group: The API group of the issuer. Change it only for an external issuer.
    """

    name: str = ""
    kind: str = "Issuer"
    group: str = "cert-manager.io"


class CertManager(Section, frozen=True):
    """A CA that is a cert-manager issuer (docs/kubernetes/operations.md)."""

    issuer_ref: IssuerRef = IssuerRef()


class AuthoritySettings(Section, frozen=True):
    """An external CA to which Meshes can refer (docs/security/ca-rotation.md).

    Set exactly one of `vault`, `acmpca`, `certmanager` and `command`.

    Attributes:
        name: The unique name by which Meshes refer to this CA.
        meshes: The meshes that may use this CA; `*` means all.
        command: The absolute path of a program that signs certificates, followed by its arguments.
    """

    name: str = ""
    meshes: tuple[str, ...] = ()
    vault: VaultPki | None = None
    acmpca: AcmPca | None = None
    certmanager: CertManager | None = None
    command: tuple[str, ...] = ()


class Encryption(Section, frozen=True):
    """The master keys for encryption at rest (docs/security/key-rotation.md).

    Attributes:
        key_file: The file with the master keys, one on each line. Each key is 32 bytes in base64.
        key: The master keys themselves, separated by commas. Each key is 32 bytes in base64.
    """

    vault: VaultTransit = VaultTransit()
    key_file: str = ""
    key: Secret = ""


# --- the replicated log -------------------------------------------------------------------


class StatefulSet(Section, frozen=True):
    """Settings for replicas in a StatefulSet. The Helm chart sets them (docs/kubernetes/operations.md).

    Attributes:
        name: The name of the StatefulSet. Leave it empty if the replicas do not run in one.
        secret: The name of the Secret that holds the cluster's CA and the record of its replicas.
        host_names: The host names for which each replica's certificate is valid.
        webhook_configuration: The name of the MutatingWebhookConfiguration and the ValidatingWebhookConfiguration into
            which the CA certificate is written. If empty, it is written into none.
    """

    name: str = ""
    secret: str = "raftmesh-replicas"
    host_names: tuple[str, ...] = ()
    webhook_configuration: str = ""


class Raft(Section, frozen=True):
    """The Raft log, in which the replicas of a cluster store all resources.

    Attributes:
        node_id: The name of this replica. It must match the replica's certificate.
        data_dir: The directory in which the log and its snapshots are stored.
        listen: The `HOST:PORT` on which this replica listens for other replicas. An empty host means all addresses.
        advertise: The `HOST:PORT` at which other replicas reach this one.
        peers: The other replicas, each as `ID=HOST:PORT`. Leave it empty for a cluster of one replica.
        seeds: Further addresses, each as `HOST:PORT`, at which a member looks for peers that have moved.
        join: Whether this replica joins an existing cluster. It then waits until it is added as a member.
        tls_dir: The directory with the cluster's CA certificate, `ca.pem`, and this replica's certificate and key.
        cluster_id: The cluster's ID in the log. If empty, it is the hash of the CA. A replica that joins with a token
            sets it automatically.
        embedded: Whether the store and the worker run in one process. With `auto`, they do if there is one worker, no
            peer and no StatefulSet.
        election_timeout: How long a follower waits at least for a silent leader before it starts an election. Choose at
            least ten times the round-trip time between replicas.
    """

    node_id: str = "cp-1"
    data_dir: str = "/var/lib/raftmesh"
    listen: str = ":5683"
    advertise: str = ""
    peers: tuple[str, ...] = ()
    seeds: tuple[str, ...] = ()
    join: bool = False
    tls_dir: str = ""
    cluster_id: str = ""
    embedded: Literal["auto", "always", "never"] = "auto"
    election_timeout: Annotated[float, Meta(ge=0.1, le=60, extra={"duration": True})] = 0.5
    stateful_set: StatefulSet = StatefulSet()


class ClusterSettings(Section, frozen=True):
    """The name and the secret with which hosts form a cluster by themselves (docs/start/template.md).

    Attributes:
        dns_name: A DNS name with the addresses of all replicas. It is in their certificates and in join tokens, and
            replicas, proxies, zones and clients use it when no address that they know responds.
        secret_file: A file with the secret that lets a host found or join the cluster of `dnsName`. While the secret
            is being replaced, it has one on each line. Changes need no restart.
    """

    dns_name: str = ""
    secret_file: str = ""


class Config(Section, frozen=True):
    """The top-level settings of a control plane.

    Attributes:
        mode: The role of this control plane. A `zone` serves proxies, and `global` shares meshes and policies with the
            zones.
        environment: The platform of this control plane. With `kubernetes`, resources also come from a Kubernetes
            cluster (docs/howto/kubernetes.md).
        workers: The number of worker processes that serve the API and the proxies.
        external_authorities: The external CAs that Meshes may use (docs/security/ca-rotation.md).
    """

    mode: Literal["zone", "global"] = "zone"
    environment: Literal["universal", "kubernetes"] = "universal"
    workers: Annotated[int, Meta(ge=1, le=64)] = 1
    general: General = General()
    log: Log = Log()
    raft: Raft = Raft()
    cluster: ClusterSettings = ClusterSettings()
    store: StoreSettings = StoreSettings()
    history: HistorySettings = HistorySettings()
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
    # The whole list is secret, because the arguments of a command may contain credentials.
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
        """Whether the store and the worker run in one process."""
        if self.raft.embedded == "auto":
            return not (self.raft.peers or self.raft.stateful_set.name) and self.workers == 1
        return self.raft.embedded == "always"
