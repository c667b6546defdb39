"""The computed status of policies, routes and gateways, and its agreement with the configuration of proxies."""

import random
from dataclasses import replace
from typing import Any

import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, mesh_service, policy
from cp.runtime.settings.schema import Config
from cp.write.impact import Derivation
from mesh.admission.defaults import default_policies
from mesh.analysis.analyzers.matching import reach_of
from mesh.analysis.registry import Needs
from mesh.analysis.runner import Budget, analyze_resource
from mesh.analysis.status.references import References
from mesh.analysis.status.statuses import KINDS, Statuses
from mesh.documents.codec import to_document
from mesh.view import View
from mesh.work import Meter, run_metered
from raftmesh_api.problems import PolicyStatus
from raftmesh_base.json_types import Json
from tests.support.mesh.analysis.running import (
    context_of,
    matching_problems,
)
from tests.support.mesh.gateways import mesh_gateway
from tests.support.xds.envoy.worlds import resource

HTTP = {"kuma.io/protocol": "http"}
ALL: Json = {"kind": "Mesh"}
WEB: Json = {"kind": "Dataplane", "labels": {"app": "web"}}
BY_TAG = {"port": 1001, "tags": {"kuma.io/service": "backend"}}
BY_REF = {"port": 1002, "backendRef": {"kind": "MeshService", "name": "backend", "port": 80}}
OF_GLOBAL = {"labels": {"kuma.io/origin": "global"}}


def service(name: str, **more: Any) -> Json:
    return {"kind": "MeshService", "name": name, **more}


def world(*more: Json, mode: str = "Exclusive", outbound: Json = BY_REF) -> View:
    documents = [
        mesh(mtls=MTLS, meshServices={"mode": mode}),
        *(
            dataplane(f"web-{n}", service="web", networking={"outbound": [outbound]})
            | {"labels": {"app": "web"}}
            for n in (1, 2)
        ),
        dataplane("backend", address="10.0.0.3", tags=HTTP | {"version": "v2"}),
        *([] if mode == "Disabled" else [mesh_service("backend", vip="241.0.0.1")]),
        *more,
    ]
    defaults = map(to_document, default_policies(resource(documents[0])))
    return View.of(map(resource, (*documents, *defaults)), 1)


def timeout(name: str, to: Json = ALL, top: Json = ALL, **config: Any) -> Json:
    entry = {"targetRef": to, "default": config or {"http": {"requestTimeout": "2s"}}}
    return policy("MeshTimeout", name, targetRef=top, to=[entry])


def route(*backends: Json, name: str = "split") -> Json:
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": list(backends)},
    }
    return policy("MeshHTTPRoute", name, to=[{"targetRef": service("backend"), "rules": [rule]}])


def subset(version: str) -> Json:
    return {"kind": "MeshServiceSubset", "name": "backend", "tags": {"version": version}}


def by_tag(client: str, action: str = "Allow", name: str = "clients") -> Json:
    target = {"kind": "MeshSubset", "tags": {"kuma.io/service": client}} if client else ALL
    return policy("MeshTrafficPermission", name, from_=[{"targetRef": target, "default": {"action": action}}])


def by_id(*ids: str, field: str = "allow", name: str = "ids") -> Json:
    matches = [{"spiffeID": {"type": "Exact", "value": each}} for each in ids]
    return policy("MeshTrafficPermission", name, rules=[{"default": {field: matches}}])


def gateway(name: str, selected: str = "edge") -> Json:
    listeners = [{"port": 8080, "protocol": "HTTP"}]
    selectors = [{"match": {"kuma.io/service": selected}}]
    return {
        "type": "MeshGateway",
        "mesh": "default",
        "name": name,
        "selectors": selectors,
        "conf": {"listeners": listeners},
    }


EDGE = {
    "type": "Dataplane",
    "mesh": "default",
    "name": "edge-1",
    "networking": {
        "address": "10.0.0.9",
        "gateway": {"type": "BUILTIN", "tags": {"kuma.io/service": "edge"}},
    },
}


def status_of(view: View, document: Json, zone: str = "default") -> PolicyStatus:
    stored = view.get(document["type"], "default", document["name"])
    assert stored is not None
    return Statuses(context_of(view, zone)).status(stored)


def warnings_in(view: View, zone: str = "default") -> str:
    return "\n".join(f"{each.name} {each.message}; {each.remedy}" for each in matching_problems(view, zone))


