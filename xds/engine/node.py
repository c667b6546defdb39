"""A node of the dependency graph: a memoised result, what it read, and which nodes read it."""

import enum
from dataclasses import dataclass
from typing import Any, NamedTuple

from xds.engine.derivation import IndexKey, Key, Query
from xds.engine.edges import Edges
from xds.engine.errors import DerivationFailed


class State(enum.Enum):
    """The state of a node.

    NEW      never run: its value is undefined
    CLEAN    its value is that of the current view, unless a node below it is still dirty
    DIRTY    a read of it changed: must run before its value is used
    RUNNING  running: reading it now is a cycle
    """

    NEW = "new"
    CLEAN = "clean"
    DIRTY = "dirty"
    RUNNING = "running"


# Python finds a global faster than a member of its class.
NEW, CLEAN, DIRTY, RUNNING = State.NEW, State.CLEAN, State.DIRTY, State.RUNNING
STALE = (NEW, DIRTY)


class Reads(NamedTuple):
    """What one run of a derivation read, in the order in which it first read them."""

    keys: tuple[Key, ...]
    index_keys: tuple[IndexKey, ...]
    queries: tuple[Query, ...]


@dataclass(eq=False, repr=False, slots=True)  # a generated repr would walk every path of the graph
class Node:
    """One derivation with its arguments, and its result.

    Attributes:
        height: Greater than that of every node it reads, so that an update in order of height runs each node once.
        uses: The nodes that it reads, in order.
        dependents: The nodes that read it, in order.
        watchers: The number of its watches.
    """

    query: Query
    id: int
    value: Any = None
    failure: Exception | None = None
    state: State = NEW
    height: int = 0
    keys: tuple[Key, ...] = ()
    index_keys: tuple[IndexKey, ...] = ()
    uses: tuple[Node, ...] = ()
    dependents: Edges[Node] = ()
    watchers: int = 0

    @property
    def needed(self) -> bool:
        """Whether it is watched or read by another node."""
        return bool(self.watchers or self.dependents)

    def reads(self) -> Reads:
        """Return the keys and results that its last run read."""
        return Reads(self.keys, self.index_keys, tuple(node.query for node in self.uses))

    def outcome_equals(self, value: Any, failure: Exception | None) -> bool:
        """Return whether a run with this outcome leaves the nodes that read this one unchanged."""
        if self.failure is not None or failure is not None:
            return _identity(self.failure) == _identity(failure)
        return bool(self.value == value)

    def __repr__(self) -> str:
        return f"<{self.query} {self.state.value} height={self.height}>"


def _identity(failure: Exception | None) -> object:
    return (failure.query, repr(failure.cause)) if isinstance(failure, DerivationFailed) else failure
