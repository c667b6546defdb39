"""The interface for reading resources: three methods whose results can be tracked for changes.

A derivation reads through a Reader only.  A recorder between it and the view
notes the key or index key that each result depends on; `mesh.view.Changes` uses the same keys.
"""

from collections.abc import Sequence
from typing import Protocol

from mesh.resource import Resource, ResourceKey


class Reader(Protocol):
    """Read access to one snapshot of all resources. Resources of global scope have the mesh ""."""

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        """Return the resource with that key; depends on the key."""

    def list(self, kind: str, mesh: str | None = None) -> Sequence[Resource]:
        """All resources of a kind, in (mesh, name) order; depends on the index key ("kind", kind, mesh)."""

    def lookup(self, index: str, *parts: str) -> tuple[ResourceKey, ...]:
        """Sorted keys of a secondary index (mesh.view.INDEXES); depends on (index, *parts)."""


def indexed(reader: Reader, index: str, *parts: str) -> list[Resource]:
    """Return the resources under a key of a secondary index, sorted by their keys."""
    return [resource for key in reader.lookup(index, *parts) if (resource := reader.get(*key)) is not None]


class NoResources:
    """A Reader of an empty mesh."""

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        return None

    def list(self, kind: str, mesh: str | None = None) -> Sequence[Resource]:
        return ()

    def lookup(self, index: str, *parts: str) -> tuple[ResourceKey, ...]:
        return ()
