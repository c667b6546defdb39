"""Builds the inspection API's responses about one proxy: its merged rules, and the policies that they come from.

`rules_document` is the body of `…/dataplanes/<name>/_rules`. It has the rules of all policy kinds, in three forms: by
destination resource, by inbound, and by tags. The `…policies_document` functions and `routes_document` cover one proxy,
inbound, outbound or route. They name policies by their Kuma resource identifier (KRI).
"""

from collections.abc import Iterator, Sequence
from typing import Any

from mesh.kinds.mesh import services_mode
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.naming import parse_kri
from mesh.policy.matching.proxy import Endpoint, Proxy, gateway_proxy, item_of, proxy_of
from mesh.policy.matching.targetref import MatchedPolicies, consider, find_route, match_proxy
from mesh.policy.merging.inbound import InboundRule, InboundRules, from_entries, inbound_rules
from mesh.policy.merging.merge import hash_matches
from mesh.policy.merging.outbound import (
    OutboundRules,
    ResourceRule,
    Rule,
    merge_entries,
    outbound_entries,
    outbound_rules,
)
from mesh.policy.merging.single import single_rule
from mesh.policy.merging.subset import (
    Steps,
    SubsetRule,
    TooManySubsets,
    expand_routes,
    from_subset_rules,
    to_subset_rules,
)
from mesh.policy.metadata import Meta, with_section
from mesh.policy.precedence import sort_outbound
from mesh.policy.values import Entry, Item, Source
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS, ROUTE_KINDS, PolicyKind
from mesh.resource import Resource
from mesh.work import spend
from raftmesh_base.json_types import Json

# Reading a `from` element and listing its origin, which is repeated for each inbound.
_WORK_PER_ENTRY = 12


def rules_document(reader: Reader, dataplane: Resource, *, shadow: bool = False) -> Json:
    """Return the `_rules` response for a Dataplane: the merged rules of all policy kinds.

    Args:
        shadow: Whether to include shadow policies, which only preview a change.

    Raises:
        TooManySubsets: The tag selectors have too many combinations to list. The message names the policies.
    """
    item = item_of(dataplane)
    return _document(reader, item.meta, proxy_of(reader, item), shadow=shadow)


def gateway_rules_document(reader: Reader, gateway: Resource, *, shadow: bool = False) -> Json:
    """Return the `_rules` response for a MeshGateway, as for a proxy that has the tags of its first selector.

    Raises:
        TooManySubsets: The policies' tag selectors have too many combinations to list.
    """
    item = item_of(gateway)
    tags = next((dict(s.get("match") or {}) for s in item.spec.get("selectors") or ()), {})
    return _document(reader, item.meta, gateway_proxy(item.meta, item, "", tags), shadow=shadow)


def _document(reader: Reader, resource: Meta, proxy: Proxy, *, shadow: bool) -> Json:
    exclusive = services_mode(reader, proxy.meta.mesh) == "Exclusive"
    rules: list[Json] = []
    http_matches: dict[str, Any] = {}
    steps = Steps()
    for kind in POLICY_KINDS.values():
        matched = match_proxy(reader, proxy, kind.name, shadow=shadow)
        if not matched.policies:
            continue
        outward = matched.policies if kind.has_to_for(proxy.gateway) else ()
        to_resources = outbound_rules(reader, kind.name, proxy.meta.mesh, outward)
        try:
            to_tags = [] if exclusive else to_subset_rules(kind.name, expand_routes(reader, outward), steps)
            rule = _rule_json(kind, matched, to_resources, to_tags, steps)
        except TooManySubsets as error:
            raise too_many(matched, error) from None
        if rule is not None:
            rules.append(rule)
        if kind.name == "MeshHTTPRoute":
            http_matches |= _http_matches(to_resources, to_tags)
    matches = [{"hash": key, "match": http_matches[key]} for key in sorted(http_matches)]
    return {"resource": meta_json(resource), "httpMatches": matches, "rules": rules}


def too_many(matched: MatchedPolicies, error: TooManySubsets) -> TooManySubsets:
    """Return a new TooManySubsets error whose message also names the policy kind and the first three policies."""
    names = [policy.meta.name for policy in matched.policies]
    more = f" and {len(names) - 3:,} more" if len(names) > 3 else ""
    return TooManySubsets(
        f"the selectors of {matched.kind} {', '.join(names[:3])}{more} overlap too much: {error}"
    )


