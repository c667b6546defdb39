"""What `POST /bootstrap` answers, beyond the goldens: errors, fail-over, and our own runner."""

import base64
import json
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from cryptography.hazmat.primitives import hashes, serialization

from chaos.memory.admission import AdmitAll
from cp.limits import BODY_BYTES_MAX
from cp.proxies.server.bootstrap import NOT_A_CA, TOKEN_REQUIRED, Bootstrap, Settings
from dp.control_plane import FORMAT_HEADER
from mesh.documents.codec import decode
from mesh.proxies.capabilities import (
    DELTA,
    LEAN_STATS,
    REUSE_PORT,
    TRAFFIC_STATS,
    Counting,
    capabilities_of,
)
from mesh.resource import Resource
from mesh.view import View
from raftmesh_base import yaml_loader
from raftstore.net.certificate_parts import certificate_builder, common_name, new_ec_key
from tests.support.certificates import make_certificate
from tests.support.cp.proxies.server.bootstrap import bootstrap_settings
from xds import proto
from xds.config_source import Authenticator, NodeInfo, StreamRefused

DATAPLANE = {
    "type": "Dataplane",
    "mesh": "default",
    "name": "web-1",
    "networking": {
        "address": "10.0.0.7",
        "inbound": [{"port": 8080, "servicePort": 80, "tags": {"kuma.io/service": "web"}}],
    },
}
REQUEST = {
    "mesh": "default",
    "name": "web-1",
    "dataplaneToken": "token",
    "host": "localhost",
    "workdir": "/tmp/web-1",
    "dataplaneResource": json.dumps(DATAPLANE),
}


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return Path(make_certificate(tmp_path_factory.mktemp("cp")).cert_path).read_bytes()


@asynccontextmanager
async def serving(
    settings: Settings, *stored: Resource, admission: Authenticator | None = None
) -> AsyncIterator[TestClient[Any, Any]]:
    view = View.of(stored, 1)
    app = web.Application()
    app.add_routes(Bootstrap(settings, lambda: view, admission or AdmitAll()).routes())
    async with TestClient(TestServer(app)) as client:
        yield client


async def ask(settings: Settings, *stored: Resource, **changes: Any) -> tuple[int, str]:
    async with (
        serving(settings, *stored) as client,
        client.post("/bootstrap", json=REQUEST | changes) as response,
    ):
        return response.status, await response.text()


async def config(settings: Settings, *stored: Resource, **changes: Any) -> dict[str, Any]:
    status, text = await ask(settings, *stored, **changes)
    assert status == 200, text
    answer: dict[str, Any] = yaml.safe_load(text)
    return answer


@pytest.fixture
def settings(certificate: bytes) -> Settings:
    return bootstrap_settings(certificate)


def endpoints(answer: dict[str, Any]) -> list[tuple[str, int]]:
    (ads,) = (c for c in answer["staticResources"]["clusters"] if c["name"] == "ads_cluster")
    entries = ads["loadAssignment"]["endpoints"][0]["lbEndpoints"]
    addresses = [entry["endpoint"]["address"]["socketAddress"] for entry in entries]
    return [(address["address"], address["portValue"]) for address in addresses]


async def test_json_response_contains_the_envoy_bootstrap_and_the_kuma_sidecar_configuration(
    settings: Settings,
) -> None:
    async with serving(settings) as client:
        headers = {"Accept": "application/json"}
        async with client.post("/bootstrap", json=REQUEST, headers=headers) as response:
            answer = await response.json()
    assert answer["kumaSidecarConfiguration"] == {
        "networking": {"corefileTemplate": None, "address": "10.0.0.7"},
        "metrics": {"aggregate": []},
    }
    assert yaml.safe_load(base64.b64decode(answer["bootstrap"])) == await config(settings)


async def test_reported_versions_are_copied_to_the_node_metadata(settings: Settings) -> None:
    version = {
        "kumaDp": {"version": "2.14.3"},
        "envoy": {"version": "1.36.0"},
        "dependencies": {"coredns": "1.12"},
    }
    answer = await config(settings, version=version)
    assert answer["node"]["metadata"]["version"] == version


