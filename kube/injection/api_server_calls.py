"""Finds the Services that the API server calls, and tells where strict mTLS refuses it.

These are admission webhooks, conversion webhooks and aggregated APIs. The API server can never have a sidecar.

Their ports are never opened for it automatically: a sidecar cannot tell it from other clients, nor see a path in TLS.
"""

import asyncio
import contextlib
import json
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from cp.runtime.reconciliation.controller import Context as ControllerContext
from cp.runtime.reconciliation.controller import Controller
from kube.api.cache import Objects
from kube.api.cluster import Cluster, linger
from kube.api.objects import (
    NAMESPACES,
    SERVICE,
    WEBHOOK_KINDS,
    ApiKind,
    ApiObject,
    Event,
    Fields,
    Meta,
    Ref,
    Watch,
)
from kube.injection.keys import EXCLUDE_INBOUND_PORTS
from kube.injection.selection import Candidate, why_skipped
from kube.pods.annotations import GATEWAY, INJECTION, Annotations, is_on
from kube.pods.any_pod import AnyPod, Container, PodSpec, Port
from kube.pods.context import Context
from kube.pods.differences import typical_pod
from kube.pods.objects import SIDECAR, Pod, Service
from kube.pods.services import is_ignored
from kube.pods.translators import PODS, SERVICES
from kube.pods.unmeshed import UNMESHED_PODS, grouped
from mesh.proxies.coverage import accepts_plain_text, has_mtls
from mesh.records.kubernetes import UnmeshedPort
from mesh.resource import PROXYLESS, section_of
from mesh.view import View
from raftmesh_api.inspection import NamespaceFinding

CHECK_S: Final = 10.0
LIST_TIMEOUT_S: Final = 4.0
_CHECK: Final = "webhook"


class _ServiceReference(Fields, frozen=True):
    namespace: str = ""
    name: str = ""
    port: int = 443


class _ClientConfig(Fields, frozen=True):
    service: _ServiceReference | None = None


class _Webhook(Fields, frozen=True):
    client_config: _ClientConfig = _ClientConfig()


class _Conversion(Fields, frozen=True):
    webhook: _Webhook = _Webhook()


class _Spec(_ClientConfig, frozen=True):
    conversion: _Conversion = _Conversion()


class _Registration(ApiObject, frozen=True):
    """The Service references of a webhook configuration, an APIService or a CRD."""

    webhooks: tuple[_Webhook, ...] | None = None
    spec: _Spec = _Spec()


class Call(NamedTuple):
    """A port of a Service that the API server calls, with the kind and name of the object that tells it to."""

    service: Ref
    port: int
    origin: str


def _calls_of(kind: ApiKind, found: _Registration) -> tuple[Call, ...] | None:
    webhooks = (*(found.webhooks or ()), found.spec.conversion.webhook)
    references = filter(None, (found.spec.service, *(webhook.client_config.service for webhook in webhooks)))
    origin = f"{kind.kind} {found.metadata.name}"
    return tuple(Call(Ref(named.namespace, named.name), named.port, origin) for named in references) or None


_KINDS: Final = (
    *WEBHOOK_KINDS,
    ApiKind("apiregistration.k8s.io", "v1", "APIService", "apiservices", namespaced=False),
    ApiKind(
        "apiextensions.k8s.io",
        "v1",
        "CustomResourceDefinition",
        "customresourcedefinitions",
        namespaced=False,
    ),
)
WATCHES: Final[tuple[Watch[tuple[Call, ...]], ...]] = tuple(
    Watch(kind, _Registration, keep=partial(_calls_of, kind)) for kind in _KINDS
)


def findings(
    context: Context, service: Service, pods: Sequence[AnyPod], calls: Iterable[Call]
) -> Iterator[NamespaceFinding]:
    """Yield a `doctor` finding for each Service port where a sidecar intercepts, or would intercept, API server calls.

    It is an error if mTLS is strict there. Pure.

    Args:
        pods: Those that the Service selects, with or without a sidecar.
    """
    if not has_mtls(context.meshes, context.mesh_name(service)):
        return
    finding = partial(NamespaceFinding, f"service {service.name}.{service.namespace}", _CHECK)
    origins = {call.port: call.origin for call in calls if call.service == (service.namespace, service.name)}
    ports = list(_intercepted(context, service, pods or [typical_pod(service)])) if origins else []
    for number, origin in sorted(origins.items()):
        by_openness = {is_open: port for port, is_open in ports if port.port == number}
        port = by_openness.get(False) or by_openness.get(True)
        if port is None:
            continue
        fact = (
            f"the API server calls port {number} (port {port.target} of the pods) for the {origin}, "
            "and can never have a sidecar"
        )
        remedy = _remedy(context, service, port)
        if False in by_openness:
            yield finding(
                "error",
                f"{fact}, so strict mTLS refuses it at pods with one; to open only this port, {remedy}",
            )
        else:
            yield finding(
                "ok", f"{fact}, so the port must stay open; before you delete a wider MeshTLS, {remedy}"
            )


