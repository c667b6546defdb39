"""The state that results from applying the log: records and the outcomes of recent requests.

All values are persistent data structures (hash array mapped tries): a change creates a new value,
which shares everything except one path with the old one. So a reference to a state *is* a snapshot; nothing is
copied, and no writer waits.

Records are stored in three levels, kind -> mesh -> name, so that a scope is found without reading other records. Each
collection has a digest (digest.py), which is computed on demand.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import Any

import google_crc32c
from msgspec import Struct

from raftmesh_base.persistent_map import Map, MapMutation
from raftstore.codec import outcome_to_wire, pack, record_to_wire
from raftstore.state.digest import Digest, hash_of
from raftstore.types import TRAIL_KIND, Key, Outcome, Record, Scope

_EMPTY: Map[Any, Any] = Map()
_NO_NAMES: Map[str, Record] = Map()

type Names = "Map[str, Record]"
type Meshes = "Map[str, Names]"


def record_hash(record: Record) -> int:
    if (
        record.key.kind == TRAIL_KIND
    ):  # it can be most of the state, and CRC32C is ten times as fast as BLAKE2b
        return hash_of((*record.key, google_crc32c.value(record.value), record.version))
    return hash_of(record_to_wire(record))


@dataclass(frozen=True, slots=True)
class Records:
    """An immutable collection of all stored records, indexed by kind, mesh and name."""

    tree: Map[str, Meshes] = _EMPTY
    count: int = 0
    digest: Digest[Record] = field(default=Digest(record_hash, 0), compare=False)

    def __len__(self) -> int:
        return self.count

    @property
    def sum(self) -> int:
        return self.digest.value(self.scan)

    def get(self, key: Key) -> Record | None:
        meshes = self.tree.get(key.kind)
        names = meshes.get(key.mesh) if meshes is not None else None
        return names.get(key.name) if names is not None else None

    def put(self, record: Record) -> Records:
        edit = RecordsEdit(self)
        edit.put(record)
        return edit.done()

    def delete(self, key: Key) -> Records:
        """Returns the records without `key`. Raises KeyError if it does not exist."""
        edit = RecordsEdit(self)
        if edit.delete(key) is None:
            raise KeyError(key)
        return edit.done()

    def scan(self, scope: Scope = Scope()) -> Iterator[Record]:
        """Yield the records of a scope, in undefined order. Does not read other records."""
        for names in self._buckets(scope):
            yield from names.values()

    def any(self, scope: Scope) -> Record | None:
        """Return the record with the smallest key of the scope, or None if it is empty."""
        keys = [record.key for names in self._buckets(scope) for record in names.values()]
        return self.get(min(keys)) if keys else None

    def _buckets(self, scope: Scope) -> Iterator[Names]:
        kinds = self.tree.values() if scope.kind is None else filter(None, [self.tree.get(scope.kind)])
        for meshes in kinds:
            if scope.mesh is None:
                yield from meshes.values()
            elif (names := meshes.get(scope.mesh)) is not None:
                yield names


class RecordsEdit:
    """A mutable batch of changes to the immutable records, which copies each trie path once instead of per write.

    Reads include the changes so far; `done()` returns the result. `base` does not change.
    """

    def __init__(self, base: Records) -> None:
        self._tree = base.tree
        self._open: dict[tuple[str, str], MapMutation[str, Record]] = {}
        self._count = base.count
        self._digest = base.digest
        self._added: list[Record] = []
        self._removed: list[Record] = []

    def get(self, key: Key) -> Record | None:
        return self._names(key).get(key.name)

    def put(self, record: Record) -> Record | None:
        """Store a record, and return the one that it replaces, if any."""
        names = self._names(record.key)
        name = record.key.name
        old = names.get(name)
        names[name] = record
        self._added.append(record)
        if old is None:
            self._count += 1
        else:
            self._removed.append(old)
        return old

    def delete(self, key: Key) -> Record | None:
        """Delete a record and return it, or return None if the key does not exist."""
        old: Record | None = self._names(key).pop(key.name, None)
        if old is not None:
            self._count -= 1
            self._removed.append(old)
        return old

    def done(self, total: int | None = None) -> Records:
        """Return an immutable collection with all changes so far. More changes may follow.

        Args:
            total: The resulting digest, if the caller knows it.
        """
        tree = self._tree
        for (kind, mesh), mutation in self._open.items():
            meshes: Meshes = tree.get(kind) or Map()
            names = mutation.finish()
            if names:
                tree = tree.set(kind, meshes.set(mesh, names))
            elif mesh in meshes:
                meshes = meshes.delete(mesh)
                tree = tree.set(kind, meshes) if meshes else tree.delete(kind)
        self._open.clear()
        self._tree = tree
        if total is not None:
            self._digest = Digest(record_hash, total)
        elif self._added or self._removed:
            self._digest = self._digest.changed(self._added, self._removed)
        self._added, self._removed = [], []
        return Records(tree, self._count, self._digest)

    def _names(self, key: Key) -> MapMutation[str, Record]:
        bucket = (key.kind, key.mesh)
        names = self._open.get(bucket)
        if names is None:
            meshes = self._tree.get(key.kind)
            by_name = meshes.get(key.mesh) if meshes is not None else None
            names = self._open[bucket] = (by_name if by_name is not None else _NO_NAMES).mutate()
        return names


class AppliedRequest(Struct, frozen=True, gc=False):
    """A request's outcome, which is remembered to deduplicate retries."""

    outcome: Outcome
    time_ms: int


