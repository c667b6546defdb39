"""Endpoints of upgrades (ADR 71), for administrators.

POST /cluster/finish-upgrade        raises the cluster version to that of the replicas
POST /cluster/discard-unreadable    deletes the records that no replica can read
"""

from __future__ import annotations

from itertools import islice

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import informed
from cp.limits import INDEX_WAIT_S
from cp.net.answers import json_answer
from cp.problems import Problem
from cp.runtime.view.cluster_version import obstacles, raising, target_of
from mesh.features import cluster_version
from raftstore.limits import TXN_GUARDS_MAX, TXN_WRITES_MAX
from raftstore.types import Delete, Key, Txn, VersionIs


def routes(context: Context) -> list[web.RouteDef]:
    versions = _Versions(context)
    return [
        web.post("/cluster/finish-upgrade", versions.finish),
        web.post("/cluster/discard-unreadable", versions.discard),
    ]


class _Versions:
    def __init__(self, context: Context) -> None:
        self._context = context

    async def finish(self, request: web.Request) -> web.Response:
        """Idempotent. A replica that is replaced by an older build at this very moment is refused afterwards."""
        actor = await self._begin(request)
        view, status = self._context.live.view, await self._context.store.status()
        before, target = cluster_version(view), target_of(status)
        if target > before:
            if found := obstacles(status):
                raise Problem(409, "Could not finish the upgrade", "; ".join(found))
            await self._commit(raising(view, target, actor, "the upgrade is finished"))
        return json_answer({"previousVersion": before, "version": max(before, target)})

    async def discard(self, request: web.Request) -> web.Response:
        """A replica serves this only while no other one can read its unreadable records."""
        actor = await self._begin(request)
        unreadable = self._context.live.unreadable
        chosen = {
            Key(*key): unreadable[key] for key in islice(unreadable, min(TXN_GUARDS_MAX, TXN_WRITES_MAX))
        }
        if chosen:
            guards = tuple(VersionIs(key, each.version) for key, each in chosen.items())
            await self._commit(Txn(tuple(map(Delete, chosen)), guards, actor, cause="no replica can read it"))
        names = ["/".join(filter(None, key)) for key in chosen]
        return json_answer({"deleted": names, "remaining": len(self._context.live.unreadable)})

    async def _begin(self, request: web.Request) -> str:
        """Authorize the request, and wait for all that is committed. Returns the user's name."""
        context = self._context
        user = user_of(request, context)
        context.access.authorize_operation(user)
        if not await informed(context).wait_for(await context.store.read_index(), INDEX_WAIT_S):
            raise Problem(503, "Service unavailable", "this replica is behind; use another replica, or retry")
        return user.name

    async def _commit(self, txn: Txn) -> None:
        outcome = await self._context.store.submit(txn)
        if not outcome.applied:
            raise Problem(409, "Conflict", "write conflict: another request changed the same records; retry")
        await self._context.live.wait_for(outcome.index, INDEX_WAIT_S)
