"""Destinations on demand, from on-demand requests on a stream to the log and back."""

from dataclasses import replace

import pytest

from chaos.builders import dataplane, policy
from chaos.proxy_nodes import KUMA_DP_2
from cp.proxies.loading.learned_destinations import DESTINATIONS_MAX
from cp.proxies.loading.orphans import CONTROLLER as ORPHANS
from cp.proxies.loading.orphans import outdated
from mesh.proxies.capabilities import EMBEDDED_DNS
from mesh.records import CLUSTER_IP
from mesh.resource import ResourceKey
from tests.support.xds.envoy.worlds import resource
from tests.support.xds.on_demand import (
    DAY_S,
    LOADING_TIMES,
    Envoy,
    Plane,
    address_of,
    caller,
    service,
    settings,
)
from xds.demand_requests import LISTED, MARKER, NAME, PREFIX
from xds.envoy import limits
from xds.envoy.explain.dependencies import explain
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.envoy.resources.on_demand import WAY_BACK
from xds.model.inputs.addresses.vips import service_vips
from xds.proto import msg_of_url, parse
from xds.types import CLUSTER, ENDPOINT, LISTENER, ROUTE

A, B, C = map(address_of, (1, 2, 3))
EVERYTHING = set(map(address_of, range(10)))
PASSTHROUGH, NAMES = "outbound:passthrough:ipv4", "_kuma:dynamicconfig"


def test_a_requested_destination_gets_the_same_resources_as_with_full_loading() -> None:
    timeout = policy(
        "MeshTimeout", "t", to=[{"targetRef": {"kind": "Mesh"}, "default": {"idleTimeout": "7s"}}]
    )
    plane = Plane(10, timeout, caller("web-2", loading="All"))
    envoy, other = Envoy(plane), Envoy(plane, "web-2")
    assert (envoy.loaded, other.loaded) == (set(), EVERYTHING)
    envoy.log.clear()
    envoy.ask(A)
    sent = [(kind, name) for kind, name in envoy.log if name != NAMES]
    assert [kind for kind, _ in sent] == [CLUSTER, ENDPOINT, LISTENER, ROUTE, CLUSTER]
    assert all(envoy.has[kind][name] == other.has[kind][name] for kind, name in sent[:4])
    assert envoy.answered == {A}
    envoy.check()


def test_forty_destinations_requested_together_are_all_loaded_without_delay() -> None:
    envoy = Envoy(Plane(40))
    envoy.ask(*map(address_of, range(40)))
    assert envoy.loaded == envoy.answered == set(map(address_of, range(40)))


def test_meshpassthrough_chains_match_after_the_on_demand_chain_by_specificity() -> None:
    matches = [
        {"type": "CIDR", "value": "0.0.0.0/0", "protocol": "tcp"},
        {"type": "IP", "value": "192.0.2.7", "protocol": "tcp"},
        {"type": "Domain", "value": "shop.example", "port": 80, "protocol": "http"},
    ]
    envoy = Envoy(Plane(1, policy("MeshPassthrough", "p", default={"appendMatch": matches})))
    listener = parse(msg_of_url(LISTENER), envoy.has[LISTENER][PASSTHROUGH].resource.value)
    rules = listener.filter_chain_matcher.matcher_list.matchers
    assert [rule.on_match.action.name.removeprefix("meshpassthrough_") for rule in rules] == [
        "range",
        "tcp_192.0.2.7_80",
        "http_80",
        "tcp_0.0.0.0/0_80",
        "tcp_192.0.2.7_*",
        "tcp_0.0.0.0/0_*",
    ]


def test_on_demand_filter_chains_match_on_the_source_ip_to_skip_looped_back_connections() -> None:
    envoy = Envoy(Plane(1, service(1, "10.96.0.7")))
    listener = parse(msg_of_url(LISTENER), envoy.has[LISTENER][PASSTHROUGH].resource.value)
    rules = listener.filter_chain_matcher.matcher_list.matchers
    assert [rule.on_match.action.name for rule in rules] == ["listed", "range"]
    for rule in rules:
        _, source = rule.predicate.and_matcher.predicate
        inputs = {each.single_predicate.input.name for each in source.or_matcher.predicate}
        assert inputs == {"DirectSourceIPInput"}


def test_the_dataplane_loading_mode_overrides_the_mesh_setting() -> None:
    plane = Plane(10, settings("All"), caller("web-2", loading="OnDemand"))
    assert (Envoy(plane).loaded, Envoy(plane, "web-2").loaded) == (EVERYTHING, set())


def test_a_proxy_loads_everything_without_delta_xds() -> None:
    envoy = Envoy(Plane(), kind=KUMA_DP_2.under_kuma().announcing(EMBEDDED_DNS))
    envoy.ask(A)
    assert (envoy.loaded, envoy.answered) == (EVERYTHING, set())
    assert WAY_BACK not in envoy.has[LISTENER]


