"""The history as people read it: by commit, as a chart, and as the difference between two moments.

Most events are *observations*, such as the counters of proxies; they are left out here. Unlike `/history`, a page of
commits has no total, so it ends its search when it is full.
"""

import asyncio
from collections.abc import Container, Iterable, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.events import AuditedEvent, Versions, event_body
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import view_for
from cp.api.requests.parameters import flag
from cp.api.requests.redaction import redaction_of
from cp.api.requests.scope import in_scope, is_scoped
from cp.api.resources.history import filter_of, in_range, newest_index
from cp.api.resources.lists import page_of
from cp.api.resources.past import (
    PastCommit,
    PastState,
    beginning_after,
    commits_of,
    index_of,
    matches,
    state_at,
)
from cp.api.resources.restoration import (
    by_users,
    is_automatic,
    position_of,
    transactions_of,
    why_not_undoable,
)
from cp.api.routing import JsonReply, route
from cp.api.schemas import (
    FLAG,
    MOMENT,
    PAGES,
    READ,
    SELECTION,
    TEXT,
    query,
)
from cp.auth.requester import Requester
from cp.auth.rights import Right, Scope
from cp.limits import COMMIT_EVENTS_MAX, DIFF_RESOURCES_MAX, HISTORY_BUCKETS
from cp.runtime.provenance import ACTOR
from cp.runtime.view.history import Entry
from cp.trail.filters import Filter
from mesh.documents.codec import rfc3339, to_document
from mesh.documents.field_diff import field_changes
from mesh.records import GUARD
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.history import (
    GET_HISTORY_DIFF,
    GET_HISTORY_SUMMARY,
    GUARD_ACTOR,
    LIST_COMMITS,
    OTHER_CLUSTERS,
    REVERTED_STATES,
    CommitPage,
    HistoryDiff,
    HistorySummary,
)
from raftmesh_base.json_types import Json
from raftstore.types import Commit, Event, Key, Op

_SHOWN = frozenset(kind.name for kind in KINDS.values() if kind.path and not kind.name.endswith("Insight"))
_HEAD = ("index", "time", "actor", "reason", "via", "copiedBy")
_EVENTS = (
    *SELECTION,
    query("actor", TEXT, "only changes by this user"),
    query("search", TEXT, "a substring of the kind, name, actor or reason"),
)


@route(
    LIST_COMMITS,
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[
        query("automatic", FLAG, "false: omit changes made by the control plane and proxies"),
        query("since", MOMENT, "only changes after this index or time"),
        query("until", MOMENT, "only changes up to this index or time"),
        *(parameter for parameter in PAGES if parameter["name"] == "size"),
        *_EVENTS,
        *READ,
    ],
)
async def list_commits(request: web.Request, context: Context) -> JsonReply[CommitPage]:
    """The newest commits with their changed fields, without insights.

    `older` is the `at` of the next page, or null.
    """
    _, size = page_of(request.query)
    with_automatic = flag(request, "automatic", otherwise=True)
    # Whether a transaction can be undone also depends on its events that the filter leaves out.
    wanted = replace(await in_range(request, context, _filter(request)), is_whole=True)
    page: Json = {"items": [], "older": None, "oldestIndex": context.live.history.base_index}
    async with aclosing(commits_of(context, wanted)) as commits:
        async for past in commits:
            listed = _listed(past.commit, wanted, with_automatic=with_automatic)
            if listed and len(page["items"]) >= size:
                return JsonReply(page | {"older": past.commit.index, "beginning": None})
            for transaction, events in listed:
                page["items"].append(_item(request, context, past, transaction, events))
                await asyncio.sleep(0)
    return JsonReply(page | {"beginning": msgspec.to_builtins(await beginning_after(context, wanted.after))})


def _listed(commit: Commit, wanted: Filter, *, with_automatic: bool) -> list[tuple[Commit, list[Event]]]:
    """Return the transactions of a commit that are listed, newest first, each with its matching events."""
    listed = []
    for transaction in reversed(transactions_of(commit)):
        if with_automatic or not is_automatic(transaction.events[0]):
            events = [e for e in transaction.events if e.key.kind in _SHOWN and matches(wanted, e)]
            listed += [(transaction, events)] if events else []
    return listed


