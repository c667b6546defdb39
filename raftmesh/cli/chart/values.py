"""The values of the Helm chart. `make reference` writes values.yaml, its schema and the reference page from them.

Names are those of Kuma's chart where they mean the same. Docstrings describe each value as `name: meaning.`
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, field
from msgspec import inspect as mi

Name = Annotated[str, Meta(pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", max_length=63)]
OptionalName = Annotated[str, Meta(pattern=r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$", max_length=253)]
Port = Annotated[int, Meta(ge=1, le=65535)]
NodePort = Annotated[int, Meta(ge=0, le=65535)]
ServiceType = Literal["ClusterIP", "NodePort", "LoadBalancer"]
Object = dict[str, Any]
Prefix = Annotated[str, Meta(pattern=r"^([a-z]([-a-z0-9]*[a-z0-9])?)?$", max_length=30)]
Digest = Annotated[str, Meta(pattern=r"^(sha256:[0-9a-f]{64})?$")]
Duration = Annotated[str, Meta(pattern=r"^([0-9]+[hms])+$")]
OptionalDuration = Annotated[str, Meta(pattern=r"^([0-9]+[hms])*$")]


def _requests(cpu: str, memory: str) -> Any:
    return field(default_factory=lambda: {"requests": {"cpu": cpu, "memory": memory}})


class Section(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Base of all sections.

    annotations: of the Service. resources: requests and limits of the container. node_selector, tolerations,
    priority_class_name: as in a Pod. pod_annotations: added to each pod. pod_labels: added to each pod. node_port: on
    each node; 0 lets Kubernetes choose. type: of the Service. port: of the Service. enabled: whether it is created.
    """


class Image(Section, frozen=True):
    """The one image of control plane, sidecar and init container: `REGISTRY/REPOSITORY:TAG`.

    Under a parent chart, only `registry` applies, because the other values describe the parent's own images.

    registry: to which you pushed the image; "" for one that the nodes have. repository: its name. tag: "" for the
    chart's version. digest: `sha256:…`, which then decides instead of the tag. pull_policy: as in a container.
    """

    registry: str = ""
    repository: Annotated[str, Meta(min_length=1)] = "raftmesh"
    tag: str | int = ""
    digest: Digest = ""
    pull_policy: Literal["", "Always", "IfNotPresent", "Never"] = "IfNotPresent"


class OwnImage(Section, frozen=True):
    """Takes precedence over `global.image`. Under a parent chart, set the image here.

    registry, repository, tag, digest, pull_policy: as in `global.image`; "" for the value there.
    """

    registry: str = ""
    repository: str = ""
    tag: str | int = ""
    digest: Digest = ""
    pull_policy: Literal["", "Always", "IfNotPresent", "Never"] = ""


class Global(Section, frozen=True):
    """Shared with a parent chart, so Helm accepts unknown values here.

    image_registry: the registry, if neither `image` nor `global.image` names one. image_pull_secrets: Secrets for the
    chart's own pods, each as a name or as `{name: NAME}`.
    """

    image: Image = Image()
    image_registry: str = ""
    image_pull_secrets: tuple[str | dict[Literal["name"], str], ...] = ()


class Exposure(Section, frozen=True):
    """Base of the sections for Services.

    load_balancer_source_ranges, load_balancer_class, load_balancer_ip, external_traffic_policy: as in a Service.
    """

    annotations: dict[str, str] = {}
    load_balancer_source_ranges: tuple[str, ...] = ()
    load_balancer_class: str = ""
    load_balancer_ip: str = field(default="", name="loadBalancerIP")
    external_traffic_policy: Literal["", "Cluster", "Local"] = ""


class Service(Exposure, frozen=True):
    """The Service for proxies, webhooks and the API.

    name: "" for `raftmesh-control-plane`.
    """

    name: OptionalName = ""
    type: ServiceType = "ClusterIP"


class ZoneSyncService(Exposure, frozen=True):
    """The Service of a global control plane for its zones."""

    type: ServiceType = "LoadBalancer"
    port: Port = 5685
    node_port: NodePort = 0


class Persistence(Section, frozen=True):
    """The volume of each replica.

    size: a larger one [expands the volumes](../kubernetes/operations.md#expand-the-volumes). storage_class: "" for the
    cluster's default; it cannot change in an upgrade.
    """

    size: Annotated[str, Meta(pattern=r"^[0-9]+(\.[0-9]+)?([KMGT]i|[kMGT])?$")] = "2Gi"
    storage_class: str = ""


class Defaults(Section, frozen=True):
    """skip_mesh_creation: do not create the mesh `default`."""

    skip_mesh_creation: bool = False


