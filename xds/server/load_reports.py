"""Load reporting (LRS) streams: Envoy is told an interval, and reports the requests of each cluster.

Envoy opens one stream, possibly to another replica than that of its configuration. What the numbers mean is up to a
LoadSink. A stream ends with its token. Thousands of these streams are idle most of the time, so one
keeps neither a task of its own nor its last message.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Protocol

from xds.config_source import Admission, NodeInfo, StreamRefused, WatchToken
from xds.limits import LOAD_REPORT_BYTES_MAX, LOAD_REPORT_PAUSE_S, LOAD_UNWANTED_INTERVAL_S
from xds.proto import duration, msg, parse, serialize
from xds.server.health import NO_REQUEST, Send
from xds.server.quota import Quota, too_many
from xds.types import LATENCY_METRIC

REQUEST = "envoy.service.load_stats.v3.LoadStatsRequest"
RESPONSE = "envoy.service.load_stats.v3.LoadStatsResponse"
_NODE_TAG = b"\x0a"  # field 1, with a length

Load = tuple[str, str, int, int, int, int, float, int]
"""Of one cluster in one locality, since the last report: cluster, zone, requests or connections that were issued, that
succeeded, that failed, that are open now, the sum of latencies in microseconds, and their number."""
Read = Callable[[], Awaitable[object]]
"""Returns the next message; anything but bytes at the end of the stream."""


class LoadHandle(Protocol):
    """One reporting proxy, as its sink sees it."""

    def interval_s(self) -> float:
        """How often it should report. Each change restarts Envoy's timer."""

    def has_changed(self) -> bool:
        """Whether the proxy stands for another service than at its last report: its token has to cover that, too."""

    def report(self, seconds: float, loads: Iterator[Load]) -> None:
        """Process a report that covers `seconds`, as the proxy says. Idle clusters are left out."""

    def close(self) -> None:
        """The stream ended."""


class LoadSink(Protocol):
    """Receives the reports of all proxies."""

    def connect(self, node_id: str, on_change: Callable[[], None]) -> LoadHandle:
        """Start a stream. on_change: to be called when `interval_s()` may have changed."""


class _Stream:
    """One stream. Without a handle, the proxy is told to report nothing: refused, it would retry every 5 s."""

    __slots__ = ("_send", "_sending", "_sent_s", "_task", "handle", "refusal")

    def __init__(self, send: Send) -> None:
        self.handle: LoadHandle | None = None
        self.refusal: StreamRefused | None = None
        self._send = send
        self._task = asyncio.current_task()
        self._sending: asyncio.Task[None] | None = None
        self._sent_s = 0.0

    def end(self, code: str, detail: str) -> None:
        if self.refusal is None and self._task is not None:
            self.refusal = StreamRefused(code, detail)
            self._task.cancel()

    def update(self) -> None:
        """Send the interval if it has changed."""
        if self._sending is None and self._interval_s() != self._sent_s:
            self._sending = asyncio.ensure_future(self._send_interval())

    def close(self) -> None:
        if self._sending is not None:
            self._sending.cancel()
        if self.handle is not None:
            self.handle.close()
        self.handle = self._task = None

    def _interval_s(self) -> float:
        return LOAD_UNWANTED_INTERVAL_S if self.handle is None else self.handle.interval_s()

    async def _send_interval(self) -> None:
        with contextlib.suppress(Exception):  # the stream is broken, which also ends its reader
            while (wanted_s := self._interval_s()) != self._sent_s:
                self._sent_s = wanted_s
                response = msg(RESPONSE)(
                    send_all_clusters=self.handle is not None, load_reporting_interval=duration(wanted_s)
                )
                await self._send(serialize(response))
        self._sending = None


