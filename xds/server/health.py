"""Health discovery (HDS) streams: Envoy is told which checks to run, and reports their results.

Envoy opens one stream, besides that of its configuration and possibly to another replica. What it should check and
what the results mean is up to a HealthSource. The stream is admitted and counted like others, and ends
with its token: results decide whether a proxy gets traffic. A replica without a quorum cannot record them, so it sends
Envoy elsewhere: when the stream opens, and when a result changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, Protocol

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

Statuses = Mapping[str, str]
"""The status of each check by its name: envoy.config.core.v3.HealthStatus, e.g. "HEALTHY"."""
Send = Callable[[bytes], Awaitable[object]]


class HealthHandle(Protocol):
    """The checks of one proxy, as its source sees them."""

    def specifier(self) -> bytes | None:
        """Return the encoded HealthCheckSpecifier; None if the proxy should run no checks, or is not known yet."""

    def report(self, statuses: Statuses) -> None:
        """Process the results that Envoy reported."""

    def close(self) -> None:
        """The stream ended: `on_change` is not called again. Idempotent."""


class HealthSource(Protocol):
    """Decides which checks each proxy runs."""

    def connect(self, node: NodeInfo, on_change: Callable[[], None]) -> HealthHandle:
        """Start a stream. on_change: called when `specifier()` may have changed. Raises StreamRefused."""


class NoChecks:
    """For servers whose proxies run no checks: the streams stay open, because Envoy would retry every second."""

    def connect(self, node: NodeInfo, on_change: Callable[[], None]) -> HealthHandle:
        return self

    def specifier(self) -> bytes | None:
        return None

    def report(self, statuses: Statuses) -> None:
        return None

    def close(self) -> None:
        return None


class HealthStream:
    """One stream, from its first request to its end. Hashed by identity."""

    def __init__(self) -> None:
        self._refusal: StreamRefused | None = None
        self._woken = asyncio.Event()

    def end(self, code: str, detail: str) -> None:
        """End the stream. Only the first status counts."""
        self._refusal = self._refusal or StreamRefused(code, detail)
        self._woken.set()

    def wake(self) -> None:
        """Look at the checks again."""
        self._woken.set()

    async def wait(self, reading: asyncio.Future[bytes], timeout_s: float) -> None:
        """Wait until the stream is woken or `reading` is done, at most `timeout_s`. Raises StreamRefused if the
        stream was ended."""

        def on_read(_: object) -> None:
            self.wake()

        # Every stream of an idle zone comes here regularly, and `race` would start and cancel a task each time.
        timer = asyncio.get_running_loop().call_later(timeout_s, self.wake)
        reading.add_done_callback(on_read)
        try:
            await self._woken.wait()
        finally:
            timer.cancel()
            reading.remove_done_callback(on_read)
        self._woken.clear()
        if self._refusal is not None:
            raise self._refusal


class HealthStreams:
    """The health streams of one server. They are authenticated, but do not register their proxies."""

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
        """The number of open streams."""
        return len(self._open)

    async def serve(
        self,
        requests: AsyncIterator[bytes],
        headers: Mapping[str, str],
        address: str,
        send: Send,
        on_admitted: Callable[[str], None] = lambda node_id: None,
    ) -> None:
        """Serve one stream until the client ends it. Raises StreamRefused if it has to end with an error."""
        if self._quota.full(address):
            raise StreamRefused("RESOURCE_EXHAUSTED", too_many(address))
        stream = HealthStream()
        self._open[stream] = None
        self._quota.begin(stream, address)
        try:
            node = await self._node(requests)
            await self._freshness.confirm()  # first: a stale view may lack the key of the token
            await self._authenticator.admit(node, headers)
            admitted = AdmittedHeaders(headers)
            on_admitted(node.id)
            self._quota.admit(stream, node.id)
            handle = self._source.connect(replace(node, address=address), stream.wake)
            try:
                with self._watch_token(node, headers, stream.end):
                    await self._converse(
                        stream, handle, requests, send, lambda: self._authenticator.admit(node, admitted)
                    )
            finally:
                handle.close()
        finally:
            self._quota.end(stream)
            del self._open[stream]

    async def _converse(
        self,
        stream: HealthStream,
        handle: HealthHandle,
        requests: AsyncIterator[bytes],
        send: Send,
        admit: Callable[[], Awaitable[None]],
    ) -> None:
        """Send what to check whenever that changes, and pass on the reports."""
        loop = asyncio.get_running_loop()
        sent: bytes | None = None
        reported: Statuses = {}
        admitted_at = loop.time()
        reading = asyncio.ensure_future(anext(requests, b""))
        try:
            while True:
                wanted = handle.specifier()
                if wanted is not None and wanted != sent:
                    await send(wanted)
                    sent = wanted
                await stream.wait(reading, max(admitted_at + HEALTH_ADMISSION_S - loop.time(), 0.0))
                if loop.time() >= admitted_at + HEALTH_ADMISSION_S:
                    await admit()
                    admitted_at = loop.time()
                if reading.done():
                    if not (data := reading.result()):
                        return
                    before, reported = reported, _statuses_in(data)
                    handle.report(reported)
                    if reported != before:
                        await self._freshness.confirm()
                    # A client that reports without a pause is slowed down, and gRPC's flow control with it.
                    await asyncio.sleep(HEALTH_REPORT_PAUSE_S)
                    reading = asyncio.ensure_future(anext(requests, b""))
        finally:
            reading.cancel()

    def end(self, code: str, detail: str) -> None:
        """End all streams."""
        for stream in list(self._open):
            stream.end(code, detail)

    async def _node(self, requests: AsyncIterator[bytes]) -> NodeInfo:
        """The client's node, from its first request. Raises StreamRefused."""
        reading = asyncio.ensure_future(anext(requests, b""))
        try:
            # Several checks: a loop that was busy checks late, before it has read what has arrived.
            for _ in range(FIRST_REQUEST_CHECKS):
                await asyncio.wait([reading], timeout=self._timeout_s / FIRST_REQUEST_CHECKS)
                if reading.done():
                    return _node_of(reading.result())
        finally:
            reading.cancel()
        raise StreamRefused("DEADLINE_EXCEEDED", NO_REQUEST)


