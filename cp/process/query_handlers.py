"""The queries that a worker answers (cp/runtime/queries.py)."""

from __future__ import annotations

from functools import partial

from cp.api.context import Context
from cp.runtime.queries import WorkerQueryServer
from cp.runtime.reconciliation.stalls import STALLED_CONTROLLERS, Stalls
from cp.runtime.view.clock import CLOCK
from cp.runtime.view.progress import VIEW_INDEX
from cp.runtime.view.unreadable import READABILITY, UnreadableRecords
from cp.zones.queries.serving import ZoneQueryServer
from observe.api.checks import MEMBER_CHECKS, CheckRuns
from observe.api.problems import diagnostician_of
from observe.diagnosis.incremental.sharing import KEPT_PROBLEMS
from observe.tap.taps import TAP
from observe.traffic.history.keeper import COPY_HISTORIES
from observe.traffic.service import WORKER_TRAFFIC
from observe.zones.ended_calls import ENDED_CALLS, ZoneChecks
from observe.zones.traffic import ZONE_TRAFFIC, respond_to_global


def worker_query_server(context: Context, unreadable: UnreadableRecords) -> WorkerQueryServer:
    """Return the handlers for queries from the workers of this cluster."""
    server = WorkerQueryServer()
    server.serve(CLOCK, lambda _: context.live.clock.reading())
    server.serve(VIEW_INDEX, lambda _: context.live.view.index)
    server.serve(STALLED_CONTROLLERS, lambda _: context.state(Stalls).stalled_controllers())
    server.serve(READABILITY, unreadable.respond)
    server.serve(MEMBER_CHECKS, CheckRuns(context).respond)
    server.serve(TAP, context.taps.respond)
    server.serve(KEPT_PROBLEMS, diagnostician_of(context).respond)
    server.serve(WORKER_TRAFFIC, context.traffic.respond)
    server.serve(COPY_HISTORIES, context.traffic.histories.respond)
    return server


def zone_query_server(context: Context) -> ZoneQueryServer:
    """Return a zone's handlers for queries from Global."""
    server = ZoneQueryServer()
    server.serve(ZONE_TRAFFIC, partial(respond_to_global, context.traffic))
    server.serve(ENDED_CALLS, ZoneChecks(context.config, context.live, context.traffic).respond)
    server.serve(TAP, context.taps.respond_to_global)
    return server
