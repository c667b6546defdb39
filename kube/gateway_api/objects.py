"""The fields of the Gateway API's kinds that the mesh reads, and their watches. Their CRDs need not be installed."""

import hashlib
from collections.abc import Iterator
from typing import Any

import msgspec

from kube.api.objects import ApiKind, ApiObject, Fields, Meta, Ref, Watch
from kube.api.reference_grants import GROUP
from kube.resources.conversion import author_of
from raftmesh_base.json_types import Json

# This is Kuma's controller name, so that the conditions which Kuma has left behind are replaced.
CONTROLLER_NAME = "gateways.kuma.io/controller"
HTTP_ROUTE = ApiKind(GROUP, "v1", "HTTPRoute", "httproutes")
GRPC_ROUTE = ApiKind(GROUP, "v1", "GRPCRoute", "grpcroutes")
TLS_ROUTE = ApiKind(GROUP, "v1", "TLSRoute", "tlsroutes")
TCP_ROUTE = ApiKind(GROUP, "v1", "TCPRoute", "tcproutes")
GATEWAY = ApiKind(GROUP, "v1", "Gateway", "gateways")
GATEWAY_CLASS = ApiKind(GROUP, "v1", "GatewayClass", "gatewayclasses", namespaced=False)
LABEL_CHARS_MAX = 63


def digest(*parts: str) -> str:
    """Return an eight-digit hexadecimal hash of the given names."""
    return hashlib.sha256("/".join(parts).encode()).hexdigest()[:8]


def shortened(name: str, chars_max: int) -> str:
    """Return a name, or its beginning and a digest if it is too long."""
    suffix = f"-{digest(name)}"
    return name if len(name) <= chars_max else name[: chars_max - len(suffix)].rstrip(".") + suffix


# --- routes --------------------------------------------------------------------------------------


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
    """A route rule. The experimental `retry` and `sessionPersistence` are only read to report them as unsupported."""

    matches: tuple[dict[str, Any], ...] = ()
    filters: tuple[dict[str, Any], ...] = ()
    backend_refs: tuple[BackendRef, ...] = ()
    timeouts: Timeouts = Timeouts()
    retry: Any = None
    session_persistence: Any = None


class Spec(Fields, frozen=True):
    """A route's spec. `parentRefs` are kept verbatim, because the status repeats them."""

    parent_refs: tuple[dict[str, Any], ...] = ()
    hostnames: tuple[str, ...] = ()
    rules: tuple[Rule, ...] = ()


class Status(Fields, frozen=True):
    parents: tuple[dict[str, Any], ...] = ()


class VersionedMeta(Meta, frozen=True):
    """An object's metadata with its `resourceVersion`, because other controllers also write its status."""

    resource_version: str = ""


class RouteMeta(VersionedMeta, frozen=True):
    managed_fields: tuple[dict[str, Any], ...] = ()


class Route(Fields, frozen=True):
    """An HTTPRoute, GRPCRoute, TLSRoute or TCPRoute.

    Attributes:
        author: The field manager that last changed it.
    """

    metadata: RouteMeta = RouteMeta()
    spec: Spec = Spec()
    status: Status = Status()
    author: str = ""


def is_of_service(parent: Json) -> bool:
    """Return whether an item of `parentRefs` is a Service. As in Kuma, its group may be left at the default."""
    return parent.get("kind") == "Service" and parent.get("group", GROUP) in ("", "core", GROUP)


def gateway_of(parent: Json, namespace: str) -> Ref | None:
    """Return the namespace and name of the Gateway in a route's `parentRef`; None if it refers to another kind."""
    if (parent.get("group", GROUP), parent.get("kind", GATEWAY.kind)) != (GROUP, GATEWAY.kind):
        return None
    return Ref(parent.get("namespace") or namespace, parent["name"])


def _gateways_of(route: Route) -> Iterator[Ref]:
    for parent in route.spec.parent_refs:
        if (gateway := gateway_of(parent, route.metadata.namespace)) is not None:
            yield gateway


