"""The analyzers that match a policy, route or gateway against the proxies of its mesh.

A diagnostic is a warning only if it is probably a mistake. It has the severity "info" if it is expected: for default
policies, in a mesh without proxies, and in a zone for a policy from Global, which may be meant for other zones.
"""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from mesh.analysis.analyzers import service_modes
from mesh.analysis.analyzers.ignored_fields import selecting_by_tags
from mesh.analysis.codes import CODES
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer
from mesh.analysis.status import hazards
from mesh.analysis.status.binding import Encounter, compare
from mesh.analysis.status.hazards import HAZARD_CODES, Hazards
from mesh.analysis.status.overrides import Effect, Rivalry, differs
from mesh.analysis.status.population import Population
from mesh.analysis.status.references import Missing, References
from mesh.documents.federation import KEPT_FROM
from mesh.kinds.base import required
from mesh.limits import STATUS_FINDINGS_MAX
from mesh.policy.binding import BINDABLE_KINDS, PERMISSION, TLS, binding_policies, describe
from mesh.policy.elements import Element, listed_order
from mesh.policy.initial import is_default_policy
from mesh.policy.matching.proxy import gateway_weight, item_of, proxy_in
from mesh.proxies.coverage import count_unmeshed
from mesh.proxies.selection import builtin_gateways
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS, ROUTE_KINDS
from mesh.resource import POLICY_ROLE, Resource, ResourceKey

KINDS = (*POLICY_KINDS, "MeshGateway")
_OF_GLOBAL = "it was written on Global, and may be meant for other zones"
_BY_NAME = (
    "of policies that select proxies equally precisely, the one whose name sorts first takes precedence: select the "
    "proxies with `targetRef: {kind: Dataplane}`, rename this policy, or change the other one"
)


