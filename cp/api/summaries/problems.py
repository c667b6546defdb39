"""`GET /problems`: the one list of problems, which the web UI, `doctor`, `top` and the metrics show (ADR 96)."""

from __future__ import annotations

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.routing import route
from cp.api.schemas import READ, TEXT, query
from cp.api.summaries.topology import diagnose_state, judged_at_ms, topology_for
from cp.auth.rights import Right
from cp.limits import DIAGNOSTICS_MAX
from mesh.documents.codec import rfc3339
from mesh.health.diagnostic import Diagnosis, Status


@route(
    "GET /problems",
    right=Right.READ,
    tag="summaries",
    parameters=[
        query("mesh", TEXT, "only this mesh"),
        query("service", TEXT, "only those of this service, and of the calls from and to it"),
        query("caller", TEXT, "with `service`: only those of the calls from this service to it"),
        *READ,
    ],
)
async def list_problems(request: web.Request, context: Context) -> Diagnosis:
    """What is broken, why and since when; the most urgent first."""
    view = await view_for(request, context)
    time_ms = judged_at_ms(request, context, view)
    problems = diagnose_state(context, view, await topology_for(context, view), time_ms)
    if mesh := request.query.get("mesh"):
        problems = [each for each in problems if each.mesh in (mesh, "")]
    status: Status = "error" if any(each.severity == "error" for each in problems) else "warning"
    return Diagnosis(
        len(problems), problems[:DIAGNOSTICS_MAX], status if problems else "ok", rfc3339(time_ms)
    )
