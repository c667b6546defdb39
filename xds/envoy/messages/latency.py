"""Latency in load reports, which have no field for it (ADR 47).

Envoy adds up metrics that servers send in a response header (ORCA). A filter of the cluster writes that header itself,
with the time from the first byte of the request to the first byte of the response; the routes remove it again.
"""

from __future__ import annotations

from xds.envoy.draft import Draft, named_extension
from xds.envoy.messages.cluster import http_options
from xds.types import LATENCY_METRIC

HEADER = "endpoint-load-metrics"
_FILTERS = "envoy.extensions.filters.http"


def measure(cluster: Draft) -> None:
    """Make a cluster that carries requests report their latency."""
    header = {"key": HEADER, "value": f"TEXT {LATENCY_METRIC}=%COMMON_DURATION(US_TX_BEG:US_RX_BEG:us)%"}
    append = {"header": header, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}
    fields = {"mutations": {"response_mutations": [{"append": append}]}}
    http_options(cluster)["http_filters"] = [
        named_extension(
            "envoy.filters.http.header_mutation", f"{_FILTERS}.header_mutation.v3.HeaderMutation", fields
        ),
        named_extension("envoy.filters.http.upstream_codec", f"{_FILTERS}.upstream_codec.v3.UpstreamCodec"),
    ]
    cluster["lrs_report_endpoint_metrics"] = [LATENCY_METRIC]


def hide(route_config: Draft) -> None:
    """Keep the header from callers."""
    route_config.setdefault("response_headers_to_remove", []).append(HEADER)
