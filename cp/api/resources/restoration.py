"""The writes that restore resources to their state at a log index, for `raftmesh rollback` and the web UI.

The history lists what changed since, so the cost is proportional to that. A wide selection (a mesh, labels, or
everything) excludes

- proxies, secrets and roles, which must not be rolled back by accident: select those by their kind;
- what the control plane created by itself, such as the default mesh: it would create it again.

A Mesh that was deleted since is different. Everything in it was deleted with it, so everything comes back: its
secrets, too, without which its proxies' tokens and certificates would be invalid. Dataplanes that their proxies
registered are left to these proxies, which register them again: nobody would remove those of proxies that have gone.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from cp.runtime.provenance import ACTOR
from cp.zone_naming.transaction import relabel
from cp.zones.joining import JOINING, LEAVING
from mesh.documents.label_selectors import EVERYTHING, Requirements
from mesh.kinds.security.rollout import RECORD
from mesh.overview import insight_of
from mesh.proxies.insights import registered_version
from mesh.proxies.types import TYPE_OF_KIND
from mesh.records import GLOBAL_LINK, ISSUED_TOKEN, ZONE_NAME
from mesh.registry import CREDENTIAL_KINDS, KINDS
from mesh.resource import Resource, ResourceKey, differs
from mesh.view import View
from raftstore.types import Commit, Event, Op

WAY_BACK = "use `raftmesh mesh migrate-identity` or `rotate-ca`, with --abort if it is still under way"
WRITABLE_KINDS = frozenset(kind.name for kind in KINDS.values() if kind.path and not kind.read_only)
_ONLY_BY_KIND = (*TYPE_OF_KIND, *CREDENTIAL_KINDS)


class Selection(NamedTuple):
    """The resources to restore. An empty field selects all.

    Attributes:
        mesh: Selects the Mesh itself, too.
    """

    kind: str = ""
    name: str = ""
    mesh: str = ""
    labels: Requirements = EVERYTHING

    def has_key(self, key: ResourceKey) -> bool:
        of_kind = key.kind == self.kind if self.kind else key.kind not in _ONLY_BY_KIND
        mesh = key.name if key.kind == "Mesh" else key.mesh
        return of_kind and self.name in ("", key.name) and self.mesh in ("", mesh)

    def has_labels(self, resource: Resource | None) -> bool:
        return resource is not None and self.labels.matches(resource.labels)


def to_restore(then: View, now: View, commits: Sequence[Commit], selection: Selection) -> list[ResourceKey]:
    """Return the keys of the selected resources that differ between two views, in write order.

    Args:
        commits: The commits between the views.
    """
    events = [event for commit in reversed(commits) for event in reversed(commit.events)]
    changed = [ResourceKey(*key) for key in dict.fromkeys(event.key for event in events)]
    created = (write for write in events if write.op is Op.PUT and not write.previous_version)
    own = {ResourceKey(*put.key) for put in created if put.actor == ACTOR and not then.get(*put.key)}
    keys = [
        key
        for key in changed
        if selection.has_key(key)
        and (selection.has_labels(then.get(*key)) or selection.has_labels(now.get(*key)))
        and (selection.kind or key not in own)
    ]
    deleted = {write.key.name for write in events if write.op is Op.DELETE and write.key.kind == "Mesh"}
    meshes = deleted & {key.name for key in keys if key.kind == "Mesh"}
    keys += [key for key in changed if key.mesh in meshes and then.get(*key) and not _registered(then, key)]
    return _writes(then, now, keys)


def transactions_of(commit: Commit) -> list[Commit]:
    """Return the events of a commit by transaction, in order. Transactions that arrive together share an index."""
    runs = groupby(commit.events, lambda event: (event.request_id, event.actor, event.cause))
    return [Commit(commit.index, tuple(events)) for _, events in runs]


def position_of(transaction: Commit, commit: Commit) -> int:
    """Return the number, from 1, that tells a transaction from the others of its commit.

    It comes from the audit trail, so it depends neither on a filter nor on the age of the commit.
    """
    first = transaction.events[0]
    author = first.request_id, first.actor, first.cause
    for revision in commit.revisions:
        if (revision.request_id, revision.actor, revision.cause) == author:
            return revision.position + 1
    return len(commit.revisions) + transactions_of(commit).index(transaction) + 1


def is_automatic(event: Event) -> bool:
    """Return whether the transaction that begins with this event is the control plane's own, or a proxy's."""
    if ISSUED_TOKEN.matches(ResourceKey(*event.key)):
        # It has its issuer's name, but changes nothing that could be undone.
        return True
    return event.actor == ACTOR or (
        event.actor.startswith("proxy ") and event.key.kind.removesuffix("Insight") in TYPE_OF_KIND
    )


def by_users(commit: Commit) -> list[Commit]:
    """Return the transactions in a commit that neither the control plane nor a proxy wrote automatically."""
    return [transaction for transaction in transactions_of(commit) if not is_automatic(transaction.events[0])]


def to_undo(then: View, now: View, transaction: Commit) -> list[ResourceKey]:
    """Return the keys to write in order to undo one transaction, whatever their kinds, in write order.

    Args:
        then: The view before the transaction.
    """
    keys = (ResourceKey(*event.key) for event in transaction.events)
    return _writes(then, now, [key for key in keys if now.get(*key) or not _registered(then, key)])


def in_rollout(commit: Commit) -> set[str]:
    """Return the meshes for which a commit is a step of a migration or rotation of identities.

    Each step waits until all proxies have the former one. Writing an earlier state at once would make requests fail.
    """
    deleted = {
        event.key.name for event in commit.events if event.op is Op.DELETE and event.key.kind == "Mesh"
    }
    keys = (event.key for event in commit.events)
    return {key.mesh for key in keys if (key.kind, key.name) == ("Secret", RECORD)} - deleted


def why_not_undoable(commit: Commit) -> str:
    """Return why a commit cannot be reverted, and the remedy, as text to follow "commit N"; "" if it can."""
    if in_rollout(commit):
        return f"is a step of an identity migration or CA rotation; {WAY_BACK}"
    if any(ZONE_NAME.matches(ResourceKey(*event.key)) for event in commit.events):
        return "has named the zone, and a name cannot be changed"
    if any(
        write.cause in (JOINING, LEAVING) or GLOBAL_LINK.matches(ResourceKey(*write.key))
        for write in commit.events
    ):
        return "is a step of joining or leaving Global; use `raftmesh zone leave` or `zone join`"
    return ""


def _writes(then: View, now: View, keys: list[ResourceKey]) -> list[ResourceKey]:
    """The keys that can and must be written: restored meshes first, deleted ones last."""

    def rank(key: ResourceKey) -> int:
        is_mesh = key.kind == "Mesh"
        return (0 if is_mesh else 1) if then.get(*key) else (3 if is_mesh else 2)

    writable = (key for key in dict.fromkeys(keys) if key.kind in WRITABLE_KINDS)
    return sorted((key for key in writable if differs(_earlier(then, now, key), now.get(*key))), key=rank)


def _earlier(then: View, now: View, key: ResourceKey) -> Resource | None:
    """Return the earlier version of a resource, with the name that the zone has been given since."""
    resource = then.get(*key)
    if ZONE_NAME.version(then) == ZONE_NAME.version(now):
        return resource
    if key.kind == "Zone":
        return now.get(*key)
    return resource and relabel(now, resource)


def _registered(view: View, key: ResourceKey) -> bool:
    """Return whether a proxy's resource was registered by the proxy itself."""
    proxy = view.get(*key) if key.kind in TYPE_OF_KIND else None
    return proxy is not None and registered_version(insight_of(proxy, view)) == proxy.version
