"""Conditions on the tags of clients for `from` elements, of which the last one that matches decides (ADR 67).

`chosen_clients` answers "for which clients is the deciding element one of these?" with a condition of O(n log n) size
and O(log n) depth. `small_alternatives` returns Kuma's combinations of tags if there are few; they are used instead
where they mean the same, so that small policies result in the same configuration as in Kuma.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, pairwise

import msgspec

from mesh.policy.limits import COMBINED_STEPS_MAX, EXCEPTION_COPIES_MAX
from mesh.policy.merging.subset import (
    Alternative,
    Overlaps,
    Steps,
    Subset,
    Tag,
    TooManySubsets,
    alternatives,
    bits,
    overlap,
)


class Clients(msgspec.Struct, frozen=True, omit_defaults=True):
    """The clients that match `tags`, one of `any_of` if there are any, and none of `unless`."""

    tags: Subset = ()
    any_of: tuple[Clients, ...] = ()
    unless: tuple[Subset, ...] = ()


def chosen_clients(selectors: Sequence[Subset], is_chosen: Sequence[bool]) -> list[Clients]:
    """Conditions of which a client meets at least one if the last selector that it matches is a chosen one.

    A later selector is an exception to the earlier chosen ones that it overlaps. If these are many, it is an exception
    to all earlier ones. That differs only for a client with several values for one key, who is then excluded.
    """
    last = {pair: at for at, pair in enumerate(zip(selectors, is_chosen, strict=True))}
    chosen: list[tuple[Subset, list[Subset]]] = []
    index = Overlaps()
    shared: dict[int, list[Subset]] = {}  # by the number of chosen selectors before them
    for at in sorted(at for at in last.values() if at > last.get(((), False), -1)):
        subset = selectors[at]
        if is_chosen[at]:
            chosen.append((subset, []))
            index.add(subset)
        elif (overridden := index.of(subset)).bit_count() > EXCEPTION_COPIES_MAX:
            shared.setdefault(len(chosen), []).append(subset)
        else:
            for earlier in bits(overridden):
                chosen[earlier][1].append(subset)
    clients = [Clients(subset, unless=tuple(unless)) for subset, unless in chosen]
    runs = [(clients[start:end], shared[end]) for start, end in pairwise([0, *shared])]
    return [*_nested(runs), *clients[max(shared, default=0) :]]


def _nested(runs: Sequence[tuple[list[Clients], list[Subset]]]) -> list[Clients]:
    """Runs of conditions, each followed by exceptions to it and to all earlier runs.

    The first half of the runs shares the exceptions of the second half, and so on within each half.
    """
    if len(runs) <= 1:
        return [Clients(any_of=tuple(run), unless=tuple(unless)) for run, unless in runs]
    earlier, later = runs[: len(runs) // 2], runs[len(runs) // 2 :]
    exceptions = tuple(subset for _, unless in later for subset in unless)
    return [Clients(any_of=tuple(_nested(earlier)), unless=exceptions), *_nested(later)]


def small_alternatives(selectors: Sequence[Subset]) -> list[Alternative] | None:
    """Kuma's combinations of tags; None if they are too many to be worth computing."""
    try:
        return alternatives(selectors, Steps(COMBINED_STEPS_MAX))
    except TooManySubsets:
        return None


def are_exact(
    alternatives: Sequence[Alternative], selectors: Sequence[Subset], is_chosen: Sequence[bool]
) -> bool:
    """Return whether the alternatives that a chosen selector decides admit the same clients as `chosen_clients`.

    They do if each of them negates a tag of every later selector that overrides the deciding one.
    """
    others = {selectors[at]: at for at, chosen in enumerate(is_chosen) if not chosen}
    return all(
        any(_negation(tag) in subset for tag in other)
        for subset, (*_, deciding) in alternatives
        if is_chosen[deciding]
        for other, at in others.items()
        if at > deciding and overlap(selectors[deciding], other)
    )


def are_disjoint(alternatives: Sequence[Alternative]) -> bool:
    """Return whether a client with one value for each key matches at most one of the alternatives."""
    tags = [
        (set(subset), set(map(_negation, subset)), tuple(tag for tag in subset if not tag.negated))
        for subset, _ in alternatives
    ]
    return all(
        not own.isdisjoint(negations) or not overlap(required, other)
        for (own, _, required), (_, negations, other) in combinations(tags, 2)
    )


def _negation(tag: Tag) -> Tag:
    return Tag(tag.key, tag.value, not tag.negated)
