"""Why not: each reason for which a policy has no part in a value."""

from typing import Any

import pytest

from chaos.builders import TRANSPARENT, dataplane, policy
from mesh.policy.matching.proxy import item_of, proxy_of
from tests.support.xds.envoy.explained import API, TO_API, TO_MESH, causes, explained, reasons, timeout, world
from tests.support.xds.envoy.worlds import resource
from xds.envoy.explain.unused_policies import NOT_SET, verdicts
from xds.types import CLUSTER, LISTENER, ROUTE


def test_rules_for_other_or_missing_destinations_are_explained() -> None:
    gone = {"kind": "MeshService", "name": "gone"}
    db = {"kind": "MeshService", "name": "db"}
    view = world(timeout("slow", (TO_API, "7s"), (db, "8s"), (gone, "9s")))
    found = reasons(explained(view, CLUSTER, API, "connectTimeout"))
    assert found["slow to[1]"] == "targets MeshService 'db', another destination"
    assert found["slow to[2]"] == "targets MeshService 'gone', which does not exist"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("made", "reason"),
    [
        (timeout("p", (TO_MESH, "1s"), targetRef={"kind": "Dataplane", "labels": {"a": "b"}}), "labels a=b"),
        (timeout("p", (TO_MESH, "1s"), targetRef={"kind": "Dataplane", "name": "db-1"}), "selects the proxy"),
        (
            policy(
                "MeshTimeout",
                "p",
                targetRef={"kind": "Dataplane", "sectionName": "x"},
                rules=[{"default": {"connectionTimeout": "1s"}}],
            ),
            "selects the inbound 'x', which the proxy lacks",
        ),
        (
            timeout("p", (TO_MESH, "1s"), targetRef={"kind": "Mesh", "proxyTypes": ["Gateway"]}),
            "is for proxies of type Gateway",
        ),
        (
            timeout("p", (TO_MESH, "1s"), targetRef={"kind": "MeshSubset", "tags": {"v": "2"}}),
            "selects proxies with tags v=2",
        ),
        (timeout("p", (TO_MESH, "1s")) | {"labels": {"kuma.io/effect": "shadow"}}, "is a shadow policy"),
        (
            timeout("p", (TO_MESH, "1s"), targetRef={"kind": "Dataplane", "name": "web"})
            | {"mesh": "elsewhere"},
            "is in mesh 'elsewhere', the proxy is in 'default'",
        ),
        (
            policy("MeshTimeout", "p", rules=[{"default": {"connectionTimeout": "1s"}}]),
            "applies to incoming traffic",
        ),
        (
            policy(
                "MeshRetry", "p", to=[{"targetRef": TO_MESH, "default": {"tcp": {"maxConnectAttempt": 3}}}]
            ),
            NOT_SET,
        ),
    ],
)
def test_an_unselected_policy_is_listed_with_the_reason(made: Any, reason: str) -> None:
    found = explained(world(made), CLUSTER, API, "connectTimeout")
    assert "p" not in causes(found)
    [told] = [each.reason for each in found.not_selected if each.policy.name == "p"]
    assert reason in told


def test_a_policy_from_another_zone_is_reported_as_unselected_with_both_zone_names() -> None:
    made = timeout("p", (TO_MESH, "1s")) | {"labels": {"kuma.io/origin": "zone", "kuma.io/zone": "west"}}
    view = world(made)
    web = view.get("Dataplane", "default", "web")
    assert web is not None
    labels = {**web.labels, "kuma.io/origin": "zone", "kuma.io/zone": "east"}
    moved = resource(dataplane("web", 8080, networking=TRANSPARENT) | {"labels": labels}, "east")
    view, _ = view.with_changes(2, [(web.key, moved)])
    [told] = [each.reason for each in explained(view, CLUSTER, API).not_selected if each.policy.name == "p"]
    assert told == "belongs to zone 'west', the proxy is in 'east'"


