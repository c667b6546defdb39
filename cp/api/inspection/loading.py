"""Which destinations a proxy loads, and why; and what loading them on demand would save (ADR 118, 119)."""

from __future__ import annotations

import asyncio

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.requests.scope import within_scope
from cp.api.routing import route
from cp.api.schemas import READ
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, not_found
from mesh.documents.codec import rfc3339
from mesh.kinds.base import required
from mesh.kinds.common import Loading
from mesh.kinds.mesh import MESH, Mesh, restricts_outbound
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.proxies.layout import DESTINATION_KINDS, ports_of
from mesh.records.loading import called_by, caller_of, is_on_demand, places_in
from mesh.resource import Resource
from mesh.view import View
from xds.config_source import NodeInfo
from xds.envoy.proxies.node_metadata import client_of
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import is_redirected

# What one port of a destination costs an Envoy, rounded down; and how many a workload is assumed to call.
DESTINATION_KB, CALLED = 100, 10


class LoadedDestination(msgspec.Struct, rename="camel"):
    """kind: "Service" for one that is known by tags. called: a time at which the workload called it; later calls renew
    that only from time to time."""

    kind: str
    name: str
    called: str


class ProxyLoading(msgspec.Struct, rename="camel"):
    """reason: why the proxy loads destinations in this way. workload: whose learned destinations it has.
    destinations: those learned destinations, as far as it may reach them; none if it loads all."""

    loading: Loading
    reason: str
    workload: str
    destinations: list[LoadedDestination]


@route(
    "GET /meshes/{mesh}/dataplanes/{name}/_loading",
    right=Right.READ,
    scope=Scope.MESH,
    tag="inspection",
    parameters=READ,
)
async def get_proxy_loading(request: web.Request, context: Context, mesh: str, name: str) -> ProxyLoading:
    """Which destinations a proxy loads, and why."""
    if context.config.mode == "global":
        raise Problem(
            405, "Method not allowed", "only a proxy's zone knows what it loads; send the request there"
        )
    view = await view_for(request, context)
    dataplane = DATAPLANE.get(view, mesh, name)
    if dataplane is None:
        raise not_found("Failed to retrieve Dataplane")
    (loading, reason), caller = _why(view, dataplane), caller_of(dataplane)
    places = places_in(called_by(view, caller)) if loading == "OnDemand" else {}
    destinations = [
        LoadedDestination(place.kind or "Service", place.name, rfc3339(1000 * at))
        for place, at in sorted(places.items())
        if (view.get(place.kind, mesh, place.name) if place.kind else True)
    ]
    return ProxyLoading(loading, reason, caller.name, destinations)


def _why(view: View, dataplane: Resource[Dataplane]) -> tuple[Loading, str]:
    networking = required(dataplane.spec.networking)
    is_own = (
        networking.transparent_proxying is not None and networking.transparent_proxying.loading is not None
    )
    setting = (
        "networking.transparentProxying.loading of its Dataplane"
        if is_own
        else "networking.outbound.loading of its Mesh"
    )
    client = _client(view, dataplane)
    if not _is_redirected(dataplane, client):
        return "All", "its traffic is not redirected, so it has a listener for each of its outbounds"
    if not is_on_demand(view, dataplane):
        return "All", f"{setting} is not OnDemand"
    if client is not None and not client.can_ask:
        return "All", f"{setting} is OnDemand, but its Envoy was started without delta xDS; restart it"
    return "OnDemand", f"{setting} is OnDemand"


def _client(view: View, dataplane: Resource) -> Client | None:
    """What a proxy has last reported about itself."""
    insight = DATAPLANE_INSIGHT.get(view, dataplane.mesh, dataplane.name)
    metadata = insight.spec.metadata if insight is not None else None
    return client_of(NodeInfo("", metadata=metadata)) if metadata else None


def _is_redirected(dataplane: Resource[Dataplane], client: Client | None) -> bool:
    client = client or Client()
    return not client.binds_outbounds and is_redirected(required(dataplane.spec.networking), client.redirect)


class MeshLoading(msgspec.Struct, rename="camel"):
    """proxies: those that load all `destinations` (ports) of the mesh. saved_mb: an estimate of the memory that each
    would save on demand."""

    mesh: str
    proxies: int
    destinations: int
    saved_mb: int


class MeshLoadings(msgspec.Struct):
    items: list[MeshLoading]


@route("GET /loading", right=Right.READ, scope=Scope.MESH, tag="inspection", parameters=READ)
async def list_loading(request: web.Request, context: Context) -> MeshLoadings:
    """What loading destinations on demand would save in the meshes that do not say how to load them."""
    view, restrict = await view_for(request, context), context.config.defaults.restrict_outbound
    meshes = [] if context.config.mode == "global" else within_scope(request, MESH.list(view))
    undecided = [each for each in meshes if not _says_loading(each.spec)]
    return MeshLoadings(
        await asyncio.to_thread(lambda: [savings(view, each, restrict) for each in undecided])
    )


def _says_loading(mesh: Mesh) -> bool:
    return bool(mesh.networking and mesh.networking.outbound and mesh.networking.outbound.loading)


def savings(view: View, mesh: Resource[Mesh], restrict_outbound: bool | None) -> MeshLoading:
    """Return what the proxies of a mesh that declare no destinations would save. Reads all its Dataplanes."""
    mode, dataplanes = mesh.spec.mesh_services_mode, DATAPLANE.list(view, mesh.name)
    kinds = () if mode == "ReachableBackends" else DESTINATION_KINDS
    destinations = sum(len(ports_of(each)) for kind in kinds for each in view.list(kind, mesh.name))
    if mode != "Exclusive":
        destinations += len({service for each in dataplanes for service in each.spec.services})
    is_restricted = restricts_outbound(restrict_outbound, is_3_0=mesh.spec.is_3_0)
    proxies = 0 if is_restricted else sum(_loads_all(view, each) for each in dataplanes)
    return MeshLoading(
        mesh.name, proxies, destinations, max(destinations - CALLED, 0) * DESTINATION_KB // 1000
    )


def _loads_all(view: View, dataplane: Resource[Dataplane]) -> bool:
    own = required(dataplane.spec.networking).transparent_proxying
    declares = own is not None and (
        own.reachable_backends is not None or own.reachable_services or own.loading
    )
    return not declares and _is_redirected(dataplane, _client(view, dataplane))
