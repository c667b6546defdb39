"""The clusters of telemetry collectors, which MeshAccessLog, MeshTrace and MeshMetric add to a proxy."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from mesh.kinds.base import required
from mesh.kinds.observability import meshaccesslog, meshtrace
from mesh.proxies.host_addresses import is_ip
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, Fields, encode_draft, named_extension
from xds.envoy.messages import cluster, outside
from xds.envoy.messages.collectors import otel_collector
from xds.envoy.messages.sockets import SOCKET, TLS, version_range
from xds.envoy.observability.otel_pipes import Pipes
from xds.envoy.policies import trace
from xds.envoy.resources.backends import Item
from xds.model.inputs.facts import Pairs
from xds.model.inputs.policy_config import KindConfigs, config_of, decode_config
from xds.types import CLUSTER, Encoded


@dataclass(frozen=True, slots=True)
class CollectorCluster:
    """The inputs of a telemetry collector's cluster.

    Attributes:
        breakers: Whether to include the default `circuit_breakers` field.
        tls: Whether the collector uses HTTPS.
    """

    name: str
    host: str
    port: int
    http2: bool = False
    breakers: bool = True
    ipv6: bool = True
    tls: bool = False


@derivation
def collector_cluster(ctx: Context, collector: CollectorCluster) -> Encoded:
    """Return the cluster of a collector of metrics, logs or spans."""
    draft = cluster.static(collector.name, collector.host, collector.port)
    if not _is_address(collector.host):
        outside.resolve_names(draft, ipv6=collector.ipv6)
    if not collector.breakers:
        del draft["circuit_breakers"]
    if collector.http2:
        cluster.set_http_version(draft, http2=True)
    if collector.tls:
        draft["transport_socket_matches"] = [_tls_match(collector.host)]
    return encode_draft(CLUSTER, draft)


def _tls_match(host: str) -> Draft:
    """Return a transport socket match that enables TLS for all endpoints. SNI is sent only for a host name."""
    # No user has asked for renegotiation here, so it is no reason to stop at TLS 1.2, where it remains possible.
    context = {"tls_params": version_range("TLSAuto", "TLS13")}
    fields: Draft = {"allow_renegotiation": True, "common_tls_context": context}
    if not _is_address(host):
        fields["sni"] = host.removesuffix(".")
    return {
        "name": host,
        "match": Fields(),
        "transport_socket": named_extension(SOCKET, TLS + "UpstreamTlsContext", fields),
    }


def _is_address(host: str) -> bool:
    return host.startswith("/") or is_ip(host)


def collector_item(collector: CollectorCluster) -> Item:
    """Return the cluster of a collector as part of a plan."""
    return Item(CLUSTER, collector.name, collector_cluster.query(collector))


def trace_items(proxy: KindConfigs, pipes: Pipes, *, ipv6: bool, unified: bool) -> Iterator[Item]:
    """Yield the clusters of the collectors that receive spans."""
    config = config_of(meshtrace.KIND, proxy)
    for backend in (config.backends or ()) if config is not None else ():
        name, found = trace.collector_of(backend, unified=unified)
        http2 = backend.type == "OpenTelemetry" and not found.over_http
        tls = found.tls and backend.type == "Zipkin"
        collector = CollectorCluster(name, found.host, found.port, http2, ipv6=ipv6, tls=tls)
        if backend.type == "OpenTelemetry" and (pipe := pipes.get(required(backend.open_telemetry).endpoint)):
            collector = replace(collector, host=pipe.socket, port=0)
        yield collector_item(collector)._replace(origin="mesh-trace")


def log_clusters(all_configs: Iterable[KindConfigs], *, unified: bool) -> Pairs:
    """Return (endpoint, cluster name) for each OpenTelemetry collector in MeshAccessLog configs.

    Args:
        unified: Whether to use unified naming, which names the clusters by address instead of numbering them.
    """
    clusters: dict[str, None] = {}
    for configs in all_configs:
        for _, text in (pair for pair in configs if pair[0] == meshaccesslog.KIND.name):
            backends = decode_config(meshaccesslog.KIND, text).backends or ()
            clusters.update(
                {required(b.open_telemetry).endpoint: None for b in backends if b.type == "OpenTelemetry"}
            )
    if unified:
        return tuple(
            (address, f"system_meshaccesslog_otel_{otel_collector(address).name}") for address in clusters
        )
    return tuple((endpoint, f"meshaccesslog:opentelemetry:{n}") for n, endpoint in enumerate(clusters))


def log_items(clusters: Pairs, pipes: Pipes, *, ipv6: bool) -> Iterator[Item]:
    """Yield the clusters of the collectors that receive log records."""
    for endpoint, name in clusters:
        collector = otel_collector(endpoint)
        host, port = (pipes[endpoint].socket, 0) if endpoint in pipes else (collector.host, collector.port)
        yield collector_item(CollectorCluster(name, host, port, not collector.over_http, ipv6=ipv6))
