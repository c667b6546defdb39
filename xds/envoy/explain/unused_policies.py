"""Find the policies that have no effect on a proxy or on one of its configuration values, and give the reasons.

Each has the first reason that applies: another mesh, zone or namespace, the effect `shadow`, a targetRef for other
proxies; then, for a resource, the other traffic direction, another inbound, another destination; then a more
specific policy with another value; and otherwise, that the policy does not set this value.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from mesh.kinds.base import required
from mesh.policy.elements import Element, Traffic, elements_of, rivals_for, traffic_of
from mesh.policy.matching.destination import REAL_KINDS, describe_ref, resolve
from mesh.policy.matching.proxy import Proxy, item_of
from mesh.policy.matching.targetref import Selection, consider, ordered_policies, selections
from mesh.policy.metadata import with_section
from mesh.policy.values import target_of
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from xds.envoy.explain.causes import Part, Probe, ordered_parts, parts_of
from xds.envoy.explain.dependencies import path_to, reads_below
from xds.envoy.limits import OVERRIDES_CHECKED_MAX, PASSED_OVER_MAX
from xds.model.inbound import Inbound
from xds.model.inputs import policy_sets

NOT_SET = "applies, but does not set this value"
_UNCHECKED = "was not examined: too many policy entries of its kind apply to this traffic"
_SAME = "sets the value that is already the default"


class PassedOver(NamedTuple):
    """A policy or policy entry that has no effect, with the reason.

    Attributes:
        rule: The entry, such as "to[1]"; "" for the whole policy.
    """

    policy: Resource
    rule: str
    reason: str


class _Served(NamedTuple):
    """The traffic that an Envoy resource carries. Both parts are empty for a proxy-wide one.

    Attributes:
        inbound: The inbound's address and port.
        outbound: The traffic of all policy entries that cover one of its destinations.
    """

    inbound: tuple[str, int] | None = None
    outbound: frozenset[Traffic] = frozenset()


def _served_by(probe: Probe) -> _Served:
    """Return the inbound or destinations that the probed Envoy resource serves, as inferred from its derivations."""
    probe.restore()
    path = path_to(probe.engine, probe.plan, probe.type_url, probe.name)
    if path is None:
        return _Served()
    for argument in path[-1].args:
        if isinstance(argument, Inbound):
            return _Served(inbound=(argument.facts.address, argument.facts.port))
    calls = []
    for query in reads_below(probe.engine, path[-2:]) if path[-2] != probe.plan else ():
        if query.derivation is policy_sets.destination_configs:
            calls.append(Traffic("to", with_section(str(query.args[1]), str(query.args[2]))))
        elif query.derivation is policy_sets.service_configs:
            calls.append(Traffic("tag", str(query.args[1])))
    return _Served(outbound=frozenset(wider for call in calls for wider in rivals_for(call).traffic))


class Verdicts(NamedTuple):
    """The policies that select a proxy and those that do not, lowest priority first.

    Attributes:
        chosen: The selecting policies, each with the inbounds that it selects.
        passed: The others, each with the reason.
    """

    chosen: tuple[tuple[Resource, Selection], ...]
    passed: tuple[PassedOver, ...]


def verdicts(view: View, proxy: Proxy, *, shadow: bool = False) -> Verdicts:
    """Return the policies that select a proxy, and the reasons why the others do not."""
    chosen: list[tuple[Resource, Selection]] = []
    passed: list[PassedOver] = []
    for kind in POLICY_KINDS:
        policies = ordered_policies(view, kind, proxy.meta.mesh)
        for policy, verdict in selections(view, proxy, kind, policies, shadow=shadow):
            stored = required(view.get(*policy.meta.key))
            if verdict.selected:
                chosen.append((stored, verdict))
            else:
                passed.append(PassedOver(stored, "", verdict.reason))
    passed += _policies_in_other_meshes(view, proxy)
    return Verdicts(tuple(chosen), tuple(passed[:PASSED_OVER_MAX]))


def _policies_in_other_meshes(view: View, proxy: Proxy) -> Iterator[PassedOver]:
    """Yield the policies that would select this proxy by name, labels or tags, but are in another mesh."""
    for kind in POLICY_KINDS.values():
        for stored in view.list(kind.name):
            if stored.mesh == proxy.meta.mesh:
                continue
            policy = item_of(stored)
            ref = target_of(policy)
            is_specific = ref["kind"] != "Mesh" and (ref.get("labels") or ref.get("tags") or ref.get("name"))
            if is_specific and consider(view, policy, proxy, shadow=True).selected:
                reason = f"is in mesh {stored.mesh!r}, the proxy is in {proxy.meta.mesh!r}"
                yield PassedOver(stored, "", reason)


def find_unused(
    view: View,
    probe: Probe,
    proxy: Proxy,
    chosen: Sequence[tuple[Resource, Selection]],
    causes: Iterable[Part],
) -> list[PassedOver]:
    """Return the policies that select the proxy but have no effect on the value of the probe, with the reasons."""
    served = _served_by(probe)
    used = set(causes)
    unused: list[PassedOver] = []
    candidates: dict[Part, Resource] = {}
    for policy, verdict in chosen:
        elements = {element.rule: element for element in elements_of(view, policy)}
        parts = parts_of(policy)
        if used.isdisjoint(parts) and (reason := _policy_mismatch(elements.values(), verdict, served)):
            unused.append(PassedOver(policy, "", reason))
            continue
        for part in (part for part in parts if part not in used):
            if part.field and (reason := _entry_mismatch(view, elements.get(part.rule), proxy, served)):
                unused.append(PassedOver(policy, part.rule, reason))
            else:
                candidates[part] = policy
    ordered = ordered_parts(view, [policy for policy, _ in chosen])
    return [
        *unused,
        *_overridden(probe, [(candidates[part], part) for part in ordered if part in candidates], used),
    ]


def _policy_mismatch(elements: Iterable[Element], verdict: Selection, served: _Served) -> str:
    """The reason why a whole policy does not apply to the traffic; "" if it does."""
    fields = {element.field for element in elements}
    if fields == {"default"}:
        return ""
    if served.inbound and fields == {"to"}:
        return "only has `to`, which applies to outgoing traffic"
    if served.inbound and served.inbound not in {endpoint.socket for endpoint in verdict.endpoints}:
        names = ", ".join(endpoint.section for endpoint in verdict.endpoints)
        return f"selects {f'the inbounds {names}' if names else 'no inbound'}, not this one"
    return "only applies to incoming traffic" if served.outbound and fields and "to" not in fields else ""


def _entry_mismatch(view: View, element: Element | None, proxy: Proxy, served: _Served) -> str:
    """The reason why an entry does not apply to the traffic; "" if it does. An ignored one has no element."""
    if element is None or element.field != "to":
        if served.outbound:
            return "applies to incoming traffic"
        return "" if element else "`from` is ignored because the policy has `rules`"
    meta, target = element.policy.meta, element.entry.target
    if not POLICY_KINDS[meta.kind].has_to_for(proxy.gateway):
        return "only applies to builtin gateways"
    if served.inbound:
        return "applies to outgoing traffic"
    if target["kind"] not in REAL_KINDS or not served.outbound.isdisjoint(traffic_of(view, element)):
        return ""
    shown = describe_ref(target) + (
        f" section {target['sectionName']!r}" if target.get("sectionName") else ""
    )
    if not resolve(view, meta, target):
        return f"targets {shown}, which does not exist"
    is_other = served.outbound and target["kind"] != "MeshHTTPRoute"
    return f"targets {shown}, another destination" if is_other else ""


def _overridden(
    probe: Probe, candidates: Sequence[tuple[Resource, Part]], used: set[Part]
) -> Iterator[PassedOver]:
    """Yield the reason why each applicable policy entry has no effect, usually that it is overridden or sets nothing.

    An entry is overridden if it takes effect once the entries with precedence are removed. Entries are checked by
    descending priority, because an overridden one may in turn override later ones. An entry that sets the default value
    is not a cause of the value, but may override others.
    """
    for kind in dict.fromkeys(stored.kind for stored, _ in candidates):
        hidden = [part for part in used if part.key.kind == kind]
        asked = [candidate for candidate in candidates if candidate[0].kind == kind]
        limit = min(OVERRIDES_CHECKED_MAX, probe.causes_max)
        asked, unchecked = asked[-limit:], asked[:-limit]
        if not hidden:
            same = [candidate for candidate in asked if probe.without([candidate[1]]) != probe.value]
            yield from (PassedOver(stored, part.rule, _SAME) for stored, part in same)
            hidden = [part for _, part in same]
        over = list(dict.fromkeys(part.key for part in hidden))
        silent = [candidate for candidate in reversed(asked) if candidate[1] not in hidden]
        shown = bool(over)
        while shown:  # repeat: an element found now may override one that was checked before
            shown, left = False, silent
            silent = []
            for stored, part in left:
                if probe.without(hidden) == probe.without([*hidden, part]):
                    silent.append((stored, part))
                    continue
                yield PassedOver(stored, part.rule, f"is overridden by {_names(over)}")
                shown = True
                hidden.append(part)
                over = over if part.key in over else [*over, part.key]
        yield from (PassedOver(stored, part.rule, NOT_SET) for stored, part in silent)
        yield from (PassedOver(stored, part.rule, _UNCHECKED) for stored, part in reversed(unchecked))


def _names(keys: Iterable[ResourceKey]) -> str:
    return ", ".join(f"{key.kind} {key.name!r}" for key in keys)
