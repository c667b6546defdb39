"""The history as people read it: by commit, as a chart, and as the difference between two moments.

Most events are *observations*, such as the counters of proxies; they are left out here. Unlike `/history`, a page of
commits has no total, so it ends its search when it is full.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.events import event_body
from cp.api.requests.consistency import moment, view_at, view_for
from cp.api.requests.kinds import may_see
from cp.api.requests.parameters import flag
from cp.api.resources.history import filter_of
from cp.api.resources.lists import page_of
from cp.api.resources.restoration import in_transition
from cp.limits import COMMIT_EVENTS_MAX, DIFF_RESOURCES_MAX, HISTORY_BUCKETS, HISTORY_SLICE
from cp.net.answers import json_answer
from cp.runtime.provenance import ACTOR
from cp.runtime.view.history import Entry
from cp.write.field_diff import field_changes
from mesh.documents.codec import rfc3339, to_document
from mesh.proxies.types import TYPE_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.types import Event

Json = dict[str, Any]
_SHOWN = frozenset(kind.name for kind in KINDS.values() if kind.path and not kind.name.endswith("Insight"))


def routes(context: Context) -> list[web.RouteDef]:
    """The routes of this module."""
    timeline = _Timeline(context)
    return [
        web.get("/history/commits", timeline.commits),
        web.get("/history/summary", timeline.summary),
        web.get("/history/diff", timeline.diff),
    ]


class _Timeline:
    def __init__(self, context: Context) -> None:
        self._context = context

    async def commits(self, request: web.Request) -> web.Response:
        """The newest commits with matching events. `older`: the `at` of the next page, or null."""
        view, history = await view_for(request, self._context), self._context.live.history
        (_, size), wanted = page_of(request.query), _filter(request)
        with_automatic = flag(request, "automatic", otherwise=True)
        base, entries = history.at(history.base_index), history.between(0, view.index)
        items: list[Json] = []
        scanned = 0
        while entries:
            commit = entries.pop().commit
            if not commit.events or (not with_automatic and _is_automatic(commit.events[0])):
                continue
            if events := [each for each in commit.events if each.key.kind in _SHOWN and wanted(each)]:
                if len(items) == size:
                    return json_answer({"items": items, "older": commit.index})
                item = self._commit(request, events, entries[-1].view if entries else base)
                # The control plane would write again what it wrote.
                items.append(item | {"undoable": item["actor"] != ACTOR and not in_transition(commit)})
            scanned += len(commit.events) + 100 * bool(events)  # a listed commit costs as much as 100 events
            if scanned > HISTORY_SLICE:
                scanned = 0
                await asyncio.sleep(0)
        return json_answer({"items": items, "older": None})

    def _commit(self, request: web.Request, events: Sequence[Event], before: View) -> Json:
        bodies = []
        for event in events[:COMMIT_EVENTS_MAX]:
            shown = self._may_see(request, ResourceKey(*event.key))
            bodies.append(event_body(event, with_resource=shown, before=before if shown else None))
        results = [
            {name: body[name] for name in ("type", "mesh", "name")}
            | {"outcome": _outcome(bool(body["previousVersion"]), body["op"] == "put")}
            | {"changes": body.get("changes", [])}
            for body in bodies
        ]
        head = {name: bodies[0][name] for name in ("index", "time", "actor", "reason", "via")}
        return head | {"results": results, "total": len(events)}

    async def summary(self, request: web.Request) -> web.Response:
        """The retained range of indexes, and for each of its equal parts the number of commits by users."""
        view, history = await view_for(request, self._context), self._context.live.history
        entries = history.between(0, view.index)
        first = entries[0].commit.index if entries else view.index
        start = rfc3339(entries[0].time_ms) if entries else None
        counts = await asyncio.to_thread(_counts, entries, first, view.index)
        return json_answer({"firstIndex": first, "lastIndex": view.index, "firstTime": start} | counts)

    async def diff(self, request: web.Request) -> web.Response:
        """The resources that differ between the state at `from` and that of the request, with their fields."""
        after = await view_for(request, self._context)
        live, wanted = self._context.live, _filter(request)
        before = await view_at(self._context, moment(request.query.get("from", ""), live, "from"))
        entries = live.history.between(*sorted((before.index, after.index)))
        keys = await asyncio.to_thread(_differing, entries, wanted, before, after)
        results = []
        for key in keys[:DIFF_RESOURCES_MAX]:
            old, new = (to_document(each) if each else None for each in (before.get(*key), after.get(*key)))
            changes = field_changes(old, new) if self._may_see(request, key) else []
            named = {"type": key.kind, "mesh": key.mesh, "name": key.name}
            outcome = _outcome(old is not None, new is not None)
            results.append(named | {"outcome": outcome, "changes": [each.document() for each in changes]})
        return json_answer({"results": results, "total": len(keys)})

    def _may_see(self, request: web.Request, key: ResourceKey) -> bool:
        return may_see(request, self._context, KINDS[key.kind], key)


def _filter(request: web.Request) -> Callable[[Event], bool]:
    """The filters of `/history`, and `search`: a part of the kind, name, actor or reason."""
    exact, part = filter_of(request), request.query.get("search", "").lower()
    if not part:
        return exact
    return lambda each: (
        part in f"{each.key.kind} {each.key.name} {each.actor} {each.cause}".lower() and exact(each)
    )


def _is_automatic(event: Event) -> bool:
    """Whether the commit that begins with this event is the control plane's own, or a proxy's."""
    return event.actor == ACTOR or (
        event.actor.startswith("proxy ") and event.key.kind.removesuffix("Insight") in TYPE_OF_KIND
    )


def _outcome(existed: bool, exists: bool) -> str:
    return "deleted" if not exists else "updated" if existed else "created"


def _counts(entries: Sequence[Entry], first: int, last: int) -> Json:
    changes, total = [0] * HISTORY_BUCKETS, 0
    for entry in entries:
        events = entry.commit.events
        total += len(events)
        if events and not _is_automatic(events[0]) and any(event.key.kind in _SHOWN for event in events):
            changes[(entry.commit.index - first) * (HISTORY_BUCKETS - 1) // max(last - first, 1)] += 1
    return {"events": total, "changes": changes}


def _differing(
    entries: Sequence[Entry], wanted: Callable[[Event], bool], before: View, after: View
) -> list[ResourceKey]:
    """The keys whose content differs; policies first, since proxies come and go by the hundred."""

    def content(resource: Resource | None) -> Any:
        return resource and (resource.spec, resource.labels, resource.status)

    events = (event for entry in entries for event in entry.commit.events if event.key.kind in _SHOWN)
    keys = {ResourceKey(*event.key) for event in events if wanted(event)}
    differing = (key for key in keys if content(before.get(*key)) != content(after.get(*key)))
    return sorted(differing, key=lambda key: (not KINDS[key.kind].is_policy, key))
