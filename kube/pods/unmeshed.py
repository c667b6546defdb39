"""The pods that have no proxy. Those that a Service of the mesh selects remain its endpoints (ADR 218)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from kube.api.objects import POD, ApiObject, Event, Fields, Meta, Watch
from kube.pods.annotations import role_of
from kube.pods.context import Context, as_tags, chosen
from kube.pods.objects import SIDECAR, Service
from kube.pods.protocols import protocol_of
from mesh.admission.labels import PROXY_TYPE
from mesh.kinds.proxies.pods import SERVICE_ACCOUNT, SERVICE_NAME, SERVICE_PORT, service_tag
from mesh.proxies.coverage import accepts_plain_text
from mesh.reader import Reader
from mesh.records.kubernetes import UnmeshedGroup, UnmeshedPort
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, PROTOCOL_TAG, SERVICE_TAG, WORKLOAD, ZONE_TAG

# Of one Service. Its record is written whole whenever one of them changes.
PODS_MAX: Final = 1_000


class Named(Fields, frozen=True):
    name: str = ""


class Port(Fields, frozen=True):
    container_port: int = 0
    name: str = ""


class Container(Fields, frozen=True):
    name: str = ""
    ports: tuple[Port, ...] = ()


class PodSpec(Fields, frozen=True):
    containers: tuple[Container, ...] = ()
    init_containers: tuple[Container, ...] = ()
    host_network: bool = False
    os: Named = Named()
    service_account_name: str = "default"


class PodCondition(Fields, frozen=True):
    type: str = ""
    status: str = ""


_READY: Final = PodCondition("Ready", "True")


class PodStatus(Fields, frozen=True, rename={"pod_ip": "podIP"}):
    pod_ip: str = ""
    conditions: tuple[PodCondition, ...] = ()


class UnmeshedPod(ApiObject, frozen=True):
    """The few fields of any pod by which it gets a sidecar, or is called without one."""

    spec: PodSpec = PodSpec()
    status: PodStatus = PodStatus()

    @property
    def containers(self) -> tuple[Container, ...]:
        return (*self.spec.containers, *self.spec.init_containers)

    @property
    def has_sidecar(self) -> bool:
        return any(container.name == SIDECAR for container in self.containers)

    @property
    def has_proxy(self) -> bool:
        """Gateways and zone proxies have one without a sidecar."""
        return self.has_sidecar or bool(role_of(self.metadata.annotations))

    @property
    def is_ready(self) -> bool:
        return _READY in self.status.conditions and not self.metadata.deletion_timestamp

    def port(self, target: int | str) -> Port | None:
        """Return the port that a Service targets. A number need not be declared; None for an unknown name."""
        ports = (port for container in self.containers for port in container.ports)
        declared = next((port for port in ports if target in (port.container_port, port.name)), None)
        return declared or (Port(target) if isinstance(target, int) else None)


def _without_proxy(pod: UnmeshedPod) -> UnmeshedPod | None:
    if pod.has_proxy:
        return None
    meta = pod.metadata
    kept = Meta(
        meta.name,
        meta.namespace,
        meta.uid,
        meta.labels,
        deletion_timestamp=meta.deletion_timestamp,
    )
    conditions = (_READY,) if _READY in pod.status.conditions else ()
    return UnmeshedPod(kept, pod.spec, PodStatus(pod.status.pod_ip, conditions))


RUNNING: Final = "status.phase!=Succeeded,status.phase!=Failed"
UNMESHED_PODS: Watch[UnmeshedPod] = Watch(
    POD,
    UnmeshedPod,
    fields=RUNNING,
    keep=_without_proxy,
    indexes={"label": lambda pod: pod.metadata.labels.items()},
)


def grouped(context: Context, service: Service, pods: Iterable[UnmeshedPod]) -> tuple[UnmeshedGroup, ...]:
    """Return the pods of a Service, grouped by all that policies can tell of them.

    Pods that are not ready make a group, too: callers must be prepared for one before they get its address.
    """
    groups: dict[UnmeshedGroup, list[str]] = {}
    for pod in pods:
        addresses = groups.setdefault(_group_of(context, service, pod), [])
        if pod.status.pod_ip and (pod.is_ready or service.publishes_unready):
            addresses.append(pod.status.pod_ip)
    return tuple(UnmeshedGroup(group.labels, group.ports, tuple(ready)) for group, ready in groups.items())


def _group_of(context: Context, service: Service, pod: UnmeshedPod) -> UnmeshedGroup:
    """The labels and inbounds that the Dataplane of a pod would have, without those that differ between replicas."""
    labels = chosen(pod.metadata.labels) | context.labels(service, "")
    labels[SERVICE_ACCOUNT] = pod.spec.service_account_name
    labels[WORKLOAD] = context.workload(pod.metadata.labels, pod.spec.service_account_name)
    labels[PROXY_TYPE] = "sidecar"
    del labels[DISPLAY_NAME]
    tags = as_tags(pod.metadata.labels) | {
        SERVICE_NAME: service.name,
        K8S_NAMESPACE: service.namespace,
        ZONE_TAG: context.config.multizone.zone.name,
    }
    ports = []
    for port in service.ports:
        if (target := pod.port(port.target)) is not None:
            own = {SERVICE_TAG: service_tag(service.name, service.namespace, port.port)}
            own[SERVICE_PORT] = str(port.port)
            own[PROTOCOL_TAG] = protocol_of(service, port) or "tcp"
            ports.append(UnmeshedPort(port.port, target.container_port, target.name, _sorted(tags | own)))
    return UnmeshedGroup(_sorted(labels), tuple(ports))


def _sorted(mapping: dict[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple(sorted(mapping.items()))


def strict_ports(context: Context, service: Service, groups: Iterable[UnmeshedGroup]) -> Iterator[int]:
    """Yield the ports of a Service at which mTLS is strict for one of these groups."""
    mesh = context.mesh_name(service)
    for group in groups:
        for port in group.ports:
            if not accepts_plain_text(context.meshes, mesh, group.labels, port):
                yield port.port


def has_listener(context: Context, service: Service) -> bool:
    """Return whether sidecars handle the calls to a Service's pods without a sidecar; otherwise they pass through."""
    mesh = context.mesh(service)
    if not service.cluster_ip or mesh is None:
        return False
    return mesh.mesh_services_mode != "Disabled" or has_proxies(
        context.meshes, context.mesh_name(service), service
    )


def has_proxies(view: Reader, mesh: str, service: Service) -> bool:
    """Return whether a Dataplane has the tag of a port of a Service."""
    tags = (service_tag(service.name, service.namespace, port.port) for port in service.ports)
    return any(view.lookup("dataplane_by_service", mesh, tag) for tag in tags)


def left_out(context: Context, service: Service, groups: Iterable[UnmeshedGroup]) -> Iterator[Event]:
    """Yield a warning if mTLS is strict for pods of a Service that have no sidecar."""
    if not any(strict_ports(context, service, groups)):
        return
    if has_listener(context, service):
        message = (
            "its pods without a sidecar get no requests from the mesh, because mTLS is strict; recreate them with a "
            "sidecar, or allow plain text until then"
        )
    else:
        message = (
            "mTLS is strict, but its pods without a sidecar are outside the mesh, and are called in plain text "
            "unless the Mesh forbids passthrough; recreate them with a sidecar"
        )
    yield Event("PodsWithoutSidecar", f"{message}: see `raftmesh doctor namespace {service.namespace}`")
