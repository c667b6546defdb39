"""The values of the Helm chart. `make reference` writes values.yaml, its schema and the reference page from them.

A value has the same name as in Kuma's chart if it means the same. The reference page takes its descriptions from the
`Attributes:` sections of the docstrings.
"""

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
    """The base of all sections. Values are written in camel case, and an unknown value is an error."""


class Image(Section, frozen=True):
    """The image of the control plane, the sidecar and the init container: `REGISTRY/REPOSITORY:TAG`.

    Under a parent chart, only `registry` applies, because the other values describe the parent's own images.

    Attributes:
        registry: The registry to which you pushed the image. If empty, `global.imageRegistry` applies. Leave both empty
            for an image that is already on the nodes.
        repository: The name of the image in the registry.
        tag: The tag of the image. If empty, the chart's version is used.
        digest: The digest of the image, as `sha256:…`. It takes precedence over the tag.
        pull_policy: The `imagePullPolicy` of the containers.
    """

    registry: str = ""
    repository: Annotated[str, Meta(min_length=1)] = "raftmesh"
    tag: str | int = ""
    digest: Digest = ""
    pull_policy: Literal["", "Always", "IfNotPresent", "Never"] = "IfNotPresent"


class OwnImage(Section, frozen=True):
    """The image settings that take precedence over `global.image`. Under a parent chart, set the image here.

    Attributes:
        registry: The registry to which you pushed the image. If empty, that of `global.image` applies.
        repository: The name of the image in the registry. If empty, that of `global.image` applies.
        tag: The tag of the image. If both `tag` and `digest` are empty, those of `global.image` apply.
        digest: The digest of the image, as `sha256:…`. It takes precedence over the tag.
        pull_policy: The `imagePullPolicy` of the containers. If empty, that of `global.image` applies.
    """

    registry: str = ""
    repository: str = ""
    tag: str | int = ""
    digest: Digest = ""
    pull_policy: Literal["", "Always", "IfNotPresent", "Never"] = ""


class Global(Section, frozen=True):
    """The values that are shared with a parent chart. For that reason, Helm accepts unknown values here.

    Attributes:
        image_registry: The registry of the image, if neither `image` nor `global.image` names one.
        image_pull_secrets: The image pull Secrets of the chart's own pods, each as a name or as `{name: NAME}`.
    """

    image: Image = Image()
    image_registry: str = ""
    image_pull_secrets: tuple[str | dict[Literal["name"], str], ...] = ()


class Exposure(Section, frozen=True):
    """The base of the sections that configure a Service.

    Attributes:
        annotations: The annotations of the Service.
        load_balancer_source_ranges: The CIDR ranges of the clients that the load balancer admits.
        load_balancer_class: The load balancer implementation. If empty, the cluster's default is used.
        load_balancer_ip: The IP address to request for the load balancer.
        external_traffic_policy: Whether a node forwards external traffic to all pods (`Cluster`) or only to its own
            (`Local`). If empty, the default of Kubernetes applies.
        type: The type of the Service.
        port: The port of the Service.
        node_port: The port that the Service opens on each node. With 0, Kubernetes chooses one.
    """

    annotations: dict[str, str] = {}
    load_balancer_source_ranges: tuple[str, ...] = ()
    load_balancer_class: str = ""
    load_balancer_ip: str = field(default="", name="loadBalancerIP")
    external_traffic_policy: Literal["", "Cluster", "Local"] = ""


class Service(Exposure, frozen=True):
    """The Service through which proxies, the Kubernetes API server and API clients reach the control plane.

    Attributes:
        name: The name of the Service. If empty, it is `raftmesh-control-plane`.
    """

    name: OptionalName = ""
    type: ServiceType = "ClusterIP"


class ZoneSyncService(Exposure, frozen=True):
    """The Service through which zones connect to a global control plane."""

    type: ServiceType = "LoadBalancer"
    port: Port = 5685
    node_port: NodePort = 0


class Persistence(Section, frozen=True):
    """The persistent volume of each replica.

    Attributes:
        size: The size of the volume. Increasing it [expands the
            volumes](../kubernetes/operations.md#expand-the-volumes).
        storage_class: The StorageClass of the volume. If empty, the cluster's default is used. An upgrade cannot change
            it.
    """

    size: Annotated[str, Meta(pattern=r"^[0-9]+(\.[0-9]+)?([KMGT]i|[kMGT])?$")] = "2Gi"
    storage_class: str = ""


class Defaults(Section, frozen=True):
    """The resources that a new control plane creates.

    Attributes:
        skip_mesh_creation: Whether to skip creating the mesh `default`.
    """

    skip_mesh_creation: bool = False


