"""Decides which entries of policies apply to some traffic, and which of them overrides which.

Statuses, warnings and explanations all ask these three questions, and only present the answers:

    elements_of     What does a policy consist of? Each `Element` has its settings and its ranks.
    traffic_of      To which traffic does an element apply?
    rivals_for      Which elements cover all of that traffic, and in which order do they win?

An element that covers just a part of the traffic is no rival, so that a setting is never wrongly called overridden.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from operator import attrgetter
from typing import Any, NamedTuple

from mesh.indexes import target_term
from mesh.policy.binding import PERMISSION
from mesh.policy.matching.destination import resolve
from mesh.policy.matching.proxy import ranked_item
from mesh.policy.matching.targetref import selector_key
from mesh.policy.merging.inbound import FROM_AS_RULES, from_entries, inbound_rules, match_rank
from mesh.policy.merging.merge import hash_matches, leaves
from mesh.policy.merging.outbound import outbound_entries
from mesh.policy.merging.subset import subset_of
from mesh.policy.metadata import Origin, Role, with_section
from mesh.policy.precedence import Rank, descending, inbound_key, listed_key, outbound_key
from mesh.policy.values import MESH, Entry, Item, Source, target_of
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource

type Callee = str | tuple[str, str, str]
"""A value of `kuma.io/service`, or the key of a MeshService, MeshExternalService or MeshMultiZoneService."""
type Order = Callable[[Element], tuple[Any, ...]]
"""A sort key. The entry with the greater key takes precedence."""

listed_order: Order = attrgetter("listed_rank")
outbound_order: Order = attrgetter("outbound_rank")
inbound_order: Order = attrgetter("inbound_rank")


class Traffic(NamedTuple):
    """Some traffic of a proxy.

    Attributes:
        field: The part of policies that configures it, as in `Element`; "tag" for calls to a service tag.
        destination: That tag, or the KRI of a service or of its port; "" for any.
        scope: The clients or the route to which it is limited.
    """

    field: str
    destination: str = ""
    scope: tuple[Any, ...] = ()


ANY_CALL = Traffic("to")


class Rivals(NamedTuple):
    """The policy entries for any of some traffic, and the order of their precedence."""

    traffic: tuple[Traffic, ...]
    order: Order


@dataclass(frozen=True, eq=False)
class Element:
    """One entry of a policy's `to`, `from` or `rules` list, or the policy's top-level `default`.

    Attributes:
        term: A label or tag that all proxies selected by the policy have, to rule out others quickly. It is None for a
            mesh-wide policy, and ANY_PROXY if there is no such label or tag.
        selector: Equal for all policies that select the same proxies with the same authority.
        field: "to", "from", "rules" or "default".
        settings: The configured values by dotted path, such as "http.requestTimeout".
        scope: The client tags or the match to which an inbound entry is limited; empty if it has no such limit.
    """

    policy: Item
    term: tuple[str, str] | None
    selector: bytes
    field: str
    entry: Entry
    settings: Mapping[str, Any]
    scope: tuple[Any, ...] = ()

    @property
    def rule(self) -> str:
        """The entry as users write it, such as "to[0]"; "" for a top-level `default`."""
        if self.field == "default":
            return ""
        is_from = self.field == "rules" and not self.policy.spec.get("rules")
        return f"{'from' if is_from else self.field}[{self.entry.source.rule_index}]"

    @cached_property
    def path(self) -> str:
        return f"spec.{self.rule}".rstrip(".")

    @property
    def is_broad(self) -> bool:
        """Whether the entry applies to all outbound or all inbound traffic, and not just to some peers."""
        return self.entry.target["kind"] == "Mesh" if self.field == "to" else not self.scope

    @property
    def proxy_type(self) -> str:
        """The type of the selected proxies: "Gateway" if the policy selects only gateways, otherwise "Sidecar"."""
        top = self.entry.top
        is_gateway = top["kind"] == "MeshGateway" or set(top.get("proxyTypes") or ()) == {"Gateway"}
        return "Gateway" if is_gateway else "Sidecar"

    @cached_property
    def listed_rank(self) -> tuple[Rank, str, int]:
        """The precedence if the target does not count: by its policy, and then by its place there."""
        return listed_key(self.entry), self.policy.meta.name, self.entry.source.rule_index

    @cached_property
    def outbound_rank(self) -> tuple[Any, ...]:
        """The precedence of a `to` entry for a destination that is a resource."""
        return outbound_key(self.entry), self.listed_rank

    @cached_property
    def inbound_rank(self) -> tuple[Any, ...]:
        """The precedence of a `rules` entry."""
        return inbound_key(self.entry), self.listed_rank


def name_order(element: Element) -> tuple[Any, ...]:
    """Return the sort key for entries of which any has the same effect, such as denials. The first by name is shown."""
    return descending(element.policy.meta.name), -element.entry.source.rule_index


def elements_of(reader: Reader, stored: Resource) -> Iterator[Element]:
    """Yield the entries of a policy's `to`, `rules` and `from` lists, or its single top-level `default`."""
    policy = ranked_item(reader, stored)
    kind = stored.kind
    common = policy, target_term(stored), selector_key(policy)
    if POLICY_KINDS[kind].single:
        entry = Entry(Source(policy.meta), target_of(policy), MESH, policy.spec.get("default") or {})
        yield Element(*common, "default", entry, _settings(kind, entry))
        return
    for entry in outbound_entries([policy]):
        yield Element(*common, "to", entry, _settings(kind, entry))
    if not policy.spec.get("rules") and not policy.spec.get("from"):
        return
    for rule in inbound_rules(kind, [policy]).rules:
        settings = {"action": None} if kind == PERMISSION else _settings(kind, rule.entry)
        scope = () if rule.match is None else (match_rank(rule.match),)
        yield Element(*common, "rules", rule.entry, settings, scope)
    for entry in () if kind in FROM_AS_RULES else from_entries([policy]):
        labels = tuple((entry.target.get("labels") or {}).items())
        yield Element(*common, "from", entry, _settings(kind, entry), subset_of(entry.target) + labels)


