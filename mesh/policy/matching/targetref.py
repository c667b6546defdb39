"""Finds the policies of one kind that select a proxy and its endpoints, and explains why the others do not.

The selected policies are in merge order, which is ascending precedence. The result depends on only a few properties of
the proxy (its labels, its tags, and its name if a policy mentions it), so many proxies get the same result.
`MatchedPolicies.key` identifies it, and all proxies with that key share whatever is computed from it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from mesh.policy.binding import BINDABLE_KINDS, Conflict, binding_policies, describe, find_conflict
from mesh.policy.matching.proxy import Endpoint, Proxy, has_tags, item_of, proxy_of, ranked_item, same_zone
from mesh.policy.metadata import Meta, Role, kri
from mesh.policy.precedence import sort_policies
from mesh.policy.values import Item, TargetRef, target_of
from mesh.reader import Reader, indexed
from mesh.registry import POLICY_KINDS
from mesh.resource import SERVICE_TAG, Resource, selectable_labels
from mesh.wording import pairs_of
from mesh.work import spend


class Selection(NamedTuple):
    """The result of matching one policy against one proxy: the selected endpoints, or why it does not apply.

    Most policies do not apply to most proxies, and the reason is rarely needed, so it is only formatted on demand.

    Attributes:
        endpoints: The selected inbounds and listeners. It may be empty even if the policy applies to the proxy.
        template: A format string for the reason why the policy does not apply. It is empty if the policy applies.
        detail: The arguments for `template`.
    """

    endpoints: tuple[Endpoint, ...] = ()
    template: str = ""
    detail: tuple[Any, ...] = ()

    @property
    def selected(self) -> bool:
        return not self.template

    @property
    def reason(self) -> str:
        """The reason why the policy does not apply; empty if it does."""
        shown = [pairs_of(part) if isinstance(part, Mapping) else part for part in self.detail]
        return self.template.format(*shown)


@dataclass(frozen=True)
class MatchedPolicies:
    """The policies of one kind that select one proxy, in ascending precedence.

    Attributes:
        policies: All policies that select the proxy. Their `to` lists and top-level `default`s apply to all of it.
        by_endpoint: The policies that select each inbound or listener. Endpoints without any are omitted.
    """

    kind: str
    policies: tuple[Item, ...] = ()
    by_endpoint: dict[Endpoint, tuple[Item, ...]] = field(default_factory=dict)

    @property
    def key(self) -> tuple[str, ...]:
        """The stored names of the selected policies, as a cache key.

        Proxies of one mesh that have the same key share all merged configs, except those for inbounds.
        """
        return tuple(policy.meta.name for policy in self.policies)

    def by_socket(self) -> dict[tuple[str, int], tuple[Item, ...]]:
        """Return the selected policies for each address and port on which the proxy listens.

        Gateway listeners with different host names may share a port. Their policies are combined.
        """
        sockets: dict[tuple[str, int], set[int]] = {}
        for endpoint, selected in self.by_endpoint.items():
            sockets.setdefault(endpoint.socket, set()).update(id(policy) for policy in selected)
        spend(len(sockets) * len(self.policies) // 4)
        return {
            socket: tuple(policy for policy in self.policies if id(policy) in chosen)
            for socket, chosen in sockets.items()
        }

    def endpoint_key(self, endpoint: Endpoint) -> tuple[str, ...]:
        """Return the stored names of an endpoint's policies. Endpoints with the same key share their inbound rules."""
        return tuple(policy.meta.name for policy in self.by_endpoint.get(endpoint, ()))


class Bindings:
    """Checks policies against the binding policies that select one proxy (mesh/policy/binding.py).

    Args:
        binding: All binding policies of the proxy's mesh, in ascending precedence.
        shadow: Whether shadow policies, which only preview a change, count too.
    """

    def __init__(
        self, reader: Reader, proxy: Proxy, binding: Sequence[Item], *, shadow: bool = False
    ) -> None:
        self._reader = reader
        self._at_gateway = proxy.gateway == "BUILTIN"
        verdicts = ((policy, consider(reader, policy, proxy, shadow=shadow)) for policy in binding)
        self._selecting = [(policy, verdict.endpoints) for policy, verdict in verdicts if verdict.selected]

    def at(self, endpoint: Endpoint | None) -> list[Item]:
        """Return the binding policies that select an endpoint or, given None, any part of the proxy."""
        return [policy for policy, endpoints in self._selecting if endpoint is None or endpoint in endpoints]

    def conflict(self, policy: Item, endpoint: Endpoint | None) -> Conflict | None:
        """Return a policy's first setting that would weaken a binding policy at an endpoint, or None."""
        binding = self.at(None if POLICY_KINDS[policy.meta.kind].single else endpoint)
        return find_conflict(policy, binding, at_gateway=self._at_gateway)

    def restrict(self, policy: Meta, verdict: Selection) -> Selection:
        """Remove from a policy's selection the endpoints at which it would weaken a binding policy.

        If that is the case at all of them, the result says that the policy does not apply to the proxy.
        """
        stored = self._reader.get(*policy.key) if self._selecting and verdict.selected else None
        if stored is None:
            return verdict
        endpoints: Sequence[Endpoint | None] = verdict.endpoints or (None,)
        conflicts = {endpoint: self.conflict(item_of(stored), endpoint) for endpoint in endpoints}
        first = conflicts[endpoints[0]]
        if first is not None and all(conflicts.values()):
            return Selection((), "would weaken {}", (describe(first.binding),))
        return Selection(tuple(endpoint for endpoint in verdict.endpoints if conflicts[endpoint] is None))


