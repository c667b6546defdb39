"""The status of each policy, route and gateway, as a function of a view.

A finding is a warning only if it is probably a mistake. It is information if it is expected: for default policies, in a
mesh without proxies, and in a zone for what comes from Global, which may be meant for other zones. A hazard that a
user has chosen is information, too, and only the write that introduces it gets a warning.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, lru_cache, partial
from itertools import islice
from typing import Any, Literal

from msgspec import Struct

from mesh.admission.defaults import is_default_policy, is_initial_timeout
from mesh.analysis.analyzers import permissions, protocols, proxyless, service_modes
from mesh.analysis.diagnostic import CODES, Diagnostic
from mesh.analysis.status.binding import compare
from mesh.analysis.status.hazards import HAZARD_CODES, Hazards
from mesh.analysis.status.overrides import Effect, Element, Rivalry
from mesh.analysis.status.population import Group, Population, shape_of
from mesh.analysis.status.references import Missing, References
from mesh.limits import STATUS_FINDINGS_MAX, STATUS_WORK_MAX, STATUSES_WORK_MAX
from mesh.policy.binding import binding_policies, describe
from mesh.policy.matching.proxy import has_tags, item_of, proxy_in
from mesh.policy.precedence import policy_key, selection_rank
from mesh.proxies.selection import builtin_gateways
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS, ROUTE_KINDS
from mesh.resource import POLICY_ROLE, Resource
from mesh.work import Meter, Overrun, run_metered

KINDS = (*POLICY_KINDS, "MeshGateway")
"""The kinds that have a computed status."""

State = Literal["Active", "Unused", "NoProxies", "Unresolved", "Overridden", "Shadow", "Unknown"]
_STATES: dict[str, State] = {
    "selects-no-proxy": "NoProxies",
    "unresolved-reference": "Unresolved",
    "mesh-services-disabled": "Unresolved",
    "name-of-zone-service": "Unresolved",
    "policy-overridden": "Overridden",
    "weakens-binding": "Overridden",
}
# Their findings are information, but the author of a write is warned of them.
_TOLD_TO_AUTHORS = frozenset({*HAZARD_CODES, "limited-by-binding"})
_OF_GLOBAL = "it was written on Global, and may be meant for other zones"
_BY_NAME = (
    "of policies that select proxies equally precisely, the one whose name sorts first takes precedence: select the "
    "proxies with `targetRef: {kind: Dataplane}`, rename this policy, or change the other one"
)


class Finding(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A reason why a resource, or a part of it, has no effect or a harmful one.

    Attributes:
        code: One of `mesh.analysis.diagnostic.CODES`.
        message: A predicate of the resource.
        missing: The name that stands for nothing.
        overridden_by: The names of the resources that take precedence; KIND/NAME if their kind is another.
    """

    severity: Literal["warning", "info"]
    code: str
    message: str
    remedy: str
    missing: str = ""
    overridden_by: tuple[str, ...] = ()


class Status(Struct, frozen=True):
    """The status of one resource.

    Attributes:
        state: "Unused" if it selects proxies, but none has the traffic that it is for; "Unknown" if it was too costly
            to compute.
        selected: The number of proxies that it selects.
        affected: The number of those at which it has an effect.
    """

    type: str
    mesh: str
    name: str
    state: State
    selected: int
    affected: int
    findings: list[Finding]


