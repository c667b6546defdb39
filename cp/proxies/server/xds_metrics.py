"""Metrics of the streams of proxies, with Kuma's names, and of the resources that proxies reject.

Kuma's counters do not end in `_total`, which the client library would add; so they are exposed without a type.
Prometheus computes their rates all the same.
"""

from collections import Counter as Count
from collections.abc import Iterator

from prometheus_client import Histogram
from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from cp.proxies.lifecycle.connections import Connections
from cp.runtime.metrics import Metrics
from xds.protocol.effects import Acked, Effect, Nacked, Send
from xds.server.stream import Stream

# Milliseconds, as in Kuma: from a warm cluster to Envoy's timeout for endpoints.
_DELIVERY_MS = (1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 15_000)

# One series for each proxy and type with rejected resources. More would only add load.
REJECTING_SERIES_MAX = 1_000


class XdsMetrics(Collector):
    """Counts responses and their acknowledgements on all streams of one worker (xds.server.stream.Observer)."""

    def __init__(self, metrics: Metrics, connections: Connections) -> None:
        self._connections = connections
        self._sent: Count[str] = Count()
        self._answered: Count[tuple[str, str]] = Count()
        self._delivery = Histogram(
            "xds_delivery",
            "Milliseconds from a response to its acknowledgement.",
            buckets=_DELIVERY_MS,
            registry=metrics.registry,
        )
        metrics.registry.register(self)

    def stream_opened(self, stream: Stream) -> None:
        """Do nothing, because open streams are counted at each scrape."""

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        match effect:
            case Send(type_url):
                self._sent[type_url] += 1
            case Acked(type_url):
                self._answered[type_url, "ACK"] += 1
                self._delivery.observe(effect.elapsed * 1e3)
            case Nacked(type_url):
                self._answered[type_url, "NACK"] += 1

    def stream_closed(self, stream: Stream) -> None:
        """Do nothing, because open streams are counted at each scrape."""

    def collect(self) -> Iterator[Metric]:
        yield GaugeMetricFamily("xds_streams_active", "Streams of proxies.", value=len(self._connections))
        sent = Metric("xds_responses_sent", "Responses sent to proxies.", "unknown")
        for type_url, count in sorted(self._sent.items()):
            sent.add_sample(sent.name, {"type_url": type_url}, count)
        yield sent
        answered = Metric("xds_requests_received", "Responses acknowledged and rejected.", "unknown")
        for (type_url, confirmation), count in sorted(self._answered.items()):
            answered.add_sample(answered.name, {"type_url": type_url, "confirmation": confirmation}, count)
        yield answered
        yield self._rejected()

    def _rejected(self) -> Metric:
        family = GaugeMetricFamily(
            "xds_resources_rejected",
            "Resources that a proxy currently rejects; proxies that reject none are not listed.",
            labels=["mesh", "dataplane", "type_url"],
        )
        for connection in self._connections:
            if not connection.rejected:
                continue
            mesh, _, name = connection.stream.node_id.partition(".")
            for type_url, status in sorted(connection.stream.status.types.items()):
                if status.rejections and len(family.samples) < REJECTING_SERIES_MAX:
                    family.add_metric([mesh, name, type_url], len(status.rejections))
        return family