def test_policies_for_another_inbound_or_direction_are_explained() -> None:
    more = [
        {"port": 8080, "tags": {"kuma.io/service": "web"}},
        {"port": 8081, "tags": {"kuma.io/service": "adm"}},
    ]
    ref = {"kind": "Dataplane", "sectionName": "8081"}
    view = world(
        dataplane("web", networking={"inbound": more}),
        policy("MeshTimeout", "p", targetRef=ref, rules=[{"default": {"connectionTimeout": "1s"}}]),
        timeout("q", (TO_MESH, "1s")),
    )
    found = reasons(explained(view, LISTENER, "inbound:192.168.0.1:8080"))
    assert found["p"] == "selects the inbounds 8081, not this one"
    assert found["q"] == "only has `to`, which applies to outgoing traffic"
    assert "p" in causes(explained(view, CLUSTER, "localhost:8081", "connectTimeout"))


def test_each_policy_is_listed_once_as_selected_or_skipped() -> None:
    view = world(
        timeout("all", (TO_MESH, "3s")),
        timeout("other", (TO_MESH, "1s"), targetRef={"kind": "Dataplane", "name": "x"}),
    )
    web = view.get("Dataplane", "default", "web")
    assert web is not None
    decided = verdicts(view, proxy_of(view, item_of(web)))
    assert [policy.name for policy, _ in decided.chosen] == ["all"]
    assert [each.policy.name for each in decided.passed] == ["other"]


def test_an_overridden_rule_names_all_overriding_policies() -> None:
    view = world(
        timeout("a", (TO_MESH, "1s")),
        timeout("b", (TO_MESH, "2s"), targetRef={"kind": "Dataplane"}),
        timeout("c", (TO_API, "3s"), targetRef={"kind": "Dataplane", "name": "web"}),
    )
    found = reasons(explained(view, CLUSTER, API, "connectTimeout"))
    assert found["b to[0]"] == "is overridden by MeshTimeout 'c'"
    assert found["a to[0]"] == "is overridden by MeshTimeout 'c', MeshTimeout 'b'"


def test_a_policy_that_sets_the_default_value_still_overrides_others() -> None:
    view = world(
        timeout("a", (TO_MESH, "5s"), targetRef={"kind": "Dataplane"}),
        timeout("b", (TO_API, "3s")),
    )
    explanation = explained(view, CLUSTER, API, "connectTimeout")
    assert explanation.value == "5s" and "a" not in causes(explanation)
    found = reasons(explanation)
    assert found["a to[0]"] == "sets the value that is already the default"
    assert found["b to[0]"] == "is overridden by MeshTimeout 'a'"


def test_overrides_for_tagged_services_are_explained_by_name_order() -> None:
    outbound = {"outbound": [{"port": 10001, "tags": {"kuma.io/service": "api"}}]}
    view = world(
        dataplane("web", 8080, networking=outbound),
        timeout("all", (TO_MESH, "3s")),
        timeout("particular", (TO_API, "9s")),
        timeout("slow", (TO_API, "7s"), targetRef={"kind": "Dataplane", "name": "web"}),
    )
    explanation = explained(view, CLUSTER, "api", "connectTimeout")
    assert explanation.value == "7s"
    found = reasons(explanation)
    assert found["all to[0]"] == "is overridden by MeshTimeout 'slow'"
    assert found["particular to[0]"] == "is overridden by MeshTimeout 'slow', MeshTimeout 'all'"


def test_an_override_by_a_route_rule_of_a_lower_ranked_policy_is_explained() -> None:
    """What is said of a route counts before what is said of its destination, whoever says it."""
    route = {"kind": "MeshHTTPRoute", "name": "r"}
    rule = {"matches": [{"path": {"type": "Exact", "value": "/slow"}}], "default": {}}
    view = world(
        policy("MeshHTTPRoute", "r", to=[{"targetRef": TO_API, "rules": [rule]}]),
        _requests("a", route, "7s"),
        _requests("b", route, "9s"),
        _requests("wide", TO_MESH, "3s", targetRef={"kind": "Dataplane", "name": "web"}),
    )
    path = "virtualHosts[0].routes[0].route.timeout"
    explanation = explained(view, ROUTE, "outbound:241.0.0.1:80", path)
    assert explanation.value == "7s"
    found = reasons(explanation)
    assert found["b to[0]"] == "is overridden by MeshTimeout 'a'"
    assert found["wide to[0]"] == "is overridden by MeshTimeout 'a', MeshTimeout 'b'"


def _requests(name: str, target: Any, value: str, **spec: Any) -> Any:
    default = {"http": {"requestTimeout": value}}
    return policy("MeshTimeout", name, to=[{"targetRef": target, "default": default}], **spec)
