"""`GET /history`: the audit log: who changed what, when and why, through which replica.

Filters: `type`, `mesh` (including the Mesh itself), `name`, `actor`; `since` (exclusive) and `until`, each an
index or a time. Pages are newest first, with `oldestIndex`, before which changes were compacted.
`?include=changes` adds the changed fields to each event. Key material is always redacted.
`?format=jsonl` exports one event per line, oldest first, without gaps: a `since` before `oldestIndex` gets a 410.
`?watch=true` streams the events from now on (or after `since`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import orjson
from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.events import event_body
from cp.api.requests.auth import user_of, while_authenticated
from cp.api.requests.consistency import INDEX, moment, view_for
from cp.api.requests.kinds import may_see
from cp.api.requests.redaction import redaction_of, without_quoted_credentials
from cp.api.requests.scope import in_scope, is_scoped
from cp.api.resources.lists import next_page, page_of
from cp.api.resources.watch import wants_watch, watch
from cp.api.routing import JsonReply, route
from cp.api.schemas import MOMENT, PAGES, READ, TEXT, WATCH, one_of, query, schema_of
from cp.auth.rights import Right, Scope
from cp.http_errors import bad_parameter
from cp.limits import HISTORY_CHUNK, HISTORY_SLICE
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh_api.headers import INDEX_HEADER, OLDEST_HEADER
from raftmesh_api.history import GET_HISTORY, HistoryPage
from raftstore.types import Event

FORMATS = ("json", "jsonl")
INCLUDES = ("changes",)
_FILTERS: dict[str, Callable[[Event], str]] = {
    "type": lambda event: event.key.kind,
    "mesh": lambda event: event.key.name if event.key.kind == "Mesh" else event.key.mesh,
    "name": lambda event: event.key.name,
    "actor": lambda event: event.actor,
}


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
        *WATCH,
        *(parameter for parameter in PAGES if parameter["name"] != "after"),
        *READ[1:],
    ),
)
async def get_history(request: web.Request, context: Context) -> JsonReply[HistoryPage] | web.StreamResponse:
    """Who changed what, when and why; newest first, or as a stream or JSON lines."""
    form, with_changes = _format(request), with_changes_of(request)
    if "type" in request.query and request.query["type"] not in KINDS:
        raise bad_parameter("type", f"unknown kind {request.query['type'][:60]!r}")
    if wants_watch(request):
        user_of(request, context)
        return await watch(
            request,
            context,
            lambda key: _visible(request, context, key),
            None,
            None,
            matches=filter_of(request),
            with_changes=with_changes,
        )
    await view_for(request, context)  # waits for the index that the client requires
    if form == "jsonl":
        async with while_authenticated(request, context):
            return await _export(request, context, with_changes)
    return await _page(request, context, with_changes)


async def _page(request: web.Request, context: Context, with_changes: bool) -> JsonReply[HistoryPage]:
    """One page, which never splits a commit, and the total number of events.

    `next` is pinned to the index of the first page, so `total` is the same on all pages.
    """
    offset, size = page_of(request.query)
    since, until = _bounds(request, context)
    items: list[dict[str, Any]] = []
    total = 0
    async for before, event in _newest_first(context, since, until, filter_of(request)):
        if total >= offset and (len(items) < size or event.index == items[-1]["index"]):
            items.append(_body(request, context, event, before, with_changes))
        total += 1
    following = next_page(request, context, offset + len(items), until=str(until))
    return JsonReply(
        {
            "total": total,
            "items": items,
            "next": following if offset + len(items) < total else None,
            "oldestIndex": context.live.history.base_index,
        }
    )


async def _newest_first(
    context: Context, since: int, until: int, wanted: Callable[[Event], bool]
) -> AsyncIterator[tuple[View, Event]]:
    """Matching events, each with the view before it. Yields to the event loop in between."""
    history = context.live.history
    scanned = 0
    for before, entry in reversed(list(history.oldest_first(max(since, history.base_index)))):
        if entry.commit.index > until:
            continue
        for event in reversed(entry.commit.events):
            if wanted(event):
                yield before, event
        scanned += len(entry.commit.events)
        if scanned > HISTORY_SLICE:
            scanned = 0
            await asyncio.sleep(0)


def _bounds(request: web.Request, context: Context) -> tuple[int, int]:
    """The range of indexes: (exclusive lower bound, inclusive upper bound)."""
    live, query = context.live, request.query
    since = moment(query["since"], live, "since") if "since" in query else 0
    until = moment(query["until"], live, "until") if "until" in query else live.index
    return since, min(until, request[INDEX])


async def _export(request: web.Request, context: Context, with_changes: bool) -> web.StreamResponse:
    """Stream all events as JSON lines, without holding them in memory."""
    history = context.live.history
    since, until = _bounds(request, context)
    if "since" not in request.query:
        since = history.base_index
    wanted, entries = filter_of(request), history.oldest_first(since)
    first = next(entries, None)  # raises a 410 before the response begins
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/x-ndjson",
            INDEX_HEADER: str(until),
            OLDEST_HEADER: str(history.base_index),
        }
    )
    await response.prepare(request)
    lines = bytearray()
    while first is not None and first[1].commit.index <= until:
        before, entry = first
        for event in entry.commit.events:
            if wanted(event):
                lines += orjson.dumps(_body(request, context, event, before, with_changes)) + b"\n"
        if len(lines) > HISTORY_CHUNK:
            await response.write(await without_quoted_credentials(request, context, bytes(lines)))
            lines.clear()
            await asyncio.sleep(0)
        first = next(entries, None)
    await response.write_eof(await without_quoted_credentials(request, context, bytes(lines)))
    return response


def _body(
    request: web.Request, context: Context, event: Event, before: View, with_changes: bool
) -> dict[str, Any]:
    shown = _visible(request, context, ResourceKey(*event.key))
    compared = before if shown and with_changes else None
    hide = redaction_of(request, context).of_event(event, compared)
    return event_body(event, with_resource=shown, before=compared, hide=hide)


def with_changes_of(request: web.Request) -> bool:
    """Return whether `?include=changes` asks for field diffs. Raises Problem."""
    given = {part for text in request.query.getall("include", []) for part in text.split(",") if part}
    if unknown := sorted(given - set(INCLUDES)):
        raise bad_parameter("include", f"{unknown[0][:40]!r} is not allowed; allowed: {', '.join(INCLUDES)}")
    return bool(given)


def _format(request: web.Request) -> str:
    form = request.query.get("format", "json")
    if form not in FORMATS:
        raise bad_parameter("format", f"{form[:40]!r} is not allowed; allowed: {', '.join(FORMATS)}")
    return form


def _visible(request: web.Request, context: Context, key: ResourceKey) -> bool:
    kind = KINDS.get(key.kind)
    return kind is not None and may_see(request, context, kind, key)


def filter_of(request: web.Request) -> Callable[[Event], bool]:
    """Return a predicate for the history events that match the query, and are in the user's meshes."""
    asked = [(read, request.query[name]) for name, read in _FILTERS.items() if name in request.query]
    sees_all = not is_scoped(request)

    def matches(event: Event) -> bool:
        return all(read(event) == value for read, value in asked) and (
            sees_all or in_scope(request, event.key)
        )

    return matches
