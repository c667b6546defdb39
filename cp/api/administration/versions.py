"""Endpoints of upgrades (ADR 71), for administrators."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import synced_view
from cp.api.routing import route
from cp.auth.rights import Right
from cp.http_errors import Problem
from cp.limits import INDEX_WAIT_S
from cp.runtime.settings.federation import is_federated
from cp.runtime.view.cluster_version import target_of, upgrade_blockers, upgrade_txn
from mesh.features import Feature, cluster_version
from mesh.policy.binding import BINDABLE_KINDS
from mesh.resource import BINDING, is_binding
from mesh.view import View
from mesh.wording import some_of
from raftmesh.api.cluster import DISCARD_UNREADABLE, FINISH_UPGRADE, DiscardedRecords, FinishedUpgrade
from raftstore.limits import TXN_PRECONDITIONS_MAX, TXN_WRITES_MAX
from raftstore.types import Delete, Key, Txn, VersionIs


@route(FINISH_UPGRADE, right=Right.OPERATE, tag="cluster")
async def finish_upgrade(request: web.Request, context: Context) -> FinishedUpgrade:
    """Raise the cluster version, once all replicas support it; older releases are refused afterwards.

    Idempotent. A replica that is replaced by an older build at this very moment is refused afterwards.
    """
    actor = await _begin(request, context)
    view, status = context.live.view, await context.store.status()
    before, target = cluster_version(view), target_of(status)
    if target > before:
        if blockers := [*upgrade_blockers(status), *_unchecked_bindings(context, view)]:
            raise Problem(409, "Could not finish the upgrade", "; ".join(blockers))
        await _commit(context, upgrade_txn(view, target, actor, "the upgrade is finished"))
    return FinishedUpgrade(previous_version=before, version=max(before, target))


def _unchecked_bindings(context: Context, view: View) -> Iterator[str]:
    """Yield a blocker if policies were made binding under an earlier release, which let any author set the label.

    A team could otherwise prepare its own exception from the binding policies that the platform writes later.
    """
    if Feature.BINDING_POLICIES.is_enabled(view):
        return
    policies = [policy for kind in BINDABLE_KINDS for policy in view.list(kind) if is_binding(policy.labels)]
    # Copies are checked by the cluster that wrote them.
    if context.config.mode == "global":
        policies = [policy for policy in policies if policy.origin != "zone"]
    elif is_federated(context.config, view):
        policies = [policy for policy in policies if policy.origin != "global"]
    if names := [f"{policy.kind} {policy.mesh}/{policy.name}" for policy in policies]:
        yield (
            f"an earlier release accepted the label {BINDING} on {some_of(names)} without checking the author; "
            "remove it, and add it again after the upgrade if you want it"
        )


@route(DISCARD_UNREADABLE, right=Right.OPERATE, tag="cluster")
async def discard_unreadable(request: web.Request, context: Context) -> DiscardedRecords:
    """Delete the records that no replica can read.

    A replica serves this only while no other one can read its unreadable records.
    """
    actor = await _begin(request, context)
    unreadable = context.live.unreadable
    chosen = {
        Key(*key): unreadable[key] for key in islice(unreadable, min(TXN_PRECONDITIONS_MAX, TXN_WRITES_MAX))
    }
    if chosen:
        preconditions = tuple(VersionIs(key, each.version) for key, each in chosen.items())
        await _commit(
            context, Txn(tuple(map(Delete, chosen)), preconditions, actor, cause="no replica can read it")
        )
    names = ["/".join(filter(None, key)) for key in chosen]
    return DiscardedRecords(deleted=names, remaining=len(context.live.unreadable))


async def _begin(request: web.Request, context: Context) -> str:
    """Wait until the view has all that is committed, and return the user's name."""
    user = user_of(request, context)
    if not await synced_view(context).wait_for(await context.store.read_index(), INDEX_WAIT_S):
        raise Problem(503, "Service unavailable", "this replica is behind; use another replica, or retry")
    return user.name


async def _commit(context: Context, txn: Txn) -> None:
    outcome = await context.store.submit(txn)
    if not outcome.applied:
        raise Problem(409, "Conflict", "write conflict: another request changed the same records; retry")
    await context.live.wait_for(outcome.index, INDEX_WAIT_S)
