"""Explanations: the events behind a resource, and no others."""

from chaos.builders import TRANSPARENT, dataplane, mesh, mesh_service, policy
from tests.support.xds.envoy.worlds import view_of
from xds.engine import Engine
from xds.envoy.explain.dependencies import Explanation, explain
from xds.envoy.plans.sidecar import sidecar_plan
from xds.model.inputs.client import Client
from xds.types import CLUSTER, ENDPOINT, LISTENER

TIMEOUT = policy(
    "MeshTimeout",
    "slow",
    to=[{"targetRef": {"kind": "MeshService", "name": "api"}, "default": {"connectionTimeout": "7s"}}],
)
ENGINE = Engine(
    view_of(
        [
            mesh(),
            dataplane("web", 8080, networking=TRANSPARENT),
            dataplane("api-1", 80, service="api"),
            dataplane("db-1", 5432, service="db"),
            mesh_service("api", vip="241.0.0.1"),
            mesh_service("db", 5432, vip="241.0.0.2"),
            TIMEOUT,
        ]
    )
)


def explained(proxy: str, type_url: str, resource: str) -> Explanation | None:
    return explain(ENGINE, sidecar_plan.query("default", proxy, Client()), type_url, resource)


def names(type_url: str, resource: str) -> set[tuple[str, str]]:
    found = explained("web", type_url, resource)
    assert found is not None
    return {(kind, name) for kind, _, name in found.keys}


def test_a_load_assignment_lists_only_its_own_service_and_dataplanes_as_dependencies() -> None:
    found = names(ENDPOINT, "default_api___msvc_80")
    assert {("MeshService", "api"), ("Dataplane", "api-1")} <= found
    assert ("Dataplane", "db-1") not in found


def test_a_cluster_explanation_lists_its_meshservice_and_its_derivation_chain() -> None:
    explanation = explained("web", CLUSTER, "default_api___msvc_80")
    assert explanation is not None
    assert ("MeshService", "default", "api") in explanation.keys
    assert ("MeshTimeout", "default", "slow") in explanation.keys
    assert ("MeshService", "default", "db") not in explanation.keys
    assert explanation.derivations[0] == "sidecar.sidecar_plan"
    assert explanation.derivations[-1] == "outbound.backend_cluster"


def test_an_inbound_listener_lists_its_dataplane_as_a_dependency() -> None:
    assert ("Dataplane", "web") in names(LISTENER, "inbound:192.168.0.1:8080")


def test_an_unknown_resource_or_proxy_has_no_explanation() -> None:
    assert explained("web", CLUSTER, "nothing") is None
    assert explained("nobody", CLUSTER, "default_api___msvc_80") is None
