"""Turns received events into the writes of one transaction."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from kds.events.frames import Change
from kds.events.limits import WRITE_BYTES_MAX, WRITES_MAX
from kds.link_status import epoch_of
from kds.rules.held_changes import Age, LinkHold, zone_of
from kds.rules.incoming import IncomingRules
from kds.rules.receiver import Refused
from kds.rules.token_keys import replaced_by
from mesh.admission.validation import validate
from mesh.documents.codec import decode_value, encode_value
from mesh.errors import BadRequest
from mesh.proxies import mtls_rollout
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.limits import (
    KEY_PART_BYTES_MAX,
    MIB,
    TXN_BYTES_MAX,
    TXN_GUARDS_MAX,
    TXN_WRITES_MAX,
    VALUE_BYTES_MAX,
)
from raftstore.types import Absent, AbsentScope, Delete, DeleteScope, Guard, Key, Put, Scope, VersionIs, Write

# The position and the keys need some of a transaction.
_TXN_WRITES_MAX = TXN_WRITES_MAX - 1
_TXN_BYTES_MAX = TXN_BYTES_MAX - MIB
_GUARDS_MAX = TXN_GUARDS_MAX - 1
_KEY_BYTES = 200


class Batch:
    """The writes of one transaction, made for the resources in `view`.

    guards: what must not have changed since: the status of copies, which this cluster computes itself, and that a
    deleted mesh has no proxies.
    refused: copies that are not stored.
    """

    def __init__(self, view: View, rules: IncomingRules, hold: LinkHold | None = None) -> None:
        self._view, self._rules = view, rules
        self._hold = hold or LinkHold(from_global=rules.sends_meshes)
        self._changed: dict[ResourceKey, Resource | None] = {}
        self._mesh_deleted = False
        self._bytes = 0
        self.writes: list[Write] = []
        self.guards: list[Guard] = []
        self.refused: list[Refused] = []

    @property
    def is_full(self) -> bool:
        """Whether the next events belong into another transaction. After a Mesh was deleted with everything in it,
        they must be applied to the resources that are left."""
        return self._mesh_deleted or len(self.writes) >= WRITES_MAX or self._bytes >= WRITE_BYTES_MAX

    def apply(
        self, changes: Iterable[Change], index: int = 0, current: Collection[str] | None = None
    ) -> None:
        """Add the writes for the events of one commit. What is stored already is not written again.

        index: of the sender's log. current: for differences instead of events, see Compare.
        """
        for change in changes:
            key = ResourceKey(change.kind, change.mesh, change.name)
            if change.value is None:
                if self._hold.admits_deletion(key, self._view):
                    self.delete(key)
                continue
            is_event = current is None
            # An earlier release sends no versions.
            is_new = (
                epoch_of(change.version) == epoch_of(index)
                if change.version
                else is_event or not epoch_of(index)
            )
            if refused := self._put(key, change.value, Age(is_new, is_event, change.version), current or ()):
                self.refused.append(refused)

    def delete(self, key: ResourceKey) -> None:
        """Add the deletion of a copy."""
        stored = self._get(key)
        self._rules.release(key, self._view)
        if stored is None or not self._rules.owns(stored):
            return
        self._guard_name(key)
        self._changed[key] = None
        self.writes.append(Delete(Key(*key)))
        if key.kind == "Mesh":
            self._mesh_deleted = True
            self.writes.append(DeleteScope(Scope(None, key.name)))
            if not self._view.list("Dataplane", key.name):
                self.guards.append(AbsentScope(Scope("Dataplane", key.name)))

    def _put(self, key: ResourceKey, value: bytes, age: Age, current: Collection[str]) -> Refused | None:
        try:
            copy = decode_value(key, _checked(key, value), 0, 0, 0)
        except BadRequest as error:
            return Refused(key, str(error))
        stored = self._get(key)
        new = self._rules.stored_as(copy, stored)
        if new is None:
            self._hold.release(key)
        if not isinstance(new, Resource):
            return new
        if faults := validate(new):
            return Refused(key, "; ".join(f"{fault.field}: {fault.reason}" for fault in faults[:3]))
        if new is not copy:
            value = encode_value(new)
        if len(value) > VALUE_BYTES_MAX:
            return Refused(key, f"has {len(value)} bytes; at most {VALUE_BYTES_MAX} can be stored")
        if refused := self._rules.charge(new, len(value), self._view):
            return refused
        if self._rules.sends_meshes and zone_of(new) in current:
            age = age._replace(is_new=True)
        kept = self._hold.admit(new, stored, self._view, age)
        if kept is not None and len(value := value if kept is new else encode_value(kept)) <= VALUE_BYTES_MAX:
            self._store(kept, stored, value)
        return None

    def _store(self, new: Resource, stored: Resource | None, value: bytes) -> None:
        key = new.key
        self._guard_name(key)
        if stored is not None and stored.version and new.status is stored.status is not None:
            self.guards.append(VersionIs(Key(*key), stored.version))
        if key.kind == "Mesh" and stored is not None:
            self._begin_mtls_rollout(stored, new)
        self._changed[key] = new
        self.writes.append(Put(Key(*key), value))
        self._bytes += len(value)
        if (private := replaced_by(new, self._get)) is not None:
            self._changed[private] = None
            self.writes.append(Delete(Key(*private)))

    def has(self, key: ResourceKey) -> bool:
        """Whether a resource exists after the writes so far."""
        return self._get(key) is not None

    def _guard_name(self, key: ResourceKey) -> None:
        """On Global, another zone or an administrator may write the same name at the same time."""
        if not self._rules.sends_meshes and key not in self._changed and len(self.guards) < _GUARDS_MAX:
            stored = self._view.get(*key)
            self.guards.append(Absent(Key(*key)) if stored is None else VersionIs(Key(*key), stored.version))

    def _begin_mtls_rollout(self, stored: Resource, mesh: Resource) -> None:
        """Running proxies of this zone switch mTLS in steps."""
        record = mtls_rollout.first_record(self._view, stored, mesh)
        if record is not None and record.key not in self._changed:
            self._changed[record.key] = record
            self.guards.append(Absent(Key(*record.key)))
            self.writes.append(Put(Key(*record.key), encode_value(record)))

    def _get(self, key: ResourceKey) -> Resource | None:
        """The resource after the writes so far."""
        return self._changed[key] if key in self._changed else self._view.get(*key)


def _checked(key: ResourceKey, value: bytes) -> bytes:
    """The value, if the log can store its key. Raises BadRequest."""
    if not key.name or any(len(part.encode()) > KEY_PART_BYTES_MAX for part in key):
        raise BadRequest(f"name: must have 1 to {KEY_PART_BYTES_MAX} bytes")
    return value


def transactions(writes: Iterable[Write]) -> Iterator[list[Write]]:
    """The writes in as few transactions as the log accepts; normally one."""
    part: list[Write] = []
    size = 0
    for write in writes:
        own = _KEY_BYTES + (len(write.value) if isinstance(write, Put) else 0)
        if part and (len(part) == _TXN_WRITES_MAX or size + own > _TXN_BYTES_MAX):
            yield part
            part, size = [], 0
        part.append(write)
        size += own
    yield part
