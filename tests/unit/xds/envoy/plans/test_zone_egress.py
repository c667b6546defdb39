"""Zone egresses of all meshes: on to other zones by server name, out to external services as a member."""

from pathlib import Path
from typing import Any

import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, policy
from chaos.proxy_nodes import OWN
from mesh.documents.codec import decode
from tests.support.xds.envoy.envoy_check import validate
from tests.support.xds.envoy.worlds import node, rendered, view_of
from tests.support.xds.model.other_zones import ADDRESS, far_service, ingress
from xds.config_source import NodeInfo
from xds.envoy.messages.cluster import UNLIMITED
from xds.envoy.messages.secrets import ca_secret, certificate_secret
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.model.identity.provider import Identity
from xds.types import CLUSTER, ENDPOINT, LISTENER, SECRET, Delta

EGRESS: dict[str, Any] = {
    "type": "ZoneEgress",
    "name": "ze-1",
    "zone": "near",
    "networking": {"address": "10.0.0.9", "port": 10002},
}
NAME = "inbound:10.0.0.9:10002"
EXTERNAL: dict[str, Any] = {
    "type": "MeshExternalService",
    "mesh": "default",
    "name": "httpbin",
    "labels": {"kuma.io/display-name": "httpbin"},
    "spec": {
        "match": {"type": "HostnameGenerator", "port": 80, "protocol": "http"},
        "endpoints": [{"address": "192.0.2.1", "port": 8080}],
    },
    "status": {"vip": {"ip": "242.0.0.1"}},
}
WANTED = {"mtls": MTLS, "routing": {"zoneEgress": True}}
CLIENT = dataplane(
    "web",
    8080,
    networking=TRANSPARENT | {"outbound": [{"port": 10001, "tags": {"kuma.io/service": "api"}}]},
)
FAR = [far_service(), ADDRESS, ingress("zi-1")]


class Provider:
    """Secrets with nothing in them. Implements xds.model.identity.provider.IdentityProvider."""

    def __init__(self) -> None:
        self.asked: list[Identity] = []

    def open(self, identity: Identity, on_change: Any) -> Any:
        self.asked.append(identity)

        class Handle:
            def secrets(self) -> Any:
                own, ca = identity.identity_secret, identity.ca_secret
                return {own: certificate_secret(own, b"", b""), ca: ca_secret(ca, b"")}

            def close(self) -> None:
                return

        return Handle()


def config(
    *documents: dict[str, Any], of: NodeInfo | None = None, settings: dict[str, Any] | None = None
) -> tuple[dict[str, Any], list[Identity]]:
    provider = Provider()
    view = view_of([mesh(**(WANTED if settings is None else settings)), EGRESS, CLIENT, *documents], "near")
    source = DerivedConfigSource(view, zone="near", identities=provider)
    told: list[Delta] = []
    egress = NodeInfo(".ze-1", metadata=OWN.metadata | {"dataplane.proxyType": "egress"})
    stream = source.connect(of or egress, told.extend)
    assert not source.failures
    return rendered(stream.snapshot()), provider.asked


def names(found: dict[str, Any]) -> list[str]:
    chains = found[LISTENER][NAME]["filterChains"]
    return [name for chain in chains for name in chain.get("filterChainMatch", {}).get("serverNames", ())]


def addresses(assignment: dict[str, Any]) -> list[tuple[str, str, int]]:
    """(zone, address, port) of each endpoint."""
    return [
        (part["locality"]["zone"], address["address"], address["portValue"])
        for part in assignment.get("endpoints", ())
        for endpoint in part["lbEndpoints"]
        for address in [endpoint["endpoint"]["address"]["socketAddress"]]
    ]


def test_egress_forwards_remote_services_to_their_zone_ingress() -> None:
    found, _ = config(*FAR)
    assert "api{mesh=default}" in names(found)
    assert len(names(found)) == 3  # The service by its tag, and the resource by its old name and its new one.
    assert addresses(found[ENDPOINT]["default:api"]) == [("far", "203.0.113.2", 30001)]
    [service] = [name for name in found[CLUSTER] if "_msvc_" in name]
    assert addresses(found[ENDPOINT][service]) == [("far", "203.0.113.1", 10001)]
    assert "transportSocket" not in found[CLUSTER]["default:api"]


def test_egress_terminates_mesh_mtls_for_external_service_traffic() -> None:
    found, asked = config(EXTERNAL)
    [chain] = found[LISTENER][NAME]["filterChains"]
    assert "transportSocket" in chain
    assert [(identity.mesh, identity.services) for identity in asked] == [("default", ("zone-egress",))]
    assert set(found[SECRET]) == {asked[0].identity_secret, asked[0].ca_secret}
    [cluster] = [value for name, value in found[CLUSTER].items() if "_extsvc_" in name]
    assert "transportSocket" not in cluster
    [rbac] = [
        part["typedConfig"]["rules"]
        for part in chain["filters"][0]["typedConfig"]["httpFilters"]
        if part["name"] == "envoy.filters.http.rbac"
    ]
    assert rbac["policies"]["MeshTrafficPermission"]["principals"] == [{"any": True}]


def test_an_external_service_of_another_zone_is_reached_through_the_ingress_there() -> None:
    """Not decrypted on the way: the egress of that zone does it."""
    elsewhere = EXTERNAL | {
        "labels": {"kuma.io/display-name": "httpbin", "kuma.io/origin": "global", "kuma.io/zone": "far"}
    }
    found, _ = config(elsewhere, ingress("zi-1"))
    [chain] = [each for each in found[LISTENER][NAME]["filterChains"] if "httpbin" in str(each)]
    assert "transportSocket" not in chain
    cluster = chain["filters"][0]["typedConfig"]["cluster"]
    assert addresses(found[ENDPOINT][cluster]) == [("far", "203.0.113.2", 30001)]