def test_a_proxy_that_connects_before_its_dataplane_exists_still_starts_in_on_demand_mode() -> None:
    plane = Plane()
    envoy = Envoy(plane, "web-2")
    plane.write(caller("web-2"))
    assert WAY_BACK in envoy.has[LISTENER]
    assert not any("msvc" in name for _, name in envoy.log)


def test_neither_requests_nor_learned_destinations_reach_beyond_reachable_backends() -> None:
    refs = {"refs": [{"kind": "MeshService", "name": "s1"}]}
    plane = Plane(10, caller(reachableBackends=refs), caller("web-2"))
    envoy = Envoy(plane)
    envoy.ask(A, B)
    envoy.ask("s3.svc.mesh.local", kind=NAME)
    assert plane.remembered() == {"s1"}
    Envoy(plane, "web-2").ask(C)
    assert plane.remembered() == {"s1", "s3"}
    assert envoy.loaded == envoy.answered == {A}
    assert not envoy.mentions(NAMES, C)


def test_a_service_requested_before_it_exists_is_pushed_each_time_it_is_created() -> None:
    plane, late = Plane(), address_of(77)
    envoy = Envoy(plane)
    envoy.log.clear()
    envoy.ask(late)
    assert (envoy.log, plane.writes) == ([], 0)
    for _ in range(2):
        plane.write(service(77))
        assert envoy.loaded == envoy.answered == {late}
        plane.write(deletes=[service(77)])
        assert envoy.loaded == envoy.answered == set()
    envoy.check()


def test_services_by_tags_are_loaded_by_their_virtual_addresses_and_cluster_ips() -> None:
    pod = replace(
        resource(dataplane("db-0", service="db_shop_svc_5432")), labels={"kuma.io/env": "kubernetes"}
    )
    plane = Plane(0, settings(mode="Disabled"), pod, CLUSTER_IP.resource("10.96.0.9", "db.shop"))
    envoy, vips = Envoy(plane), dict(plane.source.engine.get(service_vips, "default", ""))
    assert envoy.mentions(PASSTHROUGH, "10.96.0.9")
    envoy.ask("10.96.0.9", kind=LISTED)
    assert envoy.loaded == {"10.96.0.9", vips["db_shop_svc_5432"]}
    envoy.ask(vips["web"])
    assert plane.remembered() == {"db_shop_svc_5432", "web"}


def test_a_proxy_gets_dns_records_only_for_used_services_and_non_mesh_domains() -> None:
    public = service(50)
    public["status"]["addresses"] = [{"hostname": "api.example.com"}]
    plane = Plane(10, public, caller("web-2"))
    envoy, kuma_dp = Envoy(plane), Envoy(plane, "web-2", KUMA_DP_2.announcing(EMBEDDED_DNS))
    envoy.ask(A)
    envoy.ask("s2.svc.mesh.local", "s77.svc.mesh.local", kind=NAME)
    plane.write(service(77))
    assert [n for n in range(80) if envoy.mentions(NAMES, f'"{address_of(n)}"')] == [1, 2, 50, 77]
    assert envoy.loaded == {A}
    assert kuma_dp.mentions(NAMES, C)
    envoy.ask(*(f"guess-{number}.mesh" for number in range(limits.NAMES_ASKED_MAX)), kind=NAME)
    assert envoy.mentions(NAMES, C)
    assert not envoy.mentions(NAMES, "guess")


# --- memory ----------------------------------------------------------------------------------------


def test_instances_of_a_workload_share_learned_destinations_that_outlast_the_control_plane() -> None:
    stranger = caller("other-1", "other") | {"labels": {"kuma.io/workload": "web"}}
    plane = Plane(10, caller("web-2"), stranger)
    Envoy(plane).ask(A)
    Envoy(plane, "other-1").ask(B)
    plane.restart()
    assert (Envoy(plane, "web-2").loaded, Envoy(plane, "other-1").loaded) == ({A}, {B})


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [True, False])
def test_without_a_quorum_destinations_still_load_and_stay_loaded_after_a_reconnect(restarts: bool) -> None:
    plane = Plane(40)
    plane.has_quorum = False
    envoy = Envoy(plane)
    envoy.ask(*map(address_of, range(30)))
    envoy.disconnect()
    if restarts:
        plane.restart()
    else:  # what the replica has kept of the proxy is that of another Envoy
        Envoy(plane).disconnect()
    envoy.log.clear()
    envoy.connect()
    assert (len(envoy.loaded), envoy.log) == (30, [])
    plane.has_quorum = True
    plane.settle()
    assert len(plane.remembered()) == 30


