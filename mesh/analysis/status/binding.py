"""The settings of a policy that have no effect because of binding policies, for its status and for refusing writes.

Enforcement does not depend on this module. So when it is in doubt whether a client is denied, it reports nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from mesh.analysis.status.population import Population
from mesh.naming import domain_prefix, service_id
from mesh.policy.binding import BINDABLE_KINDS, PERMISSION, Conflict
from mesh.policy.matching.proxy import Endpoint, Proxy, item_of
from mesh.policy.matching.targetref import Bindings
from mesh.policy.merging.inbound import Match, from_entries
from mesh.policy.merging.subset import subset_of
from mesh.policy.metadata import Meta, Role
from mesh.policy.values import Item, TargetRef, elements, target_of
from mesh.reader import Reader
from mesh.resource import K8S_NAMESPACE, SERVICE_TAG, ZONE, Resource
from mesh.work import spend

_ALLOWING = ("allow", "allowWithShadowDeny")


class Encounter(NamedTuple):
    """The result of comparing a policy with the binding policies at all proxies that it selects.

    Attributes:
        conflicts: Its settings that have no effect at some of these proxies.
        limits: For a permission that allows clients, the binding permissions that may still deny some of them.
    """

    conflicts: tuple[Conflict, ...] = ()
    limits: tuple[Meta, ...] = ()


def compare(population: Population, stored: Resource, binding: Sequence[Item]) -> Encounter:
    """Compare a policy with some binding policies. If it selects no proxy yet, assume one that it would select."""
    policy = item_of(stored)
    if stored.kind not in BINDABLE_KINDS or policy.meta.shadow:
        return Encounter()
    if all(other.meta.authority <= policy.meta.authority for other in binding):
        return Encounter()
    places: list[tuple[Bindings, Endpoint | None]] = []
    for group in population.candidates(stored):
        selection = group.selection(policy)
        if selection.selected:
            bindings = Bindings(population.reader, group.proxy, binding)
            places += [(bindings, endpoint) for endpoint in selection.endpoints or (None,)]
    places = places or [(assumed_bindings(population.reader, policy, binding), None)]
    conflicts = {conflict: None for place in places for conflict in conflicts_at(policy, *place)}
    limits: dict[Meta, None] = {}
    if stored.kind == PERMISSION and any(_allowed_clients(policy)):
        limits = {other.meta: None for place in places for other in _higher_permissions(policy, *place)}
    return Encounter(tuple(conflicts), tuple(limits))


def assumed_bindings(reader: Reader, policy: Item, binding: Sequence[Item]) -> Bindings:
    """Return the binding policies of a proxy that has only the labels and tags by which a policy selects."""
    meta = policy.meta
    ref = target_of(policy)
    place = {ZONE: meta.zone, K8S_NAMESPACE: "" if meta.role is Role.SYSTEM else meta.namespace}
    tags = place | _tags_of(ref)
    own = Meta("Dataplane", meta.mesh, "", place | dict(ref.get("labels") or {}))
    endpoint = Endpoint("", 0, ref.get("sectionName") or "", tags)
    proxy = Proxy(own, (endpoint,), "BUILTIN" if elements(policy, "to") else "")
    return Bindings(reader, proxy, binding)


def conflicts_at(policy: Item, bindings: Bindings, endpoint: Endpoint | None) -> list[Conflict]:
    """Return the settings of a policy that would weaken the binding policies of one endpoint."""
    if policy.meta.kind != PERMISSION:
        conflict = bindings.conflict(policy, endpoint)
        return [conflict] if conflict else []
    higher = _higher_permissions(policy, bindings, endpoint)
    conflicts = {}
    for authority in sorted({other.meta.authority for other in higher}):
        binding = [other for other in higher if other.meta.authority is authority]
        for field, tags, match in _allowed_clients(policy):
            if denying := _denying(binding, tags, match):
                conflicts[field] = Conflict(field, denying)
    return list(conflicts.values())


def covers(wider: Match, match: Match) -> bool:
    """Return whether a match of a permission's `rules` is for all clients that another match is for."""
    wide = wider.get("spiffeID")
    narrow = match.get("spiffeID")
    if wider.get("sni") not in (None, match.get("sni")):
        return False
    if wide is None or narrow is None:
        return wide is None
    return bool(narrow["value"].startswith(wide["value"]) if wide["type"] == "Prefix" else narrow == wide)


def _higher_permissions(policy: Item, bindings: Bindings, endpoint: Endpoint | None) -> list[Item]:
    permissions = (other for other in bindings.at(endpoint) if other.meta.kind == PERMISSION)
    return [other for other in permissions if other.meta.authority > policy.meta.authority]


def _tags_of(ref: TargetRef) -> dict[str, str]:
    if ref["kind"] not in ("MeshSubset", "MeshService", "MeshServiceSubset") or ref.get("labels"):
        return {}
    return {tag.key: tag.value for tag in subset_of(ref) if tag.value != "*"}


def _matches(policy: Item, *names: str) -> Iterator[tuple[str, Match]]:
    """Yield the path and the value of each match in some lists of a permission's `rules`."""
    for index, rule in enumerate(elements(policy, "rules")):
        for name in names:
            for position, match in enumerate(rule["default"].get(name) or ()):
                spend(1)
                yield f"spec.rules[{index}].default.{name}[{position}]", match


def _allowed_clients(policy: Item) -> Iterator[tuple[str, dict[str, str], Match]]:
    """Yield the path of each entry that allows clients, and what is known of their tags and of their identity."""
    mesh = policy.meta.mesh
    for entry in from_entries([policy]):
        if entry.config.get("action") != "Deny":
            tags = _tags_of(entry.target)
            identity: dict[str, Any] = {}
            if SERVICE_TAG in tags:
                identity["spiffeID"] = {"type": "Exact", "value": service_id(mesh, tags[SERVICE_TAG])}
            yield f"spec.from[{entry.source.rule_index}]", tags, identity
    for path, match in _matches(policy, *_ALLOWING):
        spiffe = match.get("spiffeID") or {}
        tags = {}
        if spiffe.get("type") == "Exact" and spiffe["value"].startswith(domain_prefix(mesh)):
            tags[SERVICE_TAG] = spiffe["value"].removeprefix(domain_prefix(mesh))
        yield path, tags, match


def _denying(binding: Sequence[Item], tags: Mapping[str, str], match: Match) -> Meta | None:
    """Return the policy by which the binding permissions of one authority deny all these clients, if they do."""
    for policy in binding:
        if any(covers(denial, match) for _, denial in _matches(policy, "deny")):
            return policy.meta
    allowed = [(policy.meta, other) for policy in binding for _, other in _matches(policy, *_ALLOWING)]
    if allowed:
        return None if any(_overlaps(other, match) for _, other in allowed) else allowed[-1][0]
    allowing_others = None
    for entry in reversed(list(from_entries(binding))):
        spend(2)
        wanted = _tags_of(entry.target)
        if entry.config.get("action") == "Deny":
            if wanted.items() <= tags.items() and not entry.target.get("labels"):
                return entry.source.meta
        elif all(tags.get(key, value) == value for key, value in wanted.items()):
            return None
        else:
            allowing_others = entry.source.meta
    return allowing_others


def _overlaps(first: Match, second: Match) -> bool:
    """Return whether some identity meets both matches."""
    first, second = ({"spiffeID": match.get("spiffeID")} for match in (first, second))
    return covers(first, second) or covers(second, first)
