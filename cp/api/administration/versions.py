"""Endpoints of upgrades, for administrators."""

import asyncio
from itertools import islice

from aiohttp import web
from msgspec.structs import replace

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.routing import route
from cp.auth.rights import Right
from cp.http_errors import Problem
from cp.limits import INDEX_WAIT_S
from cp.migrations.startup import needs_migration
from cp.runtime.view.cluster_version import (
    target_of,
    unfinished_zone,
    upgrade_blockers,
    upgrade_txn,
    zones_below,
)
from cp.trail.keeper import Keeper
from cp.trail.segments import UPGRADED
from mesh.analysis.status.pending_precedence import pending_policies
from mesh.features import Feature, cluster_version
from raftmesh_api.cluster import DISCARD_UNREADABLE, FINISH_UPGRADE, DiscardedRecords, FinishedUpgrade
from raftstore.limits import TXN_PRECONDITIONS_MAX, TXN_WRITES_MAX
from raftstore.types import Delete, Key, Put, Txn, VersionIs


@route(FINISH_UPGRADE, right=Right.OPERATE, tag="cluster")
async def finish_upgrade(request: web.Request, context: Context) -> FinishedUpgrade:
    """Raise the cluster version, once all replicas support it; older releases are refused afterwards.

    On Global, all raftmesh zones must have finished first.
    Idempotent. A replica that is replaced by an older build at this very moment is refused afterwards.
    """
    actor = user_of(request, context).name
    view, status = context.live.view, await context.store.status()
    before, target = cluster_version(view), target_of(status)
    pending = pending_policies(view)
    if needs_migration(view):
        raise Problem(
            409,
            "Could not finish the upgrade",
            "the data is not migrated yet; retry when the replica is ready",
        )
    if target > before:
        if blockers := upgrade_blockers(status) or await _zone_blockers(context, target):
            raise Problem(409, "Could not finish the upgrade", "; ".join(blockers))
        txn = upgrade_txn(view, target, actor, "the upgrade is finished")
        if before < Feature.AUDIT_TRAIL.version <= target:
            txn = replace(txn, writes=(*txn.writes, Put(UPGRADED, b"")))
        await _commit(context, txn)
        await context.services.get(Keeper).copy_window()
    return FinishedUpgrade(previous_version=before, version=max(before, target), effective_policies=pending)


@route(DISCARD_UNREADABLE, right=Right.OPERATE, tag="cluster")
async def discard_unreadable(request: web.Request, context: Context) -> DiscardedRecords:
    """Delete the records that no replica can read.

    A replica serves this only while no other one can read its unreadable records.
    """
    actor = user_of(request, context).name
    unreadable = context.live.unreadable
    chosen = {
        Key(*key): unreadable[key] for key in islice(unreadable, min(TXN_PRECONDITIONS_MAX, TXN_WRITES_MAX))
    }
    if chosen:
        preconditions = tuple(VersionIs(key, record.version) for key, record in chosen.items())
        await _commit(
            context, Txn(tuple(map(Delete, chosen)), preconditions, actor, cause="no replica can read it")
        )
    names = ["/".join(filter(None, key)) for key in chosen]
    return DiscardedRecords(deleted=names, remaining=len(context.live.unreadable))


async def _zone_blockers(context: Context, target: int) -> list[str]:
    """Return a message with the remedy for each zone that has not reached a cluster version."""
    live, clock = context.live, asyncio.get_running_loop().time
    # The report of a zone that has just finished may still be on its way into the log.
    deadline = clock() + INDEX_WAIT_S
    while (links := zones_below(context.config, live.view, target)) and clock() < deadline:
        await live.wait_for(live.index + 1, deadline - clock())
    return [unfinished_zone(link) for link in links]


async def _commit(context: Context, txn: Txn) -> None:
    outcome = await context.store.submit(txn)
    if not outcome.applied:
        raise Problem(409, "Conflict", "write conflict: another request changed the same records; retry")
    await context.live.wait_for(outcome.index, INDEX_WAIT_S)
