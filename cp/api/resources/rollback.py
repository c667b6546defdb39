"""`GET /history/rollback`: the transaction that would restore an earlier state. It writes nothing.

    ?to=INDEX|TIME&type=&name=&mesh=&labels=a=1,b=2     the selected resources as they were then
    ?undo=INDEX                                         the resources of one commit as they were before it

The client plans and sends the operations with `POST /transactions`; each is conditional on the present version.
"""

from __future__ import annotations

import asyncio

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import moment, read_number, view_at, view_for
from cp.api.requests.redaction import hidden_from
from cp.api.resources.restoration import (
    WAY_BACK,
    Selection,
    by_users,
    differs,
    in_rollout,
    to_restore,
    to_undo,
    why_not_undoable,
)
from cp.api.routing import Reply, route
from cp.api.schemas import MOMENT, NUMBER, READ, SELECTION, TEXT, query
from cp.auth.requester import Requester
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter
from cp.write.enforcement import unenforced
from cp.write.enforcement.reverting import opening_access
from cp.write.review import Reviewer
from mesh.admission.mistakes import may_have_mistakes
from mesh.documents.codec import to_document
from mesh.documents.label_selectors import EVERYTHING, parse_selector
from mesh.documents.ownership import is_from_kubernetes, where_to_change
from mesh.records.record import RECORD_KIND
from mesh.redaction import redact_resource
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.history import PLAN_ROLLBACK, RollbackProposal
from raftmesh_api.transactions import Delete, Operation, Put
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX
from raftstore.types import Commit

TITLE = "Could not roll back"
_SELECTING = ("to", "type", "name", "mesh", "labels")
_OF_ROLLOUTS = ("Mesh", "MeshIdentity", "MeshTrust", "Secret")


@route(
    PLAN_ROLLBACK,
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[
        query("to", MOMENT, "the point in time to restore"),
        query("labels", TEXT, "only resources that match this label selector: a=1,b notin (2,3),!c"),
        *SELECTION,
        query("undo", NUMBER, "instead of the above: the index of one commit to undo"),
        *READ[1:],
    ],
)
async def plan_rollback(request: web.Request, context: Context) -> Reply[RollbackProposal]:
    """The transaction that would restore an earlier state."""
    now = await view_for(request, context)
    requester = requester_of(request, context)
    if "undo" in request.query:
        then, keys, warnings = _undo(context, requester, now, _index_to_undo(request))
    else:
        to, selection = request.query.get("to", ""), _selection(request)
        then, keys, warnings = await _restore(context, requester, now, to=to, selection=selection)
    keys = _without_copies(context, (now, then), keys, warnings)
    if len(keys) > TRANSACTION_DOCUMENTS_MAX:
        reason = f"{len(keys)} resources changed since; the limit is {TRANSACTION_DOCUMENTS_MAX}"
        raise Problem(400, TITLE, f"{reason}; select fewer")
    hidden = hidden_from(request, context)
    operations = []
    for key in keys:
        requester.allowed(KINDS[key.kind], key)
        old = then.get(*key)
        shown = old and redact_resource(old, hidden(old))
        operations.append(_operation(key, shown, now.get(*key)))
    later = context.live.history.between(then.index, now.index)
    reviewer = context.services.get(Reviewer)
    rescuers = await asyncio.to_thread(list, reviewer.reverted_rescues(later, then, set(keys)))
    warnings += [f"this brings back a change that guard {guard_id} has reverted" for guard_id in rescuers]
    opening = opening_access(now, then, keys)
    warnings += [f"reverting {name} may open access that is closed now" for name in opening]
    return Reply(RollbackProposal(operations, warnings, tuple(opening), tuple(rescuers)), with_keys=True)


def _without_copies(
    context: Context, views: tuple[View, View], keys: list[ResourceKey], warnings: list[str]
) -> list[ResourceKey]:
    """Drop the keys that are or were synced from Kubernetes, and add a warning. Raises Problem if none are left."""
    config = context.config
    versions = (view.get(*key) for key in (keys if config.on_kubernetes else ()) for view in views)
    copies = {stored.key: stored for stored in versions if stored and is_from_kubernetes(stored, config.mode)}
    if not copies:
        return keys
    first = where_to_change(next(iter(copies.values())))
    if len(copies) == len(keys):
        raise Problem(409, TITLE, first)
    warnings.append(f"{len(copies)} resources from Kubernetes stay as they are. {first}")
    return [key for key in keys if key not in copies]


Found = tuple[View, list[ResourceKey], list[str]]
"""The view to restore from, the keys to write, and warnings."""