type RequestItem = tuple[str, AppliedRequest]


def request_hash(item: RequestItem) -> int:
    request_id, entry = item
    return hash_of((request_id, outcome_to_wire(entry.outcome), entry.time_ms))


@dataclass(frozen=True, slots=True)
class Requests:
    """The outcomes of recent requests by id, so that a write that is sent again is not applied again."""

    by_id: Map[str, AppliedRequest] = _EMPTY
    order: Map[int, str] = _EMPTY
    oldest: int = 0
    next: int = 0
    digest: Digest[RequestItem] = field(default=Digest(request_hash, 0), compare=False)

    def __len__(self) -> int:
        return len(self.by_id)

    @property
    def sum(self) -> int:
        return self.digest.value(self.in_order)

    def get(self, request_id: str) -> Outcome | None:
        remembered = self.by_id.get(request_id)
        return remembered.outcome if remembered is not None else None

    def forget(self, now_ms: int, *, count_min: int, count_max: int, age_ms_max: int) -> Requests:
        """Return a copy without the oldest outcomes that exceed the count or age limit.

        The newest `count_min` remain.
        """
        oldest = self.oldest
        gone: list[RequestItem] = []
        while (count := self.next - oldest) > count_min:
            request_id = self.order[oldest]
            entry = self.by_id[request_id]
            if count <= count_max and now_ms - entry.time_ms <= age_ms_max:
                break
            gone.append((request_id, entry))
            oldest += 1
        if not gone:
            return self
        by_id, order = self.by_id.mutate(), self.order.mutate()
        for position, (request_id, _) in enumerate(gone, self.oldest):
            del by_id[request_id], order[position]
        return Requests(by_id.finish(), order.finish(), oldest, self.next, self.digest.changed((), gone))

    def in_order(self) -> Iterator[RequestItem]:
        """Yield each remembered request's ID and outcome, oldest first."""
        for position in range(self.oldest, self.next):
            request_id = self.order[position]
            yield request_id, self.by_id[request_id]


class RequestsEdit:
    """A mutable batch of additions to the immutable table of request outcomes, such as those of one log entry."""

    def __init__(self, base: Requests) -> None:
        self._by_id = base.by_id.mutate()
        self._order = base.order.mutate()
        self._oldest, self._next, self._digest = base.oldest, base.next, base.digest
        self._added: list[RequestItem] = []

    def get(self, request_id: str) -> Outcome | None:
        remembered = self._by_id.get(request_id)
        return remembered.outcome if remembered is not None else None

    def add(self, request_id: str, outcome: Outcome, time_ms: int) -> None:
        """Add a request, whose id must be new."""
        entry = AppliedRequest(outcome, time_ms)
        self._by_id[request_id] = entry
        self._order[self._next] = request_id
        self._next += 1
        self._added.append((request_id, entry))

    def done(self, total: int | None = None) -> Requests:
        """Return the immutable table of request outcomes with all additions. Call this only once.

        Args:
            total: The resulting digest, if the caller knows it.
        """
        by_id, order, digest = self._by_id.finish(), self._order.finish(), self._digest
        if total is not None:
            digest = Digest(request_hash, total)
        elif self._added:
            digest = digest.changed(self._added, ())
        return Requests(by_id, order, self._oldest, self._next, digest)


@dataclass(frozen=True, slots=True)
class State:
    """The result of applying the log up to `index`. log_time_ms never decreases."""

    index: int = 0
    term: int = 0
    log_time_ms: int = 0
    records: Records = Records()
    requests: Requests = Requests()

    def get(self, key: Key) -> Record | None:
        return self.records.get(key)

    def scan(self, scope: Scope = Scope()) -> Iterator[Record]:
        return self.records.scan(scope)

    def digest(self) -> str:
        """A hash that is equal on all replicas that have applied the same log up to the same index.

        Fast after compute_digest(); otherwise it may read every record. The index is not included, because entries
        without commands do not reach the state machine.
        """
        parts = pack((self.log_time_ms, self.records.sum.to_bytes(16), self.requests.sum.to_bytes(16)))
        return blake2b(parts, digest_size=16).hexdigest()

    def compute_digest(self) -> Iterator[None]:
        """Compute the digest in steps of about a millisecond."""
        yield from self.records.digest.compute(self.records.scan)
        yield from self.requests.digest.compute(self.requests.in_order)

    def at(self, index: int, term: int) -> State:
        return replace(self, index=index, term=term)