@analyzer("weakens-binding", "limited-by-binding", inputs=BINDABLE_KINDS, needs=Needs.PROXIES)
def check_binding_conflicts(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the settings that have no effect because they would weaken a binding (mandatory) policy."""
    if not (conflicts := context.shared(_compare_with_binding, policy.key).conflicts):
        return
    has_effect = bool(reach_of(policy, context).affected)
    code = "limited-by-binding" if has_effect else "weakens-binding"
    extent = " for some proxies or clients" if has_effect else ""
    for field, meta in conflicts[:STATUS_FINDINGS_MAX]:
        message = f"has no effect{extent}: {field} would weaken {describe(meta)}"
        name = meta.name if meta.kind == policy.kind else f"{meta.kind}/{meta.name}"
        yield replace(about(policy, code, message), overridden_by=(name,))


@analyzer("limited-by-binding", inputs=[PERMISSION], needs=Needs.PROXIES, category=Category.ADVICE)
def check_binding_limits(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the binding (mandatory) permissions that may deny some of the clients that a permission allows."""
    conflicts, limits = context.shared(_compare_with_binding, policy.key)
    if conflicts or _is_reapplied(policy, context):
        return
    for meta in limits[:STATUS_FINDINGS_MAX]:
        advice = about(policy, "limited-by-binding", f"allows only the clients that {describe(meta)} admits")
        yield replace(advice, severity="info", remedy="ask an administrator if you need others")


@analyzer("policy-overridden", "setting-overridden", inputs=KINDS, needs=Needs.PROXIES)
def check_overrides(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a policy, setting or gateway over which another one takes precedence at all its proxies."""
    # Overriding a default policy is never a mistake, so it is matched only when its status is requested.
    if context.is_for_status or not is_default_policy(resource.kind, resource.mesh, resource.display_name):
        yield from reach_of(resource, context).overrides


@analyzer(*HAZARD_CODES, inputs=hazards.KINDS, needs=Needs.PROXIES)
def check_inherited_hazards(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report Kuma's default retries and timeouts, which repeat executed requests or cut responses."""
    for hazard in context.shared(_policy_hazards, policy.key):
        if not hazard.is_chosen:
            yield replace(about(policy, hazard.code, hazard.message), remedy=hazard.remedy)


@analyzer(*HAZARD_CODES, inputs=hazards.KINDS, needs=Needs.PROXIES, category=Category.ADVICE)
def check_chosen_hazards(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Point out a user's own retries and timeouts that repeat executed requests or cut responses."""
    for hazard in context.shared(_policy_hazards, policy.key):
        if hazard.is_chosen and not _is_reapplied(policy, context):
            yield replace(about(policy, hazard.code, hazard.message), severity="info", remedy=hazard.remedy)


@analyzer("selects-no-proxy", inputs=KINDS, needs=Needs.PROXIES)
def check_selection(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a policy or gateway that selects no proxy."""
    target = getattr(resource.spec, "target_ref", None)
    is_mesh_wide = resource.kind != "MeshGateway" and (target is None or target.kind == "Mesh")
    # Only a status says that a mesh-wide policy selects none, and finding that out takes a pass over all proxies.
    if (is_mesh_wide and not context.is_for_status) or reach_of(resource, context).selected:
        return
    # The author already gets a more precise warning from `check_label_selectors`.
    if context.write is not None and any(selecting_by_tags(resource, context.view)):
        return
    problem = about(resource, "selects-no-proxy", "selects no proxy")
    if missing := context.shared(_references, resource.mesh).target(resource):
        message = f"{problem.message}: {missing.path} names {missing.what}"
        problem = replace(
            problem, message=message, detail=missing.name, remedy=_hint(missing) or problem.remedy
        )
    if _was_written_for_all_zones(resource, context):
        yield replace(problem, severity="info", remedy=_OF_GLOBAL)
    elif is_mesh_wide or not _has_proxies(context, resource.mesh):
        yield replace(problem, severity="info")
    else:
        yield problem


@analyzer("unresolved-reference", inputs=KINDS, needs=Needs.PROXIES)
def check_references(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the references to services, ports, clients and Secrets that do not exist."""
    references = context.shared(_references, resource.mesh)
    for missing in islice(references.missing(resource), STATUS_FINDINGS_MAX):
        # If the mesh's mode is the reason, that analyzer has the better remedy.
        if "MeshService" in missing.what and any(service_modes.check_service_references(resource, context)):
            continue
        problem = about(
            resource, "unresolved-reference", f"names {missing.what}, in {missing.path}", missing.name
        )
        breaks_calls = missing.role == "backend" and reach_of(resource, context).affected
        if _was_written_for_all_zones(resource, context) and not breaks_calls:
            yield replace(problem, severity="info", remedy=_OF_GLOBAL)
            continue
        # A client may be denied before it exists, so that is only suspicious if it looks like a typo.
        is_mistake = missing.similar or (missing.role != "denied" and _has_proxies(context, resource.mesh))
        yield replace(
            problem, severity="warning" if is_mistake else "info", remedy=_hint(missing) or problem.remedy
        )


def _is_reapplied(policy: Resource, context: AnalysisContext) -> bool:
    """Return whether a write keeps a policy's spec, so that its author has seen the advice before."""
    previous = context.write.before.get(*policy.key) if context.write else None
    return previous is not None and previous.spec == policy.spec


def _has_proxies(context: AnalysisContext, mesh: str) -> bool:
    return bool(context.view.list("Dataplane", mesh))


def _was_written_for_all_zones(resource: Resource, context: AnalysisContext) -> bool:
    # A zone that leaves its Global keeps these policies as its own.
    return _is_from_global(resource, context) or KEPT_FROM in resource.labels


def _is_from_global(resource: Resource, context: AnalysisContext) -> bool:
    return not context.is_global and resource.origin == "global"


# --- results that analyzers share ----------------------------------------------------------------


def population_of(context: AnalysisContext, mesh: str) -> Population:
    """Return a mesh's proxies, grouped for policy matching. Call it through `context.shared` to cache the groups."""
    return Population(context.view, mesh)


def hazards_of(context: AnalysisContext, mesh: str) -> Hazards:
    """Return an object that finds the retries and timeouts in a mesh that can harm applications."""
    return Hazards(context.view, mesh, partial(context.shared, _rivalry, mesh))


def _references(context: AnalysisContext, mesh: str) -> References:
    return References(context.view, mesh, context.zone)


def _rivalry(context: AnalysisContext, mesh: str, kind: str) -> Rivalry:
    return Rivalry(context.shared(population_of, mesh), kind)


def _compare_with_binding(context: AnalysisContext, key: ResourceKey) -> Encounter:
    policy = required(context.view.get(*key))
    return compare(context.shared(population_of, key.mesh), policy, binding_policies(context.view, key.mesh))


def _policy_hazards(context: AnalysisContext, key: ResourceKey) -> list[hazards.Hazard]:
    harmful = context.shared(hazards_of, key.mesh).of_policy(required(context.view.get(*key)))
    # Until a mesh has proxies, the response to a write is the same as Kuma's.
    if harmful and context.write and not context.write.is_dry_run and not _has_proxies(context, key.mesh):
        return []
    return harmful


# --- selection and precedence --------------------------------------------------------------------


class Reach(NamedTuple):
    """The result of matching a resource against proxies.

    Attributes:
        selected: The number of proxies that it selects.
        affected: The number of those at which it has an effect.
        overrides: The diagnostics about other resources that take precedence.
    """

    selected: int
    affected: int
    overrides: list[Diagnostic]


def reach_of(resource: Resource, context: AnalysisContext) -> Reach:
    """Return how many proxies a policy or MeshGateway selects and affects, and which resources override it.

    The result is cached in `context`. A policy's counts are only lower bounds unless `context.counts_proxies` is set.
    """
    return context.shared(_gateway_reach if resource.kind == "MeshGateway" else _policy_reach, resource.key)


def _policy_reach(context: AnalysisContext, key: ResourceKey) -> Reach:
    policy = required(context.view.get(*key))
    item = item_of(policy)
    rivalry = context.shared(_rivalry, policy.mesh, policy.kind)
    effect = rivalry.effect(policy, examines_all=context.counts_proxies)
    if not effect.selected and policy.kind == TLS:
        # It also decides whether callers reach the pods without a sidecar.
        unmeshed = count_unmeshed(context.view, item)
        return Reach(unmeshed, unmeshed, [])
    overrides = list(_overrides(policy, effect, context)) if effect.lost and not item.meta.shadow else []
    if context.counts_proxies:
        return Reach(*effect.count_proxies(), overrides)
    return Reach(len(effect.selected), len(effect.affected), overrides)


def _overrides(policy: Resource, effect: Effect, context: AnalysisContext) -> Iterator[Diagnostic]:
    lost = {place: loss for place, loss in effect.lost.items() if place not in effect.won}
    is_default = is_default_policy(policy.kind, policy.mesh, policy.display_name)
    mistakes = []
    is_mistake = _loses_to_zone_default if _is_from_global(policy, context) else _is_mistake
    if not is_default:
        for (path, setting), (own, winners) in lost.items():
            if any(is_mistake(own, winner, setting) for winner in winners):
                mistakes.append((path, setting))
    if lost and not effect.won:
        own, _ = next(iter(lost.values()))
        all_winners = {winner for _, winners in lost.values() for winner in winners}
        problem = _overridden(policy, "policy-overridden", "has no effect", own, all_winners)
        yield problem if mistakes else replace(problem, severity="info")
        return
    for path, setting in mistakes[:STATUS_FINDINGS_MAX]:
        own, winners = lost[path, setting]
        # Overriding a part of a policy is usual, unless a default or a less specific entry does it.
        if any(_is_default(winner) or (winner.is_broad and not own.is_broad) for winner in winners):
            field = path if policy.kind in ROUTE_KINDS else f"{path}.default.{setting}"
            yield _overridden(policy, "setting-overridden", f"has no effect in {field}", own, winners)


def _overridden(policy: Resource, code: str, effect: str, own: Element, winners: set[Element]) -> Diagnostic:
    names = _names(policy.kind, winners)
    problem = about(policy, code, f"{effect}: it is overridden by {_listed(policy.kind, names)}")
    return replace(problem, remedy=_remedy(own, winners), overridden_by=names)


def _gateway_reach(context: AnalysisContext, key: ResourceKey) -> Reach:
    gateway = required(context.view.get(*key))
    served = list(_served_gateways(gateway, context.view))
    if not served or gateway.name in served:
        return Reach(len(served), served.count(gateway.name), [])
    names = tuple(sorted(set(served)))
    problem = replace(
        about(
            gateway, "policy-overridden", f"has no effect: its proxies serve {_listed(gateway.kind, names)}"
        ),
        severity="info" if _is_from_global(gateway, context) else "warning",
        remedy="a proxy serves only one MeshGateway: move the listeners there, or select other proxies",
        overridden_by=names,
    )
    return Reach(len(served), 0, [problem])


def _served_gateways(gateway: Resource, view: Reader) -> Iterator[str]:
    """For each proxy that a MeshGateway selects, yield the name of the MeshGateway that the proxy serves."""
    for dataplane in builtin_gateways(view, gateway.mesh):
        proxy = proxy_in(view, dataplane)
        if (
            proxy.gateway_meta
            and gateway_weight(item_of(gateway), proxy.meta, proxy.gateway_tags) is not None
        ):
            yield proxy.gateway_meta.name


def _is_mistake(own: Element, winner: Element, setting: str) -> bool:
    """Return whether the author of the policy entry `own` probably did not intend `winner` to override a setting.

    It is normal that a policy for specific proxies overrides a mesh-wide one, and that a zone overrides Global.
    """
    is_fallback = own.term is None and own.is_broad and winner.term is not None
    is_local = winner.policy.meta.origin > own.policy.meta.origin
    return differs(own, winner, setting) and not is_fallback and not is_local


def _loses_to_zone_default(own: Element, winner: Element, setting: str) -> bool:
    """Return whether a policy of Global is overridden by a default policy that the zone had before it joined."""
    is_local = winner.policy.meta.origin > own.policy.meta.origin
    return is_local and _is_default(winner) and differs(own, winner, setting)


def _is_default(element: Element) -> bool:
    meta = element.policy.meta
    return is_default_policy(meta.kind, meta.mesh, meta.display_name)


def _remedy(own: Element, winners: set[Element]) -> str:
    if own.policy.meta.kind == "MeshTrafficPermission" and any(
        element.field == "rules" for element in winners
    ):
        if own.field == "from":
            return "`from` allows nobody where a permission has `rules`: use `rules` with the clients' SPIFFE IDs"
        return "a denial takes precedence: narrow it, or delete this policy"
    if any(element.policy.meta.kind != own.policy.meta.kind for element in winners):
        return "a MeshHTTPRoute replaces the MeshTCPRoutes of its destination: move the backends there"
    if any(element.policy.meta == own.policy.meta for element in winners):
        return "a later element of a policy takes precedence: put the less specific one first"
    return _precedence_remedy(own, max(winners, key=listed_order))


def _precedence_remedy(own: Element, winner: Element) -> str:
    """Return advice for the author of the overridden entry `own`, naming the criterion by which `winner` wins."""
    general = CODES["policy-overridden"].remedy
    if _is_default(winner) and winner.is_broad and not _is_default(own):
        # Each zone ranks policies by its own cluster version, whatever Global's is.
        return "it counts in each zone or standalone cluster once `raftmesh cluster finish-upgrade` has run there"
    match winner.listed_rank[0].wins_by(own.listed_rank[0]):
        case "origin":
            return f"a zone's policy takes precedence over Global's, whatever their names: {general}"
        case "role":
            higher, lower = (each.policy.meta.labels.get(POLICY_ROLE, "system") for each in (winner, own))
            return f"the role {higher} takes precedence over the role {lower}, whatever the names: {general}"
        case "name" if own.term is None and winner.term is None:
            return _BY_NAME
    return general


def _names(kind: str, elements: set[Element]) -> tuple[str, ...]:
    metas = (element.policy.meta for element in elements)
    names = {meta.name if meta.kind == kind else f"{meta.kind}/{meta.name}" for meta in metas}
    return tuple(sorted(names))[:STATUS_FINDINGS_MAX]


def _listed(kind: str, names: tuple[str, ...]) -> str:
    by_kind: dict[str, list[str]] = {}
    for other, _, name in (qualified.rpartition("/") for qualified in names):
        by_kind.setdefault(other or kind, []).append(f'"{name}"')
    return " and ".join(f"{other} {', '.join(listed)}" for other, listed in by_kind.items())


def _hint(missing: Missing) -> str:
    return f"did you mean {missing.similar}?" if missing.similar else missing.hint