async def test_bootstrap_merges_metrics_aggregation_targets_of_the_mesh_and_the_dataplane(
    settings: Settings,
) -> None:
    """Those of the Mesh, unless the Dataplane has another of the same name; without those that are switched off."""
    conf = {
        "aggregate": [
            {"name": "app", "port": 1, "path": "/metrics"},
            {"name": "side", "port": 2, "address": "127.0.0.1"},
            {"name": "off", "port": 3},
        ]
    }
    backend = {"name": "p", "type": "prometheus", "conf": conf}
    mesh = decode(
        {"type": "Mesh", "name": "default", "metrics": {"enabledBackend": "p", "backends": [backend]}}
    )
    own = {"aggregate": [{"name": "app", "port": 9, "path": "/own"}, {"name": "off", "enabled": False}]}
    dataplane = DATAPLANE | {"metrics": {"type": "prometheus", "conf": own}}
    async with serving(settings, mesh) as client:
        body = REQUEST | {"dataplaneResource": json.dumps(dataplane)}
        async with client.post("/bootstrap", json=body, headers={"Accept": "application/json"}) as response:
            answer = await response.json()
    assert answer["kumaSidecarConfiguration"]["metrics"]["aggregate"] == [
        {"name": "app", "address": "10.0.0.7", "port": 9, "path": "/own"},
        {"name": "side", "address": "127.0.0.1", "port": 2, "path": ""},
    ]


async def test_bootstrap_parses_as_an_envoy_proto_with_the_node_id_and_delta_ads(settings: Settings) -> None:
    answer = await config(settings, cpAddresses=["https://localhost:5678"], features=[DELTA])
    message = proto.from_json("envoy.config.bootstrap.v3.Bootstrap", answer)
    assert (message.node.id, message.node.cluster) == ("default.web-1", "web")
    assert message.dynamic_resources.ads_config.api_type == 3  # DELTA_GRPC


async def test_bootstrap_defaults_to_state_of_the_world_xds_if_the_request_does_not_ask_for_delta(
    settings: Settings,
) -> None:
    assert (await config(settings))["dynamicResources"]["adsConfig"]["apiType"] == "GRPC"


async def test_bootstrap_for_kuma_dp_3_enables_delta_xds_and_other_implied_features(
    settings: Settings,
) -> None:
    """Without them, its Envoy would get the old protocol and names, and no names of the mesh would resolve."""
    announced = [REUSE_PORT]
    for version, delta in (("2.14.3", False), ("3.0.0", True), ("3.1.0-preview.1", True), ("unknown", False)):
        answer = await config(settings, features=announced, version={"kumaDp": {"version": version}})
        found = capabilities_of(answer["node"]["metadata"])
        assert (found.delta, found.unified, found.embedded_dns) == (delta, delta, delta)
        assert (answer["dynamicResources"]["adsConfig"]["apiType"] == "DELTA_GRPC") is delta


async def test_bootstrap_lists_and_trusts_every_control_plane_address_from_the_request(
    settings: Settings,
) -> None:
    urls = ["https://10.0.0.1:5678", "https://localhost:5678", "https://10.0.0.3:15678"]
    answer = await config(settings, cpAddresses=urls)
    assert endpoints(answer) == [("localhost", 5678), ("10.0.0.1", 5678), ("10.0.0.3", 15678)]
    context = answer["staticResources"]["secrets"][0]["validationContext"]
    trusted = {name["matcher"]["exact"] for name in context["matchTypedSubjectAltNames"]}
    assert trusted == {"localhost", "10.0.0.1", "10.0.0.3"}


async def test_xds_endpoint_defaults_to_the_address_of_the_bootstrap_request(settings: Settings) -> None:
    assert endpoints(await config(settings)) == [("localhost", 5678)]


async def test_an_invalid_control_plane_address_returns_422(settings: Settings) -> None:
    status, text = await ask(settings, cpAddresses=["https://:5678"])
    assert status == 422
    assert text.startswith("cpAddresses: 'https://:5678'")