@pytest.mark.slow
def test_an_idle_destination_is_unloaded_and_can_be_requested_again() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    envoy.ask(A, B)
    for hour in range(10 * 24 * 2):
        assert envoy.loaded == {A, B} or hour / 2 > 7 * 24
        plane.wait(1800)
        plane.report(1)
    assert (envoy.loaded, envoy.answered, plane.remembered()) == ({A}, set(), {"s1"})
    assert plane.writes < 10
    envoy.disconnect()
    envoy.connect()
    assert envoy.loaded == {A}
    envoy.ask(B)
    assert (envoy.loaded, envoy.answered) == ({A, B}, {B})


@pytest.mark.slow
def test_a_steady_supply_of_new_destinations_does_not_postpone_unloading() -> None:
    plane = Plane(70)
    envoy = Envoy(plane)
    for number in range(1, 62):
        envoy.ask(address_of(number))
        for _ in range(8):
            plane.wait(1800)
            plane.report(0)
    assert plane.remembered() & {"s0", "s1", "s61"} == {"s0", "s61"}


def test_destinations_are_not_unloaded_during_or_right_after_a_gap_in_traffic_reports() -> None:
    plane = Plane()
    Envoy(plane).ask(A, B)
    plane.report(1, 2)
    plane.restart()
    plane.now += 30 * DAY_S
    envoy = Envoy(plane)
    plane.report(1)
    assert envoy.loaded == {A, B}


# --- switching -------------------------------------------------------------------------------------


def test_switching_to_on_demand_removes_unused_listeners_first_and_their_clusters_after_the_drain() -> None:
    plane = Plane(10, settings("All"))
    envoy = Envoy(plane)
    plane.write(settings())
    plane.wait(10.5 * LOADING_TIMES.switch_s)
    assert envoy.loaded == EVERYTHING
    assert envoy.mentions(PASSTHROUGH, PREFIX)
    plane.report(1)
    plane.wait(LOADING_TIMES.switch_s - 1)
    plane.report(2)
    assert envoy.loaded == EVERYTHING
    plane.wait(1)
    assert (envoy.loaded, len(envoy.has[ENDPOINT])) == ({A, B}, 10)
    plane.wait(LOADING_TIMES.switch_s)
    assert (envoy.loaded, len(envoy.has[ENDPOINT])) == ({A, B}, 2)
    envoy.check()


def test_a_proxy_that_reconnects_after_on_demand_was_enabled_initially_keeps_all_destinations() -> None:
    plane = Plane(10, settings("All"))
    envoy = Envoy(plane)
    envoy.disconnect()
    plane.write(settings())
    plane.restart()
    envoy.connect()
    assert envoy.loaded == EVERYTHING
    assert WAY_BACK in envoy.has[LISTENER]


def test_disabling_on_demand_loading_removes_its_filter_chains_after_a_delay() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    envoy.ask(A)
    plane.write(settings("All"))
    assert (envoy.loaded, envoy.answered) == (EVERYTHING, {A})
    assert envoy.mentions(PASSTHROUGH, PREFIX)
    plane.wait(LOADING_TIMES.switch_s)
    assert envoy.has == Envoy(Plane(10, settings("All"))).has


def test_inspecting_an_on_demand_proxy_includes_destinations_that_it_has_not_loaded() -> None:
    plane = Plane()
    snapshot = DerivedConfigSource(plane.view).connect(Envoy(plane).node, lambda deltas: None).snapshot()
    assert snapshot is not None
    assert {WAY_BACK, f"outbound:{A}:80"} <= set(snapshot[LISTENER])
    plan = DerivedConfigSource(plane.view).plan_query(Envoy(plane).node)
    assert explain(plane.source.engine, plan, LISTENER, f"outbound:{A}:80") is not None


# --- limits ----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_after_an_ip_scan_only_service_addresses_are_matched_even_after_a_restart() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    envoy.ask(*(f"250.0.{number >> 8}.{number & 255}" for number in range(5_000)))
    envoy.subscribe(
        f"{PREFIX}range:yesterday:{A}", f"{PREFIX}{'x' * 9000}", f"{PREFIX}listed:999999999999:.:"
    )
    assert (envoy.loaded, plane.writes) == (set(), 0)
    assert len(envoy.stream.proxy.demand.addresses) <= limits.RANGE_ASKED_MAX + 2
    envoy.disconnect()
    plane.restart()
    envoy.connect()
    assert envoy.mentions(PASSTHROUGH, A)
    assert not envoy.mentions(PASSTHROUGH, "240.0.0.0")
    envoy.ask(A, kind=LISTED)
    assert envoy.loaded == envoy.answered == {A}


@pytest.mark.slow
def test_a_real_service_requested_during_an_ip_scan_is_still_loaded() -> None:
    envoy = Envoy(Plane())
    envoy.ask(*(f"250.0.{number >> 8}.{number & 255}" for number in range(limits.RANGE_ASKED_MAX + 10)), A)
    assert envoy.loaded == envoy.answered == {A}


