"""Decides which proxies have gone and are to be removed; pure: time, members and changes are arguments.

One worker of each replica checks all insights. The decisions follow from the log, so nothing is left behind if a
replica stops between the end of a proxy and its removal: the other replicas, and its next process, see the same log.

| state in the log | action |
|---|---|
| a stream is open, on a replica that has failed | it is closed once the proxy had time to reconnect |
| the last stream has ended, and the proxy registered its Dataplane | both are deleted after the deregistration delay |
| the same, but it was interrupted, or a user wrote the Dataplane | they are deleted after the clean-up age |
| it was interrupted, but this replica, which kept running, had seen it alive | as if it had not been interrupted |
| there is an insight without a Dataplane | the insight is deleted |

If a replica has failed, the deregistration delay of its proxies begins then: the time to reconnect is a part of it.
Only a leader with a quorum decides that another replica has failed, and only if it was connected to it before. After
an outage of all replicas, or a restore, it is unknown whether the missing proxies are gone, unless most of the others
have reconnected (cp/proxy_lifecycle/stale_streams.py). A stream that is older than this process may have ended in such
an outage, so its proxy gets the time to return from that, even if its replica has run and failed since.

A wrong decision is corrected: a worker whose open stream is closed in the log opens it there again
(cp/proxy_lifecycle/served_proxies.py).

A deletion is guarded by the versions of what it deletes. So a Dataplane that a user has written meanwhile is kept, and
so is an insight with a newer status. Delays are measured with a monotonic clock from when a version was first
seen, not with the system clock.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from cp.proxy_lifecycle.presence import (
    PROXIES,
    belongs_to_proxy,
    has_acknowledged,
    insight_key,
    is_open,
    newest,
    proxy_key,
    slot_of,
)
from cp.proxy_lifecycle.served_proxies import closing
from cp.proxy_lifecycle.stale_streams import RETURN_S
from cp.reconciliation.provisioning import ACTOR
from cp.reconciliation.reconciler import Missing, Reconciler
from mesh.kinds.observability.insights import DiscoverySubscription
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.types import Absent, Delete, Key, VersionIs

# Time in which a proxy detects that its control plane has failed, and connects to another. With our runner, Envoy sends
# pings (every 5 s, with a timeout of 3 s); otherwise it relies on TCP keep-alive (10 s, and three probes of 10 s each).
PING_DETECTION_S = 12.0
TCP_DETECTION_S = 45.0
# An insight without a Dataplane is kept for this long: the two may be replicated from another zone in either order.
ORPHAN_S = 30.0
# The replica that served a proxy removes it; the others do so this much later if it has not.
OTHERS_S = 3.0
# A stale stream is closed within this time from when there is a quorum: RETURN_S after the start of its replica, which
# the leader waits for as long; and some seconds to write it.
STALE_S_MAX = 2 * RETURN_S + 15.0


@dataclass(frozen=True, slots=True)
class Delays:
    """Delays in seconds. returning_per_s: rate at which a replica admits reconnecting proxies; 0: no limit."""

    deregistration_s: float
    dataplane_age_s: float
    zone_proxy_age_s: float
    returning_per_s: float = 0.0


class _Seen(NamedTuple):
    """An insight and its proxy at one version each. since: when they were first seen here; before_s: their age then."""

    versions: tuple[int, int]
    since: float
    before_s: float


@dataclass(slots=True)
class _Replicas:
    """The state of the other replicas. connected: those reached now; lost: when each former one was lost.

    had: the largest number of proxies with an open stream to each replica since this one is the leader. most_are_back:
    for a replica that this one has never reached, whether most of them have connected to another one, once decided.
    """

    connected: set[str] = field(default_factory=set)
    lost: dict[str, float] = field(default_factory=dict)
    leading_since: float | None = None
    had: dict[str, int] = field(default_factory=dict)
    most_are_back: dict[str, bool] = field(default_factory=dict)


class Departures:
    """Checks all proxies of a zone for one replica. wall_time: returns RFC 3339, for the insights."""

    def __init__(
        self,
        node_id: str,
        zone: str,
        delays: Delays,
        wall_time: Callable[[], str],
        request_id: Callable[[], str],
    ) -> None:
        self.reconciler = Reconciler(self, request_id)
        self._node_id = node_id
        self._zone = zone
        self._delays = delays
        self._wall_time = wall_time
        self._replicas = _Replicas()
        self._seen: dict[ResourceKey, _Seen] = {}
        self._open: dict[str, set[ResourceKey]] = {}  # node id -> proxies with an open stream to it
        self._open_at: dict[ResourceKey, str] = {}
        self._started = (0, 0)  # index, Unix milliseconds
        self._started_at = 0.0
        # The streams with a status change since this process started, by proxy: their replica was alive then.
        self._alive: dict[ResourceKey, str] = {}
        # The streams that were closed because their replica had failed, by proxy, and when it had.
        self._failed: dict[ResourceKey, tuple[str, float]] = {}

    # --- events ---------------------------------------------------------------------------

    def start(self, view: View, wall_ms: int, now: float) -> None:
        """Start with a current view. wall_ms: this machine's system clock, Unix milliseconds."""
        self._started_at = now
        insights = [insight for kind in PROXIES for insight in view.list(kind)]
        newest_ms = max((insight.modified_ms for insight in insights), default=0)
        self._started = view.index, min(wall_ms, newest_ms)
        self.changed(insight.key for insight in insights)

    def changed(self, keys: Iterable[ResourceKey]) -> None:
        """Enqueue the proxies of changed resources."""
        for key in keys:
            if key.kind in PROXIES:
                self.reconciler.enqueue(proxy_key(key))
            elif key.kind in INSIGHT_OF_KIND:
                self.reconciler.enqueue(key)

    def members(self, connected: Mapping[str, bool], now: float, *, leads: bool) -> None:
        """Update the members of the cluster. connected: whether this replica reaches each of them; leads: whether it
        is the leader and has a quorum."""
        replicas = self._replicas
        present = {node_id for node_id, is_connected in connected.items() if is_connected}
        lost = replicas.connected - present
        replicas.lost = {each: at for each, at in replicas.lost.items() if each not in present}
        replicas.lost |= dict.fromkeys(lost, now)
        replicas.connected = present
        if not leads:
            replicas.leading_since = None
        elif replicas.leading_since is None:
            replicas.leading_since, lost = now, set(self._open) - present
            replicas.had = {node_id: len(proxies) for node_id, proxies in self._open.items()}
            replicas.most_are_back = {}
        for node_id in lost if leads else ():
            for proxy in self._open.get(node_id, ()):
                self.reconciler.enqueue(proxy)

    # --- decisions ------------------------------------------------------------------------

    def judge(self, key: ResourceKey, view: View, now: float) -> Missing | float | None:
        """See reconciler.Judge."""
        proxy, insight = view.get(*key), view.get(*insight_key(key))
        last = newest(insight)
        self._note_open(key, None)
        if insight is None or (proxy is not None and proxy.zone not in ("", self._zone)):
            for known in (self._seen, self._alive, self._failed):
                known.pop(key, None)
            return None
        if proxy is not None and last is not None and is_open(last):
            self._seen.pop(key, None)
            self._failed.pop(key, None)
            if insight.version > self._started[0]:
                self._alive[key] = last.id
            self._note_open(key, slot_of(last)[0])
            return self._lost(key, insight, last, now)
        at = self._removal_at(key, proxy, insight, now)
        return at if now < at else _removal(key, proxy, insight)

    def _note_open(self, key: ResourceKey, node_id: str | None) -> None:
        """Record the replica to which a proxy has an open stream; None: it has none."""
        before = self._open_at.pop(key, None)
        if before is not None:
            self._open[before].discard(key)
        if node_id is not None:
            self._open_at[key] = node_id
            proxies = self._open.setdefault(node_id, set())
            proxies.add(key)
            self._replicas.had[node_id] = max(self._replicas.had.get(node_id, 0), len(proxies))

    def _lost(
        self, key: ResourceKey, insight: Resource, last: DiscoverySubscription, now: float
    ) -> Missing | float | None:
        """What to do about a stream that is open in the log."""
        replicas, (node_id, _) = self._replicas, slot_of(last)
        leading_since = replicas.leading_since
        if leading_since is None or node_id in replicas.connected:
            return None
        lost_at = replicas.lost.get(node_id)
        if lost_at is None:
            at = leading_since + RETURN_S
            interrupted = has_acknowledged(last) and not (now >= at and self._most_are_back(node_id))
        else:
            at, interrupted = max(lost_at, leading_since) + self._detection_s(node_id, insight), False
            if self._alive.get(key) != last.id:
                at = max(at, self._started_at + RETURN_S)
            self._failed[key] = last.id, lost_at
        return at if now < at else closing(key, insight, self._wall_time(), interrupted=interrupted)

    def _most_are_back(self, node_id: str) -> bool:
        """Whether most proxies of a replica have reconnected elsewhere: then a running one would have, too."""
        replicas = self._replicas
        if node_id not in replicas.most_are_back:
            waiting = len(self._open.get(node_id, ()))
            replicas.most_are_back[node_id] = 2 * waiting < replicas.had.get(node_id, 0)
        return replicas.most_are_back[node_id]

    def _detection_s(self, node_id: str, insight: Resource) -> float:
        """The time in which a proxy should reconnect after its replica has failed."""
        is_pinging = "dataplane.admin.socket" in (insight.spec.metadata or {})  # only our runner requests one
        rate = self._delays.returning_per_s
        waiting_s = len(self._open.get(node_id, ())) / rate if rate else 0.0
        return (PING_DETECTION_S if is_pinging else TCP_DETECTION_S) + waiting_s

    def _removal_at(self, key: ResourceKey, proxy: Resource | None, insight: Resource, now: float) -> float:
        """The time at which a proxy without a stream is to be deleted."""
        versions = insight.version, proxy.version if proxy is not None else 0
        seen = self._seen.get(key)
        if seen is None or seen.versions != versions:
            seen = self._seen[key] = _Seen(versions, now, self._before_s(proxy, insight))
        last = newest(insight)
        served_here = last is not None and slot_of(last)[0] == self._node_id
        since = seen.since + (0.0 if served_here else OTHERS_S)
        if proxy is None:
            return since + ORPHAN_S
        could_return = last is not None and (
            not last.interrupted or self._was_alive(key, last, insight, seen.since)
        )
        if could_return and belongs_to_proxy(proxy, insight):
            delay_s = self._delays.deregistration_s
            stream_id, failed_at = self._failed.get(key, ("", 0.0))
            if last is not None and stream_id == last.id:  # the delay began when the replica failed
                return max(since, failed_at + delay_s)
            return since + delay_s
        age_s = self._delays.dataplane_age_s if key.kind == "Dataplane" else self._delays.zone_proxy_age_s
        return since + max(age_s - seen.before_s, 0.0)

    def _was_alive(
        self, key: ResourceKey, last: DiscoverySubscription, insight: Resource, interrupted_at: float
    ) -> bool:
        """Whether the replica that served an interrupted stream was alive while this process was running. If so, the
        proxy could have reconnected to this replica.

        The replica changed the stream's status since then, or the stream was open for longer than a stale one can be.
        """
        was_open = insight.version > self._started[0] and interrupted_at >= self._started_at + STALE_S_MAX
        return was_open or self._alive.get(key) == last.id

    def _before_s(self, proxy: Resource | None, insight: Resource) -> float:
        """The minimum time for which the two had been unchanged when this process started.

        Three system clocks are involved: the leader's in the records, that of the replica that served the proxy in
        the insight, and our own. Each may be wrong. So the calculation uses the earliest possible "now" and the latest
        possible "then".
        """
        index, now_ms = self._started
        if insight.version > index or (proxy is not None and proxy.version > index):
            return 0.0
        last = newest(insight)
        ended_ms = _unix_ms(last.disconnect_time) if last is not None else 0
        then_ms = max(insight.modified_ms, ended_ms, proxy.modified_ms if proxy is not None else 0)
        return max(now_ms - then_ms, 0) / 1000


def _removal(key: ResourceKey, proxy: Resource | None, insight: Resource) -> Missing:
    """Delete a proxy and its insight, if both still have the checked versions."""
    own = Key(*insight.key)
    unchanged = VersionIs(own, insight.version)
    if proxy is None:
        return Missing((Delete(own),), (unchanged, Absent(Key(*key))), ACTOR, "insights without a proxy")
    guards = (unchanged, VersionIs(Key(*key), proxy.version))
    return Missing((Delete(Key(*key)), Delete(own)), guards, ACTOR, "proxies left and did not come back")


def _unix_ms(time_text: str | None) -> int:
    """0 for what cannot be read."""
    try:
        return int(datetime.fromisoformat(time_text or "").timestamp() * 1000)
    except ValueError:
        return 0