class ZoneToken(Section, frozen=True):
    """The token with which this zone authenticates to the global control plane.

    Attributes:
        secret_name: The name of a Secret that has the token under the key `token`.
    """

    secret_name: OptionalName = ""


class IssuerRef(Section, frozen=True):
    """The cert-manager issuer that signs the certificate.

    Attributes:
        name: The name of the issuer. If empty, the chart has cert-manager create a CA.
        kind: The kind of the issuer, such as `ClusterIssuer`.
        group: The API group of the issuer. Change it only for an external issuer.
    """

    name: OptionalName = ""
    kind: str = "Issuer"
    group: str = "cert-manager.io"


class CertManager(Section, frozen=True):
    """The settings with which [cert-manager](../kubernetes/operations.md#cert-manager) issues the server certificate.

    Attributes:
        enabled: Whether the chart creates a Certificate.
        duration: The lifetime of the certificate.
        renew_before: How long before its expiry the certificate is renewed. If empty, a third of its lifetime.
    """

    enabled: bool = False
    # Renewal, with a third of the lifetime left, must come before doctor and the alerts warn, 30 days before expiry.
    duration: Duration = "2880h"
    renew_before: OptionalDuration = ""
    issuer_ref: IssuerRef = IssuerRef()


class ServerCertificate(Section, frozen=True):
    """The TLS certificate of all the control plane's servers.

    Attributes:
        secret_name: The name of a Secret with `tls.crt`, `tls.key` and `ca.crt`. If empty, the replicas issue and renew
            their own certificates. With cert-manager, this is the Secret that it writes, by default `raftmesh-tls`.
    """

    secret_name: OptionalName = ""
    cert_manager: CertManager = CertManager()


class GlobalCa(Section, frozen=True):
    """The CA with which a zone verifies the global control plane. By default, the system's CAs are trusted.

    Attributes:
        secret_name: The name of a Secret that has the CA certificate under the key `ca.crt`.
        cert: The CA certificate as PEM, as an alternative to `secret_name`.
        create: A switch that is accepted for compatibility with Kuma's chart. It requires `cert`, which also works
            without it.
        skip_verify: Whether to accept any certificate without verifying it.
    """

    secret_name: OptionalName = ""
    cert: str = ""
    create: bool = False
    skip_verify: bool = False


class Tls(Section, frozen=True):
    """The TLS settings of the control plane.

    Attributes:
        host_names: Additional DNS names and IP addresses for the replicas' certificates. List those by which virtual
            machines, zones and users reach the control plane from outside the cluster.
        cluster_domain: The DNS domain of the Kubernetes cluster.
    """

    host_names: tuple[str, ...] = ()
    cluster_domain: str = "cluster.local"
    general: ServerCertificate = ServerCertificate()
    kds_zone_client: GlobalCa = GlobalCa()


class DisruptionBudget(Section, frozen=True):
    """A PodDisruptionBudget that allows one pod to be evicted at a time.

    Attributes:
        enabled: Whether the chart creates the PodDisruptionBudget.
    """

    enabled: bool = True