def test_egress_rbac_denies_all_when_the_mesh_forbids_external_service_access_by_default() -> None:
    routing = {"zoneEgress": True, "defaultForbidMeshExternalServiceAccess": True}
    found, _ = config(EXTERNAL, settings={"mtls": MTLS, "routing": routing})
    [chain] = found[LISTENER][NAME]["filterChains"]
    [rbac] = [
        part["typedConfig"]["rules"]
        for part in chain["filters"][0]["typedConfig"]["httpFilters"]
        if part["name"] == "envoy.filters.http.rbac"
    ]
    assert rbac == {}


def test_egress_configuration_does_not_depend_on_the_zone_egress_switch() -> None:
    """Otherwise, when `routing.zoneEgress` is switched on, requests would fail until the egress has followed."""
    documents = (EXTERNAL, *FAR)
    assert config(*documents, settings={"mtls": MTLS}) == config(*documents)


def test_a_mesh_without_mtls_gets_no_egress_filter_chain_or_certificate() -> None:
    found, asked = config(EXTERNAL, *FAR, settings={})
    assert not asked and not names(found)


def test_the_egress_requests_a_separate_identity_certificate_for_each_mesh() -> None:
    other = mesh("other", **WANTED)
    _, asked = config(other)
    assert sorted(identity.mesh for identity in asked) == ["default", "other"]
    assert len({identity.identity_secret for identity in asked}) == 2


def test_clients_send_remote_and_external_traffic_to_the_egress() -> None:
    found, _ = config(*FAR, EXTERNAL, of=node("web"))
    assert addresses(found[ENDPOINT]["api"]) == [("far", "10.0.0.9", 10002)]
    [external] = [name for name in found[CLUSTER] if "_extsvc_" in name]
    assert addresses(found[ENDPOINT][external])[0][1:] == ("10.0.0.9", 10002)
    socket = found[CLUSTER][external]["transportSocket"]["typedConfig"]
    validation = socket["commonTlsContext"]["combinedValidationContext"]["defaultValidationContext"]
    [san] = validation["matchTypedSubjectAltNames"]
    assert san["matcher"] == {"exact": "spiffe://default/zone-egress"}
    egress, _ = config(*FAR, EXTERNAL)
    assert socket["sni"] in names(egress)


def test_the_weight_of_remote_instances_is_divided_among_the_egress_endpoints() -> None:
    second = EGRESS | {"name": "ze-2", "networking": {"address": "10.0.0.10", "port": 10002}}
    near = dataplane("api-1", 80, service="api", address="10.0.0.1")
    found, _ = config(*FAR, second, near, of=node("web"))
    weights = {
        endpoint["endpoint"]["address"]["socketAddress"]["address"]: endpoint["loadBalancingWeight"]
        for part in found[ENDPOINT]["api"]["endpoints"]
        for endpoint in part["lbEndpoints"]
    }
    assert weights == {"10.0.0.1": 2, "10.0.0.9": 3, "10.0.0.10": 3}


def test_clients_dial_the_remote_ingress_when_zone_egress_is_off() -> None:
    found, _ = config(*FAR, EXTERNAL, of=node("web"), settings={"mtls": MTLS})
    assert addresses(found[ENDPOINT]["api"]) == [("far", "203.0.113.2", 30001)]


def test_egress_matches_every_sni_that_clients_send() -> None:
    found, _ = config(*FAR, of=node("web"))
    asked = {
        value["transportSocket"]["typedConfig"]["sni"]
        for value in found[CLUSTER].values()
        if "transportSocket" in value
    }
    egress, _ = config(*FAR)
    assert {name for name in asked if "api" in name} <= set(names(egress))


def breaker(limit: int, **top: Any) -> dict[str, Any]:
    """Limits for the external service."""
    target = {"kind": "MeshExternalService", "name": "httpbin"}
    default = {"connectionLimits": {"maxConnections": limit}}
    return policy("MeshCircuitBreaker", f"p{limit}", to=[{"targetRef": target, "default": default}], **top)


SOME = {"kind": "MeshSubset", "tags": {"team": "a"}}


@pytest.mark.parametrize(
    ("policies", "expected"),
    [
        ([breaker(7)], 7),
        ([breaker(7), breaker(9, targetRef=SOME)], 7),
        ([breaker(9, targetRef=SOME)], UNLIMITED),
    ],
)
def test_mesh_wide_policies_apply_to_external_service_clusters(
    policies: list[dict[str, Any]], expected: int | None
) -> None:
    found, _ = config(EXTERNAL, *policies)
    [cluster] = [value for name, value in found[CLUSTER].items() if "_extsvc_" in name]
    limits = cluster.get("circuitBreakers", {}).get("thresholds", [{}])[0]
    assert limits.get("maxConnections") == expected


@pytest.mark.envoy
def test_envoy_accepts_an_egress_with_remote_and_external_services(tmp_path: Path) -> None:
    validate(config(*FAR, EXTERNAL)[0], tmp_path)


def test_an_external_service_with_a_unix_socket_address_is_omitted_from_the_egress_config() -> None:
    spec = EXTERNAL["spec"] | {"endpoints": [{"address": "unix:///run/planted.sock", "port": 1}]}
    stored: Any = decode(EXTERNAL | {"spec": spec})  # without validation, which refuses it
    resources, _ = config(stored)
    assert "planted.sock" not in str(resources)