async def test_bootstrap_for_raftmesh_dp_puts_envoy_admin_on_an_owner_only_unix_socket(
    settings: Settings,
) -> None:
    answer = await config(settings, cpAddresses=["https://localhost:5678"])
    pipe = answer["admin"]["address"]["pipe"]
    assert pipe == {"path": "/tmp/web-1/kuma-envoy-admin.sock", "mode": 0o600}
    assert answer["node"]["metadata"]["dataplane.admin.socket"] == pipe["path"]


@pytest.mark.parametrize(("offered", "told"), [(30901, "30901"), (0, None), (70000, None), (None, None)])
async def test_a_valid_offered_admin_port_goes_into_node_metadata_while_admin_stays_on_a_socket(
    settings: Settings, offered: int | None, told: str | None
) -> None:
    answer = await config(settings, cpAddresses=["https://localhost:5678"], adminPort=offered)
    assert "pipe" in answer["admin"]["address"]
    assert answer["node"]["metadata"].get("dataplane.admin.port") == told


@pytest.mark.parametrize(("offered", "port"), [(None, 9901), (30901, 30901)])
async def test_a_socket_path_that_is_too_long_falls_back_to_a_port(
    settings: Settings, offered: int | None, port: int
) -> None:
    """To the free one that the runner offers: only one proxy of a host could have the usual one."""
    long = "/tmp/" + "x" * 100
    answer = await config(settings, cpAddresses=["https://localhost:5678"], workdir=long, adminPort=offered)
    assert answer["admin"]["address"]["socketAddress"] == {"address": "127.0.0.1", "portValue": port}


async def test_admin_port_in_the_dataplane_takes_precedence_in_the_bootstrap(settings: Settings) -> None:
    networking = DATAPLANE["networking"] | {"admin": {"port": 19901}}  # type: ignore[operator]
    resource = json.dumps(DATAPLANE | {"networking": networking})
    answer = await config(settings, cpAddresses=["https://localhost:5678"], dataplaneResource=resource)
    assert answer["admin"]["address"]["socketAddress"]["portValue"] == 19901


async def test_a_stored_dataplane_needs_no_resource_in_the_request(settings: Settings) -> None:
    answer = await config(settings, decode(DATAPLANE), dataplaneResource=None)
    assert answer["node"]["cluster"] == "web"


async def test_an_unknown_dataplane_is_not_found_with_an_empty_body(settings: Settings) -> None:
    assert await ask(settings, dataplaneResource="") == (404, "")


async def test_a_zone_proxy_has_no_mesh_in_its_id(settings: Settings) -> None:
    ingress = {"type": "ZoneIngress", "name": "in-1", "networking": {"address": "10.0.0.9", "port": 10001}}
    answer = await config(
        settings, mesh="", name="in-1", proxyType="ingress", dataplaneResource=json.dumps(ingress)
    )
    assert (answer["node"]["id"], answer["node"]["cluster"]) == (".in-1", "ingress")


async def test_a_request_without_a_token_is_told_how_to_get_one(settings: Settings) -> None:
    assert await ask(settings, dataplaneToken="") == (422, TOKEN_REQUIRED)


async def test_without_authentication_no_token_is_needed(certificate: bytes) -> None:
    open_door = bootstrap_settings(certificate, {"dpServer.authn.dpProxy.type": "none"})
    assert (await ask(open_door, dataplaneToken=""))[0] == 200


