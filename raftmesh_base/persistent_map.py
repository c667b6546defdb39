"""The persistent hash map of the state and of the view: a trie of `rpds-py` with the interface of a Mapping.

The order of its items differs between processes, whatever PYTHONHASHSEED is. Sort them where the order matters.
"""

from collections.abc import ItemsView, Iterator, Mapping, MutableMapping, ValuesView
from typing import Any, cast, overload

from rpds import HashTrieMap


class Map[K, V](Mapping[K, V]):
    """An immutable mapping whose changed copies share most of its memory."""

    __slots__ = ("_trie",)

    def __init__(self, items: Mapping[K, V] | None = None) -> None:
        self._trie: HashTrieMap[K, V] = HashTrieMap.convert(items or {})

    def __getitem__(self, key: K) -> V:
        return self._trie[key]

    def __contains__(self, key: object) -> bool:
        return key in self._trie

    def __iter__(self) -> Iterator[K]:
        return iter(self._trie)

    def __len__(self) -> int:
        return len(self._trie)

    def __hash__(self) -> int:
        return hash(self._trie)

    @overload
    def get(self, key: K, /) -> V | None: ...
    @overload
    def get[D](self, key: K, default: D, /) -> V | D: ...
    def get(self, key: K, default: Any = None, /) -> Any:
        return self._trie.get(key, default)

    def items(self) -> ItemsView[K, V]:
        return self._trie.items()

    def values(self) -> ValuesView[V]:
        return self._trie.values()

    def pairs(self) -> list[tuple[K, V]]:
        """Return all items at once, which is ten times as fast as iterating over them."""
        # The library's iterators copy a path of the trie at each step. Its support for pickling does not.
        return cast("list[tuple[K, V]]", self._trie.__reduce__()[1][0])

    def with_changes(self, changes: Mapping[K, V | None]) -> Map[K, V]:
        """Return a copy with some items set, and without those whose new value is None. Raises KeyError."""
        trie, added = self._trie, {}
        for key, value in changes.items():
            if value is None:
                trie = trie.remove(key)
            else:
                added[key] = value
        # Unlike `insert`, this copies each node of the trie only once.
        return Map(trie.update(added))

    def set(self, key: K, value: V) -> Map[K, V]:
        """Return a copy with this item."""
        return Map(self._trie.insert(key, value))

    def delete(self, key: K) -> Map[K, V]:
        """Return a copy without this key. Raises KeyError."""
        return Map(self._trie.remove(key))

    def mutate(self) -> MapMutation[K, V]:
        """Return a mutable copy."""
        return MapMutation(self._trie)


class MapMutation[K, V](Map[K, V], MutableMapping[K, V]):
    """A mutable copy of a Map."""

    __slots__ = ()

    def __setitem__(self, key: K, value: V) -> None:
        self._trie = self._trie.insert(key, value)

    def __delitem__(self, key: K) -> None:
        self._trie = self._trie.remove(key)

    def finish(self) -> Map[K, V]:
        """Return an immutable map with the current contents."""
        return Map(self._trie)
