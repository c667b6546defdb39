"""Changes a bootstrap so that Envoy's streams go to the runner, and reads where they would have gone. Pure."""

from __future__ import annotations

import base64
import copy
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from dp.envoy.token_file import TAP, report_sinks, tap_source
from dp.errors import BadInput

CLUSTER: Final = "system_runner"
EITHER: Final = "system_runner_or_ads"
# Envoy's own pauses between attempts grow to 30 s, longer than a control plane waits for a proxy to return.
RETRY_S_MAX: Final = 3
_RETRIES: Final = {"retryBackOff": {"baseInterval": "0.1s", "maxInterval": f"{RETRY_S_MAX}s"}}
# A stream that bypasses the runner ends after this time, so that Envoy finds a runner that is back.
BYPASS_S: Final = 8
_IS_RUNNER_THERE: Final = {
    "tcpHealthCheck": {},
    **dict.fromkeys(("interval", "noTrafficInterval", "timeout"), "2s"),
    **dict.fromkeys(("healthyThreshold", "unhealthyThreshold"), 1),
}
_AGGREGATE: Final = "type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig"
_HTTP: Final = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"


class ControlPlanes(NamedTuple):
    """addresses: (host, port). ca: by which they are verified (PEM)."""

    addresses: list[tuple[str, int]]
    ca: str


def control_planes_in(bootstrap: Mapping[str, Any], urls: Sequence[str]) -> ControlPlanes:
    """Return those of the bootstrap; all of `urls` if it only names some of these. Raises BadInput."""
    try:
        ads, static = bootstrap["dynamicResources"]["adsConfig"], bootstrap["staticResources"]
        if ads["apiType"] != "DELTA_GRPC":
            raise LookupError("delta xDS")
        service = ads["grpcServices"][0]
        if google := service.get("googleGrpc"):
            addresses = [host_and_port(f"//{google['targetUri']}")]
            ca = google["channelCredentials"]["sslCredentials"]["rootCerts"]
        else:
            cluster = {each["name"]: each for each in static["clusters"]}[service["envoyGrpc"]["clusterName"]]
            endpoints = cluster["loadAssignment"]["endpoints"][0]["lbEndpoints"]
            sockets = [each["endpoint"]["address"]["socketAddress"] for each in endpoints]
            addresses = [(each["address"], each["portValue"]) for each in sockets]
            ca = static["secrets"][0]["validationContext"]["trustedCa"]
        pem = base64.b64decode(ca["inlineBytes"]).decode()
    except LookupError as error:
        raise BadInput(
            f"--cache-dir: the control plane's bootstrap has no {error}; omit the option"
        ) from None
    given = list(map(host_and_port, urls))
    return ControlPlanes(given if set(addresses) <= set(given) else addresses, pem)


def host_and_port(url: str) -> tuple[str, int]:
    """Return the host and the port of a control plane's URL."""
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or 443


def point_at_relay(
    bootstrap: Mapping[str, Any], socket: str, *, outlives_runner: bool = False
) -> dict[str, Any]:
    """Return the bootstrap with streams to a Unix socket.

    outlives_runner: while nothing listens there, they go to the control planes, which would remove the proxy otherwise.
    That needs a cluster for them, and no runtime from xDS, which Envoy awaits before it uses an aggregate cluster.
    """
    edited = copy.deepcopy(dict(bootstrap))
    ads, static = edited["dynamicResources"]["adsConfig"], edited["staticResources"]
    clusters = {each["name"]: each for each in static.get("clusters", ())} | {CLUSTER: _runner(socket)}
    service: dict[str, Any] = {"envoyGrpc": {"clusterName": CLUSTER, "retryPolicy": _RETRIES}}
    direct = ads["grpcServices"][0].get("envoyGrpc", {}).get("clusterName")
    layers = edited.get("layeredRuntime", {}).get("layers", ())
    has_runtime = any("rtdsLayer" in each and each["name"] != TAP for each in layers)
    if (
        tap := tap_source(edited)
    ) is not None:  # it is never cached or awaited, and its cluster has the token
        tap["grpcServices"] = [{"envoyGrpc": {"clusterName": TAP}}]
    if direct:
        clusters[direct]["waitForWarmOnInit"] = False  # its names may not resolve during an outage
    if direct and outlives_runner and not has_runtime:
        service = ads["grpcServices"][0] | {"envoyGrpc": {"clusterName": EITHER, "retryPolicy": _RETRIES}}
        clusters[CLUSTER]["healthChecks"] = [_IS_RUNNER_THERE]
        http = clusters[direct]["typedExtensionProtocolOptions"][_HTTP]
        http["commonHttpProtocolOptions"] = {"maxStreamDuration": f"{BYPASS_S}s"}
        both = {"@type": _AGGREGATE, "clusters": [CLUSTER, direct]}
        kind = {"name": "envoy.clusters.aggregate", "typedConfig": both}
        clusters[EITHER] = {"name": EITHER, "lbPolicy": "CLUSTER_PROVIDED", "clusterType": kind}
    static["clusters"] = list(clusters.values())
    loads = edited.get("clusterManager", {}).get("loadStatsConfig")
    for source in filter(None, (ads, edited.get("hdsConfig"), loads)):
        source["grpcServices"] = [service]
    for sink in report_sinks(edited):
        named = [{"key": key, "value": value} for key, value in report_headers(bootstrap).items()]
        once = {"clusterName": service["envoyGrpc"]["clusterName"]}  # a retry could count a report twice
        sink["grpcService"] = {
            "envoyGrpc": once,
            "initialMetadata": [*service.get("initialMetadata", ()), *named],
        }
    return edited


def report_headers(bootstrap: Mapping[str, Any]) -> dict[str, str]:
    """Return the headers that name the proxy in its reports, without its token."""
    headers = (each for sink in report_sinks(bootstrap) for each in sink["grpcService"]["initialMetadata"])
    return {each["key"]: each["value"] for each in headers if each["key"] != "authorization"}


def _runner(socket: str) -> dict[str, Any]:
    endpoint = {"endpoint": {"address": {"pipe": {"path": socket}}}}
    http2 = {"@type": f"type.googleapis.com/{_HTTP}", "explicitHttpConfig": {"http2ProtocolOptions": {}}}
    return {
        "name": CLUSTER,
        "loadAssignment": {"clusterName": CLUSTER, "endpoints": [{"lbEndpoints": [endpoint]}]},
        "typedExtensionProtocolOptions": {_HTTP: http2},
    }
