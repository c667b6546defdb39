"""`GET /traffic` and below: observed calls, and suggested resources that allow them (docs/observability/traffic.md).

Users see the calls of the meshes whose Dataplanes they may read: those of this zone, or at Global of all.
"""

import asyncio
import contextlib
import dataclasses
from datetime import datetime
from functools import cache

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cp.api.context import Context
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import view_for
from cp.api.requests.parameters import flag, seconds
from cp.api.routing import JsonReply, route
from cp.api.schemas import DURATION, FLAG, TEXT, TIME, one_of, query
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter, not_found
from cp.write.checks import control_plane_of
from cp.write.impact import Derivation
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import ORIGIN, ResourceKey
from mesh.view import View
from observe.api.problems import problems_of
from observe.api.topology import shown_topology
from observe.graph.directory import Directory
from observe.graph.document import Subject, graph_document
from observe.graph.reports import Reports
from observe.traffic.coverage import coverage_document, gaps
from observe.traffic.documents import by_importance, call_documents, gaps_document
from observe.traffic.edges import ProxyKey, Query, is_gateway_listener, timestamp
from observe.traffic.limits import CALLS_DEFAULT_S, CALLS_KEPT_S, SERIES_MAX, STEP_S, STEPS
from observe.traffic.past import answerable, join_series
from observe.traffic.plaintext.needs import plaintext_callers, port_modes
from observe.traffic.reachability import Reachability
from observe.traffic.service import Traffic as TrafficService
from observe.traffic.suggestions import SUGGESTIONS, Suggestion
from observe.traffic.summary import Summary
from observe.zones.traffic import document_of_zones
from raftmesh_api.traffic import (
    GET_PLAINTEXT,
    GET_TRAFFIC,
    LIST_CALLS,
    LIST_SUGGESTIONS,
    ObservedCall,
    ObservedCalls,
    Plaintext,
    Suggestions,
    Traffic,
)
from raftmesh_base.json_types import Json

HOUR_S = STEPS * STEP_S
_OF_SERVICE = (
    query("mesh", TEXT, "only this mesh"),
    query("service", TEXT, "only calls from and to this service"),
)
_INCLUDED = ("edges", "graph", "edges,graph")
_SINCE = query("since", TEXT, "how far to look back, at most 31d (default: 7d)")


class _DerivationLock(asyncio.Lock):
    """Lets one worker derive one suggestion at a time."""


@route(
    GET_TRAFFIC,
    right=Right.READ,
    scope=Scope.MESH,
    tag="inspection",
    parameters=(
        *_OF_SERVICE,
        query("window", DURATION, "the averaging period, at most 1h (default: 1m); 0s: the latest reports"),
        query("at", TIME, "the end of the window, within the last hour"),
        query("series", FLAG, "add the rates of each minute of the last hour"),
        query(
            "include",
            one_of(*_INCLUDED),
            "the edges by port (default), or the graph of services with their health",
        ),
        query("caller", TEXT, "with `service` and the graph: only the calls from this service to it"),
    ),
)
async def get_rates(request: web.Request, context: Context) -> JsonReply[Traffic]:
    """Requests, errors and connections per second between services, from all replicas."""
    parts = _included(request)
    plain = _query(request, context, parts)
    with_series = flag(request, "series", otherwise=False)
    wanted = replace(plain, with_ends=with_series or "graph" in parts)
    directory = None
    if "graph" in parts:
        view = await view_for(request, context)
        directory = Directory(await shown_topology(context, view), plain.mesh)
        wanted = replace(wanted, related=await asyncio.to_thread(directory.related, plain.service))
    summary = await _summary(request, context, wanted)
    plain = answerable(plain, summary)
    body: dict[str, object] = {"windowSeconds": plain.window_s}
    is_live = plain.at is None and not context.services.get(TrafficService).unavailable
    connected = _connected(request, context, plain.mesh) if is_live else ()
    body |= gaps_document(summary, connected, plain.window_s or 0)
    if with_series:
        body["series"] = await _add_series(context, summary, replace(wanted, with_ends=False))
    listed = summary.of_service(plain)
    if "edges" in parts:
        _warn_of_lost_counts(listed, plain)
    else:
        listed = _only_handshakes(listed)
    body |= await asyncio.to_thread(document_of_zones, listed, context.live.view, context.own_zone, plain.at)
    if directory is not None:
        subject = Subject(
            service=plain.service,
            caller=request.query.get("caller", ""),
            with_series=with_series,
            may_see=cache(requester_of(request, context).may_see_proxies),
        )
        problems = await problems_of(request, context, directory.topology.view, plain.mesh)
        reports = Reports(summary, directory, plain, is_disabled=not context.config.traffic.enabled)
        body["graph"] = await asyncio.to_thread(graph_document, reports, problems, subject)
    return JsonReply(body)


