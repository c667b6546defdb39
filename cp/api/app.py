"""The application: one middleware around all handlers, and the routes of each module.

Each module has `routes(context)`. Only the middleware deals with durations, metrics, the index header and
errors; handlers return values or raise.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping, Sequence

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from cp.api import openapi
from cp.api.administration import (
    checks,
    cluster,
    encryption,
    global_link,
    gui,
    held,
    local_login,
    login,
    meta,
    revocations,
    takeover,
    tokens,
    versions,
    zone_links,
)
from cp.api.administration.gui import path_of as gui_path
from cp.api.context import CONTEXT, Context
from cp.api.inspection import envoy_admin, explain, insights, inspect, proxy_config, streams, traffic
from cp.api.requests.auth import USER, Gate
from cp.api.requests.consistency import INDEX
from cp.api.requests.cors import Cors
from cp.api.requests.failures import REQUEST_ID, method_not_allowed, to_response
from cp.api.resources import crud, history, lists, overviews, rollback, transactions
from cp.api.summaries import catalogue, expirations, timeline, topology, values
from cp.auth.rights import GUI, RIGHTS, Right, pattern_free
from cp.net.headers import INDEX_HEADER, REQUEST_ID_HEADER
from cp.net.request_body import BODY_TIMEOUT
from cp.net.slow_clients import connection_of

log = logging.getLogger(__name__)
access_log = logging.getLogger("cp.access")

# If two could serve a path, the first one does.
ROUTES = (
    meta.routes,
    openapi.routes,
    gui.routes,
    checks.routes,
    cluster.routes,
    versions.routes,
    held.routes,
    encryption.routes,
    zone_links.routes,
    global_link.routes,
    takeover.routes,
    streams.routes,
    traffic.routes,
    history.routes,
    timeline.routes,
    rollback.routes,
    topology.routes,
    expirations.routes,
    catalogue.routes,
    values.routes,
    transactions.routes,
    tokens.routes,
    login.routes,
    local_login.routes,
    revocations.routes,
    inspect.routes,
    proxy_config.routes,
    explain.routes,
    envoy_admin.routes,
    overviews.routes,
    insights.routes,
    lists.routes,
    crud.routes,
)


def create_app(context: Context) -> web.Application:
    """The API over one worker's view and log."""
    cors = Cors(context.config.api_server.cors_allowed_domains)
    prefix = context.config.api_server.base_path.rstrip("/")
    served = [route for routes in ROUTES for route in routes(context)]
    app = web.Application(
        middlewares=[_around(context, cors, _methods(prefix, served), _rights(context, served))],
        handler_args={"max_line_size": 16_384},
    )
    app[CONTEXT] = context
    app[BODY_TIMEOUT] = context.config.api_server.limits.body_timeout

    async def prepare(request: web.Request, response: web.StreamResponse) -> None:
        response.headers["Server"] = "raftmesh"
        cors.mark(request, response)

    app.on_response_prepare.append(prepare)
    # The router tries the routes in order. Paths of different lengths never match the same request, so sorting
    # changes no response; it spares reads of a resource the longer paths of inspection.
    served.sort(key=lambda route: route.path.count("/"))
    app[openapi.ROUTES] = served
    app.add_routes(_under(prefix, route) for route in served)
    # As in Kuma, a trailing slash is ignored. These routes are last, to not slow down other requests.
    app.add_routes(_under(prefix, route, "/") for route in served if not route.path.endswith("/"))
    return app


def _under(prefix: str, route: web.RouteDef, suffix: str = "") -> web.RouteDef:
    return web.RouteDef(route.method, prefix + route.path + suffix, route.handler, route.kwargs)


def _methods(prefix: str, served: Sequence[web.RouteDef]) -> dict[str, list[str]]:
    """The methods of each path without variable parts."""
    found: dict[str, list[str]] = {}
    for route in served:
        found.setdefault(prefix + route.path, []).append(route.method)
    return {path: sorted(methods) for path, methods in found.items() if "{" not in path}


def _rights(context: Context, served: Sequence[web.RouteDef]) -> dict[tuple[str, str], Right]:
    """The right that each (method, route pattern) requires. Raises KeyError for a route that RIGHTS lacks."""
    prefix = context.config.api_server.base_path.rstrip("/")
    gui = gui_path(context)
    found = {}
    for route in served:
        path = pattern_free(route.path)
        own = path == gui or path.startswith(gui + "/{")
        found[route.method, prefix + path] = RIGHTS[
            route.method, GUI + path.removeprefix(gui) if own else path
        ]
    return found


def _around(
    context: Context, cors: Cors, methods: Mapping[str, list[str]], rights: Mapping[tuple[str, str], Right]
) -> Middleware:
    metrics, log_access = context.metrics, context.config.log.access
    gate = Gate(context, cors)

    @web.middleware
    async def around(request: web.Request, handler: Handler) -> web.StreamResponse:
        started = time.perf_counter()
        status = 499  # the client disconnected
        connection = connection_of(request)
        if connection is not None:
            connection.head_read()
        metrics.http_inflight.inc()
        try:
            if connection is not None:
                await connection.turn()
            response = await answer(request, handler)
            status = response.status
            return response
        finally:
            if connection is not None:
                connection.answered()
            metrics.http_inflight.dec()
            seconds = time.perf_counter() - started
            metrics.http_duration.labels(_route(request), request.method, str(status)).observe(seconds)
            if log_access:
                access_log.info(
                    "%s %s %d %.1f ms from %s",
                    request.method,
                    request.path_qs,
                    status,
                    seconds * 1e3,
                    request.remote,
                )

    async def answer(request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            preflight = cors.preflight(request)
            if preflight is None:
                gate.admit(request, _right(request, rights))
                if USER in request and (connection := connection_of(request)) is not None:
                    connection.authenticated()
                context.store.check_unlocked()  # while the worker stops
            response = preflight or await handler(request)
        except Exception as error:  # the catch-all: the client gets a response to every failure
            if request.writer.output_size:
                # A part of the response was sent: only closing the connection shows that it is incomplete.
                if not isinstance(error, ConnectionError):
                    log.warning("%s %s: response aborted: %s", request.method, request.path, error)
                raise ConnectionAbortedError("response aborted") from error
            response = to_response(method_not_allowed(error, request, methods), request)
        if not response.prepared and INDEX_HEADER not in response.headers:
            response.headers[INDEX_HEADER] = str(request.get(INDEX, context.live.index))
        if REQUEST_ID in request:
            response.headers[REQUEST_ID_HEADER] = request[REQUEST_ID]
        return response

    return around


def _right(request: web.Request, rights: Mapping[tuple[str, str], Right]) -> Right:
    """The right that a request requires; unknown paths require READ, to not reveal which paths exist."""
    method = "GET" if request.method == "HEAD" else request.method
    path = pattern_free(_route(request))
    return rights.get((method, path.rstrip("/")), rights.get((method, path), Right.READ))


def _route(request: web.Request) -> str:
    """The route's pattern, never the path: labels must not grow with the names of resources."""
    resource = request.match_info.route.resource
    return resource.canonical if resource is not None else "unknown"