@pytest.mark.slow
def test_excessive_requests_switch_a_proxy_to_full_loading() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    envoy.ask(*(f"10.0.{number >> 8}.{number & 255}" for number in range(3_000)), kind=LISTED)
    assert envoy.loaded == EVERYTHING
    ran = plane.source.engine.ran
    envoy.ask(*(f"10.1.{number >> 8}.{number & 255}" for number in range(3_000)), kind=LISTED)
    assert (plane.source.engine.ran, plane.writes) == (ran, 0)


@pytest.mark.slow
def test_a_proxy_switches_to_full_loading_before_reaching_the_subscription_limit() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    envoy.subscribe(*(f"{PREFIX}listed:{minute:012}:{A}" for minute in range(limits.ON_DEMAND_REQUESTS_MAX)))
    plane.wait(LOADING_TIMES.switch_s)
    assert envoy.loaded == {A}
    envoy.ask(A, kind=LISTED)
    plane.wait(LOADING_TIMES.switch_s)
    for _ in ("this replica", "the next one"):
        assert envoy.loaded == EVERYTHING
        assert not envoy.mentions(PASSTHROUGH, PREFIX)
        envoy.disconnect()
        plane.restart()
        envoy.connect()


@pytest.mark.parametrize("name", [MARKER, f"{PREFIX}range:202601311200:{A}"])
def test_reserved_on_demand_resource_names_are_invalid_service_names(name: str) -> None:
    with pytest.raises(ValueError, match="tag value must consist of"):
        resource(caller(service=name))


@pytest.mark.slow
def test_a_request_flood_is_throttled_and_the_latest_request_is_still_answered() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    for minute in range(1_000):
        envoy.subscribe(f"{PREFIX}listed:{minute:012}:{A}")
    assert sum(name.startswith(PREFIX) for _, name in envoy.log) < 600
    envoy.ask(B)
    assert envoy.answered == {A}
    plane.wait(1)
    assert (envoy.answered, plane.writes) == ({A, B}, 2)


def test_learned_destinations_expire_only_after_the_workload_has_long_had_no_dataplane() -> None:
    plane = Plane()
    Envoy(plane).ask(A)
    written_ms = 1000 * plane.now
    assert not outdated(plane.view, written_ms + 1)
    plane.write(deletes=[caller()])
    assert (len(outdated(plane.view, written_ms)), len(outdated(plane.view, written_ms + 1))) == (0, 1)


def test_the_learned_destinations_of_a_deleted_mesh_are_deleted_at_once() -> None:
    plane = Plane()
    Envoy(plane).ask(A)
    key, watch = ResourceKey("Mesh", "", "default"), ORPHANS.watches["Mesh"]
    assert not watch(None, key, plane.view)
    plane.write(deletes=[caller(), settings()])
    assert watch(None, key, plane.view)
    assert len(outdated(plane.view, 0)) == 1


@pytest.mark.slow
def test_a_full_learned_destinations_record_is_not_rewritten() -> None:
    plane = Plane(DESTINATIONS_MAX + 50)
    plane.report(DESTINATIONS_MAX + 49)
    for start in range(100):
        plane.wait(10)
        plane.report(*range(start // 2, DESTINATIONS_MAX + 49))
    assert (len(plane.remembered()), plane.writes) == (DESTINATIONS_MAX, 2)
    assert f"s{DESTINATIONS_MAX + 49}" in plane.remembered()


def test_cached_configuration_is_freed_after_an_on_demand_proxy_disconnects() -> None:
    plane = Plane()
    envoy = Envoy(plane)
    envoy.ask(A)
    envoy.ask(B)
    envoy.disconnect()
    plane.wait(DAY_S)
    assert (len(plane.source), len(plane.source.engine)) == (0, 0)


# --- costs -----------------------------------------------------------------------------------------


def costs(services: int) -> tuple[int, int, int]:
    """Bytes and derivations for a second instance that has called ten services, and bytes for a new service."""
    plane = Plane(services, caller("web-2"))
    Envoy(plane).ask(*map(address_of, range(10)))
    ran = plane.source.engine.ran
    envoy = Envoy(plane, "web-2")
    sent, ran = envoy.received_bytes, plane.source.engine.ran - ran
    assert len(envoy.loaded) == 10
    plane.write(service(services))
    return sent, ran, envoy.received_bytes - sent


@pytest.mark.slow
def test_computation_and_bytes_sent_per_on_demand_proxy_are_independent_of_mesh_size() -> None:
    sent, _, per_service = small = costs(20)
    assert costs(1_000) == small
    assert sent < 2_041_000 / 20
    assert per_service == 0
