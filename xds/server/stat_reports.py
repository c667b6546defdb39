"""Receive the statistics that Envoy's OpenTelemetry sink sends: the changes since its last flush.

Envoy makes a unary gRPC call for each report. Our runner sends its further reports on the same call, because opening
and ending a call costs as much as counting a report. A report contains no node, so the proxy identifies itself in
headers. A `StatSink` interprets the series.

The token is checked for each report. An expired one is accepted only while the proxy is connected with it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache
from typing import Any, NamedTuple, Protocol

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from xds.config_source import NodeInfo, StreamRefused
from xds.limits import STAT_CALL_IDLE_S_MAX, STAT_NAMES_MAX, STAT_REPORT_BYTES_MAX
from xds.server.grpc_call import Call
from xds.server.health import NO_REQUEST
from xds.server.quota import Quota
from xds.types import STAT_SCOPE

METHOD = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
NODE_HEADER, TYPE_HEADER, INTERVAL_HEADER = "x-raftmesh-node", "x-raftmesh-proxy-type", "x-raftmesh-interval"
UPTIME = "server.uptime"
"""The gauge with Envoy's age in seconds, by which the reports of a replaced Envoy are recognized."""
_OWN = f"{STAT_SCOPE}.".encode()
_HISTOGRAM = _OWN + b"time"
# The proxies of a large zone have an interval of _SELDOM_S or more. Their reports are batched at multiples of _STEP_S,
# because a report that is processed alone finds the CPU caches cold, and costs several times as much.
_SELDOM_S, _STEP_S = 15.0, 0.5

type Authenticate = Callable[[NodeInfo, Mapping[str, str]], Awaitable[None]]
"""Checks that the token in a call's headers is valid for a node. Raises StreamRefused if it is not."""


class Report(NamedTuple):
    """The statistics in one report of a proxy. Each tuple begins with the statistic's full name.

    Attributes:
        counters: The increase of each counter since the last report.
        histograms: The sum of the values recorded since the last report, and their bucket counts as packed 64-bit
            little-endian integers.
        gauges: The current value of each gauge.
    """

    counters: Sequence[tuple[bytes, int]] = ()
    histograms: Sequence[tuple[bytes, float, bytes]] = ()
    gauges: Sequence[tuple[bytes, int]] = ()


class StatSink(Protocol):
    """The component that receives the statistics of all proxies."""

    def accepts(self, node: NodeInfo) -> bool:
        """Return whether a proxy may report now; False if it reports too often."""

    def receive(self, node: NodeInfo, interval_s: float, report: Report) -> None:
        """Add a proxy's report to the statistics.

        Args:
            interval_s: The length of the reported period in seconds, according to the proxy.
        """


def node_in(headers: Mapping[str, str]) -> NodeInfo:
    """Return the node that a call's headers name. It has not been authenticated yet."""
    return NodeInfo(headers.get(NODE_HEADER, ""), metadata={"dataplane.proxyType": headers.get(TYPE_HEADER)})


async def read_request(call: Call, bytes_max: int, timeout_s: float) -> bytes:
    """Return a call's next request, or b"" if the call ends without one.

    Raises:
        StreamRefused: No request arrived within `timeout_s` seconds.
    """
    try:
        async with asyncio.timeout(timeout_s):
            return await call.read(bytes_max) or b""
    except TimeoutError:
        raise StreamRefused("DEADLINE_EXCEEDED", NO_REQUEST) from None


def _interval_in(headers: Mapping[str, str]) -> float:
    """Return the reporting interval in a call's headers, in seconds. Raises StreamRefused if it is not a number."""
    try:
        return float(headers.get(INTERVAL_HEADER, ""))
    except ValueError:
        raise StreamRefused("INVALID_ARGUMENT", f"{INTERVAL_HEADER}: must be a number of seconds") from None