class Statuses:
    """Computes statuses in one view, within one budget. zone: the own one; "" on Global. Not thread-safe."""

    def __init__(self, reader: Reader, zone: str, work_max: int = STATUSES_WORK_MAX) -> None:
        self._reader, self._zone, self._work_left = reader, zone, work_max
        self._population = cache(lambda mesh: Population(reader, mesh))
        self._references = cache(lambda mesh: References(reader, mesh, zone))
        self._rivalry = cache(lambda mesh, kind: Rivalry(self._population(mesh), kind))
        self.hazards = cache(lambda mesh: Hazards(reader, mesh, partial(self._rivalry, mesh)))

    def status(self, resource: Resource, *, counts: bool = True) -> Status:
        """Return the status of a resource of KINDS, with what other checks have found about it.

        Without `counts` it is cheaper, and its numbers only tell whether there are any.
        """
        if (examined := self._metered(resource, counts=counts)) is None:
            return Status(*resource.key, "Unknown", 0, 0, [])
        selected, affected, findings = examined
        findings += [Finding("warning", code, text, CODES[code][1]) for code, text in self._others(resource)]
        ranked = sorted(findings, key=lambda each: each.severity != "warning")
        # What is expected to be missing does not matter if the rest has an effect.
        states = (_STATES.get(each.code) for each in ranked if each.severity == "warning" or not affected)
        state = next(filter(None, states), "Active" if affected else "Unused")
        if item_of(resource).meta.shadow:
            return Status(*resource.key, "Shadow", selected, 0, ranked)
        return Status(*resource.key, state, selected, affected, ranked)

    def warnings(self, resource: Resource, *, is_written: bool = False) -> list[Finding] | None:
        """Return the warnings that only this module finds; None if that is too costly. Cheaper than `status`.

        Args:
            is_written: Whether a user is writing the resource, and is also warned of the hazards that it chooses.
        """
        if (examined := self._metered(resource, counts=False)) is None:
            return None
        return [
            finding
            for finding in examined[2]
            if finding.severity == "warning" or (is_written and finding.code in _TOLD_TO_AUTHORS)
        ]

    def _metered(self, resource: Resource, *, counts: bool) -> tuple[int, int, list[Finding]] | None:
        meter = Meter("computing a status", min(STATUS_WORK_MAX, self._work_left))
        try:
            meter.spend(1)
            return run_metered(meter, self._examine, resource, counts)
        except Overrun:
            return None
        finally:
            self._work_left -= meter.spent

    def _examine(self, resource: Resource, counts: bool) -> tuple[int, int, list[Finding]]:
        """(selected, affected, findings). Without `counts`, the numbers only tell whether there are any."""
        if resource.kind == "MeshGateway":
            selected, affected, findings = self._of_gateway(resource)
        else:
            selected, affected, findings = self._of_policy(resource, counts)
            findings[:0] = self._of_binding(resource, has_effect=bool(affected))
            findings += self._of_proxyless(resource)
            findings += self._of_hazards(resource)
        if not selected:
            findings.append(self._nobody(resource))
        is_explained = resource.kind != "MeshGateway" and any(
            service_modes.problems_of(self._reader, resource)
        )
        for missing in islice(self._references(resource.mesh).missing(resource), STATUS_FINDINGS_MAX):
            if not (is_explained and "MeshService" in missing.what):
                findings.append(self._unresolved(resource, missing, bool(affected)))
        return selected, affected, findings

    def _others(self, resource: Resource) -> Iterator[tuple[str, str]]:
        reader, kind = self._reader, resource.kind
        if kind in service_modes.KINDS:
            yield from service_modes.problems_of(reader, resource)
        if kind in permissions.KINDS:
            yield from (each[1:] for each in permissions.mismatches(reader, resource.mesh, [resource]))
        if kind in protocols.KINDS:
            yield from (each[1:] for each in protocols.misfits(reader, [resource]))

    # --- selecting and overriding ---

    def _of_policy(self, policy: Resource, counts: bool) -> tuple[int, int, list[Finding]]:
        item, effect = item_of(policy), Effect()
        groups = self._population(policy.mesh).candidates(policy)
        selected: list[Group] = []
        affected: list[Group] = []
        contests = None
        for group in (each for each in groups if each.selection(item).selected):
            rivalry = self._rivalry(policy.mesh, policy.kind)
            contests = rivalry.contests(policy) if contests is None else contests
            selected.append(group)
            if rivalry.add_effect(contests, group, effect):
                affected.append(group)
            if not counts and affected:  # only what may yet be overridden everywhere is of interest
                contests = [each for each in contests if each.rivals and not effect.has_won(each.element)]
                if not contests:
                    break
        if selected and contests and not effect.won and not effect.lost:  # nobody calls its destinations yet
            rivalry.add_effect(contests, selected[0], effect, as_caller=True)
        if effect.lost:
            rivalry.add_egress_effect(policy, effect)
        findings = [] if item.meta.shadow else list(self._overridden(policy, effect))
        return sum(each.size for each in selected), sum(each.size for each in affected), findings

    def _overridden(self, policy: Resource, effect: Effect) -> Iterator[Finding]:
        lost = {key: value for key, value in effect.lost.items() if key not in effect.won}
        is_expected = is_default_policy(policy.kind, policy.mesh, policy.display_name) or self._is_of_global(
            policy
        )
        mistakes = {
            key: winners
            for key, (own, winners) in lost.items()
            if not is_expected and any(_is_mistake(own, each, key[1]) for each in winners)
        }
        if lost and not effect.won:
            winners = {each for _, some in lost.values() for each in some}
            names = _names(policy.kind, winners)
            message = f"has no effect: it is overridden by {_listed(policy.kind, names)}"
            remedy = _remedy(next(iter(lost.values()))[0], winners)
            yield Finding("warning" if mistakes else "info", "policy-overridden", message, remedy, "", names)
            return
        for (path, setting), winners in islice(mistakes.items(), STATUS_FINDINGS_MAX):
            own = lost[path, setting][0]
            # Overriding a part of a policy is usual, unless a default or something less specific does it.
            if any(_is_default(each) or (each.is_broad and not own.is_broad) for each in winners):
                where = path if policy.kind in ROUTE_KINDS else f"{path}.default.{setting}"
                names = _names(policy.kind, winners)
                message = f"has no effect in {where}: it is overridden by {_listed(policy.kind, names)}"
                yield Finding("warning", "setting-overridden", message, _remedy(own, winners), "", names)

    def _of_binding(self, policy: Resource, *, has_effect: bool) -> Iterator[Finding]:
        binding = binding_policies(self._reader, policy.mesh)
        conflicts, limits = compare(self._population(policy.mesh), policy, binding)
        code = "limited-by-binding" if has_effect else "weakens-binding"
        extent = " for some proxies or clients" if has_effect else ""
        for field, meta in conflicts[:STATUS_FINDINGS_MAX]:
            message = f"has no effect{extent}: {field} would weaken {describe(meta)}"
            name = meta.name if meta.kind == policy.kind else f"{meta.kind}/{meta.name}"
            yield Finding("warning", code, message, CODES[code][1], "", (name,))
        for meta in () if conflicts else limits[:STATUS_FINDINGS_MAX]:
            message = f"allows only the clients that {describe(meta)} admits"
            yield Finding("info", "limited-by-binding", message, "ask an administrator if you need others")

    def _of_proxyless(self, policy: Resource) -> Iterator[Finding]:
        is_default = is_default_policy(policy.kind, policy.mesh, policy.display_name)
        for code, message in proxyless.unfollowed_at(self._reader, policy):
            yield Finding("info" if is_default else "warning", code, message, CODES[code][1])

    def _of_hazards(self, policy: Resource) -> Iterator[Finding]:
        for hazard in self.hazards(policy.mesh).of_policy(policy):
            yield Finding(
                "info" if hazard.is_chosen else "warning", hazard.code, hazard.message, hazard.remedy
            )

    def _of_gateway(self, gateway: Resource) -> tuple[int, int, list[Finding]]:
        selectors = [each.match or {} for each in gateway.spec.selectors]
        proxies = (proxy_in(self._reader, each) for each in builtin_gateways(self._reader, gateway.mesh))
        served = [
            proxy.gateway_meta.name
            for proxy in proxies
            if proxy.gateway_meta is not None
            and any(has_tags(each, proxy.gateway_tags) for each in selectors)
            if gateway.origin != "zone" or proxy.meta.zone in ("", gateway.zone) or not gateway.zone
        ]
        if not served or gateway.name in served:
            return len(served), served.count(gateway.name), []
        names = tuple(sorted(set(served)))
        message = f"has no effect: its proxies serve {_listed(gateway.kind, names)}"
        remedy = "a proxy serves only one MeshGateway: move the listeners there, or select other proxies"
        severity: Any = "info" if self._is_of_global(gateway) else "warning"
        return len(served), 0, [Finding(severity, "policy-overridden", message, remedy, "", names)]

    # --- naming nothing ---

    def _nobody(self, resource: Resource) -> Finding:
        missing = self._references(resource.mesh).target(resource)
        message, remedy = "selects no proxy", CODES["selects-no-proxy"][1]
        if missing is not None:
            message, remedy = f"{message}: {missing.path} names {missing.what}", _hint(missing) or remedy
        if self._is_of_global(resource):
            return Finding("info", "selects-no-proxy", message, _OF_GLOBAL, missing.name if missing else "")
        target = getattr(resource.spec, "target_ref", None)
        is_general = resource.kind != "MeshGateway" and (target is None or target.kind == "Mesh")
        is_mistake = not is_general and self._has_proxies(resource)
        severity: Any = "warning" if is_mistake else "info"
        return Finding(severity, "selects-no-proxy", message, remedy, missing.name if missing else "")

    def _unresolved(self, resource: Resource, missing: Missing, has_effect: bool) -> Finding:
        message, remedy = f"names {missing.what}, in {missing.path}", _hint(missing)
        if self._is_of_global(resource) and not (missing.role == "backend" and has_effect):
            return Finding("info", "unresolved-reference", message, _OF_GLOBAL, missing.name)
        is_mistake = bool(missing.similar) or (missing.role != "denied" and self._has_proxies(resource))
        remedy = remedy or CODES["unresolved-reference"][1]
        return Finding(
            "warning" if is_mistake else "info", "unresolved-reference", message, remedy, missing.name
        )

    def _has_proxies(self, resource: Resource) -> bool:
        return bool(self._reader.list("Dataplane", resource.mesh))

    def _is_of_global(self, resource: Resource) -> bool:
        return bool(self._zone) and resource.origin == "global"


