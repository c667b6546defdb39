"""`GET /history/rollback`: the transaction that would restore an earlier state. It writes nothing.

    ?to=INDEX|TIME&type=&name=&mesh=&labels=a=1,b=2     the selected resources as they were then
    ?undo=INDEX[.POSITION]                              the resources of one transaction as they were before it

The client plans and sends the operations with `POST /transactions`; each is conditional on the present version.
With `ifSelection`, the transaction also fails if another of the selected resources has changed by then.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.events import resource_of
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import read_number, view_for
from cp.api.requests.redaction import hidden_from
from cp.api.resources.past import (
    PastState,
    beginning_of,
    commit_at,
    index_of,
    lasting_commits,
    state_at,
    state_before,
    too_old,
    views_around,
)
from cp.api.resources.restoration import (
    WAY_BACK,
    Selection,
    by_users,
    in_rollout,
    position_of,
    to_restore,
    to_undo,
    transactions_of,
    why_not_undoable,
)
from cp.api.routing import Reply, route
from cp.api.schemas import MOMENT, READ, SELECTION, TEXT, query
from cp.auth.requester import Requester
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter
from cp.runtime.settings.federation import is_federated
from cp.trail.filters import Filter
from cp.write.enforcement import unenforced
from cp.write.enforcement.reverting import opening_access
from cp.write.review import Reviewer
from mesh.admission.mistakes import may_have_mistakes
from mesh.documents.codec import to_document
from mesh.documents.label_selectors import EVERYTHING, parse_selector
from mesh.documents.ownership import is_from_kubernetes, where_to_change
from mesh.proxies.types import TYPE_OF_KIND
from mesh.records.record import RECORD_KIND
from mesh.redaction import redact_resource
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey, differs
from mesh.view import View
from raftmesh_api.history import GUARD_ACTOR, PLAN_ROLLBACK, RollbackProposal
from raftmesh_api.transactions import Delete, Operation, Put
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX
from raftstore.types import Commit, Event, Key, Op

TITLE = "Could not roll back"
_SELECTING = ("to", "type", "name", "mesh", "labels")
_OF_ROLLOUTS = ("Mesh", "MeshIdentity", "MeshTrust", "Secret")


class Found(NamedTuple):
    """The state to restore, the keys to write, warnings, and the name of the transaction to undo."""

    then: PastState
    keys: list[ResourceKey]
    warnings: list[str]
    undoes: str = ""


@route(
    PLAN_ROLLBACK,
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[
        query("to", MOMENT, "the point in time to restore"),
        query("labels", TEXT, "only resources that match this label selector: a=1,b notin (2,3),!c"),
        *SELECTION,
        query("undo", TEXT, "instead of the above: the transaction to undo, as INDEX or INDEX.POSITION"),
        *READ[1:],
    ],
)
async def plan_rollback(request: web.Request, context: Context) -> Reply[RollbackProposal]:
    """The transaction that would restore an earlier state."""
    now = await view_for(request, context)
    requester = requester_of(request, context)
    selected = ""
    if "undo" in request.query:
        state, keys, warnings, undoes = await _undo(context, requester, now, *_transaction_to_undo(request))
    else:
        to, selection = request.query.get("to", ""), selection_of(request.query)
        state, keys, warnings, undoes = await _restore(context, requester, now, to=to, selection=selection)
        given = {name: request.query[name] for name in _SELECTING[1:] if name in request.query}
        selected = urlencode({"index": now.index} | given)
    then = state.view
    keys = _without_those_of_others(context, now, then, keys, warnings)
    keys = _without_copies(context, (now, then), keys, warnings)
    if len(keys) > TRANSACTION_DOCUMENTS_MAX:
        reason = f"{len(keys)} resources changed since; the limit is {TRANSACTION_DOCUMENTS_MAX}"
        raise Problem(400, TITLE, f"{reason}; select fewer")
    _expect_kept(requester, state.withheld.intersection(keys))
    hidden = hidden_from(request, context)
    operations = []
    for key in keys:
        requester.allowed(KINDS[key.kind], key)
        old = then.get(*key)
        shown = old and redact_resource(old, hidden(old))
        operations.append(_operation(key, shown, now.get(*key)))
    later = await _commits_of_guards(context, then.index, now) if keys else []
    reviewer = context.services.get(Reviewer)
    rescuers = await asyncio.to_thread(list, reviewer.reverted_rescues(later, then, set(keys)))
    warnings += [f"this brings back a change that guard {guard_id} has reverted" for guard_id in rescuers]
    opening = opening_access(now, then, keys)
    warnings += [f"reverting {name} may open access that is closed now" for name in opening]
    return Reply(
        RollbackProposal(operations, warnings, tuple(opening), tuple(rescuers), undoes, selected),
        with_keys=True,
    )


def _expect_kept(requester: Requester, withheld: Iterable[ResourceKey]) -> None:
    """Raise Problem if any of these resources, whose earlier version is incomplete, is in the user's meshes."""
    lacking = sorted(filter(requester.in_scope, withheld))
    for key in lacking:
        requester.allowed(KINDS[key.kind], key)
    if lacking:
        first = lacking[0]
        names = f'{first.kind} "{first.name}"' + (f' in mesh "{first.mesh}"' if first.mesh else "")
        names += f", and of {len(lacking) - 1} more" if lacking[1:] else ""
        reason = f"the history no longer has the keys or secret data of {names}; nothing was changed"
        remedy = "Apply these from your own copy or a backup, and roll back the other resources by their kind"
        raise Problem(409, TITLE, f"{reason}. {remedy}")