class Workload(Section, frozen=True):
    """The base of the sections for the pods of the control plane and of the zone proxies.

    Attributes:
        node_selector: The labels that a node must have to run the pods.
        tolerations: The tolerations of the pods.
        affinity: The affinity rules of the pods. A `podAntiAffinity` here replaces the chart's own.
        topology_spread_constraints: The topology spread constraints of the pods. A constraint without a `labelSelector`
            counts the pods of this workload. Without any, the replicas are spread over nodes and zones.
        priority_class_name: The name of the pods' PriorityClass.
        pod_annotations: Additional annotations for each pod.
        pod_labels: Additional labels for each pod.
        container_security_context: The security context of the container. It is merged over one that meets the Pod
            Security level `restricted`.
        service_account_annotations: The annotations of the pods' ServiceAccount, for example to assign a cloud role.
        resources: The resource requests and limits of the container.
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
    """The control plane, whose replicas run as a StatefulSet.

    Attributes:
        mode: Whether this is the control plane of a zone or the global control plane.
        environment: The source of the mesh's resources. With `universal`, the chart installs no CRDs and no webhooks,
            and resources are written through the control plane's API.
        zone: The name of this zone. If empty, it is `default`.
        kds_global_address: The URL of the global control plane, such as `grpcs://global.example.com:5685`. It requires
            `zone`.
        replicas: The number of replicas. Three tolerate the loss of one, and five the loss of two. Use a single replica
            only for evaluation.
        log_level: The lowest severity that is logged.
        config: Any [settings](settings.md) of the control plane, as a map or as YAML text. They take precedence over
            those that the chart derives from other values.
        env_vars: Environment variables for the replicas, as a map from name to value.
        env_var_entries: Additional environment variables in the form of a container's `env`, which can also refer to
            Secrets.
        env_from: The ConfigMaps and Secrets whose keys become environment variables, in the form of a container's
            `envFrom`.
        injector_failure_policy: The failure policy of the sidecar injection webhooks. With `Ignore`, pods start without
            a sidecar while no replica responds.
        pod_anti_affinity: Whether the replicas should (`preferred`) or must (`required`) run on different nodes.
        termination_grace_period_seconds: The longest time, in seconds, that a terminating replica waits until the
            others can do without it.
        host_network: Whether the replicas use the node's network. Enable it if the Kubernetes API server cannot reach
            pods.
        dns_config: The DNS settings of the pods, in the form of a Pod's `dnsConfig`.
        pod_security_context: The pod security context of the replicas and of the zone proxies. Set it to null or to
            `{enabled: false}` to let OpenShift choose the user and the group.
        extra_secrets: Additional Secrets to mount, for files that `config` refers to.
        extra_volumes: Additional volumes for the pods.
        extra_volume_mounts: Additional volume mounts for the control plane's container.
        extra_containers: Additional containers for the pods, such as Vault Agent.
        exempt_service_accounts: The ServiceAccounts of the system namespace whose writes the webhooks do not check,
            such as Kuma's during a takeover.
    """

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
    """A Secret that is mounted read-only in the control plane's container.

    Attributes:
        name: The name of the Secret.
        mount_path: The directory in which the Secret's files appear.
    """

    name: Name
    mount_path: str


class SidecarContainer(Section, frozen=True):
    """The injected sidecar container.

    Attributes:
        resources: The `cpu` and `memory` of the sidecar's `requests` and `limits`. They override the injector's
            defaults.
    """

    resources: Object = {}


class InitContainer(Section, frozen=True):
    """The injected init container.

    Attributes:
        resources: The `cpu` and `memory` of the init container's `requests` and `limits`. They override the injector's
            defaults.
    """

    resources: Object = {}


class DataPlane(Section, frozen=True):
    """The containers that the control plane injects into the pods of the mesh."""

    sidecar_container: SidecarContainer = field(default_factory=SidecarContainer)
    init_container: InitContainer = field(default_factory=InitContainer)


class IngressService(Exposure, frozen=True):
    """The Service of the zone ingress."""

    type: ServiceType = "LoadBalancer"
    port: Port = 10001
    node_port: NodePort = 0


class EgressService(IngressService, frozen=True):
    """The Service of the zone egress."""

    type: ServiceType = "ClusterIP"
    port: Port = 10002


class Ingress(Workload, frozen=True):
    """The zone ingress, through which other zones call this one.

    Attributes:
        enabled: Whether the chart installs this zone proxy.
        replicas: The number of pods in the proxy's Deployment.
        log_level: The lowest severity that the proxy's runner, `raftmesh dp run`, logs.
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
    """The [node agent](../howto/pod-security.md), which redirects the pods' traffic, so that they need no
    privileges.

    Attributes:
        enabled: Whether the chart installs the node agent. New pods then rely on it.
        namespace: The namespace of the agent's DaemonSet, which needs the Pod Security level `privileged`. If empty,
            the system namespace is used.
        netns_dir: The directory on each node in which the container runtime mounts the network namespaces of pods.
        resources: The resource requests and limits of the agent's container.
        node_selector: The labels that a node must have to run the agent, in addition to `kubernetes.io/os: linux`.
        tolerations: The tolerations of the agent's pods. By default, they tolerate every taint.
        priority_class_name: The name of the PriorityClass of the agent's pods.
        affinity: The affinity rules of the agent's pods.
        pod_labels: Additional labels for each pod.
        pod_annotations: Additional annotations for each pod.
    """

    enabled: bool = False
    namespace: OptionalName = "kube-system"
    netns_dir: Annotated[str, Meta(pattern=r"^/.+")] = "/var/run/netns"
    # On a busy node, the agent gets only the CPU that it requests. That must be enough for four concurrent installers
    # of redirection rules, which need 0.4 s of CPU each, to finish within their timeout of one minute.
    resources: Object = _requests("100m", "96Mi")
    node_selector: dict[str, str] = {}
    tolerations: tuple[Object, ...] = field(default_factory=lambda: ({"operator": "Exists"},))
    priority_class_name: str = "system-node-critical"
    affinity: Object = {}
    pod_labels: dict[str, str] = {}
    pod_annotations: dict[str, str] = {}


class PodMonitor(Section, frozen=True):
    """A PodMonitor that scrapes the replicas.

    Attributes:
        enabled: Whether the chart creates the PodMonitor.
    """

    enabled: bool = False


