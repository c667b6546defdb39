"""The store's part of the audit trail: it records what audited transactions change, and returns the trail's records.

The state machine writes a *revision* in the same step as the transaction, so that no change is without one. Revisions
are records of their own kind. Snapshots and backups therefore contain them, but the feed does not. Compressing and
deleting them is left to the store's user (cp/trail), who does it with ordinary transactions.

Everything here that decides the bytes of a record is part of the log's format.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from raftstore import limits
from raftstore.state.records import State
from raftstore.types import (
    TRAIL_KIND,
    Audit,
    Change,
    Key,
    Record,
    Revision,
    Scope,
    TrailListing,
    TrailValues,
    Txn,
)

KIND = TRAIL_KIND
# A record of the trail is listed if its key has no mesh.
LISTED = Scope(KIND, "")
# An estimate of the encoded size of a change, beyond its key and values.
_CHANGE_BYTES = 32


def key_of(revision: Revision) -> Key:
    """Return the key of the record with one part of a revision. Names sort in the order of the log."""
    return Key(KIND, "", f"{revision.index:019d}.{revision.position:06d}.{revision.part:06d}")


def without_values(revision: Revision) -> Revision:
    """Return a revision that says only who changed which keys."""
    return replace(revision, changes=tuple([replace(c, before=b"", after=b"") for c in revision.changes]))


def parts_of(revision: Revision) -> Iterator[Revision]:
    """Split a revision into parts of limited size, because one transaction may delete a whole scope."""
    start = size = part = 0
    for at, change in enumerate(revision.changes):
        needed = _CHANGE_BYTES + len(change.key.name) + len(change.before) + len(change.after)
        if size and size + needed > limits.TRAIL_PART_BYTES:
            yield replace(revision, part=part, changes=revision.changes[start:at])
            start, size, part = at, 0, part + 1
        size += needed
    yield replace(revision, part=part, changes=revision.changes[start:]) if part else revision


class Recorder:
    """Collects the changes of one audited transaction, by author."""

    def __init__(self, txn: Txn, audit: Audit) -> None:
        self._txn, self._audit = txn, audit
        self._masks = {mask.key: mask for mask in audit.masks}
        self._author_of = {at: number for number, author in enumerate(audit.authors) for at in author.writes}
        self._changes: dict[int, list[Change]] = {}  # by the author's position

    def add(self, write: int, key: Key, old: Record | None, after: bytes | None) -> None:
        """Record that the write at this position has changed a key. `after` is None for a deletion."""
        audit = self._audit
        author = self._author_of.get(write) if audit.authors else 0
        if author is None or key.kind in audit.skipped_kinds:
            return
        version, created_ms, stored = (old.version, old.created_ms, old.value) if old else (0, 0, b"")
        before, kept = stored, after or b""
        if key.kind in audit.masked_kinds:
            mask = self._masks.get(key)
            if mask is None or mask.version != version:
                before = b""
            elif mask.before is not None:
                before = mask.before
            if after is not None and (mask is None or mask.after is not None):
                kept = (mask and mask.after) or b""
        change = Change(key, after is None, version, created_ms, before != stored, before, kept)
        self._changes.setdefault(author, []).append(change)

    def revisions(self, index: int, position: int, term: int, time_ms: int) -> Iterator[Revision]:
        """Yield a revision for each author who has changed something, numbered from `position` on."""
        txn, audit = self._txn, self._audit
        copied_by = txn.actor if audit.authors else ""
        for number, (author, changes) in enumerate(self._changes.items(), position):
            origin = audit.authors[author] if audit.authors else txn
            yield Revision(
                *(
                    index,
                    number,
                    0,
                    term,
                    time_ms,
                    origin.actor,
                    origin.cause,
                    txn.via,
                    txn.request_id,
                    copied_by,
                ),
                *(tuple(changes), audit.witness),
            )


def list_trail(state: State) -> TrailListing:
    """Return the name, version and size of each listed record of the trail, in no particular order."""
    return tuple([(record.key.name, record.version, len(record.value)) for record in state.scan(LISTED)])


def read_trail(state: State, keys: Sequence[Key]) -> TrailValues:
    """Return the values of some of the trail's records, with None for each that does not exist."""
    records: Iterable[Record | None] = (state.get(key) if key.kind == KIND else None for key in keys)
    return TrailValues(state.index, tuple(record.value if record else None for record in records))