def _item(
    request: web.Request, context: Context, past: PastCommit, transaction: Commit, events: Sequence[Event]
) -> Json:
    item = _commit(request, context, events, past.before)
    item["position"] = position_of(transaction, past.commit)
    # Use the live view: an older page's view does not have the automatic rollbacks that newer pages list.
    item |= _guard(requester_of(request, context), context.live.view, transaction)
    # The control plane would write again what it wrote or copied.
    is_by_user = item["actor"] != ACTOR and not (
        "copiedBy" in item or item["actor"].startswith(OTHER_CLUSTERS)
    )
    is_undoable = is_by_user and not _may_belong_to_rescue(item) and not why_not_undoable(transaction)
    is_withheld = any(isinstance(event, AuditedEvent) and event.is_withheld for event in events)
    return item | {"undoable": is_undoable} | ({"keysWithheld": True} if is_withheld else {})


def _may_belong_to_rescue(item: Json) -> bool:
    """Return whether a listed commit is an automatic rollback, or was reverted by one. These offer no undo."""
    if "guard" in item:
        return item["guard"]["state"] in REVERTED_STATES
    return bool(item["actor"] == GUARD_ACTOR)


def _guard(requester: Requester, view: View, commit: Commit) -> Json:
    """Return the current state of the guard (automatic rollback) that watches or wrote a commit; {} if none."""
    written = (event.key for event in commit.events if event.op is Op.PUT and GUARD.matches(event.key))
    guard_id = next((GUARD.suffix_of(ResourceKey(*key)) for key in written), "")
    guard = GUARD.get(view, guard_id) if guard_id else None
    if guard is None or not requester.guard_in_scope(guard):
        return {}
    return {"guard": {"id": guard_id, "state": guard.state, "message": guard.message}}


def _commit(request: web.Request, context: Context, events: Sequence[Event], before: Versions) -> Json:
    bodies = []
    for event in events[:COMMIT_EVENTS_MAX]:
        shown = requester_of(request, context).may_see(ResourceKey(*event.key))
        hide = redaction_of(request, context).of_event(event, before)
        bodies.append(event_body(event, with_resource=shown, before=before if shown else None, hide=hide))
    results = [
        {name: body[name] for name in ("type", "mesh", "name")}
        | {"outcome": _outcome(bool(body["previousVersion"]), body["op"] == "put")}
        | {"changes": body.get("changes", [])}
        for body in bodies
    ]
    head = {name: bodies[0][name] for name in _HEAD if name in bodies[0]}
    return head | {"results": results, "total": len(events)}


@route(GET_HISTORY_SUMMARY, right=Right.READ, scope=Scope.MESH, tag="summaries", parameters=READ)
async def get_history_summary(request: web.Request, context: Context) -> HistorySummary:
    """The range of indexes that `at` can read, and where in it users made changes.

    `changes` has the number of commits by users for each of the equal parts of the range.
    """
    view, history = await view_for(request, context), context.live.history
    entries = history.between(0, view.index)
    first = entries[0].commit.index if entries else view.index
    start = rfc3339(entries[0].time_ms) if entries else None
    events, changes = await asyncio.to_thread(_counts, request, entries, first, view.index)
    return HistorySummary(first, view.index, start, events, changes)


