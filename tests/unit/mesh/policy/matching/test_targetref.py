"""Which policies select a proxy, where, and why the others do not."""

from typing import Any

import pytest

from mesh.policy.matching.proxy import item_of, proxy_of
from mesh.policy.matching.targetref import MatchedPolicies, matched, ordered_policies, selections
from mesh.resource import Resource
from tests.support.mesh.policy.resources import Recorder, one, policy

TO = [{"targetRef": {"kind": "Mesh"}, "default": {"idleTimeout": "1s"}}]
WEB = one(
    """
    type: Dataplane
    name: web-1
    labels: {app: web, kuma.io/origin: zone, kuma.io/zone: east}
    networking:
      address: 10.0.0.1
      inbound:
        - {port: 80, name: http, tags: {kuma.io/service: web, version: v1}}
        - {port: 81, tags: {kuma.io/service: admin, version: v2}}
    """
)
KONG = one(
    """
    type: Dataplane
    name: kong
    networking: {address: 10.0.0.2, gateway: {tags: {kuma.io/service: kong}}}
    """
)


def _timeout(top: dict[str, Any] | None, name: str = "t", **labels: str) -> Resource:
    spec: dict[str, Any] = {"to": TO}
    return policy("MeshTimeout", name, spec | ({"targetRef": top} if top else {}), **labels)


def _match(dataplane: Resource, *resources: Resource, shadow: bool = False) -> MatchedPolicies:
    return matched(Recorder([dataplane, *resources]), dataplane, "MeshTimeout", shadow=shadow)


def _reasons(dataplane: Resource, *resources: Resource) -> list[str]:
    reader = Recorder([dataplane, *resources])
    policies = ordered_policies(reader, "MeshTimeout", "default")
    verdicts = selections(reader, proxy_of(reader, item_of(dataplane)), "MeshTimeout", policies)
    return [verdict.reason for _, verdict in verdicts if not verdict.selected]


@pytest.mark.parametrize(
    ("top", "sections"),
    [
        (None, ["http", "81"]),
        ({"kind": "Mesh"}, ["http", "81"]),
        ({"kind": "Mesh", "proxyTypes": ["Sidecar"]}, ["http", "81"]),
        ({"kind": "Dataplane"}, ["http", "81"]),
        ({"kind": "Dataplane", "labels": {"app": "web"}}, ["http", "81"]),
        ({"kind": "Dataplane", "labels": {"app": "web"}, "sectionName": "http"}, ["http"]),
        ({"kind": "Dataplane", "labels": {"app": "web"}, "sectionName": "81"}, ["81"]),
        ({"kind": "MeshSubset", "tags": {"version": "v1"}}, ["http"]),
        ({"kind": "MeshSubset", "tags": {"version": "*"}}, ["http", "81"]),
        ({"kind": "MeshService", "name": "admin"}, ["81"]),
        ({"kind": "MeshServiceSubset", "name": "web", "tags": {"version": "v1"}}, ["http"]),
    ],
)
def test_a_target_ref_selects_the_expected_inbounds(top: dict[str, Any] | None, sections: list[str]) -> None:
    found = _match(WEB, _timeout(top))
    assert found.key == ("t",)
    assert [endpoint.section for endpoint in found.by_endpoint] == sections


@pytest.mark.parametrize(
    ("top", "labels", "reason"),
    [
        ({"kind": "Mesh", "proxyTypes": ["Gateway"]}, {}, "is for proxies of type Gateway"),
        ({"kind": "Dataplane", "labels": {"app": "db"}}, {}, "selects proxies with labels app=db"),
        (
            {"kind": "Dataplane", "sectionName": "grpc"},
            {},
            "selects the inbound 'grpc', which the proxy lacks",
        ),
        ({"kind": "MeshSubset", "tags": {"version": "v3"}}, {}, "selects proxies with tags version=v3"),
        (
            {"kind": "MeshServiceSubset", "name": "web", "tags": {"version": "v2"}},
            {},
            "selects proxies with tags kuma.io/service=web, version=v2",
        ),
        ({"kind": "MeshGateway", "name": "edge"}, {}, "selects the gateway 'edge'"),
        (
            {"kind": "MeshHTTPRoute", "name": "r"},
            {},
            "selects the MeshHTTPRoute 'r', which does not exist",
        ),
        (None, {"effect": "shadow"}, "is a shadow policy"),
        (None, {"origin": "zone", "zone": "west"}, "belongs to zone 'west', the proxy is in 'east'"),
    ],
)
def test_a_policy_that_does_not_select_the_proxy_is_listed_with_the_reason(
    top: dict[str, Any] | None, labels: dict[str, str], reason: str
) -> None:
    found = _match(WEB, _timeout(top, **labels))
    assert found.policies == ()
    assert _reasons(WEB, _timeout(top, **labels)) == [reason]


