"""Find the proxies that a policy selects, where its settings take effect, and which policies override them elsewhere.

This applies mesh/policy/elements.py to a whole mesh, without comparing policies in pairs. The winner of each setting is
found once for each place, which stands for all inbounds or proxies that the same policies select. An entry is then
only compared with these winners.
"""

import copy
from collections import defaultdict, deque
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain
from operator import itemgetter
from typing import Any, NamedTuple

from mesh.admission.defaults import is_initial_timeout
from mesh.analysis.analyzers.protocols import of_destination
from mesh.analysis.status.binding import ALLOWING, conflicts_at, covers
from mesh.analysis.status.population import Cohort, Group, Population
from mesh.indexes import target_term
from mesh.kinds.base import required
from mesh.kinds.policy_structs import REQUESTS
from mesh.policy.binding import PERMISSION
from mesh.policy.elements import (
    Callee,
    Element,
    Order,
    Rivals,
    Traffic,
    elements_of,
    includes,
    listed_order,
    name_order,
    rivals_for,
    selects_all,
    traffic_of,
)
from mesh.policy.matching.proxy import Endpoint, item_of
from mesh.policy.matching.targetref import Bindings, selector_key
from mesh.policy.merging.inbound import Match
from mesh.policy.merging.merge import collects
from mesh.policy.metadata import Authority, with_section
from mesh.policy.values import Item
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource
from mesh.work import spend

type _Term = tuple[str, str] | None
type _Tags = tuple[Any, ...]


class _Contest(NamedTuple):
    """A policy entry, together with the entries that can override it.

    Attributes:
        rivals: Those that win if they have a higher precedence.
        callee: The destination service of the traffic, or None if it is not limited to one.
        dominant: Those that win whatever their precedence and settings, such as denials.
    """

    element: Element
    rivals: Rivals
    callee: Callee | None = None
    dominant: Sequence[Rivals] = ()


@dataclass(eq=False)
class _Place:
    """All inbounds, gateway listeners or whole proxies that the same policies select.

    Attributes:
        bound: The binding policies and the endpoint of one of them; None if no binding policy selects them.
        winners: The results of `Rivalry._top`, by its arguments.
    """

    selectors: set[bytes]
    bound: tuple[Bindings, Endpoint | None] | None = None
    winners: dict[Hashable, Element | None] = field(default_factory=dict)


class _Layout(NamedTuple):
    """The properties of a proxy that decide which policies of one kind win there."""

    whole: _Place
    endpoints: tuple[_Place, ...]
    gateway: str
    is_caller: bool
    is_forwarding: bool
    is_transparent: bool


class _Selected(NamedTuple):
    """The proxies of one selector that have been examined so far, and the candidates that have not."""

    cohorts: dict[_Layout, Cohort]
    unexamined: Iterator[Group]


