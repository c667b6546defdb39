"""Policy configs: the merged settings of the policies of each kind for a destination or inbound, as hashable values.

Selecting the policies of a proxy depends on the proxy; merging them only depends on the names of the selected
policies. So everything here is shared by all proxies with the same names, which policy_sets.py finds. A
merged config is passed as canonical JSON: equal text ends the propagation of a change, and identifies the clusters
and listeners that it configures.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, reduce
from typing import Any

import msgspec

from mesh.admission.initial_timeouts import flag_timeouts
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.policy.binding import flag_binding_opa
from mesh.policy.fallbacks import deactivate_fallback
from mesh.policy.matching.destination import resolve
from mesh.policy.matching.proxy import Proxy, proxy_in, ranked_item
from mesh.policy.matching.targetref import find_route, match_policies, ordered_policies
from mesh.policy.merging.inbound import InboundRules, from_entries, inbound_rules
from mesh.policy.merging.last_match import are_disjoint, small_alternatives
from mesh.policy.merging.merge import hash_matches, merge_configs
from mesh.policy.merging.outbound import OutboundRules, Rule, lookup_keys, outbound_entries, outbound_rules
from mesh.policy.merging.single import single_rule
from mesh.policy.merging.subset import Subset, SubsetRule, Tag, expand_routes, selector_rules, subset_of
from mesh.policy.metadata import kri, with_section
from mesh.policy.precedence import sort_outbound
from mesh.policy.values import Entry, Item, target_of
from mesh.proxies.host_addresses import at_ips
from mesh.registry import POLICY_KINDS, ROUTE_KINDS, PolicyKind
from mesh.resource import GATEWAY_API_ROUTE, SERVICE_TAG
from xds.engine import Context, derivation
from xds.model.inputs.otel_backends import resolve_backends

Names = tuple[str, ...]
KindConfigs = tuple[tuple[str, str], ...]
"""Merged policy configs as (kind, canonical JSON), in the order of application. Kinds without one are omitted."""

_encode = msgspec.json.Encoder(order="deterministic").encode


class Matched(msgspec.Struct, frozen=True):
    """The names of the policies that select a proxy, per kind; and those per inbound, or gateway listener."""

    to: tuple[tuple[str, Names], ...]
    inbound: tuple[tuple[str, tuple[tuple[str, Names], ...]], ...]

    def of_inbound(self, address: str, port: int, hostname: str = "") -> tuple[tuple[str, Names], ...]:
        """Return the (kind, names) pairs of one inbound, or of one host name on a port of a gateway."""
        key = f"{address}:{port}:{hostname}" if hostname else f"{address}:{port}"
        return next((found for socket, found in self.inbound if socket == key), ())


def text_of(config: Any) -> str:
    """Return a config as canonical JSON."""
    return _encode(config).decode()


def config_of[ConfigT](kind: PolicyKind[Any, ConfigT], configs: KindConfigs) -> ConfigT | None:
    """Return the config of a kind among `configs`, or None."""
    for name, text in configs:
        if name == kind.name:
            return decode_config(kind, text)
    return None


def decode_config[ConfigT](kind: PolicyKind[Any, ConfigT], text: str) -> ConfigT:
    """Return a config of a kind from its JSON. Equal texts share one value.

    Raises:
        msgspec.ValidationError: Merging has combined valid configs into an invalid one.
    """
    config: ConfigT = _decode(kind, text)
    return config


@lru_cache(maxsize=256)
def _decode(kind: PolicyKind, text: str) -> Any:
    return msgspec.json.decode(text, type=kind.config_type)


def raw_config(kind: str, configs: KindConfigs) -> Any:
    """Return a kind's config as untyped JSON, which keeps the fields that its type does not declare; or None."""
    return next((msgspec.json.decode(text) for name, text in configs if name == kind), None)


def only(configs: KindConfigs, kinds: Iterable[str]) -> KindConfigs:
    """Return the configs of certain kinds, so that a resource does not depend on the others."""
    return tuple(pair for pair in configs if pair[0] in kinds)


