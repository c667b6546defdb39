"""Resources together with their insights: `_overview`, and its older paths.

Also the services of a mesh, flattened from its ServiceInsight, which is one object per mesh.
"""

import asyncio
from collections.abc import Iterator
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import mesh_view, view_for
from cp.api.requests.redaction import hidden_from
from cp.api.requests.scope import in_scope, within_scope
from cp.api.resources.crud import find_by_kri
from cp.api.resources.lists import (
    Filter,
    filter_parameters,
    filtered,
    paginate,
    resource_position,
)
from cp.api.routing import Operation, route
from cp.api.schemas import PAGES, READ, TEXT, TIME, Spec, obj, one_of, page, query
from cp.auth.rights import Right, Scope
from cp.http_errors import bad_request, not_allowed, not_found
from cp.zones.links import without_outdated_insights
from mesh.documents.codec import rfc3339
from mesh.insights import mesh_insight, service_insight
from mesh.kinds.base import required
from mesh.kinds.mesh import MESH
from mesh.kinds.observability.insights import Service
from mesh.overview import Status, dataplane_status, insight_of, to_overview
from mesh.redaction import redact_resource
from mesh.registry import KINDS, Kind, kind_by_path
from mesh.resource import DISPLAY_NAME, Resource
from mesh.view import View
from raftmesh_base.json_types import Json

SERVICE_TYPES = ("internal", "external", "gateway_delegated", "gateway_builtin")
OBSERVED = tuple(kind for kind in KINDS.values() if kind.has_insight and kind.path and kind.name != "Mesh")
# Kuma's older paths for the same responses.
OLDER = {"zoneingressoverviews": "zoneingresses", "zoneegressoverviews": "zoneegresses"}
_STATUS = "filter[status]"
_SERVICE = obj(
    {"type": TEXT, "mesh": TEXT, "name": TEXT}, {"status": TEXT, "serviceType": TEXT, "addressPort": TEXT}
)
_SERVICES = (
    *READ,
    *PAGES,
    query("name", TEXT, "a substring of the name"),
    query("type", TEXT, "comma-separated list of: internal, external, gateway_delegated, gateway_builtin"),
)
_inspection_route = partial(route, right=Right.READ, scope=Scope.MESH, tag="inspection", parameters=READ)


def kind_of_plural(plural: str) -> Kind:
    """Return the kind that a declared route names, also by one of the older paths."""
    return required(kind_by_path(OLDER.get(plural, plural)))


def _collections() -> Iterator[str]:
    """The paths of the kinds that have insights."""
    for kind in OBSERVED:
        prefix = "/meshes/{mesh}" if kind.scope == "mesh" else ""
        yield from (f"{prefix}/{{plural:{plural}}}" for plural in (kind.path, *kind.path_aliases))


_OF_ALL_MESHES = [f"/{{plural:{kind.path}}}" for kind in OBSERVED if kind.scope == "mesh"]


def _schema(kind: Kind) -> Spec:
    always = {"type": TEXT, "name": TEXT, "creationTime": TIME, "modificationTime": TIME}
    return obj(always | ({"mesh": TEXT} if kind.scope == "mesh" else {}))


def _describe_list(kind: Kind) -> Operation:
    parameters = (*READ, *PAGES, *filter_parameters(kind))
    if kind.name == "Dataplane":
        parameters += (query(_STATUS, one_of(*Status), "only proxies with this status"),)
    return Operation(response=page(_schema(kind)), parameters=parameters)


def _describe_one(kind: Kind) -> Operation:
    return Operation(response=_schema(kind), parameters=READ)


@route(
    *(
        f"GET {path}{end}"
        for path in (*_collections(), *_OF_ALL_MESHES)
        for end in ("/_overview", "+insights")
    ),
    right=Right.READ,
    scope=Scope.MESH,
    for_kind=_describe_list,
)
@route(
    *(f"GET /{{plural:{older}}}" for older in OLDER),
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    for_kind=_describe_list,
)
@route("GET /{plural:meshes}/_overview", right=Right.READ, scope=Scope.MESH, for_kind=_describe_list)
async def list_overviews(request: web.Request, context: Context, plural: str) -> Json:
    """List of resources with their insights."""
    view, kind = await mesh_view(request, context), kind_of_plural(plural)
    mesh = request.match_info.get("mesh")
    resources = within_scope(request, view.list(kind.name, mesh))
    is_proxy = kind.name == "Dataplane"
    kept = filtered(request, kind, resources, handled=_STATUS if is_proxy else "")
    if is_proxy and (status := request.query.get(_STATUS)):
        kept = list(filter(_status_is(status, view), kept))
    shown, following = paginate(request, context, kept, resource_position)
    items = [await _overview(request, context, resource, view) for resource in shown]
    return {
        "total": len(kept),
        "items": items,
        "next": following,
    }


@route(
    *(f"GET {path}{end}" for path in _collections() for end in ("/{name}/_overview", "+insights/{name}")),
    right=Right.READ,
    scope=Scope.MESH,
    for_kind=_describe_one,
)
@route(
    *(f"GET /{{plural:{older}}}/{{name}}" for older in OLDER),
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    for_kind=_describe_one,
)
async def get_overview(request: web.Request, context: Context, plural: str, name: str) -> Json:
    """A resource with its insight."""
    view, kind = await mesh_view(request, context), kind_of_plural(plural)
    mesh = request.match_info.get("mesh", "")
    return await _visible_overview(request, context, view.get(kind.name, mesh, name), view)