def _included(request: web.Request) -> set[str]:
    text = request.query.get("include", "edges")
    if text not in _INCLUDED:
        raise bad_parameter("include", f"{text[:40]!r} is not allowed; allowed: {' or '.join(_INCLUDED)}")
    if request.query.get("caller") and not (request.query.get("service") and text == "graph"):
        raise bad_parameter("caller", "requires the parameters service and include=graph")
    return set(text.split(","))


def _query(request: web.Request, context: Context, parts: set[str]) -> Query:
    now = context.services.get(TrafficService).clock()
    # The graph says that older figures are unknown, which edges cannot.
    at = _at(request, now, oldest=now - HOUR_S if "edges" in parts else 0.0)
    window_s = seconds(request, "window", otherwise=STEP_S, at_most=HOUR_S)
    if window_s < 1:
        window_s = 0 if at is None else STEP_S
    seen_after = min(now - HOUR_S, at or now)
    return Query(seen_after, _mesh(request, context), request.query.get("service", ""), window_s, at)


def _only_handshakes(summary: Summary) -> Summary:
    """Return a summary without the edges that the graph replaces."""
    edges = {edge: values for edge, values in summary.edges.items() if is_gateway_listener(*edge)}
    zones = {name: _only_handshakes(zone) for name, zone in summary.zones.items()}
    return dataclasses.replace(summary, edges=edges, zones=zones)


def _warn_of_lost_counts(summary: Summary, wanted: Query) -> None:
    counted_since = max(summary.restarted, wanted.seen_after)
    start = (wanted.at or summary.now) - (wanted.window_s or 0)
    if start < counted_since and any(
        span[0] < counted_since for spans in summary.observed.values() for span in spans
    ):
        summary.warnings.append(
            f"rates are too low: counts before {timestamp(counted_since)} are incomplete, "
            "because a worker restarted or they have expired"
        )


