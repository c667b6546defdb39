"""What tells the proxies and services of Kubernetes from others in the same zone (ADR 112, ADR 113).

A pod chooses its labels, and a virtual machine its Dataplane. What identifies a pod is set by the control plane alone:
its namespace, its service account, and service names that contain the namespace.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from mesh.resource import (
    ENV,
    K8S_NAMESPACE,
    MANAGED_BY,
    ORIGIN,
    SERVICE_TAG,
    WORKLOAD,
    Resource,
    namespace_in,
)

POD_UID = "raftmesh.io/pod-uid"
"""On the Dataplane, ZoneIngress or ZoneEgress of a pod: only a token of the pod with this UID admits its proxy."""
EXCLUDED_PORT = "raftmesh.io/excluded-port-"
"""With the number of an inbound's port, a label of a pod's Dataplane: connections to that port bypass its proxy."""
SERVICE_ACCOUNT = "k8s.kuma.io/service-account"
SERVICE_NAME = "k8s.kuma.io/service-name"
SERVICE_PORT = "k8s.kuma.io/service-port"
HEADLESS = "k8s.kuma.io/is-headless-service"
INSTANCE_TAG = "kuma.io/instance"
KUBERNETES = "kubernetes"  # the value of the label ENV
MANAGER = "k8s-controller"  # the value of the label MANAGED_BY
RESERVED_PORT = 49151
"""Of the inbound that only names a pod without a Service. Nothing listens there."""

_SERVICE_TAG = re.compile(r"(?P<name>.+)_(?P<namespace>.+)_svc(?:_(?P<port>[0-9]{1,5}))?")


def is_pod(proxy: Resource) -> bool:
    """Return whether a proxy is that of a pod, with which it comes and goes."""
    return POD_UID in proxy.labels


def namespace_tag(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the tag that identifies a pod with these labels even if no inbound has it; nothing for a machine."""
    return {K8S_NAMESPACE: namespace_in(labels)} if POD_UID in labels else {}


def name_in_zone(proxy: Resource) -> str:
    """Return the name of a proxy's resource in its zone. On Kubernetes, it contains the namespace."""
    namespace = proxy.namespace
    if namespace and proxy.labels.get(ENV) == KUBERNETES:
        return f"{proxy.display_name}.{namespace}"
    return proxy.display_name


def is_of_service(labels: Mapping[str, str]) -> bool:
    """Return whether a MeshService with these labels stands for a Service of the local cluster, and has its IP."""
    return labels.get(MANAGED_BY) == MANAGER and labels.get(ORIGIN) == "zone"


def is_of_headless(labels: Mapping[str, str]) -> bool:
    """Return whether it stands for one pod of a headless Service, and so has the address of that pod."""
    return labels.get(HEADLESS) == "true" and is_of_service(labels)


def is_headless_inbound(tags: Mapping[str, str]) -> bool:
    """Return whether a headless Service has given an inbound these tags."""
    return INSTANCE_TAG in tags and SERVICE_NAME in tags


def service_tag(name: str, namespace: str, port: int = 0) -> str:
    """Return the `kuma.io/service` of a Service's port; without a port, of a workload that has no Service."""
    return f"{name}_{namespace}_svc" + (f"_{port}" if port else "")


def parse_service_tag(tag: str) -> tuple[str, str, int] | None:
    """(name, namespace, port or 0) in the tag of a Kubernetes service, `<name>_<namespace>_svc_<port>`; else None."""
    match = _SERVICE_TAG.fullmatch(tag)
    return None if match is None else (match["name"], match["namespace"], int(match["port"] or 0))


def workload_name(labels: Mapping[str, str]) -> str:
    """Return the stored name of the Workload of a Dataplane with these labels; "" if it has none."""
    workload = labels.get(WORKLOAD, "")
    return f"{workload}.{namespace_in(labels)}" if workload and POD_UID in labels else workload


def workload_service(labels: Mapping[str, str]) -> str:
    """Return the service as which a Dataplane without service tags is certified; "" if there is none."""
    workload = labels.get(WORKLOAD, "")
    is_in_namespace = workload and POD_UID in labels
    return service_tag(workload, namespace_in(labels)) if is_in_namespace else workload


def workload_of_service(service: str) -> str:
    """Return the `workload_name` of the Dataplanes that have this `workload_service`."""
    parts = parse_service_tag(service)
    return service if parts is None or parts[2] else f"{parts[0]}.{parts[1]}"


def claims_of_pods(proxy: Resource) -> Iterator[str]:
    """Yield the labels and tags of a proxy that only pods may have, as `name=value`."""
    networking = proxy.spec.networking
    tagged = (*getattr(networking, "inbound", ()), getattr(networking, "gateway", None))
    for pairs in (proxy.labels, *(each.tags or {} for each in tagged if each is not None)):
        for name, value in pairs.items():
            is_service = name in (SERVICE_TAG, WORKLOAD) and parse_service_tag(value) is not None
            if is_service or name == POD_UID or name.startswith("k8s.kuma.io/"):
                yield f"{name}={value}"
