"""`GET /problems`: the one list of problems, which the web UI, `doctor`, `top` and the metrics show.

Users see the problems that follow from traffic only in the meshes whose Dataplanes they may read.
"""

import asyncio
from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from cp.api.context import Context
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import view_for
from cp.api.requests.parameters import flag
from cp.api.requests.scope import mesh_in_scope
from cp.api.routing import route
from cp.api.schemas import FLAG, READ, TEXT, query
from cp.auth.rights import Right, Scope
from cp.http_errors import bad_parameter, not_found
from cp.limits import DIAGNOSTICS_MAX
from mesh.analysis.diagnostic import Diagnostic, by_urgency, problem_id
from mesh.documents.codec import rfc3339
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.pods import with_readable_names
from mesh.resource import ResourceKey
from mesh.view import View
from observe.api.topology import evaluation_time_ms
from observe.diagnosis.calls.explanations.destinations import routed_to
from observe.diagnosis.calls.selection import Selection
from observe.diagnosis.diagnostician import Diagnostician, topology_for
from observe.diagnosis.incremental.sharing import Problems
from observe.diagnosis.silences import with_silences
from raftmesh_api.problems import LIST_PROBLEMS, Diagnosis, Status


@route(
    LIST_PROBLEMS,
    right=Right.READ,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[
        query("mesh", TEXT, "only this mesh"),
        query("service", TEXT, "only problems of this service, and of the calls from and to it"),
        query("caller", TEXT, "with `service`: only problems of the calls from this service to it"),
        query("instance", TEXT, "only problems of this proxy, and of the calls from and to its services"),
        query("advice", FLAG, "also list advice: settings that may be intended, and raise no alert"),
        *READ,
    ],
)
async def list_problems(request: web.Request, context: Context) -> Diagnosis:
    """What is broken, why and since when; the most urgent first.

    With `at`, the list has what the log of that moment and the traffic of the minute before it show.
    """
    mesh, service, caller, instance = (
        request.query.get(parameter, "") for parameter in ("mesh", "service", "caller", "instance")
    )
    if caller and not service:
        raise bad_parameter("caller", "requires the parameter service")
    view = await view_for(request, context)
    time_ms = evaluation_time_ms(request, context, view)
    if mesh and (not mesh_in_scope(request, mesh) or MESH.get(view, "", mesh) is None):
        raise not_found("Failed to retrieve Mesh")
    problems = await problems_of(
        request, context, view, mesh, with_advice=flag(request, "advice", otherwise=False)
    )
    if instance:
        problems = Selection.of_proxy(await topology_for(context, view), mesh, instance).of(problems)
    elif service:
        services = {service, *await asyncio.to_thread(routed_to, view, mesh, service)}
        problems = Selection.of_services(await topology_for(context, view), mesh, services, caller).of(
            problems
        )
    listed = [_as_listed(problem, view) for problem in problems[:DIAGNOSTICS_MAX]]
    silenced = sum(problem.silence is not None for problem in problems)
    return Diagnosis(len(problems), listed, _status(problems), rfc3339(time_ms), silenced)


async def problems_of(
    request: web.Request, context: Context, view: View, mesh: str, *, with_advice: bool = False
) -> list[Diagnostic]:
    """Return the problems that the user may see at the request's time, with their silences.

    Args:
        mesh: Only those that concern this mesh; "" for all.
    """
    time_s = evaluation_time_ms(request, context, view) / 1000
    diagnostician = context.services.get(Diagnostician)
    if "at" in request.query:
        found = await diagnostician.at(view, time_s, with_advice=with_advice)
    else:
        found = await diagnostician.now(with_advice=with_advice)
    problems = _visible(request, context, found)
    if with_advice:
        problems = by_urgency([*problems, *(found.advice or ())])
    problems = [problem for problem in problems if mesh_in_scope(request, problem.mesh)]
    problems = [candidate for candidate in problems if not mesh or _concerns_mesh(candidate, mesh)]
    return list(with_silences(problems, view, time_s, is_global=context.config.mode == "global"))


def _as_listed(problem: Diagnostic, view: View) -> Diagnostic:
    """Return a problem with its ID. In a mesh that has only MeshServices, its text names pods as these do."""
    problem = replace(problem, id=problem_id(problem))
    mesh = MESH.get(view, "", problem.mesh)
    if mesh is None or mesh.spec.mesh_services_mode != "Exclusive":
        return problem
    return replace(
        problem, message=with_readable_names(problem.message), detail=with_readable_names(problem.detail)
    )


async def visible_problems(request: web.Request, context: Context) -> list[Diagnostic]:
    """Return the current problems, before silences, without the details that the user may not read."""
    return _visible(request, context, await context.services.get(Diagnostician).now())


def _concerns_mesh(problem: Diagnostic, mesh: str) -> bool:
    return problem.mesh in (mesh, "") or any(mesh in (call.mesh, call.caller_mesh) for call in problem.calls)


def _status(problems: Sequence[Diagnostic]) -> Status:
    worst = problems[0].severity if problems else "info"
    return "ok" if worst == "info" else worst


def _visible(request: web.Request, context: Context, problems: Problems) -> list[Diagnostic]:
    """The list without the traffic and the changes that this request's user may not read."""
    meshes = {resource.name for resource in context.live.view.list("Mesh")}
    hidden = {mesh for mesh in meshes if not requester_of(request, context).may_see_proxies(mesh)}
    visible = [candidate for candidate in problems.of_state if candidate.mesh in hidden]
    for problem in (candidate for candidate in problems.listed if candidate.mesh not in hidden):
        change = problem.change
        key = change and ResourceKey(change.type, change.mesh, change.name)
        if key and not requester_of(request, context).may_see(key):
            problem = replace(problem, change=None)
        if hidden:
            problem = replace(
                problem, calls=tuple(call for call in problem.calls if call.caller_mesh not in hidden)
            )
        visible.append(problem)
    return by_urgency(visible) if hidden else visible
