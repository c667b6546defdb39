"""Read and update the record of a proxy's xDS streams in its insight. All functions are pure.

A *subscription* of an insight records one stream: which control plane served it, from when to when. The newest one
shows whether the proxy is connected. Its ID, such as `cp-1/0/9f86d081`, begins with the *slot* that served it: a
replica's node ID and a worker's number. Only one process at a time has a slot, so the current one knows which of the
slot's streams are open, and which remain from an earlier process.
"""

import dataclasses
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cp.runtime.reconciliation.reconciler import Writes
from mesh.kinds.observability.insights import (
    DataplaneInsight,
    DiscoveryServiceStats,
    DiscoverySubscription,
    DiscoverySubscriptionStatus,
    MtlsInsight,
    RejectedResource,
    ZoneProxyInsight,
)
from mesh.proxies.credential import Credential
from mesh.proxies.insights import THIS_VERSION, belongs_to_proxy, registered_version
from mesh.resource import CREDENTIAL, Resource
from mesh.transactions import put_of
from raftstore.types import Key, Precondition, VersionIs, Write
from xds.protocol.status import StreamStatus, TypeStatus
from xds.types import CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE

# Rejected resources in an insight are replicated, so their number and messages are limited. The worker that serves
# the stream has all of them, with the complete messages of Envoy (`GET /xds/streams`).
REJECTIONS_MAX = 20
REASON_CHARS_MAX = 1_000

SUBSCRIPTIONS_KEPT = 2  # Kuma's metrics.dataplane.subscriptionLimit
# Envoy under our runner detects a failed replica within 8 s by its pings, and pauses for up to 4 s between attempts.
# A proxy that needs longer is unreachable until it is back, which costs its callers nothing.
RECONNECT_S = 10.0


# --- slots ---------------------------------------------------------------------------------


class Slot(NamedTuple):
    """The position of a worker in the cluster, which a restarted worker process takes over.

    Attributes:
        node_id: The replica's node ID.
        number: The worker's number within the replica, from 0.
        workers: The number of workers that the replica has.
    """

    node_id: str
    number: int = 0
    workers: int = 1

    def has_served(self, subscription: DiscoverySubscription) -> bool:
        """Return whether this slot is responsible for a stream. Worker 0 inherits the streams of removed workers."""
        node_id, number = slot_of(subscription)
        return node_id == self.node_id and (
            number == self.number or (self.number == 0 and number >= self.workers)
        )


def subscription_id(node_id: str, worker: int, unique: str) -> str:
    """Return the subscription ID for a stream that this worker serves.

    Args:
        unique: A value that distinguishes the stream from all others of the slot.
    """
    return f"{node_id}/{worker}/{unique}"


def slot_of(subscription: DiscoverySubscription) -> tuple[str, int]:
    """Return the node ID and worker number of the slot that served a stream; ("", 0) if its ID has another form."""
    node_id, _, rest = subscription.id.partition("/")
    worker, separator, _ = rest.partition("/")
    return (node_id, int(worker)) if separator and worker.isdecimal() else ("", 0)


# --- start and end of streams --------------------------------------------------------------


def newest(insight: Resource | None) -> DiscoverySubscription | None:
    """Return the newest stream in an insight, which shows the state of the proxy."""
    subscriptions = insight.spec.subscriptions if insight is not None else ()
    return subscriptions[-1] if subscriptions else None


def is_open(subscription: DiscoverySubscription | None) -> bool:
    """Return whether a stream is open according to the log."""
    return subscription is not None and not subscription.disconnect_time


def record_connect[Insight: (DataplaneInsight, ZoneProxyInsight)](
    insight: Insight, stream: DiscoverySubscription, now: str
) -> Insight:
    """Return the insight with `stream` as its newest; the oldest subscriptions are dropped.

    Other streams that are still open in the insight are closed: their control plane may have failed, and a
    proxy has only one stream.
    """
    ended: list[DiscoverySubscription] = [
        subscription if subscription.disconnect_time else replace(subscription, disconnect_time=now)
        for subscription in insight.subscriptions
        if subscription.id != stream.id
    ]
    return replace(insight, subscriptions=(*ended, stream)[-SUBSCRIPTIONS_KEPT:])


def record_disconnect[Insight: (DataplaneInsight, ZoneProxyInsight)](
    insight: Insight,
    now: str,
    status: DiscoverySubscriptionStatus | None = None,
    *,
    unreachable: bool = False,
) -> Insight:
    """Return the insight with its newest stream marked as ended. An earlier disconnect time is kept.

    Args:
        now: The current time, as RFC 3339.
        status: The final status of the stream, if known.
        unreachable: Whether to mark the proxy as unreachable, because it has not reconnected in time.
    """
    last = insight.subscriptions[-1]
    ended = last.disconnect_time or now
    last = replace(last, disconnect_time=ended, status=status or last.status, silent=unreachable)
    return replace(insight, subscriptions=(*insight.subscriptions[:-1], last))