# --- selection -----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Selector(Item):
    """A policy without its config. Compared by content, so that a changed config does not repeat the selection."""


@derivation
def selectors_of(ctx: Context, kind: str, mesh: str) -> tuple[Selector, ...]:
    """Return the selectors of the policies of a kind, lowest priority first."""
    policies = ordered_policies(ctx, kind, mesh)
    return tuple(Selector(policy.meta, {"targetRef": target_of(policy)}) for policy in policies)


@derivation
def matched_policies(ctx: Context, mesh: str, name: str, shadow: bool) -> Matched | None:
    """Return the policies that select a Dataplane and each of its listeners, for gateways and zone proxies.

    Unlike `policy_sets.proxy_sets`, this runs again for each new policy in the mesh.
    """
    resource = DATAPLANE.get(ctx, mesh, name)
    # Listeners are looked up by IP address, also if the Dataplane has a host name.
    networking = at_ips(ctx, resource.spec.networking) if resource is not None else None
    if resource is None or networking is None:
        return None
    resource = replace(resource, spec=msgspec.structs.replace(resource.spec, networking=networking))
    return match_all(ctx, proxy_in(ctx, resource), shadow)


def match_all(ctx: Context, proxy: Proxy, shadow: bool) -> Matched:
    """Return the policies of all kinds that select a proxy and its endpoints."""
    to: list[tuple[str, Names]] = []
    inbound: dict[str, list[tuple[str, Names]]] = {}
    for kind in POLICY_KINDS:
        matched = match_policies(ctx, proxy, kind, selectors_of(ctx, kind, proxy.meta.mesh), shadow=shadow)
        if matched.key:
            to.append((kind, matched.key))
        for (address, port), policies in matched.by_socket().items():
            names = tuple(policy.meta.name for policy in policies)
            inbound.setdefault(f"{address}:{port}", []).append((kind, names))
        for endpoint in matched.by_endpoint if proxy.gateway_meta is not None else ():
            key = f"{endpoint.address}:{endpoint.port}:{endpoint.hostname}"
            inbound.setdefault(key, []).append((kind, matched.endpoint_key(endpoint)))
    return Matched(tuple(to), tuple((key, tuple(found)) for key, found in inbound.items()))


@derivation
def policy_of(ctx: Context, kind: str, mesh: str, name: str) -> Item | None:
    """Return a policy prepared for merging, with its OpenTelemetry backends resolved; None if it does not exist."""
    resource = ctx.get(kind, mesh, name)
    if resource is None:
        return None
    policy = resolve_backends(ctx, ranked_item(ctx, resource))
    return flag_binding_opa(deactivate_fallback(flag_timeouts(policy)))


def _items(ctx: Context, kind: str, mesh: str, names: Names) -> list[Item]:
    """The policies with these names, which are sorted by priority."""
    policies = (policy_of(ctx, kind, mesh, name) for name in names)
    return [policy for policy in policies if policy is not None]


# --- outbound ------------------------------------------------------------------------------------


@derivation
def to_rules(ctx: Context, kind: str, mesh: str, names: Names) -> OutboundRules:
    """Return the merged `to` rules of some policies of one kind."""
    return outbound_rules(ctx, kind, mesh, _items(ctx, kind, mesh, names))


@derivation
def to_keys(ctx: Context, kind: str, mesh: str, names: Names) -> frozenset[str]:
    """Return the keys of the destinations that have their own `to` rule.

    This is a separate derivation, so that a change of one config does not propagate to the other destinations.
    """
    return frozenset(to_rules(ctx, kind, mesh, names).rules)


@derivation
def to_text(ctx: Context, kind: str, mesh: str, names: Names, key: str) -> str:
    """Return one `to` rule's config as JSON; for a MeshHTTPRoute, all its configs.

    All destinations without their own rule share one result.
    """
    rule = to_rules(ctx, kind, mesh, names).rules.get(key)
    # After a rule's deletion, this runs once more before its readers drop it. An exception would keep the stack alive.
    return "" if rule is None else _text_of_rule(kind, rule)


