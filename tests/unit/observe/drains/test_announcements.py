"""The drains that a change is predicted to cause. tests/applications compares such predictions with real Envoys."""

import msgspec
import pytest

from chaos.builders import TRANSPARENT, dataplane, policy
from chaos.proxy_nodes import KUMA_DP_2, ProxyKind
from cp.runtime.settings.schema import Config
from cp.write.impact import Derivation, Impact
from mesh.naming import local_cluster_name
from mesh.resource import ResourceKey
from observe.drains.announcements import Announcement, announce_drains
from observe.drains.links import all_links, closed_links
from observe.drains.proxies import is_likely_to_drain
from observe.guards.scope import longest_drain_s
from observe.traffic.ended_calls import LINK, call_document
from raftmesh_base.json_types import Json
from tests.support.observe.traffic.zone import DB, HTTP, Zone, allowing, load, routed
from tests.support.xds.envoy.worlds import view_of

TIMEOUT = policy(
    "MeshTimeout", "idle", to=[{"targetRef": {"kind": "Mesh"}, "default": {"idleTimeout": "8h"}}]
)
NO_PASSTHROUGH = policy("MeshPassthrough", "none", default={"passthroughMode": "None"})


DRAINING = KUMA_DP_2.with_our_envoy()


def connected(name: str, kind: ProxyKind = DRAINING, **metadata: str) -> Json:
    return {
        "type": "DataplaneInsight",
        "mesh": "default",
        "name": name,
        "subscriptions": [{"id": "1", "connectTime": "2026-01-01T00:00:00Z"}],
        "metadata": {"features": kind.metadata["features"], **metadata},
    }


def impact_of(zone: Zone, change: Json | ResourceKey) -> Impact:
    """Return the impact of writing a document, or of deleting a key."""
    derivation = Derivation(zone.view, Config())
    if isinstance(change, ResourceKey):
        return derivation.impact([(change, None)], ["default"])
    return derivation.impact([(resource.key, resource) for resource in view_of([change])], ["default"])


def announced(zone: Zone, change: Json | ResourceKey, visible_mesh: str = "default") -> list[str]:
    resources = impact_of(zone, change).resources
    drains = announce_drains(zone.reachability(), *resources, zone.summary(), [visible_mesh])
    return [f"{drain.reason}: {drain.message.partition(' would be closed')[0]}" for drain in drains]


@pytest.mark.parametrize("change", [allowing("web", "job", "another"), TIMEOUT, routed("next")])
def test_a_change_that_closes_no_connections_gets_no_drain_warning(change: Json) -> None:
    assert announced(Zone(*map(connected, ("web", "api", "db"))), change) == []


@pytest.mark.parametrize(
    ("proxy", "change", "expected"),
    [
        ("db", allowing("web"), "access: open connections to db:80"),
        (
            "db",
            policy("MeshTLS", "tls", rules=[{"default": {"tlsVersion": {"min": "TLS13"}}}]),
            "transport: open connections to db:80",
        ),
        ("db", dataplane("db", address="10.0.0.5", tags=HTTP), "filters: open connections to db:80"),
        ("web", ResourceKey("MeshService", "default", "db"), "removed: open connections from web to db:80"),
        ("web", NO_PASSTHROUGH, "access: some open connections from web to addresses outside the mesh"),
    ],
)
def test_a_change_that_closes_connections_gets_a_drain_warning_with_the_reason(
    proxy: str, change: Json | ResourceKey, expected: str
) -> None:
    assert announced(Zone(connected(proxy)), change) == [expected]


def test_a_new_tag_drains_only_a_proxy_without_filter_discovery() -> None:
    tagged = dataplane("db", address="10.0.0.5", tags={"version": "v2"})
    assert announced(Zone(connected("db")), tagged) == []
    whole = connected("db", KUMA_DP_2.under_kuma())
    assert announced(Zone(whole), tagged) == ["listener: open connections to db:80"]


def test_one_drain_warning_lists_all_affected_services_and_their_known_callers() -> None:
    zone = Zone(dataplane("db-2", service="db", address="10.0.0.6"), *map(connected, ("api", "db", "db-2")))
    zone.report(web=[load(DB)])
    assert announced(zone, allowing("web")) == [
        "access: open connections to api:80, db:80 (known callers: web)"
    ]