class ServiceMonitor(Section, frozen=True):
    """A ServiceMonitor that scrapes the replicas, as an alternative to the PodMonitor.

    Attributes:
        enabled: Whether the chart creates the ServiceMonitor.
    """

    enabled: bool = False


class ScrapeConfig(Section, frozen=True):
    """A ScrapeConfig for the proxies that a MeshMetric selects.

    Attributes:
        enabled: Whether the chart creates the ScrapeConfig.
        token_secret: The Secret whose key `token` has the token with which Prometheus lists the proxies.
    """

    enabled: bool = False
    token_secret: str = "raftmesh-prometheus"


class PrometheusRule(Section, frozen=True):
    """A PrometheusRule with the alerts of `raftmesh install observability`.

    Attributes:
        enabled: Whether the chart creates the PrometheusRule.
    """

    enabled: bool = False


class Monitoring(Section, frozen=True):
    """The [integration with Prometheus](../kubernetes/operations.md#prometheus).

    Attributes:
        scrape_annotations: Whether the replicas' pods get the annotations `prometheus.io/*`.
        labels: The labels by which your Prometheus selects the PodMonitor, ServiceMonitor, ScrapeConfig and
            PrometheusRule.
        interval: The scrape interval of the PodMonitor, ServiceMonitor and ScrapeConfig.
    """

    scrape_annotations: bool = True
    labels: dict[str, str] = {}
    interval: Duration = "15s"
    pod_monitor: PodMonitor = PodMonitor()
    service_monitor: ServiceMonitor = ServiceMonitor()
    scrape_config: ScrapeConfig = ScrapeConfig()
    prometheus_rule: PrometheusRule = PrometheusRule()


class NetworkPolicy(Section, frozen=True):
    """A [NetworkPolicy](../kubernetes/operations.md#a-networkpolicy) that restricts connections to the replicas.

    Each list contains peers, in the form of an ingress rule's `from`.

    Attributes:
        enabled: Whether the chart creates the NetworkPolicy.
        webhooks_from: The peers that may call the webhooks, which must include the Kubernetes API server. It is
            required unless `controlPlane.environment` is `universal`.
        metrics_from: The peers that may scrape metrics, such as Prometheus. If empty, nobody may.
        api_from: The peers that may use the API and the web UI. If empty, nobody may.
        clients_from: The peers that may connect as proxies or, to a global control plane, as zones. If empty, everyone
            may.
    """

    enabled: bool = False
    webhooks_from: tuple[Object, ...] = ()
    metrics_from: tuple[Object, ...] = ()
    api_from: tuple[Object, ...] = ()
    clients_from: tuple[Object, ...] = ()


class TeamRoles(Section, frozen=True):
    """The ClusterRoles that give [teams](../kubernetes/operations.md#roles-for-teams) access to the mesh's resources.

    Attributes:
        aggregate_to_view: Whether the Kubernetes roles `view`, `edit` and `admin` may read the mesh's resources.
        aggregate_to_edit: Whether the Kubernetes roles `edit` and `admin` may write policies.
    """

    aggregate_to_view: bool = True
    aggregate_to_edit: bool = False


class Values(Section, frozen=True):
    """The top-level values of the chart.

    Attributes:
        enabled: The switch for the `condition` with which a parent chart disables this one.
        name_override: The name that replaces `raftmesh` in the names of all objects and in the label
            `app.kubernetes.io/name`. Set it for a second release in one cluster.
        fullname_override: The name that replaces `raftmesh` in the names of all objects, but not in the label. It takes
            precedence over `name_override`.
        namespace_override: The system namespace, which must exist. If empty, the release's namespace is used.
        common_labels: Additional labels for all objects and pods, except the CRDs.
        namespace_allow_list: The only namespaces in which the control plane has permissions, besides its own. They must
            exist. If empty, it has permissions in all namespaces.
        skip_rbac: Whether to skip creating roles and role bindings.
        install_crds: Whether the chart installs and upgrades the CustomResourceDefinitions.
        gateway_instances: Whether the control plane runs builtin gateways for MeshGatewayInstances. It may then create
            Deployments and Services in the namespaces of the mesh.
        gateways: Whether the control plane implements the Gateways of the Gateway API. It may then create Deployments,
            Services and ServiceAccounts in the namespaces of the mesh.
        gateway_secrets: Whether Gateways may use TLS Secrets outside the system namespace. The control plane may then
            read all Secrets in the namespaces of the mesh.
    """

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
    """Return the empty map or list that replaces a null of this type; None for all other types."""
    if isinstance(declared, mi.DictType):
        return {}
    return [] if isinstance(declared, mi.VarTupleType) else None


def with_empty_values(values: Object, section: type[msgspec.Struct] = Values) -> Object:
    """Return a copy of the values in which each null map or list is empty. As in Helm, null overrides the default."""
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
