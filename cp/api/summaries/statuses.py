"""`GET /statuses`: the computed status of policies, routes and gateways."""

import asyncio

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import view_for
from cp.api.routing import route
from cp.api.schemas import READ, SELECTION
from cp.auth.rights import Right, Scope
from cp.http_errors import bad_parameter
from cp.write.analysis import analysis_context
from mesh.analysis.status.statuses import KINDS as KINDS_WITH_STATUS
from mesh.analysis.status.statuses import Statuses
from raftmesh_api.problems import LIST_STATUSES, StatusList


@route(
    LIST_STATUSES,
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[*SELECTION, *READ],
)
async def list_statuses(request: web.Request, context: Context) -> StatusList:
    """How many proxies each policy, route and gateway affects, and why it has no effect."""
    kind, mesh, name = (request.query.get(parameter, "") for parameter in ("type", "mesh", "name"))
    if kind and kind not in KINDS_WITH_STATUS:
        raise bad_parameter(
            "type", f"{kind[:60]!r} has no computed status; allowed: {', '.join(KINDS_WITH_STATUS)}"
        )
    view = await view_for(request, context)
    meshes = [stored.name for stored in view.list("Mesh") if mesh in ("", stored.name)]
    resources = [
        resource
        for mesh_name in meshes
        if requester_of(request, context).may_see_proxies(mesh_name)
        for listed in ([kind] if kind else KINDS_WITH_STATUS)
        for resource in view.list(listed, mesh_name)
        if name in ("", resource.name) and requester_of(request, context).may_see(resource.key)
    ]
    statuses = Statuses(analysis_context(context.config, view, counts_proxies=True))
    async with context.services.get_or_create(
        asyncio.Lock
    ):  # more threads would only compete with the event loop
        items = await asyncio.to_thread(lambda: [statuses.status(policy) for policy in resources])
    return StatusList(len(items), items)