def matched(reader: Reader, dataplane: Resource, kind: str, *, shadow: bool = False) -> MatchedPolicies:
    """Return the policies of one kind that select a Dataplane.

    Args:
        shadow: Whether to include shadow policies (`kuma.io/effect: shadow`), which only preview a change.
    """
    proxy = proxy_of(reader, item_of(dataplane))
    return match_proxy(reader, proxy, kind, shadow=shadow)


def match_proxy(reader: Reader, proxy: Proxy, kind: str, *, shadow: bool = False) -> MatchedPolicies:
    """Return the policies of one kind that select a proxy. Unlike `matched`, this takes an extracted `Proxy`."""
    return match_policies(reader, proxy, kind, ordered_policies(reader, kind, proxy.meta.mesh), shadow=shadow)


def ordered_policies(reader: Reader, kind: str, mesh: str) -> tuple[Item, ...]:
    """Return all policies of one kind in a mesh, in ascending precedence. The order is the same for every proxy."""
    return tuple(sort_policies(ranked_item(reader, resource) for resource in reader.list(kind, mesh)))


def match_policies(
    reader: Reader, proxy: Proxy, kind: str, policies: Sequence[Item], *, shadow: bool = False
) -> MatchedPolicies:
    """Return those of the given policies that select a proxy and do not weaken a binding policy.

    Args:
        policies: The candidates, all of one kind and in ascending precedence, as `ordered_policies` returns them.
    """
    chosen: list[Item] = []
    by_endpoint: dict[Endpoint, list[Item]] = {}
    for policy, verdict in selections(reader, proxy, kind, policies, shadow=shadow):
        if not verdict.selected:
            continue
        chosen.append(policy)
        spend(len(verdict.endpoints))
        for endpoint in verdict.endpoints:
            by_endpoint.setdefault(endpoint, []).append(policy)
    per_endpoint = {e: tuple(by_endpoint[e]) for e in proxy.endpoints if e in by_endpoint}
    return MatchedPolicies(kind, tuple(chosen), per_endpoint)


def selections(
    reader: Reader, proxy: Proxy, kind: str, policies: Sequence[Item], *, shadow: bool = False
) -> Iterator[tuple[Item, Selection]]:
    """Yield each of some policies of one kind with the endpoints at which it is in force, or the reason why not."""
    binding = binding_policies(reader, proxy.meta.mesh) if policies and kind in BINDABLE_KINDS else ()
    bindings = Bindings(reader, proxy, binding, shadow=shadow)
    for policy in policies:
        yield policy, bindings.restrict(policy.meta, consider(reader, policy, proxy, shadow=shadow))


def consider(reader: Reader, policy: Item, proxy: Proxy, *, shadow: bool = False) -> Selection:
    """Return the endpoints of a proxy that one policy selects, or the reason why it does not apply.

    This checks the policy's zone, namespace and targetRef, but not its conflicts with binding policies.
    """
    meta = policy.meta
    spend(2 + (0 if target_of(policy)["kind"] == "Mesh" else len(proxy.endpoints)))
    if meta.shadow and not shadow:
        return Selection(template="is a shadow policy")
    if meta.not_confined:
        return Selection((), "was written in zone {!r}: {}", (meta.zone, meta.not_confined))
    if meta.role is not Role.PRODUCER and not same_zone(meta, proxy.meta):
        return Selection((), "belongs to zone {!r}, the proxy is in {!r}", (meta.zone, proxy.meta.zone))
    if meta.role in (Role.CONSUMER, Role.WORKLOAD_OWNER) and meta.namespace != proxy.meta.namespace:
        return Selection((), "applies in its own namespace {!r} only", (meta.namespace,))
    return _select(reader, policy, target_of(policy), proxy)


def selector_key(policy: Item) -> bytes:
    """Return a key that is equal for policies of one authority to which `consider` gives the same endpoints.

    It has all that `consider` reads, except whether the policy is a shadow policy.
    """
    meta = policy.meta
    place = meta.origin, meta.role, meta.zone, meta.namespace, meta.not_confined
    return msgspec.msgpack.encode((target_of(policy), place, meta.authority))


