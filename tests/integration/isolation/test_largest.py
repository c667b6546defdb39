"""Valid resources of every kind, up to the documented limits, never block the event loop beyond a counted budget.

The long tests try each kind in all its shapes, which takes ten minutes.
"""

import threading
from collections.abc import Iterator
from functools import cache
from typing import Any

import pytest

from chaos.builders import dataplane, mesh_service, policy
from chaos.stored_resources import unvalidated
from cp.http_errors import Problem
from cp.limits import DOCUMENT_NODES_MAX, INLINE_WORK_MAX
from cp.net.request_body import check_document
from cp.runtime.costly_requests import within_budget
from cp.write.operations import PutOp
from cp.write.planner import plan
from cp.write.writer import allow_everything
from mesh.documents.codec import to_document
from mesh.features import version_record
from mesh.limits import WORK_MAX
from mesh.view import View
from mesh.work import spend
from observe.diagnosis.analyzers.replica import _oversized
from raftmesh_base.json_types import Json
from tests.support.effects.observed import CONFIG, ZONE
from tests.support.effects.resources import EDGE_ROUTE, GATEWAY, HOSTS, NODES, WORLD
from tests.support.isolation.largest import (
    KINDS_WRITTEN,
    declared_collections,
    field_of,
    largest,
    shapes,
)
from tests.support.isolation.steps import Loop, serve, written
from tests.support.xds.envoy.worlds import view_of

# Calls in one step. A unit of the product's own count stands for a few.
CALLS_MAX = 4 * WORK_MAX
# A transparent sidecar, one with outbounds, a gateway, and a zone proxy.
PROXIES = (NODES[0], *NODES[2:5])
MESH: Json = {"kind": "Mesh"}


@cache
def world() -> View:
    services = mesh_service("db", 5432, "tcp"), mesh_service("rpc", 9000, "grpc")
    return view_of([*WORLD, *services, to_document(version_record())], ZONE)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS_WRITTEN)
def test_the_largest_resource_is_served_within_the_budget(kind: str) -> None:
    for shape in shapes(kind):
        loop = Loop()
        breakers = serve(loop, written(loop, world(), largest(shape)), PROXIES)
        assert max(loop.calls.values()) <= CALLS_MAX, (shape.name, loop.calls)
        assert not breakers.halted, f"{shape.name}: what is accepted alone must not have to be quarantined"


# The structs of references are shared, and those of `from` are those of `to` or `rules`. Roles derive nothing.
SAME_AS_ANOTHER = (
    "argetRef.",
    "ackendRefs.",
    "ackendRef.",
    "spec.from",
    "spec.rules.default.backends.",
    "rules.when",
    "spec.to.default.allow.",
    "spec.to.default.providers",
    "spec.to.default.http.onRateLimit.",
    "spec.to.default.http.ratelimitOnRequest",
)


@pytest.mark.parametrize("kind", KINDS_WRITTEN)
def test_maximum_size_samples_cover_every_list_and_map_field(kind: str) -> None:
    grown = {field_of(path) for shape in shapes(kind) for path in shape.paths}
    left = {
        field for field in declared_collections(kind) - grown if not any(map(field.count, SAME_AS_ANOTHER))
    }
    # A command stays on its host.
    assert left <= {"rules.names", "networking.checks.exec.command"}, "add a sample with these fields"


# --- products of several resources, which no write can refuse ------------------------------------


def route_rules(count: int) -> list[Json]:
    backends = [{"kind": "MeshService", "name": "api", "port": 80}]
    matches = ([{"path": {"type": "PathPrefix", "value": f"/{n}"}}] for n in range(count))
    return [{"matches": each, "default": {"backendRefs": backends}} for each in matches]


def gateway_with_routes() -> Iterator[Json]:
    listeners = [{"port": 80, "protocol": "HTTP", "hostname": f"h{n}.test"} for n in range(1_000)]
    yield GATEWAY | {"conf": {"listeners": listeners}}
    yield EDGE_ROUTE | {
        "spec": EDGE_ROUTE["spec"] | {"to": [{"targetRef": MESH, "rules": route_rules(2_000)}]}
    }


def general_and_specific_entries() -> Iterator[Json]:
    yield from (mesh_service(f"s{n}") for n in range(500))
    for name, targets in (
        ("a", [MESH] * 2_000),
        ("b", [{"kind": "MeshService", "name": f"s{n}"} for n in range(500)]),
    ):
        yield policy(
            "MeshTimeout",
            name,
            to=[{"targetRef": each, "default": {"idleTimeout": "1s"}} for each in targets],
        )


def inbounds_and_targeted_policies() -> Iterator[Json]:
    inbounds = [{"port": 1000 + n, "tags": {"kuma.io/service": "web"}} for n in range(1_000)]
    yield dataplane("web", networking={"inbound": inbounds})
    target = {"kind": "MeshSubset", "tags": {"kuma.io/service": "web"}}
    entries = [{"targetRef": MESH, "default": {"action": "Allow"}}]
    yield from (policy("MeshTrafficPermission", f"p{n}", targetRef=target, from_=entries) for n in range(300))


