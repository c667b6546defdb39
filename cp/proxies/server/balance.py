"""Balances the streams of proxies over the replicas: a replica far above the mean slowly ends some of its own.

After a replica restarts, its proxies stay connected to the other replicas: a stream only ends when something ends
it. So each replica counts the streams of all replicas (the insights of the proxies say where each is connected, and
every replica has them in its view), and one that is far above the mean ends a few of its streams. Their Envoys
connect to the next address in their list.

It is cautious on purpose: it waits after the set of replicas has changed, ends few streams at a time, and ignores a
surplus within the tolerance. A proxy that reconnects to the same replica (it may have no other address) is not
disconnected again for some time.

A worker that is cut off from its cluster ends all its streams (`send_away_while_cut_off`).
"""

import asyncio
import logging
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice

from cp.proxies.lifecycle.connections import Connection, Connections
from cp.runtime.settings.proxies import Streams
from cp.runtime.view.catch_up import CatchUp
from cp.runtime.view.live import LiveView
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.view import View
from raftstore.errors import StoreError
from raftstore.port import Member, Store
from xds.types import FILTER, LISTENER, ROUTE, SECRET

log = logging.getLogger(__name__)

REASON = "rebalancing: another replica serves fewer proxies"
# A surplus below this is not worth a reconnect.
SURPLUS_MIN = 3
# A proxy that was disconnected and came back is not disconnected again for this long.
SENT_AWAY_S = 3600.0
SENT_AWAY_KEPT = 10_000
# Interval at which a worker that is cut off looks for streams to end.
LOOK_S = 0.5


def streams_by_instance(view: View) -> dict[str, int]:
    """Return the number of open streams of each control-plane process, according to the insights."""
    counts: dict[str, int] = {}
    for kind in INSIGHT_OF_KIND.values():
        for insight in view.list(kind):
            subscriptions = insight.spec.subscriptions
            if subscriptions and not subscriptions[-1].disconnect_time:
                instance = subscriptions[-1].control_plane_instance_id
                counts[instance] = counts.get(instance, 0) + 1
    return counts


def surplus(mine: int, siblings: int, elsewhere: int, replicas: int, tolerance: float) -> int:
    """Return how many xDS streams this process should close in order to balance the replicas.

    Args:
        mine: The streams of this process.
        siblings: The streams of this replica's other processes, each of which closes its share of the surplus.
        elsewhere: The streams of other replicas.
        replicas: The number of replicas that can serve.
    """
    of_replica = mine + siblings
    if replicas < 2 or not mine:
        return 0
    mean = (of_replica + elsewhere) / replicas
    over = of_replica - math.ceil(mean * (1 + tolerance))
    return math.ceil(over * mine / of_replica) if over >= SURPLUS_MIN else 0


@dataclass(slots=True)
class Shedding:
    """Chooses the proxies to disconnect; keeps the state between checks. Pure: the time is an argument."""

    settings: Streams
    _members: frozenset[str] = frozenset()
    _since: float = -math.inf
    _sent_away: dict[str, float] = field(default_factory=dict)

    def choose(self, members: Iterable[str], too_many: int, nodes: Sequence[str], now: float) -> list[str]:
        """Return the node IDs of the proxies to disconnect now.

        Args:
            too_many: The number of surplus streams.
        """
        present = frozenset(members)
        if present != self._members:
            self._members, self._since = present, now
        if now - self._since < self.settings.balance_settle:
            return []
        for node_id in [moved_id for moved_id, at in self._sent_away.items() if now - at > SENT_AWAY_S]:
            del self._sent_away[node_id]
        share = max(1, int(self.settings.balance_per_second * self.settings.balance_interval))
        chosen = [candidate_id for candidate_id in nodes if candidate_id not in self._sent_away][
            : min(too_many, share)
        ]
        if len(self._sent_away) < SENT_AWAY_KEPT:
            self._sent_away.update(dict.fromkeys(chosen, now))
        return chosen


