"""Decide when proxies are marked as unreachable, and when they are deleted. This module does no I/O.

One worker of each replica checks all insights. The decisions follow from the log, so nothing is left behind if a
replica stops between the end of a proxy and its removal: the other replicas, and its next process, see the same log.

| state in the log | action |
|---|---|
| a stream is open at a replica that the leader has lost | it is closed as unreachable, after the time to reconnect |
| the last stream has ended without deregistering | it is marked as unreachable after half of the deregistration delay |
| the stream has ended, and the proxy deregistered or was revoked | it is deleted after the deregistration delay |
| the proxy is unreachable | it is deleted after the retention time, unless it is held (mesh/proxies/unreachable.py) |
| the instance is revoked | a deregistration is recorded for it, which takes it out of all endpoints |
| there is an insight without a Dataplane | the insight is deleted |

A resource that a user wrote is deleted only after the cleanup age. That age also ends the hold on proxies that became
unreachable in large numbers, but never the hold on the last proxy of a service. A pod's proxy is deleted only with its
pod.

Marking a running proxy as unreachable is harmless, so it needs no proof: callers still use it if they need it, and the
worker that serves its stream records it as open again (cp/proxies/lifecycle/served_proxies.py).

A deletion requires that the resource and its insight still have the checked versions. So a Dataplane that a user has
written meanwhile is kept, and so is an insight with a newer status. Delays are measured with a monotonic clock from
when a version was first seen, not with the system clock.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from cp.auth.issued.holders import has_revoked_token
from cp.proxies.lifecycle.duplicates import reserved_s
from cp.proxies.lifecycle.presence import is_open, newest, newest_replaced, reconnect_s, slot_of
from cp.proxies.lifecycle.served_proxies import disconnect_writes
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.admission.zone_naming import current_name
from mesh.kinds.proxies.pods import is_pod
from mesh.kinds.security.revoked_instances import instance_of, revoked_instances
from mesh.proxies.insights import PROXIES, belongs_to_proxy, insight_key, proxy_key
from mesh.proxies.readiness import has_deregistered
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.proxies.unreachable import TOGETHER_MS, Hold, unreachable_proxies
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.types import Absent, Delete, Key, VersionIs

# An insight without a Dataplane is kept for this long: the two may be replicated from another zone in either order.
ORPHAN_S = 30.0
# The replica that served a proxy acts first; the others do so this much later if it has not.
OTHERS_S = 3.0
# A new leader deletes no unreachable proxy for this long, and a held one is checked again after it. After an outage of
# all replicas, running proxies are back within this time, and the others are known to be unreachable.
RECHECK_S = 60.0
# Computing a mesh's holds reads all its proxies, so the result is cached for this long.
HOLDS_VALID_S = 1.0


@dataclass(frozen=True, slots=True)
class Delays:
    """The settings that decide when proxies are marked as unreachable or deleted. Times are in seconds.

    Attributes:
        deregistration_s: How long a self-registered proxy is kept after a graceful deregistration.
        retention_s: How long a self-registered proxy is kept after it has become unreachable.
        dataplane_age_s: The cleanup age, after which a disconnected Dataplane is deleted even if a user wrote it.
        zone_proxy_age_s: The cleanup age of ZoneIngresses and ZoneEgresses.
        returning_per_s: The number of reconnecting proxies that a replica admits per second; 0 for no limit.
        holds: Whether unreachable proxies are kept while they are the last of their service, or if many became
            unreachable at once.
    """

    deregistration_s: float
    retention_s: float
    dataplane_age_s: float
    zone_proxy_age_s: float
    returning_per_s: float = 0.0
    holds: bool = True


class _Seen(NamedTuple):
    """An observation of a disconnected proxy, from which its delays are measured.

    Attributes:
        versions: The versions of the insight and of the proxy's resource; the latter is 0 if there is no resource.
        since: The monotonic time in seconds at which this process first saw these versions.
        before_s: The minimum number of seconds for which they had been unchanged by then.
        is_unreachable: Whether the insight marks the proxy as unreachable.
    """

    versions: tuple[int, int]
    since: float
    before_s: float
    is_unreachable: bool

    @property
    def period(self) -> int:
        """The number of the time window in which the proxy's records last changed.

        Proxies that became unreachable together are in the same window or in adjacent ones.
        """
        return int((self.since - self.before_s) * 1000 // TOGETHER_MS)


class Departures:
    """Decides, for one replica, which of the zone's proxies to mark as unreachable or to delete.

    Args:
        node_id: This replica's node ID.
        zone: The configured name of the zone.
        wall_time: Returns the current time as RFC 3339, as insights record it.
        enqueue: Schedules a call of `reconcile` for a proxy.
    """

    def __init__(
        self,
        node_id: str,
        zone: str,
        delays: Delays,
        wall_time: Callable[[], str],
        enqueue: Callable[[ResourceKey], object],
    ) -> None:
        self._enqueue = enqueue
        self._node_id = node_id
        self._zone = zone
        self._delays = delays
        self._wall_time = wall_time
        self._started = (0, 0)  # the log index and the time in Unix milliseconds when `start` was called
        self._leading_since = math.inf
        self._reached: set[str] = set()  # the node IDs of the replicas that this one reaches
        self._lost_at: dict[str, float] = {}  # when contact was lost, by node ID
        self._open_at: dict[ResourceKey, str] = {}  # the node ID of the replica that serves each proxy
        self._open: Counter[str] = Counter()  # the number of open streams, by node ID
        self._seen: dict[ResourceKey, _Seen] = {}  # the proxies without a stream
        self._holds: dict[str, dict[ResourceKey, Hold | None]] = {}  # by mesh
        self._holds_until = -math.inf
        # When an unreachable proxy last reconnected, by its mesh and the `_Seen.period` in which it became unreachable.
        self._returned_at: dict[tuple[str, int], float] = {}

    # --- events ---------------------------------------------------------------------------

    def start(self, view: View, wall_ms: int) -> None:
        """Schedule the first check of every proxy that has an insight, for whether to mark or delete it.

        Args:
            view: A view that a quorum has confirmed to be current.
            wall_ms: The current time, in Unix milliseconds.
        """
        insights = [insight for kind in PROXIES for insight in view.list(kind)]
        newest_ms = max((insight.modified_ms for insight in insights), default=0)
        self._started = view.index, min(wall_ms, newest_ms)
        self.changed(insight.key for insight in insights)

    def changed(self, keys: Iterable[ResourceKey]) -> None:
        """Enqueue the proxies that are affected by changes of these proxies, insights or token revocation lists."""
        for key in keys:
            if key.kind in PROXIES:
                self._enqueue(proxy_key(key))
            elif key.kind in INSIGHT_OF_KIND:
                self._enqueue(key)
            elif key.kind in ("Secret", "GlobalSecret") and "-token-revocations" in key.name:
                self.changed(self._seen)
                self.changed(proxy for proxy in self._open_at if proxy.mesh == key.mesh)

    def members(self, connected: Mapping[str, bool], now: float, *, leads: bool) -> None:
        """Update which replicas are reachable. On the leader, enqueue the proxies of those that are not.

        Args:
            connected: Whether this replica reaches each member of the cluster, by node ID.
            leads: Whether this replica is the leader and has a quorum.
        """
        reached = {node_id for node_id, is_connected in connected.items() if is_connected}
        lost, self._reached = self._reached - reached, reached
        self._lost_at |= dict.fromkeys(lost, now)
        is_new_leader = leads and math.isinf(self._leading_since)
        self._leading_since = min(self._leading_since, now) if leads else math.inf
        if is_new_leader or (leads and lost):
            self.changed(key for key, node_id in self._open_at.items() if node_id not in reached)

    # --- state ----------------------------------------------------------------------------

    def unreachable(self, view: View, now: float) -> dict[str, Mapping[ResourceKey, Hold | None]]:
        """Return the unreachable proxies by mesh, each with the reason why its removal is held, or None.

        Zone proxies are under the mesh "". Call this regularly, because it also prunes old records of reconnections.
        """
        self._returned_at = {group: at for group, at in self._returned_at.items() if now < at + RECHECK_S}
        found = {mesh: self._holds_of(mesh, view, now) for mesh in {key.mesh for key in self._seen}}
        return {mesh: holds for mesh, holds in found.items() if holds}

    def _holds_of(self, mesh: str, view: View, now: float) -> Mapping[ResourceKey, Hold | None]:
        """Return a mesh's unreachable proxies with their holds, from a cache that is at most HOLDS_VALID_S old."""
        if now >= self._holds_until:
            self._holds, self._holds_until = {}, now + HOLDS_VALID_S
        if mesh not in self._holds:
            unreachable = unreachable_proxies(view, mesh, current_name(view, self._zone))
            self._holds[mesh] = {
                proxy.key: proxy.hold if self._delays.holds else None for proxy in unreachable
            }
        return self._holds[mesh]

    # --- decisions ------------------------------------------------------------------------

    def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        """Return the writes that mark a proxy as unreachable or deregistered, or that delete it.

        If nothing is due yet, return the time at which to check again, or None if there is nothing to wait for.
        """
        proxy, insight = view.get(*key), view.get(*insight_key(key))
        last = newest(insight)
        if key in self._open_at:
            self._open[self._open_at.pop(key)] -= 1
        if insight is None or (proxy is not None and proxy.zone not in ("", current_name(view, self._zone))):
            self._seen.pop(key, None)
            return None
        if (
            proxy is not None
            and last is not None
            and last.state != "goodbye"
            and self._is_revoked_instance(proxy, view)
        ):
            return newest_replaced(insight, replace(last, state="goodbye"), "instances were revoked")
        node_id = slot_of(last)[0] if last is not None else ""
        if proxy is not None and is_open(last):
            if (away := self._seen.pop(key, None)) and away.is_unreachable and self._delays.holds:
                self._returned_at[key.mesh, away.period] = now
            self._open_at[key] = node_id
            self._open[node_id] += 1
            return self._lost(key, insight, node_id, now)
        seen = self._see(key, proxy, insight, now)
        since = seen.since + (0.0 if node_id == self._node_id else OTHERS_S)
        if proxy is None:
            at = since + ORPHAN_S
        elif last is not None and not has_deregistered(insight) and not _is_revoked(proxy, insight, view):
            if last.silent:
                return None if is_pod(proxy) else self._expiry(proxy, insight, seen, view, now)
            return self._mark_unreachable(key, insight, since + self._delays.deregistration_s / 2, now)
        elif is_pod(proxy):
            return None
        elif belongs_to_proxy(proxy, insight):
            at = since + self._delays.deregistration_s
            # Without the Dataplane, a refused clone would take the name. With a revoked token, it cannot.
            if (left_s := reserved_s(insight, self._wall_time())) and not _is_revoked(proxy, insight, view):
                at = max(at, now + left_s)
        else:
            at = since + self._age_s(key) - seen.before_s
        return at if now < at else _removal(key, proxy, insight)

    def _is_revoked_instance(self, proxy: Resource, view: View) -> bool:
        revoked = revoked_instances(view, proxy.mesh)
        return (
            bool(revoked)
            and instance_of(proxy.mesh, current_name(view, self._zone), proxy.name, proxy.labels).id
            in revoked
        )

    def _lost(self, key: ResourceKey, insight: Resource, node_id: str, now: float) -> Result:
        """Mark a proxy as unreachable if the leader has lost the replica that served it, and it has not reconnected.

        Returns:
            The writes, or the time at which they are due. None if this replica is not the leader, or reaches that one.
        """
        if math.isinf(self._leading_since) or node_id in self._reached:
            return None
        lost_at = max(self._lost_at.get(node_id, -math.inf), self._leading_since)
        at = lost_at + reconnect_s(self._open[node_id], self._delays.returning_per_s)
        return self._mark_unreachable(key, insight, at, now)

    def _mark_unreachable(self, key: ResourceKey, insight: Resource, at: float, now: float) -> Writes | float:
        """Return the writes that mark a proxy as unreachable if the time `at` has come; otherwise that time."""
        return at if now < at else disconnect_writes(key, insight, self._wall_time(), is_late=True)

    def _expiry(
        self, proxy: Resource, insight: Resource, seen: _Seen, view: View, now: float
    ) -> Writes | float:
        """Return the writes that delete an unreachable proxy or, if it must be kept, the time to check again."""
        key, began = proxy.key, seen.since - seen.before_s
        age_s = self._age_s(key)
        kept_s = min(self._delays.retention_s, age_s) if belongs_to_proxy(proxy, insight) else age_s
        if now < began + kept_s:
            return began + kept_s
        recheck_s = max(min(RECHECK_S, kept_s), HOLDS_VALID_S)
        if now < self._leading_since + recheck_s:
            return min(now, self._leading_since) + recheck_s
        hold = self._holds_of(key.mesh, view, now).get(key, "last")  # keep it if the cache predates it
        if hold == "last":
            return now + recheck_s
        if hold == "many" and now < began + age_s:
            return min(now + recheck_s, began + age_s)
        # The first proxies that return after an outage end the hold of the others, which may be about to follow.
        returned_at = max(self._returned_at.get((key.mesh, seen.period + n), -math.inf) for n in (-1, 0, 1))
        if now < (at := min(returned_at + recheck_s, began + age_s)):
            return at
        return _removal(key, proxy, insight, "proxies stayed unreachable")

    def _age_s(self, key: ResourceKey) -> float:
        return self._delays.dataplane_age_s if key.kind == "Dataplane" else self._delays.zone_proxy_age_s

    def _see(self, key: ResourceKey, proxy: Resource | None, insight: Resource, now: float) -> _Seen:
        """Return the observation of a disconnected proxy. A new one begins if its resource or insight has changed."""
        versions = insight.version, proxy.version if proxy is not None else 0
        seen = self._seen.get(key)
        if seen is None or seen.versions != versions:
            seen = self._seen[key] = _Seen(
                versions, now, self._before_s(proxy, insight), insight.spec.is_unreachable
            )
        return seen

    def _before_s(self, proxy: Resource | None, insight: Resource) -> float:
        """Return the minimum seconds for which a proxy and its insight had been unchanged when this process started.

        Three system clocks are involved: the leader's in the records, that of the replica that served the proxy in the
        insight, and our own. Each may be wrong. So the calculation uses the earliest possible "now" and the latest
        possible "then".
        """
        index, now_ms = self._started
        if insight.version > index or (proxy is not None and proxy.version > index):
            return 0.0
        last = newest(insight)
        ended_ms = _unix_ms(last.disconnect_time) if last is not None else 0
        then_ms = max(insight.modified_ms, ended_ms, proxy.modified_ms if proxy is not None else 0)
        return max(now_ms - then_ms, 0) / 1000


def _is_revoked(proxy: Resource, insight: Resource, view: View) -> bool:
    """Return whether a proxy registered itself with a token that has since been revoked.

    Such a proxy must not be kept as an endpoint of last resort.
    """
    return belongs_to_proxy(proxy, insight) and has_revoked_token(view, insight)


def _removal(
    key: ResourceKey,
    proxy: Resource | None,
    insight: Resource,
    cause: str = "proxies left and did not come back",
) -> Writes:
    """Return the writes that delete a proxy and its insight, provided that neither has changed."""
    own = Key(*insight.key)
    unchanged = VersionIs(own, insight.version)
    if proxy is None:
        return Writes((Delete(own),), (unchanged, Absent(Key(*key))), "insights without a proxy")
    preconditions = (unchanged, VersionIs(Key(*key), proxy.version))
    return Writes((Delete(Key(*key)), Delete(own)), preconditions, cause)


def _unix_ms(time_text: str | None) -> int:
    """Convert an RFC 3339 time to Unix milliseconds; 0 if it is missing or invalid."""
    try:
        return int(datetime.fromisoformat(time_text or "").timestamp() * 1000)
    except ValueError:
        return 0
