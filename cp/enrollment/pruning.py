"""Deletes the records of join tokens that have expired (cp/enrollment/join_tokens.py)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from itertools import islice

from cp.enrollment.join_tokens import expired_records
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.leadership import leads
from cp.runtime.view.live import LiveView
from kds.submission import submit_and_wait
from raftstore.port import Store
from raftstore.types import Delete, Key, Txn, VersionIs

LOOK_S = 300.0
DELETED_PER_TXN = 500


async def prune_enrollments(store: Store, live: LiveView, clock: Callable[[], float] = time.time) -> None:
    """Delete them while this replica is the leader, until cancelled. clock: Unix seconds."""
    while True:
        await asyncio.sleep(LOOK_S)
        while (some := list(islice(expired_records(live.view, clock()), DELETED_PER_TXN))) and await leads(
            store
        ):
            writes = tuple(Delete(Key(*each.key)) for each in some)
            guards = tuple(VersionIs(Key(*each.key), each.version) for each in some)
            await submit_and_wait(
                Txn(writes, guards, actor=ACTOR, cause="join tokens have expired"), store, live
            )
