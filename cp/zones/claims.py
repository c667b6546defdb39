"""Binds a zone name to one cluster, and to one of its connections at a time.

Two zones with one name would delete each other's resources: each takes the first list of the other for the whole
truth. So a control plane holds its name by an open subscription in the ZoneInsight before anything is exchanged, and
another one waits. A zone's new leader gets the name when the connection of the old one has ended, which a ping tells
within half a minute. If both stay, the second is refused, and both sides can see why.

| the name is held by | decision |
|---|---|
| nobody | take it |
| a replica of the same cluster of raftmesh, which the new connection proves with a secret | take it |
| a subscription that this replica does not serve any more, or of a replica that has failed | take it |
| any other connection, whatever instance id the new one names (users of the API can read it) | wait, at last refuse |

A name that a cluster of raftmesh has held stays its own while it is away. Another cluster is refused and recorded as
its rival, until the operator gives the name to it. That includes a cluster that was restored from a backup of the zone:
nothing tells it from a copy. But it has the zone's secret, so it is a guest meanwhile: it gets the resources of Global,
and nothing is taken from it. Zones of Kuma have no identity that survives a restart. So two of them that are never
connected at the same time are not told apart; the deletions of the second are held, because they look like a loss.

Comparing the resources of two claimants would prove nothing, because zones may have equal ones. A name is not given
away after a long absence, because the real zone would then be locked out after its worst outage.
"""

import asyncio
import logging
from collections.abc import Callable

import msgspec

from cp.runtime.provenance import ACTOR
from cp.runtime.view.live import LiveView
from cp.zones.removal import is_being_removed
from cp.zones.subscriptions import holder, open_subscription
from kds.epochs import is_current
from kds.events import position
from kds.link_status import holder_of
from kds.port import CallRefused
from kds.submission import submit_and_wait
from mesh.kinds.zone import ZONE_INSIGHT, KdsSubscription, Zone, ZoneInsight
from mesh.records import LINK_POSITION, ZONE_HOLDER
from mesh.records.links import Holder
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Absent, Exists, Key, Precondition, Txn, VersionIs, Write

log = logging.getLogger(__name__)

# Longer than a ping takes to find out that the previous connection is dead (kds/kuma/global_server.py).
HELD_S_MAX = 40.0
LOOK_S = 0.25
# The minimum interval between two writes that record a competing cluster for one zone name.
RIVAL_S = 5.0


class NotOwner(CallRefused):
    """The zone name belongs to another cluster."""


class Claims:
    """Acquires exclusive ownership of zone names for the connections to this replica.

    Args:
        serves: Returns whether this replica has a connection with a subscription ID.
        is_complete: Returns whether Global has created its initial resources. Zones wait for that, because they delete
            resources that are missing from the initial sync.
    """

    def __init__(
        self,
        store: Store,
        live: LiveView,
        node_id: str,
        serves: Callable[[str], bool],
        is_complete: Callable[[View], bool],
    ) -> None:
        self._store = store
        self._live = live
        self._node_id = node_id
        self._serves = serves
        self._is_complete = is_complete
        self._rival_at: dict[str, float] = {}

    async def take(
        self, zone: str, subscription: KdsSubscription, claimant: Holder, was_served: bool = False
    ) -> None:
        """Acquire the zone name for a connection, waiting if necessary. Raises CallRefused, or its subclass NotOwner.

        Args:
            was_served: Whether the claimant reports that it received its meshes from this Global.
        """
        clock = asyncio.get_running_loop().time
        deadline, reported = clock() + HELD_S_MAX, ""
        await self._live.become_current()
        while True:
            view = self._live.view  # the transaction fails if the holder changes while it is evaluated
            if not may_own(view, zone, claimant, was_served=was_served):
                await self._note_rival(view, zone, claimant)
                raise NotOwner("ALREADY_EXISTS", why_not_owner(view, zone, claimant))
            refusal = await self._refusal(view, zone, claimant)
            if refusal is None:
                txn = claim(view, zone, subscription, claimant)
                if (await submit_and_wait(txn, self._store, self._live)).applied:
                    return
                continue
            if clock() >= deadline:
                raise refusal
            if refusal.detail != reported:
                reported = refusal.detail
                log.info("zone %s: waiting: %s", zone, reported)
            await asyncio.sleep(LOOK_S)

    async def _note_rival(self, view: View, zone: str, rival: Holder) -> None:
        now, known = asyncio.get_running_loop().time(), holder_of(view, zone)
        stored = ZONE_HOLDER.stored(view, zone)
        if stored is None or known.rival == rival or now < self._rival_at.get(zone, 0.0):
            return
        self._rival_at[zone] = now + RIVAL_S
        put = put_of(ZONE_HOLDER.resource(msgspec.structs.replace(known, rival=rival), zone))
        cause = f"another cluster asks for the name of zone {zone}"
        await submit_and_wait(
            Txn((put,), (VersionIs(put.key, stored.version),), actor=ACTOR, cause=cause),
            self._store,
            self._live,
        )

    async def _refusal(self, view: View, zone: str, claimant: Holder) -> CallRefused | None:
        """Return the error for the zone if its name cannot be acquired now; otherwise None."""
        if not self._is_complete(view):
            return CallRefused("UNAVAILABLE", "Global is still creating its first resources")
        if is_being_removed(view, zone):
            reason = f"zone {zone!r} was deleted on Global, and its resources are being removed"
            return CallRefused("UNAVAILABLE", reason)
        held = holder(view, zone)
        if held is None or is_holder(view, zone, claimant):
            return None
        if held.global_instance_id == self._node_id:
            is_open = self._serves(held.id)
        else:
            is_open = await self._reaches(held.global_instance_id)
        if not is_open:
            return None
        return CallRefused(
            "ALREADY_EXISTS",
            f"the name {zone!r} belongs to another zone control plane, {held.zone_instance_id!r}, which has been "
            f"connected since {held.connect_time}; give each zone its own name (multizone.zone.name)",
        )

    async def _reaches(self, node_id: str) -> bool:
        try:
            status = await self._store.status()
        except StoreError:
            return True  # it cannot be known now
        return any(member.id == node_id and member.connected for member in status.members)