def _select(reader: Reader, policy: Item, ref: TargetRef, proxy: Proxy) -> Selection:
    kind = ref["kind"]
    if kind == "Dataplane":
        return _select_dataplane(policy.meta, ref, proxy)
    types = ref.get("proxyTypes")
    if types and kind in ("Mesh", "MeshSubset") and proxy.proxy_type not in types:
        return Selection((), "is for proxies of type {}", (", ".join(types),))
    if kind == "Mesh":
        return Selection(proxy.endpoints)
    if kind == "MeshGateway":
        return _select_gateway(policy.meta, ref, proxy)
    if kind == "MeshHTTPRoute":
        return _select_by_route(reader, policy, ref, proxy)
    tags = ref.get("tags") or {}
    if kind in ("MeshService", "MeshServiceSubset"):
        tags = {SERVICE_TAG: ref.get("name") or "", **tags}
    return _select_by_tags(tags, proxy)


def _select_dataplane(policy: Meta, ref: TargetRef, proxy: Proxy) -> Selection:
    labels = ref.get("labels") or {}
    have = selectable_labels(proxy.meta.labels, proxy.meta.name)
    for key, value in labels.items():
        if have.get(key) != value:
            return Selection((), "selects proxies with labels {}", (labels,))
    if name := ref.get("name"):
        place = policy.written_in, ref.get("namespace") or policy.namespace
        if (*place, name) != (proxy.meta.written_in, proxy.meta.namespace, proxy.meta.display_name):
            wanted = kri("Dataplane", proxy.meta.mesh, *place, name)
            return Selection((), "selects the proxy {}", (wanted,))
    section = ref.get("sectionName")
    if not section:
        return Selection(proxy.endpoints)
    endpoints = tuple(endpoint for endpoint in proxy.endpoints if endpoint.named(section))
    if endpoints:
        return Selection(endpoints)
    return Selection((), "selects the inbound {!r}, which the proxy lacks", (section,))


def _select_by_tags(tags: Mapping[str, str], proxy: Proxy) -> Selection:
    endpoints = tuple(endpoint for endpoint in proxy.endpoints if has_tags(tags, endpoint.tags))
    if endpoints or (proxy.gateway and has_tags(tags, proxy.gateway_tags)) or not tags:
        return Selection(endpoints)
    return Selection((), "selects proxies with tags {}", (tags,))


def _select_gateway(policy: Meta, ref: TargetRef, proxy: Proxy) -> Selection:
    name = ref.get("name") or ""
    gateway = proxy.gateway_meta
    if gateway is None or not is_referenced(policy, name, gateway):
        return Selection((), "selects the gateway {!r}", (name,))
    tags = ref.get("tags") or {}
    endpoints = tuple(endpoint for endpoint in proxy.endpoints if has_tags(tags, endpoint.tags))
    if endpoints or not tags:
        return Selection(endpoints)
    return Selection((), "selects listeners with tags {}", (tags,))


def _select_by_route(reader: Reader, policy: Item, ref: TargetRef, proxy: Proxy) -> Selection:
    """Match a policy whose top-level targetRef is a MeshHTTPRoute: it selects whatever that route selects."""
    name = ref.get("name") or ""
    route = find_route(reader, policy.meta, name)
    if route is None:
        return Selection((), "selects the MeshHTTPRoute {!r}, which does not exist", (name,))
    if target_of(route)["kind"] == "MeshHTTPRoute":
        return Selection((), "selects the MeshHTTPRoute {!r}, which selects another route", (name,))
    verdict = consider(reader, route, proxy)
    return (
        verdict
        if verdict.selected
        else Selection((), "its MeshHTTPRoute " + verdict.template, verdict.detail)
    )


def find_route(reader: Reader, policy: Meta, name: str) -> Item | None:
    """Return the MeshHTTPRoute that a policy's top-level targetRef names, or None if there is none.

    The name may be a stored name or a display name. A route in the policy's own namespace is preferred.
    """
    stored = reader.get("MeshHTTPRoute", policy.mesh, name)
    candidates = [stored] if stored is not None else []
    candidates += indexed(reader, "by_display_name", "MeshHTTPRoute", policy.mesh, name)
    candidates.sort(key=lambda resource: resource.namespace != policy.namespace)
    routes = (item_of(candidate) for candidate in candidates)
    return next((route for route in routes if is_referenced(policy, name, route.meta)), None)


def is_referenced(by: Meta, name: str, resource: Meta) -> bool:
    """Return whether a name in a policy refers to a resource, by the resource's stored name or display name.

    Args:
        by: The policy that contains the name.
    """
    zones = {zone for zone in (by.written_in, resource.written_in) if zone}
    if resource.is_of_other_zone and not by.written_in:
        # If the display name sufficed, any zone could attract Global's policies by creating a namesake.
        return name == resource.name
    if resource.role is not Role.SYSTEM and resource.namespace != by.namespace and name != resource.name:
        # Likewise, any namespace could attract the policies of other namespaces.
        return False
    return name in (resource.name, resource.display_name) and len(zones) <= 1
