"""The documents of the inspection API about one proxy: the rules that apply to it, with their origins.

`rules_document` is the body of `…/dataplanes/<name>/_rules`: all rules of all kinds, in the three existing
forms (resource rules, inbound rules, and rules by tags).  The other functions return the rules of
one proxy, inbound, outbound or route, and name policies by KRI.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from mesh.kinds.mesh import MESH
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

Json = dict[str, Any]


def rules_document(reader: Reader, dataplane: Resource, *, shadow: bool = False) -> Json:
    """All rules of a Dataplane. Raises TooManySubsets, which names the kind, if its rules by tags are too many."""
    item = item_of(dataplane)
    return _document(reader, item.meta, proxy_of(reader, item), shadow=shadow)


def gateway_rules_document(reader: Reader, gateway: Resource, *, shadow: bool = False) -> Json:
    """Return all rules of a MeshGateway, as for a proxy that serves it. Raises TooManySubsets."""
    item = item_of(gateway)
    tags = next((dict(s.get("match") or {}) for s in item.spec.get("selectors") or ()), {})
    return _document(reader, item.meta, gateway_proxy(item.meta, item, "", tags), shadow=shadow)


def _document(reader: Reader, resource: Meta, proxy: Proxy, *, shadow: bool) -> Json:
    exclusive = meshservices_exclusive(reader, proxy.meta.mesh)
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


def meshservices_exclusive(reader: Reader, mesh: str) -> bool:
    """Return whether the mesh only uses MeshServices, so that it has no rules by tags."""
    stored = MESH.get(reader, "", mesh)
    return stored is not None and stored.spec.mesh_services_mode == "Exclusive"


def too_many(matched: MatchedPolicies, error: TooManySubsets) -> TooManySubsets:
    """Return the error with the kind and the first names of the policies."""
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
        if rules := from_subset_rules(kind.name, list(from_entries(policies)), steps):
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
    """Policies by inbound, ordered by port.  Gateway listeners that share a port are combined."""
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
    configs = [config for rule in to_resources for config in rule.configs] + [
        dict(rule.config) for rule in to_tags
    ]
    return {
        hash_matches(route.get("matches") or []): route.get("matches") or []
        for config in configs
        for route in config.get("rules") or ()
    }


def meta_json(meta: Meta) -> Json:
    """Return a resource as the inspection API names it."""
    return {"type": meta.kind, "mesh": meta.mesh, "name": meta.name, "labels": dict(meta.labels)}


def source_json(source: Source) -> Json:
    """Return a policy and the position in its list."""
    return {"resourceMeta": meta_json(source.meta), "ruleIndex": source.rule_index}


def _kris(origins: Sequence[Source]) -> list[Json]:
    return [{"kri": identifier} for identifier in dict.fromkeys(source.meta.kri for source in origins)]


def policies_document(reader: Reader, dataplane: Resource) -> Json:
    """Policy configs that apply to the proxy as a whole."""
    policies = []
    for kind, matched in _matched_kinds(reader, dataplane):
        if kind.single and (rule := single_rule(kind.name, matched.policies)):
            policies.append({"kind": kind.name, "conf": rule.config, "origins": _kris(rule.origins)})
    return {"policies": policies}


def inbound_policies_document(reader: Reader, dataplane: Resource, section: str) -> Json:
    """Rules for one inbound, given by its name or port; empty if the proxy has no such inbound."""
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
    """Policy configs for one outbound, given as the KRI of the destination with its section."""
    policies = []
    for kind, rules, _ in _outbound_kinds(reader, dataplane):
        rule = rules.config_for(destination, parse_kri(destination).section)
        if rule is not None:
            configs = list(rule.configs)
            policies.append({"kind": kind.name, "conf": configs, "origins": _kris(rule.origins)})
    return {"policies": policies}


def route_policies_document(reader: Reader, dataplane: Resource, destination: str, route: str) -> Json:
    """Policy configs for one route of an outbound, both given by their KRI."""
    policies = []
    for kind, rules, selected in _outbound_kinds(reader, dataplane):
        rule: Rule | None = rules.config_for_route(route, destination, parse_kri(destination).section)
        if at_top := [
            each for each in sort_outbound(outbound_entries(selected)) if _selects(reader, each, route)
        ]:
            rule = merge_entries(kind.name, [*(rule.entries if rule is not None else ()), *at_top])
        if rule is not None and kind.name not in ROUTE_KINDS:
            configs = list(rule.configs)
            policies.append({"kind": kind.name, "conf": configs, "origins": _kris(rule.origins)})
    return {"policies": policies}


def _selects(reader: Reader, entry: Entry, route: str) -> bool:
    """Whether the policy of an element has a MeshHTTPRoute, given by its KRI, as its top-level targetRef."""
    if entry.top["kind"] != "MeshHTTPRoute":
        return False
    found = find_route(reader, entry.source.meta, entry.top.get("name") or "")
    return found is not None and found.meta.kri == with_section(route, "")


def routes_document(reader: Reader, dataplane: Resource, destination: str) -> Json:
    """Routes of one outbound, given as the KRI of the destination with its section."""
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