class Balancer:
    """Periodically closes this process's surplus xDS streams, so that their proxies move to other replicas.

    Args:
        instance: This process's name in insights.
        alone: Whether it is its replica's only worker. If so, insights that name another process of the replica are
            outdated.
    """

    def __init__(
        self,
        store: Store,
        connections: Connections,
        settings: Streams,
        instance: str,
        node_id: str,
        *,
        alone: bool,
    ) -> None:
        self._store = store
        self._connections = connections
        self._settings = settings
        self._instance, self._alone = instance, alone
        self._own = own_prefix(instance, node_id)
        self._shedding = Shedding(settings)
        self.sent_away = 0

    async def run(self, live: LiveView) -> None:
        """Check until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(self._settings.balance_interval)
            await self.check(live.view, loop.time())

    async def check(self, view: View, now: float) -> list[str]:
        """Disconnect surplus proxies. Returns the ids of their nodes."""
        try:
            members = (await self._store.status()).members
        except StoreError:
            return []  # the replicas that serve are unknown
        serving = [member.id for member in members if serves(member)]
        siblings, elsewhere = self._others(view)
        mine, tolerance = len(self._connections), self._settings.balance_tolerance
        too_many = surplus(mine, siblings, elsewhere, len(serving), tolerance)
        candidates = self._newest_first() if too_many else []
        by_node = {candidate.stream.node_id: candidate for candidate in candidates}
        chosen = self._shedding.choose(serving, too_many, list(by_node), now)
        if chosen:
            log.info(
                "stream balancing: %d surplus streams, closing %d so that they move to other replicas",
                too_many,
                len(chosen),
            )
        for number, node_id in enumerate(chosen):
            self.sent_away += 1
            by_node[node_id].stream.end("UNAVAILABLE", REASON)
            if number + 1 < len(chosen):
                await asyncio.sleep(1 / self._settings.balance_per_second)
        return chosen

    def _others(self, view: View) -> tuple[int, int]:
        """Return the stream counts of this replica's other processes, and of other replicas."""
        siblings = elsewhere = 0
        for instance, count in streams_by_instance(view).items():
            if not instance.startswith(self._own):
                elsewhere += count
            elif instance != self._instance and not self._alone:
                siblings += count
        return siblings, elsewhere

    def _newest_first(self) -> list[Connection]:
        """Return the connections, newest first, because those are the proxies that failed over from another replica."""
        return sorted(self._connections, key=lambda candidate: candidate.since_ms, reverse=True)


async def send_away_while_cut_off(
    catch_up: CatchUp, live: LiveView, connections: Connections, per_second: float
) -> None:
    """Close the xDS streams whenever this worker is cut off from its cluster, so that proxies try other replicas.

    This runs until cancelled. A proxy that returns is kept for longer each time (cp/runtime/view/catch_up.py).

    Args:
        per_second: The maximum rate at which streams are closed; 0 for no limit.
    """
    clock = asyncio.get_running_loop().time
    while True:
        await catch_up.until_cut_off()
        visits, leave_at = catch_up.visits, dict.fromkeys(connections, clock())
        log.warning("sending %d proxies to other replicas: %s", len(leave_at), live.cut_off)
        while visits is catch_up.visits:
            now = clock()
            leave_at = {
                visitor: leave_at[visitor]
                if visitor in leave_at
                else now + visits.stay_s(visitor.stream.node_id)
                for visitor in connections
            }
            due = (visitor.stream for visitor, at in leave_at.items() if at <= now and _can_leave(visitor))
            for stream in list(islice(due, math.ceil(per_second * LOOK_S) or None)):
                visits.count(stream.node_id)
                stream.end(
                    "UNAVAILABLE", f"this replica is cut off: {live.cut_off}; connect to another replica"
                )
            await asyncio.sleep(LOOK_S)


def _can_leave(connection: Connection) -> bool:
    """Return whether a proxy may be disconnected, because it has a complete configuration.

    One that received only half of it here would get no more if it reconnected.
    """
    session = connection.stream.session
    return (
        session.only_certificates
        or session.had_some(LISTENER)
        or session.has_responded(LISTENER, FILTER, ROUTE, SECRET)
    )


def own_prefix(instance: str, node_id: str) -> str:
    """The common prefix of the names of this replica's processes: HOST-NODE-, before the number of the process."""
    head, separator, _ = instance.rpartition("-")
    return head + separator if head.endswith(f"-{node_id}") else instance


def serves(member: Member) -> bool:
    """Return whether proxies can connect to this replica."""
    return member.connected and member.role != "unknown" and member.wanted != "removed"
