"""Find the policies, rules and other resources that determine a value in a proxy's configuration, by removing them.

The question "which policy sets this value?" has an exact answer without any tracking inside the derivations: remove
the policy, derive again, and check whether the value has changed. The engine makes this cheap, because only what read
the policy runs again.

Two resources may set the same value; then removing only one of them has no effect. So resources are removed
permanently as long as the value stays, the least important ones first, in blocks that are bisected if the value
changes (delta debugging). The remaining set is minimal: together they determine the value, and each of them is
necessary.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import msgspec

from mesh.policy.elements import elements_of
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from xds.engine import Engine, Query
from xds.envoy.explain.config_dump import render
from xds.envoy.explain.dependencies import find_item, find_within, result_or_none, within
from xds.envoy.explain.json_paths import ABSENT, Path, counterpart, normalize_path, value_at
from xds.envoy.limits import CAUSES_MAX, CAUSES_MIN, EXPLAINED_BYTES_MAX
from xds.envoy.resources.backends import Item as PlanItem
from xds.types import Encoded

_LISTS = ("to", "from_", "rules")


@dataclass(frozen=True, slots=True)
class Part:
    """A resource, or one element of a policy's `to`, `from` or `rules`."""

    key: ResourceKey
    field: str = ""
    index: int = -1

    @property
    def rule(self) -> str:
        """The element as users write it, e.g. `to[0]`; "" for a whole resource."""
        return f"{self.field.rstrip('_')}[{self.index}]" if self.field else ""


def parts_of(resource: Resource) -> list[Part]:
    """Return one part for each entry in a policy's `to`, `from` and `rules`, or else one for the whole resource."""
    if resource.kind not in POLICY_KINDS:
        return [Part(resource.key)]
    parts = [
        Part(resource.key, field, index)
        for field in _LISTS
        for index in range(len(getattr(resource.spec, field, None) or ()))
    ]
    return parts or [Part(resource.key)]


def ordered_parts(view: View, policies: Sequence[Resource]) -> list[Part]:
    """Return the entries of policies, which are given by ascending priority. `to` entries come last, by their ranks."""
    elements = (
        element for policy in policies for element in elements_of(view, policy) if element.field == "to"
    )
    ranks = {(element.policy.meta.key, element.rule): element.outbound_rank for element in elements}
    parts = (part for policy in policies for part in parts_of(policy))
    return sorted(parts, key=lambda part: ranks.get((part.key, part.rule), ()))


def without(view: View, parts: Iterable[Part]) -> list[Change]:
    """Return the view changes that delete the given resources and policy entries."""
    by_key: dict[ResourceKey, list[Part]] = {}
    for part in parts:
        by_key.setdefault(part.key, []).append(part)
    return [(key, _reduced(view, key, gone)) for key, gone in by_key.items()]


def _reduced(view: View, key: ResourceKey, gone: Sequence[Part]) -> Resource | None:
    resource = view.get(*key)
    if resource is None or any(not part.field for part in gone):
        return None
    lists = {}
    for field in {part.field for part in gone}:
        indexes = {part.index for part in gone if part.field == field}
        elements = enumerate(getattr(resource.spec, field))
        lists[field] = tuple(element for at, element in elements if at not in indexes)
    return replace(resource, spec=msgspec.structs.replace(resource.spec, **lists))