def _rule_json(
    kind: PolicyKind,
    matched: MatchedPolicies,
    to_resources: OutboundRules,
    to_tags: Sequence[SubsetRule],
    steps: Steps,
) -> Json | None:
    """Return one policy kind's entry in the `_rules` response, or None if the kind has no rules."""
    proxy_rule = single_rule(kind.name, matched.policies) if kind.single else None
    result: Json = {
        "type": kind.name,
        "toRules": [_subset_json(rule) for rule in to_tags],
        "toResourceRules": [_resource_rule_json(rule) for rule in to_resources],
        "fromRules": list(_from_json(kind, matched, steps)),
        "inboundRules": list(_inbound_json(kind, matched)),
    }
    if proxy_rule is not None:
        origins = [meta_json(source.meta) for source in proxy_rule.origins]
        result["proxyRule"] = {"conf": proxy_rule.config, "origin": origins}
    if not any(result[field] for field in result if field != "type"):
        return None
    return result | {"warnings": []}


def _from_json(kind: PolicyKind, matched: MatchedPolicies, steps: Steps) -> Iterator[Json]:
    for endpoint, policies in _by_port(matched):
        entries = list(from_entries(policies))
        spend(_WORK_PER_ENTRY * len(entries))
        if rules := from_subset_rules(kind.name, entries, steps):
            yield {"inbound": _endpoint_json(endpoint), "rules": [_subset_json(rule) for rule in rules]}


def _inbound_json(kind: PolicyKind, matched: MatchedPolicies) -> Iterator[Json]:
    for endpoint, policies in _by_port(matched):
        bodies = [
            _match_json(rule) | {"conf": [rule.config], "origin": [source_json(rule.source)]}
            for rule in inbound_rules(kind.name, policies).rules
        ]
        if bodies:
            yield {"inbound": _endpoint_json(endpoint), "rules": bodies}


def _match_json(rule: InboundRule) -> Json:
    return {"match": rule.match} if rule.match is not None else {}


def _by_port(matched: MatchedPolicies) -> list[tuple[Endpoint, Sequence[Item]]]:
    """Return each inbound with its policies, sorted by port. Gateway listeners that share a port are combined."""
    sockets = matched.by_socket()
    first = {endpoint.socket: endpoint for endpoint in reversed(matched.by_endpoint)}
    return [(first[socket], sockets[socket]) for socket in sorted(sockets, key=lambda s: (s[1], s[0]))]


def _endpoint_json(endpoint: Endpoint) -> Json:
    named: Json = {"name": endpoint.name} if endpoint.name else {}
    return named | {"port": endpoint.port, "tags": dict(endpoint.tags)}


def _subset_json(rule: SubsetRule) -> Json:
    return {
        "matchers": [{"key": tag.key, "not": tag.negated, "value": tag.value} for tag in rule.subset],
        "conf": rule.config,
        "origin": [meta_json(source.meta) for source in rule.rule.origins],
    }


def _resource_rule_json(rule: ResourceRule) -> Json:
    return {
        "conf": list(rule.configs),
        "origin": [source_json(source) for source in rule.origins],
        "resourceMeta": meta_json(rule.destination.meta),
        "resourceSectionName": rule.destination.section,
    }


def _http_matches(to_resources: OutboundRules, to_tags: Sequence[SubsetRule]) -> dict[str, Any]:
    """Return the `matches` list of each rule in the merged MeshHTTPRoutes, keyed by the list's hash."""
    configs = [config for rule in to_resources for config in rule.configs] + [
        dict(rule.config) for rule in to_tags
    ]
    return {
        hash_matches(route.get("matches") or []): route.get("matches") or []
        for config in configs
        for route in config.get("rules") or ()
    }


def meta_json(meta: Meta) -> Json:
    """Return a resource's type, mesh, name and labels, by which the inspection API identifies it."""
    return {"type": meta.kind, "mesh": meta.mesh, "name": meta.name, "labels": dict(meta.labels)}


def source_json(source: Source) -> Json:
    """Return the origin of a rule as JSON: the policy, and the index of the element in the policy's list."""
    return {"resourceMeta": meta_json(source.meta), "ruleIndex": source.rule_index}


def _kris(origins: Sequence[Source]) -> list[Json]:
    return [{"kri": identifier} for identifier in dict.fromkeys(source.meta.kri for source in origins)]


def policies_document(reader: Reader, dataplane: Resource) -> Json:
    """Return the response that lists the merged configs of the policies that configure a proxy as a whole."""
    policies = []
    for kind, matched in _matched_kinds(reader, dataplane):
        if kind.single and (rule := single_rule(kind.name, matched.policies)):
            policies.append({"kind": kind.name, "conf": rule.config, "origins": _kris(rule.origins)})
    return {"policies": policies}


def inbound_policies_document(reader: Reader, dataplane: Resource, section: str) -> Json:
    """Return the response that lists one inbound's rules by policy kind. The list is empty for an unknown inbound.

    Args:
        section: The inbound's name or port.
    """
    policies = []
    for kind, matched in _matched_kinds(reader, dataplane):
        chosen = [found for e, found in matched.by_endpoint.items() if e.named(section)]
        rules = inbound_rules(kind.name, chosen[0] if chosen else ())
        if (kind.has_rules or kind.has_from) and rules:
            policies.append(
                {"kind": kind.name, "origins": _kris(rules.origins()), "rules": _inbound_list(rules)}
            )
    return {"policies": policies}


