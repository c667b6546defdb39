"""Keeps the clusters of a removed listener for as long as Envoy drains it.

A draining listener serves one more request on each open connection, and responds with 503 if its cluster is gone. That
matters in a pod: when a Service leaves the mesh, its address goes on working, so no request needs to fail.
"""

import math
from collections.abc import Iterable, Mapping

from xds.protocol.subscription import Subscription
from xds.types import CHECKED, CLUSTER, ENDPOINT, LISTENER, Delta, Snapshot

# The drain begins when the client has applied the removal, which is later than we send it.
MARGIN_S = 2.0


class LingeringClusters:
    """The clusters that one stream has not removed yet, with their last endpoints. Nothing else waits for them."""

    def __init__(self, subscriptions: Mapping[str, Subscription], drain_time_s: float) -> None:
        self._subscriptions = subscriptions
        self._drain_time_s = drain_time_s
        self._drains_until = -math.inf
        self._has_lost_listener = False
        self._removed: list[str] = []
        self._until: dict[str, float] = {}

    def note(self, deltas: Iterable[Delta]) -> None:
        """Record the removed listeners and clusters for the next `hold`."""
        for delta in deltas:
            if delta.type_url == LISTENER and delta.removed:
                self._has_lost_listener = True
            elif delta.type_url == CLUSTER:
                self._removed += delta.removed

    def hold(self, snapshot: Snapshot, now: float) -> None:
        """Withhold the removal of lingering clusters, until they expire or are in the snapshot again."""
        if self._has_lost_listener:
            self._drains_until = now + self._drain_time_s + MARGIN_S
        if now < self._drains_until:
            self._until |= dict.fromkeys(filter(self._has_endpoints, self._removed), self._drains_until)
        self._has_lost_listener, self._removed = False, []

        for name, until in list(self._until.items()):
            has_ended = now >= until or name in snapshot.get(CLUSTER, ())
            if has_ended:
                del self._until[name]
            for type_url, names in ((CLUSTER, {name}), (ENDPOINT, {name, name + CHECKED})):
                subscription = self._subscriptions[type_url]
                if has_ended:
                    subscription.changed(names & subscription.has.keys())
                else:
                    subscription.dirty -= names - subscription.forced

    def deadline(self) -> float:
        """Return the time at which the next cluster is removed; infinity if none lingers."""
        return min(self._until.values(), default=math.inf)

    def _has_endpoints(self, cluster: str) -> bool:
        """Return whether the client has this cluster with EDS endpoints. External clusters are removed immediately."""
        clusters, endpoints = self._subscriptions.get(CLUSTER), self._subscriptions.get(ENDPOINT)
        if clusters is None or endpoints is None:
            return False
        return cluster in clusters.has and not endpoints.has.keys().isdisjoint((cluster, cluster + CHECKED))
