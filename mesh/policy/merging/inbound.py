"""Inbound rules: the policy configs for traffic to one endpoint.

Rules without a match apply to all traffic, and are merged into the endpoint's policy config.  Rules with
matches apply to the requests of one client identity or server name; each stays separate, and the first that
matches applies, most precise first.

For five kinds, the `from` lists (whose only target is the mesh) are treated as rules without matches.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from mesh.policy.merging.merge import merge_configs
from mesh.policy.merging.outbound import Rule, element_config, merge_entries
from mesh.policy.precedence import sort_inbound
from mesh.policy.values import MESH, Entry, Item, PolicyConfig, Source, elements, target_of
from mesh.registry import policies_with

FROM_AS_RULES = frozenset(policies_with(lambda kind: kind.from_is_rules))
"""Kinds for which `from` is another form of `rules`."""

Match = Mapping[str, Any]
"""`{spiffeID?: {type, value}, sni?: {type, value}}`."""


@dataclass(frozen=True, eq=False)
class InboundRule:
    """One rule of a policy: `match` is None if it applies to all traffic."""

    match: Match | None
    config: PolicyConfig
    source: Source
    entry: Entry


@dataclass(frozen=True, eq=False)
class InboundRules:
    """All inbound rules of one kind for one endpoint, least important first."""

    kind: str
    rules: tuple[InboundRule, ...]

    def catch_all(self) -> Rule | None:
        """Return the merged policy config for all traffic; None if no rule applies to all traffic."""
        entries = [rule.entry for rule in self.rules if rule.match is None]
        return merge_entries(self.kind, entries) if entries else None

    def matched(self) -> list[tuple[Match, Rule]]:
        """Rules with a match, in the order in which they must be tried, merged over the catch-all.

        Rules with equal matches are combined, in the order of the policies.
        """
        return self._matched

    @cached_property
    def _matched(self) -> list[tuple[Match, Rule]]:
        """Cached, because an egress asks for each of its server names."""
        base = self.catch_all()
        groups: dict[str, list[InboundRule]] = {}
        for rule in self.rules:
            if rule.match is not None:
                groups.setdefault(repr(match_rank(rule.match)), []).append(rule)
        ordered = sorted(groups.values(), key=lambda group: match_rank(group[0].match or {}))
        return [(group[0].match or {}, self._over(base, [rule.entry for rule in group])) for group in ordered]

    def _over(self, base: Rule | None, entries: Sequence[Entry]) -> Rule:
        own = merge_entries(self.kind, entries)
        if base is None:
            return own
        configs = merge_configs(self.kind, [base.config, *(entry.config for entry in entries)])
        return Rule(tuple(configs), base.origins + own.origins, base.entries + own.entries)

    def merged(self) -> PolicyConfig:
        """All policy configs merged in order, whatever they match; for kinds whose configs contain matches."""
        configs = merge_configs(self.kind, [rule.config for rule in self.rules])
        return configs[0] if configs else {}

    def origins(self) -> tuple[Source, ...]:
        return tuple(dict.fromkeys(rule.source for rule in self.rules))

    def __bool__(self) -> bool:
        return bool(self.rules)


_MATCH_TYPES = {"Exact": 0, "Prefix": 1}


def match_rank(match: Match) -> tuple[Any, ...]:
    """Sort key of matches: exact identities, then the longest prefixes, then none; a server name before none."""
    spiffe, sni = match.get("spiffeID"), match.get("sni")
    identity = (2, 0, "") if spiffe is None else _spiffe_rank(spiffe)
    return (*identity, (1, "") if sni is None else (0, sni.get("value", "")))


def _spiffe_rank(spiffe: Mapping[str, str]) -> tuple[int, int, str]:
    value = spiffe.get("value", "")
    return (_MATCH_TYPES.get(spiffe.get("type", ""), 1), -len(value), value)


def inbound_rules(kind: str, policies: Sequence[Item]) -> InboundRules:
    """Inbound rules of the given policies of one kind, all of which select the endpoint."""
    return InboundRules(kind, tuple(_rules(sort_inbound(_entries(kind, policies)))))


def _entries(kind: str, policies: Sequence[Item]) -> Iterator[Entry]:
    for policy in policies:
        for index, element in enumerate(elements(policy, _field(kind, policy))):
            config = element_config(kind, element)
            yield Entry(Source(policy.meta, index), target_of(policy), element, config)


def _field(kind: str, policy: Item) -> str:
    return "rules" if policy.spec.get("rules") or kind not in FROM_AS_RULES else "from"


def _rules(entries: Sequence[Entry]) -> Iterator[InboundRule]:
    for entry in entries:
        matches: Sequence[Match] = entry.target.get("matches") or ()
        for match in matches or (None,):
            yield InboundRule(match, entry.config, entry.source, entry)


def from_entries(policies: Sequence[Item]) -> Iterator[Entry]:
    """Yield the `from` elements of policies, in the order of the policies and their lists."""
    for policy in policies:
        for index, element in enumerate(elements(policy, "from")):
            config = element_config(policy.meta.kind, element)
            yield Entry(
                Source(policy.meta, index), target_of(policy), element.get("targetRef") or MESH, config
            )
