"""The routes of a canary, judged by the configuration that a caller derives from them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from chaos.builders import dataplane, mesh, mesh_service, policy
from cp.guards.canary import CanaryPlan, plan_canary
from cp.guards.changes import operations_for
from cp.guards.versions import Versions
from cp.http_errors import Problem
from cp.runtime.settings.schema import Config
from cp.write.checks import control_plane_of
from cp.write.operations import PutOp
from cp.write.planner import plan
from cp.write.writer import allow_everything
from kube.resources.conversion import admit
from mesh.documents.codec import to_document
from mesh.records.guards import Content
from mesh.view import View
from tests.support.kubernetes import derived
from tests.support.kubernetes.custom_resources import config_of, custom, service
from tests.support.xds.envoy.worlds import node, rendered, view_of
from xds.envoy.proxies.derived_config import DerivedConfigSource

Json = dict[str, Any]
BACKEND = {"kind": "MeshService", "name": "backend"}
ROOT = {"path": {"type": "PathPrefix", "value": "/"}}
TESTERS = {"headers": [{"name": "x-tester", "type": "Present"}]}
dialects = pytest.mark.parametrize("by_tags", [True, False], ids=["tags", "services"])


def world(
    by_tags: bool, *more: Json, protocol: str = "http", versions: Sequence[str] = ("v1", "v1", "v2")
) -> View:
    def instance(name: str, number: int, **tags: str) -> Json:
        service, tags = name.rpartition("-")[0], {"kuma.io/protocol": protocol} | tags
        return dataplane(name, address=f"10.0.0.{number}", service=service, tags=tags)

    target = {"tags": {"kuma.io/service": "backend"}} if by_tags else {"backendRef": BACKEND | {"port": 80}}
    documents = [
        mesh(meshServices={"mode": "Disabled" if by_tags else "Exclusive"}),
        dataplane("web", networking={"outbound": [{"port": 10001} | target]}),
        instance("other-1", 9),
        *(instance(f"backend-{n}", n, **({"version": v} if v else {})) for n, v in enumerate(versions, 1)),
        *(mesh_service(name, protocol=protocol) for name in (() if by_tags else ("backend", "other"))),
    ]
    operations = [PutOp(each, initial_policies=False) for each in (*documents, *more)]
    return plan(view_of([]), operations, Config(), allowed=allow_everything).view


def route(*rules: tuple[Json, Json], name: str = "mine", **top: Any) -> Json:
    listed = [{"matches": [match], "default": default} for match, default in rules]
    return policy("MeshHTTPRoute", name, **top, to=[{"targetRef": BACKEND, "rules": listed}])


def to(by_tags: bool, **weights: int) -> Json:
    port = {} if by_tags else {"port": 80}
    return {
        "backendRefs": [BACKEND | {"name": name, "weight": weight} | port for name, weight in weights.items()]
    }


def planned(view: View, target: str = "version=v2", shares: Sequence[int] = (10, 100)) -> CanaryPlan:
    control_plane = control_plane_of(Config(), view)
    return plan_canary(
        view, Versions(view, "default", "backend", target, control_plane), shares, control_plane
    )


def written(view: View, *writes: Sequence[Content]) -> View:
    for contents in writes:
        view = plan(view, operations_for(view, contents), Config(), allowed=allow_everything).view
    return view


def shares(view: View) -> list[dict[str, float]]:
    """For each route of the caller in order, the percentage of each group of instances, such as "12" for two."""
    config = rendered(DerivedConfigSource(view).connect(node("web"), lambda _: None).snapshot())
    resources = {name.rpartition(".")[2]: each for name, each in config.items()}

    def divided(action: Json) -> dict[str, float]:
        clusters = action.get("weightedClusters", {}).get("clusters") or [
            {"name": action["cluster"], "weight": 1}
        ]
        total = sum(each["weight"] for each in clusters)
        return {instances(each["name"]): 100 * each["weight"] / total for each in clusters}

    def instances(cluster: str) -> str:
        localities = resources["ClusterLoadAssignment"][cluster]["endpoints"]
        endpoints = (each["endpoint"] for locality in localities for each in locality["lbEndpoints"])
        return "".join(sorted(each["address"]["socketAddress"]["address"][-1] for each in endpoints))

    last = resources["Listener"]["outbound:127.0.0.1:10001"]["filterChains"][0]["filters"][-1]["typedConfig"]
    if "statPrefix" in last and not {"routeConfig", "rds"} & last.keys():
        return [divided(last)]
    routes = last.get("routeConfig") or resources["RouteConfiguration"][last["rds"]["routeConfigName"]]
    return [divided(each["route"]) for each in routes["virtualHosts"][0]["routes"]]


@dialects
@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_traffic_is_shifted_in_steps_and_the_retreat_leaves_none_to_the_new_version(
    by_tags: bool, protocol: str
) -> None:
    view = world(by_tags, protocol=protocol)
    made = planned(view)
    first = written(view, made.services, made.steps[0])
    assert shares(first)[0] == {"12": 90, "3": 10}
    assert shares(written(first, made.steps[1]))[0] == {"3": 100}
    assert shares(written(first, made.retreat))[0] == {"12": 100}


@dialects
def test_another_service_gets_the_traffic_and_the_retreat_leaves_nothing(by_tags: bool) -> None:
    view = world(by_tags)
    made = planned(view, "other")
    first = written(view, made.services, made.steps[0])
    assert shares(first)[0] == {"123": 90, "9": 10}
    assert {each.key for each in written(first, made.retreat)} == {each.key for each in view}


@dialects
def test_a_rule_without_a_path_keeps_its_precedence(by_tags: bool) -> None:
    view = world(by_tags, route((TESTERS, to(by_tags, other=1))))
    made = planned(view)
    first = written(view, made.services, made.steps[0])
    assert shares(first)[:2] == [{"9": 100}, {"12": 90, "3": 10}]
    assert first.get("MeshHTTPRoute", "default", "mine") is view.get("MeshHTTPRoute", "default", "mine")


@dialects
def test_a_route_keeps_its_filters_and_its_other_destinations(by_tags: bool) -> None:
    filters = [{"type": "RequestHeaderModifier", "requestHeaderModifier": {"remove": ["x-debug"]}}]
    api = {"path": {"type": "Exact", "value": "/api"}}
    view = world(by_tags, route((api, {"filters": filters}), (ROOT, to(by_tags, backend=1, other=1))))
    made = planned(view)
    first = written(view, made.services, made.steps[0])
    assert shares(first) == [{"12": 90, "3": 10}, {"12": 45, "3": 5, "9": 50}]
    (only,) = first.list("MeshHTTPRoute", "default")
    assert to_document(only)["spec"]["to"][0]["rules"][0]["default"]["filters"] == filters


def test_pinned_versions_stay_and_the_retreat_restores_a_route_to_the_stable_version() -> None:
    def subset(version: str) -> Json:
        return {
            "backendRefs": [{"kind": "MeshServiceSubset", "name": "backend", "tags": {"version": version}}]
        }

    old = {"headers": [{"name": "x-old", "type": "Present"}]}
    view = world(
        True, route((TESTERS | ROOT, subset("v2")), (old | ROOT, subset("v1")), (ROOT, subset("v1")))
    )
    made = planned(view)
    first = written(view, made.steps[0])
    assert shares(first) == [{"3": 100}, {"12": 100}, {"12": 90, "3": 10}]
    assert shares(written(first, made.retreat)) == shares(view)


@dialects
def test_the_next_canary_starts_from_the_version_that_has_the_traffic(by_tags: bool) -> None:
    view = world(by_tags, versions=("v1", "v2", "v3"))
    made = planned(view)
    assert shares(written(view, made.services, made.steps[0]))[0] == {"1": 45, "2": 10, "3": 45}
    done = written(view, made.services, made.steps[-1])
    assert not planned(done).steps
    made = planned(done, "version=v3")
    first = written(done, made.services, made.steps[0])
    assert shares(first)[0] == {"2": 90, "3": 10}
    assert shares(written(first, made.retreat))[0] == {"2": 100}


def test_a_tcp_route_is_not_disabled_by_an_http_route() -> None:
    to_backend = [{"targetRef": BACKEND, "rules": [{"default": to(True, backend=1, other=1)}]}]
    view = world(True, policy("MeshTCPRoute", "mine", to=to_backend))
    assert shares(written(view, planned(view).steps[0])) == [{"12": 45, "3": 5, "9": 50}]


def test_versions_may_be_labels_of_dataplanes() -> None:
    labelled = [
        dataplane(f"backend-{n}", address=f"10.0.0.{n}", service="backend", tags={"kuma.io/protocol": "http"})
        | {"labels": {"app": "backend", "track": track}}
        for n, track in ((1, "stable"), (2, "next"))
    ]
    view = world(False, *labelled, versions=())
    made = planned(view, "track=next")
    assert shares(written(view, made.services, made.steps[0]))[0] == {"1": 90, "2": 10}


@dialects
@pytest.mark.parametrize(
    ("versions", "target", "reason"),
    [
        (("v1", "v2"), "version=v3", "values: v1, v2"),
        (("", "v2"), "version=v2", 'the Dataplane "backend-1" has no tag'),
        (("v2",), "version=v2", "already"),
        (("v1",), "nobody", 'there is no service "nobody"'),
        (("v1",), "backend", "must differ"),
    ],
)
def test_versions_that_cannot_be_told_apart_are_refused(
    by_tags: bool, versions: Sequence[str], target: str, reason: str
) -> None:
    with pytest.raises(Problem) as refused:
        planned(world(by_tags, versions=versions), target)
    assert reason in refused.value.invalid[0].reason


@pytest.mark.parametrize(("namespace", "is_shifted"), [("shop", False), ("bank", True)])
def test_a_route_in_kubernetes_is_named_and_left_alone(namespace: str, is_shifted: bool) -> None:
    """That of another namespace only applies there."""
    pods = [derived.pod(f"web-{n}", labels={"version": f"v{n}"}) for n in (1, 2)]
    objects, meshes = (
        [derived.namespace(), derived.service(), *pods],
        [mesh(meshServices={"mode": "Exclusive"})],
    )
    target = service("web") if namespace == "shop" else service("web", namespace="shop")
    rules = [{"matches": [ROOT], "default": {}}]
    obj = custom("MeshHTTPRoute", "mine", namespace, to=[{"targetRef": target, "rules": rules}])
    view = derived.zone_of(objects, [*meshes, admit(obj, config_of(), view_of(meshes)).resource]).view
    control_plane = control_plane_of(config_of(), view)
    versions = Versions(view, "default", "web.shop", "version=v2", control_plane)
    made = plan_canary(view, versions, [100], control_plane)
    assert bool(made.steps) == is_shifted
    assert f"can only be changed in Kubernetes, in the namespace {namespace}" in made.warnings[0]
