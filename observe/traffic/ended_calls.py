"""Finds the observed calls that a change would break: they arrive before it, but not after it. Pure (ADR 48)."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any

import msgspec

from mesh.analysis.status.population import shape_of
from mesh.documents.json_form import plain
from mesh.indexes import target_term
from mesh.kinds.proxies.pods import workload_of_service
from mesh.kinds.services.service_key import ServiceKey
from mesh.proxies.identity import caller_name
from mesh.proxies.selection import dataplanes_of
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from observe.drains.proxies import is_online, online_dataplanes
from observe.traffic.coverage import period
from observe.traffic.edges import Edge, Source, Target, Values, edge_document, timestamp
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from xds.envoy.explain.paths import DENIED, GATEWAY, NO_ENDPOINTS, Caller, Upstream
from xds.envoy.resources.redirection.direct_access import address_in

UNREACHABLE = "unreachable"
LINK = "link"
"""The reason of a call between instances of one workload whose open connections would be closed."""
LINK_REMEDY = "to avoid that, stop all instances but one first, and start them again one at a time"
_WORDS_MAX = 1_000
# So many proxies are examined for drains if neither the change nor a call names one.
_SAMPLE_MAX = 10
_CONSEQUENCES = {
    DENIED: "would be denied",
    NO_ENDPOINTS: "would find no endpoint",
    UNREACHABLE: "would have no outbound or route",
}


def ended_calls(
    summary: Summary, before: Reachability, after: Reachability, zone: str
) -> list[dict[str, Any]]:
    """The calls that would fail for at least one proxy of the caller, as the API shows them; the busiest first."""
    return [call_document(*call, summary.now, zone) for call in ending_calls(summary, before, after)]


def ending_calls(
    summary: Summary, before: Reachability, after: Reachability
) -> Iterator[tuple[Edge, Values, str]]:
    """Yield the edge, statistics and failure reason of each call that a change would break, the busiest first."""
    pairs = {source: _pairs(before, after, source) for source in before.callers}
    for edge, values in sorted(summary.calls(), key=lambda call: (-call[1].rate, -call[1].last_seen)):
        source, target = edge
        reasons = _reasons(before, after, source.mesh, pairs.get(source, ()), target.addressed())
        if reason := next(filter(None, reasons), ""):
            yield edge, values, reason


def call_document(
    edge: Edge, values: Values, reason: str, now: float, zone: str, *, names_zone: bool = False
) -> dict[str, Any]:
    """Return a call that would break, as the API shows it.

    Args:
        zone: The caller's zone.
        names_zone: Whether the message also names that zone.
    """
    message = _message(edge, values, reason, now, f" in zone {zone}" if names_zone else "")
    details = {"rate": round(values.rate, 4), "lastSeen": timestamp(values.last_seen), "reason": reason}
    return edge_document(edge, zone) | details | {"message": message}


def proxies_to_examine(
    view: View, meshes: Collection[str], changes: Sequence[Change], summary: Summary, count_max: int
) -> list[ResourceKey]:
    """Return the Dataplanes of some meshes, or a sample if there are too many.

    The sample prefers both ends of the calls that the changes name, then those of the busiest calls. It has only one of
    several equivalent instances.
    """
    if sum(view.count("Dataplane", mesh) for mesh in meshes) <= count_max:
        return [proxy.key for mesh in sorted(meshes) for proxy in view.list("Dataplane", mesh)]
    changed = [
        resource
        for key, new in changes[:count_max]
        for resource in (view.get(*key), new)
        if resource is not None
    ]
    named = {(resource.mesh, name) for resource in changed for name in _names_in(view, resource)}
    ends = [
        ([(source.mesh, source.name), (source.mesh, target.service.qualified_name)], values.rate)
        for (source, target), values in summary.calls()
    ]
    ends.sort(key=lambda call: (-len(named.intersection(call[0])), -call[1]))
    first = sorted(named) if len(named) <= count_max // 2 else []
    chosen: dict[tuple[str, bytes], ResourceKey] = {}
    for mesh, name in dict.fromkeys(chain(first, (end for pair, _ in ends for end in pair))):
        for dataplane in islice(_instances(view, mesh, name), count_max):
            shape = mesh, shape_of(view, dataplane)
            # Only a connected instance shows whether connections are closed.
            if shape not in chosen or not is_online(view, chosen[shape]):
                chosen[shape] = dataplane.key
        if len(chosen) >= count_max:
            break
    sample = (dataplane.key for dataplane in islice(online_dataplanes(view, meshes), _SAMPLE_MAX))
    return list(chosen.values() or sample)[:count_max]


def _names_in(view: View, resource: Resource) -> Iterator[str]:
    """The names of the services that a resource may be about: all words of its spec, and those that it selects."""
    yield resource.display_name
    yield ServiceKey.from_resource(resource).qualified_name
    for entry in getattr(resource.spec, "to", None) or ():
        yield ServiceKey.from_reference(
            resource.mesh, plain(entry.target_ref), resource.namespace
        ).qualified_name
    yield from re.findall(r"[\w.-]+", msgspec.json.encode(resource.spec).decode())[:_WORDS_MAX]
    if resource.kind in POLICY_KINDS and (term := target_term(resource)):
        keys = view.lookup("by_label", "Dataplane", resource.mesh, *term)
        keys += view.lookup("dataplane_by_tag", resource.mesh, *term)
        yield from (caller_name(dataplane) for key in keys[:_WORDS_MAX] if (dataplane := view.get(*key)))


def _instances(view: View, mesh: str, name: str) -> Iterator[Resource]:
    """Yield the Dataplanes that make calls under a name, or serve a MeshService of that name."""
    keys = view.lookup("dataplane_by_service", mesh, name) or view.lookup(
        "dataplane_by_workload", mesh, workload_of_service(name)
    )
    yield from filter(None, (view.get(*key) for key in (*keys, ("Dataplane", mesh, name))))
    if not keys and (service := view.get("MeshService", mesh, name)) is not None:
        yield from dataplanes_of(view, service)


def _pairs(before: Reachability, after: Reachability, source: Source) -> list[tuple[Caller, Caller]]:
    """Return the distinct (before, after) configurations of a service's proxies. Deleted proxies make no calls."""
    pairs = {}
    for name, old in before.callers[source].items():
        if (new := after.paths.callers.get(("Dataplane", source.mesh, name))) is not None:
            pairs[id(old.paths), old.uris, id(new.paths), new.uris] = old, new
    return list(pairs.values())