@derivation
def to_config(ctx: Context, kind: str, mesh: str, names: Names, destination: str, section: str) -> str:
    """Return a policy kind's JSON config for a destination port, or ""; for a MeshHTTPRoute, all its configs."""
    keys = to_keys(ctx, kind, mesh, names)
    for key in lookup_keys(mesh, destination, section):
        if key in keys:
            return to_text(ctx, kind, mesh, names, key)
    return ""


@derivation
def route_config(ctx: Context, kind: str, mesh: str, names: Names, route: str) -> str:
    """Return the config of a kind for one MeshHTTPRoute (its KRI); "" if no rule is for that route."""
    key = with_section(route, "")
    return to_text(ctx, kind, mesh, names, key) if key in to_keys(ctx, kind, mesh, names) else ""


def config_of_route(ctx: Context, kind: str, mesh: str, names: Names, route: str, base: str) -> str:
    """Return a policy kind's effective JSON config for one MeshHTTPRoute; "" if no policy targets the route itself.

    Args:
        route: The route's KRI.
        base: The destination's config as JSON; "" for none.
    """
    if POLICY_KINDS[kind].routes_inherit:
        return by_route_config(ctx, kind, mesh, names, route, base)
    own = route_config(ctx, kind, mesh, names, route)
    return by_route_config(ctx, kind, mesh, names, route, own or base) or own


@derivation
def by_route_config(ctx: Context, kind: str, mesh: str, names: Names, route: str, base: str) -> str:
    """Merge the policies that target one MeshHTTPRoute over a base config; "" if there are none.

    A policy targets the route with its top-level targetRef or, if its kind has `routes_inherit`, with a `to` entry.

    Args:
        route: The route's KRI.
        base: The base config as JSON; "" for none.
    """
    found = _entries_for_routes(ctx, kind, mesh, names)
    entries = [entry for entry in found if _is_for_route(ctx, kind, entry, with_section(route, ""))]
    if not entries:
        return ""
    below = [msgspec.json.decode(base)] if base else []
    return text_of(merge_configs(kind, [*below, *(entry.config for entry in entries)])[0])


@derivation
def _entries_for_routes(ctx: Context, kind: str, mesh: str, names: Names) -> tuple[Entry, ...]:
    """The `to` elements that may be for a MeshHTTPRoute, sorted. Otherwise each route would go through all policies."""
    entries = outbound_entries(_items(ctx, kind, mesh, names))
    return tuple(
        sort_outbound(
            entry for entry in entries if "MeshHTTPRoute" in (entry.top["kind"], entry.target["kind"])
        )
    )


@derivation
def policy_setting(
    ctx: Context, kind: str, mesh: str, names: Names, route: str, path: tuple[str, ...]
) -> str:
    """Return the name of the policy whose `to` decides a field at a gateway's listener; "" if none sets it.

    Args:
        route: The KRI of a MeshHTTPRoute, to consider only the policies that target it; "" for all other policies.
    """
    if route:
        found = _entries_for_routes(ctx, kind, mesh, names)
        entries = [entry for entry in found if _is_for_route(ctx, kind, entry, with_section(route, ""))]
    else:
        entries = [
            e for e in outbound_entries(_items(ctx, kind, mesh, names)) if e.top["kind"] != "MeshHTTPRoute"
        ]
    return last_to_set(entries, path)


def last_to_set(entries: Sequence[Entry], path: tuple[str, ...]) -> str:
    """Return the name of the policy of the last entry that sets a field; "" if none does."""
    for entry in reversed(entries):
        if reduce(lambda config, key: config.get(key) or {}, path, entry.config):
            return entry.source.meta.name
    return ""


def _is_for_route(ctx: Context, kind: str, entry: Entry, route: str) -> bool:
    meta, top = entry.source.meta, entry.top
    if top["kind"] == "MeshHTTPRoute":
        found = find_route(ctx, meta, top.get("name") or "")
        return found is not None and found.meta.kri == route
    if not POLICY_KINDS[kind].routes_inherit or entry.target["kind"] != "MeshHTTPRoute":
        return False
    return any(target.kri == route for target in resolve(ctx, meta, entry.target))


