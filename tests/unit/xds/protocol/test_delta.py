"""The delta stream, as playbooks.

What the public conformance harness asks for is in tests/integration/xds/test_outlines.py; these are the finer
points of the
protocol, and the rules of our own that keep traffic flowing.
"""

import pytest

from tests.support.xds.playbook import (
    CDS,
    EDS,
    LDS,
    NODE,
    RDS,
    SDS,
    Ack,
    Change,
    Drop,
    Late,
    Nothing,
    Playbook,
    Put,
    Raw,
    Refused,
    Response,
    Subscribe,
    Unsubscribe,
    Wait,
    delta,
    served,
    warm,
)
from xds.encode import encode
from xds.limits import (
    NAMES_PER_TYPE_MAX,
    NODE_METADATA_BYTES_MAX,
    ORDER_WAIT_S,
    RESUME_WAIT_S,
    TYPES_PER_STREAM_MAX,
)
from xds.proto import msg, serialize
from xds.protocol.clusters import endpoints_of
from xds.types import CLUSTER

ALL = [CDS, LDS, RDS, EDS]


# --- wants and has -----------------------------------------------------------------------------


@pytest.mark.parametrize("service", ALL)
def test_an_explicit_wildcard_works_for_every_type(service: str) -> None:
    assert (
        Playbook(delta())
        >> Put(service, "A@1 B@1")
        >> Subscribe(service, "*")
        << Response(service, "A@1 B@1")
        >> Ack(service)
        >> Unsubscribe(service, "*")
        >> Put(service, "A@2")
    )


@pytest.mark.parametrize("service", [CDS, LDS])
def test_a_wildcard_subscription_gets_all_resources_and_then_only_deltas(service: str) -> None:
    assert (
        served(delta(), service, "A@1 B@1 C@1")
        >> Put(service, "A@2")
        << Response(service, "A@2")
        >> Ack(service)
        >> Put(service, "D@1")
        << Response(service, "D@1")
        >> Ack(service)
        >> Drop(service, "B")
        << Response(service, removed="B")
        >> Ack(service)
    )


def test_cds_and_lds_subscriptions_are_served_independently_on_one_stream() -> None:
    assert (
        served(delta(), CDS, "A@1 B@1", "B")
        >> Put(LDS, "A@1 B@1")
        >> Subscribe(LDS, "B")
        << Response(LDS, "B@1")
        >> Ack(LDS)
        >> Put(CDS, "B@2")
        << Response(CDS, "B@2")
        >> Ack(CDS)
    )


def test_resubscribing_resends_the_resource() -> None:
    assert (
        Playbook(delta())
        >> Put(EDS, "A@1")
        >> Subscribe(EDS, "A")
        << Response(EDS, "A@1")
        >> Ack(EDS)
        >> Subscribe(EDS, "A")
        << Response(EDS, "A@1")
    )


def test_reconnecting_with_current_versions_resends_no_resources() -> None:
    assert (
        Playbook(delta())
        >> Change(Put(CDS, "A@1 B@1"), Put(EDS, "A@1"), Put(LDS, "in@1"))
        >> Subscribe(CDS, has="A@1 B@1")
        >> Subscribe(EDS, "A", has="A@1")
        >> Subscribe(LDS, has="in@1")
    )


def test_reconnecting_sends_only_resources_changed_added_or_removed_in_the_meantime() -> None:
    assert (
        Playbook(delta())
        >> Put(LDS, "A@1 B@2 D@1")
        >> Subscribe(LDS, has="A@1 B@1 C@1")
        << Response(LDS, "B@2 D@1", removed="C")
        >> Ack(LDS)
    )


def test_no_response_is_sent_until_the_configuration_of_the_proxy_is_computed() -> None:
    """A replica that has not derived the proxy's configuration yet answers nothing at all."""
    assert (
        Playbook(delta())
        >> Subscribe(CDS, has="A@1")
        >> Subscribe(LDS, has="in@1")
        >> Change(Put(CDS, "A@1"), Put(LDS, "in@2"))
        << Response(LDS, "in@2")
    )


def test_a_first_cds_request_gets_an_empty_response_if_there_are_no_clusters() -> None:
    """Envoy starts no listener before its first cluster response, however empty."""
    assert Playbook(delta()) >> Nothing() >> Subscribe(CDS) << Response(CDS) >> Ack(CDS) >> Nothing()


