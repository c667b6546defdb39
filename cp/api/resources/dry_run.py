"""`POST /transactions?dryRun=true`: what a transaction would change, without writing it.

The transaction is planned as for a write: the same checks, errors, labels and default policies. The response has
each resource with its changed fields, and each proxy with the Envoy resources that would change, and the calls
of the last days that would fail (ADR 48). Lists are limited; `…Total` has the full count.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.requests.kinds import allowed_for, may_see, may_see_proxies
from cp.api.requests.parameters import flag
from cp.limits import DRY_RUN_PROXIES_MAX, DRY_RUN_RESOURCES_MAX
from cp.observability.traffic.coverage import gaps
from cp.observability.traffic.edges import Query
from cp.observability.traffic.ended_calls import ended_calls
from cp.observability.traffic.limits import CALLS_DEFAULT_S, ENDED_CALLS_MAX
from cp.observability.traffic.reachability import Reachability
from cp.observability.traffic.summary import Summary
from cp.write.field_diff import field_changes
from cp.write.hooks import with_warnings
from cp.write.impact import Impact, Impacts, ProxyChange, meshes_of
from cp.write.operations import Operation
from cp.write.plan import Plan
from cp.write.planner import plan
from cp.write.writer import run_check
from mesh.documents.codec import to_document
from mesh.records import IDENTITY_ARRIVALS
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from raftstore.types import DeleteScope, Key

Json = dict[str, Any]
ON_GLOBAL = "on Global, the configuration of proxies is unknown; their zones derive it"


async def dry_run(request: web.Request, context: Context, operations: list[Operation]) -> Json:
    """Return the response with what `operations` would change. Raises the Problem that writing them would."""
    with_proxies = flag(request, "proxies", otherwise=True)
    view = await view_for(request, context)
    allowed = allowed_for(request, context)
    write_plan = await run_check(lambda base: plan(base, operations, context.config, allowed=allowed), view)
    changes = list(changes_of(view, write_plan))
    body: Json = {
        "dryRun": True,
        "index": view.index,
        "results": list(_results(request, context, view, write_plan, changes)),
    }
    if unidentified := [
        {"mesh": proxy.mesh, "name": proxy.name, "plainText": gap.is_plain, "reason": gap.reason}
        for proxy, gap, _ in write_plan.unidentified
        if may_see(request, context, KINDS[proxy.kind], proxy.key)
    ]:
        body |= {
            "withoutIdentity": unidentified[:DRY_RUN_PROXIES_MAX],
            "withoutIdentityTotal": len(unidentified),
        }
    if with_proxies:
        body |= await _proxies(
            request, context, view, write_plan.view, [change for change in changes if _differs(view, change)]
        )
    return body


def _results(
    request: web.Request, context: Context, view: View, write_plan: Plan, changes: list[Change]
) -> Iterable[Json]:
    """One item per operation, then implied ones: default policies, the resources of a deleted mesh."""
    after = dict(changes)
    asked = dict.fromkeys(result.key for result in write_plan.results)
    warned = {result.key: result.warnings for result in with_warnings(write_plan.results, write_plan.view)}
    for key in dict.fromkeys([*asked, *(key for key in after if not IDENTITY_ARRIVALS.matches(key))]):
        item = _result(key, view.get(*key), after[key], warned.get(key, ()), implied=key not in asked)
        if may_see(request, context, KINDS[key.kind], key):
            yield item
        elif key in asked:  # the right to write without that to read: the outcome, without the content
            yield item | {"changes": []}


async def _proxies(
    request: web.Request, context: Context, view: View, after: View, changes: list[Change]
) -> Json:
    if context.config.mode == "global":
        return {"proxies": [], "proxiesTotal": 0, "proxiesReason": ON_GLOBAL}
    if not changes:
        return {"proxies": [], "proxiesTotal": 0}
    traffic = context.traffic
    seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0))
    meshes = meshes_of(view, (key for key, _ in changes))
    meshes = {mesh for mesh in meshes if may_see_proxies(request, context, mesh)}
    seen.keep_meshes(meshes.__contains__)
    impact = await context.state(Impacts, context.live, context.config).of(
        view, changes, with_paths=bool(seen.edges)
    )
    return _impact(impact) | await asyncio.to_thread(_calls, context, seen, meshes, impact, view, after)


def _calls(
    context: Context, seen: Summary, meshes: set[str], impact: Impact, view: View, after: View
) -> Json:
    zone, ended = context.config.multizone.zone.name, []
    if impact.paths is not None:
        old, new = impact.paths
        ended = ended_calls(seen, Reachability(view, old, zone), Reachability(after, new, zone), zone)
    body: Json = {"endedCalls": ended[:ENDED_CALLS_MAX], "endedCallsTotal": len(ended)}
    if any(each.op != "add" for each in impact.proxies) and (
        why := "; ".join(gaps(seen, view, meshes, zone))
    ):
        body["endedCallsReason"] = why
    return body


def changes_of(view: View, write_plan: Plan) -> Iterable[Change]:
    """Each key that the transaction writes, once, with its new resource or None."""
    keys: dict[ResourceKey, None] = {}
    for write in write_plan.writes:
        if isinstance(write, DeleteScope):
            keys |= dict.fromkeys(each.key for each in view if write.scope.holds(Key(*each.key)))
        else:
            keys[ResourceKey(*write.key)] = None
    return ((key, write_plan.view.get(*key)) for key in keys)


def _differs(view: View, change: Change) -> bool:
    """Whether a write changes more than the modification time."""
    key, new = change
    old = view.get(*key)
    if old is None or new is None:
        return old is not new
    return (old.spec, old.labels) != (new.spec, new.labels)


def _result(
    key: ResourceKey, old: Resource | None, new: Resource | None, warnings: tuple[str, ...], *, implied: bool
) -> Json:
    before = to_document(old) if old else None
    changes = field_changes(before, to_document(new) if new else None)
    kept = "updated" if changes else "unchanged"
    body: Json = {
        "type": key.kind,
        "mesh": key.mesh,
        "name": key.name,
        "outcome": "deleted" if new is None else "created" if old is None else kept,
        "changes": [change.document() for change in changes],
    }
    if implied:
        body["implied"] = True
    if warnings:
        body["warnings"] = list(warnings)
    return body


def _impact(impact: Impact) -> Json:
    body: Json = {
        "proxies": [_proxy(each) for each in impact.proxies[:DRY_RUN_PROXIES_MAX]],
        "proxiesTotal": len(impact.proxies),
    }
    if impact.left_out:
        body["proxiesReason"] = f"{impact.left_out} more proxies were not checked"
    return body


def _proxy(change: ProxyChange) -> Json:
    return {
        "type": change.key.kind,
        "mesh": change.key.mesh,
        "name": change.key.name,
        "op": change.op,
        "resources": [
            {"type": each.type_url, "name": each.name, "op": each.op}
            for each in change.resources[:DRY_RUN_RESOURCES_MAX]
        ],
        "resourcesTotal": len(change.resources),
    }