@pytest.mark.parametrize(
    ("documents", "state", "words"),
    [
        ([timeout("t", service("backnd"))], "Unresolved", "did you mean backend?"),
        ([timeout("t", service("backend", sectionName="admin"))], "Unresolved", "its ports are 80"),
        (
            [timeout("t", top={"kind": "Dataplane", "labels": {"app": "wbe"}})],
            "NoProxies",
            "did you mean app=web?",
        ),
        (
            [timeout("t", top={"kind": "MeshGateway", "name": "egde"}), gateway("edge"), EDGE],
            "NoProxies",
            "mean edge?",
        ),
        ([timeout("t")], "Overridden", 'overridden by MeshTimeout "mesh-timeout-all-default"'),
        (
            [timeout("t", http={"requestTimeout": "2s", "maxStreamDuration": "9s"})],
            "Active",
            "default.http.requestTimeout",
        ),
        (
            [route(subset("v1"), subset("v2"))],
            "Unresolved",
            "version=v1 of service 'backend', which has no instances",
        ),
        ([route(service("backend", port=8080))], "Unresolved", "port 8080 of MeshService 'backend'"),
        (
            [route(service("next", port=80)), mesh_service("next")],
            "Unresolved",
            "'next', which has no instances",
        ),
        ([route(subset("v2")), route(service("backend", port=80), name="first")], "Overridden", '"first"'),
        ([by_tag("wbe")], "Unresolved", "did you mean web?"),
        ([by_tag("wbe", "Deny")], "Unresolved", "did you mean web?"),
        ([by_id("spiffe://default/wbe")], "Unresolved", "did you mean spiffe://default/web?"),
        ([by_id("spiffe://defualt/web")], "Unresolved", "did you mean spiffe://default/web?"),
        ([by_tag("web", "Deny"), by_tag("", name="all")], "Overridden", '"all"'),
        ([by_tag("web"), by_id("spiffe://default/backend")], "Overridden", "`from` allows nobody"),
        (
            [by_id("spiffe://default/web"), by_id("spiffe://default/web", field="deny", name="no")],
            "Overridden",
            "a denial",
        ),
        ([gateway("edge", "egde"), EDGE], "NoProxies", "did you mean edge?"),
        ([gateway("second"), gateway("first"), EDGE], "Overridden", 'MeshGateway "first"'),
    ],
)
def test_a_misconfigured_policy_gets_the_expected_status_and_one_warning(
    documents: list[Json], state: str, words: str
) -> None:
    view = world(*documents)
    assert status_of(view, documents[0]).state == state
    (warning,) = warnings_in(view).splitlines()
    assert warning.startswith(documents[0]["name"]) and words in warning


@pytest.mark.parametrize("mode", ["Disabled", "Exclusive"])
def test_mesh_default_overrides_a_per_service_timeout_only_for_tag_based_outbounds(mode: str) -> None:
    own = timeout("web-to-backend", service("backend"), connectionTimeout="2s")
    status = status_of(world(own, mode=mode, outbound=BY_TAG), own)
    assert (status.state, status.selected, status.affected) == ("Overridden", 3, 0)
    assert status.findings[0].overridden_by == ("mesh-timeout-all-default",)
    assert status_of(world(own), own) == PolicyStatus(
        "MeshTimeout", "default", own["name"], "Active", 3, 2, []
    )


@pytest.mark.parametrize(
    "documents",
    [
        [],
        [
            timeout(
                "a",
                connectionTimeout="1s",
                idleTimeout="1s",
                http={"requestTimeout": "1s", "streamIdleTimeout": "1s"},
            )
        ],
        [timeout("a"), timeout("narrower", top=WEB, http={"requestTimeout": "9s"})],
        [timeout("same", connectionTimeout="5s")],
        [
            timeout("t", service("elsewhere")) | OF_GLOBAL,
            timeout("u", top=WEB | {"labels": {"app": "far"}}) | OF_GLOBAL,
        ],
        [route(subset("v2"), subset("v3") | {"weight": 0})],
        [route(service("new", port=80)), dataplane("new")],
        [by_tag("web"), by_tag("intruder", "Deny", "other")],
        [by_id("spiffe://default/web", "spiffe://default.east.mesh.local/workload/web")],
        [by_id("spiffe://default/far"), mesh_service("far") | {"labels": {"kuma.io/zone": "west"}}],
        [gateway("edge"), EDGE, by_tag("edge")],
    ],
)
def test_intended_configurations_get_no_warning(documents: list[Json]) -> None:
    assert warnings_in(world(*documents)) == ""


def test_a_mesh_without_proxies_has_no_warning() -> None:
    own = resource(mesh())
    view = View.of(
        [own, *default_policies(own), *map(resource, (timeout("t", service("x"), WEB), gateway("g")))]
    )
    assert warnings_in(view) == warnings_in(view, zone="") == ""


def test_a_zone_warns_about_a_global_route_whose_backend_has_no_instances() -> None:
    assert "no instances" in warnings_in(world(route(subset("v1")) | OF_GLOBAL, outbound=BY_TAG))


def test_policy_status_is_unknown_when_its_computation_budget_is_exceeded() -> None:
    view = world(timeout("t"))
    assert {
        Statuses(context_of(view, "default"), 5).status(each).state for each in view.list("MeshRetry")
    } == {"Unknown"}


