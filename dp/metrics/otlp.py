"""Encodes metrics as OTLP. The numbers of the fields are those of opentelemetry/proto/metrics/v1/metrics.proto."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

from dp.metrics.open_telemetry import Distribution, Metric, Point, Scope
from dp.rpc.wire import double, field, fixed64, integer, text

_GAUGE, _SUM, _HISTOGRAM = 5, 7, 9
_CUMULATIVE: Final = integer(2, 2)
_MONOTONIC: Final = integer(3, True)


def encoded(metrics: Mapping[Scope, Iterable[Metric]], now_ns: int, resource: Mapping[str, str]) -> bytes:
    """An ExportMetricsServiceRequest. resource: the attributes that say whose metrics they are."""
    groups = [
        field(
            2,
            field(1, text(1, scope.name), text(2, scope.version), _attributes(3, scope.attributes)),
            *(field(2, text(1, each.name), text(2, each.help), _data(each, now_ns)) for each in found),
            text(3, scope.schema_url),
        )
        for scope, found in metrics.items()
    ]
    return field(1, field(1, _attributes(1, resource.items())), *groups)


def _data(metric: Metric, now_ns: int) -> bytes:
    if metric.type == "histogram":
        return field(_HISTOGRAM, *(_distribution(each, now_ns) for each in metric.distributions), _CUMULATIVE)
    points = [_point(each, now_ns) for each in metric.points]
    return field(_GAUGE, *points) if metric.type == "gauge" else field(_SUM, *points, _CUMULATIVE, _MONOTONIC)


def _point(point: Point, now_ns: int) -> bytes:
    return field(
        1, fixed64(3, point.time_ns or now_ns), double(4, point.value), _attributes(7, point.attributes)
    )


def _distribution(found: Distribution, now_ns: int) -> bytes:
    return field(
        1,
        fixed64(3, found.time_ns or now_ns),
        fixed64(4, found.count),
        double(5, found.sum),
        # Packed: the values without their tags.
        field(6, *(fixed64(6, count)[1:] for count in found.counts)),
        field(7, *(double(7, bound)[1:] for bound in found.bounds)),
        _attributes(9, found.attributes),
    )


def _attributes(number: int, attributes: Iterable[tuple[str, str]]) -> bytes:
    return b"".join(_attribute(number, key, value) for key, value in attributes)


@lru_cache(maxsize=256)
def _attribute(number: int, key: str, value: str) -> bytes:
    return field(number, text(1, key), field(2, text(1, value)))
