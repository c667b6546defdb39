"""`/guards` and `/canaries`: changes that are undone automatically if they make calls worse."""

from itertools import pairwise

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cp.api.context import Context
from cp.api.requests.auth import author_of, requester_of, user_of
from cp.api.requests.consistency import view_for
from cp.api.resources.crud import origin_of
from cp.api.resources.writing import parse_guard
from cp.api.routing import Reply, route
from cp.api.schemas import (
    DURATION,
    READ,
    TEXT,
    WRITE,
    query,
)
from cp.auth.access import require_mesh
from cp.auth.requester import Requester
from cp.auth.rights import Right, Scope
from cp.auth.roles import Edit
from cp.http_errors import Problem, bad_request, not_valid
from cp.limits import BODY_BYTES_MAX
from cp.net.request_body import read_documents
from cp.write.checks import control_plane_of
from cp.write.plan import Plan
from mesh.errors import FieldError
from mesh.records import GUARD_PLAN, is_split
from mesh.records.guards import Call, Guard, GuardPlan
from mesh.registry import KINDS
from mesh.view import View
from observe.guards import limits
from observe.guards.canary import CanaryPlan, plan_canary
from observe.guards.changes import all_guards, guard_of, plan_contents, record, undo_of
from observe.guards.preparation import expect_guards, guard_document, new_guard
from observe.guards.splits import delete_splits, has_running_canary, put_split
from observe.guards.versions import TITLE as CANARY_TITLE
from observe.guards.versions import Versions, is_awaited
from raftmesh_api.guards import (
    ABORT_GUARD,
    GET_GUARD,
    LIST_GUARDS,
    RESET_CANARY,
    START_CANARY,
    Canary,
    CanaryRequest,
    CanaryReset,
    GuardList,
    StartedCanary,
)
from raftmesh_api.guards import Guard as GuardResponse
from raftmesh_api.headers import INDEX_HEADER
from xds.model.inputs.versions import global_split


@route(
    START_CANARY,
    right=Right.WRITE,
    scope=Scope.MESH,
    tag="history",
    parameters=(query("duration", DURATION, "how long to watch each step (default: 2m)"), *WRITE[2:]),
)
async def start_canary(request: web.Request, context: Context) -> Reply[StartedCanary]:
    """Shift the traffic of a service to a new version in steps, and take it back if that version does worse."""
    asked, origin = await _read_canary(request), origin_of(request, context)
    requester = requester_of(request, context)
    require_mesh(requester.user, asked.mesh)
    guard = parse_guard(request, context, "duration")
    expect_guards(context, CANARY_TITLE)

    def planned(view: View) -> tuple[View, GuardPlan, CanaryPlan]:
        control_plane = control_plane_of(context.config, view)
        versions = Versions(view, asked.mesh, asked.service, asked.to, control_plane)
        made = plan_canary(view, versions, asked.steps, control_plane)
        if not made.steps:
            why = "; ".join(made.warnings) or f"all of it already goes to {asked.to}"
            raise Problem(409, CANARY_TITLE, f"no traffic of {asked.service} can be shifted: {why}")
        scope = tuple(Call(asked.mesh, "", name) for name in sorted(versions.names))
        watched = GuardPlan(
            scope=scope, steps=made.steps, retreat=made.retreat, new_service=versions.new_name
        )
        return view, watched, made

    view, watched, routes = await context.resources.check_with_view(planned)
    canary = Canary(asked.service, asked.to, asked.steps)
    guard_id, add = await new_guard(
        context, guard, watched, origin=origin, requester=requester, canary=canary
    )

    def amend(made: Plan) -> None:
        keys = {content.key for step in routes.steps for content in step}
        if (
            any(made.base.get(*key) != view.get(*key) for key in keys)
            and guard_of(made.base, guard_id) is None
        ):
            raise Problem(409, CANARY_TITLE, f"a route of {asked.service} has just been changed; retry")
        if is_awaited(made.base, asked.mesh, asked.service, asked.to):
            # The version starts on standby. Otherwise it would get an equal share until the first step.
            for content in routes.retreat:
                if is_split(content.key):
                    put_split(made, content, requester.allowed)
        add(made)

    written = await context.resources.write((), origin, requester.allowed, amend)
    body = StartedCanary(_shown(requester, context.live.view, guard_id), tuple(routes.warnings))
    return Reply(body, 200, {INDEX_HEADER: str(written.index)})


