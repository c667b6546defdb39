"""`GET /history`: the audit log: who changed what, when and why, through which replica.

Filters: `type`, `mesh` (including the Mesh itself), `name`, `actor`; `since` (exclusive) and `until`, each an
index or a time. Pages are newest first. A request that reaches before the history gets what there is, and `beginning`.
`?include=changes` adds the changed fields to each event. Key material is always redacted.
`?format=jsonl` exports one event per line, oldest first.
`?watch=true` streams the events from now on (or after `since`).
"""

import asyncio
from contextlib import aclosing
from dataclasses import replace
from functools import cache, partial
from typing import Any

import msgspec
import orjson
from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.events import Versions, event_body
from cp.api.requests.auth import requester_of, while_authenticated
from cp.api.requests.consistency import INDEX, current_view, read_number, synced_view
from cp.api.requests.parameters import choice, flag, includes
from cp.api.requests.redaction import redaction_of, without_quoted_credentials
from cp.api.requests.scope import in_scope, is_scoped
from cp.api.resources.lists import next_page, page_of
from cp.api.resources.past import beginning_after, commits_of, count_events, index_of, matches
from cp.api.resources.watch import wants_watch, watch
from cp.api.routing import JsonReply, route
from cp.api.schemas import FLAG, MOMENT, PAGES, READ, TEXT, WATCH, one_of, query, schema_of
from cp.auth.rights import Right, Scope
from cp.http_errors import bad_parameter
from cp.limits import HISTORY_CHUNK
from cp.trail.filters import Filter
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from raftmesh_api.headers import BEGINNING_HEADER, INDEX_HEADER, OLDEST_HEADER
from raftmesh_api.history import GET_HISTORY, HistoryPage
from raftstore.types import Event, Key


@route(
    GET_HISTORY,
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="history",
    responses={
        "200": {
            "description": "done",
            "content": {
                "application/json": {"schema": schema_of(HistoryPage)},
                "application/x-ndjson": {"schema": TEXT},
                "text/event-stream": {"schema": TEXT},
            },
        }
    },
    parameters=(
        query("type", TEXT, "only resources of this kind"),
        query("mesh", TEXT, "only resources of this mesh"),
        query("name", TEXT, "only resources with this name"),
        query("actor", TEXT, "only changes by this user"),
        query("until", MOMENT, "only changes up to this index or time"),
        query("format", one_of("json", "jsonl"), "jsonl: one event per line, oldest first"),
        query("include", one_of("changes"), "list the changed fields"),
        query(
            "total",
            FLAG,
            "false: do not count the events of all pages, which takes a search of the whole history",
        ),
        *WATCH,
        *PAGES,
        *READ[1:],
    ),
)
async def get_history(request: web.Request, context: Context) -> JsonReply[HistoryPage] | web.StreamResponse:
    """Who changed what, when and why; newest first, or as a stream or JSON lines."""
    form = choice(request, "format", ("json", "jsonl"), otherwise="json")
    with_changes = includes(request, "changes")
    if "type" in request.query and request.query["type"] not in KINDS:
        raise bad_parameter("type", f"unknown kind {request.query['type'][:60]!r}")
    if wants_watch(request):
        return await watch(
            request,
            context,
            lambda key: _visible(request, context, key),
            None,
            None,
            matches=partial(matches, filter_of(request)),
            with_changes=with_changes,
        )
    wanted = await in_range(request, context, filter_of(request))
    if form == "jsonl":
        async with while_authenticated(request, context):
            return await _export(request, context, wanted, with_changes)
    return await _page(request, context, wanted, with_changes)


async def newest_index(request: web.Request, context: Context) -> int:
    """Return the log index at which a request reads the history: that of `at`, or the current one. Raises Problem."""
    synced_view(context)
    at = await index_of(context, request.query["at"], "at") if "at" in request.query else None
    view = await current_view(request, context, at or 0)
    request[INDEX] = view.index if at is None else at
    return request[INDEX]


async def in_range(request: web.Request, context: Context, wanted: Filter) -> Filter:
    """Return a filter that is limited to the range of `since`, `until` and `at`. Raises Problem."""
    query, until = request.query, await newest_index(request, context)
    since = await index_of(context, query["since"], "since") if "since" in query else 0
    if "until" in query:
        until = min(until, await index_of(context, query["until"], "until"))
    return replace(wanted, after=since, until=until)


