"""`GET /traffic` and below: who calls whom in this zone, and the documents that fit it (docs/traffic.md).

Users see the calls of the meshes whose Dataplanes they may read.
"""

from __future__ import annotations

import asyncio
from datetime import datetime
from functools import partial

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.kinds import allowed_for, may_see_proxies
from cp.api.requests.parameters import flag, seconds
from cp.net.answers import json_answer
from cp.observability.traffic.coverage import coverage_document, gaps
from cp.observability.traffic.documents import by_importance, call_documents, traffic_document
from cp.observability.traffic.edges import Query, timestamp
from cp.observability.traffic.limits import CALLS_DEFAULT_S, CALLS_KEPT_S, SERIES_MAX, STEP_S, STEPS
from cp.observability.traffic.reachability import Reachability
from cp.observability.traffic.suggestions import SUGGESTIONS, Suggestion
from cp.observability.traffic.summary import Summary
from cp.problems import bad_parameter, not_found
from cp.write.impact import Derivation
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from mesh.view import View

HOUR_S = STEPS * STEP_S


def routes(context: Context) -> list[web.RouteDef]:
    handlers = _Handlers(context)
    return [
        web.get("/traffic", handlers.rates),
        web.get("/traffic/calls", handlers.calls),
        web.get("/traffic/suggestions", handlers.suggestions),
    ]


class _Handlers:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._traffic = context.traffic
        self._zone = context.config.multizone.zone.name
        self._deriving = asyncio.Lock()

    async def rates(self, request: web.Request) -> web.Response:
        now = self._traffic.clock()
        at, window_s = _at(request, now), seconds(request, "window", otherwise=STEP_S, at_most=HOUR_S)
        if window_s < STEP_S:
            window_s = 0 if at is None else STEP_S
        live, with_series = (flag(request, name, otherwise=False) for name in ("live", "series"))
        query = Query(now - HOUR_S, self._mesh(request), request.query.get("service", ""), window_s, at, live)
        summary = await self._summary(request, query)
        body: dict[str, object] = {"windowSeconds": window_s, "latency": self._context.config.traffic.latency}
        counted_since, start = max(summary.restarted, now - HOUR_S), (at or now) - window_s
        if start < counted_since and any(
            span[0] < counted_since for each in summary.observed.values() for span in each
        ):
            summary.warnings.append(
                f"rates are too low: counts before {timestamp(counted_since)} are incomplete, "
                "because a worker restarted or they have expired"
            )
        if with_series:
            first = int(now // STEP_S) - STEPS + 1
            body["series"] = {"start": timestamp(first * STEP_S), "stepSeconds": STEP_S, "length": STEPS}
            if edges := tuple(by_importance(summary)[:SERIES_MAX]):
                more = await self._traffic.summary(Query(now, series=edges, first_step=first))
                summary.series = more.series
                summary.warnings = list(dict.fromkeys(summary.warnings + more.warnings))
        return json_answer(body | await asyncio.to_thread(traffic_document, summary, self._zone, at))

    async def calls(self, request: web.Request) -> web.Response:
        view, mesh = self._context.live.view, self._mesh(request)
        summary = await self._summary(
            request, Query(self._since(request), mesh, request.query.get("service", ""))
        )
        meshes = [each.name for each in view.list("Mesh") if mesh in ("", each.name)]
        meshes = [each for each in meshes if may_see_proxies(request, self._context, each)]
        calls = await asyncio.to_thread(call_documents, summary, self._zone)
        warnings = list(gaps(summary, view, meshes, self._zone))
        return json_answer({"calls": calls, "coverage": coverage_document(summary), "warnings": warnings})

    async def suggestions(self, request: web.Request) -> web.Response:
        what = request.query.get("type", "")
        if what not in SUGGESTIONS:
            raise bad_parameter("type", f"{what[:40]!r} is not allowed; allowed: {', '.join(SUGGESTIONS)}")
        view, mesh = self._context.live.view, self._mesh(request, "default")
        summary = await self._summary(request, Query(self._since(request), mesh))
        found = Suggestion([], [])
        if summary.observed_s():
            async with self._deriving:
                found = await asyncio.to_thread(self._suggest, what, summary, view, mesh)
        warnings = list(gaps(summary, view, [mesh], self._zone))
        return json_answer(found._asdict() | {"coverage": coverage_document(summary), "warnings": warnings})

    def _suggest(self, what: str, summary: Summary, view: View, mesh: str) -> Suggestion:
        paths = Derivation(view, self._context.config).paths([mesh])
        return SUGGESTIONS[what](summary, Reachability(view, paths, self._zone), mesh)

    async def _summary(self, request: web.Request, query: Query) -> Summary:
        summary = await self._traffic.summary(query)
        summary.keep_meshes(partial(may_see_proxies, request, self._context))
        return summary

    def _since(self, request: web.Request) -> float:
        return self._traffic.clock() - seconds(
            request, "since", otherwise=CALLS_DEFAULT_S, at_most=CALLS_KEPT_S
        )

    def _mesh(self, request: web.Request, otherwise: str = "") -> str:
        if mesh := request.query.get("mesh") or otherwise:
            allowed_for(request, self._context)(KINDS["Dataplane"], ResourceKey("Dataplane", mesh, ""))
            if self._context.live.view.get("Mesh", "", mesh) is None:
                raise not_found("Failed to retrieve Mesh")
        return mesh


def _at(request: web.Request, now: float) -> float | None:
    """The end of the window in Unix seconds; None for now. Raises Problem."""
    if not (text := request.query.get("at")):
        return None
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise bad_parameter("at", f"{text[:40]!r} must be a time such as {timestamp(now)}")
    if not now - HOUR_S <= moment.timestamp() <= now + STEP_S:
        raise bad_parameter("at", "must be within the last hour, for which rates are kept")
    return min(moment.timestamp(), now)