def _settings(kind: str, entry: Entry) -> dict[str, Any]:
    """Flatten a policy entry's configuration into values by dotted path, such as "http.requestTimeout".

    A list counts as one value. So does an empty object, so that even an empty entry has one setting.
    """
    config = entry.config
    if kind == "MeshHTTPRoute":
        config = {
            f"{hostname} {hash_matches(rule.get('matches') or [])}": rule.get("default") or {}
            for hostname in config.get("hostnames") or ("",)
            for rule in config["rules"]
        }
    return {".".join(path): value for path, value in leaves(config)} or {"": config}


def traffic_of(reader: Reader, element: Element) -> dict[Traffic, Callee | None]:
    """Return the traffic to which a policy entry applies, each with its destination service if it has just one."""
    top, target = element.entry.top, element.entry.target
    if element.field != "to":
        return {Traffic(element.field, scope=element.scope): None}
    if "MeshHTTPRoute" in (top["kind"], target["kind"]):
        return {Traffic("to", scope=(repr(top if target["kind"] == "Mesh" else target),)): None}
    if target["kind"] == "Mesh":
        return {ANY_CALL: None}
    traffic: dict[Traffic, Callee | None] = {}
    if target["kind"] == "MeshService" and not target.get("labels"):
        traffic[Traffic("tag", target.get("name") or "")] = target.get("name")
    for destination in resolve(reader, element.policy.meta, target):
        traffic[Traffic("to", destination.kri)] = destination.meta.key
    return traffic


def rivals_for(traffic: Traffic) -> Rivals:
    """Return the policy entries that compete for all of some traffic.

    If the destination is a resource such as a MeshService, precedence also depends on how specific the entries are.
    If it is a service tag, only the order of the policies and their entries counts.
    """
    if traffic.field == "tag":
        return Rivals((traffic, ANY_CALL), listed_order)
    if traffic.destination:
        all_ports = Traffic("to", with_section(traffic.destination, ""))
        return Rivals((traffic, all_ports, ANY_CALL), outbound_order)
    orders = {"to": outbound_order, "rules": inbound_order}
    return Rivals((traffic,), orders.get(traffic.field, listed_order))


def selects_all(policy: Item, proxy_type: str) -> bool:
    """Return whether a policy's top-level targetRef selects all proxies of a type, "Sidecar" or "Gateway"."""
    ref = target_of(policy)
    if ref["kind"] == "Dataplane":
        return not any(ref.get(field) for field in ("name", "labels", "sectionName"))
    return ref["kind"] == "Mesh" and proxy_type in (ref.get("proxyTypes") or (proxy_type,))


def includes(policy: Item, element: Element) -> bool:
    """Return whether `policy` is certain to select every proxy to which the policy entry `element` can apply."""
    meta = policy.meta
    own = element.policy.meta
    if meta.origin is Origin.ZONE and meta.role is not Role.PRODUCER and meta.zone != own.zone:
        return False
    if meta.role in (Role.CONSUMER, Role.WORKLOAD_OWNER) and meta.namespace != own.namespace:
        return False
    return target_of(policy) == element.entry.top or selects_all(policy, element.proxy_type)