def record_status[Insight: (DataplaneInsight, ZoneProxyInsight)](
    insight: Insight, status: DiscoverySubscriptionStatus
) -> Insight:
    """Return the insight with a new status of its newest stream."""
    last = replace(insight.subscriptions[-1], status=status)
    return replace(insight, subscriptions=(*insight.subscriptions[:-1], last))


def newest_replaced(insight: Resource, stream: DiscoverySubscription, cause: str) -> Writes:
    """Return the write that replaces an insight's newest stream, on the condition that the insight is unchanged."""
    return _updated(insight, cause, subscriptions=(*insight.spec.subscriptions[:-1], stream))


def credential_replaced(insight: Resource, credential: Credential, cause: str) -> Writes:
    """Return the write that replaces an insight's token metadata, on the condition that it is unchanged."""
    return _updated(
        insight, cause, metadata={**insight.spec.metadata, CREDENTIAL: msgspec.to_builtins(credential)}
    )


def _updated(insight: Resource, cause: str, **fields: object) -> Writes:
    spec = replace(insight.spec, registered_version=registered_version(insight), **fields)
    unchanged = VersionIs(Key(*insight.key), insight.version)
    return Writes((put_of(Resource(*insight.key, spec=spec)),), (unchanged,), cause)


def reconnect_s(proxies: int, admitted_per_s: float) -> float:
    """Return the seconds that this number of proxies needs to reconnect after their replica has failed.

    Args:
        admitted_per_s: The number of streams that a replica admits per second; 0 for no limit.
    """
    return RECONNECT_S + (proxies / admitted_per_s if admitted_per_s else 0.0)


# --- ownership of a Dataplane --------------------------------------------------------------


def version_kept(insight: Resource | None, proxy: Resource) -> int | None:
    """Return the `registered_version` to record when a proxy sends a Dataplane that is already stored.

    Earlier releases did not record it. Dataplanes that were registered then are still deleted with their proxies.
    """
    last = newest(insight)
    is_old = last is not None and slot_of(last) == ("", 0)
    return proxy.version if is_old else registered_version(insight)


def ownership_kept(
    proxy: Resource, insight: Resource | None
) -> tuple[tuple[Write, ...], tuple[Precondition, ...]]:
    """Return the writes and preconditions that keep a Dataplane owned by its proxy when the control plane updates it.

    Add them to the transaction that writes the Dataplane. Both are empty if it does not belong to its proxy.
    """
    if insight is None or not belongs_to_proxy(proxy, insight):
        return (), ()
    changed = dataclasses.replace(insight, spec=replace(insight.spec, registered_version=THIS_VERSION))
    return (put_of(changed),), (VersionIs(Key(*insight.key), insight.version),)


# --- status of a stream --------------------------------------------------------------------


def stream_status(status: StreamStatus, now: str) -> DiscoverySubscriptionStatus:
    """Return the status of a stream for its insight: Kuma's counters, and the rejected resources."""
    rejections = [
        RejectedResource(type_url, name, rejection.version, rejection.message[:REASON_CHARS_MAX])
        for type_url, of_type in sorted(status.types.items())
        for name, rejection in sorted(of_type.rejections.items())
    ]

    def counted(*type_urls: str) -> DiscoveryServiceStats | None:
        types = [status.types[type_url] for type_url in type_urls if type_url in status.types]
        return _counters(types) if types else None

    return DiscoverySubscriptionStatus(
        last_update_time=now,
        total=_counters(status.types.values()),
        cds=counted(CLUSTER),
        eds=counted(ENDPOINT),
        lds=counted(LISTENER, FILTER),  # for Kuma, filters are a part of their listeners
        rds=counted(ROUTE),
        rejections=tuple(rejections[:REJECTIONS_MAX]),
    )


def _counters(types: Iterable[TypeStatus]) -> DiscoveryServiceStats:
    counters = list(types)
    counts = (
        sum(counter.sent for counter in counters),
        sum(counter.acked for counter in counters),
        sum(counter.rejected for counter in counters),
    )
    return DiscoveryServiceStats(*(str(count) if count else "" for count in counts))


def same_status(old: DiscoverySubscriptionStatus | None, new: DiscoverySubscriptionStatus) -> bool:
    """Return whether two statuses are equal except for their update times."""
    return old is not None and replace(old, last_update_time=new.last_update_time) == new


def record_certificate(old: MtlsInsight | None, issued: MtlsInsight, backends: Sequence[str]) -> MtlsInsight:
    """Return an insight's mTLS data, updated with the certificate that was issued to the proxy.

    Each new certificate counts as a regeneration, whichever replica issued it.

    Args:
        old: The mTLS data that the insight has now, if any.
        issued: The certificate's CA backend, and its times of issue and expiry.
        backends: The names of the CA backends and MeshTrusts that the mesh trusts.
    """
    before = old or MtlsInsight()
    renewed = before.last_certificate_regeneration != issued.last_certificate_regeneration
    return replace(
        issued,
        supported_backends=tuple(backends),
        certificate_regenerations=before.certificate_regenerations + renewed,
    )
