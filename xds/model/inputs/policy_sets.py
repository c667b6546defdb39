"""Policy sets: the policies that select a proxy, described so that the description rarely changes.

A *general* policy selects proxies by their zone, namespace and type at most; a *targeted* one by labels, tags or
names. A set names only the targeted policies, and stands for all general ones of its scope. So a new general policy
changes no proxy's sets, only what is derived from them, once for all proxies. A proxy finds targeted policies in an
index under its own labels and tags, so a new one is compared only with the proxies that it may select.

These changes still cost in proportion to the mesh:

- A new general policy with `to` is looked up once for each destination in use.
- A policy that selects only by `sectionName`, wildcard tags, a MeshGateway or a route is compared with all proxies.
  Builtin gateways and zone proxies compare themselves with each new policy.
- An outbound log with the client's address, as in the default format, or with a TCP backend gives each proxy its own
  listeners.
- The first MeshFaultInjection that may select a server changes all HTTP outbounds, because clients then send
  `x-kuma-tags`.
- Instances share their inbound listeners, except with a MeshProxyPatch, a MeshGlobalRateLimit, a log through the
  runner, or a TCP port with mTLS, whose statistics are named after the address.
"""

from collections.abc import Iterable
from typing import Literal, NamedTuple

import msgspec

from mesh.indexes import ANY_PROXY, target_term
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.policy.binding import BINDABLE_KINDS, PERMISSION, TLS, in_force, requiring_mtls
from mesh.policy.matching.proxy import Proxy, proxy_in
from mesh.policy.matching.targetref import consider
from mesh.policy.metadata import Meta, Role
from mesh.policy.precedence import sort_policies
from mesh.policy.values import elements, target_of
from mesh.registry import POLICY_KINDS
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, ZONE, Resource
from mesh.work import spend
from xds.engine import Context, derivation
from xds.model.inputs import policy_config
from xds.model.inputs.other_zones import other_zones
from xds.model.inputs.policy_config import KindConfigs, Names, Selector

type Direction = Literal["outbound", "inbound", "proxy"]
"""What a policy configures: with `to`, with `from` or `rules`, or with a single `default`."""

type ByKind = tuple[tuple[str, Names], ...]
"""(kind, names of policies with the lowest priority first), in the order in which kinds are applied."""


class Scope(NamedTuple):
    """The properties by which general policies select a proxy.

    Attributes:
        shadow: Whether shadow policies apply.
    """

    direction: Direction
    zone: str
    namespace: str
    gateway: str
    shadow: bool


class PolicySet(msgspec.Struct, frozen=True, cache_hash=True):
    """A set of policies: all general ones of a scope, plus some that are listed by name.

    Attributes:
        scope: None if no general policies are implied.
        named: The (kind, name) of each listed policy.
    """

    mesh: str
    scope: Scope | None
    named: tuple[tuple[str, str], ...] = ()


class ProxySets(NamedTuple):
    """The policy sets that select one proxy.

    Attributes:
        endpoints: One set for each inbound, in the Dataplane's order, and then one for each listener.
    """

    outbound: PolicySet
    proxy: PolicySet
    endpoints: tuple[PolicySet, ...]


def exactly(mesh: str, policies: ByKind) -> PolicySet:
    """Return the set of these policies and no others."""
    return PolicySet(mesh, None, tuple((kind, name) for kind, names in policies for name in names))


@derivation
def proxy_sets(ctx: Context, mesh: str, name: str, shadow: bool) -> ProxySets | None:
    """Return the policies that select a Dataplane; None if it does not exist."""
    resource = DATAPLANE.get(ctx, mesh, name)
    if resource is None:
        return None
    proxy = proxy_in(ctx, resource)
    keys = {key for term in _terms(proxy) for key in ctx.lookup("policy_by_target", mesh, *term)}
    candidates = filter(None, (selector_of(ctx, *key) for key in sorted(keys)))
    verdicts = [(policy, consider(ctx, policy, proxy, shadow=shadow)) for policy in candidates]

    sockets = [{endpoint.socket for endpoint in verdict.endpoints} for _, verdict in verdicts]

    def set_of(direction: Direction, socket: tuple[str, int] | None = None) -> PolicySet:
        spend(len(verdicts))
        named = tuple(
            (policy.meta.kind, policy.meta.name)
            for (policy, verdict), selected in zip(verdicts, sockets, strict=True)
            if verdict.selected and policy.spec[direction]
            if socket is None or socket in selected
        )
        return PolicySet(
            mesh, Scope(direction, proxy.meta.zone, proxy.meta.namespace, proxy.gateway, shadow), named
        )

    endpoints = tuple(set_of("inbound", endpoint.socket) for endpoint in proxy.endpoints)
    return ProxySets(set_of("outbound"), set_of("proxy"), endpoints)


def _terms(proxy: Proxy) -> Iterable[tuple[str, str]]:
    """The terms under which the index lists the targeted policies that may select a proxy."""
    yield ANY_PROXY
    yield DISPLAY_NAME, proxy.meta.display_name
    for tags in (proxy.meta.labels, proxy.gateway_tags, *(endpoint.tags for endpoint in proxy.endpoints)):
        yield from tags.items()


@derivation
def selector_of(ctx: Context, kind: str, mesh: str, name: str) -> Selector | None:
    """Return a policy's targetRef and the directions that it configures; None if it does not exist."""
    policy = policy_config.policy_of(ctx, kind, mesh, name)
    if policy is None:
        return None
    single, outbound = POLICY_KINDS[kind].single, bool(elements(policy, "to"))
    inbound = bool(elements(policy, "from") or elements(policy, "rules")) or not (single or outbound)
    # Every binding policy concerns the proxy as a whole, because it keeps patches away from it.
    proxy = single or bool(policy.meta.authority)
    spec = {"targetRef": target_of(policy), "outbound": outbound, "inbound": inbound, "proxy": proxy}
    return Selector(policy.meta, spec)


