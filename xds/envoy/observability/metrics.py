"""MeshMetric: listeners that Prometheus scrapes, and sockets through which the runner pushes to collectors.

The runner merges the metrics of Envoy and of applications; scrapes are forwarded to its socket.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from mesh.kinds.base import required
from mesh.kinds.observability.meshmetric import KIND, Prometheus
from xds.engine import Context, derivation
from xds.envoy.draft import (
    Draft,
    encode_draft,
    seconds,
    socket_address,
    wrap_value,
)
from xds.envoy.messages import cluster, hcm
from xds.envoy.messages.collectors import otel_collector
from xds.envoy.messages.sockets import downstream_socket, file_socket
from xds.envoy.observability.otel_pipes import Pipes
from xds.envoy.observability.telemetry import CollectorCluster, collector_item
from xds.envoy.resources.backends import Item
from xds.model.identity import tls
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import DataplaneFacts
from xds.model.inputs.policy_config import KindConfigs, config_of
from xds.types import CLUSTER, LISTENER, Encoded

RUNNER_PATH = "/meshmetric"
SOURCE = "_kuma:metrics:hijacker"
DEFAULT_BACKEND = "default-backend"
# The runner keeps to the timeout that Prometheus announces, up to this one. Envoy's default is 15 s.
SCRAPE_S_MAX = 120


@dataclass(frozen=True, slots=True)
class MetricListener:
    """The inputs of a metrics listener: a socket that forwards to a collector, or a port that Prometheus scrapes.

    Attributes:
        match: The served path, or a path prefix for gRPC.
        rewrite: The upstream path; "" to keep the path.
        certificate: The paths of the server's certificate and key files.
        is_protected: Whether clients on other hosts need a certificate of the mesh.
        security: The proxy's mTLS. Without it, a protected listener serves only its own host.
        cluster: The upstream cluster; "" for the one with the listener's name.
        host: The upstream `Host`; "" to keep it.
    """

    name: str
    address: str
    port: int
    match: str = "/"
    rewrite: str = ""
    grpc: bool = False
    certificate: tuple[str, str] = ("", "")
    is_protected: bool = False
    security: tls.Security | None = None
    cluster: str = ""
    host: str = ""


@derivation
def metric_listener(ctx: Context, metrics: MetricListener) -> Encoded:
    """Return a listener that forwards Prometheus scrapes to the runner, or the runner's pushes to a collector."""
    action: Draft = {"cluster": metrics.cluster or metrics.name}
    if metrics.rewrite:
        action["prefix_rewrite"] = metrics.rewrite
    if metrics.host:
        action["host_rewrite_literal"] = metrics.host
    if not metrics.grpc:
        action["timeout"] = seconds(SCRAPE_S_MAX)
    match = {"prefix": metrics.match} if metrics.grpc else hcm.exact_get(metrics.match)
    routes = hcm.route_config("", metrics.name, [{"match": match, "route": action}])
    if metrics.grpc:
        manager = hcm.http_manager(metrics.name, routes, grpc=True)
    else:
        manager = hcm.system_manager(metrics.name, routes)
    manager["typed_config"]["internal_address_config"] = hcm.networks(hcm.LOOPBACK)
    chain: Draft = {"filters": [manager]}
    chains = [chain]
    if metrics.is_protected:
        own = hcm.networks(((metrics.address, 128 if ":" in metrics.address else 32),))["cidr_ranges"]
        chains = [chain | {"filter_chain_match": {"source_prefix_ranges": own}}]
        if metrics.security is not None:
            chains.append(chain | {"transport_socket": downstream_socket(metrics.security)})
    elif all(metrics.certificate):
        chain["transport_socket"] = file_socket(*metrics.certificate)
    draft: Draft = {
        "name": metrics.name,
        "address": socket_address(metrics.address, metrics.port),
        "filter_chains": chains,
    }
    if not metrics.grpc:
        draft["traffic_direction"] = "INBOUND"
        draft["enable_reuse_port"] = wrap_value(True)
    return encode_draft(LISTENER, draft)


@derivation
def metric_cluster(ctx: Context, name: str, socket: str, breakers: bool = False) -> Encoded:
    """Return the cluster for the Unix socket on which the runner serves metrics.

    Args:
        breakers: Whether to include the default `circuit_breakers` field.
    """
    draft = cluster.static(name, socket, 0)
    if not breakers:
        del draft["circuit_breakers"]
    return encode_draft(CLUSTER, draft)


def metric_items(
    proxy: KindConfigs,
    facts: DataplaneFacts,
    client: Client,
    security: tls.Security | None,
    pipes: Pipes,
    *,
    is_3_0: bool,
) -> Iterator[Item]:
    """Yield the resources for a proxy's MeshMetric."""
    config = config_of(KIND, proxy)
    for backend in (config.backends or ()) if config is not None else ():
        if backend.type == "OpenTelemetry":
            if (endpoint := required(backend.open_telemetry).endpoint) not in pipes:
                yield from _pushed(endpoint, client)
        else:
            yield from _scraped(required(backend.prometheus), facts, client, security, is_3_0=is_3_0)


def _pushed(endpoint: str, client: Client) -> Iterator[Item]:
    collector = otel_collector(endpoint)
    prefix = "system_meshmetric_otel_" if client.capabilities.unified else "_kuma:metrics:opentelemetry:"
    name = prefix + collector.name
    socket = client.socket(f"kuma-otel-{collector.name}")
    http2 = not collector.over_http
    yield collector_item(
        CollectorCluster(name, collector.host, collector.port, http2, breakers=False, ipv6=client.ipv6)
    )
    yield _listener_item(MetricListener(name, socket, 0, grpc=True, host=collector.host_and_port))


def _scraped(
    backend: Prometheus, facts: DataplaneFacts, client: Client, security: tls.Security | None, *, is_3_0: bool
) -> Iterator[Item]:
    start = "system_meshmetric_prometheus_" if client.capabilities.unified else "_kuma:metrics:prometheus:"
    name = f"{start}{backend.client_id or DEFAULT_BACKEND}"
    source = name if client.capabilities.unified else SOURCE
    mode = backend.tls.mode if backend.tls is not None else "Disabled"
    if mode == "ProvidedTLS" and not all(client.metrics_certificate):
        return  # never plain text in place of TLS
    is_protected = is_3_0 and mode == "ActiveMTLSBackend"
    listener = MetricListener(
        name,
        facts.address,
        backend.port,
        backend.path,
        RUNNER_PATH,
        certificate=client.metrics_certificate if mode == "ProvidedTLS" else ("", ""),
        is_protected=is_protected,
        security=security if is_protected else None,
        cluster=source,
    )
    yield Item(CLUSTER, source, metric_cluster.query(source, runner_socket(facts, client)))
    yield _listener_item(listener)


def runner_socket(facts: DataplaneFacts, client: Client) -> str:
    """Return the socket on which the runner serves the merged metrics."""
    return client.metrics_socket or client.socket(f"kuma-mh-{facts.name}-{facts.mesh}")


def _listener_item(metrics: MetricListener) -> Item:
    return Item(LISTENER, metrics.name, metric_listener.query(metrics))