@route(RESET_CANARY, right=Right.WRITE, scope=Scope.MESH, tag="history", parameters=WRITE[2:])
async def reset_canary(request: web.Request, context: Context, mesh: str, service: str) -> Reply[CanaryReset]:
    """Give all instances of a service equal shares again, including those that a canary has put on standby."""
    require_mesh(user_of(request, context), mesh)
    allowed = requester_of(request, context).allowed
    title = "Could not reset a canary"
    had_split = False

    def amend(made: Plan) -> None:
        nonlocal had_split
        delete_splits(made, mesh, service, allowed)
        had_split = bool(made.writes)
        if has_running_canary(made.base, mesh, service):
            raise Problem(409, title, f"the canary of {service} is still running; abort it first")
        if global_split(made.view, mesh, service):
            raise Problem(409, title, f"Global has started a canary of {service}; reset it there first")

    written = await context.resources.write((), origin_of(request, context), allowed, amend)
    return Reply(CanaryReset(had_split), 200, {INDEX_HEADER: str(written.index)})


@route(
    LIST_GUARDS,
    right=Right.READ,
    scope=Scope.MESH,
    tag="history",
    parameters=(query("mesh", TEXT, "only those of this mesh"), *READ),
)
async def list_guards(request: web.Request, context: Context) -> GuardList:
    """The running guards and canaries, and the last 100 that ended; newest first."""
    guards, mesh = all_guards(await view_for(request, context)), request.query.get("mesh")
    requester = requester_of(request, context)
    wanted = ((guard_id, guard) for guard_id, guard in guards.items() if not mesh or mesh in guard.meshes)
    return GuardList(
        [guard_document(requester, name, guard) for name, guard in wanted if requester.guard_in_scope(guard)]
    )


@route(GET_GUARD, right=Right.READ, scope=Scope.MESH, tag="history", parameters=READ)
async def get_guard(request: web.Request, context: Context, id: str) -> GuardResponse:
    """One guard or canary, with its evidence."""
    return _shown(requester_of(request, context), await view_for(request, context), id)


@route(ABORT_GUARD, right=Right.WRITE, scope=Scope.MESH, tag="history", parameters=WRITE[2:])
async def abort_guard(request: web.Request, context: Context, id: str) -> Reply[GuardResponse]:
    """Ask the leader to undo a guarded change now, or to take all traffic from a canary.

    It needs the rights to write the guard's resources.
    """
    requester = requester_of(request, context)
    author = author_of(request, context)
    allowed = requester.allowed

    def amend(made: Plan) -> None:
        view = made.base
        guard, watched = _expect_guard(requester, view, id), GUARD_PLAN.get(view, id)
        if watched is None:
            raise Problem(
                409, "Could not abort a guard", f"guard {id} has ended as {guard.state}: {guard.message}"
            )
        for stored in filter(None, (view.get(*guarded.key) for guarded in guard.resources)):
            if not is_split(stored.key):
                allowed(KINDS[stored.kind], stored.key, Edit(stored, stored))
        plan_contents(view, undo_of(guard, watched), context.config, allowed)
        record(made, id, replace(guard, aborted_by=guard.aborted_by or author))

    written = await context.resources.write((), origin_of(request, context), allowed, amend)
    return Reply(_shown(requester, context.live.view, id), 200, {INDEX_HEADER: str(written.index)})


async def _read_canary(request: web.Request) -> CanaryRequest:
    documents = await read_documents(request, BODY_BYTES_MAX)
    try:
        (asked,) = msgspec.convert(documents, tuple[CanaryRequest])
    except msgspec.ValidationError as error:
        raise bad_request(str(error).replace("$[0]", "$")[:300], CANARY_TITLE) from None
    steps = asked.steps
    if not 1 <= len(steps) <= limits.STEPS_MAX or any(a >= b for a, b in pairwise((0, *steps, 101))):
        reason = f"must be 1 to {limits.STEPS_MAX} rising percentages between 1 and 100, such as 10,50,100"
        raise not_valid(CANARY_TITLE, [FieldError("steps", reason)])
    if asked.to.count("=") > 1 or not all(asked.to.split("=")):
        raise not_valid(
            CANARY_TITLE, [FieldError("to", "must be KEY=VALUE, such as version=v2, or a service")]
        )
    return asked


def _expect_guard(requester: Requester, view: View, guard_id: str) -> Guard:
    if (guard := guard_of(view, guard_id)) is None or not requester.guard_in_scope(guard):
        raise Problem(404, "Not Found", f'there is no guard "{guard_id[:60]}"; see `raftmesh guard list`')
    return guard


def _shown(requester: Requester, view: View, guard_id: str) -> GuardResponse:
    return guard_document(requester, guard_id, _expect_guard(requester, view, guard_id))