@_inspection_route("GET /meshes/{mesh}/_overview", response=_schema(MESH))
async def get_mesh_overview(request: web.Request, context: Context, mesh: str) -> Json:
    """A mesh with its insight."""
    view = await view_for(request, context)
    return await _visible_overview(request, context, MESH.get(view, "", mesh), view)


@_inspection_route("GET /_kri/{kri}/_overview", response=obj({"type": TEXT, "name": TEXT}))
async def get_overview_by_kri(request: web.Request, context: Context, kri: str) -> Json:
    """A resource with its insight, by its identifier."""
    view = await view_for(request, context)
    return await _visible_overview(request, context, find_by_kri(view, kri), view)


async def _visible_overview(
    request: web.Request, context: Context, resource: Resource | None, view: View
) -> Json:
    """Return the overview of a resource. Raises Problem (404) if it has none, or is hidden from the user."""
    if resource is None or not KINDS[resource.kind].has_insight or not in_scope(request, resource.key):
        raise not_found("Could not retrieve a resource")
    return await _overview(request, context, resource, view)


async def _overview(request: web.Request, context: Context, resource: Resource, view: View) -> Json:
    if MESH.owns(resource):
        shown = redact_resource(resource, hidden_from(request, context)(resource))
        # Its insight is computed from all of its proxies.
        return to_overview(shown, await asyncio.to_thread(mesh_insight, view, resource.name))
    return to_overview(resource, insight_of(resource, view))


def _status_is(text: str, view: View) -> Filter:
    wanted = next((status for status in Status if status.lower() == text.lower()), None)
    if wanted is None:
        raise not_allowed(_STATUS, text, Status)
    return lambda dataplane: dataplane_status(dataplane, insight_of(dataplane, view))[0] is wanted


@_inspection_route("GET /service-insights", response=page(_SERVICE), parameters=_SERVICES)
@_inspection_route(
    "GET /meshes/{mesh}/service-insights",
    summary="The services of a mesh",
    response=page(_SERVICE),
    parameters=_SERVICES,
)
async def list_services(request: web.Request, context: Context) -> Json:
    """The services of all meshes."""
    wanted = _types(request)
    name = request.query.get("name", "")
    insights = await _insights(request, context)
    services = [item for insight in insights for item in services_of(insight) if name in item["name"]]
    if wanted:
        services = [item for item in services if item.get("serviceType", "internal") in wanted]
    shown, following = paginate(
        request, context, services, lambda service: (service["mesh"], service["name"])
    )
    return {
        "total": len(services),
        "items": shown,
        "next": following,
    }


@_inspection_route("GET /meshes/{mesh}/service-insights/{service}", response=_SERVICE)
async def get_service(request: web.Request, context: Context, service: str) -> Json:
    """One service.

    An unknown name is a service without proxies, not an error.
    """
    [insight] = await _insights(request, context)
    return service_of(insight, service, (insight.spec.services or {}).get(service))


async def _insights(request: web.Request, context: Context) -> list[Resource]:
    """Compute the ServiceInsight of one mesh or of all, in a thread because it iterates over all their proxies."""
    view = without_outdated_insights(context.config, await mesh_view(request, context))
    mesh = request.match_info.get("mesh")
    meshes = (
        [mesh] if mesh is not None else [stored.name for stored in within_scope(request, MESH.list(view))]
    )
    return await asyncio.to_thread(lambda: [service_insight(view, name) for name in meshes])


def services_of(insight: Resource) -> Iterator[dict[str, Any]]:
    """Yield one item per service of a mesh, sorted by name."""
    services = insight.spec.services or {}
    for name in sorted(services):
        yield service_of(insight, name, services[name])


def service_of(insight: Resource, name: str, service: Service | None) -> dict[str, Any]:
    """Return the API document for one service in a ServiceInsight, with its computed proxy total and address."""
    document = msgspec.to_builtins(service) if service is not None else {}
    counts = document.get("dataplanes") or {}
    total = counts.get("online", 0) + counts.get("offline", 0)
    counted = ({"total": total} if total else {}) | {k: v for k, v in counts.items() if k != "total"}
    item: dict[str, Any] = {
        "type": "ServiceInsight",
        "mesh": insight.mesh,
        "name": name,
        "creationTime": rfc3339(insight.created_ms),
        "modificationTime": rfc3339(insight.modified_ms),
    }
    # The display name belongs to the object in which all services are stored.
    if labels := {key: value for key, value in insight.labels.items() if key != DISPLAY_NAME}:
        item["labels"] = labels
    if service is None or service.dataplanes is not None:
        document["dataplanes"] = counted
    if document.get("serviceType", "internal") == "internal":
        document["addressPort"] = f"{name}.mesh:80"
    return item | document


def _types(request: web.Request) -> set[str]:
    wanted = {part.strip().lower() for part in request.query.get("type", "").split(",") if part}
    if wanted - set(SERVICE_TYPES):
        raise bad_request("bad request: unsupported service type")
    return wanted