def _is_mistake(own: Element, winner: Element, setting: str) -> bool:
    """Whether it is unexpected that one element overrides a setting of another."""
    is_fallback = own.term is None and own.is_broad and winner.term is not None
    is_local = winner.policy.meta.origin > own.policy.meta.origin
    return _differs(own, winner, setting) and not is_fallback and not is_local


def _differs(own: Element, winner: Element, setting: str) -> bool:
    """Return whether an overridden setting would have another effect than the one in force."""
    value = winner.settings[setting]
    if own.settings[setting] != value:
        return True
    # Unlike the default policy's 0s, a user's 0s also lifts the initial per-try timeout (ADR 145).
    meta = winner.policy.meta
    is_request_timeout = own.field == "to" and setting == "http.requestTimeout"
    return is_request_timeout and is_initial_timeout(meta.kind, meta.mesh, meta.display_name, value)


def _is_default(element: Element) -> bool:
    meta = element.policy.meta
    return is_default_policy(meta.kind, meta.mesh, meta.display_name)


def _remedy(own: Element, winners: set[Element]) -> str:
    if own.policy.meta.kind == "MeshTrafficPermission" and any(each.field == "rules" for each in winners):
        if own.field == "from":
            return "`from` allows nobody where a permission has `rules`: use `rules` with the clients' SPIFFE IDs"
        return "a denial takes precedence: narrow it, or delete this policy"
    if any(each.policy.meta.kind != own.policy.meta.kind for each in winners):
        return "a MeshHTTPRoute replaces the MeshTCPRoutes of its destination: move the backends there"
    if any(each.policy.meta == own.policy.meta for each in winners):
        return "a later element of a policy takes precedence: put the less specific one first"
    return _precedence_remedy(own, max(winners, key=lambda winner: policy_key(winner.policy)))