async def _page(
    request: web.Request, context: Context, wanted: Filter, with_changes: bool
) -> JsonReply[HistoryPage]:
    """One page, which never splits a commit.

    `next` is pinned to the index of the first page. It continues after the last index of this one, because offsets
    shift whenever old writes of the control plane are dropped.
    """
    offset, size = page_of(request.query)
    with_total = flag(request, "total", otherwise=True)
    rest, skipped = wanted, 0
    if after := request.query.get("after"):
        rest, skipped = replace(wanted, until=min(wanted.until or 0, read_number("after", after) - 1)), offset
    items: list[dict[str, Any]] = []
    following = None
    async with aclosing(commits_of(context, rest)) as commits:
        async for commit, before in commits:
            if len(items) >= size:
                pinned = {"until": str(wanted.until), "after": str(items[-1]["index"])}
                following = next_page(request, context, offset + len(items), **pinned)
                break
            for event in filter(partial(matches, wanted), reversed(commit.events)):
                if skipped < offset:
                    skipped += 1
                else:
                    items.append(_body(request, context, event, before, with_changes))
    # A page that has everything saves the second search.
    total = skipped + len(items) if not (following or after) else None
    if with_total and total is None:
        total = await count_events(context, wanted)
    return JsonReply(
        {
            "total": total if with_total else None,
            "items": items,
            "next": following,
            "oldestIndex": context.live.history.base_index,
            "sinceIndex": wanted.after,
            "beginning": msgspec.to_builtins(await beginning_after(context, wanted.after)),
        }
    )


async def _export(
    request: web.Request, context: Context, wanted: Filter, with_changes: bool
) -> web.StreamResponse:
    """Stream all events as JSON lines, without holding them in memory."""
    beginning = await beginning_after(context, wanted.after)
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/x-ndjson",
            INDEX_HEADER: str(wanted.until),
            OLDEST_HEADER: str(context.live.history.base_index),
            **({BEGINNING_HEADER: msgspec.json.encode(beginning).decode()} if beginning else {}),
        }
    )
    await response.prepare(request)
    lines = bytearray()
    async with aclosing(commits_of(context, wanted, newest_first=False)) as commits:
        async for commit, before in commits:
            for event in filter(partial(matches, wanted), commit.events):
                lines += orjson.dumps(_body(request, context, event, before, with_changes)) + b"\n"
            if len(lines) > HISTORY_CHUNK:
                await response.write(await without_quoted_credentials(request, context, bytes(lines)))
                lines.clear()
                await asyncio.sleep(0)
    await response.write_eof(await without_quoted_credentials(request, context, bytes(lines)))
    return response


def _body(
    request: web.Request, context: Context, event: Event, before: Versions, with_changes: bool
) -> dict[str, Any]:
    shown = _visible(request, context, ResourceKey(*event.key))
    compared = before if shown and with_changes else None
    hide = redaction_of(request, context).of_event(event, compared)
    return event_body(event, with_resource=shown, before=compared, hide=hide)


def _visible(request: web.Request, context: Context, key: ResourceKey) -> bool:
    return key.kind in KINDS and requester_of(request, context).may_see(key)


def filter_of(request: web.Request) -> Filter:
    """Return the filter for the events that match the query, and are in the user's meshes."""
    query = request.query
    # An empty value must not select everything. Only `mesh` has a use for one: the resources outside of all meshes.
    nothing = any(query.get(name) == "" for name in ("type", "name", "actor"))
    is_meshless = query.get("mesh") == ""

    def is_wanted(key: Key) -> bool:
        is_in_mesh = bool(key.mesh) or key.kind == "Mesh"
        return not nothing and not (is_meshless and is_in_mesh) and in_scope(request, key)

    return Filter(
        kind=query.get("type", ""),
        mesh=query.get("mesh", ""),
        name=query.get("name", ""),
        actor=query.get("actor", ""),
        keys=cache(is_wanted) if nothing or is_meshless or is_scoped(request) else None,
    )
