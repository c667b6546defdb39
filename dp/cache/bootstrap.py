"""Changes a bootstrap so that Envoy's streams go to the runner, and reads where they would have gone. Pure."""

from __future__ import annotations

import base64
import copy
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from dp.errors import BadInput

CLUSTER: Final = "system_runner"
# Envoy's own pauses between attempts grow to 30 s, longer than a control plane waits for a proxy to return.
RETRY_S_MAX: Final = 3
_SERVICE: Final = {
    "envoyGrpc": {
        "clusterName": CLUSTER,
        "retryPolicy": {"retryBackOff": {"baseInterval": "0.1s", "maxInterval": f"{RETRY_S_MAX}s"}},
    }
}
_HTTP: Final = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"


class ControlPlanes(NamedTuple):
    """addresses: (host, port). ca: by which they are verified (PEM)."""

    addresses: list[tuple[str, int]]
    ca: str


def control_planes_in(bootstrap: Mapping[str, Any], urls: Sequence[str]) -> ControlPlanes:
    """Those of the bootstrap; all of `urls` if it only names some of these. Raises BadInput."""
    try:
        ads, static = bootstrap["dynamicResources"]["adsConfig"], bootstrap["staticResources"]
        if ads["apiType"] != "DELTA_GRPC":
            raise LookupError("delta xDS")
        service = ads["grpcServices"][0]
        if google := service.get("googleGrpc"):
            addresses = [_address(f"//{google['targetUri']}")]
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
            f"--cache-dir: the control plane's bootstrap has no {error}; leave the option out"
        ) from None
    given = list(map(_address, urls))
    return ControlPlanes(given if set(addresses) <= set(given) else addresses, pem)


def _address(url: str) -> tuple[str, int]:
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or 443


def relayed(bootstrap: Mapping[str, Any], socket: str) -> dict[str, Any]:
    """The bootstrap with streams to a Unix socket, and without the token."""
    found = copy.deepcopy(dict(bootstrap))
    loads = found.get("clusterManager", {}).get("loadStatsConfig")
    for source in filter(None, (found["dynamicResources"]["adsConfig"], found.get("hdsConfig"), loads)):
        source["grpcServices"] = [_SERVICE]
    endpoint = {"endpoint": {"address": {"pipe": {"path": socket}}}}
    http2 = {"@type": f"type.googleapis.com/{_HTTP}", "explicitHttpConfig": {"http2ProtocolOptions": {}}}
    cluster = {
        "name": CLUSTER,
        "loadAssignment": {"clusterName": CLUSTER, "endpoints": [{"lbEndpoints": [endpoint]}]},
        "typedExtensionProtocolOptions": {_HTTP: http2},
    }
    static = found["staticResources"]
    static["clusters"] = [*static.get("clusters", ()), cluster]
    for each in static["clusters"]:
        each["waitForWarmOnInit"] = False  # the names of control planes may not resolve during an outage
    return found