def _text_of_rule(kind: str, rule: Rule, config_index: int = 0) -> str:
    if kind == "MeshHTTPRoute":
        confs = [{**config, **_origins(rule, config)} for config in rule.configs]
        is_of_gateway_api = any(GATEWAY_API_ROUTE in entry.source.meta.labels for entry in rule.entries)
        return text_of({"confs": confs} | ({"rejectsUnmatched": True} if is_of_gateway_api else {}))
    config = rule.configs[config_index]
    if kind == "MeshTCPRoute":
        return text_of({"conf": config, "origin": rule.origins[-1].meta.kri if rule.origins else ""})
    return text_of(config)


def _origins(rule: Rule, config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the KRIs of the MeshHTTPRoutes that have each match of a config, by the match's hash.

    Routes for other host names are ignored, because they may have the same matches.

    Returns:
        Under "origins", the route with the highest priority; under "merged", the others in descending priority.
    """
    hostname = config.get("hostnames") or [""]
    origins: dict[str, str] = {}
    merged: dict[str, list[str]] = {}
    for entry in rule.entries:
        if hostname[0] not in (entry.config.get("hostnames") or ("",)):
            continue
        meta = entry.source.meta
        for found in entry.config["rules"]:
            matches = hash_matches(found.get("matches") or [])
            # In the Gateway API, one of two equal rules wins as a whole.
            if origins.get(matches, meta.kri) != meta.kri and GATEWAY_API_ROUTE not in meta.labels:
                merged.setdefault(matches, []).insert(0, origins[matches])
            origins[matches] = meta.kri
    return {"origins": origins} | ({"merged": merged} if merged else {})


def routes_with(config: Mapping[str, Any], matches: Sequence[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the KRIs of the MeshHTTPRoutes that were merged into one rule of a config, in descending priority."""
    key = hash_matches(matches)
    return (config["origins"].get(key, ""), *config.get("merged", {}).get(key, ()))


def config_of_routes(
    ctx: Context, kind: str, mesh: str, names: Names, routes: Iterable[str], base: str
) -> str:
    """Return `config_of_route` for the first of these routes that a policy targets; "" if there is none."""
    configs = (config_of_route(ctx, kind, mesh, names, route, base) for route in routes if route)
    return next(filter(None, configs), "")


def to_configs(
    ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]], destination: str, section: str
) -> KindConfigs:
    """Return the configs of all kinds for one port of a destination."""
    configs = ((kind, to_config(ctx, kind, mesh, names, destination, section)) for kind, names in matched)
    return tuple((kind, text) for kind, text in configs if text)


def mesh_configs(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]]) -> KindConfigs:
    """Return the configs of all kinds for destinations without their own rule."""
    return to_configs(ctx, mesh, matched, kri("Mesh", "", "", "", mesh), "")


def all_to_configs(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]], kind: str) -> KindConfigs:
    """Return all distinct outbound configs of one policy kind, across all destinations."""
    names = dict(matched).get(kind)
    if not names:
        return ()
    texts = {text_of(config) for rule in to_rules(ctx, kind, mesh, names) for config in rule.configs}
    texts |= {text_of(rule.config) for rule in service_rules(ctx, kind, mesh, names)}
    return tuple((kind, text) for text in sorted(texts))


@derivation
def service_rules(ctx: Context, kind: str, mesh: str, names: Names) -> tuple[SubsetRule, ...]:
    """Return the `to` rules of some policies of one kind for services known by tags: one for each selector."""
    entries = expand_routes(ctx, _items(ctx, kind, mesh, names))
    # Labels select resources only. As tags they would stand for the service "", which is a gateway's listener.
    return tuple(selector_rules(kind, [entry for entry in entries if not entry.target.get("labels")]))


@derivation
def service_subsets(ctx: Context, kind: str, mesh: str, names: Names) -> Mapping[Subset, int]:
    """Return the position of each selector in `service_rules`.

    Like `to_keys`, this keeps a change of one config from propagating.
    """
    rules = service_rules(ctx, kind, mesh, names)
    return {rule.subset: position for position, rule in enumerate(rules) if rule.config_index == 0}


