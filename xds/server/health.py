"""Serve Envoy's health discovery service (HDS): tell each proxy which checks to run, and receive the results.

Envoy opens one HDS stream in addition to its ADS stream, possibly to another replica. A `HealthSource` chooses the
checks and interprets the results. These decide whether a proxy gets traffic, so the stream is authenticated and counted
like any other, and ends when its token becomes invalid.

A replica without a quorum cannot record results. So it checks for a quorum when a stream opens and when a result
changes. If it has none, it ends the stream, which makes Envoy try another replica.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any, Protocol

from mesh.tasks.concurrency import race
from xds.config_source import AdmittedHeaders, NodeInfo, StreamRefused
from xds.limits import (
    FIRST_REQUEST_CHECKS,
    HEALTH_ADMISSION_S,
    HEALTH_REPORT_PAUSE_S,
    UNVERIFIED_REQUEST_BYTES_MAX,
)
from xds.proto import msg
from xds.protocol.requests import node_info, parse_request
from xds.server.grpc_call import Call
from xds.server.quota import Quota
from xds.server.stream_admission import Admission

NO_REQUEST = "stream: no request arrived in time after it was opened"
# Tokens are checked again at this many moments of each period, because waking the process costs more than a check.
_ADMISSION_STEPS = 20
# Nearly every report equals the one before it. A stream keeps one of up to this size, to recognize that.
_KEPT_BYTES_MAX = 4096

type Statuses = Mapping[str, str]
"""The result of each health check, by cluster name: an envoy.config.core.v3.HealthStatus such as "HEALTHY"."""


class HealthHandle(Protocol):
    """The interface through which one HDS stream gets its proxy's health checks and delivers their results."""

    def specifier(self) -> bytes | None:
        """Return the encoded HealthCheckSpecifier; None if the proxy should run no checks, or is not known yet."""

    def report(self, statuses: Statuses) -> None:
        """Process the results that Envoy reported."""

    def close(self) -> None:
        """Release the handle when the stream ends. `on_change` is not called afterwards. Idempotent."""


class HealthSource(Protocol):
    """The component that decides which health checks each proxy runs, and receives their results."""

    def connect(self, node: NodeInfo, on_change: Callable[[], None]) -> HealthHandle:
        """Return the handle for a proxy's new HDS stream.

        Args:
            on_change: Called whenever the handle's `specifier()` may have changed.

        Raises:
            StreamRefused: The stream must not be served.
        """


class NoChecks:
    """A `HealthSource` that assigns no health checks.

    The streams are still accepted, because Envoy would retry a refused one every second.
    """

    def connect(self, node: NodeInfo, on_change: Callable[[], None]) -> HealthHandle:
        return self

    def specifier(self) -> bytes | None:
        return None

    def report(self, statuses: Statuses) -> None:
        return None

    def close(self) -> None:
        return None


