"""The bootstrap goldens: `POST /bootstrap` must answer the same YAML.

The cases have answers only. The request, the settings and the stored Dataplane of each are read
back from the golden: what a client chose (names, ports, versions, features, token, paths) is
taken from where the answer repeats it; everything else the server must produce by itself.
"""

import base64
from typing import Any

import yaml
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from chaos.memory.admission import AdmitAll
from cp.proxies.server.bootstrap import Bootstrap, Settings
from dp.envoy.reconnection import add_retry_policy
from dp.envoy.stats_tags import FASTER
from mesh.documents.codec import decode
from mesh.proxies.capabilities import node_flags
from mesh.resource import Resource
from mesh.view import View
from tests.conformance.policy_cases import suite_folder
from tests.conformance.score import Score
from tests.support.cp.proxies.server.bootstrap import bootstrap_settings

SUITE = "bootstrap"


def clusters(golden: dict[str, Any]) -> dict[str, Any]:
    return {cluster["name"]: cluster for cluster in golden["staticResources"]["clusters"]}


def ads(golden: dict[str, Any]) -> tuple[str, int]:
    """Host and port of the control plane."""
    google = golden["dynamicResources"]["adsConfig"]["grpcServices"][0].get("googleGrpc")
    if google:
        host, _, port = google["targetUri"].rpartition(":")
        return host.strip("[]"), int(port)
    found = clusters(golden)
    cluster = found.get("ads_cluster") or found["system_ads"]
    address = cluster["loadAssignment"]["endpoints"][0]["lbEndpoints"][0]["endpoint"]["address"]
    return address["socketAddress"]["address"], address["socketAddress"]["portValue"]


def ca(golden: dict[str, Any]) -> bytes:
    """The certificate of the control plane; the cases write it without its line breaks."""
    secret = golden["staticResources"]["secrets"][0]["validationContext"]
    return base64.b64decode(secret["trustedCa"]["inlineBytes"])


def monitors(golden: dict[str, Any]) -> dict[str, Any]:
    found = golden.get("overloadManager", {}).get("resourceMonitors", [])
    return {monitor["name"].rpartition(".")[2]: monitor["typedConfig"] for monitor in found}


def settings(golden: dict[str, Any], certificate: bytes) -> Settings:
    host, port = ads(golden)
    service = golden["dynamicResources"]["adsConfig"]["grpcServices"][0]
    connections = monitors(golden).get("global_downstream_max_connections", {})
    admin = golden.get("admin", {})
    params = {
        "xdsHost": host,
        "xdsConnectTimeout": golden["staticResources"]["clusters"][0]["connectTimeout"],
        "adminPort": 0,
        "adminAddress": admin["address"]["socketAddress"]["address"] if admin else "127.0.0.1",
        "adminAccessLogPath": admin["accessLog"][0]["typedConfig"]["path"] if admin else "/dev/null",
    }
    needs_token = "initialMetadata" in service or "googleGrpc" in service
    changes = {
        "bootstrapServer.params": params,
        "dpServer.hds.enabled": "hdsConfig" in golden,
        "dpServer.authn.dpProxy.type": "dpToken" if needs_token else "none",
        "dpServer.authn.enableReloadableTokens": "googleGrpc" in service,
        "proxy.gateway.globalDownstreamMaxConnections": int(
            connections.get("maxActiveDownstreamConnections", 50_000)
        ),
    }
    return bootstrap_settings(certificate, changes, port=port)


def token(golden: dict[str, Any]) -> dict[str, str]:
    service = golden["dynamicResources"]["adsConfig"]["grpcServices"][0]
    if "googleGrpc" in service:
        plugin = service["googleGrpc"]["callCredentials"][0]["fromPlugin"]
        return {"dataplaneTokenPath": plugin["typedConfig"]["secretData"]["filename"]}
    return {"dataplaneToken": service["initialMetadata"][0]["value"]} if "initialMetadata" in service else {}


