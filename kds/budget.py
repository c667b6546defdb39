"""How much one zone may store on Global (`raftmesh zone allow --max-resources --max-bytes`).

Two parts of the budget have smaller limits, because they cost more than disk and memory: what other zones and their
proxies get, and what belongs to a mesh that Global does not have, which nobody can see or delete. The entries
of its services are limited, too: a few resources can list more ports than any proxy of another zone can hold.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import NamedTuple

from kds.link_status import permissions_of
from mesh.documents.codec import encode_value
from mesh.kinds.base import Kds
from mesh.kinds.mesh import MESH
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import POLICY_ROLE, SERVICE_TAG, Resource, ResourceKey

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
# By default 33,334: a port and two identities for each of the MeshServices that other zones get.
ENTRIES_DIVISOR = 3


class _Charge(NamedTuple):
    """What one resource takes of the budget. size: in bytes."""

    size: int = 0
    shares: tuple[Share, ...] = ()
    entries: frozenset[Hashable] = frozenset()


class Budget:
    """The resources of one zone, counted once for each connection and then with each change.

    owned: returns all that the zone has in a view.
    """

    def __init__(self, zone: str, owned: Callable[[Reader], Iterable[Resource]]) -> None:
        self._zone = zone
        self._owned: Callable[[Reader], Iterable[Resource]] | None = owned
        self._charges: dict[ResourceKey, _Charge] = {}
        self._entries: Counter[Hashable] = Counter()
        self._resources: Counter[Share] = Counter()
        self._bytes: Counter[Share] = Counter()

    def charge(self, new: Resource, size: int, reader: Reader) -> str:
        """Count a resource of `size` bytes in place of its previous version. Idempotent.

        Returns why it does not fit, or "". What does not grow always fits, also under a limit that was lowered.
        """
        self._count_stored(reader)
        limits, charge = permissions_of(reader, self._zone), _charge_of(new, size, reader)
        old_size, old_shares, old_entries = self._charges.get(new.key, _Charge())
        for share in charge.shares:
            resources_max = -(-limits.max_resources // share.resources_divisor)
            bytes_max = limits.max_bytes // share.bytes_divisor
            growth = size - old_size if share in old_shares else size
            if share not in old_shares and self._resources[share] >= resources_max:
                return self._refusal(f"{resources_max} resources {share.what}", "--max-resources")
            if growth > 0 and self._bytes[share] + growth > bytes_max:
                return self._refusal(f"{bytes_max} bytes of resources {share.what}", "--max-bytes")
        entries_max = -(-limits.max_resources // ENTRIES_DIVISOR)
        more = sum(each not in self._entries for each in charge.entries)
        more -= sum(self._entries[each] == 1 for each in old_entries - charge.entries)
        if more > 0 and len(self._entries) + more > entries_max:
            return self._refusal(f"{entries_max} ports, identities and names of services", "--max-resources")
        self.release(new.key, reader)
        self._add(new.key, charge)
        return ""

    def release(self, key: ResourceKey, reader: Reader) -> None:
        """Stop counting a resource. Idempotent."""
        self._count_stored(reader)
        size, shares, entries = self._charges.pop(key, _Charge())
        for share in shares:
            self._resources[share] -= 1
            self._bytes[share] -= size
        for entry in entries:
            self._entries[entry] -= 1
            if not self._entries[entry]:
                del self._entries[entry]

    def _add(self, key: ResourceKey, charge: _Charge) -> None:
        self._charges[key] = charge
        self._entries.update(charge.entries)
        for share in charge.shares:
            self._resources[share] += 1
            self._bytes[share] += charge.size

    def _count_stored(self, reader: Reader) -> None:
        owned, self._owned = self._owned, None
        for stored in owned(reader) if owned is not None else ():
            self._add(stored.key, _charge_of(stored, len(encode_value(stored)), reader))

    def _refusal(self, limit: str, flag: str) -> str:
        return f"{EXCEEDED} of {limit}; raise it with `raftmesh zone allow {self._zone} {flag} N`"


def _charge_of(resource: Resource, size: int, reader: Reader) -> _Charge:
    return _Charge(size, tuple(_shares(resource, reader)), frozenset(_entries(resource)))


def _entries(resource: Resource) -> Iterator[Hashable]:
    """What proxies of other zones get a cluster or a principal for. A service counts once for all ingresses."""
    if MESH_SERVICE.owns(resource):
        count = len(resource.spec.ports or ()) + len(resource.spec.identities or ())
        yield from ((resource.key, number) for number in range(count))
    elif resource.kind in ("ZoneIngress", "ZoneServices"):
        yield from (
            (each.mesh, (each.tags or {}).get(SERVICE_TAG)) for each in resource.spec.available_services
        )


def _shares(resource: Resource, reader: Reader) -> Iterator[Share]:
    kind = KINDS[resource.kind]
    yield ALL
    if Kds.TO_OTHER_ZONES in kind.kds and (
        not kind.is_policy or resource.labels.get(POLICY_ROLE) == "producer"
    ):
        yield SHARED
    if resource.mesh and MESH.get(reader, "", resource.mesh) is None:
        yield WITHOUT_MESH
