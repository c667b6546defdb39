"""A worker process that cannot read the store: it says so, serves nothing else, and waits until it can.

Either it lacks the key of the encryption, or its build is too old for a record (cp/runtime/view/unreadable.py).

It has no view, so no controller, proxy or zone can act on an incomplete one. The replica's store still votes and
replicates. It hands over the leadership, since controllers and the link with Global run on the leader.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
from aiohttp import web
from prometheus_client import CollectorRegistry, generate_latest

from cp.http_errors import Problem
from cp.net.responses import error_response, json_response
from cp.net.slow_clients import timed
from cp.pki.certificates.server_tls import api_context
from cp.pki.encryption.inventory import Report, report_key
from cp.pki.encryption.status import observe
from cp.pki.encryption.store import EncryptedStore
from cp.pki.external.vault import share_refusals
from cp.process.client_ports import serve_port
from cp.process.worker import Worker
from cp.runtime.background_tasks import BackgroundTasks
from cp.runtime.metrics import CONTENT_TYPE
from cp.runtime.queries import WorkerQueryServer
from cp.runtime.settings.security_profile import http_host
from cp.runtime.view.unreadable import READABILITY
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import race
from raftstore.errors import StoreError
from raftstore.port import Operable, Store
from raftstore.types import Put, SnapshotEnd, Txn

log = logging.getLogger(__name__)

RETRY_S_MIN, RETRY_S_MAX = 0.25, 5.0
# How often a worker that has withdrawn asks the others, and checks that its replica does not lead.
WITHDRAWN_S = 1.0
# Nobody can be authenticated, so the API does not tell which key is missing, nor where Vault is.
DETAIL = "this replica is locked: it lacks the key that encrypts secrets; see its log, or use another replica"
TOO_OLD = (
    "this replica's release cannot read the cluster's log; see its log and upgrade it, or use another replica"
)


async def run_workers(
    stop: asyncio.Event, make: Callable[[], Worker], unix_sockets: Sequence[str] = ()
) -> None:
    """Run a worker until `stop`; if it locks, wait for the key and run a new one. Raises Unusable."""
    while not stop.is_set():
        worker = make()
        share_refusals(Path(worker.config.raft.data_dir))
        await run_until(stop, worker, unix_sockets)
        if not stop.is_set():
            async with contextlib.AsyncExitStack() as stack:
                await _serve_locked(worker, stack)
                await (_wait_for_records if worker.unreadable.has_withdrawn else _wait_for_key)(worker, stop)


async def _serve_locked(worker: Worker, stack: contextlib.AsyncExitStack) -> None:
    """Serve the API and diagnostics ports of a locked worker: 503 for everything except health and metrics."""
    config, api, diagnostics = worker.config, worker.config.api_server, worker.config.diagnostics
    detail = TOO_OLD if worker.unreadable.has_withdrawn else DETAIL
    for name, server in (("http", api.http), ("https", api.https)):
        if server.enabled:
            tls = api_context(config) if server is api.https else None
            host = server.interface if tls else http_host(config, worker.live.view)
            opened = worker.open_port(host, server.port, f"apiServer.{name}.port")
            app = _locked_app(api.base_path.rstrip("/"), detail)
            stack.push_async_callback(await serve_port(app, opened, api.limits, "apiServer.limits", tls))
    if worker.number == 0:
        registry = CollectorRegistry()
        observe(worker.store, registry)
        opened = worker.open_port(diagnostics.interface, diagnostics.server_port, "diagnostics.serverPort")
        app = _locked_app("", detail, registry)
        stack.push_async_callback(await serve_port(app, opened, diagnostics.limits, "diagnostics.limits"))


def _locked_app(prefix: str, detail: str, registry: CollectorRegistry | None = None) -> web.Application:
    async def respond(request: web.Request) -> web.Response:
        if request.path == f"{prefix}/healthy":  # a restart would not help, and would cost a vote
            return json_response({"status": "healthy"})
        if request.path == "/metrics" and registry is not None:
            return web.Response(body=generate_latest(registry), headers={"Content-Type": CONTENT_TYPE})
        return error_response(Problem(503, "Service Unavailable", detail).body(), 503)

    app = web.Application(middlewares=[timed])
    app.router.add_route("*", "/{path:.*}", respond)
    return app


async def _wait_for_records(worker: Worker, stop: asyncio.Event) -> None:
    """Wait until no replica serves the records that this worker cannot read."""
    log.error("%s", worker.store.locked_reason)
    workers = worker.context.workers
    assert workers is not None, "only other replicas make a worker withdraw"
    tasks = BackgroundTasks()
    # The view of a withdrawn worker is stale, so it answers no other query.
    server = WorkerQueryServer()
    server.serve(READABILITY, worker.unreadable.respond)
    tasks.keep("answers to other workers", lambda: workers.answer_queries(server.respond))
    try:
        while not await worker.unreadable.may_return():
            if worker.number == 0:
                with contextlib.suppress(StoreError):
                    await _hand_over(worker.store.inner)
            if await race(stop.wait(), timeout_s=WITHDRAWN_S):
                return
        log.info(
            "the records that this replica cannot read no longer exist on any replica; starting to serve"
        )
        await asyncio.sleep(RETRY_S_MIN)  # this replica's store may still be behind
    finally:
        await tasks.stop(WITHDRAWN_S)


async def _wait_for_key(worker: Worker, stop: asyncio.Event) -> None:
    store, backoff = worker.store.inner, Backoff(RETRY_S_MIN, RETRY_S_MAX)
    reason, logged, reported = worker.store.locked_reason, "", ""
    while True:
        if reason != logged:
            log.error("%s", logged := reason)
        if worker.number == 0:
            with contextlib.suppress(StoreError):
                await _hand_over(store)
                if reason != reported:
                    report = Put(
                        report_key(worker.config.raft.node_id), msgspec.json.encode(Report(problem=reason))
                    )
                    await store.submit(Txn((report,)))
                    reported = reason
        if await race(stop.wait(), timeout_s=backoff.failed()):
            return
        attempt = EncryptedStore(store, worker.config.encryption)
        if await _is_readable(attempt):
            log.info("this replica can decrypt secrets now, and starts to serve")
            return
        reason = attempt.locked_reason or reason


async def _is_readable(store: EncryptedStore) -> bool:
    with contextlib.suppress(StoreError, OSError, EOFError):
        async with contextlib.aclosing(store.feed()) as items:
            async for item in items:
                if isinstance(item, SnapshotEnd):
                    return True
    return False


async def _hand_over(store: Store) -> None:
    """Give the leadership to any other voter; one that is locked, too, passes it on."""
    status = await store.status()
    others = [member.id for member in status.members if member.role == "follower" and member.connected]
    if status.role == "leader" and others and isinstance(store, Operable):
        await store.transfer(random.choice(others))


async def run_until(stop: asyncio.Event, worker: Worker, unix_sockets: Sequence[str] = ()) -> None:
    """Start the worker and serve until `stop` or until its store locks, also during the start. Raises Unusable."""

    async def serve() -> None:
        await worker.start(unix_sockets)
        await stop.wait()

    try:
        await race(serve(), stop.wait(), worker.store.locked.wait())
    finally:
        await worker.stop()
