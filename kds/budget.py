"""How much one zone may store on Global (`raftmesh zone allow --max-resources --max-bytes`).

Two parts of the budget have smaller limits, because they cost more than disk and memory: what other zones and their
proxies get, and what belongs to a mesh that Global does not have, which nobody can see or delete.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from kds.permissions import permissions_of
from mesh.documents.codec import encode_value
from mesh.kinds.base import Kds
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import POLICY_ROLE, Resource, ResourceKey

EXCEEDED = "exceeds the zone's budget"


class Share(NamedTuple):
    """A part of the budget. what: completes "resources …". The limits are divided by the divisors."""

    what: str
    resources_divisor: int
    bytes_divisor: int


ALL = Share("on Global", 1, 1)
# By default 8 MiB, so that one zone alone does not fill the 10 MiB of a message in Kuma's protocol.
SHARED = Share("that other zones get", 10, 32)
WITHOUT_MESH = Share("of meshes that Global does not have", 10, 32)


class Budget:
    """The resources of one zone, counted once for each connection and then with each change.

    owned: returns all that the zone has in a view.
    """

    def __init__(self, zone: str, owned: Callable[[Reader], Iterable[Resource]]) -> None:
        self._zone = zone
        self._owned: Callable[[Reader], Iterable[Resource]] | None = owned
        self._entries: dict[ResourceKey, tuple[int, tuple[Share, ...]]] = {}
        self._resources: Counter[Share] = Counter()
        self._bytes: Counter[Share] = Counter()

    def charge(self, new: Resource, size: int, reader: Reader) -> str:
        """Count a resource of `size` bytes in place of its previous version. Idempotent.

        Returns why it does not fit, or "". What does not grow always fits, also under a limit that was lowered.
        """
        self._count_stored(reader)
        limits, shares = permissions_of(reader, self._zone), tuple(_shares(new, reader))
        old_size, old_shares = self._entries.get(new.key, (0, ()))
        for share in shares:
            resources_max = -(-limits.max_resources // share.resources_divisor)
            bytes_max = limits.max_bytes // share.bytes_divisor
            growth = size - old_size if share in old_shares else size
            if share not in old_shares and self._resources[share] >= resources_max:
                return self._refusal(f"{resources_max} resources {share.what}", "--max-resources")
            if growth > 0 and self._bytes[share] + growth > bytes_max:
                return self._refusal(f"{bytes_max} bytes of resources {share.what}", "--max-bytes")
        self.release(new.key, reader)
        self._add(new.key, size, shares)
        return ""

    def release(self, key: ResourceKey, reader: Reader) -> None:
        """Stop counting a resource. Idempotent."""
        self._count_stored(reader)
        size, shares = self._entries.pop(key, (0, ()))
        for share in shares:
            self._resources[share] -= 1
            self._bytes[share] -= size

    def _add(self, key: ResourceKey, size: int, shares: tuple[Share, ...]) -> None:
        self._entries[key] = size, shares
        for share in shares:
            self._resources[share] += 1
            self._bytes[share] += size

    def _count_stored(self, reader: Reader) -> None:
        owned, self._owned = self._owned, None
        for stored in owned(reader) if owned is not None else ():
            self._add(stored.key, len(encode_value(stored)), tuple(_shares(stored, reader)))

    def _refusal(self, limit: str, flag: str) -> str:
        return f"{EXCEEDED} of {limit}; raise it with `raftmesh zone allow {self._zone} {flag} N`"


def _shares(resource: Resource, reader: Reader) -> Iterator[Share]:
    kind = KINDS[resource.kind]
    yield ALL
    if Kds.TO_OTHER_ZONES in kind.kds and (
        not kind.is_policy or resource.labels.get(POLICY_ROLE) == "producer"
    ):
        yield SHARED
    if resource.mesh and reader.get("Mesh", "", resource.mesh) is None:
        yield WITHOUT_MESH
