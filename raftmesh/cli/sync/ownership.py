"""Which resources belong to a folder, and how they differ from it. Pure.

A folder has a name, and each resource that it wrote has that name in a label. A second label has a digest of the
document that was written. So a resource that differs from a document with the same digest was changed behind the
folder's back. Where the labels were lost with that change, the history tells the same, as long as it is retained.
A third label has a digest of the resource's key: whoever copies a resource to another name or mesh copies its labels,
too, and the folder must not delete that copy.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence

import orjson

from mesh.redaction import Hide, redact_resource
from mesh.resource import SYNC_DIGEST, SYNC_FOLDER, SYNC_KEY, Resource, ResourceKey
from raftmesh.cli.names import label_of
from raftmesh.cli.resources.history import undone_index
from raftmesh.cli.resources.locations import Loaded
from raftmesh.cli.resources.prune import key_of
from raftmesh_api.endpoint import Document
from raftmesh_api.history import CONTROL_PLANE_ACTOR, Event

OWNER = SYNC_FOLDER
CONTAINERS = ("Mesh", "Zone")  # deleting one also deletes resources that the folder does not own
MASS_DELETION_MIN = 5
_REASON = "sync "
_NOT_CONTENT = ("creationTime", "modificationTime", "kri", "snis", "status")


def reason_of(folder: str, reason: str) -> str:
    """Return the reason that marks a write of this folder in the history."""
    return _REASON + folder + (f": {reason}" if reason else "")


def with_owner(resource: Resource, document: Loaded, folder: str) -> Loaded:
    """Return the document with the labels of its folder.

    A document with a key or credential gets no digest: everybody can read labels, and could guess it.
    """
    owned = Loaded(document, document.file, document.text, document.steps, document.position)
    head: Document = owned
    if "apiVersion" in owned:
        head = owned["metadata"] = dict(owned.get("metadata") or {})
    labels = head["labels"] = {
        name: value for name, value in (head.get("labels") or {}).items() if name != SYNC_DIGEST
    }
    labels[OWNER], labels[SYNC_KEY] = folder, _digest(list(resource.key))
    if redact_resource(resource, Hide.ALL) == resource:
        content = {field: value for field, value in owned.items() if field not in _NOT_CONTENT}
        labels[SYNC_DIGEST] = _digest(content)
    return owned


def _digest(value: object) -> str:
    return hashlib.sha256(orjson.dumps(value, option=orjson.OPT_SORT_KEYS)).hexdigest()[:16]


def owner_of(stored: Document) -> str:
    """Return the name of the folder that wrote a resource under this type, mesh and name, or ""."""
    return label_of(stored, OWNER) if label_of(stored, SYNC_KEY) == _digest(list(key_of(stored))) else ""


def has_same_labels(declared: Document, stored: Document | None) -> bool:
    """Return whether a resource has the owner and digests of a document from `with_owner`."""
    head = declared["metadata"] if "apiVersion" in declared else declared
    return stored is not None and all(
        label_of(head, label) == label_of(stored, label) for label in (OWNER, SYNC_KEY, SYNC_DIGEST)
    )


def changes_since_sync(folder: str, events: Iterable[Event]) -> list[Event]:
    """Return users' changes to a resource since this folder wrote it; none unless this folder synced it last.

    An update by a sync that was undone does not count.

    Args:
        events: The resource's history, newest first.
    """
    changes: list[Event] = []
    for event in events:
        restored = (undone_index(change.reason) for change in changes if change.op == "put")
        if event.reason.startswith(_REASON) and event.index in restored:
            continue
        if event.reason.startswith(_REASON) and (event.resource is None or label_of(event.resource, OWNER)):
            is_ours = event.reason.partition(":")[0] == reason_of(folder, "")
            return changes if is_ours and event.op == "put" else []
        if event.actor != CONTROL_PLANE_ACTOR:
            changes.append(event)
    return []


def foreign_owner(folder: str, stored: Document | None, changes: Sequence[Event]) -> str | None:
    """Return None if the folder may write a resource; otherwise the name of its folder, or "" if it has none.

    A resource whose label was overwritten still belongs to the folder. One that was deleted and recreated does not,
    unless `undo` recreated it.

    Args:
        changes: The result of `changes_since_sync`.
    """
    if stored is None or (owner := owner_of(stored)) == folder:
        return None
    undone = {undone_index(event.reason) for event in changes}
    is_same = all(event.op == "put" or event.index in undone for event in changes)
    return None if not owner and changes and is_same else owner


def drift_of(declared: Document | None, stored: Document | None, changes: Sequence[Event]) -> str:
    """Describe how a resource that sync has to write was changed outside of its folder; "" if nothing shows that."""
    if changes:
        last = changes[0]
        what = "deleted" if last.op == "delete" else "changed"
        return f"{what} by {last.actor} at {last.time} (index {last.index})" + (
            f": {last.reason}" if last.reason else ""
        )
    if declared and stored and label_of(stored, SYNC_DIGEST) and has_same_labels(declared, stored):
        return "changed outside the folder"
    return ""


def is_mass_deletion(deleted: Collection[ResourceKey], owned: Mapping[ResourceKey, Document]) -> bool:
    """Return whether so much would be deleted that the folder is probably incomplete, or the wrong one."""
    prunable = sum(key.kind not in CONTAINERS for key in owned)
    return len(deleted) * 2 > prunable and len(deleted) >= min(MASS_DELETION_MIN, prunable)
