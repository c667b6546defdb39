"""The values of the Helm chart. `make reference` writes values.yaml, its schema and the reference page from them.

Names are those of Kuma's chart where they mean the same. Docstrings have the form of cp/runtime/settings/schema.py.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, field

Name = Annotated[str, Meta(pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", max_length=63)]
OptionalName = Annotated[str, Meta(pattern=r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$", max_length=253)]
Port = Annotated[int, Meta(ge=1, le=65535)]
NodePort = Annotated[int, Meta(ge=0, le=65535)]
ServiceType = Literal["ClusterIP", "NodePort", "LoadBalancer"]
Object = dict[str, Any]


def _requests(cpu: str, memory: str) -> Any:
    return field(default_factory=lambda: {"requests": {"cpu": cpu, "memory": memory}})


class Section(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Base of all sections.

    annotations: of the Service. resources: requests and limits of the container. node_selector, tolerations,
    priority_class_name: as in a Pod. pod_annotations: added to each pod. pod_labels: added to each pod. node_port: on
    each node; 0 lets Kubernetes choose. type: of the Service. port: of the Service.
    """


class Image(Section, frozen=True):
    """The one image of control plane, sidecar and init container: `REGISTRY/REPOSITORY:TAG`.

    registry: to which you pushed the image; "" for one that the nodes have. repository: its name. tag: "" for the
    chart's version. pull_policy: as in a container.
    """

    registry: str = ""
    repository: Annotated[str, Meta(min_length=1)] = "raftmesh"
    tag: str | int = ""
    pull_policy: Literal["Always", "IfNotPresent", "Never"] = "IfNotPresent"


class Global(Section, frozen=True):
    """image_pull_secrets: names of Secrets, for the chart's own pods."""

    image: Image = Image()
    image_pull_secrets: tuple[str, ...] = ()


class Service(Section, frozen=True):
    """The Service for proxies, webhooks and the API.

    name: "" for `raftmesh-control-plane`.
    """

    name: OptionalName = ""
    type: ServiceType = "ClusterIP"
    annotations: dict[str, str] = {}


class ZoneSyncService(Section, frozen=True):
    """The Service of a global control plane for its zones."""

    type: ServiceType = "LoadBalancer"
    port: Port = 5685
    node_port: NodePort = 0
    annotations: dict[str, str] = {}


class Persistence(Section, frozen=True):
    """The volume of each replica. Kubernetes does not allow these values to change in an upgrade.

    size: of the volume. storage_class: "" for the cluster's default.
    """

    size: str = "2Gi"
    storage_class: str = ""


class Defaults(Section, frozen=True):
    """skip_mesh_creation: do not create the mesh `default`."""

    skip_mesh_creation: bool = False


class ZoneToken(Section, frozen=True):
    """secret_name: a Secret whose key `token` has the token with which this zone authenticates to Global."""

    secret_name: OptionalName = ""


class ServerCertificate(Section, frozen=True):
    """secret_name: a Secret with `tls.crt`, `tls.key` and `ca.crt` for all servers; "" for certificates that the
    replicas issue and renew."""

    secret_name: OptionalName = ""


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


class ControlPlane(Section, frozen=True):
    """mode: a zone, or the global control plane. environment: with `universal`, it has no CRDs and no webhooks, and
    resources are written through its API. zone: the name of this zone; "" for `default`. kds_global_address: the URL of
    Global, such as `grpcs://global.example.com:5685`; it requires `zone`. replicas: 3 tolerate the loss of one, 5 of
    two; 1 is for trying it. log_level: the least severe that is logged. config: any [settings](settings.md), as a map
    or as YAML text; they take precedence over those that the chart derives. env_vars: environment variables of the
    replicas. injector_failure_policy: with `Ignore`, pods start without a sidecar while no replica responds.
    pod_anti_affinity: whether replicas should, or must, run on different nodes. termination_grace_period_seconds: the
    longest time that a replica waits until the others can spare it. pod_security_context: of the pods.
    extra_secrets: Secrets to mount, for files that `config` names. exempt_service_accounts: accounts of the system
    namespace whose writes the webhooks do not check, such as that of Kuma during a takeover."""

    mode: Literal["zone", "global"] = "zone"
    environment: Literal["kubernetes", "universal"] = "kubernetes"
    zone: OptionalName = ""
    kds_global_address: Annotated[str, Meta(pattern=r"^(grpcs?://.+)?$")] = ""
    replicas: Literal[1, 3, 5, 7] = 3
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    config: str | Object | None = None
    env_vars: dict[str, str | int | bool] = {}
    injector_failure_policy: Literal["Fail", "Ignore"] = "Fail"
    resources: Object = _requests("100m", "256Mi")
    pod_anti_affinity: Literal["preferred", "required"] = "preferred"
    termination_grace_period_seconds: Annotated[int, Meta(ge=30)] = 120
    node_selector: dict[str, str] = {}
    tolerations: tuple[Object, ...] = ()
    priority_class_name: str = ""
    pod_annotations: dict[str, str] = {}
    pod_labels: dict[str, str] = {}
    pod_security_context: Object = field(
        default_factory=lambda: {"runAsUser": 5678, "runAsGroup": 5678, "fsGroup": 5678}
    )
    extra_secrets: tuple[MountedSecret, ...] = ()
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