def test_unsubscribing_under_a_wildcard_resends_existing_names_and_removes_unknown_ones() -> None:
    assert (
        Playbook(delta())
        >> Put(CDS, "A@1")
        >> Subscribe(CDS)
        << Response(CDS, "A@1")
        >> Ack(CDS)
        >> Subscribe(CDS, "lazy A")
        << Response(CDS, "A@1", removed="lazy")
        >> Ack(CDS)
        >> Unsubscribe(CDS, "lazy A")
        << Response(CDS, "A@1", removed="lazy")
    )


def test_an_unknown_cluster_requested_beside_a_wildcard_is_reported_removed_and_sent_once_created() -> None:
    assert (
        Playbook(delta())
        >> Put(CDS, "A@1")
        >> Subscribe(CDS)
        << Response(CDS, "A@1")
        >> Ack(CDS)
        >> Subscribe(CDS, "nope")
        << Response(CDS, removed="nope")
        >> Ack(CDS)
        >> Put(CDS, "nope@1")
        << Response(CDS, "nope@1")
    )


def test_a_named_cds_subscription_gets_updates_only_for_that_cluster_until_it_unsubscribes() -> None:
    """A client that only ever asks for the clusters that its requests name."""
    assert (
        Playbook(delta())
        >> Change(Put(CDS, "A@1 B@1 C@1"), Put(EDS, "A@1"))
        >> Subscribe(CDS, "A")
        << Response(CDS, "A@1")
        >> Ack(CDS)
        >> Subscribe(EDS, "A")
        << Response(EDS, "A@1")
        >> Ack(EDS)
        >> Put(CDS, "B@2")
        >> Put(CDS, "A@2")
        << Response(CDS, "A@2")
        << Response(EDS, "A@1")
        >> Ack(CDS)
        >> Ack(EDS)
        >> Unsubscribe(CDS, "A")
        >> Put(CDS, "A@3")
    )


def test_reconnecting_with_current_on_demand_clusters_resends_nothing() -> None:
    assert (
        Playbook(delta())
        >> Put(CDS, "A@1 lazy@1")
        >> Subscribe(CDS, "* lazy", has="A@1 lazy@1")
        >> Put(CDS, "lazy@2")
        << Response(CDS, "lazy@2")
    )


def test_a_deleted_on_demand_cluster_is_removed_after_a_reconnect() -> None:
    assert (
        Playbook(delta())
        >> Put(CDS, "A@1")
        >> Subscribe(CDS, "lazy", has="lazy@1")
        >> Wait(RESUME_WAIT_S)
        << Response(CDS, removed="lazy")
        >> Ack(CDS)
        >> Put(CDS, "lazy@2")
        << Response(CDS, "lazy@2")
    )


def test_an_ack_can_also_subscribe_to_new_resources() -> None:
    assert (
        Playbook(delta())
        >> Put(RDS, "A@1 B@1")
        >> Subscribe(RDS, "A")
        << Response(RDS, "A@1")
        >> Ack(RDS, subscribe="B")
        << Response(RDS, "B@1")
    )


# --- slow clients ------------------------------------------------------------------------------


def test_a_slow_client_gets_the_latest_state_and_not_the_history() -> None:
    assert (
        Playbook(delta())
        >> Put(EDS, "A@1")
        >> Subscribe(EDS, "A")
        << Response(EDS, "A@1")
        >> Put(EDS, "A@2")
        >> Put(EDS, "A@3")
        >> Put(EDS, "A@4")
        >> Ack(EDS)
        << Response(EDS, "A@4")
    )


def test_a_change_reverted_while_an_ack_is_pending_is_never_sent() -> None:
    assert (
        Playbook(delta())
        >> Put(EDS, "A@1")
        >> Subscribe(EDS, "A")
        << Response(EDS, "A@1")
        >> Put(EDS, "A@2")
        >> Put(EDS, "A@1")
        >> Ack(EDS)
    )


def test_a_stale_nonce_acknowledges_nothing() -> None:
    assert (
        Playbook(delta())
        >> Put(EDS, "A@1")
        >> Subscribe(EDS, "A")
        << Response(EDS, "A@1")
        >> Late(EDS)
        >> Put(EDS, "A@2")
        >> Ack(EDS)
        << Response(EDS, "A@2")
    )


# --- make before break -------------------------------------------------------------------------


