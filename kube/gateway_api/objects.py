"""The fields of routes that the mesh reads, and their watches. Their CRDs need not be installed."""

from __future__ import annotations

from typing import Any

import msgspec

from kube.api.objects import ApiKind, Fields, Json, Meta, Watch
from kube.api.reference_grants import GROUP
from kube.resources.conversion import author_of

# Kuma's, so that the conditions which it has left are replaced.
CONTROLLER = "gateways.kuma.io/controller"
HTTP_ROUTE = ApiKind(GROUP, "v1", "HTTPRoute", "httproutes")
GRPC_ROUTE = ApiKind(GROUP, "v1", "GRPCRoute", "grpcroutes")


class BackendRef(Fields, frozen=True):
    name: str
    group: str = ""
    kind: str = "Service"
    namespace: str = ""
    port: int = 0
    weight: int = 1
    filters: tuple[dict[str, Any], ...] = ()


class Timeouts(Fields, frozen=True):
    request: str = ""
    backend_request: str = ""


class Rule(Fields, frozen=True):
    """retry, session_persistence: of the experimental channel; only read to report them."""

    matches: tuple[dict[str, Any], ...] = ()
    filters: tuple[dict[str, Any], ...] = ()
    backend_refs: tuple[BackendRef, ...] = ()
    timeouts: Timeouts = Timeouts()
    retry: Any = None
    session_persistence: Any = None


class Spec(Fields, frozen=True):
    """parent_refs: as they were written, since the status repeats them."""

    parent_refs: tuple[dict[str, Any], ...] = ()
    rules: tuple[Rule, ...] = ()


class Status(Fields, frozen=True):
    parents: tuple[dict[str, Any], ...] = ()


class RouteMeta(Meta, frozen=True):
    """With the version, because other controllers write the same list in the status."""

    resource_version: str = ""
    managed_fields: tuple[dict[str, Any], ...] = ()


class Route(Fields, frozen=True):
    """An HTTPRoute or a GRPCRoute. author: the field manager that last changed it."""

    metadata: RouteMeta = RouteMeta()
    spec: Spec = Spec()
    status: Status = Status()
    author: str = ""


def is_of_service(parent: Json) -> bool:
    """Return whether an item of `parentRefs` is a Service. As in Kuma, its group may be left at the default."""
    return parent.get("kind") == "Service" and parent.get("group", GROUP) in ("", "core", GROUP)


def is_own_status(entry: Json) -> bool:
    """Return whether an item of `status.parents` is for this control plane to write."""
    return entry.get("controllerName") == CONTROLLER and is_of_service(entry.get("parentRef") or {})


def _of_mesh(route: Route) -> Route | None:
    """Routes of Gateways alone belong to other controllers."""
    if not any(map(is_of_service, route.spec.parent_refs)) and not any(
        map(is_own_status, route.status.parents)
    ):
        return None
    author = author_of({"metadata": {"managedFields": route.metadata.managed_fields}})
    metadata = msgspec.structs.replace(route.metadata, annotations={}, managed_fields=())
    return msgspec.structs.replace(route, metadata=metadata, author=author)


HTTP_ROUTES: Watch[Route] = Watch(HTTP_ROUTE, Route, optional=True, keep=_of_mesh)
GRPC_ROUTES: Watch[Route] = Watch(GRPC_ROUTE, Route, optional=True, keep=_of_mesh)
