"""Follows a source that sends, for each kind, a complete list and then changes. Pure.

    reconcile(view, message, allowed)  the changes to write, and what is refused or held, with reasons
    retry(view, kind, allowed)         the same for what had to wait: for its Mesh, or for the operator
    roll_back()                        the result of the last call could not be written

All changes are derived from the view, so a message can be reconciled again after a conflict with another writer, or if
a part of its changes is written already. kds/apply/batch.py decides about each copy. Beyond that:

- A copy whose Mesh does not exist waits for it, because kinds arrive in any order. It is not refused if the Mesh comes
  from the same source. A copy whose name the zone uses is refused, and stored when the name is free.
- What a complete list lacks is deleted when the source has listed all kinds (`settle`), unless kds/apply/deletions.py
  holds it. Then it is kept until the operator allows its deletion, or the source has sent everything again. A source
  that gets its resources back one by one would otherwise delete the rest as soon as a few are there. Later messages of
  the kind are applied meanwhile.
- Two deletions are also held if they come as a change: of a Mesh that has proxies here, and of a CA that this zone uses
  while Global is behind.
- A zone also holds changes if Global has another identity or was restored (kds/apply/retired.py).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from kds.apply import retired
from kds.apply.batch import Batch, CopyChange, MeshMissing, Unit, unit_of
from kds.apply.deletions import MassDeletionCheck, follows_pods, meshes_in_use
from kds.rules.held_changes import Age, LinkHold, name_of
from kds.rules.incoming import NAME_IN_USE, IncomingRules
from mesh.records.links import NAMES_MAX, Held, Problem
from mesh.resource import Resource, ResourceKey
from mesh.view import View


@dataclass(frozen=True, slots=True)
class Message:
    """Copies of one kind. removed: keys of copies that the peer no longer has. is_complete: the peer has no others.

    unreadable: keys of copies that cannot be decoded; what is stored of them is kept.
    """

    kind: str
    copies: Sequence[Resource]
    removed: Sequence[ResourceKey] = ()
    is_complete: bool = False
    unreadable: Sequence[ResourceKey] = ()


@dataclass(frozen=True, slots=True)
class Result:
    """What a message changes.

    Attributes:
        changes: What is to be written; `units` has the same for the log.
        refused: Copies that are not stored; the source is told.
        held: The deletions of the kind that wait for the operator.
        waiting: Copies that will be stored when the source has sent their Mesh.
    """

    changes: tuple[CopyChange, ...] = ()
    units: tuple[Unit, ...] = ()
    refused: tuple[Problem, ...] = ()
    held: Held | None = None
    waiting: tuple[Problem, ...] = ()


class ReceivedCopies:
    """The state of one stream; see the module."""

    def __init__(self, rules: IncomingRules, held: Iterable[str] = (), hold: LinkHold | None = None) -> None:
        """held: kinds whose deletions were held on the previous connection. hold: in a zone, for changes."""
        self._rules, self._hold = rules, hold
        self._deletion_check = MassDeletionCheck(rules, held, hides_restores=hold is not None)
        self._listed: set[str] = set()
        self._lists: dict[str, set[ResourceKey]] = {}  # for kinds with missing resources: what the source has
        self._waiting: dict[ResourceKey, Resource] = {}
        self._is_settled = False
        self._checkpoint()

    def settle(self) -> None:
        """Note that the source will list no more kinds. `retry` then returns the deletions that waited for this."""
        self._is_settled = True
        self._deletion_check.held &= self._lists.keys()  # the source has no such kind any more
        self._follow_hold()

    def reconcile(self, view: View, message: Message, allowed: int = 0) -> Result:
        """Return what a message changes. allowed: how many deletions of its kind the operator has allowed."""
        self._checkpoint()
        return self._reconcile(view, message, allowed, is_retry=False)

    def retry(self, view: View, kind: str, allowed: int = 0) -> Result:
        """Reconcile what waits, after a change of the view or of what the operator allows."""
        copies = [copy for key, copy in self._waiting.items() if key.kind == kind]
        self._checkpoint(copies)
        return self._reconcile(view, Message(kind, copies), allowed, is_retry=True)

    def roll_back(self) -> None:
        """Forget that the last result was written, so that the same call returns what is left of it."""
        self._listed, self._lists, self._deletion_check.held, retried = self._before
        self._waiting.update((copy.key, copy) for copy in retried)

    def waiting(self) -> Iterator[str]:
        """Return the kinds for which `retry` may have a result."""
        yield from sorted({key.kind for key in self._waiting} | self._lists.keys())

    def is_waiting(self, key: ResourceKey) -> bool:
        """Return whether `retry` reconciles this copy again."""
        return key in self._waiting

    def is_decided(self, kind: str) -> bool:
        """Return whether no deletions of this kind wait for a list, for other lists or for the operator."""
        return kind not in self._deletion_check.held and kind not in self._lists

    def _checkpoint(self, retried: Sequence[Resource] = ()) -> None:
        self._before = set(self._listed), dict(self._lists), set(self._deletion_check.held), retried

    def _reconcile(self, view: View, message: Message, allowed: int, *, is_retry: bool) -> Result:
        kind, batch = message.kind, Batch(view, self._rules, self._hold, needs_mesh=True)
        refused, waiting = self._receive(batch, view, message.copies)
        self._follow_hold()
        has = {copy.key for copy in message.copies}.union(message.unreadable)
        if message.is_complete:
            self._note_list(view, kind, has)
            is_due = True
        else:
            is_due = self._note_changes(batch, view, message, has) or (is_retry and kind in self._lists)
        held = self._delete_missing(batch, view, kind, allowed) if is_due else None
        self._follow_hold()
        records = self._retire(view, batch.changes)
        units = (*map(unit_of, records), *batch.units)
        return Result((*records, *batch.changes), units, tuple(refused), held, tuple(waiting))

    def _receive(
        self, batch: Batch, view: View, copies: Iterable[Resource]
    ) -> tuple[list[Problem], list[Problem]]:
        """Add copies to the batch. Return those that are refused, and those whose Mesh will follow."""

        def age_of(new: Resource, stored: Resource | None) -> Age:
            is_event = new.kind in self._listed
            is_old = (
                not is_event and (stored is None or stored.spec != new.spec) and retired.is_retired(view, new)
            )
            if is_old and self._hold is not None:
                self._hold.is_behind = True
            return Age(not is_old, is_event)

        refused: list[Problem] = []
        waiting: list[Problem] = []
        for copy in copies:
            self._waiting.pop(copy.key, None)
            refusal = batch.receive(copy, age_of)
            if isinstance(refusal, MeshMissing) or (refusal is not None and refusal.reason == NAME_IN_USE):
                self._waiting[copy.key] = copy
            if refusal is not None:
                is_late = isinstance(refusal, MeshMissing) and self._rules.sends_meshes
                (waiting if is_late else refused).append(Problem(*copy.key, refusal.reason))
        return refused, waiting

    def _note_list(self, view: View, kind: str, has: set[ResourceKey]) -> None:
        self._lists[kind] = has
        self._listed.add(kind)
        owned = [stored.key for stored in self._rules.owned(kind, view) if not follows_pods(stored)]
        missing = sum(key not in has for key in owned)
        self._deletion_check.count(
            kind, present=len(owned), missing=missing, received=len(has), is_empty=not has
        )

    def _note_changes(self, batch: Batch, view: View, message: Message, has: Collection[ResourceKey]) -> bool:
        """Follow a message that is no complete list. Return whether its deletions count as what a list lacks."""
        kind = message.kind
        removed = [key for key in message.removed if key not in has]  # a key that is both was sent later
        if (listed := self._lists.get(kind)) is not None:
            listed.difference_update(removed)
            listed.update(key for key in has if key in self._waiting or batch.get(key) is not None)
        if self._hold is not None and any(self._hold.keeps(key, view) for key in removed):
            self._deletion_check.held.add(kind)
        elif not (self._rules.sends_meshes and meshes_in_use(removed, view)):
            self._delete(batch, removed)
            return False
        self._lists.setdefault(kind, {each.key for each in view.list(kind)}.union(has).difference(removed))
        return True

    def _delete_missing(self, batch: Batch, view: View, kind: str, allowed: int) -> Held | None:
        """Add the deletions of what the list of a kind lacks. Return those that are held instead."""
        owned = list(self._rules.owned(kind, view))
        missing = [stored for stored in owned if stored.key not in self._lists[kind]]
        self._delete(batch, (stored.key for stored in missing if follows_pods(stored)))
        gone = [stored for stored in missing if not follows_pods(stored)]
        if kind == "Mesh":
            self._deletion_check.missing_meshes = [stored.key for stored in gone]
        if self._deletion_check.holds(kind, gone, view, allowed):
            return Held(kind, len(gone), len(owned), tuple(name_of(each.key) for each in gone[:NAMES_MAX]))
        if self._is_settled or len(gone) <= allowed:
            del self._lists[kind]
            self._deletion_check.held.discard(kind)
            self._delete(batch, (stored.key for stored in gone))
        return None

    def _delete(self, batch: Batch, keys: Iterable[ResourceKey]) -> None:
        for key in keys:
            self._waiting.pop(key, None)
            batch.remove(key)

    def _follow_hold(self) -> None:
        if self._hold is not None and self._is_settled:
            self._hold.end()
        elif self._hold is not None:
            self._deletion_check.is_behind |= self._hold.is_behind

    def _retire(self, view: View, changes: Iterable[CopyChange]) -> list[CopyChange]:
        """Return the records that remember the states which these changes leave behind."""
        replaced = filter(None, (view.get(*each.key) for each in changes)) if self._hold is not None else ()
        return [
            CopyChange(record.key, record, stored.version if (stored := view.get(*record.key)) else 0)
            for record in retired.retirement_records(view, replaced)
        ]