def _message_in(data: bytes) -> Any:
    """The decoded request. Raises StreamRefused."""
    if len(data) > UNVERIFIED_REQUEST_BYTES_MAX:
        raise StreamRefused("RESOURCE_EXHAUSTED", f"request: exceeds {UNVERIFIED_REQUEST_BYTES_MAX} bytes")
    try:
        return parse(msg("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse"), data)
    except ValueError as error:
        raise StreamRefused("INVALID_ARGUMENT", str(error)) from None


def _node_of(data: bytes) -> NodeInfo:
    """The node of a first request. Raises StreamRefused."""
    node = _message_in(data).health_check_request.node
    if not node.id:
        raise StreamRefused("INVALID_ARGUMENT", "node.id: must be set in the first request of a stream")
    try:
        return node_info(node)
    except ValueError as error:
        raise StreamRefused("RESOURCE_EXHAUSTED", str(error)) from None


def _statuses_in(data: bytes) -> Statuses:
    """The results in a report. Each check has one endpoint. Raises StreamRefused."""
    names = msg("envoy.config.core.v3.HealthCheck").DESCRIPTOR.file.enum_types_by_name["HealthStatus"]
    statuses: dict[str, str] = {}
    for cluster in _message_in(data).endpoint_health_response.cluster_endpoints_health:
        for locality in cluster.locality_endpoints_health:
            for endpoint in locality.endpoints_health:
                value = names.values_by_number.get(endpoint.health_status)
                statuses.setdefault(cluster.cluster_name, value.name if value is not None else "UNKNOWN")
    return statuses
