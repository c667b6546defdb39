"""Reports of statistics: Envoy's OpenTelemetry sink sends what has changed since its last flush (ADR 94).

A report is a call of its own, without a node, so headers name the proxy. What the series mean is up to a StatSink.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache
from typing import Any, NamedTuple, Protocol

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from xds.config_source import NodeInfo, StreamRefused
from xds.limits import STAT_NAMES_MAX, STAT_REPORT_BYTES_MAX
from xds.server.grpc_call import Call
from xds.server.health import NO_REQUEST
from xds.types import STAT_SCOPE

METHOD = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
NODE_HEADER, TYPE_HEADER, INTERVAL_HEADER = "x-raftmesh-node", "x-raftmesh-proxy-type", "x-raftmesh-interval"
_OWN = f"{STAT_SCOPE}.".encode()
_HISTOGRAM = _OWN + b"time"
# Proxies that report this seldom are those of a large zone. Their reports are served together, at multiples of _STEP_S:
# one by one, each finds the processor's caches cold, and costs several times as much.
_SELDOM_S, _STEP_S = 15.0, 0.5

Authenticate = Callable[[NodeInfo, Mapping[str, str]], Awaitable[None]]
"""Checks the token of one call. Raises StreamRefused."""


class Report(NamedTuple):
    """The series by their full names. A histogram is the sum of its values, and its counts as 64-bit little-endian
    numbers. Gauges are levels, all others differences."""

    counters: Sequence[tuple[bytes, int]] = ()
    histograms: Sequence[tuple[bytes, float, bytes]] = ()
    gauges: Sequence[tuple[bytes, int]] = ()


class StatSink(Protocol):
    """Receives the reports of all proxies."""

    def accepts(self, node: NodeInfo) -> bool:
        """Return whether a proxy may report now; False if it reports too often."""

    def receive(self, node: NodeInfo, interval_s: float, report: Report) -> None:
        """Count a report that covers `interval_s`, as the proxy says."""


def node_in(headers: Mapping[str, str]) -> NodeInfo:
    """Return the proxy that a call claims to come from."""
    return NodeInfo(headers.get(NODE_HEADER, ""), metadata={"dataplane.proxyType": headers.get(TYPE_HEADER)})


async def read_request(call: Call, bytes_max: int, timeout_s: float) -> bytes:
    """Return the one request of a call. Raises StreamRefused if it does not arrive in time."""
    try:
        async with asyncio.timeout(timeout_s):
            return await call.read(bytes_max) or b""
    except TimeoutError:
        raise StreamRefused("DEADLINE_EXCEEDED", NO_REQUEST) from None


def _interval_in(headers: Mapping[str, str]) -> float:
    """Raises StreamRefused."""
    try:
        return float(headers.get(INTERVAL_HEADER, ""))
    except ValueError:
        raise StreamRefused("INVALID_ARGUMENT", f"{INTERVAL_HEADER}: must be a number of seconds") from None


class StatReports:
    """Serves METHOD. Without a sink, reports are acknowledged and discarded: Envoy would log each refusal."""

    def __init__(self, authenticate: Authenticate, sink: StatSink | None, timeout_s: float) -> None:
        self._authenticate = authenticate
        self._sink = sink
        self._timeout_s = timeout_s

    async def serve(self, call: Call, on_admitted: Callable[[str], None]) -> None:
        """Serve one call. Raises StreamRefused."""
        node, interval_s = node_in(call.headers), _interval_in(call.headers)
        if interval_s >= _SELDOM_S:
            await asyncio.sleep(_STEP_S - asyncio.get_running_loop().time() % _STEP_S)
        await self._authenticate(node, call.headers)
        on_admitted(node.id)
        if self._sink is not None and not self._sink.accepts(node):
            raise StreamRefused("RESOURCE_EXHAUSTED", "the proxy reports more often than its bootstrap says")
        data = await read_request(call, STAT_REPORT_BYTES_MAX, self._timeout_s)
        if self._sink is not None and data:
            try:
                report = decode_report(data)
            except ValueError as error:
                raise StreamRefused("INVALID_ARGUMENT", f"not a report of traffic: {error!s:.200}") from None
            self._sink.receive(node, interval_s, report)
        call.finish(b"")


def decode_report(data: bytes) -> Report:
    """Decode an ExportMetricsServiceRequest with one data point for each name. Raises ValueError."""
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
    """OTLP's request, with its repeated messages declared as singular, and their fields as repeated.

    Protobuf merges the occurrences of a singular message. So all names arrive as one list, and all values as another,
    without a Python object for each metric and data point, which would cost five times as much.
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
