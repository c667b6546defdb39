"""The traffic of this worker's proxies as Prometheus metrics; the sum over all workers is that of the zone."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import registry
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric, SummaryMetricFamily

from cp.observability.traffic.collector import Collector
from cp.observability.traffic.counts import ACTIVE, COUNT, ERRORS, LATENCY_US, TIMED, newest_rates
from cp.observability.traffic.edges import INBOUND, Edge
from cp.observability.traffic.limits import STEP_S, STEPS

LABELS = (
    "mesh", "source", "source_kind", "source_zone", "destination_kind", "destination_mesh", "destination",
    "destination_namespace", "port", "destination_zone", "protocol",
)  # fmt: skip


class TrafficMetrics(registry.Collector):
    """Publishes at most `edges_max` edges. One that is published stays so until it was idle for an hour."""

    def __init__(self, collector: Collector, zone: str, edges_max: int) -> None:
        self._collector = collector
        self._zone = zone
        self._edges_max = edges_max
        self._published: dict[Edge, int] = {}

    def collect(self) -> Iterator[Metric]:
        collector, table = self._collector, self._collector.table
        newest = collector.newest()
        active = newest_rates(newest, ACTIVE, table.size)
        rows = {
            (source, target): row
            for source, target, row in table.edges(collector.clock() - STEPS * STEP_S)
            if target.kind != INBOUND and (table.totals[COUNT][row] or active[row])
        }
        ranked = sorted(
            rows, key=lambda edge: (edge not in self._published, -table.totals[COUNT][rows[edge]])
        )
        self._published = {edge: rows[edge] for edge in ranked[: self._edges_max]}
        yield from self._of_edges(active)
        yield GaugeMetricFamily("mesh_traffic_reporting_proxies", "Proxies that report here.", len(newest))
        yield CounterMetricFamily("mesh_traffic_reports", "Load reports received.", collector.reports)
        yield GaugeMetricFamily("mesh_traffic_edges", "Known pairs of caller and destination.", len(table))
        yield CounterMetricFamily(
            "mesh_traffic_edges_dropped", "Times that an edge found no room.", table.dropped
        )
        unpublished = len(rows) - len(self._published)
        yield GaugeMetricFamily(
            "mesh_traffic_edges_unpublished", "Edges beyond traffic.metricsEdges.", unpublished
        )

    def _of_edges(self, levels: list[float]) -> tuple[Metric, ...]:
        requests = CounterMetricFamily("mesh_traffic_requests", "HTTP requests, with retries.", labels=LABELS)
        errors = CounterMetricFamily(
            "mesh_traffic_errors", "Requests with 5xx or no response.", labels=LABELS
        )
        connections = CounterMetricFamily("mesh_traffic_connections", "TCP connections.", labels=LABELS)
        active = GaugeMetricFamily("mesh_traffic_active", "Open requests or connections.", labels=LABELS)
        latency = SummaryMetricFamily("mesh_traffic_latency_seconds", "Time to the response.", labels=LABELS)
        totals = self._collector.table.totals
        for (source, target), row in self._published.items():
            labels = [*source, self._zone, *map(str, target)]
            active.add_metric(labels, levels[row])
            if target.protocol == "tcp":
                connections.add_metric(labels, totals[COUNT][row])
                continue
            requests.add_metric(labels, totals[COUNT][row])
            errors.add_metric(labels, totals[ERRORS][row])
            if totals[TIMED][row]:
                latency.add_metric(labels, int(totals[TIMED][row]), totals[LATENCY_US][row] / 1e6)
        return requests, errors, connections, active, latency
