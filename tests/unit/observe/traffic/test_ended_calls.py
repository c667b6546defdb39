"""Which observed calls a change ends."""

from typing import Any

import pytest

from chaos.builders import TRANSPARENT, dataplane, mesh, mesh_service, policy
from mesh.resource import ResourceKey
from observe.traffic.ended_calls import call_document
from raftmesh_base.json_types import Json
from tests.support.observe.traffic.zone import (
    API,
    DB,
    DOCUMENTS,
    Zone,
    allowing,
    identities,
    load,
    routed,
)

PERMISSION = "MeshTrafficPermission"
ALL_DENIED = {"web api denied", "web db denied", "job db denied"}
ONLY_DB = TRANSPARENT["transparentProxying"] | {
    "reachableBackends": {"refs": [{"kind": "MeshService", "name": "db"}]}
}
NOT_V1 = [
    {"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}},
    {"targetRef": {"kind": "MeshSubset", "tags": {"version": "v1"}}, "default": {"action": "Deny"}},
]
CLOSED = policy(
    PERMISSION,
    "next",
    targetRef={"kind": "Dataplane", "name": "next"},
    rules=[{"default": {"deny": identities("web")}}],
)
CASES: dict[str, tuple[list[Any], set[str]]] = {
    "a caller is no longer allowed": ([allowing("web")], {"job db denied"}),
    "a denial wins": ([allowing("web", "job", deny=identities("job"))], {"job db denied"}),
    "a shadow denial allows": ([allowing("web", allowWithShadowDeny=identities("job"))], set()),
    "a tag is denied": ([policy(PERMISSION, "all", from_=NOT_V1)], {"web api denied", "web db denied"}),
    "no permission is left": ([(PERMISSION, "all")], ALL_DENIED),
    "an unused service is closed": ([CLOSED], set()),
    "the service is deleted": ([("MeshService", "api")], {"web api unreachable"}),
    "its last proxy is deleted": ([("Dataplane", "api")], {"web api no-endpoints"}),
    "the caller is deleted, too": ([("Dataplane", "web"), ("MeshService", "api")], set()),
    "reachable backends": (
        [dataplane("web", address="10.0.0.1", networking={"transparentProxying": ONLY_DB})],
        {"web api unreachable"},
    ),
    "a route to another service": ([routed("next")], set()),
    "a route to a closed service": ([routed("next"), CLOSED], {"web api denied"}),
    "a route to a service without proxies": ([routed("empty")], {"web api no-endpoints"}),
}


def busy(*more: Json) -> Zone:
    zone = Zone(*more)
    zone.report(web=[load(API), load(DB)], job=[load(DB)])
    return zone


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_calls_that_a_change_would_break_are_predicted(case: str) -> None:
    written, ended = CASES[case]
    assert busy().ended_by(*written) == ended


@pytest.mark.parametrize(
    ("written", "start"),
    [
        (
            [routed("next"), CLOSED],
            "calls from web to api:80 would be denied by next:80, to which a route sends them (",
        ),
        ([allowing("web")], "calls from job to db:80 would be denied ("),
    ],
)
def test_a_denying_service_is_named_if_it_is_not_the_called_one(written: list[Json], start: str) -> None:
    zone = busy()
    ((edge, values, reason, denier),) = zone.calls_ended_by(*written)
    assert call_document(edge, values, reason, zone.now, "default", denier=denier)["message"].startswith(
        start
    )


def test_already_denied_calls_are_not_predicted_to_break() -> None:
    assert busy(allowing("web")).ended_by(("MeshService", "db")) == {"web db unreachable"}


def test_enabling_mtls_is_predicted_to_break_calls_without_a_traffic_permission() -> None:
    zone = busy(mesh(meshServices={"mode": "Exclusive"}), allowing("web"))
    assert zone.ended_by(DOCUMENTS[0]) == {"job db denied"}


@pytest.mark.parametrize(("allowed", "ended"), [(["web"], {"job db denied"}), (["web", "job", "api"], set())])
def test_the_calls_of_a_job_are_checked_between_its_runs(allowed: list[str], ended: set[str]) -> None:
    zone = busy()
    zone.view, _ = zone.view.with_changes(2, [(ResourceKey("Dataplane", "default", "job"), None)])
    assert zone.ended_by(allowing(*allowed)) == ended


@pytest.mark.parametrize(("mode", "ended"), [("Strict", {"job db denied"}), ("Permissive", set())])
def test_a_strict_service_rejects_the_calls_to_a_floating_address_that_it_has_lost(
    mode: str, ended: set[str]
) -> None:
    direct = {"transparentProxying": TRANSPARENT["transparentProxying"] | {"directAccessServices": ["db"]}}
    floating = mesh_service("db", protocol="tcp") | {"name": "primary"}
    floating["spec"]["floatingAddresses"] = ["10.0.0.50"]
    zone = Zone(
        dataplane("job", address="10.0.0.2", networking=direct),
        dataplane("db", address="10.0.0.5", networking=TRANSPARENT),
        floating,
        policy("MeshTLS", "mode", rules=[{"default": {"mode": mode}}]),
    )
    zone.report(job=[load("direct_access_10.0.0.50:80")])
    assert zone.ended_by(("MeshService", "primary")) == ended
