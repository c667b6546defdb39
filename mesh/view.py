"""All resources at one log index, as an immutable value.

Built on hash-array-mapped tries (raftmesh_base/persistent_map.py), so the view after a change shares almost all of
its memory with the previous one: keeping an old view costs a pointer, and readers block nothing.
An API page, a KDS resume and `?at=<index>` read whichever view they hold.

The cost of `with_changes` is proportional to the change, and it returns exactly what changed: the keys, and the *index
keys*, i.e. the results of `list` and `lookup` that differ.  Derivations that recorded one
of those run again; all others are still valid.

Results are sorted on demand: a bucket holds its members unordered plus the last sorted tuple
and the changes since, and patches that tuple at the next read.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import itemgetter
from typing import Any, Final, NamedTuple

from mesh.indexes import INDEXES, entries
from mesh.resource import Resource, ResourceKey
from raftmesh_base.persistent_map import Map

__all__ = ["INDEXES", "Change", "Changes", "Unreadable", "View"]

Change = tuple[ResourceKey, Resource | None]
type IndexKey = tuple[Any, ...]
# For each index key, whether each key is added to it (True) or removed (None).
type _IndexChanges = defaultdict[IndexKey, dict[ResourceKey, bool | None]]
# For each kind and mesh, the new resource or None for each sort key.
type _ListChanges = defaultdict[tuple[str, str | None], dict[Any, Resource | None]]
# For each changed key, its old and its new resource.
type _Versions = dict[ResourceKey, tuple[Resource | None, Resource | None]]
KIND: Final = "kind"
# If a larger share of the members changed, sorting is cheaper than patching.
_PATCH_SHARE = 8
# An index entry with at most this many keys is a sorted tuple: most have one, and a bucket is five times as large.
_FEW = 16
_first = itemgetter(0)


class Changes(NamedTuple):
    """The results of `View.get` (keys), `list` and `lookup` (index_keys) that differ from the previous view."""

    keys: frozenset[ResourceKey]
    index_keys: frozenset[IndexKey]

    @staticmethod
    def none() -> Changes:
        return _NO_CHANGES

    def union(self, other: Changes) -> Changes:
        return Changes(self.keys | other.keys, self.index_keys | other.index_keys)

    def __bool__(self) -> bool:
        return bool(self.keys)


_NO_CHANGES = Changes(frozenset(), frozenset())


class Unreadable(NamedTuple):
    """A record that this build cannot decode.

    Attributes:
        version: The log index at which the record was written.
        reason: The decoder's error message.
        substitute: What proxies get in its place (mesh/quarantine/unreadable.py).
    """

    version: int
    reason: str
    substitute: Resource | None = None


class _Bucket:
    """A set of members by sort key, with its last sorted form.

    Logically immutable: `_cache`, the last sorted form and the keys that changed since, only caches what
    `members` contains. It is one tuple, read once and replaced as a whole: derivations for the API run in threads.
    """

    __slots__ = ("_cache", "members")

    def __init__(
        self,
        members: Map[Any, Any],
        base: tuple[Any, ...] | None = None,
        pending: tuple[Any, ...] = (),
    ) -> None:
        self.members = members
        self._cache = (base, pending)

    def with_members(self, changed: Mapping[Any, Any]) -> _Bucket:
        """Return a new bucket with some members added, replaced or removed.

        Args:
            changed: The new member for each sort key, or None to remove it.
        """
        members = self.members.with_changes(changed)
        base, pending = self._cache
        pending = (*pending, *changed)
        if base is None or len(pending) * _PATCH_SHARE > len(base):
            return _Bucket(members)
        return _Bucket(members, base, pending)

    def ordered(self) -> tuple[Any, ...]:
        """(sort key, member) pairs in order of the sort keys."""
        base, pending = self._cache
        if base is None:
            base = tuple(sorted(self.members.pairs(), key=_first))
        elif pending:
            base = self._patched(base, pending)
        else:
            return base
        self._cache = (base, ())
        return base

    def release_order(self) -> None:
        self._cache = (None, ())

    def _patched(self, base: tuple[Any, ...], pending: tuple[Any, ...]) -> tuple[Any, ...]:
        draft = list(base)
        for key in dict.fromkeys(pending):
            at = bisect_left(draft, key, key=_first)
            present = at < len(draft) and draft[at][0] == key
            member = self.members.get(key)
            if member is None:
                if present:
                    del draft[at]
            elif present:
                draft[at] = (key, member)
            else:
                draft.insert(at, (key, member))
        return tuple(draft)


class _Resources(Sequence[Resource]):
    """A sequence of the resources in sorted (key, resource) pairs, which avoids copying them."""

    __slots__ = ("_pairs",)

    def __init__(self, pairs: tuple[Any, ...]) -> None:
        self._pairs = pairs

    def __len__(self) -> int:
        return len(self._pairs)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return _Resources(self._pairs[at])
        return self._pairs[at][1]

    def __iter__(self) -> Iterator[Resource]:
        for _, resource in self._pairs:
            yield resource

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]


_EMPTY_BUCKET = _Bucket(Map())
type _Listed = _Bucket | tuple[ResourceKey, ...]


class View:
    """An immutable snapshot of all resources at one Raft log index. Implements `mesh.reader.Reader`.

    Attributes:
        unreadable: The stored records that the view lacks, or has in an earlier version.
    """

    __slots__ = ("__weakref__", "_entries", "_kinds", "_records", "index", "unreadable")

    def __init__(
        self,
        index: int,
        records: Map[ResourceKey, Resource],
        kinds: Map[tuple[str, str | None], _Bucket],
        entries_by_key: Map[IndexKey, _Listed],
        unreadable: Mapping[ResourceKey, Unreadable],
    ) -> None:
        self.index = index
        self.unreadable = unreadable
        self._records = records
        self._kinds = kinds
        self._entries = entries_by_key

    @staticmethod
    def empty() -> View:
        return View(0, Map(), Map(), Map(), {})

    @staticmethod
    def of(resources: Iterable[Resource], index: int = 0) -> View:
        """A view that holds exactly these resources."""
        return View.empty().with_changes(index, ((r.key, r) for r in resources))[0]

    def __len__(self) -> int:
        return len(self._records)

    def __iter__(self) -> Iterator[Resource]:
        """All resources, in key order."""
        for kind in sorted({kind for kind, _ in self._kinds}):
            yield from self.list(kind)

    def unordered(self) -> Iterable[Resource]:
        """All resources, in any order; cheaper than iteration."""
        return self._records.values()

    # --- reads -----------------------------------------------------------------------

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        # A plain tuple equals the ResourceKey, whose construction would cost as much as the lookup.
        return self._records.get((kind, mesh, name))  # type: ignore[call-overload, no-any-return]

    def list(self, kind: str, mesh: str | None = None) -> Sequence[Resource]:
        return _Resources(self._kinds.get((kind, mesh), _EMPTY_BUCKET).ordered())

    def count(self, kind: str, mesh: str | None = None) -> int:
        """Return the number of resources of a kind, in one mesh or in all."""
        return len(self._kinds.get((kind, mesh), _EMPTY_BUCKET).members)

    def lookup(self, index: str, *parts: str) -> tuple[ResourceKey, ...]:
        """Sorted keys under `parts` of a secondary index. Raises KeyError for an unknown index."""
        declared = INDEXES[index]
        if len(parts) != len(declared.parts):
            raise KeyError(f"index {index} takes {', '.join(declared.parts)}; got {parts}")
        listed = self._entries.get((index, *parts), ())
        return listed if isinstance(listed, tuple) else tuple(key for key, _ in listed.ordered())

    def count_listed(self, index: str, *parts: str) -> int:
        """Return the number of resources under a secondary index key, without sorting them."""
        listed = self._entries.get((INDEXES[index].name, *parts), ())
        return len(listed if isinstance(listed, tuple) else listed.members)

    def is_listed(self, index: str, *parts: str) -> bool:
        """Return whether any resource is listed under a secondary index key."""
        return (INDEXES[index].name, *parts) in self._entries

    def listed(self, *indexes: str) -> Sequence[IndexKey]:
        """Return the sorted keys of some secondary indexes. It takes time in proportion to the size of all indexes."""
        names = {INDEXES[index].name for index in indexes}
        return sorted([key for key, _ in self._entries.pairs() if key[0] in names])

    def keys(self) -> Iterable[ResourceKey]:
        """Return the keys of all resources, in any order."""
        return self._records.keys()

    def everything(self) -> Changes:
        """Return a set of changes in which every resource and index key of this view counts as changed."""
        kinds = ((KIND, *bucket) for bucket in self._kinds)
        keys = frozenset(map(_first, self._records.pairs()))
        return Changes(keys, frozenset((*kinds, *map(_first, self._entries.pairs()))))

    def changed_keys(self, other: View, kind: str) -> set[ResourceKey]:
        """Return the keys of a kind whose resources are not the same objects in another view, earlier or later.

        It takes constant time if no resource of that kind was written in between.
        """
        ours = self._kinds.get((kind, None), _EMPTY_BUCKET).members
        theirs = other._kinds.get((kind, None), _EMPTY_BUCKET).members
        if ours is theirs:
            return set()
        names = [name for name, resource in ours.pairs() if theirs.get(name) is not resource]
        added = sum(name not in theirs for name in names)
        if len(theirs) + added > len(ours):
            names += [name for name, _ in theirs.pairs() if name not in ours]
        return {ResourceKey(kind, *name) for name in names}

    def changes_since(self, other: View) -> Changes:
        """Return the differences from another view, for readers that do not follow every commit."""
        if not other._records:
            return self.everything()
        kinds = {kind for kind, _ in (*self._kinds, *other._kinds)}
        keys = (key for kind in kinds for key in self.changed_keys(other, kind))
        real = other._differing((key, self._records.get(key)) for key in keys)
        return _changes(real, *_group_changes(real))

    def release_order(self, lists: Iterable[tuple[str, str]]) -> None:
        """Free the cached sort order of some resource lists. The next read sorts again.

        Each cache is as large as its list, however little has changed.

        Args:
            lists: The (kind, mesh) of the lists that a newer view does not share.
        """
        for kind, mesh in lists:
            for name in ((kind, mesh), (kind, None)):
                self._kinds.get(name, _EMPTY_BUCKET).release_order()

    # --- the next view ---------------------------------------------------------------

    def with_changes(self, index: int, changes: Iterable[Change]) -> tuple[View, Changes]:
        """Return the view after `changes`, at `index`, and the differences. The last change of a key counts.

        None instead of a resource deletes the key; deleting an absent key changes nothing.
        """
        real = self._differing(changes)
        if not real:
            return View(index, self._records, self._kinds, self._entries, self.unreadable), _NO_CHANGES
        kinds, index_changes = _group_changes(real)
        records = self._records.with_changes({key: new for key, (_, new) in real.items()})
        lists = self._kinds.with_changes(
            {name: _next_list(self._kinds.get(name), members) for name, members in kinds.items()}
        )
        indexes = _next_entries(self._entries, index_changes)
        return View(index, records, lists, indexes, self.unreadable), _changes(real, kinds, index_changes)

    def with_unreadable(self, unreadable: Mapping[ResourceKey, Unreadable]) -> View:
        """Return the same resources, with these unreadable records."""
        if unreadable == self.unreadable:
            return self
        return View(self.index, self._records, self._kinds, self._entries, dict(unreadable))

    def _differing(self, changes: Iterable[Change]) -> _Versions:
        final = {key if type(key) is ResourceKey else ResourceKey(*key): new for key, new in changes}
        real = {}
        for key, new in final.items():
            old = self._records.get(key)
            if old is not new and old != new:
                real[key] = (old, new)
        return real


def _group_changes(versions: _Versions) -> tuple[_ListChanges, _IndexChanges]:
    """Return the changes to the lists and to the secondary indexes that follow from changed resources."""
    kinds: _ListChanges = defaultdict(dict)
    index_changes: _IndexChanges = defaultdict(dict)
    for key, (old, new) in versions.items():
        kind, mesh, name = key
        kinds[kind, mesh][name] = kinds[kind, None][mesh, name] = new
        _index_changes(key, old, new, index_changes)
    return kinds, index_changes


def _changes(versions: _Versions, kinds: _ListChanges, index_changes: _IndexChanges) -> Changes:
    kind_keys = ((KIND, *bucket) for bucket in kinds)
    return Changes(frozenset(versions), frozenset((*kind_keys, *index_changes)))


def _index_changes(
    key: ResourceKey,
    old: Resource | None,
    new: Resource | None,
    changed: _IndexChanges,
) -> None:
    after = entries(new) if new is not None else frozenset()
    if old is not None:
        before = entries(old)
        for gone in before - after:
            changed[gone][key] = None
        after -= before
    for come in after:
        changed[come][key] = True


def _next_entries(listings: Map[IndexKey, _Listed], changes: _IndexChanges) -> Map[IndexKey, _Listed]:
    """Return the secondary indexes after some changes, without the index keys that list nothing any more.

    Many index keys list the same resources, such as those for the mesh, zone and origin of Dataplanes. They share one
    set for as long as they get the same changes.
    """
    results: dict[tuple[Any, ...], _Listed | None] = {}
    following = {}
    for index_key, changed in changes.items():
        listed = listings.get(index_key)
        step = (listed, *changed.items())
        if step not in results:
            results[step] = _next_listed(listed, changed)
        following[index_key] = results[step]
    return listings.with_changes(following)


def _next_list(bucket: _Bucket | None, changed: Mapping[Any, Any]) -> _Bucket | None:
    bucket = (bucket or _EMPTY_BUCKET).with_members(changed)
    return bucket if bucket.members else None


def _next_listed(listed: _Listed | None, changed: Mapping[ResourceKey, bool | None]) -> _Listed | None:
    if listed is None:
        if len(changed) == 1:  # the usual case, such as a name or an address
            return tuple(changed)
        keys = list(changed)
    elif isinstance(listed, _Bucket):
        return _next_list(listed, changed)
    else:
        keys = [key for key, is_listed in {**dict.fromkeys(listed, True), **changed}.items() if is_listed]
    if len(keys) > _FEW:
        return _Bucket(Map(dict.fromkeys(keys, True)))
    return tuple(sorted(keys)) or None
