"""`POST /runner/report` on the data-plane port: a runner reports on its instance, drains it, or deregisters.

The proxy's token is in the header `Authorization`, and the body is a `Report`. Its `secret` is the value whose SHA-256
is the `runId` in the metadata of the runner's Envoy. So a report only counts for the Envoy of the newest stream, and
only from its runner: not from another holder of the token, nor from the runner of an earlier Envoy.

The response is `{"state": …, "refusedPorts": […], "applications": […], "checks": […]}`, once the report is in the log.
Errors are plain text: 401 for the token, 409 if the log has no stream of that Envoy, 422 for an invalid body or a drain
that is not possible, 503 if another replica should be asked.
"""

import asyncio
import time
from functools import lru_cache
from typing import Annotated, Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cp.http_errors import Problem
from cp.limits import INDEX_WAIT_S
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.lifecycle.drains import change_drain
from cp.proxies.lifecycle.instance_reports import (
    InstanceReport,
    declared_checks,
    newer_status,
    watched_applications,
)
from cp.proxies.lifecycle.node_identity import key_of
from cp.proxies.lifecycle.presence import newest, newest_replaced
from cp.proxies.lifecycle.reauthorization import REAUTHORIZED, Delivery, Result, deliver
from cp.proxies.server.bootstrap import HTTP_STATUS, read_body
from cp.proxies.server.bootstrap_request import BootstrapError
from cp.runtime.queries import ask_all
from cp.runtime.view.live import LiveView
from dp.envoy.run_id import run_id_of
from dp.reports import MESSAGE_CHARS_MAX, NAME_IN_USE, OMITTED_SNI_MAX, PATH
from mesh.kinds.observability.insights import DUPLICATE_VALID_S, DiscoverySubscription, HostCondition
from mesh.proxies.insights import insight_key
from mesh.proxies.installed_hosts import peer_addresses, strict_direct_services
from mesh.resource import ResourceKey
from mesh.tasks.token_bucket import TokenBucket
from raftmesh_api.drains import DrainRequest
from raftstore.errors import StoreError
from raftstore.port import Store, Workers
from xds.config_source import Authenticator, NodeInfo, StreamRefused
from xds.server.addresses import plain_address

TIMEOUT_S = 5.0
# Writes of errors per second and worker. A deregistration needs no limit: an Envoy has only one.
CONDITION_WRITES_PER_S = 10
# Requests fail while a change of readiness waits, and a deployment restarts many applications at a time.
READINESS_WRITES_PER_S = 100
# The same for each proxy, so that one runner cannot use up the writes of all.
PROXY_WRITES_PER_S, PROXY_WRITES_AT_ONCE = 0.5, 5
PROXY_READINESS_WRITES_AT_ONCE = 16
_PROXY_BUDGETS_MAX = 1024
CONDITIONS_MAX = 16
_TOO_MANY = "too many changes are being reported; retry"

_Name = Annotated[str, msgspec.Meta(max_length=253, pattern=r"\A[!-~]*\Z")]
_Message = Annotated[str, msgspec.Meta(max_length=MESSAGE_CHARS_MAX, pattern=r"\A[ -~]*\Z")]


class _Condition(msgspec.Struct, frozen=True):
    # A newer runner may know more types.
    type: Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z]{1,40}\Z")]
    message: _Message


