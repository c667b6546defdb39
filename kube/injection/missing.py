"""Finds the pods that have no sidecar although they, or their namespaces, ask for one: for Events and `doctor`.

That includes those whose sidecar cannot start, because their traffic is not redirected.
"""

import asyncio
import time
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

import msgspec

from cp.api.inspection.pods import Pods, PodSource
from cp.http_errors import Problem
from cp.process.worker import Worker
from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.settings.schema import Config
from kube.api.cache import Objects
from kube.api.client import ApiFailure
from kube.api.cluster import Cluster, OnStop, linger
from kube.api.objects import NAMESPACE, NAMESPACES, POD, Event, Meta, Ref
from kube.injection import quotas, redirection
from kube.injection.selection import Candidate, Skipped, why_skipped
from kube.pods.annotations import mesh_of
from kube.pods.any_pod import AnyPod
from kube.pods.unmeshed import UNMESHED_PODS
from mesh.view import View
from raftmesh_api.inspection import PodSidecar, PodSidecars, RefusingNamespace

LIST_TIMEOUT_S: Final = 8.0
QUOTAS_TIMEOUT_S: Final = 4.0
_NOT_INJECTED: Final = Skipped(
    "NotInjected",
    "it was created before injection was enabled, or while the webhook was not called; recreate it",
)


def explain(pod: AnyPod, namespace: Meta, config: Config, now: float) -> PodSidecar:
    """Return whether a pod has a sidecar, and if not, why. Pure.

    Args:
        now: The time in Unix seconds.
    """
    meta = pod.metadata
    mesh = mesh_of(meta.labels, meta.annotations, namespace.labels, namespace.annotations)
    known = partial(PodSidecar, meta.namespace, meta.name, mesh)
    if pod.has_sidecar:
        blocked = redirection.why_blocked(pod, now)
        return known("blocked", blocked.reason, blocked.message) if blocked else known("injected")
    skipped = why_skipped(Candidate.of(pod), namespace.labels, config) or _NOT_INJECTED
    message = f"the pod has no sidecar: {skipped.message}"
    return known("missing" if skipped.is_surprising else "excluded", skipped.reason, message)


def _is_injected(namespace: Meta, config: Config) -> bool:
    return why_skipped(Candidate(namespace.name, {}, {}), namespace.labels, config) is None


def explain_namespace(namespace: Meta, config: Config) -> RefusingNamespace | None:
    """Return why Pod Security refuses the injected pods of a namespace, if it does. Pure."""
    if not _is_injected(namespace, config) or config.runtime.kubernetes.injector.redirection == "NodeAgent":
        return None
    message = redirection.pod_security_conflict(namespace.labels)
    mesh = mesh_of(namespace.labels, namespace.annotations)
    return RefusingNamespace(namespace.name, mesh, message) if message else None


class MissingSidecars:
    """Watches the pods without a sidecar, and their namespaces."""

    def __init__(self, cluster: Cluster, config: Config, on_stop: OnStop) -> None:
        self._config = config
        self.pods = cluster.watch(UNMESHED_PODS, on_stop)
        self.namespaces = cluster.watch(NAMESPACES, on_stop)

    def missing(self, ref: Ref) -> PodSidecar | None:
        """Return why a pod's expected sidecar is missing or cannot start; None if there is nothing to report."""
        pod, namespace = self.pods.get(*ref), self.namespaces.get("", ref.namespace)
        if pod is None or namespace is None or pod.metadata.deletion_timestamp:
            return None
        found = explain(pod, namespace.metadata, self._config, time.time())
        return found if found.state in ("missing", "blocked") else None


