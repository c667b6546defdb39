"""Defines the precedence of policies: the order in which their configs are merged, so that later ones win.

The criteria are, from the most to the least significant:

1. who supplied the policy: a user's wins over an initial one, except for destinations that a user has added to it;
2. how specifically the policy's top-level targetRef selects proxies;
3. where the policy was written: a zone wins over Global;
4. the role of its author;
5. for an element of `to`, the kind of its target, and whether that names a MeshService's port;
6. the display name: "a" wins over "z".

Elements for services that are defined by tags ignore the fifth criterion: they keep the order of their lists.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from mesh.policy.metadata import Meta, Origin, Role
from mesh.policy.values import Entry, Item, TargetRef, target_of

KIND_RANK: Mapping[str, int] = {
    "Mesh": 1,
    "Dataplane": 2,
    "MeshSubset": 3,
    "MeshGateway": 4,
    "MeshService": 5,
    "MeshExternalService": 6,
    "MeshMultiZoneService": 7,
    "MeshServiceSubset": 8,
    "MeshHTTPRoute": 9,
}
_INVERTED = bytes(reversed(range(256)))


def descending(name: str) -> bytes:
    """Return a key that sorts names in descending order. The last byte puts "a" after "ab"."""
    return name.encode(errors="surrogatepass").translate(_INVERTED) + b"\xff"


class Rank(NamedTuple):
    """A sort key for ascending precedence, with one field for each criterion."""

    is_chosen: bool
    selection: tuple[int, bool, bool]
    origin: Origin
    role: Role
    detail: tuple[int, ...]
    name: bytes

    def wins_by(self, other: Rank) -> str:
        """Return the name of the criterion by which this rank is higher than another; "" if it is not."""
        deciding = (name for name, own, its in zip(self._fields, self, other, strict=True) if own != its)
        return next(deciding) if self > other else ""


def _rank(is_chosen: bool, top: TargetRef, meta: Meta, *detail: int) -> Rank:
    # Labels do not count, because Kuma ranks a label selector like a reference to all Dataplanes.
    is_dataplane = top["kind"] == "Dataplane"
    is_named = is_dataplane and bool(top.get("name"))
    has_section = is_dataplane and bool(top.get("sectionName"))
    selection = KIND_RANK.get(top["kind"], 0), is_named, has_section
    return Rank(is_chosen, selection, meta.origin, meta.role, detail, descending(meta.display_name))


def _listener_tags(top: TargetRef) -> int:
    """Among otherwise equal policies for a MeshGateway, the one that selects listeners by more tags wins."""
    return len(top.get("tags") or ()) if top["kind"] == "MeshGateway" else 0


def _is_chosen(entry: Entry) -> bool:
    """Return whether a user has written an element of `to`. An initial policy only comes with one for the mesh."""
    return not entry.source.meta.yields or entry.target.get("kind", "Mesh") != "Mesh"


def policy_key(policy: Item) -> Rank:
    """Return the rank of a whole policy."""
    top = target_of(policy)
    return _rank(not policy.meta.yields, top, policy.meta, _listener_tags(top))


def listed_key(entry: Entry) -> Rank:
    """Return the rank of an element of `to` for a service that is defined by tags."""
    return _rank(_is_chosen(entry), entry.top, entry.source.meta, _listener_tags(entry.top))


def outbound_key(entry: Entry) -> Rank:
    """Return the rank of an element of `to` for a destination that is a resource."""
    kind = entry.target["kind"]
    has_section = kind == "MeshService" and bool(entry.target.get("sectionName"))
    return _rank(_is_chosen(entry), entry.top, entry.source.meta, KIND_RANK.get(kind, 0), has_section)


def inbound_key(entry: Entry) -> Rank:
    """Return the rank of an element of `from` or `rules`."""
    return _rank(not entry.source.meta.yields, entry.top, entry.source.meta)


def sort_policies(policies: Iterable[Item]) -> list[Item]:
    """Return policies sorted by ascending precedence. Policies of equal precedence keep their order."""
    return sorted(policies, key=policy_key)


def sort_outbound(entries: Iterable[Entry]) -> list[Entry]:
    """Return `to` elements sorted by ascending precedence. Elements of equal precedence keep their order."""
    return sorted(entries, key=outbound_key)


def sort_inbound(entries: Iterable[Entry]) -> list[Entry]:
    """Return `from` or `rules` elements sorted by ascending precedence. Equal ones keep their order."""
    return sorted(entries, key=inbound_key)
