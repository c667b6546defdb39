"""All settings of the control plane, with their types, bounds and defaults. Large sections have their own modules.

Names and defaults are Kuma's if Kuma has the setting, so that an existing settings file keeps working; most
others are in `raft`, `workers` and `log`. Loading, environment variables, errors and `/config` are derived from
these declarations (`cp/runtime/settings/loader.py`).

Durations are seconds (float) once read, and written as Go writes them: `500ms`, `10s`, `72h`.
"""

from __future__ import annotations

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
    """`data_source_dir`: contains the files to which resources may refer (docs/security/mtls.md); "": none.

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
    """Traces of the control plane over OTLP (docs/observability/monitoring.md).

    enabled: export also without `endpoint`, to OTEL_EXPORTER_OTLP_ENDPOINT or localhost. endpoint: the URL of the
    collector, or `HOST:PORT` for one without TLS.
    """

    enabled: bool = False
    endpoint: OtlpEndpoint = ""


class Tracing(Section, frozen=True):
    open_telemetry: TraceExport = TraceExport()


class MetricExport(Section, frozen=True):
    """Metrics of the control plane over OTLP (docs/observability/monitoring.md).

    enabled: export if `endpoint` or OTEL_EXPORTER_OTLP_ENDPOINT is set. interval: between two exports. endpoint:
    the URL of the collector, or `HOST:PORT` for one without TLS.
    """

    enabled: bool = True
    endpoint: OtlpEndpoint = ""
    interval: Annotated[float, Meta(ge=1, extra={"duration": True})] = 30.0


class MetricSettings(Section, frozen=True):
    open_telemetry: MetricExport = MetricExport()


class Defaults(Section, frozen=True):
    """`compatibility`: the Kuma version of new meshes. `restrict_outbound`: whether a transparent proxy without
    `reachableBackends` reaches nothing; null: as in the line of its mesh (3.0: nothing, 2.14: everything).
    skip_mesh_creation: do not create the mesh `default`. mesh_services_mode: its `meshServices.mode` when it is
    created with `compatibility` 2.14; Kuma's is `Disabled`. skip_hostname_generators: do not create the default
    HostnameGenerators. access_log_dirs: the directories in which policies may write logs on the hosts of proxies whose
    runner names none, such as kuma-dp; `/` allows every file, as in Kuma. security_profile: `strict` has safe defaults,
    and `compatible` those of Kuma and of earlier releases (docs/security/profile.md); `auto` is `strict`, unless the
    cluster was founded by an earlier release or with `compatible`."""

    compatibility: Literal["2.14", "3.0"] = "2.14"
    restrict_outbound: bool | None = None
    access_log_dirs: tuple[str, ...] = ()
    skip_mesh_creation: bool = False
    mesh_services_mode: Literal["Disabled", "Everywhere", "ReachableBackends", "Exclusive"] = "Exclusive"
    skip_hostname_generators: bool = False
    security_profile: Literal["auto", "strict", "compatible"] = "auto"


class StoreSettings(Section, frozen=True):
    """unsafe_delete: allow deleting a Mesh that has Dataplanes, or a Zone that is connected."""

    unsafe_delete: bool = False
    kubernetes: KubernetesStore = KubernetesStore()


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
    name: of this zone, from its first start on. With `default`, `raftmesh zone name` or `zone join` can name it later.
    disable_origin_label_validation: accept policies without the label `kuma.io/origin` in a zone that has a Global."""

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


class IssuerRef(Section, frozen=True):
    """name: of an Issuer in the system namespace, or of a ClusterIssuer. kind: which of the two. group: differs for an
    external issuer."""

    name: str = ""
    kind: str = "Issuer"
    group: str = "cert-manager.io"


class CertManager(Section, frozen=True):
    """An issuer of cert-manager (docs/kubernetes/cert-manager.md)."""

    issuer_ref: IssuerRef = IssuerRef()


class AuthoritySettings(Section, frozen=True):
    """A CA that Meshes can name (docs/security/external-authorities.md). meshes: those that may, or "*". name: by
    which they do. command: a program that signs, with its arguments."""

    name: str = ""
    meshes: tuple[str, ...] = ()
    vault: VaultPki | None = None
    acmpca: AcmPca | None = None
    certmanager: CertManager | None = None
    command: tuple[str, ...] = ()


class Encryption(Section, frozen=True):
    """Master keys for encryption at rest (docs/security/encryption.md). key_file, key: one or more keys in base64."""

    vault: VaultTransit = VaultTransit()
    key_file: str = ""
    key: Secret = ""


# --- the replicated log -------------------------------------------------------------------


class StatefulSet(Section, frozen=True):
    """For replicas that are the pods of a StatefulSet; the Helm chart sets these (docs/kubernetes/operations.md).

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
    be silent; at least ten round trips. cluster_id: the ID in the log; "" for the hash of the CA. A replica that
    joins with a token sets it by itself."""

    node_id: str = "cp-1"
    data_dir: str = "/var/lib/raftmesh"
    listen: str = "0.0.0.0:5683"
    advertise: str = ""
    peers: tuple[str, ...] = ()
    join: bool = False
    tls_dir: str = ""
    cluster_id: str = ""
    embedded: Literal["auto", "always", "never"] = "auto"
    election_timeout: Annotated[float, Meta(ge=0.1, le=60, extra={"duration": True})] = 0.5
    stateful_set: StatefulSet = StatefulSet()


class Config(Section, frozen=True):
    """mode: a zone, which serves proxies, or the global control plane of zones. environment: with `kubernetes`,
    resources also come from a cluster (docs/kubernetes/README.md). workers: processes that serve the API and proxies.
    external_authorities: the CAs outside that Meshes may use (docs/security/external-authorities.md)."""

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
