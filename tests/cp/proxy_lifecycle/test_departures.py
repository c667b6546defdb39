"""Which proxies are taken away, and when: the core alone, with a view, members and time of the test's choice."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
from msgspec import structs

from chaos.stored_resources import resource
from cp.proxy_lifecycle.departures import (
    ORPHAN_S,
    OTHERS_S,
    PING_DETECTION_S,
    STALE_S_MAX,
    TCP_DETECTION_S,
    Delays,
    Departures,
)
from cp.proxy_lifecycle.presence import connected, disconnected
from cp.proxy_lifecycle.stale_streams import RETURN_S
from cp.reconciliation.provisioning import ACTOR
from cp.reconciliation.reconciler import Attempt
from mesh.documents.codec import rfc3339
from mesh.kinds.observability.insights import (
    DataplaneInsight,
    DiscoveryServiceStats,
    DiscoverySubscription,
    DiscoverySubscriptionStatus,
)
from mesh.resource import Resource
from mesh.view import View
from raftstore.types import Delete, Outcome, Put
from tests.cp.proxyworld import document

HOUR_S = 3600.0
DAY_MS = 86_400_000
NOON_MS = 1_800_000_000_000
DELAYS = Delays(deregistration_s=10.0, dataplane_age_s=72 * HOUR_S, zone_proxy_age_s=HOUR_S)
ACCEPTED = DiscoverySubscriptionStatus(total=DiscoveryServiceStats(responses_acknowledged="3"))


def proxy(version: int = 5, name: str = "web", at_ms: int = NOON_MS) -> Resource:
    return replace(resource(document(name)), version=version, modified_ms=at_ms)


def insight(
    *,
    version: int = 5,
    node_id: str = "cp-0",
    ended_ms: int | None = None,
    registered: int | None = None,
    status: DiscoverySubscriptionStatus | None = ACCEPTED,
    modified_ms: int = NOON_MS,
) -> Resource:
    stream = DiscoverySubscription(id=f"{node_id}/0/a", status=status)
    spec = connected(DataplaneInsight(registered_version=registered), stream, "")
    if ended_ms is not None:
        spec = disconnected(spec, rfc3339(ended_ms))
    return Resource("DataplaneInsight", "default", "web", spec=spec, version=version, modified_ms=modified_ms)


class Rig:
    """The core, and the time at which it does something."""

    def __init__(
        self, *resources: Resource, wall_ms: int = NOON_MS, zone: str = "default", delays: Delays = DELAYS
    ) -> None:
        self.view = View.of(resources, 10)
        numbers = itertools.count()
        self.core = Departures("cp-0", zone, delays, lambda: "now", lambda: str(next(numbers)))
        self.core.start(self.view, wall_ms, 0.0)

    def next(self, now: float = 0.0, until: float = 1000 * HOUR_S) -> tuple[float, Attempt | None]:
        """The first thing that it does from `now` on, and when; None: nothing."""
        while now <= until:
            if attempts := self.core.reconciler.step(self.view, now):
                (attempt,) = attempts
                return now, attempt
            deadline = self.core.reconciler.deadline()
            if deadline is None:
                break
            now = max(now, deadline)
        return now, None


def deleted(attempt: Attempt | None) -> set[str]:
    assert attempt is not None
    assert attempt.txn.actor == ACTOR
    assert all(isinstance(write, Delete) for write in attempt.txn.writes)
    return {write.key.kind for write in attempt.txn.writes}


@pytest.mark.parametrize(("node_id", "later_s"), [("cp-0", 0.0), ("cp-1", OTHERS_S)])
def test_what_a_proxy_registered_goes_after_the_delay(node_id: str, later_s: float) -> None:
    rig = Rig(proxy(), insight(node_id=node_id, registered=5, ended_ms=NOON_MS))
    at, attempt = rig.next()
    assert at == DELAYS.deregistration_s + later_s
    assert deleted(attempt) == {"Dataplane", "DataplaneInsight"}


@pytest.mark.parametrize("registered", [None, 3])
def test_what_an_operator_wrote_goes_after_the_age(registered: int | None) -> None:
    rig = Rig(proxy(), insight(registered=registered, ended_ms=NOON_MS))
    assert rig.next()[0] == DELAYS.dataplane_age_s


@pytest.mark.parametrize("wall_ms", [NOON_MS + 10 * DAY_MS, NOON_MS - 10 * DAY_MS])
def test_a_wrong_clock_of_this_replica_takes_nothing_away(wall_ms: int) -> None:
    rig = Rig(proxy(), insight(ended_ms=NOON_MS), wall_ms=wall_ms)
    assert rig.next()[0] == DELAYS.dataplane_age_s


def test_a_wrong_clock_of_the_replica_that_served_it_takes_nothing_away() -> None:
    rig = Rig(proxy(), insight(ended_ms=NOON_MS - 10 * DAY_MS))
    assert rig.next()[0] == DELAYS.dataplane_age_s


def test_a_restart_does_not_begin_the_age_anew() -> None:
    since_ms = NOON_MS - 2 * DAY_MS
    old = insight(ended_ms=since_ms, modified_ms=since_ms)
    other = Resource("ZoneEgressInsight", "", "e", version=9, modified_ms=NOON_MS)
    rig = Rig(proxy(at_ms=since_ms), old, other)
    rig.view = View.of([proxy(at_ms=since_ms), old], 10)
    assert rig.next()[0] == DELAYS.dataplane_age_s - 48 * HOUR_S


def test_an_old_insight_does_not_take_a_new_dataplane_with_it() -> None:
    since_ms = NOON_MS - 30 * DAY_MS
    rig = Rig(proxy(version=9), insight(ended_ms=since_ms, modified_ms=since_ms, registered=5))
    assert rig.next()[0] == DELAYS.dataplane_age_s


def test_an_insight_without_a_dataplane_goes_even_if_its_stream_seems_open() -> None:
    at, attempt = Rig(insight()).next()
    assert at == ORPHAN_S
    assert deleted(attempt) == {"DataplaneInsight"}


def test_nothing_of_another_zone_is_touched() -> None:
    rig = Rig(proxy(), insight(registered=5, ended_ms=NOON_MS), zone="west")
    rig.view = View.of(
        [
            resource({**document(), "labels": {"kuma.io/zone": "east"}}),
            insight(registered=5, ended_ms=NOON_MS),
        ],
        10,
    )
    assert rig.next()[1] is None


def test_the_stream_of_a_replica_that_died_is_closed_when_its_proxy_had_time_to_come_back() -> None:
    rig = Rig(proxy(), insight(node_id="cp-1", registered=5))
    rig.core.members({"cp-0": True, "cp-1": True, "cp-2": True}, 0.0, leads=True)
    assert rig.next()[1] is None
    rig.core.members({"cp-0": True, "cp-1": False, "cp-2": True}, 100.0, leads=True)
    at, attempt = rig.next(100.0)
    assert at == 100.0 + TCP_DETECTION_S
    assert attempt is not None
    (write,) = attempt.txn.writes
    assert isinstance(write, Put)
    assert b"interrupted" not in write.value


@pytest.mark.parametrize("delay_s", [10.0, 120.0])
def test_a_machine_that_died_is_gone_within_the_delay(delay_s: float) -> None:
    """Its proxy, which was connected to its replica, had a part of the delay to connect to another one."""
    rig = Rig(
        proxy(), insight(node_id="cp-1", registered=5), delays=replace(DELAYS, deregistration_s=delay_s)
    )
    rig.core.members({"cp-0": True, "cp-1": True, "cp-2": True}, 0.0, leads=True)
    assert rig.next()[1] is None
    rig.core.members({"cp-0": True, "cp-1": False, "cp-2": True}, 100.0, leads=True)
    closed_at, closing = rig.next(100.0)
    assert closing is not None
    closed = insight(node_id="cp-1", registered=5, version=11, ended_ms=NOON_MS)
    rig.view = View.of([proxy(), closed], 11)
    rig.core.reconciler.decided(closing, Outcome(11), closed_at)
    at, attempt = rig.next(closed_at)
    assert at == max(100.0 + delay_s, closed_at + OTHERS_S)
    assert deleted(attempt) == {"Dataplane", "DataplaneInsight"}


@pytest.mark.parametrize("is_back", [False, True])
def test_a_replica_that_fails_soon_after_an_outage_takes_no_proxy_along(is_back: bool) -> None:
    """Envoy was still waiting for its next attempt; it was deleted, and requests to its service failed."""
    metadata = {"dataplane.admin.socket": "admin.sock"}
    stale = insight(node_id="cp-1", registered=5)
    stale = replace(stale, spec=structs.replace(stale.spec, metadata=metadata))
    rig = Rig(proxy(), stale)
    if is_back:
        rig.view = View.of([proxy(), replace(stale, version=11)], 11)
    rig.core.members({"cp-0": True, "cp-1": True}, 0.0, leads=True)
    assert rig.next()[1] is None
    rig.core.members({"cp-0": True, "cp-1": False}, 3.0, leads=True)
    assert rig.next(3.0)[0] == (3.0 + PING_DETECTION_S if is_back else RETURN_S)


def test_who_never_saw_the_replica_alive_spares_its_proxies() -> None:
    """After an outage of all, a proxy that is missing may live."""
    rig = Rig(proxy(), insight(node_id="cp-1", registered=5))
    rig.core.members({"cp-0": True, "cp-1": False, "cp-2": True}, 0.0, leads=True)
    at, attempt = rig.next()
    assert at == RETURN_S
    assert attempt is not None
    (write,) = attempt.txn.writes
    assert isinstance(write, Put)
    assert b"interrupted" in write.value


@pytest.mark.parametrize(("returned", "is_gone"), [(1, False), (2, True)])
def test_after_a_restore_the_proxy_that_does_not_return_is_gone(returned: int, is_gone: bool) -> None:
    """Three proxies had streams to a replica that does not exist any more."""
    names = ("a", "b", "c")
    proxies = [proxy(name=name) for name in names]
    before = [replace(insight(node_id="cp-9", registered=5), name=name) for name in names]
    rig = Rig(*proxies, *before)
    rig.core.members({"cp-0": True}, 0.0, leads=True)
    assert rig.next(until=1.0)[1] is None
    back = [
        replace(insight(node_id="cp-0", registered=5, version=11), name=name) for name in names[:returned]
    ]
    rig.view = View.of([*proxies, *back, *before[returned:]], 11)
    rig.core.changed([each.key for each in back])
    at, attempt = rig.next(1.0)
    assert at == RETURN_S and attempt is not None
    assert len(attempt.txn.writes) == 3 - returned
    assert all(
        (b"interrupted" in write.value) != is_gone for write in attempt.txn.writes if isinstance(write, Put)
    )


@pytest.mark.parametrize(("at", "is_known"), [(STALE_S_MAX - 1.0, False), (STALE_S_MAX, True)])
def test_who_saw_a_stream_for_long_knows_that_its_replica_lived(at: float, is_known: bool) -> None:
    rig = Rig(proxy(), insight(node_id="cp-1", registered=5))
    assert rig.next(until=at)[1] is None
    ended = insight(node_id="cp-1", registered=5, version=11, ended_ms=NOON_MS)
    last = structs.replace(ended.spec.subscriptions[-1], interrupted=True)
    ended = replace(ended, spec=structs.replace(ended.spec, subscriptions=(last,)))
    rig.view = View.of([proxy(), ended], 11)
    rig.core.changed([ended.key])
    delay_s = DELAYS.deregistration_s + OTHERS_S if is_known else DELAYS.dataplane_age_s + OTHERS_S
    assert rig.next(at)[0] == at + delay_s


@pytest.mark.parametrize("leads", [False, True])
def test_only_a_leader_judges_other_replicas(leads: bool) -> None:
    rig = Rig(proxy(), insight(node_id="cp-1", registered=5))
    rig.core.members({"cp-0": True, "cp-1": True}, 0.0, leads=leads)
    rig.core.members({"cp-0": True, "cp-1": False}, 1.0, leads=leads)
    assert (rig.next(1.0)[1] is not None) == leads
