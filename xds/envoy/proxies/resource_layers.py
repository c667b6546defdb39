"""Layers of resources, from which the snapshots of proxies are composed.

A layer is a set of named resources: the own ones of a proxy, or a group that many proxies share. A
proxy's snapshot is a stack of layers, looked up in order. When one resource changes, the layers that
hold it are updated once, and all proxies that use such a layer receive the same deltas; so a change costs
one update, plus one call per affected proxy.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from xds.envoy.resources.backends import Item
from xds.types import FILTER, RUNTIME, SEND_ORDER, Delta, Encoded

TYPES = (*(type_url for type_url in SEND_ORDER if type_url != FILTER), RUNTIME)
"""All types that are derived, in the order of sending. Filters are a part of their listeners until they are sent."""

type Name = tuple[str, str]
"""(type URL, resource name)."""


class Layer:
    """A set of Envoy resources that belongs to one proxy, or is shared by many.

    Attributes:
        items: The plan item that describes each resource.
        resources: The encoded resources, by type URL and name.
        users: The proxies whose snapshots include the layer.
    """

    __slots__ = ("items", "resources", "users")

    def __init__(self) -> None:
        self.items: dict[Name, Item] = {}
        self.resources: dict[str, dict[str, Encoded]] = {}
        self.users: dict[Any, None] = {}

    def plan(self, items: Iterable[Item]) -> tuple[dict[Name, Item], dict[Name, Item]]:
        """Replace the layer's plan items, and return (added, removed). A changed item appears in both."""
        wanted = _by_name(items)
        added = {name: item for name, item in wanted.items() if self.items.get(name) != item}
        removed = {name: item for name, item in self.items.items() if name in added or name not in wanted}
        self.items = wanted
        return added, removed

    def replace(self, items: Iterable[Item]) -> tuple[dict[Name, Item], dict[Name, Item]]:
        """Like `plan`, but keep the items with other names."""
        added = {name: item for name, item in _by_name(items).items() if self.items.get(name) != item}
        removed = {name: self.items[name] for name in added if name in self.items}
        self.items |= added
        return added, removed

    def put(self, name: Name, resource: Encoded) -> bool:
        """Set the resource of a name. Returns whether it has changed."""
        type_url, key = name
        of_type = self.resources.setdefault(type_url, {})
        if of_type.get(key) == resource:
            return False
        of_type[key] = resource
        return True

    def drop(self, name: Name) -> bool:
        """Remove the resource of a name. Returns whether there was one."""
        return self.resources.get(name[0], {}).pop(name[1], None) is not None


def _by_name(items: Iterable[Item]) -> dict[Name, Item]:
    """Return the first item of each name."""
    named: dict[Name, Item] = {}
    for item in items:
        named.setdefault((item.type_url, item.name), item)
    return named


class Stack(Mapping[str, Encoded]):
    """The resources of one type in a stack of layers; the first layer with a name determines its resource."""

    __slots__ = ("_parts",)

    def __init__(self, layers: Iterable[Layer], type_url: str) -> None:
        self._parts = tuple([layer.resources.setdefault(type_url, {}) for layer in layers])

    def __getitem__(self, name: str) -> Encoded:
        for part in self._parts:
            resource = part.get(name)
            if resource is not None:
                return resource
        raise KeyError(name)

    def get(self, name: str, default: Any = None) -> Any:
        for part in self._parts:
            resource = part.get(name)
            if resource is not None:
                return resource
        return default

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and self.get(name) is not None

    def __iter__(self) -> Iterator[str]:
        if len(self._parts) == 1:
            return iter(self._parts[0])
        return iter(dict.fromkeys(name for part in self._parts for name in part))

    def __len__(self) -> int:
        if len(self._parts) == 1:
            return len(self._parts[0])
        return sum(1 for _ in self)


def snapshot_of(layers: Iterable[Layer]) -> Mapping[str, Mapping[str, Encoded]]:
    """Return the live snapshot of a stack of layers."""
    stack = list(layers)
    return {type_url: Stack(stack, type_url) for type_url in TYPES}


class Change:
    """The names that changed in one layer, to be sent as deltas."""

    def __init__(self) -> None:
        self.upserts: dict[Name, Encoded] = {}
        self.removed: dict[Name, None] = {}

    def deltas(self) -> list[Delta]:
        """Return the change as deltas, one per type, in the order of sending."""
        if not self.upserts and not self.removed:
            return []
        changed = {kind for kind, _ in self.upserts} | {kind for kind, _ in self.removed}
        result = []
        for type_url in TYPES:
            if type_url in changed:
                upserts = tuple(r for (kind, _), r in self.upserts.items() if kind == type_url)
                removed = tuple(name for kind, name in self.removed if kind == type_url)
                result.append(Delta(type_url, upserts, removed))
        return result