def random_policy(chance: random.Random, name: str) -> Json:
    top = chance.choice([ALL, ALL, WEB, {"kind": "MeshSubset", "tags": {"kuma.io/service": "job"}}])
    fields = chance.sample(["connectionTimeout", "idleTimeout"], chance.randint(1, 2))
    # Below half a second, which is the longest that an HTTP/1.1 inbound keeps an unused connection.
    config = {field: f"{chance.randint(1000, 499_999)}us" for field in fields}
    if chance.random() < 0.3:
        return policy("MeshTimeout", name, targetRef=top, rules=[{"default": config}])
    to = chance.choice([ALL, service("backend"), service("backend", sectionName="80"), service("other")])
    return timeout(name, to, top, **config)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_affected_proxy_count_covers_the_proxies_whose_config_changes_without_the_policy(seed: int) -> None:
    chance = random.Random(seed)
    policies = [random_policy(chance, name) for name in ("a", "b", "x", "y")]
    mode, outbound = chance.choice([("Disabled", BY_TAG), ("Exclusive", BY_TAG), ("Exclusive", BY_REF)])
    job = dataplane("job", networking=TRANSPARENT if mode == "Exclusive" else {"outbound": [BY_TAG]})
    view = world(job, *policies, mode=mode, outbound=outbound)
    derivation, statuses = Derivation(view, Config()), Statuses(context_of(view, "default"))
    for stored in (each for kind in KINDS for each in view.list(kind) if len(each.name) == 1):
        changed, status = (
            derivation.impact([(stored.key, None)], ["default"]).proxies,
            statuses.status(stored),
        )
        # A policy for all destinations counts as effective even if each that is called has a policy of its own.
        is_broad = any(each.target_ref.kind == "Mesh" for each in stored.spec.to or ())
        assert status.affected >= len(changed) if is_broad else status.affected == len(changed), status


@pytest.mark.parametrize(("mode", "outbound"), [("Exclusive", BY_REF), ("Disabled", BY_TAG)])
def test_an_http_route_overrides_the_tcp_route_of_its_destination(mode: str, outbound: Json) -> None:
    rules = [{"default": {"backendRefs": [subset("v2")]}}]
    own = policy("MeshTCPRoute", "bytes", to=[{"targetRef": service("backend"), "rules": rules}])
    assert status_of(world(own, mode=mode, outbound=outbound), own).state == "Active"
    status = status_of(world(own, route(subset("v2")), mode=mode, outbound=outbound), own)
    assert (status.state, status.findings[0].overridden_by) == ("Overridden", ("MeshHTTPRoute/split",))
    assert status.findings[0].message.endswith('by MeshHTTPRoute "split"')


def test_a_zero_request_timeout_warns_if_the_default_policy_takes_precedence_over_it() -> None:
    lifted = {"requestTimeout": "0s"}
    assert "timeouts has no effect" in warnings_in(world(timeout("timeouts", http=lifted)))
    assert not warnings_in(world(timeout("a-timeouts", http=lifted)))


@pytest.mark.parametrize(
    ("own_labels", "other_labels", "reason"),
    [
        ({}, {}, "whose name sorts first"),
        (
            {},
            {"kuma.io/policy-role": "workload-owner"},
            "role workload-owner takes precedence over the role system",
        ),
        ({"kuma.io/origin": "global"}, {}, "a zone's policy takes precedence over Global's"),
    ],
)
def test_status_of_an_overridden_policy_names_the_deciding_precedence_criterion(
    own_labels: Json, other_labels: Json, reason: str
) -> None:
    changes = []
    for name, mode, labels in (("b", "Strict", own_labels), ("a", "Permissive", other_labels)):
        stored = resource(policy("MeshTLS", name, rules=[{"default": {"mode": mode}}]))
        changes.append((stored.key, replace(stored, labels={**stored.labels, **labels})))
    view, _ = world().with_changes(2, changes)
    status = status_of(view, {"type": "MeshTLS", "name": "b"})
    assert status.state == "Overridden" and reason in status.findings[0].remedy


@pytest.mark.parametrize(
    ("zone", "origin", "is_listed"), [("east", "zone", True), ("", "global", True), ("", "zone", False)]
)
def test_global_does_not_report_a_missing_secret_for_a_zone_owned_gateway(
    zone: str, origin: str, is_listed: bool
) -> None:
    tls = {"mode": "TERMINATE", "certificates": [{"secret": "shop"}]}
    gateway = resource(mesh_gateway("default", "edge", [{"port": 443, "protocol": "HTTPS", "tls": tls}]))
    gateway = replace(gateway, labels={**gateway.labels, "kuma.io/origin": origin})
    view, _ = world().with_changes(2, [(gateway.key, gateway)])
    codes = [problem.code for problem in matching_problems(view, zone) if problem.name == "edge"]
    assert ("unresolved-reference" in codes) == is_listed