def _precedence_remedy(own: Element, winner: Element) -> str:
    """Return the remedy for the first criterion of mesh/policy/precedence.py in which two policies differ."""
    general = CODES["policy-overridden"][1]
    losing = own.policy.meta
    winning = winner.policy.meta
    if selection_rank(own.entry.top) != selection_rank(winner.entry.top):
        return general
    if winning.origin > losing.origin:
        return f"a zone's policy takes precedence over Global's, whatever their names: {general}"
    if winning.role > losing.role:
        higher, lower = (meta.labels.get(POLICY_ROLE, "system") for meta in (winning, losing))
        return f"the role {higher} takes precedence over the role {lower}, whatever the names: {general}"
    is_by_name = own.term is None and winner.term is None and winning.display_name < losing.display_name
    return _BY_NAME if is_by_name else general


def _names(kind: str, elements: set[Element]) -> tuple[str, ...]:
    metas = (each.policy.meta for each in elements)
    names = {meta.name if meta.kind == kind else f"{meta.kind}/{meta.name}" for meta in metas}
    return tuple(sorted(names))[:STATUS_FINDINGS_MAX]


def _listed(kind: str, names: tuple[str, ...]) -> str:
    by_kind: dict[str, list[str]] = {}
    for other, _, name in (each.rpartition("/") for each in names):
        by_kind.setdefault(other or kind, []).append(f'"{name}"')
    return " and ".join(f"{each} {', '.join(listed)}" for each, listed in by_kind.items())