class Probe:
    """Evaluates one value in a proxy's Envoy configuration, with and without certain mesh resources.

    It uses its own engine, so these experiments do not affect connected proxies.

    Args:
        plan: The query for the proxy's plan.
        name: The name of the Envoy resource.
        path: The value's location in that resource's JSON; empty for the whole resource.
        redact: Removes what the user may not see from that JSON.
    """

    def __init__(
        self,
        view: View,
        plan: Query,
        type_url: str,
        name: str,
        path: Path = (),
        redact: Callable[[Any], Any] | None = None,
    ) -> None:
        self._redact = redact
        self.engine = Engine(view)
        self.plan, self.type_url, self.name = plan, type_url, name
        self._view = view
        self._undo: dict[ResourceKey, Resource | None] = {}
        self.engine.watch(plan)
        self._within = within(self.engine, plan, type_url, name)
        self._encoded = self._derive()
        self.document = self._json(self._encoded)
        self.path = path if self.document is ABSENT else normalize_path(path, self.document)
        self.value = value_at(self.document, self.path)

    @property
    def exists(self) -> bool:
        """Whether the proxy has the resource."""
        return self.document is not ABSENT

    @property
    def causes_max(self) -> int:
        """How many causes to look for: fewer in a large resource, which each experiment derives in full."""
        size = len(self._encoded.frame) if self._encoded is not None else 1
        return max(CAUSES_MIN, min(CAUSES_MAX, EXPLAINED_BYTES_MAX // size))

    def without(self, parts: Iterable[Part]) -> Any:
        """Return the probed value as it would be without these resources and policy entries; ABSENT if it is unset."""
        self.restore()
        changes = without(self._view, parts)
        self._undo = {key: self._view.get(*key) for key, _ in changes}
        self._move(changes)
        return self._now()

    def restore(self) -> None:
        """Revert the changes of `without`."""
        undo, self._undo = self._undo, {}
        self._move(list(undo.items()))

    def step_back(self, changes: Sequence[Change]) -> bool:
        """Revert one commit by applying the previous resources, and return whether the probed value is unchanged."""
        self.restore()
        self._move(changes)
        return bool(self._now() == self.value)

    def whole(self, parts: Iterable[Part]) -> Any:
        """Return the Envoy resource's JSON as it would be without these resources and policy entries, or ABSENT."""
        self.without(parts)
        return self._json(self._derive())

    def _move(self, changes: Sequence[Change]) -> None:
        if changes:
            self._view, differing = self._view.with_changes(self._view.index, changes)
            self.engine.begin(self._view, differing)

    def _now(self) -> Any:
        encoded = self._derive()
        if encoded is not None and self._encoded is not None and encoded.version == self._encoded.version:
            return self.value
        return counterpart(self.document, self._json(encoded), self.path)

    def _find(self) -> PlanItem | None:
        """Find the probed resource's plan item, first in its original part of a group, then in the whole plan."""
        query = None
        if self._within is not None:
            query = find_within(self.engine, self.plan, self._within, self.type_url, self.name)
        return query or find_item(self.engine, self.plan, self.type_url, self.name)

    def _derive(self) -> Encoded | None:
        item = self._find()
        return None if item is None else result_or_none(self.engine, item.query)

    def _json(self, encoded: Encoded | None) -> Any:
        if encoded is None:
            return ABSENT
        rendered = render({self.type_url: {self.name: encoded}})
        # Of a proxy's own keys, nothing but the name is shown.
        document = rendered[self.type_url][self.name] if rendered else {"name": self.name}
        return self._redact(document) if self._redact else document


class Needed(NamedTuple):
    """The resources and policy entries that determine a configuration value.

    Attributes:
        complete: False if the search stopped at its limit, so there may be more.
    """

    parts: tuple[Part, ...]
    complete: bool


def find_needed(
    value_without: Callable[[list[Part]], Any], value: Any, parts: Sequence[Part], limit: int = CAUSES_MAX
) -> Needed:
    """Find a minimal set of resources and policy entries that determines a value, by delta debugging.

    Args:
        value_without: Evaluates the value with some parts removed.
        parts: The candidates by ascending priority. The result keeps this order.
        limit: The maximum number of parts to return.
    """
    gone: list[Part] = []
    needed: list[Part] = []
    waiting = [list(parts)]
    while waiting:
        if len(needed) == limit:
            return Needed(tuple(needed), complete=False)
        block = waiting.pop()
        if not block:
            continue
        if value_without([*gone, *block]) == value:
            gone += block
        elif len(block) == 1:
            needed += block
        else:
            half = len(block) // 2
            waiting += [block[half:], block[:half]]
    return Needed(tuple(needed), complete=True)
