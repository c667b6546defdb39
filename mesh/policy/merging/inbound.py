"""Merges the policy configs for the traffic that arrives at one inbound or listener.

Rules without `matches` apply to all traffic, and are merged into one catch-all config. Rules with `matches` apply to
certain client identities or server names (SNI). They stay separate and are tried from the most to the least specific,
and the first that matches applies.

In some policy kinds, `from` can only target the whole mesh. Its elements are treated as rules without `matches`.
"""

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
"""The policy kinds whose `from` can only target the whole mesh, and is therefore equivalent to `rules`."""

type Match = Mapping[str, Any]
"""A condition on a client's identity or server name: `{spiffeID?: {type, value}, sni?: {type, value}}`.

In a MeshFaultInjection, it may also have `headers`.
"""


@dataclass(frozen=True, eq=False)
class InboundRule:
    """One unmerged inbound rule of a policy. An element with several `matches` yields one rule for each.

    Attributes:
        match: The condition on the client, or None if the rule applies to all traffic.
        source: The policy and the element's index in it.
        entry: The element that the rule comes from.
    """

    match: Match | None
    config: PolicyConfig
    source: Source
    entry: Entry


@dataclass(frozen=True, eq=False)
class InboundRules:
    """All inbound rules of one policy kind for one inbound or listener, in ascending precedence."""

    kind: str
    rules: tuple[InboundRule, ...]

    def catch_all(self) -> Rule | None:
        """Return the merged policy config for all traffic; None if no rule applies to all traffic."""
        entries = [rule.entry for rule in self.rules if rule.match is None]
        return merge_entries(self.kind, entries) if entries else None

    @cached_property
    def matched(self) -> list[tuple[Match, Rule]]:
        """Each client match with its merged rule, in the order in which the matches must be tried.

        Rules with equal matches are merged by precedence, on top of the catch-all config. The result is cached because
        a zone egress needs it for each of its server names.
        """
        base = self.catch_all()
        groups: dict[str, list[InboundRule]] = {}
        for rule in self.rules:
            if rule.match is not None:
                groups.setdefault(repr(match_rank(rule.match)), []).append(rule)
        ordered = sorted(groups.values(), key=lambda group: match_rank(group[0].match or {}))
        return [(group[0].match or {}, self._over(base, [rule.entry for rule in group])) for group in ordered]

    def _over(self, base: Rule | None, entries: Sequence[Entry]) -> Rule:
        """Merge policy elements on top of the catch-all rule, if there is one."""
        own = merge_entries(self.kind, entries)
        if base is None:
            return own
        configs = merge_configs(self.kind, [base.config, *(entry.config for entry in entries)])
        return Rule(tuple(configs), base.origins + own.origins, base.entries + own.entries)

    def origins(self) -> tuple[Source, ...]:
        """Return the distinct policy elements that the rules come from, in ascending precedence."""
        return tuple(dict.fromkeys(rule.source for rule in self.rules))

    def __bool__(self) -> bool:
        return bool(self.rules)


_MATCH_TYPES = {"Exact": 0, "Prefix": 1}


def match_rank(match: Match) -> tuple[Any, ...]:
    """Return the key that sorts client matches from the most to the least specific.

    Exact SPIFFE IDs come first, then prefixes with the longest first, then matches without an ID. In a tie, a match
    with a server name comes first, and then one with more conditions on headers.
    """
    spiffe, sni = match.get("spiffeID"), match.get("sni")
    identity = (2, 0, "") if spiffe is None else _spiffe_rank(spiffe)
    headers = sorted(
        (header["name"], header.get("type") or "Exact", header.get("value") or "")
        for header in match.get("headers") or ()
    )
    return (*identity, (1, "") if sni is None else (0, sni.get("value", "")), -len(headers), tuple(headers))


def _spiffe_rank(spiffe: Mapping[str, str]) -> tuple[int, int, str]:
    value = spiffe.get("value", "")
    return (_MATCH_TYPES.get(spiffe.get("type", ""), 1), -len(value), value)


def inbound_rules(kind: str, policies: Sequence[Item]) -> InboundRules:
    """Collect and sort the inbound rules of policies of one kind, all of which select the same inbound or listener."""
    return InboundRules(kind, tuple(_rules(sort_inbound(_entries(kind, policies)))))


def _entries(kind: str, policies: Sequence[Item]) -> Iterator[Entry]:
    for policy in policies:
        for index, element in enumerate(elements(policy, _field(kind, policy))):
            config = element_config(kind, element)
            yield Entry(Source(policy.meta, index), target_of(policy), element, config)


def _field(kind: str, policy: Item) -> str:
    """Return the name of the list that holds a policy's inbound rules: "rules", or "from" where that is equivalent."""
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