class ZoneToken(Section, frozen=True):
    """secret_name: a Secret whose key `token` has the token with which this zone authenticates to Global."""

    secret_name: OptionalName = ""


class IssuerRef(Section, frozen=True):
    """name: of the issuer; "" for a CA that the chart has cert-manager create. kind: such as `ClusterIssuer`. group:
    differs for an external issuer."""

    name: OptionalName = ""
    kind: str = "Issuer"
    group: str = "cert-manager.io"


class CertManager(Section, frozen=True):
    """[cert-manager](../kubernetes/cert-manager.md) issues and renews the certificate of all servers.

    enabled: whether the chart creates a Certificate. duration: its lifetime. renew_before: "" for a third of that.
    """

    enabled: bool = False
    # A third of it must exceed the 30 days before its expiry in which doctor and the alerts warn of a certificate.
    duration: Duration = "2880h"
    renew_before: OptionalDuration = ""
    issuer_ref: IssuerRef = IssuerRef()


class ServerCertificate(Section, frozen=True):
    """secret_name: a Secret with `tls.crt`, `tls.key` and `ca.crt` for all servers; "" for certificates that the
    replicas issue and renew. With cert-manager, the Secret that it writes; "" for `raftmesh-tls`."""

    secret_name: OptionalName = ""
    cert_manager: CertManager = CertManager()


class GlobalCa(Section, frozen=True):
    """How a zone verifies Global; by default, with the system's CAs.

    secret_name: a Secret whose key `ca.crt` has the CA. cert: instead, the CA as PEM. create: only for the values of
    Kuma's chart; `cert` does not need it. skip_verify: accept any certificate.
    """

    secret_name: OptionalName = ""
    cert: str = ""
    create: bool = False
    skip_verify: bool = False


class Tls(Section, frozen=True):
    """host_names: further names and addresses in the replicas' certificates, by which virtual machines, zones and
    users reach them from outside the cluster. cluster_domain: the DNS domain of the cluster."""

    host_names: tuple[str, ...] = ()
    cluster_domain: str = "cluster.local"
    general: ServerCertificate = ServerCertificate()
    kds_zone_client: GlobalCa = GlobalCa()


class DisruptionBudget(Section, frozen=True):
    """A PodDisruptionBudget, which lets one pod be evicted at a time."""

    enabled: bool = True


class Workload(Section, frozen=True):
    """Base of the sections for pods.

    affinity: as in a Pod; its `podAntiAffinity` replaces the chart's. topology_spread_constraints: as in a Pod;
    without a `labelSelector`, they count these pods. container_security_context: merged over one that meets the Pod
    Security level `restricted`. service_account_annotations: of the pods' ServiceAccount, such as a cloud role.
    """

    node_selector: dict[str, str] = {}
    tolerations: tuple[Object, ...] = ()
    affinity: Object = {}
    topology_spread_constraints: tuple[Object, ...] = ()
    priority_class_name: str = ""
    pod_annotations: dict[str, str] = {}
    pod_labels: dict[str, str] = {}
    container_security_context: Object = {}
    service_account_annotations: dict[str, str] = {}
    pod_disruption_budget: DisruptionBudget = DisruptionBudget()


class ControlPlane(Workload, frozen=True):
    """mode: a zone, or the global control plane. environment: with `universal`, it has no CRDs and no webhooks, and
    resources are written through its API. zone: the name of this zone; "" for `default`. kds_global_address: the URL of
    Global, such as `grpcs://global.example.com:5685`; it requires `zone`. replicas: 3 tolerate the loss of one, 5 of
    two; 1 is for trying it. log_level: the least severe that is logged. config: any [settings](settings.md), as a map
    or as YAML text; they take precedence over those that the chart derives. env_vars: environment variables of the
    replicas. injector_failure_policy: with `Ignore`, pods start without a sidecar while no replica responds.
    pod_anti_affinity: whether replicas should, or must, run on different nodes. termination_grace_period_seconds: the
    longest time that a replica waits until the others can spare it. pod_security_context: of the replicas and zone
    proxies; null or `{enabled: false}` leaves the user and the group to OpenShift. env_var_entries: more variables as
    in a container's `env`, so also from Secrets. env_from: as in a container. host_network: use the node's network,
    where the API server cannot reach pods. dns_config: as in a Pod. extra_volumes: more volumes of the pods.
    extra_volume_mounts: more mounts of the control plane's container. extra_containers: more containers, such as Vault
    Agent. extra_secrets: Secrets to mount, for files that `config` names. exempt_service_accounts: accounts of the
    system namespace whose writes the webhooks do not check, such as that of Kuma during a takeover."""

    mode: Literal["zone", "global"] = "zone"
    environment: Literal["kubernetes", "universal"] = "kubernetes"
    zone: OptionalName = ""
    kds_global_address: Annotated[str, Meta(pattern=r"^(grpcs?://.+)?$")] = ""
    replicas: Literal[1, 3, 5, 7] = 3
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    config: str | Object | None = None
    env_vars: dict[str, str | int | bool] = {}
    env_var_entries: tuple[Object, ...] = ()
    env_from: tuple[Object, ...] = ()
    injector_failure_policy: Literal["Fail", "Ignore"] = "Fail"
    resources: Object = _requests("100m", "256Mi")
    pod_anti_affinity: Literal["preferred", "required"] = "preferred"
    termination_grace_period_seconds: Annotated[int, Meta(ge=30)] = 120
    host_network: bool = False
    dns_config: Object = {}
    pod_security_context: Object = field(
        default_factory=lambda: {"runAsUser": 5678, "runAsGroup": 5678, "fsGroup": 5678}
    )
    extra_secrets: tuple[MountedSecret, ...] = ()
    extra_volumes: tuple[Object, ...] = ()
    extra_volume_mounts: tuple[Object, ...] = ()
    extra_containers: tuple[Object, ...] = ()
    exempt_service_accounts: tuple[Name, ...] = ()
    service: Service = field(default_factory=Service)
    global_zone_sync_service: ZoneSyncService = field(default_factory=ZoneSyncService)
    persistence: Persistence = Persistence()
    defaults: Defaults = Defaults()
    zone_token: ZoneToken = ZoneToken()
    tls: Tls = Tls()