class Report(msgspec.Struct, frozen=True, rename="camel"):
    """The report of the proxy with this type, mesh and name.

    Attributes:
        conditions: All faults of its host.
        omitted_sni: By zone, a server name that its gRPC library does not send to endpoints there.
        instance: The state of its redirection and its applications.
        drain: Set if `raftmesh dp drain` was run on its host.
        plans_to_leave: Whether a command on its host asks for the strict services and the peers that depend on it.
        reauthorized: Set if the runner has checked an Envoy's open connections for denied clients.
    """

    proxy_type: Annotated[str, msgspec.Meta(max_length=16)]
    mesh: Annotated[str, msgspec.Meta(max_length=253)]
    name: Annotated[str, msgspec.Meta(max_length=253)]
    secret: Annotated[str, msgspec.Meta(min_length=32, max_length=256)]
    deregisters: bool = msgspec.field(default=False, name="goodbye")
    conditions: Annotated[tuple[_Condition, ...], msgspec.Meta(max_length=CONDITIONS_MAX)] = ()
    omitted_sni: Annotated[dict[_Name, _Name], msgspec.Meta(max_length=OMITTED_SNI_MAX)] = {}
    instance: InstanceReport | None = None
    drain: DrainRequest | None = None
    plans_to_leave: bool = False
    reauthorized: Result | None = None

    def host_conditions(self) -> tuple[HostCondition, ...]:
        """Return the conditions to store: the last one of each type, unless its message is empty."""
        messages = {condition.type: condition.message for condition in self.conditions}
        return tuple(HostCondition(type_, message) for type_, message in messages.items() if message)


class WriteBudget:
    """Limits the writes that runners cause, for each proxy and for all together."""

    def __init__(
        self, total_per_s: int = CONDITION_WRITES_PER_S, proxy_burst: int = PROXY_WRITES_AT_ONCE
    ) -> None:
        self._of_all = TokenBucket(total_per_s, total_per_s)
        self._of_proxy = lru_cache(_PROXY_BUDGETS_MAX)(
            lambda key: TokenBucket(PROXY_WRITES_PER_S, proxy_burst)
        )

    def take(self, key: ResourceKey, now: float) -> bool:
        """Count a write to an insight at a monotonic time. Returns False if it exceeds a limit."""
        return self._of_proxy(key).take(now) and self._of_all.take(now)