def test_a_dataplane_name_matches_only_in_the_zone_where_the_policy_was_created() -> None:
    top = {"kind": "Dataplane", "name": "web-1"}
    assert _match(WEB, _timeout(top, origin="zone", zone="east")).key == ("t",)
    assert _match(WEB, _timeout(top, origin="global")).key == ()


def test_a_producer_policy_applies_to_proxies_in_other_zones() -> None:
    found = _match(WEB, _timeout(None, origin="zone", zone="west", policy_role="producer"))
    assert found.key == ("t",)


def test_a_consumer_policy_applies_only_in_its_own_namespace() -> None:
    consumer = policy("MeshTimeout", "c", {"to": TO}, policy_role="consumer")
    consumer = Resource(
        consumer.kind,
        consumer.mesh,
        consumer.name,
        {**consumer.labels, "k8s.kuma.io/namespace": "shop"},
        consumer.spec,
    )
    assert _reasons(WEB, consumer)[0] == "applies in its own namespace 'shop' only"


def test_shadow_policies_match_a_proxy_when_explicitly_included() -> None:
    assert _match(WEB, _timeout(None, effect="shadow"), shadow=True).key == ("t",)


def test_policies_match_a_delegated_gateway_by_tag_or_proxy_type_but_attach_to_no_inbound() -> None:
    found = _match(
        KONG,
        _timeout({"kind": "MeshService", "name": "kong"}, "by-tag"),
        _timeout({"kind": "Mesh", "proxyTypes": ["Gateway"]}, "by-type"),
        _timeout({"kind": "MeshService", "name": "web"}, "other"),
    )
    assert set(found.key) == {"by-tag", "by-type"}
    assert found.by_endpoint == {}


def test_a_policy_targeting_a_route_selects_the_proxies_of_that_route() -> None:
    route = policy(
        "MeshHTTPRoute",
        "r-hash",
        {
            "targetRef": {"kind": "MeshService", "name": "admin"},
            "to": [{"targetRef": {"kind": "MeshService", "name": "db"}, "rules": []}],
        },
        display_name="r",
    )
    found = _match(WEB, route, _timeout({"kind": "MeshHTTPRoute", "name": "r"}))
    assert [endpoint.section for endpoint in found.by_endpoint] == ["81"]
    elsewhere = _reasons(KONG, route, _timeout({"kind": "MeshHTTPRoute", "name": "r"}))
    assert "its MeshHTTPRoute selects proxies with tags" in elsewhere[0]


GATEWAY = one(
    """
    type: MeshGateway
    name: edge
    selectors: [{match: {kuma.io/service: edge}}]
    tags: {tier: front}
    conf:
      listeners:
        - {port: 80, protocol: HTTP, hostname: a.example, tags: {listener: a}}
        - {port: 80, protocol: HTTP, hostname: b.example, tags: {listener: b}}
        - {port: 81, protocol: HTTP, tags: {listener: c}}
    """
)
EDGE = one(
    """
    type: Dataplane
    name: edge-1
    networking: {address: 10.0.0.3, gateway: {type: BUILTIN, tags: {kuma.io/service: edge}}}
    """
)


def test_listeners_of_a_gateway_are_selected_by_their_tags() -> None:
    resources = [
        GATEWAY,
        _timeout({"kind": "MeshGateway", "name": "edge"}, "whole"),
        _timeout({"kind": "MeshGateway", "name": "edge", "tags": {"listener": "b"}}, "one"),
        _timeout({"kind": "MeshGateway", "name": "edge", "tags": {"listener": "x"}}, "none"),
        _timeout({"kind": "MeshSubset", "tags": {"tier": "front", "listener": "c"}}, "tagged"),
    ]
    found = _match(EDGE, *resources)
    by_socket = {port: [item.meta.name for item in found] for (_, port), found in found.by_socket().items()}
    assert by_socket == {80: ["whole", "one"], 81: ["tagged", "whole"]}
    by_hostname = {e.hostname: found.endpoint_key(e) for e in found.by_endpoint}
    assert by_hostname == {"a.example": ("whole",), "b.example": ("whole", "one"), "*": ("tagged", "whole")}
    assert _reasons(EDGE, *resources) == ["selects listeners with tags listener=x"]


def test_a_gateway_proxy_without_a_meshgateway_matches_policies_but_has_no_listeners() -> None:
    found = _match(EDGE, _timeout(None))
    assert found.key == ("t",)
    assert found.by_endpoint == {}


def test_proxies_matched_by_the_same_policies_get_the_same_cache_key() -> None:
    other = Resource("Dataplane", "default", "web-2", WEB.labels, WEB.spec)
    policies = [_timeout({"kind": "MeshService", "name": "web"}, "a"), _timeout(None, "b")]
    assert _match(WEB, *policies).key == _match(other, *policies).key == ("b", "a")
