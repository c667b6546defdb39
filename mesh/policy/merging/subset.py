"""Rules by tags of the peer: `from` selectors, and `to` selectors of old service names.

Each selector is a set of tags, and selectors may overlap (`version: v1` and `env: prod`).  Kuma lists
alternatives instead.  Selectors that overlap pairwise form one group (a maximal clique), since a client can match all
of them only if no two contradict each other.  Within a group, each combination of present and absent tags is one
alternative, with the merged configs of all selectors that contain it.  Alternatives that no selector contains are
dropped.

The number of groups and of alternatives is exponential, so the work is counted in `Steps`. Envoy's configuration does
not depend on them: see last_match.py (ADR 67).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from mesh.policy.limits import INSPECT_STEPS_MAX
from mesh.policy.matching.targetref import find_route
from mesh.policy.merging.merge import hash_matches
from mesh.policy.merging.outbound import Rule, merge_entries, outbound_entries
from mesh.policy.producers import may_configure_tag
from mesh.policy.values import Entry, Item, Source, TargetRef, elements, target_of
from mesh.reader import Reader
from mesh.resource import SERVICE_TAG
from mesh.work import spend

MATCHES_TAG = "__rule-matches-hash__"
"""Pseudo tag for the hash of a route's matches, in policies for a route."""


class TooManySubsets(ValueError):
    """Listing the rules by tags takes more steps than allowed."""


class Steps:
    """The work that is left for listing rules by tags. Several lists may share it."""

    def __init__(self, limit: int = INSPECT_STEPS_MAX) -> None:
        self.limit = limit
        self.spent = 0

    def spend(self, count: int) -> None:
        """Count steps before they are taken, also for the budget of the running task. Raises TooManySubsets."""
        self.spent += count
        if self.spent > self.limit:
            raise TooManySubsets(
                f"listing all combinations of their tags takes more than {self.limit:,} steps"
            )
        spend(count)


class Tag(NamedTuple):
    key: str
    value: str
    negated: bool = False


Subset = tuple[Tag, ...]


@dataclass(frozen=True, eq=False)
class SubsetRule:
    """The merged policy config for clients (or destinations) whose tags are in `subset`."""

    subset: Subset
    rule: Rule
    config_index: int = 0

    @property
    def config(self) -> Mapping[str, object]:
        return self.rule.configs[self.config_index]


class Alternative(NamedTuple):
    """One combination of present and absent tags. positions: of the selectors that contain it, ascending."""

    subset: Subset
    positions: list[int]


def from_subset_rules(kind: str, entries: Sequence[Entry], steps: Steps | None = None) -> list[SubsetRule]:
    """Rules of `from` elements, in the order of their policies and lists, most positive tags first.

    Raises TooManySubsets if there are too many combinations.
    """
    return _rules(kind, entries, alternatives([subset_of(each.target) for each in entries], steps or Steps()))


def to_subset_rules(kind: str, entries: Sequence[Entry], steps: Steps | None = None) -> list[SubsetRule]:
    """Rules of `to` elements by service name, the elements as in `from_subset_rules`.

    Unlike among resources, an element for the service does not take precedence over one for the mesh: later policies
    do, and later elements of a policy. Negations appear if several tag keys are involved. Raises TooManySubsets."""
    entries = [entry for entry in entries if entry.target["kind"] in _SUBSET_KINDS]
    keys = {tag.key for entry in entries for tag in subset_of(entry.target)}
    return (from_subset_rules if len(keys) > 1 else selector_rules)(kind, entries, steps or Steps())


def selector_rules(kind: str, entries: Sequence[Entry], steps: Steps | None = None) -> list[SubsetRule]:
    """One rule for each distinct selector, most tags first: the config for a peer that has these tags and no others.

    Raises TooManySubsets, but only with `steps`.
    """
    entries = [entry for entry in entries if entry.target["kind"] in _SUBSET_KINDS]
    positions = _positions([subset_of(entry.target) for entry in entries])
    uses = Counter(tag for subset in positions for tag in subset)
    by_rarest_tag: dict[Tag | None, list[Subset]] = {}
    for subset in positions:
        by_rarest_tag.setdefault(min(subset, key=uses.__getitem__, default=None), []).append(subset)
    rules = []
    for subset in sorted(positions, key=len, reverse=True):
        candidates = [other for tag in (None, *subset) for other in by_rarest_tag.get(tag, ())]
        (spend if steps is None else steps.spend)(sum(len(positions[other]) for other in candidates))
        wider = filter(set(subset).issuperset, candidates)
        rules.append(Alternative(subset, sorted(at for other in wider for at in positions[other])))
    return _rules(kind, entries, rules)


_SUBSET_KINDS = frozenset({"Mesh", "MeshSubset", "MeshService", "MeshServiceSubset"})


def subset_of(target: TargetRef) -> Subset:
    """Return the tags for which a targetRef of an old kind stands."""
    tags = {Tag(key, value) for key, value in (target.get("tags") or {}).items()}
    if target["kind"] in ("MeshService", "MeshServiceSubset"):
        tags.add(Tag(SERVICE_TAG, target.get("name") or ""))
    return tuple(sorted(tags))