async def test_an_invalid_dataplane_returns_422_with_the_invalid_fields(settings: Settings) -> None:
    bad = DATAPLANE | {"networking": {"address": "0.0.0.0", "inbound": [{"port": 0}]}}
    status, text = await ask(settings, dataplaneResource=json.dumps(bad))
    assert status == 422
    assert "networking.inbound[0].port" in text


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"proxyType": "sidecar"}, "proxyType: 'sidecar'"),
        ({"dataplaneResource": "]["}, "dataplaneResource: "),
        ({"dataplaneResource": "a: &x [*x]"}, "alias *x"),
        ({"dataplaneResource": "a: 1\n---\nb: 2"}, "must be an object"),
        ({"dataplaneResource": '{"a": [' + "1," * 400_000 + "1]}"}, "200000"),
        ({"dataplaneResource": "{a: [" + "1," * 450_000 + "1]}"}, "must be JSON"),
        ({"dataplaneResource": "[1]"}, "must be an object"),
        ({"dataplaneResource": '{"type": "Nothing"}'}, "Nothing"),
        ({"dataplaneResource": "", "name": ""}, "name: cannot be empty"),
        ({"features": 7}, r"features"),
        ({"name": "other"}, "name"),
        ({"dataplaneResource": json.dumps(DATAPLANE | {"lables": {}})}, "did you mean labels?"),
    ],
)
async def test_invalid_bootstrap_requests_return_422_with_the_reason(
    settings: Settings, changes: Any, reason: str
) -> None:
    status, text = await ask(settings, **changes)
    assert status == 422
    assert reason in text


async def test_a_body_that_is_too_long_is_refused(settings: Settings) -> None:
    status, text = await ask(settings, dataplaneResource="x" * BODY_BYTES_MAX)
    assert status == 413
    assert str(BODY_BYTES_MAX) in text