@derivation
def service_text(ctx: Context, kind: str, mesh: str, names: Names, position: int) -> str:
    """Return the config of one of the `service_rules`."""
    rule = service_rules(ctx, kind, mesh, names)[position]
    return _text_of_rule(kind, rule.rule, rule.config_index)


@derivation
def service_config(ctx: Context, kind: str, mesh: str, names: Names, service: str) -> str:
    """Return a policy kind's JSON config for a tag-based service; "" if there is none."""
    positions = service_subsets(ctx, kind, mesh, names)
    position = positions.get((Tag(SERVICE_TAG, service),), positions.get(()))
    return "" if position is None else service_text(ctx, kind, mesh, names, position)


def service_configs(
    ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]], service: str
) -> KindConfigs:
    """Return the configs of all kinds for a service known by tags."""
    configs = ((kind, service_config(ctx, kind, mesh, names, service)) for kind, names in matched)
    return tuple((kind, text) for kind, text in configs if text)


def listener_configs(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]]) -> KindConfigs:
    """Return the configs of all policy kinds for a gateway listener's outgoing traffic.

    Policies that select the listener by more tags take precedence, except for routes.
    """
    selected = tuple(matched)
    of_mesh = dict(mesh_configs(ctx, mesh, selected))
    by_tags = dict(service_configs(ctx, mesh, selected, ""))
    configs = {kind: (of_mesh if kind in ROUTE_KINDS else by_tags).get(kind, "") for kind, _ in selected}
    return tuple((kind, text) for kind, text in configs.items() if text)


# --- inbound and single --------------------------------------------------------------------------


@derivation
def from_rules(ctx: Context, kind: str, mesh: str, names: Names) -> InboundRules:
    """Return the inbound rules of some policies of one kind, all of which select one inbound."""
    return inbound_rules(kind, _items(ctx, kind, mesh, names))


@derivation
def inbound_config(ctx: Context, kind: str, mesh: str, names: Names) -> str:
    """Return the config of a kind for all traffic into one inbound; "" if there is none."""
    rule = from_rules(ctx, kind, mesh, names).catch_all()
    return "" if rule is None else text_of(rule.config)


@derivation
def single_config(ctx: Context, kind: str, mesh: str, names: Names) -> str:
    """Return the config of a kind for a proxy as a whole; "" if there is none."""
    rule = single_rule(kind, _items(ctx, kind, mesh, names))
    return "" if rule is None else text_of(rule.config)


def inbound_configs(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]]) -> KindConfigs:
    """Return the configs of all kinds for all traffic into one inbound."""
    configs = ((kind, inbound_config(ctx, kind, mesh, names)) for kind, names in matched)
    return tuple((kind, text) for kind, text in configs if text)


@derivation
def caller_rules(ctx: Context, kind: str, mesh: str, names: Names) -> str:
    """Return a policy kind's client-specific rules for one inbound as JSON; "" if no rule depends on the client.

    The first matching rule applies. A rule without a match is for all other clients.
    """
    rules = _ordered(from_rules(ctx, kind, mesh, names))
    return text_of({"rules": rules}) if any("match" in rule for rule in rules) else ""


def _ordered(rules: InboundRules, sni: str | None = None) -> list[dict[str, Any]]:
    """Return inbound rules in matching order, with the catch-all rule last.

    Args:
        sni: If set, the rules for other server names are omitted.
    """
    ordered = [
        {"kri": rule.origins[-1].meta.kri, "match": match, "conf": rule.config}
        for match, rule in rules.matched
        if sni is None or (asked := match.get("sni")) is None or asked.get("value") == sni
    ]
    catch_all = rules.catch_all()
    if catch_all is not None:
        ordered.append({"kri": catch_all.origins[-1].meta.kri, "conf": catch_all.config})
    return ordered