class StatReports:
    """The handler of OTLP's metrics `Export` method, to which proxies send their statistics.

    Without a sink, reports are acknowledged and discarded, because Envoy would log each refusal.
    """

    def __init__(self, authenticate: Authenticate, sink: StatSink | None, timeout_s: float) -> None:
        self._authenticate = authenticate
        self._sink = sink
        self._timeout_s = timeout_s
        self._quota = Quota()

    async def serve(self, call: Call, on_admitted: Callable[[str], None]) -> None:
        """Pass each report of a call to the sink, and acknowledge it, until the client has finished.

        Raises:
            StreamRefused: The proxy is not authenticated or reports too often, or a report is late or malformed.
        """
        node, interval_s = node_in(call.headers), _interval_in(call.headers)
        await _wait_for_batch(interval_s)
        await self._authenticate(node, call.headers)
        on_admitted(node.id)
        self._check_rate(node)
        self._receive(node, interval_s, await read_request(call, STAT_REPORT_BYTES_MAX, self._timeout_s))
        if call.is_exhausted:
            call.finish(b"")
            return
        self._quota.admit(call, node.id)
        try:
            while (data := await _acknowledge_and_read(call)) is not None:
                await _wait_for_batch(interval_s)
                # The token may have been revoked since the last report.
                await self._authenticate(node, call.headers)
                self._check_rate(node)
                self._receive(node, interval_s, data)
        finally:
            self._quota.end(call)

    def _check_rate(self, node: NodeInfo) -> None:
        if self._sink is not None and not self._sink.accepts(node):
            raise StreamRefused(
                "RESOURCE_EXHAUSTED", "the proxy reports more often than the interval in its bootstrap allows"
            )

    def _receive(self, node: NodeInfo, interval_s: float, data: bytes) -> None:
        if self._sink is None or not data:
            return
        try:
            report = decode_report(data)
        except ValueError as error:
            raise StreamRefused("INVALID_ARGUMENT", f"not a report of traffic: {error!s:.200}") from None
        self._sink.receive(node, interval_s, report)


async def _wait_for_batch(interval_s: float) -> None:
    if interval_s >= _SELDOM_S:
        await asyncio.sleep(_STEP_S - asyncio.get_running_loop().time() % _STEP_S)


async def _acknowledge_and_read(call: Call) -> bytes | None:
    """Acknowledge a report, and return the next one; None if the client has finished, or is idle for too long."""
    try:
        async with asyncio.timeout(STAT_CALL_IDLE_S_MAX):
            await call.write(b"")
            return await call.read(STAT_REPORT_BYTES_MAX)
    except TimeoutError:
        return None


def decode_report(data: bytes) -> Report:
    """Decode an OTLP ExportMetricsServiceRequest that has exactly one data point for each metric.

    Raises:
        ValueError: The request is malformed, or has too many statistics.
    """
    try:
        merged = _request().FromString(data).resource.scope.metrics
    except DecodeError as error:
        raise ValueError(str(error)) from None
    if len(merged.name) > STAT_NAMES_MAX:
        raise ValueError(f"it has more than {STAT_NAMES_MAX} statistics")
    counters: list[bytes] = []
    histograms: list[bytes] = []
    gauges: list[bytes] = []
    for name in merged.name[:]:
        (histograms if name.startswith(_HISTOGRAM) else counters if name.startswith(_OWN) else gauges).append(
            name
        )
    points = merged.histogram.points
    return Report(
        list(zip(counters, merged.sum.points.value[:], strict=True)),
        list(zip(histograms, points.sum[:], points.counts[:], strict=True)),
        list(zip(gauges, merged.gauge.points.value[:], strict=True)),
    )


@cache
def _request() -> type[Any]:
    """Return a message class that decodes an OTLP export request into flat lists of names and values.

    It declares OTLP's repeated messages as singular, and their scalar fields as repeated. Protobuf merges the
    occurrences of a singular message, so no Python object is created for each metric and data point, which would cost
    five times as much.
    """
    kinds = descriptor_pb2.FieldDescriptorProto
    messages: dict[str, tuple[tuple[str, int, Any], ...]] = {
        "Request": (("resource", 1, "Resource"),),
        "Resource": (("scope", 2, "Scope"),),
        "Scope": (("metrics", 2, "Metrics"),),
        "Metrics": (
            ("name", 1, kinds.TYPE_BYTES),
            ("gauge", 5, "Numbers"),
            ("sum", 7, "Numbers"),
            ("histogram", 9, "Histograms"),
        ),
        "Numbers": (("points", 1, "NumberPoints"),),
        "NumberPoints": (("value", 6, kinds.TYPE_FIXED64),),
        "Histograms": (("points", 1, "HistogramPoints"),),
        "HistogramPoints": (("sum", 5, kinds.TYPE_DOUBLE), ("counts", 6, kinds.TYPE_BYTES)),
    }
    file = descriptor_pb2.FileDescriptorProto(name="report.proto", syntax="proto3")
    for name, fields in messages.items():
        declared = file.message_type.add(name=name)
        for field, number, kind in fields:
            if isinstance(kind, str):
                declared.field.add(name=field, number=number, type=kinds.TYPE_MESSAGE, type_name=f".{kind}")
            else:
                declared.field.add(name=field, number=number, type=kind, label=kinds.LABEL_REPEATED)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    request: type[Any] = message_factory.GetMessageClass(pool.FindMessageTypeByName("Request"))
    return request