@dataclass
class Effect:
    """The proxies that a policy selects and affects, and the settings that take effect or are overridden there.

    A setting is identified by two paths, such as ("spec.to[0]", "http.requestTimeout").

    Attributes:
        affected: For each cohort, the groups at which some setting is in force; None if these are all of them.
        won: The settings that take effect at one or more proxies.
        lost: For each setting that is overridden at some proxy, its own policy entry and the overriding ones.
    """

    selected: Collection[Cohort] = ()
    affected: dict[Cohort, set[Group] | None] = field(default_factory=dict)
    won: set[tuple[str, str]] = field(default_factory=set)
    lost: dict[tuple[str, str], tuple[Element, set[Element]]] = field(default_factory=dict)

    def has_won(self, element: Element) -> bool:
        """Return whether every setting of a policy entry takes effect at one or more of the proxies examined so far."""
        return all((element.path, setting) in self.won for setting in element.settings)

    def add_affected(self, cohort: Cohort, groups: Sequence[Group]) -> None:
        """Record that some setting is in force at these groups of a cohort."""
        if groups is cohort.groups:
            self.affected[cohort] = None
        elif (some := self.affected.setdefault(cohort, set())) is not None:
            spend(len(groups) // 8)
            some.update(groups)

    def count_proxies(self) -> tuple[int, int]:
        """Return the numbers of selected and of affected proxies. All proxies must have been examined."""
        affected = 0
        for cohort, groups in self.affected.items():
            affected += cohort.size if groups is None else sum(group.size for group in groups)
        return sum(cohort.size for cohort in self.selected), affected


class _Index:
    """The entries of some policies by their traffic and selector.

    Attributes:
        selectors: One policy of each selector, by the term under which proxies find it.
        scopes: The client tags of the `from` entries, by the first of these tags.
        denials: The client matchers of the permissions' `deny` lists, by the length and value of their SPIFFE ID.
    """

    def __init__(self) -> None:
        self.entries: dict[Traffic, dict[bytes, list[Element]]] = defaultdict(dict)
        self.selectors: dict[_Term, dict[bytes, Item]] = defaultdict(dict)
        self.settings: set[str] = set()
        self.scopes: dict[_Tags, set[_Tags]] = defaultdict(set)
        self.denials: dict[int, dict[str, dict[Traffic, Match]]] = defaultdict(dict)

    def add(self, element: Element, keys: Iterable[Traffic]) -> None:
        """Add a policy entry under the keys of its traffic."""
        self.settings.update(element.settings)
        if element.field == "from":
            self.scopes[element.scope[:1]].add(element.scope)
        if element.field == "rules" and element.policy.meta.kind == PERMISSION:
            keys = [*keys, *map(self._add_denial, element.entry.config.get("deny") or ())]
        for key in keys:
            self.entries[key].setdefault(element.selector, []).append(element)

    def including_scopes(self, scope: _Tags) -> tuple[Traffic, ...]:
        """Return the keys of the `from` entries that apply to all clients with these tags."""
        others = [other for first in ((), *zip(scope)) for other in self.scopes.get(first, ())]
        spend(1 + len(others) // 2)
        return tuple(Traffic("from", scope=other) for other in others if set(other) <= set(scope))

    def denying(self, match: Match) -> tuple[Traffic, ...]:
        """Return the keys of the permission rules that deny all clients of a matcher."""
        keys: list[Traffic] = []
        for length, by_id in self.denials.items():
            denials = by_id.get(_spiffe_id(match)[:length], {})
            spend(1 + len(denials))
            keys += [key for key, denial in denials.items() if covers(denial, match)]
        return tuple(keys)

    def _add_denial(self, match: Match) -> Traffic:
        key = Traffic("deny", scope=(repr(match),))
        spiffe_id = _spiffe_id(match)
        self.denials[len(spiffe_id)].setdefault(spiffe_id, {})[key] = match
        return key


class Rivalry:
    """Decides which of a mesh's policies of one kind are in force where. It computes only what it is asked for."""

    def __init__(self, population: Population, kind: str) -> None:
        self._population = population
        self._reader = population.reader
        self._kind = POLICY_KINDS[kind]
        self._elements: dict[tuple[str, str, str], list[Element]] = {}
        self._ranked: dict[tuple[Traffic, bytes, Order], dict[str | None, list[Element]]] = {}
        self._selected: dict[bytes, _Selected] = {}
        self._layouts: dict[Group, _Layout] = {}
        self._places: dict[Hashable, _Place] = {}
        self._merged: dict[tuple[Rivals, bytes], dict[str, Element]] = {}

    def elements(self, policy: Resource) -> list[Element]:
        """Return the entries of a policy."""
        if (elements := self._elements.get(key := policy.key)) is None:
            elements = self._elements[key] = list(elements_of(self._reader, policy))
        return elements

    def effect(self, policy: Resource, *, examines_all: bool) -> Effect:
        """Return where a policy's settings are in force, and which entries override them.

        Args:
            examines_all: Whether to examine all proxies, even if that cannot show any setting to be overridden.
        """
        if (selected := self._selected.get(selector := selector_key(item_of(policy)))) is None:
            selected = self._selected[selector] = _Selected({}, self._population.candidates(policy))
        further = self._examine(policy, selected)
        if examines_all:
            deque(further, maxlen=0)
        elif not selected.cohorts:
            next(further, None)
        effect = Effect(selected.cohorts.values())
        # Competing policies are costly to index, so that waits until a proxy is selected.
        if not selected.cohorts:
            return effect
        contests = [contest for element in self.elements(policy) for contest in self._contests(element)]
        self._add_effect(contests, selected.cohorts.items(), effect)
        if not examines_all:
            contested = [contest.element for contest in contests if self._may_lose(contest)]
            while not (effect.affected and all(map(effect.has_won, contested))):
                if (cohort := next(further, None)) is None:
                    break
                self._add_effect(contests, [cohort], effect)
        if not effect.won and not effect.lost:
            # Nobody calls its destinations yet, so assume that the first selected proxy does.
            layout = next(iter(selected.cohorts))
            for contest in contests:
                if self._population.is_usual(contest.callee):
                    self._settle(contest, layout, effect)
        if effect.lost:
            self._add_egress_effect(policy, effect)
        return effect

    def merged(self, element: Element) -> dict[str, Element]:
        """Merge the policy entries that cover all traffic of `element`, and map each setting to the entry that wins.

        Args:
            element: An entry of `to` or `rules`. It may belong to another policy kind, for example to find the retries
                for the traffic of a MeshTimeout entry.
        """
        traffic = traffic_of(self._reader, element)
        broadest = rivals_for(Traffic(element.field))
        covering = chain(*(rivals_for(part).traffic for part in traffic), broadest.traffic)
        is_by_tag = [part.field for part in traffic] == ["tag"] and self._population.is_usual(
            *traffic.values()
        )
        order = listed_order if is_by_tag else broadest.order
        rivals = Rivals(tuple(covering), order)
        if (winners := self._merged.get((rivals, element.selector))) is None:
            place = self._place_including(element)
            tops = {setting: self._top(rivals, place, setting) for setting in self._index.settings}
            winners = self._merged[rivals, element.selector] = {
                name: top for name, top in tops.items() if top
            }
        if element.policy.meta.kind != self._kind.name:
            return winners
        # The index lacks the entry if its policy is a shadow policy, or if its destination does not exist.
        own = (
            name for name in element.settings if name not in winners or order(winners[name]) <= order(element)
        )
        return winners | dict.fromkeys(own, element)

    # --- the rivals of an entry ---

    @cached_property
    def _index(self) -> _Index:
        index = _Index()
        kinds = ["MeshTCPRoute", "MeshHTTPRoute"] if self._kind.name == "MeshTCPRoute" else [self._kind.name]
        for stored in chain.from_iterable(self._reader.list(kind, self._population.mesh) for kind in kinds):
            for element in self.elements(stored):
                index.selectors[element.term].setdefault(element.selector, element.policy)
                if not element.policy.meta.shadow:
                    traffic = traffic_of(self._reader, element)
                    index.add(element, traffic if stored.kind == self._kind.name else map(_as_http, traffic))
        return index

    def _contests(self, element: Element) -> Iterator[_Contest]:
        """Pair a policy entry with the entries that can override it, once for each destination and port."""
        if element.field == "from":
            rivals = Rivals(self._index.including_scopes(element.scope), listed_order)
            # If any permission has `rules`, `from` entries can only deny.
            is_allowing = self._kind.name == PERMISSION and element.settings.get("action") != "Deny"
            yield _Contest(
                element, rivals, dominant=[Rivals((Traffic("rules"),), name_order)] if is_allowing else ()
            )
        elif self._kind.name == PERMISSION:
            yield from self._of_permission(element)
        else:
            for traffic, callee in traffic_of(self._reader, element).items():
                for rivals in map(rivals_for, self._by_port(traffic, callee)):
                    yield _Contest(element, rivals, callee, self._http_routes(element, rivals))

    def _by_port(self, traffic: Traffic, callee: Callee | None) -> list[Traffic]:
        """Divide the calls to all ports of a service, because a rival may be for just one of them."""
        kri = traffic.destination
        if not isinstance(callee, tuple) or kri != with_section(kri, ""):
            return [traffic]
        ports = getattr(required(self._reader.get(*callee)).spec, "ports", ())
        return [Traffic("to", with_section(kri, port.section)) for port in ports] or [traffic]

    def _http_routes(self, element: Element, rivals: Rivals) -> list[Rivals]:
        """Return the MeshHTTPRoute entries that replace a MeshTCPRoute entry because its destination speaks HTTP."""
        if self._kind.name != "MeshTCPRoute":
            return []
        keys = (_as_http(traffic) for traffic in rivals.traffic if traffic.destination)
        routes = [Rivals((key,), name_order) for key in keys if key in self._index.entries]
        protocols = of_destination(self._reader, element.policy, element.entry.target) if routes else None
        return routes if protocols and protocols <= REQUESTS else []

    def _of_permission(self, element: Element) -> Iterator[_Contest]:
        """For each client matcher that a MeshTrafficPermission rule allows, yield the rules that deny all its clients.

        A denial wins whatever the order of the policies, so a rule with a `deny` list is never overridden.
        """
        config = element.entry.config
        nobody = Rivals((), name_order)
        if config.get("deny"):
            yield _Contest(element, nobody)
            return
        allowing = replace(element, settings={"action": "Allow"}, scope=())
        for match in chain.from_iterable(config.get(name) or () for name in ALLOWING):
            yield _Contest(allowing, nobody, dominant=[Rivals(self._index.denying(match), name_order)])

    # --- the winner at a place ---

    def _winner(self, contest: _Contest, place: _Place, setting: str) -> Element | None:
        """Return the entry that overrides a setting at a place, or None if it stays in force."""
        element = contest.element
        # A binding policy stays in effect as the limit of those that are stricter.
        authority = element.policy.meta.authority
        for rivals in contest.dominant:
            if top := self._top(rivals, place, None, authority):
                return top
        top = self._top(contest.rivals, place, setting, authority)
        order = contest.rivals.order
        return top if top is not None and order(top) > order(element) else None

    def _top(
        self, rivals: Rivals, place: _Place, setting: str | None, authority: Authority = Authority.NONE
    ) -> Element | None:
        """Return the entry of the highest precedence that applies at a place.

        Args:
            setting: The setting that it must make, or None for any.
            authority: The least authority that it must have.
        """
        question = rivals, setting, authority
        if question in place.winners:
            return place.winners[question]
        tops = []
        for key in rivals.traffic:
            selectors = self._index.entries.get(key, {}).keys() & place.selectors
            spend(1 + 2 * len(selectors))
            for selector in selectors:
                ranked = self._by_setting(key, selector, rivals.order).get(setting, ())
                top = next((rival for rival in ranked if not _is_overruled(rival, place)), None)
                if top is not None and top.policy.meta.authority >= authority:
                    tops.append(top)
        place.winners[question] = max(tops, key=rivals.order, default=None)
        return place.winners[question]

    def _by_setting(self, key: Traffic, selector: bytes, order: Order) -> dict[str | None, list[Element]]:
        """Return the entries of one key and selector that make each setting, the highest first. None has them all."""
        if (ranked := self._ranked.get((key, selector, order))) is None:
            ranked = self._ranked[key, selector, order] = defaultdict(list)
            for element in sorted(self._index.entries[key][selector], key=order, reverse=True):
                for setting in (None, *element.settings):
                    ranked[setting].append(element)
        return ranked

    def _may_lose(self, contest: _Contest) -> bool:
        """Return whether some entry would override a setting, if both applied to the same proxy."""
        return any(self._winner(contest, self._anywhere, setting) for setting in contest.element.settings)

    @cached_property
    def _anywhere(self) -> _Place:
        return _Place(set().union(*self._index.selectors.values()))

    def _place_including(self, element: Element) -> _Place:
        """Return the place of the policies that are certain to select every proxy to which an entry can apply."""
        candidates = self._index.selectors.get(None, {}) | self._index.selectors.get(element.term, {})
        spend(len(candidates))
        return self._place({selector for selector, policy in candidates.items() if includes(policy, element)})

    def _place(self, selectors: set[bytes], group: Group | None = None, at: Endpoint | None = None) -> _Place:
        """Return the one place for some selectors and for the binding policies of a group's endpoint or whole proxy."""
        binding = tuple(group.bindings.at(at)) if group else ()
        if group is None or not binding:
            return self._places.setdefault(frozenset(selectors), _Place(selectors))
        key = frozenset(selectors), tuple(policy.meta.key for policy in binding), group.proxy.gateway
        return self._places.setdefault(key, _Place(selectors, (group.bindings, at)))

    # --- the proxies of a policy ---

    def _examine(self, policy: Resource, selected: _Selected) -> Iterator[tuple[_Layout, Cohort]]:
        """Add each further group that a policy selects to its cohort, and yield the group as a cohort of its own."""
        for group in copy.copy(selected.unexamined):
            is_selected = group.selection(item_of(policy)).selected
            layout = self._layout(group, target_term(policy)) if is_selected else None
            # Only now, so that the next policy continues with this group if the budget has run out.
            next(selected.unexamined)
            if layout is not None:
                selected.cohorts.setdefault(layout, Cohort(self._population, [])).groups.append(group)
                yield layout, Cohort(self._population, [group])

    def _layout(self, group: Group, own_term: _Term) -> _Layout:
        if group in self._layouts:
            return self._layouts[group]
        whole = set()
        by_endpoint: dict[Endpoint, set[bytes]] = {endpoint: set() for endpoint in group.proxy.endpoints}
        for term in group.terms | {own_term}:
            for selector, policy in self._index.selectors.get(term, {}).items():
                if (selection := group.selection(policy)).selected:
                    whole.add(selector)
                    for endpoint in selection.endpoints:
                        by_endpoint[endpoint].add(selector)
        spend(len(by_endpoint) * (2 + len(whole) // 4))
        endpoints = (self._place(selectors, group, endpoint) for endpoint, selectors in by_endpoint.items())
        layout = self._layouts[group] = _Layout(
            whole=self._place(whole, group),
            endpoints=tuple(dict.fromkeys(endpoints)),
            gateway=group.proxy.gateway,
            is_caller=group.is_caller,
            is_forwarding=group.is_forwarding,
            is_transparent=group.is_transparent,
        )
        return layout

    def _add_effect(
        self, contests: Sequence[_Contest], cohorts: Iterable[tuple[_Layout, Cohort]], effect: Effect
    ) -> None:
        """Record which settings of a policy are in force at the proxies of some cohorts."""
        visits = []
        for layout, cohort in cohorts:
            spend(len(contests))
            for contest in contests:
                groups = cohort.callers(contest.callee) if contest.element.field == "to" else cohort.groups
                if groups:
                    visits.append((groups[0].position, contest, layout, cohort, groups))
        # In the order of the proxies, so that the order of findings does not depend on which policy was examined first.
        for _, contest, layout, cohort, groups in sorted(visits, key=itemgetter(0)):
            if self._settle(contest, layout, effect):
                effect.add_affected(cohort, groups)

    def _settle(self, contest: _Contest, layout: _Layout, effect: Effect) -> bool:
        """Record which settings of a policy entry are overridden at a proxy, and return whether any stays in force."""
        element = contest.element
        is_gateway = layout.gateway == "BUILTIN"
        if is_gateway and self._kind.name == PERMISSION:
            return False  # a gateway's listeners check no permissions
        if element.field == "to" and not self._kind.has_to_for(layout.gateway):
            return False
        is_for_whole = element.field == "default" or (element.field == "to" and not is_gateway)
        remains = False
        for place in (layout.whole,) if is_for_whole else layout.endpoints:
            spend(1 + 2 * len(element.settings))
            if element.selector not in place.selectors or _is_overruled(element, place):
                continue
            for setting in element.settings:
                winner = self._winner(contest, place, setting)
                if winner is None or collects(setting.rpartition(".")[2]):
                    effect.won.add((element.path, setting))
                    remains = True
                else:
                    effect.lost.setdefault((element.path, setting), (element, set()))[1].add(winner)
        return remains

    def _add_egress_effect(self, policy: Resource, effect: Effect) -> None:
        """Record in `effect` the circuit breaker settings for external services that are in force at a ZoneEgress.

        A ZoneEgress is not a Dataplane, so `_add_effect` never sees it.
        """
        if policy.kind != "MeshCircuitBreaker" or not self._reader.list("ZoneEgress", ""):
            return
        for element in self.elements(policy):
            is_external = element.field == "to" and element.entry.target["kind"] == "MeshExternalService"
            if is_external and selects_all(element.policy, "Sidecar"):
                merged = self.merged(element)
                effect.won.update(
                    (element.path, name) for name in element.settings if merged[name] is element
                )


def differs(own: Element, winner: Element, setting: str) -> bool:
    """Return whether a setting of the overridden policy entry `own` would behave differently from that of `winner`."""
    # A route of another kind wins without having the setting.
    value = winner.settings.get(setting)
    if own.settings[setting] != value:
        return True
    # Unlike the default policy's 0s, a user's 0s also lifts the per-try timeout of a default MeshRetry.
    meta = winner.policy.meta
    is_request_timeout = own.field == "to" and setting == "http.requestTimeout"
    return is_request_timeout and is_initial_timeout(meta.kind, meta.mesh, meta.display_name, value)


def _as_http(traffic: Traffic) -> Traffic:
    """Return the key under which the index of MeshTCPRoutes has the MeshHTTPRoutes for some traffic."""
    return traffic._replace(scope=("http",))


def _spiffe_id(match: Match) -> str:
    """Return the SPIFFE ID or prefix of a client matcher; "" if it has none."""
    return str((match.get("spiffeID") or {}).get("value", ""))


def _is_overruled(element: Element, place: _Place) -> bool:
    """Return whether a binding (mandatory) policy cancels a whole policy entry at a place."""
    if place.bound is None:
        return False
    spend(2)
    conflicts = conflicts_at(element.policy, *place.bound)
    if not conflicts or element.policy.meta.kind != PERMISSION:
        return bool(conflicts)
    # A permission is cancelled client by client. A `from` entry has exactly one client.
    clients = sum(map(len, element.entry.config.values())) if element.field == "rules" else 1
    return sum(conflict.field.startswith(element.path) for conflict in conflicts) == clients
