"""The queries that a worker answers (cp/runtime/queries.py)."""

from collections.abc import Iterable
from typing import Any

from cp.api.context import Context
from cp.net import descriptors
from cp.process.extensions import Extension
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.lifecycle.reauthorization import REAUTHORIZED, deliver
from cp.runtime.queries import WorkerQueryServer
from cp.runtime.reconciliation.stalls import STALLED_CONTROLLERS, Stalls
from cp.runtime.view.clock import CLOCK
from cp.runtime.view.progress import VIEW_INDEX
from cp.runtime.view.unreadable import READABILITY, UnreadableRecords
from cp.zones.queries.serving import ZoneQueryServer


def worker_query_server(
    context: Context,
    unreadable: UnreadableRecords,
    connections: Connections,
    extensions: Iterable[Extension[Any]],
) -> WorkerQueryServer:
    """Return the handlers for queries from the workers of this cluster."""
    server = WorkerQueryServer()
    stalls = context.services.get(Stalls)
    server.serve(CLOCK, lambda _: context.live.clock.reading())
    server.serve(descriptors.SHORTAGE, lambda _: descriptors.shortage())
    server.serve(VIEW_INDEX, lambda _: context.live.view.index)
    server.serve(STALLED_CONTROLLERS, lambda _: stalls.stalled_controllers())
    server.serve(READABILITY, unreadable.respond)
    server.serve(REAUTHORIZED, lambda delivery: deliver(connections, delivery))
    for extension in extensions:
        extension.worker_queries(context, server)
    return server


def zone_query_server(context: Context, extensions: Iterable[Extension[Any]]) -> ZoneQueryServer:
    """Return a zone's handlers for queries from Global."""
    server = ZoneQueryServer()
    for extension in extensions:
        extension.zone_queries(context, server)
    return server
