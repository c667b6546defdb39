"""Gives the name of a zone to one control plane at a time.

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
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

import msgspec

from cp.reconciliation.provisioning import ACTOR
from cp.view.live import LiveView
from cp.zones.removal import is_being_removed
from cp.zones.subscriptions import holder, opened
from kds.link_status import HOLDER, Holder, holder_of
from kds.port import CallRefused
from kds.submission import decided
from mesh.documents.codec import encode_value
from mesh.kinds.security.secrets import ConfigSpec
from mesh.kinds.zone import KdsSubscription, Zone, ZoneInsight
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Absent, Exists, Guard, Key, Put, Txn, VersionIs, Write

log = logging.getLogger(__name__)

# Longer than a ping takes to find out that the previous connection is dead (kds/kuma/global_server.py).
HELD_S_MAX = 40.0
LOOK_S = 0.25


class Claims:
    """Claims names for connections to this replica.

    serves: whether it has a connection with that subscription. is_complete: whether the view has all that Global
    creates by itself; a zone deletes what the first lists lack.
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

    async def take(self, zone: str, subscription: KdsSubscription, claimant: Holder) -> None:
        """Return when the connection holds the name of its zone. Raises CallRefused."""
        clock = asyncio.get_running_loop().time
        deadline, reported = clock() + HELD_S_MAX, ""
        await self._live.become_current()
        while True:
            view = self._live.view  # the transaction fails if the holder changes while it is judged
            refusal = await self._obstacle(view, zone, claimant)
            if refusal is None:
                txn = claim(view, zone, subscription, claimant)
                if (await decided(txn, self._store, self._live)).applied:
                    return
                continue
            if clock() >= deadline:
                raise refusal
            if refusal.detail != reported:
                reported = refusal.detail
                log.info("zone %s: waiting: %s", zone, reported)
            await asyncio.sleep(LOOK_S)

    async def _obstacle(self, view: View, zone: str, claimant: Holder) -> CallRefused | None:
        """Why the name cannot be taken now, for the log of the zone; None if it can."""
        if not self._is_complete(view):
            return CallRefused("UNAVAILABLE", "Global is still creating its first resources")
        if is_being_removed(view, zone):
            reason = f"zone {zone!r} was deleted on Global, and its resources are being removed"
            return CallRefused("UNAVAILABLE", reason)
        insight = view.get("ZoneInsight", "", zone)
        held = holder(insight.spec if insight is not None else None)
        if held is None or is_holder(view, zone, claimant.key_hash):
            return None
        if held.global_instance_id == self._node_id:
            is_connected = self._serves(held.id)
        else:
            is_connected = await self._reaches(held.global_instance_id)
        if not is_connected:
            return None
        return CallRefused(
            "ALREADY_EXISTS",
            f"the name {zone!r} belongs to another zone control plane, {held.zone_instance_id!r}, which is connected "
            f"since {held.connect_time}; give each zone its own name (multizone.zone.name)",
        )

    async def _reaches(self, node_id: str) -> bool:
        try:
            status = await self._store.status()
        except StoreError:
            return True  # it cannot be known now
        return any(member.id == node_id and member.connected for member in status.members)


def is_holder(view: View, zone: str, key_hash: str) -> bool:
    """Whether a call with this `ZoneCall.key_hash` is of the cluster that claimed the name last."""
    return bool(key_hash) and holder_of(view, zone).key_hash == key_hash


def claim(view: View, zone: str, subscription: KdsSubscription, claimant: Holder) -> Txn:
    """The transaction by which a subscription gets the name of a zone. It creates the Zone at the first contact."""
    writes: list[Write] = []
    record = Key("Zone", "", zone)
    guards: list[Guard] = [Exists(record)]
    if view.get(*record) is None:
        writes.append(Put(record, encode_value(Resource(*ResourceKey(*record), spec=Zone(enabled=True)))))
        guards = [Absent(record)]
    key = ResourceKey("ZoneInsight", "", zone)
    stored = view.get(*key)
    before = stored.spec if stored is not None else ZoneInsight()
    insight = opened(before, subscription, subscription.connect_time or "")
    writes.append(Put(Key(*key), encode_value(Resource(*key, spec=insight))))
    guards.append(Absent(Key(*key)) if stored is None else VersionIs(Key(*key), stored.version))
    if holder_of(view, zone) != claimant:
        record, spec = (
            Key("Config", "", HOLDER + zone),
            ConfigSpec(config=msgspec.json.encode(claimant).decode()),
        )
        writes.append(Put(record, encode_value(Resource(*record, spec=spec))))
    return Txn(tuple(writes), tuple(guards), actor=ACTOR, cause=f"zone {zone} has connected")