def is_holder(view: View, zone: str, claimant: Holder) -> bool:
    """Return whether a caller is the raftmesh cluster that owns the zone name."""
    known = holder_of(view, zone)
    # A record from before 0.3.0 has no log ID, which is then only in the stored sync position.
    own_log = known.log or position.read(view, zone)[0].cluster
    # A joining zone sends no log ID.
    is_same_log = not claimant.log or own_log in ("", claimant.log)
    return bool(claimant.key_hash) and known.key_hash == claimant.key_hash and is_same_log


def may_own(view: View, zone: str, claimant: Holder, *, was_served: bool = False) -> bool:
    """Return whether a cluster may use a zone name.

    An owner known only from Global's backup yields to a cluster that was served since: the zone may have been rebuilt
    after the backup.
    """
    known = holder_of(view, zone)
    is_later = (
        was_served and known.key_hash != claimant.key_hash and not is_current(view, ZONE_HOLDER.key(zone))
    )
    return not known.key_hash or is_later or is_holder(view, zone, claimant)


def is_guest(view: View, zone: str, claimant: Holder) -> bool:
    """Return whether a cluster was restored from a backup of the zone name's owner."""
    return holder_of(view, zone).key_hash == claimant.key_hash and not may_own(view, zone, claimant)


def why_not_owner(view: View, zone: str, rival: Holder) -> str:
    """Return the error message, with remedies, for a cluster whose zone name belongs to another cluster."""
    if is_guest(view, zone, rival):
        what = "was restored from a backup of the zone. It gets the resources of Global, but none are taken from it"
    else:
        what = "is a different cluster. Nothing is exchanged with it"
    return (
        f"the name {zone!r} belongs to the cluster that last connected from {holder_of(view, zone).address}; "
        f"the cluster at {rival.address} {what}. If it is a copy, stop it or give it its own name "
        f"(multizone.zone.name). If it replaces the zone, run `raftmesh confirm zone/{zone}` on Global"
    )


def why_name_is_taken(view: View, zone: str, claimant: Holder) -> str:
    """Return why a cluster that is about to join cannot have this name, with the remedies; "" if it can."""
    if is_holder(view, zone, claimant):
        return ""
    owner = holder_of(view, zone)
    if owner.key_hash:
        return (
            f"the name {zone!r} belongs to another cluster, last seen at {owner.address}; join under another name. "
            f"If this cluster replaces that one, first run `raftmesh zone remove {zone}` on Global"
        )
    # A Kuma zone has no identity. Unlike a raftmesh zone whose name was released, it has no position either.
    if ZONE_INSIGHT.get(view, "", zone) is not None and LINK_POSITION.stored(view, zone) is None:
        return (
            f"the name {zone!r} belongs to a Kuma zone; join under another name. "
            f"If this cluster replaces that zone, first run `raftmesh zone remove {zone}` on Global"
        )
    return ""


def waiting_rival(view: View, zone: str) -> str:
    """Return why a competing cluster was denied a zone's name; "" if there is none, or the owner is connected."""
    rival = holder_of(view, zone).rival
    return "" if rival is None or is_connected(view, zone) else why_not_owner(view, zone, rival)


def is_connected(view: View, zone: str) -> bool:
    """Return whether a zone has an open KDS subscription."""
    return holder(view, zone) is not None


def claim(view: View, zone: str, subscription: KdsSubscription, claimant: Holder) -> Txn:
    """Return the transaction that assigns a zone name to a subscription. It creates the Zone on first contact."""
    writes: list[Write] = []
    record = Key("Zone", "", zone)
    preconditions: list[Precondition] = [Exists(record)]
    if view.get(*record) is None:
        writes.append(put_of(Resource(*record, spec=Zone(enabled=True))))
        preconditions = [Absent(record)]
    key = ResourceKey("ZoneInsight", "", zone)
    stored = view.get(*key)
    before = stored.spec if stored is not None else ZoneInsight()
    insight = open_subscription(before, subscription, subscription.connect_time or "")
    writes.append(put_of(Resource(*key, spec=insight)))
    preconditions += [require_unchanged(view, key), require_unchanged(view, ZONE_HOLDER.key(zone))]
    if holder_of(view, zone) != claimant or not is_current(view, ZONE_HOLDER.key(zone)):
        writes.append(put_of(ZONE_HOLDER.resource(claimant, zone)))
    return Txn(tuple(writes), tuple(preconditions), actor=ACTOR, cause=f"zone {zone} has connected")