def test_routes_wait_until_a_new_cluster_is_warm() -> None:
    assert (
        warm()
        >> Change(Put(RDS, "r@2/B"), Put(CDS, "B@1"), Put(EDS, "B@1"))
        << Response(CDS, "B@1")
        >> Subscribe(EDS, "B")
        << Response(EDS, "B@1")
        >> Ack(EDS)
        << Response(RDS, "r@2/B")
        >> Ack(CDS)
    )


def test_listeners_do_not_wait_for_a_changed_cluster() -> None:
    assert (
        warm()
        >> Change(Put(LDS, "in@2"), Put(CDS, "A@2"))
        << Response(CDS, "A@2")
        << Response(EDS, "A@1")
        << Response(LDS, "in@2")
    )


def test_a_cluster_is_removed_only_after_the_route_update_is_acked() -> None:
    assert (
        warm(clusters="A@1 B@1")
        >> Change(Drop(CDS, "B"), Put(RDS, "r@2"))
        << Response(RDS, "r@2")
        >> Ack(RDS)
        << Response(CDS, removed="B")
    )


def test_a_new_cluster_is_added_and_routed_to_before_the_old_one_is_removed() -> None:
    assert (
        warm(clusters="A@1 B@1")
        >> Change(Drop(CDS, "B"), Put(CDS, "C@1"), Put(LDS, "in@2/C"), Put(RDS, "r@2/C"))
        << Response(CDS, "C@1")
        >> Ack(CDS)
        << Response(LDS, "in@2/C")
        << Response(RDS, "r@2/C")
        >> Ack(LDS)
        >> Ack(RDS)
        << Response(CDS, removed="B")
        >> Ack(CDS)
    )


def test_a_route_is_removed_after_its_listener() -> None:
    assert (
        warm(listeners="in@1 out@1")
        >> Change(Drop(RDS, "r"), Drop(LDS, "out"))
        << Response(LDS, removed="out")
        >> Ack(LDS)
        << Response(RDS, removed="r")
    )


def test_a_listener_is_sent_after_a_timeout_if_its_cluster_never_warms() -> None:
    assert (
        warm()
        >> Change(Put(CDS, "B@1"), Put(LDS, "in@2/B"))
        << Response(CDS, "B@1")
        >> Wait(ORDER_WAIT_S - 0.1)
        >> Wait(0.2)
        << Response(LDS, "in@2/B")
    )


def test_a_cluster_is_removed_after_a_timeout_if_the_route_update_is_never_acked() -> None:
    assert (
        warm(clusters="A@1 B@1")
        >> Change(Drop(CDS, "B"), Put(RDS, "r@2"))
        << Response(RDS, "r@2")
        >> Wait(ORDER_WAIT_S)
        << Response(CDS, removed="B")
    )


def test_no_timer_is_set_when_no_update_is_withheld() -> None:
    playbook = warm() >> Put(LDS, "in@2") << Response(LDS, "in@2") >> Ack(LDS)
    assert playbook
    assert playbook.session.deadline() is None


# --- endpoints ---------------------------------------------------------------------------------


def test_endpoints_are_resent_after_a_cluster_update_without_waiting_for_the_cds_ack() -> None:
    """Envoy warms the changed cluster and acknowledges nothing of CDS until it has endpoints."""
    assert warm() >> Put(CDS, "A@2") << Response(CDS, "A@2") << Response(EDS, "A@1") >> Ack(EDS) >> Ack(CDS)


def test_endpoints_are_resent_on_reconnect_if_their_cluster_has_changed() -> None:
    assert (
        Playbook(delta())
        >> Change(Put(CDS, "A@2"), Put(EDS, "A@1"))
        >> Subscribe(CDS, has="A@1")
        << Response(CDS, "A@2")
        >> Subscribe(EDS, "A", has="A@1")
        << Response(EDS, "A@1")
    )


def test_a_cluster_update_resends_the_endpoints_of_its_eds_service_name() -> None:
    assert (
        Playbook(delta())
        >> Change(Put(CDS, "A@1/shared"), Put(EDS, "A@1 shared@1"))
        >> Subscribe(CDS, has="A@1/shared")
        >> Subscribe(EDS, "shared", has="shared@1")
        >> Put(CDS, "A@2/shared")
        << Response(CDS, "A@2/shared")
        << Response(EDS, "shared@1")
    )


def test_a_static_cluster_has_no_eds_resource_name() -> None:
    static = msg("envoy.config.cluster.v3.Cluster")(name="A", type="STATIC")
    assert endpoints_of(encode(CLUSTER, "A", static)) is None


