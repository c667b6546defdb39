"""Connects the derivations of pods and Services to the watches that they read, and to the log."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

import msgspec

from kube.api.objects import NAMESPACES, NODE, POD, SERVICE, ApiObject, Json, Watch
from kube.pods.annotations import role_of
from kube.pods.any_pod import AnyPod
from kube.pods.context import Context, Derived
from kube.pods.objects import Node, Pod, Service, node_of, pod_of, service_of
from kube.pods.proxies import NO_PROXY, derive_pod
from kube.pods.services import ZONE_PROXY_TYPE, derive_service, missing_annotations
from kube.pods.unmeshed import UNMESHED_PODS
from kube.source.copies import with_computed_fields
from kube.source.translation import Inputs, Patch, Translation, Translator
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.proxies.unreachable import UNREACHABLE_LABEL
from mesh.resource import Resource, ResourceKey

# The labels that are most likely to tell the Services of a namespace apart.
_DISTINCTIVE = ("app", "app.kubernetes.io/name")


def _with_proxy(document: Json) -> Pod | None:
    return pod_of(document) if role_of(document["metadata"].get("annotations") or {}) else None


def _one_pair(service: Service) -> tuple[tuple[str, str]]:
    return (min(service.selector.items(), key=lambda pair: (pair[0] not in _DISTINCTIVE, pair)),)


PODS: Watch[Pod] = Watch(
    POD,
    dict,
    keep=_with_proxy,
    indexes={"role": lambda pod: (role_of(pod.annotations),), "address": lambda pod: (pod.address,)},
)
SERVICES: Watch[Service] = Watch(
    SERVICE,
    dict,
    keep=service_of,
    indexes={"one": _one_pair, "each": lambda service: service.selector.items()},
)
NODES: Watch[Node] = Watch(NODE, dict, keep=node_of)


def translate_pod(pod: Pod, inputs: Inputs) -> Translation:
    """Return the proxy of a pod, and its MeshServices in headless Services."""
    settings = inputs.config.runtime.kubernetes.injector
    ignored = settings.ignored_service_selector_labels
    index = "each" if ignored else "one"
    found = (
        each for pair in pod.labels.items() for each in inputs.lookup(SERVICES, pod.namespace, index, pair)
    )
    services = {each.name: each for each in found if each.selects(pod, ignored)}
    node = inputs.get(NODES, "", pod.node) if settings.node_labels_to_copy else None
    of_node = {
        name: node.labels[name] for name in settings.node_labels_to_copy if node and node.labels.get(name)
    }
    pod = _unless_connected(pod, inputs)
    return _translation(derive_pod(context_of(inputs, pod.namespace), pod, list(services.values()), of_node))


def translate_service(service: Service, inputs: Inputs) -> Translation:
    """Return the MeshService and the cluster IP of a Service, or the public address of a zone ingress."""
    context = context_of(inputs, service.namespace)
    if ZONE_PROXY_TYPE in service.labels or not context.injects:
        pods = inputs.values(PODS, service.namespace)
    else:  # not the sidecars, which come and go without changing anything here
        roles = ("delegated", "builtin", "ingress", "egress")
        pods = [pod for role in roles for pod in inputs.lookup(PODS, service.namespace, "role", role)]
    selected = [_unless_connected(pod, inputs) for pod in pods if service.selects(pod)]
    return _translation(derive_service(context, service, selected, partial(_unmeshed_pods, service, inputs)))


def _unmeshed_pods(service: Service, inputs: Inputs) -> list[AnyPod]:
    (pair,) = _one_pair(service)
    pods = inputs.lookup(UNMESHED_PODS, service.namespace, "label", pair)
    return [pod for pod in pods if service.selects(pod.metadata)]


def annotate_service(service: Service, refusals: Mapping[ResourceKey, str], inputs: Inputs) -> Patch | None:
    """Return the patch that adds the annotations for ingress controllers, if a Service lacks them."""
    missing = missing_annotations(context_of(inputs, service.namespace), service)
    return Patch({"metadata": {"annotations": missing}}, subresource="") if missing else None


def merged(new: Resource, stored: Resource | None) -> Resource:
    """Return a derived resource with what the generators (cp/services) have written into the stored one."""
    if stored is None:
        return new
    if UNREACHABLE_LABEL in stored.labels:
        new = replace(new, labels={**new.labels, UNREACHABLE_LABEL: stored.labels[UNREACHABLE_LABEL]})
    result = with_computed_fields(new, stored)
    if not MESH_SERVICE.owns(new) or new.status is None:
        return result
    return replace(result, status=msgspec.structs.replace(stored.status or new.status, vips=new.status.vips))


def _unless_connected(pod: Pod, inputs: Inputs) -> Pod:
    """A pod is not lost while its proxy is connected. After an outage of the API server, all nodes can seem lost."""
    if not pod.is_lost:
        return pod
    mesh = context_of(inputs, pod.namespace).mesh_name(pod)
    insight = DATAPLANE_INSIGHT.get(inputs.reader, mesh, f"{pod.name}.{pod.namespace}")
    return msgspec.structs.replace(pod, is_lost=insight is None or not insight.spec.is_online)


def context_of(inputs: Inputs, namespace: str) -> Context:
    """Return the surroundings of the objects in a namespace."""
    found = inputs.get(NAMESPACES, "", namespace) or ApiObject()
    return Context(
        inputs.config,
        inputs.reader,
        found.metadata,
        partial(_node_address, inputs),
        partial(_node_labels, inputs),
    )


def _node_labels(inputs: Inputs, name: str) -> Mapping[str, str] | None:
    node = inputs.get(NODES, "", name)
    return None if node is None else node.labels


def _node_address(inputs: Inputs) -> str:
    """The address of the first node that is ready; without one, of the first."""
    nodes = sorted(
        (each for each in inputs.values(NODES) if each.address), key=lambda each: not each.is_ready
    )
    return nodes[0].address if nodes else ""


def _translation(derived: Derived) -> Translation:
    refusal = next((each.message for each in derived.problems if each.reason == NO_PROXY), "")
    return Translation(
        resources=derived.resources, kept=derived.kept, events=derived.problems, refusal=refusal
    )


OF_PODS = Translator(watch=PODS, translate=translate_pod, reads=(SERVICES, NODES, NAMESPACES), merge=merged)
OF_SERVICES = Translator(
    watch=SERVICES,
    translate=translate_service,
    reads=(PODS, UNMESHED_PODS, NODES, NAMESPACES),
    merge=merged,
    report=annotate_service,
)
