"""Decides what the copies that a peer has sent change in the local log. Pure.

One object belongs to one stream. Its messages arrive per kind: first all copies, then only changes.

    judge(view, message, allowed)  the changes to write, and what is refused or held, with reasons
    retry(view, kind, allowed)     the same for what had to wait: for its Mesh, or for the operator

All changes are derived from the view, so a message can be judged again after a conflict with another writer, or if a
part of its changes is written already.

- An invalid copy is refused, and the stored one is kept: neither changed nor deleted.
- A copy whose name belongs to somebody else is refused, and so is one beyond the budget of its zone.
- A copy whose Mesh does not exist waits for it, because kinds arrive in any order. It is not refused if the Mesh comes
  from the same peer.
- What a complete list lacks is deleted when the peer has listed all kinds (`settle`). If that looks like a loss at the
  peer, all these deletions are held, until the operator allows that many, or the peer has sent everything again. A peer
  that gets its resources back one by one would otherwise delete the rest as soon as a few are there. Later messages of
  the kind are applied meanwhile.
- It looks like a loss if one kind lacks suspiciously much (kds/rules/mass_deletion.py), or if several resources are
  missing because nothing of their kinds was listed, also if each kind had only one.
- The deletion of a Mesh that has proxies here is held, too, also if it comes as a change.
- What was held on the previous connection stays held: by now the peer may have some new resources of the kind, beside
  which the missing ones look few.
- What comes and goes with pods of Kubernetes is deleted at once.
- A zone also holds changes if Global has another identity or was restored (kds/retired.py), and then all deletions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kds import retired
from kds.rules.held_changes import Age, LinkHold, name_of
from kds.rules.incoming import IncomingRules
from kds.rules.mass_deletion import follows_pods, is_suspicious, meshes_in_use
from kds.rules.receiver import Refused
from mesh.admission.validation import validate
from mesh.documents.codec import encode_value
from mesh.kinds.mesh import MESH
from mesh.proxies import mtls_rollout
from mesh.reader import Reader
from mesh.records import RETIRED_STATES
from mesh.records.links import NAMES_MAX, Held, Problem
from mesh.resource import Resource, ResourceKey
from raftstore.types import (
    Absent,
    Delete,
    DeleteScope,
    Exists,
    Guard,
    Key,
    Put,
    Scope,
    Txn,
    VersionIs,
    Write,
)

# One transaction: some milliseconds of every replica's event loop.
CHANGES_PER_TXN = 500
TXN_BYTES = 2 << 20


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


class CopyChange(NamedTuple):
    """new: None to delete the resource. version: of the stored resource that it replaces, 0 if there is none."""

    key: ResourceKey
    new: Resource | None
    version: int


@dataclass(frozen=True, slots=True)
class Judgement:
    """changes: to be written. refused: copies that are not stored; the peer is told. held: see the module.

    waiting: copies that will be stored when the peer has sent their Mesh.
    """

    changes: tuple[CopyChange, ...] = ()
    refused: tuple[Problem, ...] = ()
    held: Held | None = None
    waiting: tuple[Problem, ...] = ()


class ReceivedCopies:
    """See the module."""

    def __init__(self, rule: IncomingRules, held: Iterable[str] = (), hold: LinkHold | None = None) -> None:
        """held: kinds whose deletions were held on the previous connection. hold: in a zone, for changes."""
        self._rule, self._hold = rule, hold
        self._listed: set[str] = set()
        self._held = set(held)
        self._waiting: dict[ResourceKey, Resource] = {}
        self._complete: dict[str, set[ResourceKey]] = {}  # of kinds with missing resources: what the peer has
        self._emptied: dict[
            str, int
        ] = {}  # kinds of which the peer has listed nothing: the number of resources here
        self._is_suspicious = False
        self._is_settled = False

    def settle(self) -> None:
        """The peer has listed all kinds, or will not list more. `retry` returns the deletions that waited for this."""
        self._is_settled = True
        self._held &= self._complete.keys()  # the peer has no such kind any more
        self._follow_hold()

    def judge(self, reader: Reader, message: Message, allowed: int = 0) -> Judgement:
        """allowed: so many deletions of this kind are allowed although they are suspicious."""
        changes: list[CopyChange] = []
        refused: list[Problem] = []
        waiting: list[Problem] = []
        for copy in message.copies:
            change = self._stored(reader, copy)
            if isinstance(change, Problem):
                is_late = copy.key in self._waiting and self._rule.sends_meshes
                (waiting if is_late else refused).append(change)
            elif change is not None:
                changes += [*_first_steps(reader, change), change]
        has = {copy.key for copy in message.copies} | set(message.unreadable)
        held = None
        if message.is_complete:
            self._follow_hold()
            self._complete[message.kind] = has
            self._listed.add(message.kind)
            self._suspect(reader, message.kind)
            deletions, held = self._missing(reader, message.kind, allowed)
        else:
            removed = [key for key in message.removed if key not in has]  # a key that is both was sent later
            accepted = {change.key for change in changes}.union(self._waiting.keys() & has)
            known = (key for key in has if key in accepted or reader.get(*key) is not None)
            self._follow(message.kind, known, removed)
            if self._rule.sends_meshes and meshes_in_use(removed, reader):
                listed = {mesh.key for mesh in reader.list("Mesh")}.union(has).difference(removed)
                self._complete.setdefault("Mesh", listed)
                deletions, held = self._missing(reader, "Mesh", allowed)
            else:
                deletions = list(self._deletions(reader, removed))
        self._follow_hold()
        return Judgement(
            self._with_records(reader, [*deletions, *changes]), tuple(refused), held, tuple(waiting)
        )

    def retry(self, reader: Reader, kind: str, allowed: int = 0) -> Judgement:
        """Judge again what waits, after a change of the view or of what the operator allows."""
        copies = [copy for key, copy in self._waiting.items() if key.kind == kind]
        waited = self.judge(reader, Message(kind, copies)) if copies else Judgement()
        if kind not in self._complete:
            return waited
        deletions, held = self._missing(reader, kind, allowed)
        changes = self._with_records(reader, [*deletions, *waited.changes])
        return Judgement(changes, waited.refused, held, waited.waiting)

    def waiting(self) -> Iterator[str]:
        """The kinds for which `retry` may have a result."""
        yield from sorted({key.kind for key in self._waiting} | self._complete.keys())

    def awaits_mesh(self, key: ResourceKey) -> bool:
        """Whether `retry` judges this copy again."""
        return key in self._waiting

    def is_decided(self, kind: str) -> bool:
        """Whether no deletions of this kind wait for a list, for other lists or for the operator."""
        return kind not in self._held and kind not in self._complete

    def _stored(self, reader: Reader, copy: Resource) -> CopyChange | Problem | None:
        key, stored = copy.key, reader.get(*copy.key)
        self._waiting.pop(key, None)
        new = self._rule.stored_as(copy, stored)
        if new is None:
            self._release(key)
            return None
        if isinstance(new, Refused):
            return _problem(key, new.reason)
        # Without a reader: the sender has compared it with the previous version, which may be another one here.
        if faults := validate(new):
            return _problem(key, "; ".join(f"{fault.field}: {fault.reason}" for fault in faults[:3]))
        if refused := self._rule.charge(new, len(encode_value(new)), reader):
            return _problem(key, refused.reason)
        if key.mesh and MESH.get(reader, "", key.mesh) is None:
            self._waiting[key] = copy
            return _problem(key, f"mesh {key.mesh!r} does not exist here")
        if self._hold is not None:
            is_event = key.kind in self._listed
            is_old = (
                not is_event
                and (stored is None or stored.spec != new.spec)
                and retired.is_retired(reader, new)
            )
            self._hold.is_behind |= is_old
            new = self._hold.admit(new, stored, reader, Age(not is_old, is_event))
        return None if new is None else CopyChange(key, new, 0 if stored is None else stored.version)

    def _release(self, key: ResourceKey) -> None:
        if self._hold is not None:
            self._hold.release(key)

    def _follow_hold(self) -> None:
        if self._hold is not None:
            self._is_suspicious |= self._hold.is_behind and not self._is_settled
            if self._is_settled:
                self._hold.end()

    def _with_records(self, reader: Reader, changes: list[CopyChange]) -> tuple[CopyChange, ...]:
        """The changes, after the records of the states that they retire."""
        if self._hold is None:
            return tuple(changes)
        changes = [each for each in changes if not RETIRED_STATES.matches(each.key)]
        replaced = filter(None, (reader.get(*each.key) for each in changes))
        records = [
            CopyChange(record.key, record, stored.version if (stored := reader.get(*record.key)) else 0)
            for record in retired.remembered(reader, replaced)
        ]
        return (*records, *changes)

    def _suspect(self, reader: Reader, kind: str) -> None:
        """Note whether a complete list looks like a loss at the peer."""
        has = self._complete[kind]
        owned = [stored for stored in self._rule.owned(kind, reader) if not follows_pods(stored)]
        gone = [stored for stored in owned if stored.key not in has]
        if owned and not has:
            self._emptied[kind] = len(owned)
        self._is_suspicious |= is_suspicious(kind, len(owned), len(gone), len(has))

    def _missing(self, reader: Reader, kind: str, allowed: int) -> tuple[list[CopyChange], Held | None]:
        """The deletions of what a complete list lacks, or why they are held."""
        has = self._complete[kind]
        owned = list(self._rule.owned(kind, reader))
        missing = [stored for stored in owned if stored.key not in has]
        gone = [stored for stored in missing if not follows_pods(stored)]
        if len(gone) > allowed:
            certain = list(
                self._deletions(reader, [stored.key for stored in missing if follows_pods(stored)])
            )
            if (
                self._is_suspicious
                or kind in self._held
                or sum(self._emptied.values()) > 1
                or meshes_in_use((stored.key for stored in gone), reader)
                or not all(map(self._rule.is_copy, gone))
                or (self._hold is not None and any(map(retired.protects, gone)))
            ):
                names = tuple(name_of(each.key) for each in gone[:NAMES_MAX])
                return certain, Held(kind, len(gone), len(owned), names)
            if not self._is_settled:
                return certain, None
        del self._complete[kind]
        self._held.discard(kind)
        return list(self._deletions(reader, [stored.key for stored in missing])), None

    def _deletions(self, reader: Reader, keys: Iterable[ResourceKey]) -> Iterator[CopyChange]:
        for key in keys:
            self._waiting.pop(key, None)
            self._release(key)
            self._rule.release(key, reader)
            stored = reader.get(*key)
            if stored is not None and self._rule.owns(stored):
                yield CopyChange(key, None, stored.version)

    def _follow(self, kind: str, added: Iterable[ResourceKey], removed: Iterable[ResourceKey]) -> None:
        if (known := self._complete.get(kind)) is not None:
            known.difference_update(removed)
            known.update(added)


def _first_steps(reader: Reader, change: CopyChange) -> Iterator[CopyChange]:
    """What must be written with a changed Mesh, so that running proxies switch mTLS without failed requests."""
    stored = reader.get(*change.key)
    if change.key.kind != "Mesh" or stored is None or change.new is None:
        return
    if (record := mtls_rollout.first_record(reader, stored, change.new)) is not None:
        yield CopyChange(record.key, record, 0)


def _problem(key: ResourceKey, reason: str) -> Problem:
    return Problem(key.kind, key.mesh, key.name, reason)


def transactions(
    changes: Sequence[CopyChange], guards: Sequence[Guard], *, actor: str, cause: str, via: str
) -> Iterator[Txn]:
    """Transactions without request ids that write all changes, each guarded by what it was judged on. A Mesh is
    deleted with everything in it.

    guards: further ones for each transaction.
    """
    writes: list[Write] = []
    guarded: dict[Guard, None] = dict.fromkeys(guards)
    size = 0

    def made() -> Txn:
        return Txn(tuple(writes), tuple(guarded), actor=actor, cause=cause, via=via)

    for key, new, version in changes:
        record = Key(*key)
        write = Delete(record) if new is None else Put(record, encode_value(new))
        writes.append(write)
        if new is None and key.kind == "Mesh":
            writes.append(DeleteScope(Scope(None, key.name)))
        size += len(write.value) if isinstance(write, Put) else 0
        guarded[VersionIs(record, version) if version else Absent(record)] = None
        if new is not None and key.mesh:
            guarded[Exists(Key("Mesh", "", key.mesh))] = None
        if len(writes) >= CHANGES_PER_TXN or size >= TXN_BYTES:
            yield made()
            writes, guarded, size = [], dict.fromkeys(guards), 0
    if writes:
        yield made()
