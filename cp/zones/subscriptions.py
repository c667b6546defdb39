"""What Global records about a zone: pure functions over its ZoneInsight.

A *subscription* is one connection of a zone's control plane. The newest open one is also a claim: only this control
plane exchanges resources in the name of the zone. It is written before the first resource is, by a transaction that
is conditional on the previous record, so of two zones with one name only one gets it, whichever replicas they reached.

`globalInstanceId` is the node id of the replica that serves a stream.
"""

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from kds.kuma.responding import Counters
from mesh.kinds.zone import (
    ZONE_INSIGHT,
    KdsServiceStats,
    KdsStream,
    KdsStreams,
    KdsSubscription,
    KdsSubscriptionStatus,
    ZoneInsight,
)
from mesh.reader import Reader

SUBSCRIPTIONS_KEPT = 10  # Kuma's metrics.zone.subscriptionLimit


def holder(reader: Reader, zone: str) -> KdsSubscription | None:
    """Return the open subscription that holds the name of a zone."""
    insight = ZONE_INSIGHT.get(reader, "", zone)
    subscriptions = insight.spec.subscriptions if insight is not None else ()
    return next((subscription for subscription in reversed(subscriptions) if _is_open(subscription)), None)


def open_subscription(insight: ZoneInsight, subscription: KdsSubscription, now: str) -> ZoneInsight:
    """Return the insight with a new subscription. The others are closed, and lose their configurations (10 kB each)."""
    ended = [
        replace(older, config="", disconnect_time=older.disconnect_time or now)
        for older in insight.subscriptions
        if older.id != subscription.id
    ]
    return replace(insight, subscriptions=(*ended, subscription)[-SUBSCRIPTIONS_KEPT:])


def close_subscriptions(
    insight: ZoneInsight, is_ended: Callable[[KdsSubscription], bool], now: str
) -> ZoneInsight:
    """Return the insight with a disconnect time on each open subscription that matches the predicate."""
    return replace(
        insight,
        subscriptions=tuple(
            replace(subscription, disconnect_time=now)
            if _is_open(subscription) and is_ended(subscription)
            else subscription
            for subscription in insight.subscriptions
        ),
    )


def update_subscription(insight: ZoneInsight, subscription: KdsSubscription) -> ZoneInsight:
    """The insight with a new state of one of its subscriptions. One that another replica has closed stays closed."""
    return replace(
        insight,
        subscriptions=tuple(
            replace(subscription, disconnect_time=stored.disconnect_time or subscription.disconnect_time)
            if stored.id == subscription.id
            else stored
            for stored in insight.subscriptions
        ),
    )


def update_counters(
    subscription: KdsSubscription, counters: Mapping[str, Counters], now: str
) -> KdsSubscription:
    """Return the subscription with the present counters of each kind."""
    stat = {
        kind: KdsServiceStats(_number(counts.sent), _number(counts.acknowledged), _number(counts.rejected))
        for kind, counts in sorted(counters.items())
    }
    total = KdsServiceStats(
        _number(sum(counts.sent for counts in counters.values())),
        _number(sum(counts.acknowledged for counts in counters.values())),
        _number(sum(counts.rejected for counts in counters.values())),
    )
    status = subscription.status
    if status is not None and (status.total, status.stat) == (total, stat):
        return subscription
    return replace(subscription, status=KdsSubscriptionStatus(last_update_time=now, total=total, stat=stat))


def with_streams(insight: ZoneInsight, node_id: str, streams: Mapping[str, str]) -> ZoneInsight:
    """Return the insight with one replica's open streams updated.

    Args:
        streams: The start time of each stream, by KdsStreams field.
    """
    known = insight.kds_streams or KdsStreams()
    changed: dict[str, KdsStream | None] = {}
    for name in KdsStreams.__struct_fields__:
        before = getattr(known, name)
        if name in streams:
            changed[name] = KdsStream(node_id, streams[name])
        elif before is not None and before.global_instance_id == node_id:
            changed[name] = None
    return replace(insight, kds_streams=replace(known, **changed)) if changed else insight


def _number(count: int) -> str:
    return str(count) if count else ""


def _is_open(subscription: KdsSubscription) -> bool:
    return bool(subscription.connect_time) and not subscription.disconnect_time