class HealthStreams:
    """The HDS streams of one server. They are authenticated, but unlike ADS streams do not register their proxies."""

    def __init__(
        self, admission: Admission, first_request_timeout: float, source: HealthSource | None = None
    ) -> None:
        self._freshness = admission.freshness
        self._authenticator = admission.authenticator
        self._watch_token = admission.watch_token
        self._source = source if source is not None else NoChecks()
        self._timeout_s = first_request_timeout
        self._quota = Quota()

    async def serve(self, call: Call, on_admitted: Callable[[str], None]) -> None:
        """Authenticate one HDS stream, and serve it until it ends.

        Args:
            on_admitted: Called with the node ID once the proxy is authenticated.

        Raises:
            StreamRefused: The stream must end with this error status.
        """
        with self._quota.counting(call, call.address):
            node = await self._node(call)
            await self._freshness.confirm()  # first, because a stale view may lack the token's signing key
            await self._authenticator.admit(node, call.headers)
            admitted = AdmittedHeaders(call.headers)
            on_admitted(node.id)
            self._quota.admit(call, node.id)
            changed = asyncio.Event()
            handle = self._source.connect(replace(node, address=call.address), changed.set)
            with closing(handle), self._watch_token(node, call.headers, call.end):
                await race(
                    _send_checks(call, handle, changed, lambda: self._authenticator.admit(node, admitted)),
                    self._receive_reports(call, handle),
                )

    async def _receive_reports(self, call: Call, handle: HealthHandle) -> None:
        """Pass a proxy's reports to its handle, until the client has finished."""
        clock = asyncio.get_running_loop().time
        last_data, last_at = b"", -math.inf
        reported: Statuses = {}
        while data := await call.read():
            # Throttle a client that reports continuously. Flow control then slows its sending.
            if (pause_s := last_at + HEALTH_REPORT_PAUSE_S - clock()) > 0:
                await asyncio.sleep(pause_s)
            if call.is_closed:  # its token may have been revoked meanwhile
                return
            before = reported
            if data != last_data:
                reported = _statuses_in(data)
            last_data, last_at = data if len(data) <= _KEPT_BYTES_MAX else b"", clock()
            handle.report(reported)
            if reported != before:
                await self._freshness.confirm()

    async def _node(self, call: Call) -> NodeInfo:
        """Wait for the first request, and return its node. Raises StreamRefused if it is late or invalid."""
        reading = asyncio.ensure_future(call.read())
        try:
            # Wait in several steps: a busy event loop may run the timer before it reads a request that has arrived.
            for _ in range(FIRST_REQUEST_CHECKS):
                await asyncio.wait([reading], timeout=self._timeout_s / FIRST_REQUEST_CHECKS)
                if reading.done():
                    return node_info(_message_in(reading.result() or b"").health_check_request.node)
        finally:
            reading.cancel()
        raise StreamRefused("DEADLINE_EXCEEDED", NO_REQUEST)


async def _send_checks(
    call: Call, handle: HealthHandle, changed: asyncio.Event, admit: Callable[[], Awaitable[None]]
) -> None:
    """Send a proxy's health checks whenever they change, until this task is cancelled.

    Args:
        changed: Set when the checks may have changed.
        admit: Checks the token again. It is called periodically, because the proxy's Dataplane may have got tags that
            the token does not cover.
    """
    sent: bytes | None = None
    admit_at = _next_admission_at()
    while True:
        changed.clear()
        wanted = handle.specifier()
        if wanted is not None and wanted != sent:
            await call.write(wanted)
            sent = wanted
        with suppress(TimeoutError):
            async with asyncio.timeout_at(admit_at):
                await changed.wait()
        if asyncio.get_running_loop().time() >= admit_at:
            await admit()
            admit_at = _next_admission_at()


def _next_admission_at() -> float:
    latest = asyncio.get_running_loop().time() + HEALTH_ADMISSION_S
    return latest - latest % (HEALTH_ADMISSION_S / _ADMISSION_STEPS)


def _message_in(data: bytes) -> Any:
    """Decode an HDS request. Raises StreamRefused if it is too long or malformed."""
    if len(data) > UNVERIFIED_REQUEST_BYTES_MAX:
        raise StreamRefused("RESOURCE_EXHAUSTED", f"request: exceeds {UNVERIFIED_REQUEST_BYTES_MAX} bytes")
    return parse_request("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse", data)


def _statuses_in(data: bytes) -> Statuses:
    """Return the status of each check in an HDS report. Raises StreamRefused if the report is invalid.

    Each check is a cluster with a single endpoint.
    """
    names = msg("envoy.config.core.v3.HealthCheck").DESCRIPTOR.file.enum_types_by_name["HealthStatus"]
    statuses: dict[str, str] = {}
    for cluster in _message_in(data).endpoint_health_response.cluster_endpoints_health:
        for locality in cluster.locality_endpoints_health:
            for endpoint in locality.endpoints_health:
                value = names.values_by_number.get(endpoint.health_status)
                statuses.setdefault(cluster.cluster_name, value.name if value is not None else "UNKNOWN")
    return statuses