@derivation
def general_policies(ctx: Context, mesh: str, scope: Scope) -> tuple[Selector, ...]:
    """Return the general policies that select the proxies of a scope."""
    proxy = Proxy(
        Meta("Dataplane", mesh, "", {ZONE: scope.zone, K8S_NAMESPACE: scope.namespace}), (), scope.gateway
    )
    selectors = filter(None, (selector_of(ctx, *key) for key in ctx.lookup("general_policy", mesh)))
    return tuple(
        policy
        for policy in selectors
        if policy.spec[scope.direction] and consider(ctx, policy, proxy, shadow=scope.shadow).selected
    )


@derivation
def members(ctx: Context, policies: PolicySet) -> ByKind:
    """Return the policies of a set."""
    general = () if policies.scope is None else general_policies(ctx, policies.mesh, policies.scope)
    named = filter(None, (selector_of(ctx, kind, policies.mesh, name) for kind, name in policies.named))
    names: dict[str, list[str]] = {}
    selectors = sort_policies(sorted((*general, *named), key=lambda selector: selector.meta.name))
    selected = [selector.meta for selector in selectors]
    if policies.scope is not None and any(meta.authority for meta in selected):
        selected = _in_force(ctx, selected, policies.scope.direction)
    for meta in selected:
        names.setdefault(meta.kind, []).append(meta.name)
    return tuple((kind, tuple(names[kind])) for kind in POLICY_KINDS if kind in names)


def _in_force(ctx: Context, selected: list[Meta], direction: Direction) -> list[Meta]:
    """Return the selected policies, except those that would weaken a binding (mandatory) policy.

    For the direction "proxy", kinds without proxy-wide settings are dropped too. Their binding policies were selected
    only to block MeshProxyPatches.
    """
    bindable = (policy_config.policy_of(ctx, *meta.key) for meta in selected if meta.kind in BINDABLE_KINDS)
    remaining = in_force(list(filter(None, bindable)), at_gateway=direction == "outbound")
    kept = {policy.meta.key for policy in remaining}
    return [
        meta
        for meta in selected
        if meta.key in kept or meta.kind not in BINDABLE_KINDS
        if direction != "proxy" or POLICY_KINDS[meta.kind].single
    ]


def requires_mtls(ctx: Context, policies: PolicySet) -> bool:
    """Return whether a binding policy of an inbound's set forbids plain text."""
    binding = {key.name for key in ctx.lookup("binding_policy", policies.mesh)}
    if not binding:
        return False
    selecting = (
        policy_config.policy_of(ctx, kind, policies.mesh, name)
        for kind in (PERMISSION, TLS)
        for name in members_of_kind(ctx, policies, kind)
        if name in binding
    )
    return requiring_mtls(list(filter(None, selecting))) is not None


@derivation
def members_of_kind(ctx: Context, policies: PolicySet, kind: str) -> Names:
    """Return the policies of one kind in a set. A derivation of its own, so that other kinds do not propagate."""
    return dict(members(ctx, policies)).get(kind, ())


@derivation
def destination_configs(ctx: Context, policies: PolicySet, destination: str, section: str) -> KindConfigs:
    """Return the configs of all kinds for one port of a destination (its KRI)."""
    return policy_config.to_configs(ctx, policies.mesh, members(ctx, policies), destination, section)


@derivation
def service_configs(ctx: Context, policies: PolicySet, service: str) -> KindConfigs:
    """Return the configs of all kinds for a service known by tags."""
    return policy_config.service_configs(ctx, policies.mesh, members(ctx, policies), service)


@derivation
def faults_exist(ctx: Context, mesh: str, zone: str) -> bool:
    """Return whether a MeshFaultInjection may select a server of any namespace, so that all calls carry tags.

    Shadow policies count, too.
    """
    terms = [
        target_term(policy) for policy in ctx.list("MeshFaultInjection", mesh) if not _is_of_namespace(policy)
    ]
    if not terms:
        return False
    return any(term is None or _may_exist(ctx, mesh, *term) for term in terms) or bool(other_zones(ctx, zone))


@derivation
def fault_namespaces(ctx: Context, mesh: str) -> frozenset[str]:
    """Return the namespaces whose own MeshFaultInjections may choose callers by tags."""
    policies = ctx.list("MeshFaultInjection", mesh)
    return frozenset(
        policy.namespace for policy in policies if _is_of_namespace(policy) and policy.spec.from_
    )


def _is_of_namespace(policy: Resource) -> bool:
    """Return whether a policy selects only proxies of its own namespace."""
    role = Meta(*policy.key, policy.labels).role
    return bool(policy.namespace) and role in (Role.CONSUMER, Role.WORKLOAD_OWNER)


def _may_exist(ctx: Context, mesh: str, key: str, value: str) -> bool:
    """Return whether any proxy may have a label or tag.

    A MeshService named like the value counts, too. It outlasts the restart of its only proxy, which would otherwise
    change all outbounds in the mesh twice.
    """
    return (key, value) == ANY_PROXY or bool(
        ctx.lookup("by_display_name", "MeshService", mesh, value)
        or ctx.lookup("dataplane_by_tag", mesh, key, value)
        or ctx.lookup("by_label", "Dataplane", mesh, key, value)
    )