def _trim_route(route: Route) -> Route:
    author = author_of({"metadata": {"managedFields": route.metadata.managed_fields}})
    metadata = msgspec.structs.replace(route.metadata, annotations={}, managed_fields=())
    return msgspec.structs.replace(route, metadata=metadata, author=author)


ROUTES: dict[str, Watch[Route]] = {
    kind.kind: Watch(kind, Route, optional=True, keep=_trim_route, indexes={"gateway": _gateways_of})
    for kind in (HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE)
}
REQUEST_ROUTES = (HTTP_ROUTE.kind, GRPC_ROUTE.kind)
"""The kinds that route requests. The others route connections, and only at Gateways."""


# --- Gateways ------------------------------------------------------------------------------------


class SecretRef(Fields, frozen=True):
    name: str
    group: str = ""
    kind: str = "Secret"
    namespace: str = ""


class ListenerTls(Fields, frozen=True):
    mode: str = "Terminate"
    certificate_refs: tuple[SecretRef, ...] = ()
    options: dict[str, str] = {}


class Requirement(Fields, frozen=True):
    key: str
    operator: str
    values: tuple[str, ...] = ()


class LabelSelector(Fields, frozen=True):
    match_labels: dict[str, str] = {}
    match_expressions: tuple[Requirement, ...] = ()


class RouteNamespaces(Fields, frozen=True):
    from_: str = msgspec.field(default="Same", name="from")
    selector: LabelSelector | None = None


class RouteKind(Fields, frozen=True):
    kind: str
    group: str = GROUP


class AllowedRoutes(Fields, frozen=True):
    namespaces: RouteNamespaces = RouteNamespaces()
    kinds: tuple[RouteKind, ...] = ()


class Listener(Fields, frozen=True):
    name: str
    port: int
    protocol: str
    hostname: str = "*"
    tls: ListenerTls = ListenerTls()
    allowed_routes: AllowedRoutes = AllowedRoutes()


class Infrastructure(Fields, frozen=True):
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    parameters_ref: Any = None


class GatewaySpec(Fields, frozen=True):
    """A Gateway's spec. `addresses`, `tls` and `allowedListeners` are only read to report unsupported values."""

    gateway_class_name: str = ""
    listeners: tuple[Listener, ...] = ()
    infrastructure: Infrastructure = Infrastructure()
    addresses: tuple[dict[str, Any], ...] = ()
    tls: dict[str, Any] = {}
    allowed_listeners: dict[str, Any] = {}


class Gateway(ApiObject, frozen=True):
    metadata: VersionedMeta = VersionedMeta()
    spec: GatewaySpec = GatewaySpec()
    status: dict[str, Any] = {}


class ClassSpec(Fields, frozen=True):
    controller_name: str = ""
    parameters_ref: Any = None


class GatewayClass(ApiObject, frozen=True):
    metadata: VersionedMeta = VersionedMeta()
    spec: ClassSpec = ClassSpec()
    status: dict[str, Any] = {}


def _if_own(gateway_class: GatewayClass) -> GatewayClass | None:
    return gateway_class if gateway_class.spec.controller_name == CONTROLLER_NAME else None


GATEWAYS: Watch[Gateway] = Watch(GATEWAY, Gateway, optional=True)
CLASSES: Watch[GatewayClass] = Watch(GATEWAY_CLASS, GatewayClass, optional=True, keep=_if_own)
"""Only the classes that name this controller."""
ALL_CLASSES: Watch[ApiObject] = Watch(GATEWAY_CLASS, ApiObject, optional=True)


def instance_name(gateway: Gateway) -> str:
    """Return the name of a Gateway's Deployment, Service and ServiceAccount. It is a DNS label."""
    name = gateway.metadata.name
    if "." in name:
        name = f"{name.replace('.', '-')}-{digest(name)}"
    # The prefix keeps these objects apart from those of an application with the same name.
    return shortened(f"gateway-{name}", LABEL_CHARS_MAX)


def mesh_gateway_name(gateway: Gateway) -> str:
    """Return the name of a Gateway's MeshGateway."""
    return f"{instance_name(gateway)}.{gateway.metadata.namespace}"
