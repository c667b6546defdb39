"""What must be sent to one receiver: everything at first, later the differences.

Both protocols use these functions, and keep nothing per receiver but the index of the last view that was sent.
"""

from __future__ import annotations

from typing import NamedTuple

from kds.rules.outgoing import OutgoingRules
from kds.rules.receiver import Outgoing, Withheld
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View


class Copies(NamedTuple):
    """copies: to create or replace. removed: keys of copies that the receiver must delete, under the names that it
    knows. withheld: resources that should travel, but that the receiver could not use."""

    copies: tuple[Resource, ...] = ()
    removed: tuple[ResourceKey, ...] = ()
    withheld: tuple[Withheld, ...] = ()


def all_copies(rules: OutgoingRules, kind: str, view: View) -> Copies:
    """Everything of one kind that the receiver must have."""
    copies = [rules.convert(resource, view) for resource in rules.sources.all(kind, view)]
    return Copies(
        copies=tuple(each for each in copies if isinstance(each, Resource)),
        withheld=tuple(each for each in copies if isinstance(each, Withheld)),
    )


def changed_copies(rules: OutgoingRules, before: View, after: View, changes: Changes) -> Copies:
    """Return what a change means for the receiver. changes: the differences between the views."""
    copies, removed, withheld = [], [], []
    for key in sorted(set(rules.affected(before, after, changes))):
        was, now = convert_source(rules, key, before), convert_source(rules, key, after)
        if isinstance(now, Resource) and now != was:
            copies.append(now)
        elif isinstance(now, Withheld) and now != was:
            withheld.append(now)
        if isinstance(was, Resource) and (not isinstance(now, Resource) or now.key != was.key):
            removed.append(was.key)
    return Copies(tuple(copies), tuple(removed), tuple(withheld))


def convert_source(rules: OutgoingRules, key: ResourceKey, view: View) -> Outgoing:
    """Return the copy of the source with that key."""
    resource = rules.sources.get(key, view)
    return rules.convert(resource, view) if resource is not None else None