def test_deleted_endpoints_are_sent_as_an_empty_assignment_instead_of_a_removal() -> None:
    assert (
        warm()
        >> Drop(EDS, "A")
        << Response(EDS, "A@empty")
        >> Ack(EDS)
        >> Put(EDS, "A@2")
        << Response(EDS, "A@2")
    )


def test_endpoints_of_a_removed_cluster_are_not_sent() -> None:
    assert (
        warm()
        >> Change(Drop(CDS, "A"), Drop(EDS, "A"))
        << Response(CDS, removed="A")
        >> Unsubscribe(EDS, "A")
        >> Ack(CDS)
    )


# --- secrets -----------------------------------------------------------------------------------


def test_secrets_are_sent_before_what_uses_them_and_never_removed() -> None:
    """Envoy drops a secret when nothing refers to it; after a removal, it would use what refers to it without it."""
    assert (
        warm()
        >> Put(SDS, "cert@1")
        >> Subscribe(SDS, "cert", has="cert@1")
        >> Change(Put(LDS, "in@2"), Put(SDS, "cert@2"))
        << Response(SDS, "cert@2")
        << Response(LDS, "in@2")
        >> Ack(SDS)
        >> Drop(SDS, "cert")
        >> Ack(LDS)
    )


# --- clients that break the protocol -----------------------------------------------------------


def test_a_stream_without_a_node_is_refused() -> None:
    request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(type_url=CLUSTER)
    assert Playbook(delta()) >> Raw(serialize(request)) << Refused("INVALID_ARGUMENT") >> Subscribe(CDS)


def test_an_unparsable_request_closes_the_stream_with_invalid_argument() -> None:
    assert Playbook(delta()) >> Raw(b"\xff\xff\xff") << Refused("INVALID_ARGUMENT")


def test_a_request_without_a_type_is_refused() -> None:
    request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(node={"id": NODE})
    assert Playbook(delta()) >> Raw(serialize(request)) << Refused("INVALID_ARGUMENT")


def test_subscribing_to_too_many_resource_types_fails_with_resource_exhausted() -> None:
    playbook = Playbook(delta())
    for number in range(TYPES_PER_STREAM_MAX):
        request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(
            type_url=f"type.googleapis.com/t{number}", node={"id": NODE}
        )
        playbook >>= Raw(serialize(request))
    assert playbook >> Subscribe(CDS) << Refused("RESOURCE_EXHAUSTED")


def test_an_oversized_node_message_fails_with_resource_exhausted() -> None:
    request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(type_url=CLUSTER, node={"id": NODE})
    request.node.metadata["dataplane.resource"] = "x" * NODE_METADATA_BYTES_MAX
    assert Playbook(delta()) >> Raw(serialize(request))
    request.node.metadata["more"] = "x" * NODE_METADATA_BYTES_MAX
    assert Playbook(delta()) >> Raw(serialize(request)) << Refused("RESOURCE_EXHAUSTED")


def test_node_metadata_that_is_not_json_fails_with_invalid_argument() -> None:
    request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(type_url=CLUSTER, node={"id": NODE})
    request.node.metadata["weight"] = float("nan")
    assert Playbook(delta()) >> Raw(serialize(request)) << Refused("INVALID_ARGUMENT")


@pytest.mark.slow
@pytest.mark.parametrize("field", ["subscribe", "unsubscribe", "versions"])
def test_a_request_with_too_many_resource_names_fails_with_resource_exhausted(field: str) -> None:
    names = [str(number) for number in range(NAMES_PER_TYPE_MAX + 1)]
    request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(
        type_url=CLUSTER,
        node={"id": NODE},
        resource_names_subscribe=names if field == "subscribe" else (),
        resource_names_unsubscribe=names if field == "unsubscribe" else (),
        initial_resource_versions=dict.fromkeys(names if field == "versions" else (), "1"),
    )
    assert Playbook(delta()) >> Raw(serialize(request)) << Refused("RESOURCE_EXHAUSTED")


def test_a_requested_resource_of_an_unserved_type_is_reported_as_removed() -> None:
    session = delta()
    session.update({}, [], 0.0)
    request = msg("envoy.service.discovery.v3.DeltaDiscoveryRequest")(
        type_url="type.googleapis.com/envoy.service.runtime.v3.Runtime",
        node={"id": NODE},
        resource_names_subscribe=["gateway.listeners"],
    )
    effects = session.receive(serialize(request), 0.0)
    assert getattr(effects[-1], "removed", None) == ("gateway.listeners",)