def services_and_templates() -> Iterator[Json]:
    yield from (mesh_service(f"s{n}") | {"labels": {"app": "api"}} for n in range(20))
    for n in range(100):
        yield HOSTS | {"name": f"g{n}", "spec": HOSTS["spec"] | {"template": '{{ "" }}' * 500 + f"g{n}.test"}}


def routes_and_patches() -> Iterator[Json]:
    to = [{"targetRef": {"kind": "MeshService", "name": "api"}, "rules": route_rules(2_000)}]
    yield policy("MeshHTTPRoute", "r", to=to)
    change = {
        "virtualHost": {"operation": "Patch", "jsonPatches": [{"op": "add", "path": "/name", "value": "x"}]}
    }
    change["virtualHost"]["match"] = {"origin": "outbound"}
    yield from (
        policy("MeshProxyPatch", f"p{n}", default={"appendModifications": [change] * 500}) for n in range(4)
    )


PRODUCTS = [
    gateway_with_routes,
    general_and_specific_entries,
    inbounds_and_targeted_policies,
    services_and_templates,
    routes_and_patches,
]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("documents", PRODUCTS)
def test_a_product_of_resources_is_sliced_or_ends_at_the_budget(documents: Any) -> None:
    added = view_of(documents(), ZONE)
    loop = Loop()
    serve(loop, world().with_changes(2, [(each.key, each) for each in added])[0], PROXIES)
    assert max(loop.calls.values()) <= CALLS_MAX, loop.calls


# --- beyond the limits ---------------------------------------------------------------------------


def refusal(document: Json, view: View | None = None) -> str:
    try:
        plan(view or world(), [PutOp(document)], CONFIG, allowed=allow_everything)
    except Problem as problem:
        return "; ".join(f"{each.field}: {each.reason}" for each in problem.invalid)
    return ""


def passthrough(count: int) -> Json:
    matches = [
        {"type": "Domain", "value": f"h{n}.test", "port": 443, "protocol": "tls"} for n in range(count)
    ]
    return policy("MeshPassthrough", "p", default={"appendMatch": matches})


def test_an_oversized_resource_is_rejected_with_field_and_remedy() -> None:
    assert refusal(passthrough(1_001)) == (
        "spec.default.appendMatch: has 1001 items; at most 1000 are allowed; split it into several resources"
    )
    to = {"targetRef": MESH, "hostnames": [f"h{n}.test" for n in range(100)], "rules": route_rules(51)}
    route = EDGE_ROUTE | {"spec": EDGE_ROUTE["spec"] | {"to": [to]}}
    assert refusal(route).startswith("spec.to: has 5100 combinations of a host name, a match and a backend")


def test_a_fault_injection_with_too_many_header_conditions_is_rejected() -> None:
    def faults(count: int) -> Json:
        default = {"http": [{"abort": {"httpStatus": 503, "percentage": 5}}]}
        matches = (
            [{"headers": [{"name": "x-user", "type": "Exact", "value": f"u{n}"}]}] for n in range(count)
        )
        return policy(
            "MeshFaultInjection", "p", rules=[{"matches": each, "default": default} for each in matches]
        )

    assert (
        refusal(faults(257)) == "spec.rules: has 257 header conditions; at most 256 are allowed; remove some"
    )
    loop = Loop()
    assert not serve(loop, written(loop, world(), faults(256)), PROXIES).halted


def test_a_stored_oversized_resource_cannot_grow_and_doctor_reports_it() -> None:
    stored = unvalidated(passthrough(1_002), ZONE)
    view = world().with_changes(2, [(stored.key, stored)])[0]
    assert (refusal(passthrough(1_002), view), refusal(passthrough(1_001), view)) == ("", "")
    assert "has 1003 items" in refusal(passthrough(1_003), view)
    assert [check.message.partition(" in ")[0] for check in _oversized(view)] == ["MeshPassthrough p"]


def test_the_limit_on_parsed_values_applies_to_all_documents_of_a_request_together() -> None:
    with pytest.raises(Problem, match="exceeds the limit"):
        check_document([0] * 10, check_document([0] * (DOCUMENT_NODES_MAX - 10)))


async def test_an_expensive_request_runs_in_a_thread_and_gets_422_when_over_budget() -> None:
    def work(units: int) -> int:
        spend(units)
        return threading.get_ident()

    assert await within_budget("it", "", work, INLINE_WORK_MAX) == threading.get_ident()
    assert await within_budget("it", "", work, INLINE_WORK_MAX + 1) != threading.get_ident()
    with pytest.raises(Problem, match=r"422 .* it needs more than its budget .*; do less"):
        await within_budget("it", "do less", work, WORK_MAX + 1)