async def _add_series(context: Context, summary: Summary, wanted: Query) -> Json:
    """Add the time series of the selected edges, and of the inbounds that explain them. Return their time axis."""
    first = int(summary.now // STEP_S) - STEPS + 1
    selected = [edge for edge in by_importance(summary) if wanted.is_of_service(*edge)]
    targets = {target.addressed() for _, target in selected}
    ends = [edge for edge, values in summary.inbounds() if not targets.isdisjoint(values.serves)]
    if edges := tuple(dict.fromkeys(selected + ends))[:SERIES_MAX]:
        traffic = context.services.get(TrafficService)
        more = await traffic.summary(Query(summary.now, series=edges, first_step=first))
        summary.series, summary.details = more.series, more.details
        for zone in summary.zones.keys() & more.zones.keys():
            summary.zones[zone].series = more.zones[zone].series
            summary.zones[zone].details = more.zones[zone].details
        summary.warnings[:] = dict.fromkeys(summary.warnings + more.warnings)
        await asyncio.to_thread(join_series, summary)
    return {"start": timestamp(first * STEP_S), "stepSeconds": STEP_S, "length": STEPS}


def _connected(request: web.Request, context: Context, mesh: str) -> list[ProxyKey]:
    """Return the connected proxies that the user may see, including the zone proxies that all meshes share."""
    view, may_see = context.live.view, cache(requester_of(request, context).may_see_proxies)
    return [
        (kind, stored.mesh, stored.name)
        for kind, insight in INSIGHT_OF_KIND.items()
        for stored in view.list(insight, mesh if mesh and kind == "Dataplane" else None)
        if stored.spec.is_online
        and may_see(stored.mesh)
        and view.get(kind, stored.mesh, stored.name) is not None
    ]


@route(LIST_CALLS, right=Right.READ, scope=Scope.MESH, tag="inspection", parameters=(*_OF_SERVICE, _SINCE))
async def list_calls(request: web.Request, context: Context) -> ObservedCalls:
    """Which services called which in the last days."""
    view, mesh = context.live.view, _mesh(request, context)
    summary = await _summary(
        request, context, Query(_since(request, context), mesh, request.query.get("service", ""))
    )
    meshes = [resource.name for resource in view.list("Mesh") if mesh in ("", resource.name)]
    meshes = [name for name in meshes if requester_of(request, context).may_see_proxies(name)]
    zones = summary.zones or {context.own_zone: summary}
    calls = await asyncio.to_thread(
        lambda: [call for zone in zones for call in call_documents(zones[zone], zone)]
    )
    warnings = list(gaps(summary, view, meshes, context.zone))
    return ObservedCalls(msgspec.convert(calls, list[ObservedCall]), coverage_document(summary), warnings)


@route(
    LIST_SUGGESTIONS,
    right=Right.READ,
    scope=Scope.MESH,
    tag="inspection",
    parameters=(
        query("type", one_of("reachable-backends", "permissions"), "what to suggest") | {"required": True},
        query("mesh", TEXT, "the mesh (default: default)"),
        _SINCE,
    ),
)
async def list_suggestions(request: web.Request, context: Context) -> Suggestions:
    """Documents that allow the calls of the last days, and no others."""
    what = request.query.get("type", "")
    if what not in SUGGESTIONS:
        raise bad_parameter("type", f"{what[:40]!r} is not allowed; allowed: {', '.join(SUGGESTIONS)}")
    view, mesh = context.live.view, _mesh(request, context, "default")
    if not context.own_zone:
        raise Problem(
            409, "Conflict", "suggestions need the configuration of proxies; ask the control plane of a zone"
        )
    summary = await _summary(request, context, Query(_since(request, context), mesh))
    suggestion = Suggestion([], [])
    if summary.observed_s():
        async with context.services.get_or_create(_DerivationLock):
            suggestion = await asyncio.to_thread(_suggest, context, what, summary, view, mesh)
    warnings = list(gaps(summary, view, [mesh], context.zone))
    return Suggestions(suggestion.items, suggestion.notes, coverage_document(summary), warnings)


@route(
    GET_PLAINTEXT,
    right=Right.READ,
    scope=Scope.MESH,
    tag="inspection",
    parameters=(query("mesh", TEXT, "the mesh (default: default)"), _SINCE),
)
async def get_plaintext(request: web.Request, context: Context) -> Plaintext:
    """The ports that accept plaintext, and the clients that have sent it in the last days."""
    view = context.live.view
    mesh = _mesh(request, context, "default")
    if not context.own_zone:
        raise Problem(409, "Conflict", "plaintext callers are known by zone; ask the control plane of a zone")
    summary = await _summary(request, context, Query(_since(request, context), mesh, window_s=0))
    ports = await asyncio.to_thread(port_modes, summary, view, mesh)
    callers = await asyncio.to_thread(list, plaintext_callers(summary, view))
    return Plaintext(ports, callers, summary.warnings)


def _suggest(context: Context, what: str, summary: Summary, view: View, mesh: str) -> Suggestion:
    with contextlib.closing(Derivation(view, context.config)) as derivation:
        state = Reachability(view, derivation.paths([mesh]), context.zone)
        suggestion = SUGGESTIONS[what](summary, state, mesh)
    if control_plane_of(context.config, view).federated:
        # A zone that has joined Global rejects documents without this label.
        for document in suggestion.items:
            document.setdefault("labels", {})[ORIGIN] = "zone"
    return suggestion


async def _summary(request: web.Request, context: Context, wanted: Query) -> Summary:
    summary = await context.services.get(TrafficService).summary(wanted)
    summary.keep_meshes(requester_of(request, context).may_see_proxies)
    return summary


def _since(request: web.Request, context: Context) -> float:
    return context.services.get(TrafficService).clock() - seconds(
        request, "since", otherwise=CALLS_DEFAULT_S, at_most=CALLS_KEPT_S
    )


def _mesh(request: web.Request, context: Context, otherwise: str = "") -> str:
    if mesh := request.query.get("mesh") or otherwise:
        requester_of(request, context).allowed(KINDS["Dataplane"], ResourceKey("Dataplane", mesh, ""))
        if context.live.view.get("Mesh", "", mesh) is None:
            raise not_found("Failed to retrieve Mesh")
    return mesh


def _at(request: web.Request, now: float, oldest: float) -> float | None:
    """The end of the window in Unix seconds; None for now. Raises Problem."""
    if not (text := request.query.get("at")):
        return None
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise bad_parameter("at", f"{text[:40]!r} must be a time such as {timestamp(now)}")
    if not oldest < moment.timestamp() <= now + STEP_S:
        raise bad_parameter("at", "must be within the last hour, for which rates are kept")
    return min(moment.timestamp(), now)