def configs_by_caller(ctx: Context, kind: str, mesh: str, names: Names) -> KindConfigs:
    """Return the config of each rule in `caller_rules`, as (kind, JSON) pairs."""
    text = caller_rules(ctx, kind, mesh, names)
    rules = msgspec.json.decode(text)["rules"] if text else ()
    return tuple((kind, text_of(rule["conf"])) for rule in rules)


@derivation
def fault_rules(ctx: Context, mesh: str, names: Names) -> str:
    """Return one inbound's MeshFaultInjection rules as JSON.

    The key "rules" is as in `caller_rules`. Tag-based rules are (subset, faults) pairs: under "disjoint" if a client
    matches at most one, and otherwise under "ordered", where the first match applies.
    """
    document = {"rules": _ordered(from_rules(ctx, "MeshFaultInjection", mesh, names))}
    entries = list(from_entries(_items(ctx, "MeshFaultInjection", mesh, names)))
    selectors = [subset_of(entry.target) for entry in entries]
    faults = {at: entry.config["http"] for at, entry in enumerate(entries) if "http" in entry.config}
    small = small_alternatives(selectors)
    if small is None or not are_disjoint(small):
        last = {selectors[at]: at for at in faults}
        return text_of(
            document | {"ordered": [(selectors[at], faults[at]) for at in sorted(last.values())[::-1]]}
        )
    deciding = ((subset, max(faults.keys() & positions, default=None)) for subset, positions in small)
    return text_of(
        document | {"disjoint": [(subset, faults[at]) for subset, at in deciding if at is not None]}
    )


def inbound_rules_by_client(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]]) -> KindConfigs:
    """The configs that depend on the client, per kind, as JSON; without permissions (identity/permissions.py)."""
    rules: list[tuple[str, str]] = []
    for kind, names in matched:
        if kind == "MeshFaultInjection":
            rules.append((kind, fault_rules(ctx, mesh, names)))
        elif POLICY_KINDS[kind].by_caller and (text := caller_rules(ctx, kind, mesh, names)):
            rules.append((kind, text))
    return tuple(rules)


@derivation
def sni_config(ctx: Context, kind: str, mesh: str, names: Names, sni: str) -> str:
    """Return the config of a kind for traffic into a listener with a certain server name (SNI); "" if there is none."""
    rules = from_rules(ctx, kind, mesh, names)
    for match, rule in rules.matched:
        asked = match.get("sni")
        if asked is not None and asked.get("value") == sni and match.get("spiffeID") is None:
            return text_of(rule.config)
    return inbound_config(ctx, kind, mesh, names)


def sni_configs(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]], sni: str) -> KindConfigs:
    """Return the configs of all kinds for traffic into a listener with a certain server name (SNI)."""
    configs = ((kind, sni_config(ctx, kind, mesh, names, sni)) for kind, names in matched)
    return tuple((kind, text) for kind, text in configs if text)


@derivation
def sni_rules(ctx: Context, kind: str, mesh: str, names: Names, sni: str) -> str:
    """Return a policy kind's inbound rules for one server name (SNI) as JSON; "" if there are none.

    The format is that of `caller_rules`, but rules are returned even if none depends on the client.
    """
    rules = []
    for rule in _ordered(from_rules(ctx, kind, mesh, names), sni):
        match = dict(rule.pop("match", {}))
        match.pop("sni", None)
        rules.append(rule | {"match": match} if match else rule)
        if not match:
            break
    return text_of({"rules": rules}) if rules else ""


def sni_rules_by_client(
    ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]], sni: str
) -> KindConfigs:
    """Return the inbound rules for one server name (SNI), for each policy kind that can depend on the client."""
    rules = (
        (kind, sni_rules(ctx, kind, mesh, names, sni))
        for kind, names in matched
        if POLICY_KINDS[kind].by_caller
    )
    return tuple((kind, text) for kind, text in rules if text)


def single_configs(ctx: Context, mesh: str, matched: Iterable[tuple[str, Names]]) -> KindConfigs:
    """Return the configs of all kinds for a proxy as a whole."""
    configs = ((kind, single_config(ctx, kind, mesh, names)) for kind, names in matched)
    return tuple((kind, text) for kind, text in configs if text)
