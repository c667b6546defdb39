"""Outbound rules: one merged policy config for each destination to which an element of `to` refers.

There are rules only for the targets of policies, not for every destination: a rule for the mesh is
one rule, and the look-up falls back from section to resource to mesh.  Each rule is already merged over its
less specific parents, so a look-up takes at most three dictionary reads.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from mesh.policy.fallbacks import without_replaced
from mesh.policy.matching.destination import Destination, resolve
from mesh.policy.merging.merge import hash_matches, merge_configs
from mesh.policy.metadata import kri, with_section
from mesh.policy.precedence import sort_outbound
from mesh.policy.producers import in_own_namespace
from mesh.policy.values import Entry, Item, PolicyConfig, Source, elements, target_of
from mesh.reader import Reader
from mesh.work import spend


@dataclass(frozen=True, eq=False)
class Rule:
    """The merged policy config for one destination.

    `configs` has one element; for MeshHTTPRoute, one per hostname.  `origins` are the contributing
    elements, least important first.  `by_matches` maps each merged route (by the hash of its matches)
    to the most important policy that wrote it.
    """

    configs: tuple[PolicyConfig, ...]
    origins: tuple[Source, ...]
    entries: tuple[Entry, ...] = ()
    by_matches: Mapping[str, Source] = field(default_factory=dict)

    @property
    def config(self) -> PolicyConfig:
        """The only policy config of the rule."""
        return self.configs[0]


@dataclass(frozen=True, eq=False)
class ResourceRule(Rule):
    """A rule for one destination."""

    destination: Destination = field(kw_only=True)


@dataclass(frozen=True, eq=False)
class OutboundRules:
    """All `to` rules of one kind, by the KRI of the destination (with its section, if any)."""

    kind: str
    mesh: str
    rules: Mapping[str, ResourceRule]

    def config_for(self, destination: str, section: str = "") -> ResourceRule | None:
        """Return the rule for a destination KRI: of its section, else of the resource, else of the mesh."""
        keys = lookup_keys(self.mesh, destination, section)
        return next((self.rules[key] for key in keys if key in self.rules), None)

    def config_for_route(self, route: str, destination: str, section: str = "") -> ResourceRule | None:
        """Return the rule for a MeshHTTPRoute KRI, else the one for the destination it routes."""
        return self.rules.get(with_section(route, "")) or self.config_for(destination, section)

    def __iter__(self) -> Iterator[ResourceRule]:
        return iter(self.rules.values())

    def __bool__(self) -> bool:
        return bool(self.rules)


def lookup_keys(mesh: str, destination: str, section: str = "") -> Iterator[str]:
    """Yield the keys under which the rule for a destination may be, most precise first."""
    if section:
        yield with_section(destination, section)
    yield with_section(destination, "")
    yield kri("Mesh", "", "", "", mesh)


def outbound_rules(reader: Reader, kind: str, mesh: str, policies: Sequence[Item]) -> OutboundRules:
    """Merge the `to` lists of the given policies of one kind (least important first)."""
    whole_mesh: list[tuple[int, Entry]] = []
    by_resource: dict[str, list[tuple[int, Entry, str]]] = {}
    destinations: dict[str, Destination] = {}
    for position, entry in enumerate(sort_outbound(outbound_entries(policies))):
        if entry.top["kind"] == "MeshHTTPRoute":
            continue
        for resolved in resolve(reader, entry.source.meta, entry.target):
            destinations[resolved.kri] = resolved
            if resolved.meta.kind == "Mesh":
                whole_mesh.append((position, entry))
            else:
                by_resource.setdefault(resolved.meta.kri, []).append((position, entry, resolved.section))
    rules = {}
    for identifier in sorted(destinations):
        destination = destinations[identifier]
        own = by_resource.get(destination.meta.kri, ())
        relevant = dict(whole_mesh)
        relevant.update((at, entry) for at, entry, section in own if section in ("", destination.section))
        rules[identifier] = _resource_rule(kind, destination, [relevant[at] for at in sorted(relevant)])
    return OutboundRules(kind, mesh, rules)


def _resource_rule(kind: str, destination: Destination, entries: Sequence[Entry]) -> ResourceRule:
    rule = merge_entries(kind, entries)
    return ResourceRule(rule.configs, rule.origins, rule.entries, rule.by_matches, destination=destination)


def merge_entries(kind: str, entries: Sequence[Entry]) -> Rule:
    """Merge sorted elements into one rule, with their origins."""
    spend(4 * len(entries))
    entries = without_replaced(kind, entries)
    configs = merge_configs(kind, [entry.config for entry in entries])
    origins = tuple(dict.fromkeys(entry.source for entry in entries))
    by_matches: dict[str, Source] = {}
    if kind == "MeshHTTPRoute":
        for entry in entries:
            for rule in entry.config["rules"]:
                by_matches[hash_matches(rule.get("matches") or [])] = entry.source
    return Rule(tuple(configs), origins, tuple(entries), by_matches)


def outbound_entries(policies: Sequence[Item]) -> Iterator[Entry]:
    """Yield the `to` elements of policies, in the order of the policies and their lists."""
    for policy in policies:
        for index, element in enumerate(elements(policy, "to")):
            config = element_config(policy.meta.kind, element)
            target = in_own_namespace(policy.meta, element["targetRef"])
            yield Entry(Source(policy.meta, index), target_of(policy), target, config)


def element_config(kind: str, element: Mapping[str, object]) -> PolicyConfig:
    """Return the policy config of one list element.  Routes have rules instead of a default."""
    if kind == "MeshHTTPRoute":
        config: PolicyConfig = {"rules": element.get("rules") or []}
        hostnames = element.get("hostnames")
        return config | {"hostnames": hostnames} if hostnames else config
    if kind == "MeshTCPRoute":
        rules = element.get("rules") or [{}]
        return dict(rules[0])  # type: ignore[index]
    return dict(element.get("default") or {})  # type: ignore[call-overload,no-any-return]
