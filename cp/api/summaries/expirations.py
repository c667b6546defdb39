"""`GET /expirations`: the certificates and tokens that expire (ADR 61)."""

from __future__ import annotations

import time

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.requests.scope import mesh_in_scope
from cp.api.routing import Json, route
from cp.api.schemas import FLAG, NUMBER, READ, SELECTION, TEXT, TIME, array, obj, one_of
from cp.auth.rights import Right, Scope
from cp.diagnosis.expirations import expirations
from cp.limits import DIAGNOSTICS_MAX
from mesh.documents.codec import rfc3339

_EXPIRATION = obj(
    {"credential": one_of("certificate", "ca", "token"), "type": TEXT, "mesh": TEXT, "name": TEXT}
    | {"source": TEXT, "expires": TIME, "renews": FLAG, "announced": FLAG, "message": TEXT}
)


@route(
    "GET /expirations",
    right=Right.READ,
    scope=Scope.MESH,
    tag="summaries",
    response=obj({"total": NUMBER, "items": array(_EXPIRATION)}),
    parameters=[*SELECTION, *READ],
)
async def list_expirations(request: web.Request, context: Context) -> Json:
    """The certificates, CAs and tokens that expire; first those that need an operator."""
    view, now_s = await view_for(request, context), time.time()
    wanted = {field: request.query[field] for field in ("type", "mesh", "name") if field in request.query}
    visible = (item for item in expirations(context, view) if mesh_in_scope(request, item.mesh))
    sorted_items = sorted(
        (each for each in visible if wanted.items() <= each._asdict().items()),
        key=lambda each: (not each.is_announced(now_s), each.expires_s),
    )
    items = [
        {field: getattr(each, field) for field in ("credential", "type", "mesh", "name", "source", "renews")}
        | {"expires": rfc3339(int(each.expires_s * 1000)), "announced": each.is_announced(now_s)}
        | {"message": each.describe(now_s)}
        for each in sorted_items[:DIAGNOSTICS_MAX]
    ]
    return {"total": len(sorted_items), "items": items}