def request(golden: dict[str, Any]) -> dict[str, Any]:
    metadata = golden["node"]["metadata"]
    mesh, _, name = golden["node"]["id"].partition(".")
    readiness = int(metadata.get("dataplane.readinessReporter.port", 0))
    return {
        "mesh": mesh,
        "name": name,
        "proxyType": metadata["dataplane.proxyType"],
        **token(golden),
        "host": ads(golden)[0],
        "version": metadata["version"],
        "dynamicMetadata": metadata.get("dynamicMetadata"),
        "dnsPort": int(metadata.get("dataplane.dns.port", 0)),
        "readinessPort": readiness,
        "appProbeProxyDisabled": metadata.get("dataplane.appProbeProxy.enabled") == "true",
        "features": metadata["features"],
        "resources": {
            "maxHeapSizeBytes": int(monitors(golden).get("fixed_heap", {}).get("maxHeapSizeBytes", 0))
        },
        "workdir": metadata["workdir"],
        "metricsResources": {"certPath": metadata["metricsCertPath"], "keyPath": metadata["metricsKeyPath"]},
        "systemCaPath": metadata["systemCaPath"],
        "ipv6Enabled": metadata["ipv6Enabled"],
        "spireSocketPath": metadata["spireAgent.socketPath"],
        "dataplaneResource": metadata.get("dataplane.resource"),
        "dataplaneConfig": metadata.get("transparentProxy"),
    }


def stored(golden: dict[str, Any]) -> Resource:
    """The Dataplane in the store: gateway if the answer is a gateway's."""
    mesh, _, name = golden["node"]["id"].partition(".")
    tags = {"kuma.io/service": golden["node"]["cluster"]}
    networking: dict[str, Any] = {"address": "127.0.0.1"}
    if len(golden["layeredRuntime"]["layers"]) > 1:
        networking["gateway"] = {"type": "BUILTIN", "tags": tags}
    else:
        networking["inbound"] = [{"port": 22022, "servicePort": 8443, "tags": tags}]
    port = golden.get("admin", {}).get("address", {}).get("socketAddress", {}).get("portValue")
    if port:
        networking["admin"] = {"port": port}
    return decode({"type": "Dataplane", "mesh": mesh, "name": name, "networking": networking})


async def answer(golden: dict[str, Any], certificate: bytes) -> Any:
    view = View.of([stored(golden)], 1)
    bootstrap = Bootstrap(settings(golden, certificate), lambda: view, AdmitAll())
    app = web.Application()
    app.add_routes(bootstrap.routes())
    async with (
        TestClient(TestServer(app)) as client,
        client.post("/bootstrap", json=request(golden)) as response,
    ):
        text = await response.text()
        assert response.status == 200, text
        return yaml.safe_load(text)


async def test_every_bootstrap_equals_its_golden() -> None:
    score = Score(SUITE)
    for path in sorted(suite_folder(SUITE).glob("*.golden.yaml")):
        with score.case(path.name):
            golden = yaml.safe_load(path.read_text())
            # The differences: shorter pauses between attempts, and faster patterns (docs/kuma/compatibility.md).
            for tag in golden["statsConfig"]["statsTags"]:
                tag["regex"] = FASTER.get(tag["regex"], tag["regex"])
            # And only a gateway closes a connection for its cancellations.
            static, *of_gateway = golden["layeredRuntime"]["layers"]
            if not of_gateway:
                static["staticLayer"]["overload.premature_reset_total_stream_count"] = 2**32 - 1
            # Its node says that the bootstrap is ours.
            golden["node"]["metadata"]["features"] += node_flags((), {}, ())
            # Envoy offers TLS 1.3 to the control plane.
            for cluster in golden["staticResources"]["clusters"]:
                if socket := cluster.get("transportSocket"):
                    socket["typedConfig"]["commonTlsContext"]["tlsParams"]["tlsMaximumProtocolVersion"] = (
                        "TLSv1_3"
                    )
            score.check(path.name, await answer(golden, ca(golden)), add_retry_policy(golden))
    score.finish()
