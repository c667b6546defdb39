"""Pushed metrics, decoded by OpenTelemetry's own messages."""

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from dp.metrics.families import parse
from dp.metrics.open_telemetry import Distribution, Metric, Point, Scope, batches
from dp.metrics.otlp import encode_request


@pytest.mark.slow
def test_gauges_counters_and_histograms_are_encoded_as_otlp() -> None:
    labels = (("a", "b"),)
    metrics = [
        Metric("open", "gauge", "Help.", [Point(labels, -1.5)]),
        Metric("jobs", "counter", points=[Point(labels, 3, time_ns=5)]),
        Metric("took", "histogram", distributions=[Distribution(labels, 7, 2.5, (0.5, 1.0), (4, 0, 3))]),
    ]
    attributes = {"attributes": [{"key": "a", "value": {"string_value": "b"}}]}
    point = attributes | {"time_unix_nano": 9}
    buckets = point | {"count": 7, "sum": 2.5, "explicit_bounds": [0.5, 1], "bucket_counts": [4, 0, 3]}
    cumulative = {"aggregation_temporality": "AGGREGATION_TEMPORALITY_CUMULATIVE"}
    counted = {"is_monotonic": True, "data_points": [point | {"as_double": 3, "time_unix_nano": 5}]}
    expected = [
        {"name": "open", "description": "Help.", "gauge": {"data_points": [point | {"as_double": -1.5}]}},
        {"name": "jobs", "sum": cumulative | counted},
        {"name": "took", "histogram": cumulative | {"data_points": [buckets]}},
    ]
    group = {"scope": attributes | {"name": "n", "version": "v"}, "schema_url": "u", "metrics": expected}
    found = encode_request({Scope("n", "v", "u", labels): metrics}, 9, dict(labels))
    assert ExportMetricsServiceRequest.FromString(found) == ExportMetricsServiceRequest(
        resource_metrics=[{"resource": attributes, "scope_metrics": [group]}]
    )


def test_many_metrics_are_pushed_in_several_requests() -> None:
    families = parse('a 1\nb{n="1"} 1\nb{n="2"} 1\nc 1\n')
    assert [[each.name for each in batch] for batch in batches(families, 2)] == [["a", "b"], ["c"]]
