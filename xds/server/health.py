"""Serve Envoy's health discovery service (HDS): tell each proxy which checks to run, and receive the results.

Envoy opens one HDS stream in addition to its ADS stream, possibly to another replica. A `HealthSource` chooses the
checks and interprets the results. These decide whether a proxy gets traffic, so the stream is authenticated and counted
like any other, and ends when its token becomes invalid.

A replica without a quorum cannot record results. So it checks for a quorum when a stream opens and when a result
changes. If it has none, it ends the stream, which makes Envoy try another replica.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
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
from xds.proto import msg, parse
from xds.protocol.node import node_info
from xds.server.quota import Quota, too_many
from xds.server.stream_admission import Admission

NO_REQUEST = "stream: no request arrived in time after it was opened"
# Tokens are checked again at this many moments of each period, because waking the process costs more than a check.
_ADMISSION_STEPS = 20
# Nearly every report equals the one before it. A stream keeps one of up to this size, to recognize that.
_KEPT_BYTES_MAX = 4096

type Statuses = Mapping[str, str]
"""The result of each health check, by cluster name: an envoy.config.core.v3.HealthStatus such as "HEALTHY"."""
type Send = Callable[[bytes], Awaitable[object]]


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


class HealthStream:
    """The signal by which other code wakes or ends the task that serves one HDS stream. It is hashed by identity."""

    def __init__(self) -> None:
        self._refusal: StreamRefused | None = None
        self._woken = asyncio.Event()

    def end(self, code: str, detail: str) -> None:
        """End the stream with a gRPC status. If this is called again, the first status is kept."""
        self._refusal = self._refusal or StreamRefused(code, detail)
        self._woken.set()

    def wake(self) -> None:
        """Wake the stream's task, so that it sends the proxy's health checks if they have changed."""
        self._woken.set()

    def raise_if_ended(self) -> None:
        """Raise StreamRefused if the stream was ended with `end`."""
        if self._refusal is not None:
            raise self._refusal

    async def wait(self, until: float) -> bool:
        """Wait until the stream is woken, or until a time of the event loop. Returns whether that time has come.

        Raises:
            StreamRefused: The stream was ended with `end`.
        """
        loop = asyncio.get_running_loop()
        timer = loop.call_at(until, self.wake)
        try:
            await self._woken.wait()
        finally:
            timer.cancel()
        self._woken.clear()
        self.raise_if_ended()
        return loop.time() >= until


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
        self._open: dict[HealthStream, None] = {}

    def __len__(self) -> int:
        """Return the number of open HDS streams."""
        return len(self._open)

    async def serve(
        self,
        requests: AsyncIterator[bytes],
        headers: Mapping[str, str],
        address: str,
        send: Send,
        on_admitted: Callable[[str], None] = lambda node_id: None,
    ) -> None:
        """Authenticate one HDS stream, and serve it until the client ends it.

        Args:
            address: The client's IP address, or "" if it is unknown.
            on_admitted: Called with the node ID once the proxy is authenticated.

        Raises:
            StreamRefused: The stream must end with this error status.
        """
        if self._quota.full(address):
            raise StreamRefused("RESOURCE_EXHAUSTED", too_many(address))
        stream = HealthStream()
        self._open[stream] = None
        self._quota.begin(stream, address)
        try:
            node = await self._node(requests)
            await self._freshness.confirm()  # first, because a stale view may lack the token's signing key
            await self._authenticator.admit(node, headers)
            admitted = AdmittedHeaders(headers)
            on_admitted(node.id)
            self._quota.admit(stream, node.id)
            handle = self._source.connect(replace(node, address=address), stream.wake)
            try:
                with self._watch_token(node, headers, stream.end):
                    await race(
                        _send_checks(stream, handle, send, lambda: self._authenticator.admit(node, admitted)),
                        self._receive_reports(stream, handle, requests),
                    )
            finally:
                handle.close()
        finally:
            self._quota.end(stream)
            del self._open[stream]

    async def _receive_reports(
        self, stream: HealthStream, handle: HealthHandle, requests: AsyncIterator[bytes]
    ) -> None:
        """Pass a proxy's reports to its handle, until the client has finished."""
        clock = asyncio.get_running_loop().time
        last_data, last_at = b"", -math.inf
        reported: Statuses = {}
        while data := await anext(requests, b""):
            # Throttle a client that reports continuously. Flow control then slows its sending.
            if (pause_s := last_at + HEALTH_REPORT_PAUSE_S - clock()) > 0:
                await asyncio.sleep(pause_s)
            stream.raise_if_ended()
            before = reported
            if data != last_data:
                reported = _statuses_in(data)
            last_data, last_at = data if len(data) <= _KEPT_BYTES_MAX else b"", clock()
            handle.report(reported)
            if reported != before:
                await self._freshness.confirm()

    def end(self, code: str, detail: str) -> None:
        """End all HDS streams with a gRPC status."""
        for stream in list(self._open):
            stream.end(code, detail)

    async def _node(self, requests: AsyncIterator[bytes]) -> NodeInfo:
        """Wait for the first request, and return its node. Raises StreamRefused if it is late or invalid."""
        reading = asyncio.ensure_future(anext(requests, b""))
        try:
            # Wait in several steps: a busy event loop may run the timer before it reads a request that has arrived.
            for _ in range(FIRST_REQUEST_CHECKS):
                await asyncio.wait([reading], timeout=self._timeout_s / FIRST_REQUEST_CHECKS)
                if reading.done():
                    return _node_of(reading.result())
        finally:
            reading.cancel()
        raise StreamRefused("DEADLINE_EXCEEDED", NO_REQUEST)


async def _send_checks(
    stream: HealthStream, handle: HealthHandle, send: Send, admit: Callable[[], Awaitable[None]]
) -> None:
    """Send a proxy's health checks whenever they change, until its stream is ended.

    Args:
        admit: Checks the token again. It is called periodically, because the proxy's Dataplane may have got tags that
            the token does not cover.
    """
    sent: bytes | None = None
    admit_at = _next_admission_at()
    while True:
        wanted = handle.specifier()
        if wanted is not None and wanted != sent:
            await send(wanted)
            sent = wanted
        if await stream.wait(admit_at):
            await admit()
            admit_at = _next_admission_at()


def _next_admission_at() -> float:
    latest = asyncio.get_running_loop().time() + HEALTH_ADMISSION_S
    return latest - latest % (HEALTH_ADMISSION_S / _ADMISSION_STEPS)


def _message_in(data: bytes) -> Any:
    """Decode an HDS request. Raises StreamRefused if it is too long or malformed."""
    if len(data) > UNVERIFIED_REQUEST_BYTES_MAX:
        raise StreamRefused("RESOURCE_EXHAUSTED", f"request: exceeds {UNVERIFIED_REQUEST_BYTES_MAX} bytes")
    try:
        return parse(msg("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse"), data)
    except ValueError as error:
        raise StreamRefused("INVALID_ARGUMENT", str(error)) from None


def _node_of(data: bytes) -> NodeInfo:
    """Return the node in a stream's first request. Raises StreamRefused if it is missing or invalid."""
    node = _message_in(data).health_check_request.node
    if not node.id:
        raise StreamRefused("INVALID_ARGUMENT", "node.id: must be set in the first request of a stream")
    try:
        return node_info(node)
    except ValueError as error:
        raise StreamRefused("RESOURCE_EXHAUSTED", str(error)) from None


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