class RunnerReports:
    """Serves `POST /runner/report`, which stores a runner's status in its proxy's insight.

    Args:
        authentication: Checks the token, without side effects.
        connections: The streams of this worker.
        workers: None if there is no other worker.
    """

    def __init__(
        self,
        store: Store,
        live: LiveView,
        authentication: Authenticator,
        connections: Connections,
        workers: Workers | None,
    ) -> None:
        self._connections = connections
        self._workers = workers
        self._result_queries = WriteBudget(READINESS_WRITES_PER_S, PROXY_READINESS_WRITES_AT_ONCE)
        self._store = store
        self._live = live
        self._authentication = authentication
        self._condition_writes = WriteBudget()
        self._readiness_writes = WriteBudget(READINESS_WRITES_PER_S, PROXY_READINESS_WRITES_AT_ONCE)

    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self.handle)]

    async def handle(self, request: web.Request) -> web.Response:
        """Store a runner's report, and respond with the proxy's state or with a plain-text error."""
        try:
            report = msgspec.json.decode(await read_body(request), type=Report)
            node = NodeInfo(
                f"{report.mesh}.{report.name}",
                metadata={"dataplane.proxyType": report.proxy_type},
                address=plain_address(request.remote) if request.remote else "",
            )
            await self._authentication.admit(
                node, {"authorization": request.headers.get("Authorization", "")}
            )
            key = key_of(node)
            async with asyncio.timeout(TIMEOUT_S):
                if report.reauthorized is not None:
                    await self._deliver(node.id, insight_key(key), report.secret, report.reauthorized)
                stream = await self._record(insight_key(key), report)
                if report.drain is not None:
                    await self._drain(key, report.drain)
                dependents = await self._dependents(key) if report.plans_to_leave else {}
        except (msgspec.DecodeError, RecursionError) as error:
            return web.Response(status=422, text=f"request: {error}")
        except BootstrapError as error:
            return web.Response(status=error.status, text=error.text)
        except StreamRefused as refused:
            return web.Response(status=HTTP_STATUS.get(refused.code, 422), text=refused.detail)
        except (StoreError, TimeoutError) as error:
            return web.Response(status=503, text=str(error) or "the report was not recorded in time; retry")
        applications = watched_applications(self._live.view, self._live.view.get(*key))
        response = {
            "state": stream.state or "",
            "refusedPorts": stream.refused_ports,
            "applications": applications,
            "checks": declared_checks(self._live.view.get(*key)),
        }
        return web.json_response(response | dependents)

    async def _dependents(self, key: ResourceKey) -> dict[str, Any]:
        """Return the fields of a response that tell what depends on a host's proxy. Raises BootstrapError."""
        view = self._live.view
        host = view.get(*key)
        if host is None or host.kind != "Dataplane" or host.spec.networking is None:
            return {}
        # This reads all Dataplanes of the mesh, so it is limited like a write.
        if not self._condition_writes.take(insight_key(key), time.monotonic()):
            raise BootstrapError(503, _TOO_MANY)
        strict = await asyncio.to_thread(strict_direct_services, view, host)
        return {"strictServices": strict, "peers": peer_addresses(view, host)}

    async def _deliver(self, node_id: str, key: ResourceKey, secret: str, result: Result) -> None:
        """Pass a runner's result to the worker that has the Envoy's stream. Raises BootstrapError and StoreError."""
        # This needs no quorum: without the result, the allowed connections would be closed, too.
        last = newest(self._live.view.get(*key))
        if last is None or last.run_id != run_id_of(secret):
            raise BootstrapError(409, _conflict(last))
        delivery = Delivery(node_id, result)
        if deliver(self._connections, delivery) or self._workers is None:
            return
        if not self._result_queries.take(key, time.monotonic()):
            raise BootstrapError(503, _TOO_MANY)
        await ask_all(self._workers, REAUTHORIZED, delivery)

    async def _drain(self, key: ResourceKey, request: DrainRequest) -> None:
        """Begin or end the drain of the runner's own instance. Raises BootstrapError and StoreError."""
        if key.kind != "Dataplane":
            raise BootstrapError(
                422, f"a {key.kind} cannot be drained; stop it instead: it shuts down gracefully"
            )
        if not self._readiness_writes.take(insight_key(key), time.monotonic()):
            raise BootstrapError(503, _TOO_MANY)
        try:
            await change_drain(self._store, self._live, key, request, f"proxy {key.mesh}.{key.name}")
        except Problem as problem:
            raise BootstrapError(503 if problem.status == 503 else 422, problem.detail) from None

    async def _record(self, key: ResourceKey, report: Report) -> DiscoverySubscription:
        """Write a report to a proxy's insight, retrying after conflicts. Return the updated subscription."""
        if self._live.cut_off:
            raise BootstrapError(503, f"this replica cannot write: {self._live.cut_off}")
        index = await self._store.read_index(timeout_s=INDEX_WAIT_S)
        while await self._live.wait_for(index, INDEX_WAIT_S):
            insight = self._live.view.get(*key)
            last = newest(insight)
            if insight is None or last is None or last.run_id != run_id_of(report.secret):
                raise BootstrapError(409, _conflict(last))
            state = "goodbye" if report.deregisters else last.state
            wanted = replace(
                last,
                state=state,
                conditions=report.host_conditions(),
                instance=newer_status(last.instance, report.instance),
                omitted_sni=report.omitted_sni or None,
            )
            if wanted == last:
                return last
            budget = self._condition_writes if wanted.instance == last.instance else self._readiness_writes
            if state == last.state and not budget.take(key, time.monotonic()):
                raise BootstrapError(503, _TOO_MANY)
            cause = "proxy reported on its host" if state == last.state else "proxy deregistered"
            index = (await self._store.submit(newest_replaced(insight, wanted, cause).transaction())).index
        raise TimeoutError


def _conflict(last: DiscoverySubscription | None) -> str:
    """Return why a report is rejected, for the runner's log.

    Args:
        last: The proxy's newest stream, if it has one.
    """
    duplicate = last.duplicate if last is not None else None
    if duplicate is not None and duplicate.refused and duplicate.age_s(time.time()) <= DUPLICATE_VALID_S:
        return NAME_IN_USE
    return "its Envoy has not connected yet, or another proxy with the same name has replaced it"