class MountedSecret(Section, frozen=True):
    """name: of the Secret. mount_path: the directory of its files."""

    name: Name
    mount_path: str


class SidecarContainer(Section, frozen=True):
    """resources: `cpu` and `memory` of the sidecar's `requests` and `limits`, in place of the injector's defaults."""

    resources: Object = {}


class InitContainer(Section, frozen=True):
    """resources: the same for the init container."""

    resources: Object = {}


class DataPlane(Section, frozen=True):
    sidecar_container: SidecarContainer = field(default_factory=SidecarContainer)
    init_container: InitContainer = field(default_factory=InitContainer)


class IngressService(Exposure, frozen=True):
    type: ServiceType = "LoadBalancer"
    port: Port = 10001
    node_port: NodePort = 0


class EgressService(IngressService, frozen=True):
    type: ServiceType = "ClusterIP"
    port: Port = 10002


class Ingress(Workload, frozen=True):
    """The zone ingress, through which other zones call this one.

    enabled: whether it is installed. replicas: of its Deployment. log_level: of its runner.
    """

    enabled: bool = False
    replicas: Annotated[int, Meta(ge=0)] = 2
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    resources: Object = _requests("50m", "64Mi")
    service: IngressService = field(default_factory=IngressService)


class Egress(Ingress, frozen=True):
    """The zone egress, through which this zone calls other zones and external services."""

    service: EgressService = field(default_factory=EgressService)


class NodeAgent(Section, frozen=True):
    """The [node agent](../kubernetes/node-agent.md), with which the pods of the mesh need no privileges.

    enabled: whether it is installed, and new pods rely on it. namespace: of its DaemonSet, which needs the Pod Security
    level `privileged`; "" for the system namespace. netns_dir: where the container runtime mounts the network
    namespaces of pods. affinity: as in a Pod.
    """

    enabled: bool = False
    namespace: OptionalName = "kube-system"
    netns_dir: Annotated[str, Meta(pattern=r"^/.+")] = "/var/run/netns"
    # On a busy node it gets no more CPU than this. Its four installers, of 0.4 s each, must end within their minute.
    resources: Object = _requests("100m", "96Mi")
    node_selector: dict[str, str] = {}
    tolerations: tuple[Object, ...] = field(default_factory=lambda: ({"operator": "Exists"},))
    priority_class_name: str = "system-node-critical"
    affinity: Object = {}
    pod_labels: dict[str, str] = {}
    pod_annotations: dict[str, str] = {}


class PodMonitor(Section, frozen=True):
    """A PodMonitor for the replicas."""

    enabled: bool = False


class ServiceMonitor(Section, frozen=True):
    """A ServiceMonitor for the replicas, instead of the PodMonitor."""

    enabled: bool = False


class ScrapeConfig(Section, frozen=True):
    """A ScrapeConfig for the proxies that a MeshMetric selects."""

    enabled: bool = False


class PrometheusRule(Section, frozen=True):
    """A PrometheusRule with the alerts of `raftmesh install observability`."""

    enabled: bool = False