def expand_routes(reader: Reader, policies: Sequence[Item]) -> list[Entry]:
    """`to` elements, where a policy for a MeshHTTPRoute has one element per rule of that route."""
    entries: list[Entry] = []
    for policy in policies:
        top = target_of(policy)
        if top["kind"] != "MeshHTTPRoute":
            entries.extend(e for e in outbound_entries([policy]) if may_configure_tag(policy.meta, e.target))
            continue
        route = find_route(reader, policy.meta, top.get("name") or "")
        targets = _route_targets(route) if route is not None else []
        own = list(outbound_entries([policy]))
        entries.extend(Entry(e.source, e.top, target, e.config) for target in targets for e in own)
    return entries


def _route_targets(route: Item) -> list[TargetRef]:
    targets: list[TargetRef] = []
    for element in elements(route, "to"):
        destination = element["targetRef"]
        for rule in element.get("rules") or ():
            tags = {MATCHES_TAG: hash_matches(rule.get("matches") or [])}
            if destination["kind"] in ("Mesh", "MeshSubset"):
                targets.append({"kind": "MeshSubset", "tags": tags})
            else:
                targets.append({"kind": "MeshServiceSubset", "name": destination.get("name"), "tags": tags})
    return targets


def _rules(kind: str, entries: Sequence[Entry], alternatives: Iterable[Alternative]) -> list[SubsetRule]:
    # Subset rules have policies as origins, not elements of policies.
    entries = [Entry(Source(each.source.meta), each.top, each.target, each.config) for each in entries]
    merged = (
        (subset, merge_entries(kind, [entries[at] for at in positions])) for subset, positions in alternatives
    )
    return [SubsetRule(subset, rule, index) for subset, rule in merged for index in range(len(rule.configs))]


def _positions(selectors: Sequence[Subset]) -> dict[Subset, list[int]]:
    positions: dict[Subset, list[int]] = {}
    for at, subset in enumerate(selectors):
        positions.setdefault(subset, []).append(at)
    return positions


def alternatives(selectors: Sequence[Subset], steps: Steps) -> list[Alternative]:
    """Return the combinations of tags that Kuma lists for some selectors, in its order. Raises TooManySubsets."""
    steps.spend(len(selectors))
    positions = _positions(selectors)
    groups = []
    for clique in _cliques(list(positions), steps):
        tags = sorted({tag for subset in clique for tag in subset})
        steps.spend((len(tags) + sum(len(positions[subset]) for subset in clique)) << len(tags))
        groups.append((sorted(at for subset in clique for at in positions[subset]), tags))
    result = []
    for members, tags in sorted(groups, key=lambda group: ":".join(map(str, group[0])), reverse=True):
        for subset in _combinations(tags):
            present = set(subset)
            if containing := [at for at in members if present.issuperset(selectors[at])]:
                result.append(Alternative(subset, containing))
    return sorted(result, key=lambda each: -sum(not tag.negated for tag in each.subset))


def _combinations(tags: Sequence[Tag]) -> list[Subset]:
    """Each combination of tags and their negations. The first tag changes fastest; the all-positive one is last."""
    choices = [(tag, tag._replace(negated=True)) for tag in reversed(tags)]
    first, *others = (combination[::-1] for combination in product(*choices))
    return [*others, first]


class Overlaps:
    """An index of selectors. Sets of them are bit masks, in which bit n is the selector that was added as the nth."""

    def __init__(self, selectors: Iterable[Subset] = ()) -> None:
        self._count = 0
        self._by_key: dict[str, int] = {}
        self._by_tag: dict[Tag, int] = {}
        for subset in selectors:
            self.add(subset)

    def add(self, subset: Subset) -> None:
        bit = 1 << self._count
        self._count += 1
        for tag in subset:
            self._by_key[tag.key] = self._by_key.get(tag.key, 0) | bit
            self._by_tag[tag] = self._by_tag.get(tag, 0) | bit

    def of(self, subset: Subset) -> int:
        """Return the selectors that overlap with one: they require no other value for any of its keys."""
        mask = (1 << self._count) - 1
        for tag in subset:
            mask &= ~self._by_key.get(tag.key, 0) | self._by_tag.get(tag, 0)
        return mask


def bits(mask: int) -> Iterator[int]:
    """Yield the positions of the bits that are set, ascending."""
    while mask:
        lowest = mask & -mask
        yield lowest.bit_length() - 1
        mask ^= lowest


def _cliques(selectors: Sequence[Subset], steps: Steps) -> Iterator[list[Subset]]:
    """Maximal groups of pairwise overlapping selectors (Bron and Kerbosch, with pivoting)."""
    steps.spend(len(selectors) ** 2 >> 11)  # the memory of the masks
    index = Overlaps(selectors)
    neighbours = [index.of(subset) & ~(1 << at) for at, subset in enumerate(selectors)]
    waiting = [(0, (1 << len(selectors)) - 1, 0)]
    while waiting:
        clique, candidates, excluded = waiting.pop()
        if not candidates | excluded:
            yield [selectors[at] for at in bits(clique)]
            continue
        steps.spend((candidates | excluded).bit_count())
        _, pivot = max(((neighbours[at] & candidates).bit_count(), at) for at in bits(candidates | excluded))
        for at in bits(candidates & ~neighbours[pivot]):
            waiting.append((clique | 1 << at, candidates & neighbours[at], excluded & neighbours[at]))
            candidates ^= 1 << at
            excluded |= 1 << at


def overlap(one: Subset, other: Subset) -> bool:
    """Return whether two selectors require no different values for a key."""
    values = {tag.key: tag.value for tag in one}
    return all(values.get(tag.key, tag.value) == tag.value for tag in other)
