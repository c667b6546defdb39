"""`GET /pods…`: whether the pods of a zone on Kubernetes have a sidecar, and why not. kube/injection finds out.

Users see a pod only if they may read the Dataplanes of the mesh that it belongs to, or would.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import requester_of
from cp.api.routing import route
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem
from mesh.reader import Reader
from raftmesh_api.inspection import (
    GET_POD_SIDECAR,
    LIST_PODS_WITHOUT_SIDECAR,
    REVIEW_NAMESPACE,
    NamespaceReview,
    PodSidecar,
    PodSidecars,
)

LISTED_MAX = 1_000


class Pods(Protocol):
    """Looks up the sidecar status of pods. Both methods raise Problem if the API server does not respond."""

    async def one(self, namespace: str, name: str) -> PodSidecar | None:
        """Return whether a pod has a sidecar, and if not, why; None if the pod does not exist."""

    async def missing_sidecars(self) -> PodSidecars:
        """Return all pods in the states `missing` and `blocked`, and the namespaces that refuse injected pods."""


@dataclass
class PodSource:
    """The Kubernetes lookups behind these routes; unset outside a Kubernetes zone. Use `Services.get_or_create`.

    Attributes:
        review: Checks a namespace against a view; returns None if it does not exist. Raises Problem like `pods`.
    """

    pods: Pods | None = None
    review: Callable[[Reader, str], Awaitable[NamespaceReview | None]] | None = None


@route(LIST_PODS_WITHOUT_SIDECAR, right=Right.READ, scope=Scope.MESH, tag="summaries")
async def list_pods_without_sidecar(request: web.Request, context: Context) -> PodSidecars:
    """The pods that expect a sidecar and have none, with the reason; none outside Kubernetes."""
    pods = context.services.get_or_create(PodSource).pods
    found = await pods.missing_sidecars() if pods else PodSidecars(0, [])
    sees = requester_of(request, context).may_see_proxies
    visible = [pod for pod in found.items if sees(pod.mesh)]
    refusing = [namespace for namespace in found.refusing if sees(namespace.mesh)]
    return PodSidecars(len(visible), visible[:LISTED_MAX], refusing[:LISTED_MAX])


@route(GET_POD_SIDECAR, right=Right.READ, scope=Scope.MESH, tag="summaries")
async def get_pod_sidecar(request: web.Request, context: Context, namespace: str, name: str) -> PodSidecar:
    """Whether a pod has a sidecar, and if not, why."""
    pods = context.services.get_or_create(PodSource).pods
    if pods is None:
        raise Problem(
            404,
            "Could not find the pod",
            "this control plane is not a zone on Kubernetes; use the control plane of the pod's zone",
        )
    found = await pods.one(namespace, name)
    if found is None or not requester_of(request, context).may_see_proxies(found.mesh):
        raise Problem(404, "Could not find the pod", f"namespace {namespace[:63]} has no pod {name[:253]}")
    return found


@route(REVIEW_NAMESPACE, right=Right.READ, scope=Scope.MESH, tag="summaries")
async def review_namespace(request: web.Request, context: Context, name: str) -> NamespaceReview:
    """What would break if a namespace joined or left the mesh."""
    review = context.services.get_or_create(PodSource).review
    if review is None:
        raise Problem(404, "Could not find the namespace", "this control plane is not a zone on Kubernetes")
    found = await review(context.live.view, name)
    if found is None or not requester_of(request, context).may_see_proxies(found.mesh):
        raise Problem(404, "Could not find the namespace", f"the cluster has no namespace {name[:63]}")
    return msgspec.structs.replace(found, findings=found.findings[:LISTED_MAX])