class ClusterPods(Pods):
    """Looks up the sidecar status of pods for the HTTP API. It works in any worker."""

    def __init__(self, cluster: Cluster, config: Config) -> None:
        self._cluster, self._config = cluster, config

    async def one(self, namespace: str, name: str) -> PodSidecar | None:
        api = self._cluster.api
        try:
            pod, around = await asyncio.gather(
                api.get(POD, namespace, name), api.get(NAMESPACE, "", namespace)
            )
        except ApiFailure as failure:
            raise _unavailable(str(failure)) from None
        if pod is None or around is None:
            return None
        metadata = msgspec.convert(around["metadata"], Meta)
        return explain(msgspec.convert(pod, AnyPod), metadata, self._config, time.time())

    async def missing_sidecars(self) -> PodSidecars:
        sidecars = MissingSidecars(self._cluster, self._config, linger)
        try:
            async with asyncio.timeout(LIST_TIMEOUT_S):
                await sidecars.pods.listed()
                await sidecars.namespaces.listed()
        except TimeoutError:
            problems = (*sidecars.pods.problems.values(), *sidecars.namespaces.problems.values())
            raise _unavailable(problems[0].message if problems else "the list is not complete yet") from None
        pods = list(filter(None, map(sidecars.missing, sorted(sidecars.pods.refs()))))
        refusing = (
            explain_namespace(namespace.metadata, self._config) for namespace in sidecars.namespaces.values()
        )
        by_quotas = await self._refusing_by_quotas(sidecars.namespaces)
        return PodSidecars(len(pods), pods, [*filter(None, refusing), *by_quotas])

    async def _refusing_by_quotas(self, namespaces: Objects[Any]) -> list[RefusingNamespace]:
        of_namespaces = self._cluster.watch(quotas.QUOTAS, linger)
        ranges = self._cluster.watch(quotas.LIMIT_RANGES, linger)
        try:
            async with asyncio.timeout(QUOTAS_TIMEOUT_S):
                await of_namespaces.listed()
                await ranges.listed()
        except TimeoutError:
            # The other findings are still worth showing. A watch that is forbidden is reported by itself.
            return []
        settings = self._config.runtime.kubernetes.injector
        refusing = []
        for name in sorted({ref.namespace for ref in of_namespaces.refs()}):
            namespace = namespaces.get("", name)
            if namespace is None or not _is_injected(namespace.metadata, self._config):
                continue
            if message := quotas.quota_conflict(of_namespaces.values(name), ranges.values(name), settings):
                mesh = mesh_of(namespace.metadata.labels, namespace.metadata.annotations)
                refusing.append(RefusingNamespace(name, mesh, message))
        return refusing


def offer_pods(worker: Worker) -> None:
    """Register the pod lookups that the worker's HTTP API uses."""
    worker.services.get_or_create(PodSource).pods = ClusterPods(worker.services.get(Cluster), worker.config)


def _unavailable(reason: str) -> Problem:
    return Problem(503, "Kubernetes is unavailable", f"cannot read pods from the API server: {reason}; retry")


class Reporter:
    """Emits Events for pods whose expected sidecar is missing or cannot start."""

    def __init__(self, context: Context) -> None:
        self._context, self._cluster = context, context.services.get(Cluster)
        self._sidecars = MissingSidecars(self._cluster, context.config, context.on_stop)
        context.on_stop(self._sidecars.pods.subscribe(lambda ref, old, new: context.enqueue(ref)))
        context.on_stop(
            self._sidecars.namespaces.subscribe(lambda ref, old, new: self._enqueue_namespace(ref.name))
        )

    def _enqueue_namespace(self, name: str) -> None:
        for pod in self._sidecars.pods.values(name):
            self._context.enqueue(pod.metadata.ref)

    def keys(self, view: View) -> Iterable[Ref]:
        return self._sidecars.pods.refs()

    def reconcile(self, ref: Ref, view: View, now: float) -> float | None:
        pod, found = self._sidecars.pods.get(*ref), self._sidecars.missing(ref)
        if pod and found:
            self._cluster.events.emit(POD, pod.metadata, Event(found.reason, found.message))
        elif pod and redirection.waiting_since(pod) is not None:
            return now + redirection.PATIENCE_S / 4
        return None


# Events expire, so they are written again.
CONTROLLER: Controller[Ref] = Controller(
    name="missing-sidecars",
    mode="zone",
    state=Reporter,
    resync=Reporter.keys,
    resync_s=1200.0,
    reconcile=Reporter.reconcile,
)