class LoadStreams:
    """The load streams of one server. admission: must not register the proxy: this is not its main stream."""

    def __init__(
        self,
        admission: Admission,
        first_request_timeout: float,
        sink: LoadSink | None,
        watch_token: WatchToken,
    ) -> None:
        self._admission = admission
        self._timeout_s = first_request_timeout
        self._sink = sink
        self._watch_token = watch_token
        self._quota = Quota()
        self._open: set[_Stream] = set()

    async def serve(self, read: Read, headers: Mapping[str, str], address: str, send: Send) -> None:
        """Serve one stream until the client ends it. Raises StreamRefused if it has to end with an error."""
        if self._quota.full(address):
            raise StreamRefused("RESOURCE_EXHAUSTED", too_many(address))
        stream = _Stream(send)
        self._open.add(stream)
        self._quota.begin(stream, address)
        try:
            node = await self._start(stream, read, headers)
            with self._watch_token(node, headers, stream.end):
                while await self._receive(stream, read, node, headers):
                    # A client that reports without a pause is slowed down, and gRPC's flow control with it.
                    await asyncio.sleep(LOAD_REPORT_PAUSE_S)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if stream.refusal is None or task is None or task.uncancel():
                raise
            raise stream.refusal from None
        finally:
            stream.close()
            self._quota.end(stream)
            self._open.remove(stream)

    def end(self, code: str, detail: str) -> None:
        """End all streams."""
        for stream in self._open:
            stream.end(code, detail)

    async def _start(self, stream: _Stream, read: Read, headers: Mapping[str, str]) -> NodeInfo:
        """Admit the stream by its first request, which has counts, too, if Envoy had a stream before."""
        try:
            async with asyncio.timeout(self._timeout_s):
                data = await read()
        except TimeoutError:
            raise StreamRefused("DEADLINE_EXCEEDED", NO_REQUEST) from None
        request = _decoded(data if isinstance(data, bytes) else b"")
        node = NodeInfo(request.node.id)
        if not node.id:
            raise StreamRefused("INVALID_ARGUMENT", "node.id: must be set in the first request of a stream")
        await self._admission.admit(node, headers)
        self._quota.admit(stream, node.id)
        if self._sink is not None:
            stream.handle = self._sink.connect(node.id, stream.update)
        _deliver(stream, request)
        return node

    async def _receive(self, stream: _Stream, read: Read, node: NodeInfo, headers: Mapping[str, str]) -> bool:
        data = await read()
        if not isinstance(data, bytes):
            return False
        if stream.handle is not None and stream.handle.has_changed():
            await self._admission.admit(node, headers)
        _deliver(stream, _decoded(without_node(data)))
        return True


def _deliver(stream: _Stream, request: Any) -> None:
    clusters = request.cluster_stats
    if stream.handle is not None and clusters:
        interval = clusters[0].load_report_interval
        stream.handle.report(interval.seconds + interval.nanos / 1e9, _loads(clusters))
    stream.update()


def without_node(data: bytes) -> bytes:
    """A request without its leading node: 61 kB in each report (findings/envoy-load-reports-repeat-the-node.sh)."""
    if data.startswith(_NODE_TAG):
        length = 0
        for position, byte in enumerate(data[1:6]):
            length |= (byte & 0x7F) << (7 * position)
            if byte < 0x80:
                return data[position + 2 + length :]
    return data


def _decoded(data: bytes) -> Any:
    if len(data) > LOAD_REPORT_BYTES_MAX:
        raise StreamRefused("RESOURCE_EXHAUSTED", f"request: exceeds {LOAD_REPORT_BYTES_MAX} bytes")
    try:
        return parse(msg(REQUEST), data)
    except ValueError as error:
        raise StreamRefused("INVALID_ARGUMENT", str(error)) from None


def _loads(clusters: Any) -> Iterator[Load]:
    # Slices, because iterating over a repeated field ends with an exception, which costs more than a short loop.
    for cluster in clusters:
        for stats in cluster.upstream_locality_stats[:]:
            latency_us, timed = 0.0, 0
            for metric in stats.load_metric_stats[:]:
                if metric.metric_name == LATENCY_METRIC:
                    latency_us, timed = metric.total_metric_value, metric.num_requests_finished_with_metric
            yield (
                cluster.cluster_name,
                stats.locality.zone,
                stats.total_issued_requests,
                stats.total_successful_requests,
                stats.total_error_requests,
                stats.total_requests_in_progress,
                latency_us,
                timed,
            )
