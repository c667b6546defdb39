"""`/mesh-insights` and `/global-insight`: counts, computed from the view for each request.

They iterate over all proxies of a mesh (30 ms for a thousand), so they run in a thread: the view is immutable,
and the event loop stays free.
"""

import asyncio
import time

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.requests.scope import mesh_in_scope, within_scope
from cp.api.resources.lists import filtered, paginate, resource_position
from cp.api.routing import route
from cp.api.schemas import (
    ANYTHING,
    FILTERS,
    NOT_MODIFIED,
    NUMBER,
    PAGES,
    READ,
    TIME,
    describe_json,
    obj,
    page,
    ref,
)
from cp.auth.rights import Right, Scope
from cp.http_errors import not_found
from cp.zones.links import without_outdated_insights
from mesh.documents.codec import rfc3339, to_document
from mesh.insights import global_insight, mesh_insight
from mesh.registry import KINDS
from raftmesh_base.json_types import Json

_TOTAL = obj({"total": NUMBER})


@route(
    "GET /{plural:mesh-insights}",
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    response=page(ref("MeshInsight")),
    parameters=(*READ, *PAGES, *FILTERS),
)
async def list_mesh_insights(request: web.Request, context: Context) -> Json:
    """List of MeshInsight."""
    view = without_outdated_insights(context.config, await view_for(request, context))
    names = {
        stored.name for kind in ("Mesh", "MeshInsight") for stored in within_scope(request, view.list(kind))
    }
    insights = await asyncio.to_thread(lambda: [mesh_insight(view, name) for name in sorted(names)])
    kept = filtered(request, KINDS["MeshInsight"], insights)
    shown, following = paginate(request, context, kept, resource_position)
    return {
        "total": len(kept),
        "items": [to_document(insight) for insight in shown],
        "next": following,
    }


@route(
    "GET /{plural:mesh-insights}/{name}",
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    responses={"200": describe_json(ref("MeshInsight")), "304": NOT_MODIFIED},
    parameters=READ,
)
async def get_mesh_insight(request: web.Request, context: Context, name: str) -> Json:
    """One MeshInsight."""
    view = without_outdated_insights(context.config, await view_for(request, context))
    exists = view.get("Mesh", "", name) or view.get("MeshInsight", "", name)
    if not exists or not mesh_in_scope(request, name):
        raise not_found("Could not retrieve a resource")
    return to_document(await asyncio.to_thread(mesh_insight, view, name))


@route(
    "GET /global-insight",
    right=Right.READ,
    response=obj(
        {
            "createdAt": TIME,
            "meshes": _TOTAL,
            "zones": ANYTHING,
            "dataplanes": ANYTHING,
            "services": ANYTHING,
            "policies": _TOTAL,
            "resources": ANYTHING,
        }
    ),
    parameters=READ,
)
async def get_global_insight(request: web.Request, context: Context) -> Json:
    """Counts of resources, proxies and services."""
    view = without_outdated_insights(context.config, await view_for(request, context))
    now = rfc3339(time.time_ns() // 1_000_000)
    return await asyncio.to_thread(global_insight, view, now)