def _intercepted(
    context: Context, service: Service, pods: Iterable[AnyPod]
) -> Iterator[tuple[UnmeshedPort, bool]]:
    """Yield each Service port that a pod's sidecar intercepts, or would once it is injected.

    Each port is paired with whether the sidecar accepts plain text there.
    """
    for pod in pods:
        annotations = pod.metadata.annotations
        if not pod.has_sidecar and why_skipped(Candidate.of(pod), {INJECTION: "enabled"}, context.config):
            continue
        if is_on(annotations.get(GATEWAY)) or is_on(annotations.get(PROXYLESS)):
            continue
        excluded = context.excluded_inbound_ports(Annotations(annotations))
        (group,) = grouped(context, service, [pod])
        for port in group.ports:
            if port.target not in excluded:
                yield port, accepts_plain_text(context.meshes, context.mesh_name(service), group.labels, port)


def _remedy(context: Context, service: Service, port: UnmeshedPort) -> str:
    if is_ignored(service):  # it has no inbound that a policy could name
        return f'annotate the pods with {EXCLUDE_INBOUND_PORTS}: "{port.target}"'
    target = {
        "kind": "Dataplane",
        "labels": service.selector,
        "sectionName": section_of(port.name, port.target),
    }
    spec = json.dumps({"targetRef": target, "rules": [{"default": {"mode": "Permissive"}}]})
    return (
        f"apply a MeshTLS of the mesh {context.mesh_name(service)} in this namespace with the spec `{spec}`"
    )


def _all_calls(caches: Iterable[Objects[tuple[Call, ...]]]) -> list[Call]:
    return [call for cache in caches for calls in cache.values() for call in calls]


async def read_calls(cluster: Cluster, namespace: str) -> tuple[list[Call], list[NamespaceFinding]]:
    """Return the Service ports that the API server calls for webhooks and aggregated APIs, and a list of warnings.

    There is a warning if webhook configurations, APIServices or CRDs could not be listed in time.
    """
    caches = [cluster.watch(watch, linger) for watch in WATCHES]
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LIST_TIMEOUT_S):
            for cache in caches:
                await cache.listed()
    unread = ", ".join(cache.watch.kind.plural for cache in caches if not cache.is_listed())
    message = (
        f"cannot list {unread}, so webhooks may be overlooked; retry, or check the control plane's rights"
    )
    warnings = [NamespaceFinding(f"namespace {namespace}", _CHECK, "warning", message)] if unread else []
    return _all_calls(caches), warnings


def _as_any_pod(pod: Pod) -> AnyPod:
    ports = tuple(Port(port.number, port.name) for port in pod.ports)
    spec = PodSpec((Container(SIDECAR, ports),), service_account_name=pod.service_account)
    return AnyPod(Meta(pod.name, pod.namespace, labels=pod.labels, annotations=pod.annotations), spec)


class Reporter:
    """Emits Events for the Services at which strict mTLS rejects calls from the API server."""

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._cluster = context.services.get(Cluster)
        self._registrations = [self._cluster.watch(watch, context.on_stop) for watch in WATCHES]
        self._namespaces = self._cluster.watch(NAMESPACES, context.on_stop)
        self._services = self._cluster.watch(SERVICES, context.on_stop)
        self._meshed = self._cluster.watch(PODS, context.on_stop)
        self._unmeshed = self._cluster.watch(UNMESHED_PODS, context.on_stop)

    def keys(self, view: View) -> Iterable[Ref]:
        """Return the Services that the API server calls."""
        return {call.service for call in _all_calls(self._registrations)}

    def reconcile(self, ref: Ref, view: View, now: float) -> None:
        """Emit an Event for each Service port where strict mTLS rejects the API server, or would after injection."""
        service = self._services.get(*ref)
        namespace = self._namespaces.get("", ref.namespace)
        if (
            service is None
            or namespace is None
            or not (self._meshed.is_listed() and self._unmeshed.is_listed())
        ):
            return
        context = Context(self._context.config, view, namespace.metadata, lambda: "")
        meshed = [_as_any_pod(pod) for pod in self._meshed.values(ref.namespace) if service.selects(pod)]
        unmeshed = [pod for pod in self._unmeshed.values(ref.namespace) if service.selects(pod.metadata)]
        for finding in findings(context, service, meshed + unmeshed, _all_calls(self._registrations)):
            if finding.severity != "error":
                continue
            if meshed or context.injects:
                event = Event("ApiServerRefused", finding.message)
            else:  # most such namespaces never join
                event = Event(
                    "ApiServerWouldBeRefused",
                    f"if this namespace joins the mesh: {finding.message}",
                    "Normal",
                )
            self._cluster.events.emit(SERVICE, Meta(service.name, service.namespace, service.uid), event)


CONTROLLER: Controller[Ref] = Controller(
    name="api-server-calls",
    mode="zone",
    state=Reporter,
    resync=Reporter.keys,
    resync_s=CHECK_S,
    reconcile=Reporter.reconcile,
)
