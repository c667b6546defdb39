"""Warnings for the fields of a Service that callers in the mesh do not follow (docs/reference/differences.md). Pure."""

from __future__ import annotations

from collections.abc import Iterator

from kube.api.objects import Event, Meta
from kube.pods.any_pod import AnyPod, Container, PodSpec, Port
from kube.pods.context import Context
from kube.pods.objects import Service
from kube.pods.unmeshed import grouped, strict_ports


def differences(context: Context, service: Service) -> Iterator[Event]:
    """Yield an Event for each way in which a Service of the mesh works differently than without it."""
    if service.is_node_local:
        message = (
            "spec.internalTrafficPolicy: callers in the mesh also reach pods on other nodes; to keep their calls on "
            "the node, annotate the Service with kuma.io/ignore=true, and allow plain text at its pods"
        )
        yield Event("FieldNotFollowed", message)
    if service.topology_field:
        message = (
            f"{service.topology_field}: callers in the mesh do not prefer close pods; list the topology label in "
            "localityAwareness.localZone.affinityTags of a MeshLoadBalancingStrategy"
        )
        yield Event("FieldNotFollowed", message)
    if service.is_exposed and is_strict(context, service):
        message = (
            "calls to its node ports, external IPs or load balancer are refused, because mTLS is strict; put a "
            "gateway in front of it, or apply a MeshTLS with the mode Permissive to its pods"
        )
        yield Event("PlainTextRefused", message)


def is_strict(context: Context, service: Service) -> bool:
    """Return whether mTLS is strict for a pod that has no other labels than those by which a Service selects it."""
    named = tuple(Port(each.port, each.target) for each in service.ports if isinstance(each.target, str))
    pod = AnyPod(Meta(labels=service.selector), PodSpec((Container(ports=named),)))
    return any(strict_ports(context, service, grouped(context, service, [pod])))
