"""Which reports change the state of an inbound, and which do not: the core alone, in the test's own time."""

from dataclasses import replace
from typing import Any

from cp.proxies.lifecycle.inbound_health import ENVOY_START_S, Check, InboundHealth
from cp.runtime.reconciliation.reconciler import Attempt
from mesh.documents.codec import decode, decode_value
from mesh.kinds.observability.insights import DataplaneInsight, DiscoverySubscription
from mesh.kinds.proxies.pods import POD_UID
from mesh.proxies.insights import belongs_to_proxy
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.types import Put, Write

INTERVAL_S = 5.0
ENVOY, SERVICE = "kuma:envoy:admin", "localhost:80"
GOOD = {ENVOY: "HEALTHY", SERVICE: "HEALTHY"}
BAD = {ENVOY: "HEALTHY", SERVICE: "UNHEALTHY"}


def dataplane(**inbound: Any) -> Resource:
    inbounds = [{"port": 80, "serviceProbe": {"tcp": {}}, "health": {"ready": True}} | inbound]
    networking = {"address": "10.0.0.1", "inbound": inbounds}
    found = decode({"type": "Dataplane", "mesh": "default", "name": "web", "networking": networking})
    return replace(found, version=5)


class Rig:
    """The core, with one proxy that was told to run its checks at 0 s."""

    def __init__(self, *resources: Resource) -> None:
        self.view = View.of(resources or [dataplane()], 10)
        self.key = next(iter(self.view.list("Dataplane"))).key
        self.core = InboundHealth(INTERVAL_S)
        self.core.checking(
            self.key, {ENVOY: Check(None, ENVOY_START_S, is_envoy=True), SERVICE: Check(1, 3.0)}, 0
        )

    def report(self, statuses: dict[str, str], now: float) -> Attempt | None:
        """The write that follows from a report."""
        self.core.report(self.key, statuses, self.view, now)
        return next(iter(self.core.reconciler.step(self.view, now)), None)


def stored(write: Write) -> Resource:
    """What a write leaves in the log, at version 11."""
    assert isinstance(write, Put)
    return decode_value(ResourceKey(*write.key), write.value, 11, 0, 0)


def states(attempt: Attempt | None) -> list[str]:
    """The states of the inbounds that are written; none if nothing is."""
    if attempt is None:
        return []
    return [each.state for each in stored(attempt.txn.writes[0]).spec.networking.inbound]


def test_a_health_change_is_written_once() -> None:
    rig = Rig()
    assert states(rig.report(GOOD, 5)) == []
    assert states(rig.report(BAD, 10)) == ["NotReady"]
    assert states(rig.report(BAD, 15)) == [], "the write is pending"


def test_a_report_that_confirms_the_stored_state_leaves_the_reconciler_idle() -> None:
    rig = Rig()
    rig.report(GOOD, 5)
    assert not rig.core.report(rig.key, GOOD, rig.view, 10)
    assert rig.core.reconciler.idle


def test_a_repeated_report_corrects_a_dataplane_that_was_written_since() -> None:
    rig = Rig()
    rig.report(GOOD, 5)
    rig.view = View.of([dataplane(state="NotReady", health={"ready": False})], 11)
    assert states(rig.report(GOOD, 10)) == ["Ready"]


def test_a_result_that_returns_while_its_change_is_being_written_is_reconciled() -> None:
    rig = Rig()
    rig.report(GOOD, 5)
    assert states(rig.report(BAD, 10)) == ["NotReady"]
    assert rig.core.report(rig.key, GOOD, rig.view, 15)


def test_a_healthy_envoy_does_not_make_an_unready_pod_ready() -> None:
    unready = dataplane(state="NotReady", health={"ready": False})
    assert states(Rig(unready).report(GOOD, 5)) == ["Ready"]
    assert states(Rig(replace(unready, labels={POD_UID: "uid"})).report(GOOD, 5)) == []


def test_a_failing_health_check_marks_an_inbound_unready_only_after_the_grace_period() -> None:
    assert states(Rig().report(BAD, 2)) == []
    assert states(Rig().report(BAD, 5)) == ["NotReady"]


def test_a_changed_health_check_restarts_the_grace_period() -> None:
    rig = Rig()
    rig.report(GOOD, 5)
    rig.core.checking(rig.key, {SERVICE: Check("another port", 3.0)}, 6)
    assert states(rig.report(BAD, 7)) == []


def test_a_draining_envoy_is_marked_unready_but_a_starting_or_busy_one_is_not() -> None:
    drained = {ENVOY: "UNHEALTHY", SERVICE: "HEALTHY"}
    assert states(Rig().report(drained, 5)) == [], "it starts"
    assert states(Rig().report(drained, ENVOY_START_S + 1)) == ["NotReady"], "it never got ready"
    rig = Rig()
    rig.report(GOOD, 5)
    assert states(rig.report(GOOD | {ENVOY: "TIMEOUT"}, 10)) == [], "it is busy"
    assert states(rig.report(drained, 15)) == ["NotReady"]


def test_a_stale_health_check_result_is_not_written() -> None:
    """Another replica may have newer ones by then."""
    rig = Rig()
    rig.core.report(rig.key, BAD, rig.view, 5)
    assert rig.core.reconciler.step(rig.view, 5 + 4 * INTERVAL_S) == []


def test_a_health_update_preserves_the_ownership_of_a_self_registered_dataplane() -> None:
    proxy = dataplane()
    own = Resource(
        "DataplaneInsight", "default", "web", spec=DataplaneInsight(registered_version=5), version=7
    )
    attempt = Rig(proxy, own).report(BAD, 5)
    assert attempt is not None
    assert len(attempt.txn.writes) == len(attempt.txn.preconditions) == 2
    assert belongs_to_proxy(*map(stored, attempt.txn.writes))
    users = replace(own, spec=DataplaneInsight(registered_version=None))
    attempt = Rig(proxy, users).report(BAD, 5)
    assert attempt is not None and len(attempt.txn.writes) == 1


def test_a_draining_report_marks_only_the_subscription_of_the_envoy_that_sent_it() -> None:
    def insight(stream_id: str) -> Resource:
        spec = DataplaneInsight(subscriptions=(DiscoverySubscription(id=stream_id),))
        return Resource("DataplaneInsight", "default", "web", spec=spec, version=6)

    for stream_id, states in (("old", ["draining"]), ("next", [])):
        rig = Rig(dataplane(), insight(stream_id))
        rig.core.checking(rig.key, {"draining": Check(None, 3.0, finds_drain=True)}, 0)
        rig.core.report(rig.key, {"draining": "HEALTHY"}, View.of([dataplane(), insight("old")], 9), 1.0)
        writes = [write for each in rig.core.reconciler.step(rig.view, 1.0) for write in each.txn.writes]
        assert [stored(each).spec.subscriptions[-1].state for each in writes] == states