def test_policy_status_is_no_proxies_in_an_empty_mesh_even_when_counting_is_skipped() -> None:
    stored = resource(timeout("all"))
    context = replace(context_of(View.of([resource(mesh()), stored], 1)), counts_proxies=False)
    assert Statuses(context).status(stored).state == "NoProxies"


@pytest.mark.parametrize(
    ("zones", "advice"), [([], "there is no zone north"), (["north"], "proxies have IDs")]
)
def test_the_same_service_of_another_zone_is_never_suggested_as_a_caller(
    zones: list[str], advice: str
) -> None:
    service = mesh_service("web")
    service["spec"]["identities"] = [
        {"type": "SpiffeID", "value": "spiffe://default.south.mesh.local/service/web"}
    ]
    permission = by_id("spiffe://default.north.mesh.local/service/web")
    view = world(service, permission, *({"type": "Zone", "name": zone} for zone in zones))
    (missing,) = References(view, "default", "").missing(view.list("MeshTrafficPermission")[0])
    assert not missing.similar
    assert advice in missing.hint


def test_a_reference_to_a_missing_collector_is_reported() -> None:
    reference = {"kind": "MeshOpenTelemetryBackend", "labels": {"app": "colector"}}
    backends = [{"type": "OpenTelemetry", "openTelemetry": {"backendRef": reference}}]
    trace = policy("MeshTrace", "spans", default={"backends": backends})
    collector = policy("MeshOpenTelemetryBackend", "otel", endpoint={"address": "10.0.0.9"})
    assert "did you mean app=collector?" in warnings_in(
        world(trace, collector | {"labels": {"app": "collector"}})
    )
    assert "OpenTelemetry" not in warnings_in(world(trace, collector | {"labels": reference["labels"]}))


def test_a_backend_outside_the_namespace_of_a_route_is_not_said_to_be_missing() -> None:
    backend = {"kind": "MeshService", "labels": {"kuma.io/display-name": "backend"}, "port": 80}
    written = resource(route(backend))
    in_shop = {"k8s.kuma.io/namespace": "shop", "kuma.io/policy-role": "producer"}
    view = world(mesh_service("backend") | {"labels": {"kuma.io/display-name": "backend"}})
    missing = References(view, "default", "").missing(replace(written, labels={**written.labels, **in_shop}))
    (of_backend,) = (found for found in missing if "backendRefs" in found.path)
    assert "move the route to the system namespace" in of_backend.hint


def test_an_overridden_inbound_circuit_breaker_has_a_status_in_a_zone_with_an_egress() -> None:
    egress = {"type": "ZoneEgress", "name": "egress", "networking": {"address": "10.0.0.9", "port": 10002}}
    first, second = (
        policy("MeshCircuitBreaker", name, rules=[{"default": {"connectionLimits": {"maxRequests": limit}}}])
        for name, limit in (("a", 1), ("b", 2))
    )
    assert status_of(world(egress, first, second), second).state == "Overridden"


def competing_policy(number: int) -> Json:
    """Return one of several sorts of policies that select all proxies."""
    name = f"p{number}"
    config = {"connectionTimeout": f"{number + 1}s"}
    return [
        timeout(name, ALL, ALL, **config),
        timeout(name, service("backend"), ALL, http={"requestTimeout": "1s"}),
        policy("MeshTimeout", name, rules=[{"default": config}]),
        by_id(f"spiffe://default/{name}", name=name),
        by_id(f"spiffe://default/{name}", field="deny", name=name),
    ][number % 5]


@pytest.mark.slow
@pytest.mark.parametrize("counts_proxies", [True, False])
def test_the_work_for_all_statuses_grows_with_the_number_of_policies(counts_proxies: bool) -> None:
    def work_for(policies: int) -> int:
        view = world(*map(competing_policy, range(policies)))
        context = replace(context_of(view), counts_proxies=counts_proxies)
        meter = Meter("matching", 1 << 40)
        for stored in (stored for kind in KINDS for stored in view.list(kind)):
            run_metered(meter, analyze_resource, stored, context, Needs.PROXIES)
        return meter.spent

    assert work_for(400) <= 10 * work_for(40)


def test_a_policy_that_exceeds_its_budget_hides_no_proxy_from_the_next_one() -> None:
    callers = [dataplane(f"job-{number}", networking={"outbound": [BY_REF]}) for number in range(3)]
    view = world(*callers, timeout("a"), timeout("b"))
    first, second = (view.get("MeshTimeout", "default", name) for name in "ab")
    expected = reach_of(second, context_of(view))
    for work_max in range(1, 100, 3):
        context = context_of(view)
        Budget(work_max).run(reach_of, first, context)
        assert reach_of(second, context) == expected