class Monitoring(Section, frozen=True):
    """[Connects Prometheus](../kubernetes/chart.md#prometheus).

    scrape_annotations: give the replicas' pods the annotations `prometheus.io/*`. labels: of the objects below, by
    which your Prometheus selects them. interval: between two scrapes.
    """

    scrape_annotations: bool = True
    labels: dict[str, str] = {}
    interval: Duration = "15s"
    pod_monitor: PodMonitor = PodMonitor()
    service_monitor: ServiceMonitor = ServiceMonitor()
    scrape_config: ScrapeConfig = ScrapeConfig()
    prometheus_rule: PrometheusRule = PrometheusRule()


class NetworkPolicy(Section, frozen=True):
    """A [NetworkPolicy](../kubernetes/chart.md#a-networkpolicy) for connections to the replicas. Each list has peers,
    as in a rule's `from`.

    webhooks_from: the API server; required. metrics_from: Prometheus; empty for nobody. api_from: clients of the API
    and the web UI; empty for nobody. clients_from: proxies, or the zones of a global control plane; empty for everyone.
    """

    enabled: bool = False
    webhooks_from: tuple[Object, ...] = ()
    metrics_from: tuple[Object, ...] = ()
    api_from: tuple[Object, ...] = ()
    clients_from: tuple[Object, ...] = ()


class TeamRoles(Section, frozen=True):
    """[Roles for teams](../kubernetes/chart.md#roles-for-teams).

    aggregate_to_view: Kubernetes' roles `view`, `edit` and `admin` may read the mesh's resources. aggregate_to_edit:
    `edit` and `admin` may also write policies.
    """

    aggregate_to_view: bool = True
    aggregate_to_edit: bool = False


class Values(Section, frozen=True):
    """enabled: for the `condition` of a parent chart. name_override: replaces `raftmesh` in the names of all objects
    and in the label `app.kubernetes.io/name`, for a second release in one cluster. fullname_override: replaces it in
    the names only. namespace_override: the system namespace, if it is not the release's; it must exist. common_labels:
    added to all objects and pods, except the CRDs.
    namespace_allow_list: the only namespaces in which the control plane has rights, besides its own; they must exist.
    Empty for all. skip_rbac: create no roles and bindings. install_crds: install and upgrade the
    CustomResourceDefinitions. gateway_instances: run builtin gateways for MeshGatewayInstances; the control plane then
    may create Deployments and Services in the namespaces of the mesh. gateways: implement the Gateways of the Gateway
    API; the control plane then may create Deployments, Services and ServiceAccounts there. gateway_secrets: let
    Gateways use TLS Secrets outside the release's namespace; the control plane then may read all Secrets there."""

    enabled: bool = True
    name_override: Prefix = ""
    fullname_override: Prefix = ""
    namespace_override: Annotated[str, Meta(pattern=r"^([a-z0-9]([-a-z0-9]*[a-z0-9])?)?$", max_length=63)] = (
        ""
    )
    common_labels: dict[str, str] = {}
    namespace_allow_list: tuple[Name, ...] = ()
    skip_rbac: bool = field(default=False, name="skipRBAC")
    install_crds: bool = True
    gateway_instances: bool = False
    gateways: bool = False
    gateway_secrets: bool = False
    global_: Global = field(default=Global(), name="global")
    image: OwnImage = OwnImage()
    control_plane: ControlPlane = field(default_factory=ControlPlane)
    data_plane: DataPlane = field(default_factory=DataPlane)
    node_agent: NodeAgent = field(default_factory=NodeAgent)
    ingress: Ingress = field(default_factory=Ingress)
    egress: Egress = field(default_factory=Egress)
    monitoring: Monitoring = field(default_factory=Monitoring)
    network_policy: NetworkPolicy = NetworkPolicy()
    team_roles: TeamRoles = TeamRoles()


def _empty_value(declared: mi.Type) -> Object | list[Any] | None:
    """Return what null means for a map or a list; None for the other types, which must not be null."""
    if isinstance(declared, mi.DictType):
        return {}
    return [] if isinstance(declared, mi.VarTupleType) else None


def with_empty_values(values: Object, section: type[msgspec.Struct] = Values) -> Object:
    """Return the values with an empty map or list for each that is null. As in Helm, it does not get its default."""
    declared = mi.type_info(section)
    assert isinstance(declared, mi.StructType)
    result = dict(values)
    for member in declared.fields:
        name = member.encode_name
        if name in values and values[name] is None:
            result[name] = _empty_value(member.type)
        elif isinstance(member.type, mi.StructType) and isinstance(values.get(name), dict):
            result[name] = with_empty_values(values[name], member.type.cls)
    return result


def default_values() -> Object:
    """Return the content of values.yaml."""
    document: Object = msgspec.json.decode(msgspec.json.encode(Values()))
    return document
