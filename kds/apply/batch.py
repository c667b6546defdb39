"""Turns received copies into the transactions of the local log. Pure.

Each copy passes the same phases, whatever its source:

    authorize    the source may write this kind, name and mesh; the copy gets its labels (kds/rules/incoming.py)
    validate     it is valid, and fits into the log and into the budget of its zone
    hold         the source is not behind this cluster (kds/rules/held_changes.py)
    add writes   the hooks of its kind (mesh/write_hooks.py)

A copy that fails one of them changes nothing: the stored resource is kept. Every write is conditional on the version
that it replaces, because a user, a controller or another zone may write the same name at the same time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from kds.rules.held_changes import Age, LinkHold
from kds.rules.incoming import IncomingRules
from kds.rules.receiver import Refused
from kds.rules.token_keys import replaced_by
from mesh import write_hooks
from mesh.admission.validation import validate
from mesh.documents.codec import encode_value
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from mesh.write_hooks import Hooks, Update
from raftstore.limits import KEY_PART_BYTES_MAX, TXN_PRECONDITIONS_MAX, VALUE_BYTES_MAX
from raftstore.types import (
    Absent,
    AbsentScope,
    Delete,
    DeleteScope,
    Exists,
    Key,
    Precondition,
    Put,
    Scope,
    VersionIs,
    Write,
)

# Leaves room for the preconditions of the link and of its position, which the caller adds to each transaction.
_PRECONDITIONS_MAX = TXN_PRECONDITIONS_MAX - 2
# What the encoding of a write and its precondition adds to their keys and value, generously.
_OVERHEAD_BYTES = 64

AgeOf = Callable[[Resource, Resource | None], Age]
"""Returns the age of a copy, given as it would be stored, and the resource that it would replace."""


class CopyChange(NamedTuple):
    """new: None to delete the resource. version: of the stored resource that it replaces, 0 if there is none."""

    key: ResourceKey
    new: Resource | None
    version: int


class Unit(NamedTuple):
    """Writes that must be in one transaction, and the preconditions that they need."""

    writes: list[Write]
    preconditions: list[Precondition]


class MeshMissing(Refused):
    """The copy could be stored if its Mesh existed."""


class Batch:
    """The writes for some copies, based on the resources in `base`. Implements `mesh.write_hooks.Draft`.

    Args:
        hold: Keeps what a source that is behind would undo; without it, every source counts as current.
        needs_mesh: Refuse a copy whose Mesh does not exist. Only for callers that offer such a copy again later.

    Attributes:
        changes: All resources that are written or deleted, also by hooks, but for the contents of a deleted mesh.
        units: The same for the log: one for each accepted copy.
        size: The bytes of the written values.
        deletes_mesh: Further copies must be based on a view without the contents of that mesh.
    """

    def __init__(
        self, base: View, rules: IncomingRules, hold: LinkHold | None = None, *, needs_mesh: bool = False
    ) -> None:
        self._base, self._rules, self._hold, self._needs_mesh = base, rules, hold, needs_mesh
        self._changed: dict[ResourceKey, Resource | None] = {}
        self.is_global = not rules.sends_meshes
        self.changes: list[CopyChange] = []
        self.units: list[Unit] = []
        self.size = 0
        self.deletes_mesh = False

    def get(self, key: ResourceKey) -> Resource | None:
        """Return a resource as it is after the writes so far."""
        return self._changed[key] if key in self._changed else self._base.get(*key)

    def receive(self, copy: Resource, age_of: AgeOf, encoded: bytes | None = None) -> Refused | None:
        """Add the writes for a copy, unless it is stored already or held. Return why it is refused, or None.

        Args:
            encoded: The copy as the log would store it, if the protocol has that already.
        """
        key, stored = copy.key, self.get(copy.key)
        new = self._rules.stored_as(copy, stored)
        if new is None and self._hold is not None:
            self._hold.release(key)
        if not isinstance(new, Resource):
            return new
        value = encoded if encoded is not None and new is copy else encode_value(new)
        if refused := _validate(new, value) or self._rules.charge(new, len(value), self._base):
            return refused
        needs_mesh = self._needs_mesh and key.mesh
        if needs_mesh and self.get(ResourceKey("Mesh", "", key.mesh)) is None:
            return MeshMissing(key, f"mesh {key.mesh!r} does not exist here")
        kept = new if self._hold is None else self._hold.admit(new, stored, self._base, age_of(new, stored))
        if kept is None or len(value := value if kept is new else encode_value(kept)) > VALUE_BYTES_MAX:
            return None
        self.units.append(Unit([], [Exists(Key("Mesh", "", key.mesh))] if needs_mesh else []))
        self.depend_on(key)
        self._write(key, kept, Put(Key(*key), value))
        for hook in AFTER_PUT.of(key.kind):
            hook(self, Update(stored, kept))
        return None

    def remove(self, key: ResourceKey) -> None:
        """Add the deletion of a copy, if the source decides about that resource."""
        self._rules.release(key, self._base)
        if self._hold is not None:
            self._hold.release(key)
        stored = self.get(key)
        if stored is None or not self._rules.owns(stored):
            return
        self.units.append(Unit([], []))
        self.depend_on(key)
        for hook in write_hooks.BEFORE_DELETE.of(key.kind):
            hook(self, stored)
        self.delete(key)

    # --- Draft: each adds to the unit of the present copy ------------------------------------------

    @property
    def view(self) -> View:
        """See Draft."""
        return self._base.with_changes(self._base.index, self._changed.items())[0]

    def depend_on(self, key: ResourceKey) -> None:
        """See Draft."""
        if (
            key not in self._changed
        ):  # otherwise it is conditional, and an earlier transaction may have written it
            self.units[-1].preconditions.append(require_unchanged(self._base, key))

    def put(self, resource: Resource) -> None:
        """See Draft."""
        self._write(resource.key, resource, put_of(resource))

    def delete(self, key: ResourceKey) -> None:
        """See Draft."""
        self._write(key, None, Delete(Key(*key)))

    def delete_contents(self, mesh: str) -> None:
        """See Draft."""
        self.deletes_mesh = True
        self.units[-1].writes.append(DeleteScope(Scope(None, mesh)))
        if not DATAPLANE.list(self._base, mesh):
            self.units[-1].preconditions.append(AbsentScope(Scope("Dataplane", mesh)))

    def _write(self, key: ResourceKey, new: Resource | None, write: Write) -> None:
        stored = self._base.get(*key)
        self._changed[key] = new
        self.changes.append(CopyChange(key, new, 0 if stored is None else stored.version))
        self.units[-1].writes.append(write)
        self.size += len(write.value) if isinstance(write, Put) else 0


def _validate(new: Resource, value: bytes) -> Refused | None:
    """Without a reader: the sender has compared the copy with the previous version, which may be another one here."""
    if any(len(part.encode()) > KEY_PART_BYTES_MAX for part in new.key):
        return Refused(new.key, f"name: must have 1 to {KEY_PART_BYTES_MAX} bytes")
    if errors := validate(new):
        return Refused(new.key, "; ".join(f"{error.field}: {error.reason}" for error in errors[:3]))
    if len(value) > VALUE_BYTES_MAX:
        return Refused(new.key, f"has {len(value)} bytes; at most {VALUE_BYTES_MAX} can be stored")
    return None


def _delete_private_key(batch: Batch, update: Update) -> None:
    """An earlier release sent the private key that signs dataplane tokens. Its public part replaces it."""
    if (private := replaced_by(update.resource, batch.get)) is not None:
        batch.delete(private)


AFTER_PUT: Hooks[Callable[[Batch, Update], None]] = Hooks(
    *write_hooks.AFTER_PUT,
    ("Secret", _delete_private_key),
)


def unit_of(change: CopyChange) -> Unit:
    """Return the conditional write for a change that this cluster has decided itself. No hooks run."""
    key, new, version = Key(*change.key), change.new, change.version
    preconditions: list[Precondition] = [VersionIs(key, version) if version else Absent(key)]
    if new is not None and key.mesh:
        preconditions.append(Exists(Key("Mesh", "", key.mesh)))
    return Unit([Delete(key) if new is None else put_of(new)], preconditions)


def transactions(units: Iterable[Unit], writes_max: int, bytes_max: int) -> Iterator[Unit]:
    """Join units, in their order, into as few transactions as the limits allow. A unit is never split."""
    writes: list[Write] = []
    preconditions: dict[Precondition, None] = {}
    size = 0
    for unit in units:
        unit_size = sum(map(_size_of, unit.writes))
        is_too_many = (
            len(writes) + len(unit.writes) > writes_max
            or len(preconditions) + len(unit.preconditions) > _PRECONDITIONS_MAX
        )
        if writes and (is_too_many or size + unit_size > bytes_max):
            yield Unit(writes, list(preconditions))
            writes, preconditions, size = [], {}, 0
        writes += unit.writes
        preconditions.update(dict.fromkeys(unit.preconditions))
        size += unit_size
    if writes:
        yield Unit(writes, list(preconditions))


def _size_of(write: Write) -> int:
    """The bytes of a write and of its precondition."""
    key_bytes = 0 if isinstance(write, DeleteScope) else sum(map(len, write.key))
    return _OVERHEAD_BYTES + 2 * key_bytes + (len(write.value) if isinstance(write, Put) else 0)