@route(
    GET_HISTORY_DIFF,
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[
        query("from", MOMENT, "the point in time to compare `at` with") | {"required": True},
        *_EVENTS,
        *READ,
    ],
)
async def get_history_diff(request: web.Request, context: Context) -> JsonReply[HistoryDiff]:
    """The differences between two moments.

    The result has the resources that differ between the state at `from` and that of the request, with their fields.
    """
    wanted, at = _filter(request), await newest_index(request, context)
    start = await index_of(context, request.query.get("from", ""), "from")
    if beginning := await beginning_after(context, min(start, at)):
        start, at = max(start, beginning.index), max(at, beginning.index)
    earlier, later = [await state_at(context, index, wanted) for index in sorted((start, at))]
    before, after = (earlier.view, later.view) if start <= at else (later.view, earlier.view)
    changed = await _changed_keys(
        context, replace(wanted, after=min(start, at), until=max(start, at)), earlier
    )
    keys = await asyncio.to_thread(_differing, changed, earlier.withheld, before, after)
    results = []
    for key in keys[:DIFF_RESOURCES_MAX]:
        versions = before.get(*key), after.get(*key)
        old, new = (to_document(version) if version else None for version in versions)
        hide = redaction_of(request, context).of_change(*versions)
        changes = field_changes(old, new, hide) if requester_of(request, context).may_see(key) else []
        named = {"type": key.kind, "mesh": key.mesh, "name": key.name}
        outcome = _outcome(old is not None, new is not None)
        results.append(named | {"outcome": outcome, "changes": [change.document() for change in changes]})
    return JsonReply(
        {
            "results": results,
            "total": len(keys),
            "exists": _exists(wanted, before, after),
            "keysWithheld": not earlier.withheld.isdisjoint(keys),
            "beginning": msgspec.to_builtins(beginning),
        }
    )


async def _changed_keys(context: Context, wanted: Filter, earlier: PastState) -> set[ResourceKey]:
    """Return at least the keys with a matching event in a range. Insights count only if their kind is asked for."""
    keys = set()
    if earlier.commits and not (wanted.actor or wanted.text):
        # The search for the earlier state has found those of the trail already.
        keys = {event.key for commit in earlier.commits for event in commit.events}
        wanted = replace(wanted, after=earlier.reverted_from)
    async for commit, _ in commits_of(context, wanted, with_values=False):
        keys.update(event.key for event in commit.events if matches(wanted, event))
    return {
        ResourceKey(*key)
        for key in keys
        if key.kind in _SHOWN or (key.kind == wanted.kind and key.kind in KINDS)
    }


def _exists(wanted: Filter, *views: View) -> bool | None:
    """Return whether a view has the resource that a filter names; None unless it has a kind and a name."""
    if not (wanted.kind and wanted.name):
        return None
    keys = (Key(*resource.key) for view in views for resource in view.list(wanted.kind))
    return any(map(wanted.has_key, keys))


def _filter(request: web.Request) -> Filter:
    """The filters of `/history`, and `search`: a part of the kind, name, actor or reason."""
    return replace(filter_of(request), text=request.query.get("search", "").lower())


def _outcome(existed: bool, exists: bool) -> str:
    return "deleted" if not exists else "updated" if existed else "created"


def _counts(request: web.Request, entries: Sequence[Entry], first: int, last: int) -> tuple[int, list[int]]:
    changes, total = [0] * HISTORY_BUCKETS, 0
    for entry in entries:
        commit = entry.commit
        if is_scoped(request):
            commit = Commit(
                commit.index, tuple(event for event in commit.events if in_scope(request, event.key))
            )
        total += len(commit.events)
        if any(event.key.kind in _SHOWN for transaction in by_users(commit) for event in transaction.events):
            changes[(entry.commit.index - first) * (HISTORY_BUCKETS - 1) // max(last - first, 1)] += 1
    return total, changes


def _differing(
    keys: Iterable[ResourceKey], withheld: Container[ResourceKey], before: View, after: View
) -> list[ResourceKey]:
    """The keys whose content differs; policies first, since proxies come and go by the hundred.

    Args:
        withheld: The resources whose keys cannot be compared. These differ if they were written.
    """

    def content(resource: Resource | None) -> Any:
        if resource is not None and resource.key in withheld:
            return resource.version
        return resource and (resource.spec, resource.labels, resource.status)

    differing = (key for key in keys if content(before.get(*key)) != content(after.get(*key)))
    return sorted(differing, key=lambda key: (not KINDS[key.kind].is_policy, key))