def _reasons(
    before: Reachability,
    after: Reachability,
    mesh: str,
    pairs: Iterable[tuple[Caller, Caller]],
    target: Target,
) -> Iterator[str]:
    """Yield the reasons why the paths on which a call now arrives would fail after the change."""
    for old, new in pairs:
        for socket, path, upstream in before.paths_to(mesh, old, target):
            if not before.paths.arrives(old, upstream):
                continue
            if socket not in new.paths and address_in(upstream.cluster):
                continue  # without direct access, the call passes through to that address
            upstreams = new.paths[socket].upstreams if socket in new.paths else ()
            known = {other.cluster for other in path.upstreams}
            # The call goes where it went, or to what the routes have gained.
            added = [other for other in upstreams if other.cluster not in known]
            kept = [other for other in upstreams if other.cluster == upstream.cluster]
            successors: Iterable[Upstream] = (kept or added) if socket == GATEWAY else kept + added
            if not successors and socket != GATEWAY and after.target(mesh, upstream.cluster) is not None:
                successors = upstreams  # its share of a split went to the others
            if not successors:
                yield UNREACHABLE
            for successor in successors:
                if not after.paths.has_endpoints(successor):
                    yield NO_ENDPOINTS
                elif after.paths.denying(new, successor) - before.paths.denying(old, upstream):
                    yield DENIED


def _message(edge: Edge, values: Values, reason: str, now: float, where: str) -> str:
    source, target = edge
    if reason == LINK:
        return (
            f"open connections between the instances of {source.name}{where} would be closed ({values.active:.0f} to "
            f"{target}), which can split a cluster; {LINK_REMEDY}"
        )
    unit = "connections" if target.protocol == "tcp" else "requests"
    seen = (
        f"{values.rate:.1f} {unit}/s"
        if values.rate >= 0.1
        else f"last seen {period(now - values.last_seen)} ago"
    )
    return f"calls from {source.name}{where} to {target} {_CONSEQUENCES[reason]} ({seen})"