async def _commits_of_guards(context: Context, after: int, now: View) -> list[tuple[View, Commit, View]]:
    """Return at least the guards' commits after an index, each between the views before and after it."""
    history = context.live.history
    base = history.at(history.base_index)
    recent = [
        (before, entry.commit, entry.view)
        for before, entry in history.oldest_first(max(after, base.index))
        if entry.commit.index <= now.index
    ]
    older = []
    async for past in lasting_commits(context, Filter(after=after, until=base.index, actor=GUARD_ACTOR)):
        before, written = views_around(base, past)
        older.append((before, past.commit, written))
    return older + recent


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


def _belongs_to_global(context: Context, now: View, then: View, key: ResourceKey) -> bool:
    """Return whether this is a zone that has joined Global, and only Global may write the resource."""
    if context.config.mode == "global" or not is_federated(context.config, now):
        return False
    latest = now.get(*key) or then.get(*key)
    return not KINDS[key.kind].writable_on_zone or (latest is not None and latest.origin == "global")


def _without_those_of_others(
    context: Context, now: View, then: View, keys: list[ResourceKey], warnings: list[str]
) -> list[ResourceKey]:
    """Drop the keys of Global or, on Global, of zones, and add a warning. Raises Problem if none are left."""
    if context.config.mode == "global":
        owner = "zones"
        theirs = {
            key for key in keys if (latest := now.get(*key) or then.get(*key)) and latest.origin == "zone"
        }
    else:
        owner = "Global"
        theirs = {key for key in keys if _belongs_to_global(context, now, then, key)}
    if not theirs:
        return keys
    first = min(theirs)
    reason = f'resources that belong to {owner} stay as they are ({len(theirs)}, such as {first.kind} "{first.name}")'
    if len(theirs) == len(keys):
        raise Problem(409, TITLE, f"{reason}, and nothing else differs; roll back there")
    warnings.append(f"{reason}; to change them, roll back there")
    return [key for key in keys if key not in theirs]


def _transaction_to_undo(request: web.Request) -> tuple[int, int | None]:
    """Return the index, and the position if one is given."""
    if any(name in request.query for name in _SELECTING):
        raise bad_parameter("undo", f"cannot be combined with {', '.join(_SELECTING)}")
    index, dot, position = request.query["undo"].partition(".")
    return read_number("undo", index), read_number("undo", position) if dot else None


async def _choose(
    context: Context, requester: Requester, commit: Commit, position: int | None
) -> tuple[Commit, list[Event]]:
    """Return the one transaction that is meant, and its events in the user's meshes. Raises Problem."""
    index, found = commit.index, {}
    for transaction in (position is None and by_users(commit)) or transactions_of(commit):
        events = [event for event in transaction.events if requester.in_scope(event.key)]
        if events and position in (None, own := position_of(transaction, commit)):
            found[own] = transaction, events
    if not found:
        reason = f"the history has no commit with index {index}"
        reason += "" if position is None else f" and position {position}"
        if (beginning := await beginning_of(context)).index >= index > 0:
            reason += f"; it begins {beginning}"
        raise Problem(404, TITLE, reason)
    if len(found) > 1:
        choices = ", ".join(f"{index}.{own} {_outline(events)}" for own, (_, events) in found.items())
        remedy = f"Choose one, as in `raftmesh undo {index}.{max(found)}`, or in the timeline"
        raise Problem(409, TITLE, f"{len(found)} transactions share index {index}: {choices}. {remedy}")
    return found.popitem()[1]


def _outline(events: Sequence[Event]) -> str:
    kind, mesh, name = events[0].key
    more = f" and {len(events) - 1} more" if events[1:] else ""
    return f"by {events[0].actor} ({kind} {f'{mesh}/' if mesh else ''}{name}{more})"


