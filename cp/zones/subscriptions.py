"""What Global records about a zone: pure functions over its ZoneInsight.

A *subscription* is one connection of a zone's control plane. The newest open one is also a claim: only this control
plane exchanges resources in the name of the zone. It is written before the first resource is, by a transaction that
is conditional on the previous record, so of two zones with one name only one gets it, whichever replicas they reached.

`globalInstanceId` is the node id of the replica that serves a stream.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from kds.kuma.responding import Counters
from mesh.kinds.zone import (
    KdsServiceStats,
    KdsStream,
    KdsStreams,
    KdsSubscription,
    KdsSubscriptionStatus,
    ZoneInsight,
)

SUBSCRIPTIONS_KEPT = 10  # Kuma's metrics.zone.subscriptionLimit


def holder(insight: ZoneInsight | None) -> KdsSubscription | None:
    """Return the open subscription that holds the name of the zone."""
    subscriptions = insight.subscriptions if insight is not None else ()
    return next((each for each in reversed(subscriptions) if _is_open(each)), None)


def open_subscription(insight: ZoneInsight, subscription: KdsSubscription, now: str) -> ZoneInsight:
    """Return the insight with a new subscription; others end. Their configurations, 10 kB each, are dropped."""
    ended = [
        replace(each, config="", disconnect_time=each.disconnect_time or now)
        for each in insight.subscriptions
        if each.id != subscription.id
    ]
    return replace(insight, subscriptions=(*ended, subscription)[-SUBSCRIPTIONS_KEPT:])


def close_subscriptions(
    insight: ZoneInsight, is_ended: Callable[[KdsSubscription], bool], now: str
) -> ZoneInsight:
    """Return the insight after the end of open subscriptions."""
    return replace(
        insight,
        subscriptions=tuple(
            replace(each, disconnect_time=now) if _is_open(each) and is_ended(each) else each
            for each in insight.subscriptions
        ),
    )


def update_subscription(insight: ZoneInsight, subscription: KdsSubscription) -> ZoneInsight:
    """The insight with a new state of one of its subscriptions. One that another replica has closed stays closed."""
    return replace(
        insight,
        subscriptions=tuple(
            replace(subscription, disconnect_time=each.disconnect_time or subscription.disconnect_time)
            if each.id == subscription.id
            else each
            for each in insight.subscriptions
        ),
    )


def update_counters(
    subscription: KdsSubscription, counters: Mapping[str, Counters], now: str
) -> KdsSubscription:
    """Return the subscription with the present counters of each kind."""
    stat = {
        kind: KdsServiceStats(_number(each.sent), _number(each.acknowledged), _number(each.rejected))
        for kind, each in sorted(counters.items())
    }
    total = KdsServiceStats(
        _number(sum(each.sent for each in counters.values())),
        _number(sum(each.acknowledged for each in counters.values())),
        _number(sum(each.rejected for each in counters.values())),
    )
    status = subscription.status
    if status is not None and (status.total, status.stat) == (total, stat):
        return subscription
    return replace(subscription, status=KdsSubscriptionStatus(last_update_time=now, total=total, stat=stat))


def with_streams(insight: ZoneInsight, node_id: str, streams: Mapping[str, str]) -> ZoneInsight:
    """Return the insight with the streams that a replica serves: by field of KdsStreams, the time when each opened."""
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
