"""The plain values from which policies are computed.

While policies are selected, ordered and merged, a policy config consists of JSON values: dicts, lists, strings and
numbers.  Merging is defined on JSON (RFC 7396), and a typed config does not distinguish "not set" from "set to the
default".  The result is converted to the typed config of the kind at the end.

Resources are read through `mesh.reader.Reader` only, so that an incremental engine can record what a result
depends on.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from mesh.policy.metadata import Meta

PolicyConfig = dict[str, Any]
"""One policy's configuration as JSON values."""

TargetRef = Mapping[str, Any]
"""`{kind, name?, labels?, namespace?, sectionName?, tags?, proxyTypes?}`."""

MESH: TargetRef = {"kind": "Mesh"}


@dataclass(frozen=True, slots=True, eq=False)
class Item:
    """A resource with its spec as plain JSON values."""

    meta: Meta
    spec: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Source:
    """The origin of a value: a policy, and the position in its `to`, `from` or `rules`."""

    meta: Meta
    rule_index: int = 0


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One element of a policy's `to`, `from` or `rules` (or its only `default`), ready to be merged."""

    source: Source
    top: TargetRef
    target: TargetRef
    config: PolicyConfig


def target_of(policy: Item) -> TargetRef:
    """Return the top-level targetRef; without one, a policy applies to the whole mesh."""
    ref: TargetRef | None = policy.spec.get("targetRef")
    return ref if ref else MESH


def elements(policy: Item, field: str) -> Sequence[Mapping[str, Any]]:
    """Return the list under `to`, `from` or `rules`, empty when absent."""
    return policy.spec.get(field) or ()
