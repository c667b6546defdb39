"""The diagnostics port (5680): health, readiness and metrics of the whole replica, and where those of the others are.

The workers of a replica share their ports, so a request to the API's port reaches only one of them. This port
queries all workers over their Unix sockets, and returns the metrics of each with a label `worker`. It is ready when
all of them are.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial

import aiohttp
import orjson
from aiohttp import web

from cp.api.administration.meta import HEALTH_PATHS
from cp.api.context import Context
from cp.api.routing import routes_in
from cp.net.fetch import FetchError, fetch, open_session
from cp.net.responses import json_response
from cp.net.slow_clients import timed
from cp.observability.monitoring.replicas import replica_targets
from cp.runtime.metrics import CONTENT_TYPE
from raftstore.errors import StoreError

QUERY_TIMEOUT_S = 5.0
# A check of a large view is slow on purpose, to leave time for other work.
CHECK_TIMEOUT_S = 120.0
RESPONSE_BYTES_MAX = 256 << 20


def merge(texts: Iterable[tuple[str, str]]) -> bytes:
    """Merge the metrics of several processes, and add the label `worker`.

    They are merged as text: to parse and format those of a large zone again would take seconds.

    Args:
        texts: Pairs of a worker and its metrics, as prometheus_client formats them.
    """
    families: dict[str, list[str]] = {}
    for worker, text in texts:
        for family in f"\n{text}".split("\n# HELP ")[1:]:
            help_line, type_line, *samples = family.rstrip("\n").split("\n")
            lines = families.setdefault(type_line, [f"# HELP {help_line}", type_line])
            for sample in samples:
                series, _, value = sample.rpartition(" ")
                head = f"{series[:-1]}," if series.endswith("}") else f"{series}{{"
                lines.append(f'{head}worker="{worker}"}} {value}')
    return "".join(f"{line}\n" for lines in families.values() for line in lines).encode()


def diagnostics_app(
    context: Context, unix_sockets: Sequence[str], why_not_serving: Callable[[], Awaitable[str]]
) -> web.Application:
    """Return the application of the diagnostics port.

    Args:
        unix_sockets: The API sockets of this replica's workers; empty if there is only one worker.
        why_not_serving: In a StatefulSet, returns why the pod is not ready, or "".
    """
    app = diagnostics_of_workers(unix_sockets) if unix_sockets else diagnostics_of(context)
    app.router.add_get("/replicas", partial(_replicas, context))
    if context.config.raft.stateful_set.name:
        app.router.add_get("/serving", partial(_serving, why_not_serving))
    app.middlewares.append(timed)
    return app


async def _replicas(context: Context, request: web.Request) -> web.Response:
    """Respond with the scrape targets of all members. After an error, Prometheus keeps those that it has."""
    try:
        status = await context.store.status()
    except StoreError as error:
        return json_response({"status": "not ready", "reason": str(error)}, 503)
    port = context.config.diagnostics.server_port
    return json_response(replica_targets(context.live.view, status, request.host, port))


def diagnostics_of(context: Context) -> web.Application:
    """Return the diagnostics application of a replica with only this worker."""
    app = web.Application()
    app.add_routes(
        web.get(route.path, route.handler(context))
        for route in routes_in(context.route_packages)
        if route.path in HEALTH_PATHS
    )
    return app


def diagnostics_of_workers(sockets: Sequence[str]) -> web.Application:
    """Return the diagnostics application of a replica with several workers, which are reached by their Unix sockets."""
    diagnostics = _Diagnostics(sockets)
    app = web.Application()
    app.add_routes(
        [
            web.get("/healthy", diagnostics.healthy),
            web.get("/ready", diagnostics.ready),
            web.get("/consistent", diagnostics.consistent),
            web.get("/metrics", diagnostics.metrics),
        ]
    )
    return app


async def _serving(why_not: Callable[[], Awaitable[str]], request: web.Request) -> web.Response:
    """Respond to the pod's readiness probe (kube/replicas/readiness_probe.py).

    Args:
        why_not: Returns why the pod is not ready, or "".
    """
    if reason := await why_not():
        return json_response({"status": "not serving", "reason": reason}, 503)
    return json_response({"status": "serving"})


class _Diagnostics:
    def __init__(self, sockets: Sequence[str]) -> None:
        self._sockets = sockets

    async def healthy(self, request: web.Request) -> web.Response:
        return json_response({"status": "healthy"})

    async def ready(self, request: web.Request) -> web.Response:
        responses = await self._query("/ready")
        workers = {str(n): status == 200 for n, (status, _) in enumerate(responses)}
        ready = all(workers.values())
        return json_response(
            {"status": "ready" if ready else "not ready", "workers": workers}, 200 if ready else 503
        )

    async def consistent(self, request: web.Request) -> web.Response:
        responses = await self._query("/consistent", CHECK_TIMEOUT_S)
        workers = {
            str(n): orjson.loads(text) if status == 200 else None
            for n, (status, text) in enumerate(responses)
        }
        consistent = all(report and report["status"] == "consistent" for report in workers.values())
        return json_response({"status": "consistent" if consistent else "not consistent", "workers": workers})

    async def metrics(self, request: web.Request) -> web.Response:
        responses = await self._query("/metrics")
        texts = [(str(n), text) for n, (status, text) in enumerate(responses) if status == 200]
        return web.Response(body=merge(texts), headers={"Content-Type": CONTENT_TYPE})

    async def _query(self, path: str, timeout_s: float = QUERY_TIMEOUT_S) -> list[tuple[int, str]]:
        """(status, text) of each worker; status 0 if it does not respond."""
        return await asyncio.gather(*(_get(socket_path, path, timeout_s) for socket_path in self._sockets))


async def _get(socket_path: str, path: str, timeout_s: float) -> tuple[int, str]:
    try:
        async with open_session(timeout_s=timeout_s, connector=aiohttp.UnixConnector(socket_path)) as session:
            status, body = await fetch(session, f"http://localhost{path}", bytes_max=RESPONSE_BYTES_MAX)
    except FetchError:
        return 0, ""
    return status, body.decode()
