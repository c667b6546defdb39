"""The precedence of policies: the total order in which policy configs are merged, later over earlier.

From the least to the most significant criterion: the display name (z first, so that a takes precedence), the kind of
the element's target, the author's role, the origin, how precisely the policy selects proxies.  There are several orders
because the compared items differ: whole policies (without `to`, but gateway listeners may be
selected by tags), and the elements of outbound and inbound lists.  Elements for services known by tags have the order
of their policies, then that of their lists.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import total_ordering
from typing import Any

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


@total_ordering
class Descending:
    """A string that sorts in descending order."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Descending) and self.text == other.text

    def __hash__(self) -> int:
        return hash(self.text)

    def __lt__(self, other: Descending) -> bool:
        return self.text > other.text


def selection_rank(ref: TargetRef) -> tuple[int, int, bool]:
    """How precisely a top-level targetRef selects: by its kind, then by a name, then by a section. Labels do not count:
    Kuma compares them like a reference to all Dataplanes."""
    if ref["kind"] != "Dataplane":
        return KIND_RANK.get(ref["kind"], 0), 0, False
    return KIND_RANK["Dataplane"], int(bool(ref.get("name"))), bool(ref.get("sectionName"))


def policy_key(policy: Item) -> tuple[Any, ...]:
    """Sort key of whole policies, least to most important."""
    ref, meta = target_of(policy), policy.meta
    tags = len(ref.get("tags") or ()) if ref["kind"] == "MeshGateway" else 0
    return (*selection_rank(ref), meta.origin, meta.role, tags, Descending(meta.display_name))


def outbound_key(entry: Entry) -> tuple[Any, ...]:
    """Sort key of `to` elements."""
    meta, target = entry.source.meta, entry.target
    sectioned = target["kind"] == "MeshService" and bool(target.get("sectionName"))
    return (
        *selection_rank(entry.top),
        meta.origin,
        meta.role,
        KIND_RANK.get(target["kind"], 0),
        sectioned,
        Descending(meta.display_name),
    )


def inbound_key(entry: Entry) -> tuple[Any, ...]:
    """Sort key of `from` and `rules` elements."""
    meta = entry.source.meta
    return (*selection_rank(entry.top), meta.origin, meta.role, Descending(meta.display_name))


def sort_policies(policies: Iterable[Item]) -> list[Item]:
    """Policies, least important first.  Equal ones keep their order."""
    return sorted(policies, key=policy_key)


def sort_outbound(entries: Iterable[Entry]) -> list[Entry]:
    """`to` elements, least important first; equal ones keep their position in the policy."""
    return sorted(entries, key=outbound_key)


def sort_inbound(entries: Iterable[Entry]) -> list[Entry]:
    """Inbound elements, least important first; equal ones keep their position in the policy."""
    return sorted(entries, key=inbound_key)