class DataPlane(Section, frozen=True):
    sidecar_container: SidecarContainer = field(default_factory=SidecarContainer)


class IngressService(Section, frozen=True):
    type: ServiceType = "LoadBalancer"
    port: Port = 10001
    node_port: NodePort = 0
    annotations: dict[str, str] = {}


class EgressService(IngressService, frozen=True):
    type: ServiceType = "ClusterIP"
    port: Port = 10002


class Ingress(Section, frozen=True):
    """The zone ingress, through which other zones call this one.

    enabled: whether it is installed. replicas: of its Deployment. log_level: of its runner.
    """

    enabled: bool = False
    replicas: Annotated[int, Meta(ge=0)] = 2
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    resources: Object = _requests("50m", "64Mi")
    node_selector: dict[str, str] = {}
    tolerations: tuple[Object, ...] = ()
    pod_annotations: dict[str, str] = {}
    service: IngressService = field(default_factory=IngressService)


class Egress(Ingress, frozen=True):
    """The zone egress, through which this zone calls other zones and external services."""

    service: EgressService = field(default_factory=EgressService)


class NodeAgent(Section, frozen=True):
    """The [node agent](../kubernetes/node-agent.md), with which the pods of the mesh need no privileges.

    enabled: whether it is installed, and new pods rely on it. namespace: of its DaemonSet, which needs the Pod Security
    level `privileged`; "" for that of the release. netns_dir: where the container runtime mounts the network namespaces
    of pods.
    """

    enabled: bool = False
    namespace: OptionalName = "kube-system"
    netns_dir: Annotated[str, Meta(pattern=r"^/.+")] = "/var/run/netns"
    resources: Object = _requests("20m", "96Mi")
    node_selector: dict[str, str] = {}
    tolerations: tuple[Object, ...] = field(default_factory=lambda: ({"operator": "Exists"},))
    priority_class_name: str = "system-node-critical"
    pod_annotations: dict[str, str] = {}


class Values(Section, frozen=True):
    """name_override: replaces `raftmesh` in the names of all objects, for a second release in one cluster.
    namespace_allow_list: the only namespaces in which the control plane has rights, besides its own; they must exist.
    Empty for all. skip_rbac: create no roles and bindings. install_crds: install and upgrade the
    CustomResourceDefinitions. gateway_instances: run builtin gateways for MeshGatewayInstances; the control plane then
    may create Deployments and Services in the namespaces of the mesh."""

    name_override: Annotated[str, Meta(pattern=r"^([a-z]([-a-z0-9]*[a-z0-9])?)?$", max_length=30)] = ""
    namespace_allow_list: tuple[Name, ...] = ()
    skip_rbac: bool = field(default=False, name="skipRBAC")
    install_crds: bool = True
    gateway_instances: bool = False
    global_: Global = field(default=Global(), name="global")
    control_plane: ControlPlane = field(default_factory=ControlPlane)
    data_plane: DataPlane = field(default_factory=DataPlane)
    node_agent: NodeAgent = field(default_factory=NodeAgent)
    ingress: Ingress = field(default_factory=Ingress)
    egress: Egress = field(default_factory=Egress)


def default_values() -> Object:
    """Return the content of values.yaml."""
    document: Object = msgspec.json.decode(msgspec.json.encode(Values()))
    return document