def _hint(missing: Missing) -> str:
    return f"did you mean {missing.similar}?" if missing.similar else missing.hint


# --- for the list of problems ----------------------------------------------------------------------


def ineffective_policies(reader: Reader, zone: str) -> Iterator[Diagnostic]:
    """Yield the warnings of all statuses. They are computed again only for a mesh whose `_inputs` have changed."""
    for mesh in reader.list("Mesh"):
        slot, inputs = _slot(mesh.name, zone), _inputs(reader, mesh)
        last = slot[0]  # read once: other threads may ask, too
        if last is None or last[0] != inputs:
            last = slot[0] = inputs, list(_diagnostics(reader, mesh.name, zone))
        yield from last[1]


def _diagnostics(reader: Reader, mesh: str, zone: str) -> Iterator[Diagnostic]:
    statuses = Statuses(reader, zone)
    if hazard := statuses.hazards(mesh).of_mesh():
        yield Diagnostic("warning", hazard.code, "Mesh", mesh, mesh, "", hazard.message, "", hazard.remedy)
    for resource in (each for kind in KINDS for each in reader.list(kind, mesh)):
        for warning in statuses.warnings(resource) or ():
            yield Diagnostic(
                CODES[warning.code][0],
                warning.code,
                *resource.key,
                resource.zone,
                warning.message,
                warning.missing,
                warning.remedy,
            )


def _inputs(reader: Reader, mesh: Resource) -> tuple[Any, ...]:
    """What the warnings of a mesh depend on. Instances that come and go, and their health, do not change it."""
    name = mesh.name
    whole = (*KINDS, "MeshIdentity", "MeshTrust", "MeshExternalService", "MeshMultiZoneService")
    return (
        mesh,
        [[(each.name, each.labels, each.spec) for each in reader.list(kind, name)] for kind in whole],
        {shape_of(reader, each) for each in reader.list("Dataplane", name)},
        [
            (each.name, each.labels, each.spec.selector, each.spec.ports, each.spec.identities)
            for each in reader.list("MeshService", name)
        ],
        [each.name for each in reader.list("Secret", name)],
        [each.spec for each in reader.list("MeshGateway")],
        [[one.tags for one in each.spec.available_services] for each in reader.list("ZoneIngress")],
    )


@lru_cache(maxsize=256)
def _slot(mesh: str, zone: str) -> list[tuple[tuple[Any, ...], list[Diagnostic]] | None]:
    return [None]
