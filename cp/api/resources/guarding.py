"""The write that all routes for resources share, which starts a guard on request (ADR 214)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import author_of
from cp.api.requests.kinds import allowed_for, may_see_proxies
from cp.api.requests.parameters import flag, seconds
from cp.api.resources.consequences import check_time_s, review_write
from cp.api.schemas import (
    DURATION,
    FLAG,
    query,
)
from cp.http_errors import Problem, bad_parameter
from cp.write.analysis import add_warnings
from cp.write.enforcement.reverting import opening_access
from cp.write.impact import Impacts
from cp.write.operations import Operation
from cp.write.planner import plan
from cp.write.writer import Amend, Origin
from mesh.documents.codec import rfc3339
from mesh.formats.durations import format_s
from mesh.records.guards import PREPARING, Guard, GuardPlan
from observe.diagnosis.consequences import Review
from observe.guards import limits
from observe.guards.changes import guard_of
from observe.guards.measurement import with_baseline
from observe.guards.scope import longest_drain_s, scope_of
from observe.guards.splits import is_split
from observe.guards.start import TITLE, add_guard, changed_keys, new_id
from raftmesh_api.guards import (
    Canary,
    GuardedResource,
)
from raftmesh_api.guards import Guard as GuardResponse

UNDO_SECURITY = query("undoSecurity", FLAG, "let the guard undo the change even if that may open access")
GUARDING = (
    query("guard", DURATION, "watch the affected calls for this long, and undo the change if they get worse"),
    UNDO_SECURITY,
)


@dataclass(frozen=True)
class Committed:
    """A committed write.

    Attributes:
        review: The result for each resource, and the predicted consequences.
        guard_fields: The response's field `guard` if one was started; otherwise empty.
    """

    index: int
    review: Review
    guard_fields: dict[str, Any]


async def write_resources(
    request: web.Request,
    context: Context,
    operations: Sequence[Operation],
    origin: Origin,
    duration_parameter: str = "",
) -> Committed:
    """Write the operations, with a guard if the request has `?guard=`. Raises Problem.

    Args:
        duration_parameter: For a route that always starts a guard, the name of its parameter for the duration.
    """
    check_s = check_time_s(request)
    guard_id = ""
    amend = None
    warnings: list[str] = []
    if duration_parameter or "guard" in request.query:
        watched, warnings = await _plan_guard(request, context, operations, origin)
        guard_id, amend = await new_guard(
            request, context, origin, watched, None, duration_parameter or "guard"
        )
    elif "undoSecurity" in request.query:
        raise bad_parameter("undoSecurity", "requires the parameter guard")
    written = await context.resources.write(operations, origin, allowed_for(request, context), amend)
    review = await review_write(request, context, written.plan, written.results, check_s)
    guard = guard_of(context.live.view, guard_id) if guard_id else None
    if guard is None:
        return Committed(written.index, review, {})
    review.results[0] = add_warnings(review.results[0], warnings)
    document = guard_document(request, context, guard_id, guard)
    return Committed(written.index, review, {"guard": msgspec.to_builtins(document)})


async def _plan_guard(
    request: web.Request, context: Context, operations: Sequence[Operation], origin: Origin
) -> tuple[GuardPlan, list[str]]:
    """Return the calls that a guard of these operations has to watch, and warnings for its author."""
    allowed, zone = allowed_for(request, context), context.zone
    expect_guards(context, TITLE)
    preview = await context.resources.check_with_view(
        lambda view: plan(
            view, operations, context.config, allowed=allowed, expectations_as_preconditions=origin.retry
        )
    )
    keys, impact = changed_keys(preview), None
    if keys and context.config.mode != "global":
        changes = [(key, preview.view.get(*key)) for key in keys]
        impact = await context.state(Impacts, context.live, context.config).of(
            preview.base, changes, with_paths=True
        )
    scope = await asyncio.to_thread(scope_of, preview.base, preview.view, keys, impact, zone)
    drain_s = await asyncio.to_thread(longest_drain_s, preview.base, keys, impact)
    undoes_security = flag(request, "undoSecurity", otherwise=False)
    watched = GuardPlan(scope=scope, drain_s=drain_s, undoes_security=undoes_security)
    if not undoes_security and (opening := opening_access(preview.view, preview.base, keys)):
        return watched, [
            f"the guard only reports harm: reverting {opening[0]} may open access; see --undo-security"
        ]
    return watched, []


def expect_guards(context: Context, title: str) -> None:
    """Raise Problem (409) if there are no traffic statistics, which a guard needs."""
    if refusal := context.traffic.unavailable:
        raise Problem(409, title, refusal)


async def new_guard(
    request: web.Request,
    context: Context,
    origin: Origin,
    watched: GuardPlan,
    canary: Canary | None,
    duration_parameter: str = "duration",
) -> tuple[str, Amend]:
    """Measure the baseline. Returns the id of the guard, and what adds it to a transaction."""
    duration_s = seconds(
        request, duration_parameter, otherwise=limits.DURATION_S_DEFAULT, at_most=limits.DURATION_S_MAX
    )
    watched = await with_baseline(context.traffic, context.live.view, watched, canary)
    if duration_s < (least_s := limits.REPORTS_MIN * watched.interval_s):
        reason = f"must be at least {format_s(least_s)}, because proxies report every {format_s(watched.interval_s)}"
        raise bad_parameter(duration_parameter, reason)
    if watched.drain_s is not None:
        # Only after the drain does it show whether the callers can connect again.
        duration_s = min(max(duration_s, watched.drain_s + least_s), limits.DURATION_S_MAX)
    guard = Guard(
        author=author_of(request, context),
        reason=origin.cause,
        message="no calls were counted yet",
        meshes=tuple(sorted({call.mesh for call in watched.scope})),
        canary=canary,
        step=0 if canary is None else PREPARING,
        started_s=context.live.clock.now(),
        duration_s=duration_s,
    )
    guard_id, allowed = new_id(origin.actor, origin.request_id), allowed_for(request, context)
    return guard_id, lambda made: add_guard(made, guard_id, guard, watched, allowed)


def guard_document(request: web.Request, context: Context, guard_id: str, guard: Guard) -> GuardResponse:
    """Return a guard as the API shows it, with the evidence that the user may see."""
    evidence = [each for each in guard.evidence if may_see_proxies(request, context, each.mesh)]
    return GuardResponse(
        id=guard_id,
        state=guard.state,
        message=guard.message,
        index=guard.index,
        author=guard.author.name,
        reason=guard.reason,
        meshes=guard.meshes,
        started=rfc3339(int(guard.started_s) * 1000),
        duration_seconds=guard.duration_s,
        watched_seconds=guard.watched_s,
        resources=tuple(
            GuardedResource(*guarded.key) for guarded in guard.resources if not is_split(guarded.key)
        ),
        canary=guard.canary,
        evidence=tuple(evidence),
        drained=guard.drained,
    )
