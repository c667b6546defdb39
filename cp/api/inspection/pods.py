"""`GET /pods…`: whether the pods of a zone on Kubernetes have a sidecar, and why not. kube/injection finds out.

Users see a pod only if they may read the Dataplanes of the mesh that it belongs to, or would.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.kinds import may_see_proxies
from cp.api.routing import route
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem
from raftmesh.api.inspection import GET_POD_SIDECAR, LIST_PODS_WITHOUT_SIDECAR, PodSidecar, PodSidecars

LISTED_MAX = 1_000


class Pods(Protocol):
    """The pods of the cluster. Both methods raise Problem if the API server does not respond."""

    async def one(self, namespace: str, name: str) -> PodSidecar | None:
        """Return a pod; None if it does not exist."""

    async def missing_sidecars(self) -> list[PodSidecar]:
        """Return the running pods in the state `missing`."""


@dataclass
class PodSource:
    """Get it with `Context.state`. pods: set in a zone on Kubernetes."""

    pods: Pods | None = None


@route(LIST_PODS_WITHOUT_SIDECAR, right=Right.READ, scope=Scope.MESH, tag="summaries")
async def list_pods_without_sidecar(request: web.Request, context: Context) -> PodSidecars:
    """The pods that expect a sidecar and have none, with the reason; none outside Kubernetes."""
    pods = context.state(PodSource).pods
    found = await pods.missing_sidecars() if pods else []
    visible = [each for each in found if may_see_proxies(request, context, each.mesh)]
    return PodSidecars(len(visible), visible[:LISTED_MAX])


@route(GET_POD_SIDECAR, right=Right.READ, scope=Scope.MESH, tag="summaries")
async def get_pod_sidecar(request: web.Request, context: Context, namespace: str, name: str) -> PodSidecar:
    """Whether a pod has a sidecar, and if not, why."""
    pods = context.state(PodSource).pods
    if pods is None:
        raise Problem(
            404, "Could not find the pod", "this control plane is not a zone on Kubernetes; ask the pod's"
        )
    found = await pods.one(namespace, name)
    if found is None or not may_see_proxies(request, context, found.mesh):
        raise Problem(404, "Could not find the pod", f"namespace {namespace[:63]} has no pod {name[:253]}")
    return found
