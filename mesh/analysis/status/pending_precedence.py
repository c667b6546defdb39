"""Finds the policies that will begin to count when an upgrade is finished, because initial ones still override them."""

from collections.abc import Iterable, Iterator

from mesh.analysis.status.overrides import differs
from mesh.features import Feature
from mesh.kinds.mesh import MESH, Mesh
from mesh.policy.elements import Element, Traffic, elements_of, rivals_for, traffic_of
from mesh.policy.fallbacks import is_fallback_policy
from mesh.policy.initial import initial_kinds, is_default_policy
from mesh.policy.matching.proxy import item_of, same_zone
from mesh.reader import NoResources, Reader
from mesh.resource import Resource


def pending_policies(reader: Reader) -> list[str]:
    """Return the policies with a setting that loses to an initial policy only until the upgrade is finished.

    Returns:
        Names such as `MeshTimeout default/request-timeout`.
    """
    return [f"{policy.kind} {policy.mesh}/{policy.name}" for policy in _pending(reader)]


def pending_warnings(reader: Reader, *, is_global: bool) -> Iterator[str]:
    """Yield a warning for each pending policy, which says when it begins to count and where it can be deleted."""
    for policy in _pending(reader):
        if is_global:
            when = "counts in each zone as soon as that zone has finished its upgrade"
        else:
            when = "will begin to count when the upgrade is finished"
        text = f"{policy.kind} {policy.mesh}/{policy.name} {when}: until then, an initial policy overrides it"
        is_copy = policy.origin == ("zone" if is_global else "global")
        where = f" {_original(policy)}" if is_copy else ""
        yield f"{text}; if you do not want its settings, delete it first{where}"


def _original(copy: Resource) -> str:
    """Return the cluster that wrote a synced policy, and the policy's name there, as a phrase."""
    zone = item_of(copy).meta.written_in
    cluster = f"in zone {zone}" if zone else "on Global"
    namespace = f" in the namespace {copy.namespace}" if copy.namespace else ""
    return f"{cluster}, where its name is {copy.display_name}{namespace}"


def _pending(reader: Reader) -> Iterator[Resource]:
    if Feature.INITIAL_POLICIES_LAST.is_enabled(reader):
        return
    for mesh in MESH.list(reader):
        for kind in initial_kinds():
            yield from overridden_in_kuma(mesh, reader.list(kind, mesh.name))


def overridden_in_kuma(mesh: Resource[Mesh], policies: Iterable[Resource]) -> Iterator[Resource]:
    """Yield those policies of one kind that lose a setting to an initial one, as Kuma ranks them."""
    has_tags = mesh.spec.mesh_services_mode != "Exclusive"
    initial: list[Element] = []
    own: dict[Resource, list[Element]] = {}
    for policy in policies:
        # Without a cluster version, initial policies have no rank of their own.
        elements = [
            element for element in elements_of(NoResources(), policy) if not element.policy.meta.shadow
        ]
        if not is_default_policy(policy.kind, policy.mesh, policy.display_name):
            own[policy] = elements
        elif not is_fallback_policy(policy.kind, policy.mesh, policy.display_name):
            initial += (element for element in elements if element.is_broad)
    for policy, elements in own.items():
        if any(_loses(element, rival, has_tags) for element in elements for rival in initial):
            yield policy


def _loses(own: Element, initial: Element, has_tags: bool) -> bool:
    """Return whether an entry of an initial policy overrides a setting of a user's entry with another value."""
    if own.field != initial.field or own.scope or not _share_proxies(own, initial):
        return False
    by_tag = [traffic for traffic in traffic_of(NoResources(), own) if has_tags and traffic.field == "tag"]
    orders = (rivals_for(traffic).order for traffic in (Traffic(own.field), *by_tag))
    is_outranked = any(order(initial) > order(own) for order in orders)
    shared = own.settings.keys() & initial.settings.keys()
    return is_outranked and any(differs(own, initial, setting) for setting in shared)


def _share_proxies(own: Element, initial: Element) -> bool:
    types = [set(each.entry.top.get("proxyTypes") or ("Sidecar", "Gateway")) for each in (own, initial)]
    meta = own.policy.meta
    return bool(types[0] & types[1]) and (not meta.written_in or same_zone(initial.policy.meta, meta))
