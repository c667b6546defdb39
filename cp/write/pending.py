"""The state after the changes of a transaction that is still being planned."""

from collections import defaultdict
from collections.abc import Sequence

from mesh.indexes import INDEXES, Index, Parts
from mesh.resource import Resource, ResourceKey
from mesh.view import View

# Each lookup merges the stored keys with the changes anew, whereas a view keeps its result.
_MERGED_KEYS_MAX = 256


class _PendingIndex:
    """The difference that some changes make to one secondary index of a view."""

    def __init__(self, index: Index, view: View) -> None:
        self._index = index
        self._view = view
        self._added: defaultdict[Parts, set[ResourceKey]] = defaultdict(set)
        self._changed: dict[ResourceKey, list[Parts]] = {}

    def change(self, key: ResourceKey, resource: Resource | None) -> None:
        if not self._index.covers(key.kind):
            return
        for parts in self._changed.get(key, ()):
            self._added[parts].discard(key)
        self._changed[key] = [] if resource is None else list(self._index.rule(resource))
        for parts in self._changed[key]:
            self._added[parts].add(key)

    def lookup(self, parts: Parts) -> tuple[ResourceKey, ...]:
        kept = [key for key in self._view.lookup(self._index.name, *parts) if key not in self._changed]
        return tuple(sorted([*kept, *self._added.get(parts, ())]))


class PendingView:
    """A Reader of a view with changes, which are indexed only when a read depends on that.

    The check of a resource seldom lists others of its kind, so most transactions never build a view. A lookup
    only evaluates its own index.
    """

    def __init__(self, base: View) -> None:
        self._view = base
        self._changes: dict[ResourceKey, Resource | None] = {}
        self._kinds: set[str] = set()
        self._indexes: dict[str, _PendingIndex] = {}

    def change(self, key: ResourceKey, resource: Resource | None) -> None:
        """Add or replace a resource, or delete it if `resource` is None."""
        self._changes[key] = resource
        self._kinds.add(key.kind)
        for index in self._indexes.values():
            index.change(key, resource)

    def view(self) -> View:
        """Return the view with all changes so far."""
        if self._changes:
            self._view, _ = self._view.with_changes(self._view.index, self._changes.items())
            self._changes, self._kinds, self._indexes = {}, set(), {}
        return self._view

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        changes = self._changes
        if kind in self._kinds and (key := ResourceKey(kind, mesh, name)) in changes:
            return changes[key]
        return self._view.get(kind, mesh, name)

    def list(self, kind: str, mesh: str | None = None) -> Sequence[Resource]:
        return (self.view() if kind in self._kinds else self._view).list(kind, mesh)

    def lookup(self, index: str, *parts: str) -> tuple[ResourceKey, ...]:
        declared = INDEXES[index]
        if not any(declared.covers(kind, parts) for kind in self._kinds):
            return self._view.lookup(index, *parts)
        if index not in self._indexes:
            pending = _PendingIndex(declared, self._view)
            for key, resource in self._changes.items():
                pending.change(key, resource)
            self._indexes[index] = pending
        keys = self._indexes[index].lookup(parts)
        if len(keys) > _MERGED_KEYS_MAX:
            self.view()
        return keys