class Refusal:
    """Admits nobody."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        self.asked.append(node.id)
        raise StreamRefused("UNAUTHENTICATED", "no")


@pytest.mark.parametrize("named", [{}, {"mesh": "", "name": ""}])
async def test_an_invalid_token_returns_401_before_the_dataplane_is_validated(
    settings: Settings, named: dict[str, str]
) -> None:
    """Anybody may send one, and to examine a large one takes a tenth of a second."""
    admission = Refusal()
    large = json.dumps(DATAPLANE | {"labels": [0] * 300_000})
    async with (
        serving(settings, admission=admission) as client,
        client.post("/bootstrap", json=REQUEST | named | {"dataplaneResource": large}) as response,
    ):
        assert response.status == 401
    assert admission.asked == [f"{DATAPLANE['mesh']}.{DATAPLANE['name']}"]


async def test_a_body_that_is_no_json_is_refused(settings: Settings) -> None:
    async with serving(settings) as client, client.post("/bootstrap", data=b"{") as response:
        assert response.status == 422


async def test_a_host_missing_from_the_server_certificate_returns_400_listing_its_sans(
    settings: Settings,
) -> None:
    status, text = await ask(settings, host="cp.example.com")
    assert status == 400
    assert "'cp.example.com'" in text
    assert "localhost, 127.0.0.1" in text


async def test_xds_host_defaults_to_the_host_that_the_client_connected_to(
    settings: Settings,
) -> None:
    request = {name: value for name, value in REQUEST.items() if name != "host"}
    async with serving(settings) as client:
        for header, host in (("127.0.0.1:5678", "127.0.0.1"), ("localhost", "localhost")):
            async with client.post("/bootstrap", json=request, headers={"Host": header}) as response:
                assert endpoints(yaml.safe_load(await response.text())) == [(host, 5678)]


async def test_a_supplied_ca_certificate_is_trusted_in_the_bootstrap_and_a_non_ca_returns_400(
    settings: Settings, certificate: bytes
) -> None:
    answer = await config(settings, host="cp.example.com", caCert=certificate.decode())
    context = answer["staticResources"]["secrets"][0]["validationContext"]
    assert base64.b64decode(context["trustedCa"]["inlineBytes"]) == certificate
    status, text = await ask(settings, caCert="nonsense")
    assert (status, text.partition(": ")[0]) == (400, "caCert")
    assert await ask(settings, caCert=leaf_certificate()) == (400, NOT_A_CA)


def leaf_certificate() -> str:
    """A certificate that may not sign others."""
    key, name, now_s = new_ec_key(), common_name("leaf"), time.time()
    builder = certificate_builder(name, name, key.public_key(), now_s, now_s + 86_400)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


@pytest.mark.parametrize(
    ("envoy", "interval_s", "counting"),
    [
        ("1.36.4", 5, Counting.NONE),
        ("1.38.2", 5, Counting.PLAIN),
        ("1.40.2", 5, Counting.SCOPED),
        ("1.40.2", 0, Counting.NONE),
    ],
)
async def test_bootstrap_adds_a_traffic_stats_sink_only_if_envoy_and_cluster_versions_support_it(
    certificate: bytes, envoy: str, interval_s: float, counting: Counting
) -> None:
    counted = bootstrap_settings(certificate, stats_interval_s=lambda: interval_s)
    answer = await config(counted, version={"envoy": {"version": envoy}}, features=[TRAFFIC_STATS])
    assert capabilities_of(answer["node"]["metadata"]).counting == counting
    assert ("statsSinks" in answer, "clusterManager" in answer) == (bool(counting), not counting)


@pytest.mark.parametrize(
    ("envoy", "is_enabled", "is_lean"),
    [("1.38.2", True, False), ("1.39.0", True, True), ("1.40.2", False, False)],
)
async def test_bootstrap_filters_and_defers_stats_only_if_envoy_and_cluster_versions_support_it(
    certificate: bytes, envoy: str, is_enabled: bool, is_lean: bool
) -> None:
    lean = bootstrap_settings(certificate, {"bootstrapServer.params.leanStats": is_enabled})
    answer = await config(lean, version={"envoy": {"version": envoy}}, features=[LEAN_STATS])
    assert capabilities_of(answer["node"]["metadata"]).lean_stats == is_lean
    assert ("statsMatcher" in answer["statsConfig"], "deferredStatOptions" in answer) == (is_lean, is_lean)


@pytest.mark.parametrize(("envoy", "has_flag"), [("1.38.2", False), ("1.39.3", True)])
async def test_bootstrap_sets_the_count_pending_requests_runtime_flag_only_for_newer_envoys(
    certificate: bytes, envoy: str, has_flag: bool
) -> None:
    answer = await config(bootstrap_settings(certificate), version={"envoy": {"version": envoy}})
    flags = answer["layeredRuntime"]["layers"][0]["staticLayer"]
    assert any(flag.endswith("count_pending_requests") for flag in flags) == has_flag


@pytest.mark.parametrize(("envoy", "denies_early"), [("1.39.3", False), ("1.40.2", True)])
async def test_bootstrap_enables_the_early_deny_feature_only_for_envoy_versions_that_support_it(
    certificate: bytes, envoy: str, denies_early: bool
) -> None:
    settings = bootstrap_settings(certificate, {"bootstrapServer.params.filterDiscovery": True})
    answer = await config(settings, version={"envoy": {"version": envoy}})
    assert capabilities_of(answer["node"]["metadata"]).denies_early == denies_early


async def test_envoy_offers_tls_1_2_and_1_3_to_the_control_plane(certificate: bytes) -> None:
    answer = await config(bootstrap_settings(certificate))
    (ads,) = (
        cluster for cluster in answer["staticResources"]["clusters"] if cluster["name"] == "ads_cluster"
    )
    versions = ads["transportSocket"]["typedConfig"]["commonTlsContext"]["tlsParams"]
    assert versions == {"tlsMinimumProtocolVersion": "TLSv1_2", "tlsMaximumProtocolVersion": "TLSv1_3"}


async def test_json_and_yaml_bootstrap_formats_have_the_same_content(certificate: bytes) -> None:
    async with serving(bootstrap_settings(certificate)) as client:
        as_yaml = await (await client.post("/bootstrap", json=REQUEST)).text()
        as_json = await (
            await client.post("/bootstrap", json=REQUEST, headers={FORMAT_HEADER: "json"})
        ).text()
    assert json.loads(as_json) == yaml.safe_load(as_yaml)
    # After a rollback, an earlier runner reads the cached bootstrap as YAML.
    assert yaml_loader.load(as_json) == json.loads(as_json)
