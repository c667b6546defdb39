"""The settings of the sidecar injector, `runtime.kubernetes.injector`, with Kuma's names."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, field

from cp.runtime.settings.section import Count, Duration, Section

FixedPort = Annotated[int, Meta(ge=1, le=65535, description="a port")]
AddressRange = Annotated[
    str, Meta(pattern=r"^[0-9a-fA-F:.]+(/[1-9][0-9]{0,2})?$", description="an address or range")
]
Quantity = Annotated[
    str,
    Meta(
        pattern=r"^([0-9]{1,15}(\.[0-9]{1,9})?([mkMGT]|[KMGT]i)?)?$",
        description="a quantity such as 50m or 64Mi",
    ),
]


class Amounts(Section, frozen=True):
    """cpu: cores, such as `50m`; "" or 0 for no value. memory: bytes, such as `64Mi`; "" or 0 for no value."""

    cpu: Quantity = ""
    memory: Quantity = ""


class Resources(Section, frozen=True):
    requests: Amounts = Amounts("50m", "64Mi")
    limits: Amounts = Amounts("", "512Mi")


class ProbeTiming(Section, frozen=True):
    """initial_delay_seconds: before the first probe. timeout_seconds: of each. period_seconds: between two.
    failure_threshold: how many must fail in a row."""

    initial_delay_seconds: Annotated[int, Meta(ge=0)] = 0
    timeout_seconds: Count = 3
    period_seconds: Count = 5
    failure_threshold: Count = 12


class SidecarContainer(Section, frozen=True):
    """image: an image of raftmesh; "" for `raftmesh:VERSION`. uid: the user whose traffic is not redirected; no
    application may run as it. gid: its group. drain_time: the longest wait for callers when a pod terminates.
    env_vars: more variables of the runner. ip_family_mode: `ipv4` does not redirect IPv6. redirect_port_inbound:
    Envoy's port for requests to the pod. redirect_port_outbound: for requests of the pod. image_pull_policy: of the
    sidecar and the init container.
    """

    image: str = ""
    image_pull_policy: Literal["Always", "IfNotPresent", "Never"] = "IfNotPresent"
    uid: Count = 5678
    gid: Count = 5678
    drain_time: Duration = 30.0
    env_vars: Annotated[dict[str, str], Meta(extra={"secret": True})] = {}
    ip_family_mode: Literal["dualstack", "ipv4"] = "dualstack"
    redirect_port_inbound: FixedPort = 15006
    redirect_port_outbound: FixedPort = 15001
    resources: Resources = Resources()
    startup_probe: ProbeTiming = ProbeTiming(period_seconds=1, failure_threshold=600)
    readiness_probe: ProbeTiming = ProbeTiming()
    liveness_probe: ProbeTiming = ProbeTiming()


class InitContainer(Section, frozen=True):
    """image: an image of raftmesh with iptables; "" for that of the sidecar."""

    image: str = ""
    resources: Resources = Resources(Amounts("20m", "64Mi"), Amounts("", "128Mi"))


class SidecarTraffic(Section, frozen=True):
    """What is not redirected, unless a pod's annotation of the same name says otherwise.

    exclude_inbound_ports: ports of the pod. exclude_outbound_ports: ports of destinations. exclude_inbound_ips:
    addresses or ranges of callers. exclude_outbound_ips: of destinations.
    """

    exclude_inbound_ports: tuple[FixedPort, ...] = ()
    exclude_outbound_ports: tuple[FixedPort, ...] = ()
    exclude_inbound_ips: tuple[AddressRange, ...] = field(default=(), name="excludeInboundIPs")
    exclude_outbound_ips: tuple[AddressRange, ...] = field(default=(), name="excludeOutboundIPs")


class BuiltinDns(Section, frozen=True):
    """enabled: sidecars resolve the names of the mesh. port: of their DNS server."""

    enabled: bool = True
    port: FixedPort = 15053


class InjectionExceptions(Section, frozen=True):
    """labels: pods with one of these get no sidecar; the value `*` stands for any."""

    labels: dict[str, str] = field(
        default_factory=lambda: {"openshift.io/build.name": "*", "openshift.io/deployer-pod-for.name": "*"}
    )


class SpireVolume(Section, frozen=True):
    """enabled: sidecars mount the SPIRE agent's socket by its CSI driver. mount_path: where. socket_file_name: the
    name of the socket there."""

    enabled: bool = False
    mount_path: str = "/run/spire/sockets"
    socket_file_name: str = "socket"


class Injector(Section, frozen=True):
    """The sidecars of pods (docs/kubernetes/sidecars.md).

    application_probe_proxy_port: where the kubelet's probes go instead of the application; 0 leaves them as they
    are. virtual_probes_port: for pods that ask for virtual probes. ca_cert_file: the certificates (PEM) with which
    sidecars verify the control plane; "" for those that issued the certificate of `dpServer`. container_patches: names
    of ContainerPatches for all pods. otel_pipe_enabled: sidecars pass telemetry on with their OTEL_* variables.
    unified_resource_naming_enabled: Envoy's resources and statistics have the names of Kuma 3.0.
    ignored_service_selector_labels: a pod that a Service would select but for these labels has an inbound for it,
    which gets no traffic; for Argo Rollouts. node_labels_to_copy: the labels of a node that its pods get as tags.
    redirection: who installs the iptables rules of a pod: its `InitContainer`, which needs `NET_ADMIN`, or the
    `NodeAgent`, which must run on its node.
    """

    application_probe_proxy_port: Annotated[int, Meta(ge=0, le=65535)] = 9001
    virtual_probes_port: FixedPort = 9000
    ca_cert_file: str = ""
    container_patches: tuple[str, ...] = ()
    otel_pipe_enabled: bool = True
    unified_resource_naming_enabled: bool = False
    ignored_service_selector_labels: tuple[str, ...] = ()
    node_labels_to_copy: tuple[str, ...] = (
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
        "kubernetes.io/hostname",
    )
    redirection: Literal["InitContainer", "NodeAgent"] = "InitContainer"
    builtin_dns: BuiltinDns = field(default=BuiltinDns(), name="builtinDNS")
    exceptions: InjectionExceptions = InjectionExceptions()
    init_container: InitContainer = InitContainer()
    sidecar_container: SidecarContainer = SidecarContainer()
    sidecar_traffic: SidecarTraffic = SidecarTraffic()
    spire: SpireVolume = SpireVolume()