def _index_to_undo(request: web.Request) -> int:
    if any(name in request.query for name in _SELECTING):
        raise bad_parameter("undo", f"cannot be combined with {', '.join(_SELECTING)}")
    return read_number("undo", request.query["undo"])


def _undo(context: Context, requester: Requester, now: View, index: int) -> Found:
    history = context.live.history
    entries = history.between(index - 1, min(index, now.index))
    events = [event for entry in entries for event in entry.commit.events if requester.in_scope(event.key)]
    if not events:
        raise Problem(404, TITLE, f"the history has no commit with index {index}")
    if reason := why_not_undoable(entries[0].commit):
        raise Problem(409, TITLE, f"commit {index} {reason}")
    then = history.at(index - 1)
    commit = Commit(index, tuple(events))
    keys = to_undo(then, now, commit)
    later = [key for key in keys if differs(entries[0].view.get(*key), now.get(*key))]
    warnings = [f"{key.kind} {key.name} was changed again later; that change is also undone" for key in later]
    if len(together := by_users(commit)) > 1:
        actors = ", ".join(sorted({transaction.events[0].actor for transaction in together}))
        warnings.append(f"{len(together)} transactions (by {actors}) share index {index}; all are undone")
    return then, keys, warnings


async def _restore(
    context: Context, requester: Requester, now: View, *, to: str, selection: Selection
) -> Found:
    """Find the selected resources that have changed since `to`, which is a log index or a time."""
    index = moment(to, context.live, "to")
    then = await view_at(context, index)
    is_empty = len(then) == then.count(RECORD_KIND)  # but for internal records
    if is_empty and not context.live.history.base_index and not context.live.history.between(0, index):
        reason = "the cluster did not exist yet; its oldest changes: `raftmesh history`"
        raise Problem(400, TITLE, f"to {to}: {reason}")  # a rollback would delete everything
    commits = [entry.commit for entry in context.live.history.between(index, now.index)]
    kind, name = selection.kind, selection.name
    if kind and name:
        requester.allowed(KINDS[kind], ResourceKey(kind, selection.mesh, name))
        known = (resource for view in (then, now) for resource in view.list(kind))
        if not any(selection.has_key(resource.key) for resource in known):
            raise Problem(
                404, TITLE, f'there was no {kind} with name "{name}" at {to}, and there is none now'
            )
    keys = await asyncio.to_thread(to_restore, then, now, commits, selection)
    keys = [key for key in keys if requester.in_scope(key)]
    for key in keys:
        if (
            (old := then.get(*key))
            and (new := now.get(*key))
            and {old.origin, new.origin} == {"global", "zone"}
        ):
            requester.allowed(KINDS[key.kind], key)
            reason = (
                f"{key.kind} {key.name} has changed its origin since, as when a zone joins or leaves Global"
            )
            raise Problem(409, TITLE, f"{reason}; choose a later time, or select other resources")
    meshes = {key.mesh or key.name for key in keys if key.kind in _OF_ROLLOUTS}
    if meshes:
        meshes &= await asyncio.to_thread(lambda: {mesh for commit in commits for mesh in in_rollout(commit)})
    warning = f"has changed its identities or CAs since, so requests may fail; to go back, {WAY_BACK}"
    return then, keys, [f"mesh {mesh} {warning}" for mesh in sorted(meshes)]


def _selection(request: web.Request) -> Selection:
    query = request.query
    for name in ("labels", "name", "mesh"):
        if query.get(name) == "":  # it would select everything
            raise bad_parameter(name, "must not be empty; give a value, or omit it")
    if "type" in query and query["type"] not in KINDS:
        raise bad_parameter("type", f"unknown kind {query['type'][:60]!r}")
    try:
        labels = parse_selector(query["labels"]) if query.get("labels") else EVERYTHING
    except ValueError as error:
        raise bad_parameter("labels", str(error)) from None
    return Selection(query.get("type", ""), query.get("name", ""), query.get("mesh", ""), labels)


def _operation(key: ResourceKey, old: Resource | None, present: Resource | None) -> Operation:
    version = present.version if present else 0
    if old is None:
        return Delete(key.kind, key.mesh, key.name, version)
    # The policies that a new mesh gets by default may have been changed or deleted before. The flag also
    # lets a policy come back that proxies cannot enforce.
    initial_policies = key.kind not in ("Mesh", *unenforced.KINDS)
    document = to_document(old)
    return Put(document, version, initial_policies, lenient=may_have_mistakes(document))