async def _undo(context: Context, requester: Requester, now: View, index: int, position: int | None) -> Found:
    commit, before = await commit_at(context, now, index)
    transaction, events = await _choose(context, requester, commit, position)
    is_shared = len(by_users(commit)) > 1
    name = f"{index}.{position_of(transaction, commit)}" if is_shared else str(index)
    if reason := why_not_undoable(transaction):
        raise Problem(409, TITLE, f"commit {name} {reason}")
    state = await asyncio.to_thread(state_before, transaction, commit, before, now)
    keys = to_undo(state.view, now, Commit(index, tuple(events)))
    if state.reverted_from:
        registered = await _registered_by_proxies(context, events)
        keys = [key for key in keys if now.get(*key) or Key(*key) not in registered]
    _expect_kept(requester, state.unknown)
    written, last = ({event.key: event for event in each} for each in (events, commit.events))
    later = [key for key in keys if _was_changed_since(written[Key(*key)], last[Key(*key)], now)]
    warnings = [f"{key.kind} {key.name} was changed again later; that change is also undone" for key in later]
    return Found(state, keys, warnings, name)


def _was_changed_since(event: Event, last: Event, now: View) -> bool:
    """Return whether a resource differs from an event, given its last event at the same index."""
    present = now.get(*event.key)
    # The version decides first, because an old event lacks the keys of its resource.
    is_current = event is last and present and present.version == event.index
    return not is_current and differs(resource_of(event), present)


async def _registered_by_proxies(context: Context, events: Sequence[Event]) -> set[Key]:
    """Return the deleted proxies whose last version no user wrote. The trail lacks the insights that would say so."""
    complete_after = (await context.trail.beginning()).log_index
    deleted = (event for event in events if event.op is Op.DELETE and event.key.kind in TYPE_OF_KIND)
    versions = {(e.key, e.previous_version) for e in deleted if e.previous_version > complete_after}
    if versions:
        keys, indexes = map(set, zip(*versions, strict=True))
        wanted = Filter(after=min(indexes) - 1, until=max(indexes), keys=keys.__contains__)
        async for commit, _ in lasting_commits(context, wanted, with_values=False):
            versions -= {(event.key, event.index) for event in commit.events}
    return {key for key, _ in versions}


async def _restore(
    context: Context, requester: Requester, now: View, *, to: str, selection: Selection
) -> Found:
    """Find the selected resources that have changed since `to`, which is a log index or a time."""
    index = await index_of(context, to, "to")
    if index < (beginning := await beginning_of(context)).index:
        raise too_old("to", to, beginning)
    state, commits = await _changes_since(context, index, now, selection)
    then, history = state.view, context.live.history
    is_empty = len(then) == then.count(RECORD_KIND)  # but for internal records
    if not index or (is_empty and not history.base_index and not history.between(0, index)):
        reason = "the cluster did not exist yet; its oldest changes: `raftmesh history`"
        raise Problem(400, TITLE, f"to {to}: {reason}")  # a rollback would delete everything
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
    returning = {key.name for key in keys if key.kind == "Mesh" and now.get(*key) is None}
    _expect_kept(requester, (key for key in state.unknown if selection.has_key(key) or key.mesh in returning))
    for key in keys:
        if (
            (old := then.get(*key))
            and (new := now.get(*key))
            and {old.origin, new.origin} == {"global", "zone"}
            and not _belongs_to_global(context, now, then, key)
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
    return Found(state, keys, [f"mesh {mesh} {warning}" for mesh in sorted(meshes)])


async def _changes_since(
    context: Context, index: int, now: View, selection: Selection
) -> tuple[PastState, list[Commit]]:
    """Return the state of a selection at an index, and the later commits that `to_restore` needs."""
    wanted = Filter(mesh=selection.mesh)
    if selection.kind == "Mesh":
        # A deleted Mesh comes back with everything in it.
        wanted = Filter(mesh=selection.name or selection.mesh)
    elif selection.kind and selection.kind not in _OF_ROLLOUTS:
        wanted = Filter(kind=selection.kind, mesh=selection.mesh, name=selection.name)
    history = context.live.history
    recent = [entry.commit for entry in history.between(index, now.index)]
    state = await state_at(context, index, wanted)
    meshes = Filter(after=index, until=state.reverted_from, kind="Mesh", mesh=wanted.mesh)
    of_meshes = [past.commit async for past in lasting_commits(context, meshes, with_values=False)]
    return state, [*state.commits, *of_meshes, *recent]


def selection_of(query: Mapping[str, str]) -> Selection:
    """Parse the parameters that select the resources of a rollback. Raises Problem."""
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
