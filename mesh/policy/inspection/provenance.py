"""Traces each effective policy value of a proxy to the rule that set it, and to the rules that it overrides.

The result is a list of *sections*. Each describes one merged rule as a JSON object:

    kind       the policy kind
    direction  "inbound", "outbound" or "proxy"
    scope      the traffic that the rule applies to, in words, such as "port 8080, from web"
    values     one `{path, value, from, overruled}` for each field of the merged config

`from` and `overruled` are lists of `{policy, rule, value}`, with the highest precedence first. A list in a config
counts as one value, as it does in merging.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from mesh.kinds.mesh import services_mode
from mesh.policy.binding import PERMISSION
from mesh.policy.inspection.documents import too_many
from mesh.policy.matching.proxy import any_proxy, item_of, proxy_of
from mesh.policy.matching.targetref import MatchedPolicies, match_proxy
from mesh.policy.merging.inbound import FROM_AS_RULES, from_entries, inbound_rules
from mesh.policy.merging.merge import collects, leaves
from mesh.policy.merging.outbound import Rule, merge_entries, outbound_rules
from mesh.policy.merging.single import single_rule
from mesh.policy.merging.subset import (
    Steps,
    Subset,
    SubsetRule,
    Tag,
    TooManySubsets,
    expand_routes,
    selector_rules,
)
from mesh.policy.values import Item
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS
from mesh.resource import SERVICE_TAG, Resource
from raftmesh_base.json_types import Json

type Scoped = Iterator[tuple[str, Rule]]


class Callee(NamedTuple):
    """The destination of a call, for which outbound policies are looked up.

    Attributes:
        name: The name to show. If there is no `resource`, it is the service's `kuma.io/service` tag.
        resource: The destination's resource, such as a MeshService, or None for a service that is defined by tags.
        port: The called port of `resource`, or 0 for the resource as a whole.
    """

    name: str
    resource: Resource | None = None
    port: int = 0


def sections_of(reader: Reader, dataplane: Resource, callee: Callee | None = None) -> list[Json]:
    """Return a Dataplane's merged rules, each as a JSON section that gives the source policy of every value.

    Args:
        callee: If given, only the outbound rules for calls to this destination are returned.

    Raises:
        TooManySubsets: Listing the rules for the `from` selectors takes too many steps.
    """
    proxy = proxy_of(reader, item_of(dataplane))
    sections = []
    steps = Steps()
    for kind in POLICY_KINDS.values():
        matched = match_proxy(reader, proxy, kind.name)
        arguments = reader, kind.name, dataplane.mesh, matched.policies
        if callee is not None:
            directions = {"outbound": _to_callee(*arguments, callee)}
        elif kind.single:
            directions = {"proxy": _whole(kind.name, matched.policies)}
        else:
            directions = {"inbound": _inbound(kind.name, matched, steps), "outbound": _outbound(*arguments)}
        sections += [
            {"kind": kind.name, "direction": direction, "scope": scope, "values": _values(kind.name, rule)}
            for direction, rules in directions.items()
            for scope, rule in rules
        ]
    return sections


def applies_to_port(section: Json, port: int) -> bool:
    """Return whether a section of `sections_of` applies to the requests that the proxy receives on a port."""
    return bool(section["direction"] == "proxy" or section["scope"].partition(",")[0] == f"port {port}")


def mesh_wide_values(reader: Reader, kind: str, mesh: str, zone: str, callee: Callee) -> list[Json]:
    """Return the values, with their source policies, that the policies for all proxies of a zone set for a callee.

    These are the policies that a ZoneEgress applies.
    """
    policies = match_proxy(reader, any_proxy(mesh, zone), kind).policies
    return [
        value for _, rule in _to_callee(reader, kind, mesh, policies, callee) for value in _values(kind, rule)
    ]


# --- which rules apply ----------------------------------------------------------------------


def _whole(kind: str, policies: Sequence[Item]) -> Scoped:
    if rule := single_rule(kind, policies):
        yield "the whole proxy", rule


def _inbound(kind: str, matched: MatchedPolicies, steps: Steps) -> Scoped:
    """Yield each inbound rule of one policy kind, with a description of the traffic that it applies to."""
    for (_, port), policies in matched.by_socket().items():
        rules = inbound_rules(kind, policies)
        # The `rules` of permissions accumulate instead of being merged. If there are any, `from` is ignored.
        if kind == PERMISSION and rules:
            yield from (
                (f"port {port}", merge_entries(kind, [permission.entry])) for permission in rules.rules
            )
            continue
        for match, rule in rules.matched:
            clients = ", ".join(
                f"{name} {matcher.get('value')}" for name, matcher in match.items() if matcher
            )
            yield f"port {port}, from {clients}", rule
        if catch_all := rules.catch_all():
            yield f"port {port}", catch_all
        if kind not in FROM_AS_RULES:
            try:
                by_tags = selector_rules(kind, list(from_entries(policies)), steps)
            except TooManySubsets as error:
                raise too_many(matched, error) from None
            yield from (
                (f"port {port}, from {_words(tag_rule.subset)}", tag_rule.rule) for tag_rule in by_tags
            )


def _outbound(reader: Reader, kind: str, mesh: str, policies: Sequence[Item]) -> Scoped:
    """Yield each outbound rule of one policy kind, with a description of its destinations."""
    by_tags = [] if services_mode(reader, mesh) == "Exclusive" else _by_tags(reader, kind, policies)
    yield from ((f"to {_words(tag_rule.subset)}", tag_rule.rule) for tag_rule in by_tags)
    general = [tag_rule.rule.configs for tag_rule in by_tags if not tag_rule.subset]
    for rule in outbound_rules(reader, kind, mesh, policies):
        meta, section = rule.destination.meta, rule.destination.section
        if meta.kind != "Mesh":
            yield f"to {meta.kind} {meta.name}" + (f", port {section}" if section else ""), rule
        elif rule.configs not in general:
            yield "to any MeshService", rule


def _to_callee(reader: Reader, kind: str, mesh: str, policies: Sequence[Item], callee: Callee) -> Scoped:
    """Yield the outbound rule of one policy kind that applies to a destination, if there is one."""
    if callee.resource is None:
        tags = (Tag(SERVICE_TAG, callee.name),)
        matching = (
            tag_rule.rule for tag_rule in _by_tags(reader, kind, policies) if tag_rule.subset in (tags, ())
        )
        rule = next(matching, None)
    else:
        ports = getattr(callee.resource.spec, "ports", ())
        section = next((port.section for port in ports if port.port == callee.port), str(callee.port or ""))
        identifier = item_of(callee.resource).meta.kri
        rule = outbound_rules(reader, kind, mesh, policies).config_for(identifier, section)
    if rule is not None:
        yield f"to {callee.name}", rule


def _by_tags(reader: Reader, kind: str, policies: Sequence[Item]) -> list[SubsetRule]:
    rules = selector_rules(kind, expand_routes(reader, policies))
    return [rule for rule in rules if rule.config_index == 0]


def _words(subset: Subset) -> str:
    words = (tag.value if tag.key == SERVICE_TAG else f"{tag.key}={tag.value}" for tag in subset)
    return ", ".join(words) or "any service"


# --- which rule set a value -----------------------------------------------------------------


def _values(kind: str, rule: Rule) -> list[Json]:
    """Return each field of a merged rule, with the policy elements that set it and those that were overridden."""
    written = [(entry.source, dict(leaves(entry.config))) for entry in reversed(rule.entries)]
    values = []
    for config in rule.configs:
        for path, value in leaves(config):
            setters = [
                {"policy": source.meta.name, "rule": source.rule_index, "value": own[path]}
                for source, own in written
                if path in own
            ]
            # These lists combine the values of all policies, so none is overridden (merging/merge.py).
            is_joined = kind == "MeshHTTPRoute" or collects(path[-1])
            cut = len(setters) if is_joined else 1
            values.append(
                {"path": ".".join(path), "value": value, "from": setters[:cut], "overruled": setters[cut:]}
            )
    return values
