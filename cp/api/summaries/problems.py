"""`GET /problems`: the one list of problems, which the web UI, `doctor`, `top` and the metrics show (ADR 96).

The list depends only on the log and on what all workers report, so any worker can compute it. Users see what follows
from traffic only in the meshes whose Dataplanes they may read.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from aiohttp import web
from msgspec.structs import replace

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.requests.kinds import may_see, may_see_proxies
from cp.api.requests.scope import mesh_in_scope
from cp.api.resources.restoration import why_not_undoable
from cp.api.routing import route
from cp.api.schemas import READ, TEXT, query
from cp.api.summaries.expirations import Expiration, of_resources
from cp.api.summaries.topology import diagnose_state, evaluation_time_ms, own_zone, topology_for
from cp.auth.rights import Right, Scope
from cp.diagnosis.calls.changes import Noted, changes_in
from cp.diagnosis.calls.destinations import routed_to
from cp.diagnosis.calls.evidence import Evidence
from cp.diagnosis.calls.problems import baselines_to_keep, diagnose, needs_usual_latency
from cp.diagnosis.calls.selection import Selection
from cp.http_errors import bad_parameter
from cp.limits import DIAGNOSTICS_MAX
from cp.observability.drains.counts import Drained, count_drained, last_drained
from cp.observability.traffic.edges import Edge, Query, Values
from cp.observability.traffic.limits import DRAINS_LISTED_S
from cp.observability.traffic.summary import Summary
from cp.runtime.reconciliation.stalls import Stalls
from cp.runtime.view.history import Entry
from mesh.analysis.diagnostic import Diagnosis, Diagnostic, Status, by_urgency
from mesh.analysis.topology import Topology
from mesh.documents.codec import rfc3339
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from mesh.view import View

HOUR_S = 3600.0
# The rates are those of two reports, or of WINDOW_S if their interval is automatic.
WINDOW_S, WINDOW_MIN_S = 30.0, 6.0
# How long the counts of all workers, and the latencies of the last hour, serve all who ask.
FRESH_S, USUAL_FRESH_S = 1.0, 10.0
FRESH_S_MAX = 15.0
LARGE_FRESH_S, LARGE_USUAL_FRESH_S = 5.0, 300.0  # in a large zone, where they take seconds
CHANGES_MAX = 10_000


class Problems(NamedTuple):
    """listed: all problems. of_state: those that the log alone shows, before any was merged with another.

    failing, calls: the number of edges with errors, and of all edges with calls.
    """

    listed: Sequence[Diagnostic] = ()
    of_state: Sequence[Diagnostic] = ()
    failing: int = 0
    calls: int = 0


class Diagnostician:
    """Gathers the evidence for one worker, and computes one list at a time. Get it with `Context.state`."""

    def __init__(self, context: Context) -> None:
        self._context = context
        interval_s = context.config.traffic.report_interval
        self._window_s = max(2 * interval_s, WINDOW_MIN_S) if interval_s else WINDOW_S
        self._computing = asyncio.Lock()
        self._changes: deque[Noted] = deque(maxlen=CHANGES_MAX)
        self._changes_index = 0
        self._traffic, self._usual = Summary(0.0, 0.0), dict[Edge, Values]()
        self._traffic_until = self._usual_until = 0.0
        self._drained: list[Drained] = []
        self._drains_counted_until = 0.0
        self._stalled: list[Diagnostic] = []
        self._view: View | None = None
        self._problems = Problems()
        self._begun = self._newest = (
            0  # the numbers of the computation that began last, and of that of the list
        )

    async def now(self) -> Problems:
        """Return the problems of the newest view."""
        begun_before = self._begun
        async with self._computing:
            if self._newest > begun_before:  # so all who have waited for one list share the next
                return self._problems
            self._begun += 1
            is_due = time.monotonic() >= self._traffic_until
            if is_due:
                await asyncio.gather(self._ask_workers(), self._ask_leader())
            view = self._context.live.view
            if is_due or view is not self._view:
                history = self._context.live.history
                commits = list(history.oldest_first(max(self._changes_index, history.base_index)))
                self._changes_index = view.index
                topology = await topology_for(self._context, view)
                expiring = list(of_resources(self._context, view))
                self._changes += await asyncio.to_thread(_changes_in, commits)
                arguments = view, topology, expiring, self._traffic, self._usual, tuple(self._changes)
                self._problems, self._view = await asyncio.to_thread(self._diagnose, *arguments), view
            self._newest = self._begun
            return self._problems

    async def _ask_leader(self) -> None:
        context = self._context
        stalls = context.state(Stalls)
        self._stalled = await stalls.problems(context.workers, own_zone(context))

    async def _ask_workers(self) -> None:
        traffic, began = self._context.traffic, time.monotonic()
        is_large = traffic.collector.is_large()
        self._traffic = await traffic.summary(
            Query(traffic.clock() - HOUR_S, window_s=self._window_s, finds_degraded=True)
        )
        if began >= self._usual_until:
            since = self._traffic.now - HOUR_S
            self._usual = await asyncio.to_thread(baselines_to_keep, self._traffic, self._usual, since)
            if await asyncio.to_thread(needs_usual_latency, self._traffic):
                self._usual = await self._usual_traffic() | self._usual
                self._usual_until = time.monotonic() + (LARGE_USUAL_FRESH_S if is_large else USUAL_FRESH_S)
        await self._count_drains()
        # However many ask, a worker spends at most a third of its time on this, unless it is overloaded.
        rest_s = max(LARGE_FRESH_S if is_large else FRESH_S, 2 * (time.monotonic() - began))
        self._traffic_until = time.monotonic() + min(rest_s, FRESH_S_MAX)

    async def _count_drains(self) -> None:
        """Update the drained connections. The workers are only asked when a proxy has reported new ones."""
        now = self._context.traffic.clock()
        start = now - DRAINS_LISTED_S
        newest = last_drained(self._traffic)
        if newest > max(start, self._drains_counted_until):
            query = Query(start, window_s=DRAINS_LISTED_S, at=now, finds_degraded=True)
            summary = await self._context.traffic.summary(query)
            self._drained = await asyncio.to_thread(list, count_drained(summary, now, DRAINS_LISTED_S))
            self._drains_counted_until = newest
        self._drained = [edge for edge in self._drained if edge.reported_at > start]

    async def _usual_traffic(self) -> dict[Edge, Values]:
        """The hour before the window, which an outage in the window has not made worse; of newer edges, all of it."""
        traffic = self._context.traffic
        start = traffic.clock() - self._window_s
        usual = (await traffic.summary(Query(start, window_s=HOUR_S, at=start))).edges
        usual = {edge: values for edge, values in usual.items() if values.rate}
        if any(each.rate and edge not in usual for edge, each in self._traffic.calls()):
            return (await traffic.summary(Query(start, window_s=HOUR_S))).edges | usual
        return usual

    def _diagnose(
        self,
        view: View,
        topology: Topology,
        expiring: Iterable[Expiration],
        traffic: Summary,
        usual: Mapping[Edge, Values],
        changes: Sequence[Noted],
    ) -> Problems:
        of_state = diagnose_state(self._context, view, topology, time.time_ns() // 1_000_000, expiring)
        of_state = by_urgency([*self._stalled, *of_state])
        evidence = Evidence(
            view, topology, own_zone(self._context), traffic, self._window_s, usual, changes, self._drained
        )
        failing = sum(bool(each.error_rate) for each in traffic.edges.values())
        since = traffic.now - self._window_s
        calls = sum(each > since for callers in traffic.last_calls().values() for each in callers.values())
        return Problems(diagnose(evidence, of_state), of_state, failing, calls)


def _changes_in(commits: Iterable[tuple[View, Entry]]) -> list[Noted]:
    return [
        noted
        for before, entry in commits
        for noted in changes_in(before, entry, is_undoable=not why_not_undoable(entry.commit))
    ]


@route(
    "GET /problems",
    right=Right.READ,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[
        query("mesh", TEXT, "only this mesh"),
        query("service", TEXT, "only those of this service, and of the calls from and to it"),
        query("caller", TEXT, "with `service`: only those of the calls from this service to it"),
        query("instance", TEXT, "only those of this proxy, and of the calls from and to its services"),
        *READ,
    ],
)
async def list_problems(request: web.Request, context: Context) -> Diagnosis:
    """What is broken, why and since when; the most urgent first.

    With `at`, the list only has what the log of that moment shows.
    """
    mesh, service, caller, instance = (
        request.query.get(each, "") for each in ("mesh", "service", "caller", "instance")
    )
    if caller and not service:
        raise bad_parameter("caller", "requires the parameter service")
    view = await view_for(request, context)
    time_ms = evaluation_time_ms(request, context, view)
    if "at" in request.query:
        topology, expiring = await topology_for(context, view), list(of_resources(context, view))
        problems = await asyncio.to_thread(diagnose_state, context, view, topology, time_ms, expiring)
    else:
        problems = _visible(request, context, await context.state(Diagnostician, context).now())
    problems = [problem for problem in problems if mesh_in_scope(request, problem.mesh)]
    problems = [each for each in problems if not mesh or _concerns_mesh(each, mesh)]
    if instance:
        problems = Selection.of_proxy(await topology_for(context, view), mesh, instance).of(problems)
    elif service:
        services = {service, *await asyncio.to_thread(routed_to, view, mesh, service)}
        problems = Selection.of_services(await topology_for(context, view), mesh, services, caller).of(
            problems
        )
    return Diagnosis(len(problems), problems[:DIAGNOSTICS_MAX], _status(problems), rfc3339(time_ms))


def _concerns_mesh(problem: Diagnostic, mesh: str) -> bool:
    return problem.mesh in (mesh, "") or any(mesh in (each.mesh, each.caller_mesh) for each in problem.calls)


def _status(problems: Sequence[Diagnostic]) -> Status:
    worst = problems[0].severity if problems else "info"
    return "ok" if worst == "info" else worst


def _visible(request: web.Request, context: Context, problems: Problems) -> list[Diagnostic]:
    """The list without the traffic and the changes that this request's user may not read."""
    meshes = {each.name for each in context.live.view.list("Mesh")}
    hidden = {mesh for mesh in meshes if not may_see_proxies(request, context, mesh)}
    visible = [each for each in problems.of_state if each.mesh in hidden]
    for problem in (each for each in problems.listed if each.mesh not in hidden):
        change = problem.change
        key = change and ResourceKey(change.type, change.mesh, change.name)
        if key and not may_see(request, context, KINDS[key.kind], key):
            problem = replace(problem, change=None)
        if hidden:
            problem = replace(
                problem, calls=tuple(each for each in problem.calls if each.caller_mesh not in hidden)
            )
        visible.append(problem)
    return by_urgency(visible) if hidden else visible