def test_a_timeout_change_warns_of_a_drain_only_for_proxies_without_ecds() -> None:
    (warning,) = announced(Zone(connected("web"), connected("job", kind=KUMA_DP_2.under_kuma())), TIMEOUT)
    assert warning.startswith("filters: open connections from job to ") and "db:80" in warning


def test_drain_warnings_omit_offline_proxies_and_meshes_the_user_cannot_see() -> None:
    offline = connected("db")
    offline["subscriptions"][0]["disconnectTime"] = "2026-01-02T00:00:00Z"
    assert announced(Zone(offline), allowing("web")) == []
    assert announced(Zone(connected("db")), allowing("web"), visible_mesh="another") == []


def test_a_timeout_change_is_likely_to_drain_listeners_only_if_filters_are_inline() -> None:
    timeout = ResourceKey("MeshTimeout", "default", "idle")
    assert not is_likely_to_drain(Zone().view, timeout)
    assert is_likely_to_drain(Zone(NO_PASSTHROUGH).view, timeout)
    assert is_likely_to_drain(Zone().view, timeout._replace(kind="MeshJWT"))


def test_a_route_change_is_likely_to_drain_if_a_zone_ingress_is_connected() -> None:
    ingresses = [
        {"type": "ZoneIngress", "name": name, "networking": {"address": "10.0.0.9", "port": 10001}}
        for name in "abc"
    ]
    subscriptions = connected("")["subscriptions"]
    insights = [{"type": "ZoneIngressInsight", "name": name, "subscriptions": subscriptions} for name in "bc"]
    view = Zone(*ingresses, *insights).view
    assert is_likely_to_drain(view, ResourceKey("MeshTCPRoute", "default", "split"))


@pytest.mark.parametrize(("reported", "expected"), [("15", 15), ("5", 10), ("soon", 30), ("86400", 600)])
def test_the_drain_wait_uses_the_proxys_reported_drain_time_with_a_default_and_a_cap(
    reported: str, expected: int
) -> None:
    zone = Zone(connected("db", drainTimeSeconds=reported))
    assert longest_drain_s(zone.view, [], impact_of(zone, allowing("web"))) == expected
    assert longest_drain_s(zone.view, [], impact_of(zone, TIMEOUT)) is None


def test_a_drain_warning_from_a_zone_is_rejected_unless_it_is_one_printable_line() -> None:
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"mesh": "", "reason": "access", "message": "one\n"}, Announcement)


def _linked_db() -> Zone:
    """Return a zone in which `db` has two connections with itself, and `web` has one with it."""
    zone = Zone(
        allowing("web", "db"),
        dataplane("db", address="10.0.0.5", networking=TRANSPARENT),
        connected("db"),
        connected("web"),
    )
    zone.report(db=[(DB, "", 0, 0, 0, 2)], web=[(DB, "", 0, 0, 0, 1)])
    return zone


@pytest.mark.parametrize(
    ("change", "closes"),
    [
        (policy("MeshTLS", "tls", rules=[{"default": {"tlsVersion": {"min": "TLS13"}}}]), True),
        (allowing("db"), True),
        (allowing("web", "db", "job"), False),
    ],
)
def test_a_drain_names_the_links_between_instances_of_a_service(change: Json, closes: bool) -> None:
    zone = _linked_db()
    links = closed_links(zone.reachability(), *impact_of(zone, change).resources, zone.summary())
    assert [(source.name, str(target)) for source, target in links] == [("db", "db:80")] * closes


@pytest.mark.parametrize("open_requests", [0, 1])
def test_connections_to_an_http_port_are_links_only_while_a_request_is_open(open_requests: int) -> None:
    zone = Zone(
        allowing("db"),
        dataplane("db", address="10.0.0.5", tags=HTTP, networking=TRANSPARENT),
        connected("db"),
    )
    inbound = local_cluster_name(80), "", 5 + open_requests, 5, 0, open_requests
    zone.report(db=[(DB, "", 0, 0, 0, 2), inbound])
    change = policy("MeshTLS", "tls", rules=[{"default": {"tlsVersion": {"min": "TLS13"}}}])
    links = closed_links(zone.reachability(), *impact_of(zone, change).resources, zone.summary())
    assert len(links) == open_requests


def test_a_rollout_names_all_links_of_its_mesh() -> None:
    zone = _linked_db()
    (link,) = all_links(zone.view, "default", zone.summary(), "default")
    message = call_document(link, zone.summary().edges[link], LINK, zone.now, "default")["message"]
    assert message.startswith("open connections between the instances of db would be closed (2 to db:80)")
