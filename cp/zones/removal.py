"""Removes what came from a zone that was deleted.

The transaction that deletes a Zone also writes a record `zone-removal.<zone>`. While it exists, the zone cannot
connect, and the leader deletes the zone's resources in transactions of limited size, then the record. So a removal
that was interrupted goes on, and a Zone that is merely absent, as after a restore, never deletes anything.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator

from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.leadership import leads
from cp.runtime.view.live import LiveView
from kds.rules.incoming import FromZone
from kds.submission import submit_and_wait
from mesh.reader import Reader
from mesh.records import RECORDS, ZONE_REMOVAL
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from mesh.view import View
from raftstore.port import Store
from raftstore.types import Delete, Exists, Key, Txn

log = logging.getLogger(__name__)

DELETED_PER_TXN = 500
LOOK_S = 5.0


def is_being_removed(reader: Reader, zone: str) -> bool:
    """Whether resources of a deleted zone of this name are still being removed."""
    return ZONE_REMOVAL.stored(reader, zone) is not None


def left_by(view: View, zone: str) -> Iterator[ResourceKey]:
    """Everything that came from a zone, and the records of its link."""
    rule = FromZone(zone)
    for kind in KINDS:
        yield from (stored.key for stored in view.list(kind) if rule.owns(stored))
    for record in RECORDS:
        if record.deleted_with_zone and record.stored(view, zone) is not None:
            yield record.key(zone)


async def remove_deleted_zones(store: Store, live: LiveView) -> None:
    """Remove what deleted zones have left, while this replica is the leader. Runs until cancelled."""
    while True:
        pending = ZONE_REMOVAL.suffixes(live.view)
        if pending and await leads(store):
            for zone in pending:
                await _remove(zone, store, live)
        await live.wait_for(live.index + 1, LOOK_S)
        await asyncio.sleep(0.1)


async def _remove(zone: str, store: Store, live: LiveView) -> None:
    record = Key(*ZONE_REMOVAL.key(zone))
    keys = list(left_by(live.view, zone))
    parts = [keys[at : at + DELETED_PER_TXN] for at in range(0, len(keys), DELETED_PER_TXN)]
    for some in (*parts, [ResourceKey(*record)]):
        txn = Txn(
            tuple(Delete(Key(*key)) for key in some),
            (Exists(record),),
            actor=ACTOR,
            cause=f"zone {zone} was deleted",
        )
        if not (await submit_and_wait(txn, store, live)).applied:
            return
    log.info("zone %s: deleted, with %d resources that came from it", zone, len(keys))