def _inbound_list(rules: InboundRules) -> list[Json]:
    return [_match_json(rule) | {"conf": rule.config, "kri": rule.source.meta.kri} for rule in rules.rules]


def outbound_policies_document(reader: Reader, dataplane: Resource, destination: str) -> Json:
    """Return the response that lists one outbound's merged configs by policy kind.

    Args:
        destination: The KRI of the destination, including the port's section name.
    """
    policies = []
    for kind, rules, _ in _outbound_kinds(reader, dataplane):
        rule = rules.config_for(destination, parse_kri(destination).section)
        if rule is not None:
            configs = list(rule.configs)
            policies.append({"kind": kind.name, "conf": configs, "origins": _kris(rule.origins)})
    return {"policies": policies}


def route_policies_document(reader: Reader, dataplane: Resource, destination: str, route: str) -> Json:
    """Return the response that lists the merged configs for one route of an outbound, by policy kind.

    Args:
        destination: The KRI of the destination, including the port's section name.
        route: The KRI of the MeshHTTPRoute.
    """
    policies = []
    for kind, rules, selected in _outbound_kinds(reader, dataplane):
        rule: Rule | None = rules.config_for_route(route, destination, parse_kri(destination).section)
        if at_top := [
            entry for entry in sort_outbound(outbound_entries(selected)) if _selects(reader, entry, route)
        ]:
            rule = merge_entries(kind.name, [*(rule.entries if rule is not None else ()), *at_top])
        if rule is not None and kind.name not in ROUTE_KINDS:
            configs = list(rule.configs)
            policies.append({"kind": kind.name, "conf": configs, "origins": _kris(rule.origins)})
    return {"policies": policies}


def _selects(reader: Reader, entry: Entry, route: str) -> bool:
    """Return whether an element belongs to a policy whose top-level targetRef is the MeshHTTPRoute with this KRI."""
    if entry.top["kind"] != "MeshHTTPRoute":
        return False
    found = find_route(reader, entry.source.meta, entry.top.get("name") or "")
    return found is not None and found.meta.kri == with_section(route, "")


def routes_document(reader: Reader, dataplane: Resource, destination: str) -> Json:
    """Return the response that lists one outbound's merged MeshHTTPRoute and MeshTCPRoute rules.

    Args:
        destination: The KRI of the destination, including the port's section name.
    """
    routes = []
    for kind, rules, _ in _outbound_kinds(reader, dataplane):
        rule = rules.config_for(destination, parse_kri(destination).section)
        if rule is not None and kind.name in ROUTE_KINDS:
            bodies = _http_routes(rule) if kind.name == "MeshHTTPRoute" else _tcp_routes(rule)
            routes.append({"kind": kind.name, "origins": _kris(rule.origins), "rules": bodies})
    return {"routes": routes}


def _http_routes(rule: ResourceRule) -> list[Json]:
    return [
        {
            "conf": route["default"],
            "kri": rule.by_matches[hash_matches(route["matches"])].meta.kri,
            "matches": route["matches"],
        }
        for config in rule.configs
        for route in config["rules"]
    ]


def _tcp_routes(rule: ResourceRule) -> list[Json]:
    return [{"conf": config.get("default", {}), "kri": "", "matches": None} for config in rule.configs]


def _matched_kinds(reader: Reader, dataplane: Resource) -> Iterator[tuple[PolicyKind, MatchedPolicies]]:
    proxy = proxy_of(reader, item_of(dataplane))
    for kind in POLICY_KINDS.values():
        matched = match_proxy(reader, proxy, kind.name)
        if matched.policies:
            yield kind, matched


def _outbound_kinds(
    reader: Reader, dataplane: Resource
) -> Iterator[tuple[PolicyKind, OutboundRules, Sequence[Item]]]:
    """Yield each policy kind whose `to` applies to a proxy, with its outbound rules and the selected policies."""
    gateway = proxy_of(reader, item_of(dataplane)).gateway
    for kind, matched in _matched_kinds(reader, dataplane):
        if kind.has_to_for(gateway):
            yield kind, outbound_rules(reader, kind.name, dataplane.mesh, matched.policies), matched.policies


def selected_dataplanes(reader: Reader, policy: Resource) -> list[Resource]:
    """Return the Dataplanes that a policy applies to, sorted by name."""
    item = item_of(policy)
    return [
        dataplane
        for dataplane in sorted(DATAPLANE.list(reader, policy.mesh), key=lambda stored: stored.name)
        if consider(reader, item, proxy_of(reader, item_of(dataplane)), shadow=True).selected
    ]
