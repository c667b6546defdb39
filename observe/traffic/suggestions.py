"""Documents that allow the calls that were seen, and no others. Pure.

A suggestion never allows more than is allowed now, unless all calls are denied, as they are right after enabling mTLS.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from mesh.documents.json_form import plain
from mesh.kinds.base import required
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.pods import OWNER, SERVICE_NAME, is_pod, owner_name, readable_name, workload_name
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.naming import fnv1a64, service_id
from mesh.policy.binding import PERMISSION
from mesh.proxies.identity import account_in
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, SERVICE_TAG, WORKLOAD, ZONE_TAG, Resource
from mesh.view import View
from observe.traffic.coverage import format_names
from observe.traffic.edges import TAGGED, Source, Target
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from raftmesh_base.json_types import Json
from xds.envoy.explain.paths import Caller, Server

LOCKED_OUT = "all calls are denied now, so these permissions allow the calls that were attempted"


class Suggestion(NamedTuple):
    """Suggested resources that allow the observed calls.

    Attributes:
        items: The documents to apply.
        notes: Messages about omitted calls, and further steps for the user.
    """

    items: list[Json]
    notes: list[str]


def _targets(summary: Summary) -> dict[Source, set[Target]]:
    targets: dict[Source, set[Target]] = {}
    for (source, target), _ in summary.calls():
        targets.setdefault(source, set()).add(target.addressed())
    return targets


# --- reachable backends ----------------------------------------------------------------------------


def reachable_backends(summary: Summary, reach: Reachability, mesh: str) -> Suggestion:
    """Suggest `reachableBackends` for each transparent proxy whose service has reported, from the observed calls.

    Reports name the destination that answered, so every destination whose routes lead there stays reachable.
    """
    called, items, lost = _targets(summary), [], []
    of_pods: dict[str, None] = {}
    for source, callers in sorted(reach.callers.items()):
        for name, caller in sorted(callers.items()):
            dataplane = reach.view.get("Dataplane", mesh, name)
            if dataplane is None or not caller.transparent or not summary.observed_s(source):
                continue
            wanted: set[Target | None] = set()
            for target in called.get(source, ()):
                backends = {
                    reach.target(mesh, path.addressed) for _, path, _ in reach.paths_to(mesh, caller, target)
                }
                wanted |= backends
                if not backends:
                    lost.append(f"{readable_name(source.name)} to {target}")
            limited = _limited(dataplane, sorted(filter(None, wanted)), reach.view)
            if is_pod(dataplane):
                of_pods[
                    f"annotate the pod template of {readable_name(source.name)} with {_annotations(limited)}"
                ] = None
            else:
                items.append(limited)
    notes = [f"omitted because they are not reachable now: calls from {format_names(lost)}"] if lost else []
    if items:
        notes.append(
            "a proxy that runs with --dataplane-file registers that file again: change it there, too"
        )
    elif not of_pods:
        notes.append(
            "no proxy with transparent proxying has reported; others reach only their declared outbounds"
        )
    return Suggestion(items, [*notes, *of_pods])


def _annotations(limited: Json) -> str:
    """Return the pod annotations that equal a Dataplane's reachable backends. A pod's Dataplane cannot be written."""
    proxying = limited["networking"]["transparentProxying"]
    text = f"kuma.io/reachable-backends: '{json.dumps(proxying['reachableBackends'])}'"
    services = ",".join(proxying.get("reachableServices") or ())
    return text + (f" and kuma.io/transparent-proxying-reachable-services: {services}" if services else "")


def _limited(dataplane: Resource[Dataplane], targets: list[Target], view: View) -> Json:
    spec = plain(dataplane.spec)
    proxying = spec["networking"].setdefault("transparentProxying", {})
    proxying["reachableBackends"] = {
        "refs": [_ref(target, view) for target in targets if target.kind != TAGGED]
    }
    # An empty list would mean all services.
    if services := [target.name for target in targets if target.kind == TAGGED]:
        proxying["reachableServices"] = services
    head = {"type": "Dataplane", "mesh": dataplane.mesh, "name": dataplane.name}
    return {**head, "labels": dict(dataplane.labels), **spec}


def _ref(target: Target, view: View) -> Json:
    """Return a backend reference by name; by labels for a copy from another cluster, whose stored name has a hash."""
    own = view.get(target.kind, target.mesh, target.name)
    if own is not None and len(view.lookup("by_display_name", target.kind, target.mesh, target.name)) == 1:
        return {"kind": target.kind, "name": target.name, "port": target.port}
    labels = {DISPLAY_NAME: target.name, ZONE_TAG: target.zone, K8S_NAMESPACE: target.namespace}
    return {
        "kind": target.kind,
        "labels": {key: value for key, value in labels.items() if value},
        "port": target.port,
    }


# --- permissions -----------------------------------------------------------------------------------


def permissions(summary: Summary, reach: Reachability, mesh: str, *, with_denied: bool = False) -> Suggestion:
    """Return one MeshTrafficPermission for each service that was called, which allows the identities of its callers."""
    selectors: dict[str, Json] = {}
    allowed: dict[str, set[str]] = {}
    denied, unknown, external = [], [], []
    for source, targets in _targets(summary).items():
        callers = {
            (id(caller.paths), caller.uris): caller for caller in reach.callers.get(source, {}).values()
        }.values()
        for target in targets:
            ways = [(caller, way[2]) for caller in callers for way in reach.paths_to(mesh, caller, target)]
            servers = [
                server for upstream in {way[1] for way in ways} for server in reach.paths.servers(upstream)
            ]
            if any(
                reach.paths.denying(caller, upstream)
                for caller in callers
                for upstream in {way[1] for way in ways}
            ):
                denied.append(f"{readable_name(source.name)} to {target}")
                if not with_denied:
                    continue
            if target.kind == "MeshExternalService":
                external.append(f"{readable_name(source.name)} to {target}")
            elif not servers:
                unknown.append(f"{readable_name(source.name)} to {target}")
            for server in servers:
                name, selector = _selector(server, reach.view)
                selectors[name] = selector
                allowed.setdefault(name, set()).update(_identity(source, caller) for caller, _ in ways)
    if denied and not allowed and not with_denied:
        items, notes = permissions(summary, reach, mesh, with_denied=True)
        return Suggestion(items, [f"{LOCKED_OUT}: calls from {format_names(denied)}", *notes])
    denied = [] if with_denied else denied
    items = [_permission(mesh, name, selectors[name], allowed[name]) for name in sorted(allowed)]
    notes = list(_permission_notes(reach, mesh, allowed, denied, unknown))
    if external:
        notes.append(
            f"omitted because they leave the mesh: calls from {format_names(external)}; if they pass an egress, "
            "allow each with `raftmesh mesh allow CALLER --to NAME`"
        )
    return Suggestion(items, notes)


def _permission_notes(
    reach: Reachability, mesh: str, own: Mapping[str, set[str]], denied: list[str], unknown: list[str]
) -> Iterator[str]:
    if denied:
        yield f"omitted because they are denied now, for some proxies or all: calls from {format_names(denied)}"
    if unknown:
        yield (
            "omitted because one side has no ready sidecar in this zone and mesh, or a route now leads elsewhere: "
            f"calls from {format_names(unknown)}"
        )
    if not any(caller.uris for caller in reach.paths.callers.values()):
        yield f"permissions have no effect until mTLS is enabled in mesh {mesh!r}"
    yield from _account_notes(reach, mesh, set().union(*own.values()))
    others = [policy for policy in reach.view.list(PERMISSION, mesh) if own and policy.name not in own]
    if staying := [policy.name for policy in others if policy.spec.rules]:
        yield f"these permissions continue to allow traffic until they are deleted: {format_names(staying)}"
    if replaced := [policy.name for policy in others if not policy.spec.rules]:
        yield (
            "these permissions use `from`, and lose their effect where a suggested one applies: "
            f"{format_names(replaced)}"
        )


def _account_notes(reach: Reachability, mesh: str, allowed: set[str]) -> Iterator[str]:
    """Yield which workloads the allowed ServiceAccounts stand for, and which of them cannot be told apart."""
    workloads: dict[str, set[str]] = {}
    accounts: dict[str, set[str]] = {}
    for source, callers in reach.callers.items():
        for uri in {uri for caller in callers.values() for uri in caller.uris} & allowed:
            if source.mesh == mesh and (account := account_in(uri)):
                workloads.setdefault(account, set()).add(readable_name(source.name))
                accounts.setdefault(readable_name(source.name), set()).add(account)
    # Calls are counted by Service, and any pod of its namespace can have the labels that it selects.
    for name, of_pods in sorted(accounts.items()):
        if len(of_pods) > 1:
            yield (
                f"{name} selects pods of the ServiceAccounts {format_names(of_pods)}, so each is allowed to make "
                "the calls of all; remove those that should not"
            )
    for account, names in sorted(workloads.items()):
        if len(names) > 1:
            yield (
                f"{format_names(names)} share the ServiceAccount {account}, so each may make the calls of the others; "
                "to prevent that, give them accounts of their own"
            )
        elif names != {account}:
            yield f"the ServiceAccount {account} is that of {format_names(names)}"


def _identity(source: Source, caller: Caller) -> str:
    """The SPIFFE ID of a caller; without mTLS, the one that the mesh's own CA would give it."""
    of_service = service_id(source.mesh, source.name)
    return caller.uris[0] if caller.uris and of_service not in caller.uris else of_service


def _selector(server: Server, view: View) -> tuple[str, Json]:
    """The name and the targetRef of the policy for an inbound, which also selects later proxies of its service."""
    facts, dataplane = server.inbound.facts, view.get(*server.key)
    assert dataplane is not None, "the paths are those of this view"
    if is_pod(dataplane) and (of_pods := _pod_selector(dataplane, facts.section, view)):
        return of_pods
    if facts.service and (labels := _labels_of(dataplane, facts.service, view)):
        is_only = len(required(dataplane.spec.networking).inbound) == 1
        name = facts.service if is_only else f"{facts.service}.{facts.section}"
        return _name(name), {"kind": "Dataplane", "labels": labels} | (
            {} if is_only else {"sectionName": facts.section}
        )
    if facts.service:
        return _name(facts.service), {"kind": "MeshSubset", "tags": {SERVICE_TAG: facts.service}}
    workload = dataplane.labels.get(WORKLOAD)
    namespace = {K8S_NAMESPACE: dataplane.namespace} if dataplane.namespace else {}
    which: Json = {"labels": {WORKLOAD: workload, **namespace}} if workload else {"name": dataplane.name}
    name = _name(f"{workload_name(dataplane.labels) or dataplane.name}.{facts.section}")
    return name, {"kind": "Dataplane", **which, "sectionName": facts.section}


def _pod_selector(dataplane: Resource[Dataplane], section: str, view: View) -> tuple[str, Json] | None:
    """Return the name and the targetRef for a pod's port; None if neither a MeshService nor an owner is known.

    It selects by the pod's labels, because its service tags change when Services are added or deleted.
    """
    inbounds = required(dataplane.spec.networking).inbound
    tags = next((inbound.tags or {} for inbound in inbounds if inbound.section == section), {})
    name = f"{tags.get(SERVICE_NAME)}.{dataplane.namespace}"
    service = MESH_SERVICE.get(view, dataplane.mesh, name)
    labels = dict(service.spec.selector.dataplane_tags or {}) if service and service.spec.selector else {}
    if not labels:
        name = owner_name(dataplane.labels)
        labels = {OWNER: dataplane.labels.get(OWNER, ""), K8S_NAMESPACE: dataplane.namespace}
    if not name:
        return None
    return _name(f"{name}.{section}"), {"kind": "Dataplane", "labels": labels, "sectionName": section}


def _labels_of(dataplane: Resource[Dataplane], service: str, view: View) -> dict[str, str]:
    """Return labels that select exactly a service's proxies; empty if there are none.

    This requires a mesh with only MeshServices, and proxies with equally many inbounds.
    """
    mesh = MESH.get(view, "", dataplane.mesh)
    if mesh is None or mesh.spec.mesh_services_mode != "Exclusive":
        return {}
    proxies = view.lookup("dataplane_by_service", dataplane.mesh, service)
    if len({len(required(view.get(*key)).spec.networking.inbound) for key in proxies}) > 1:
        return {}
    # Other labels, such as a version or a host, may differ for the next instance.
    for label in (WORKLOAD, "app", "app.kubernetes.io/name", "service"):
        value = dataplane.labels.get(label, "")
        # Any other namespace can use the same label.
        labels = {label: value} | ({K8S_NAMESPACE: dataplane.namespace} if dataplane.namespace else {})
        found = (set(view.lookup("by_label", "Dataplane", dataplane.mesh, *pair)) for pair in labels.items())
        if value and set.intersection(*found) == set(proxies):
            return labels
    return {}


def _name(service: str) -> str:
    """A valid name of a resource, different for different services."""
    if re.fullmatch(r"[a-z0-9]+([-.][a-z0-9]+)*", service) and len(service) <= 50:
        return f"observed-{service}"
    return f"observed-{re.sub('[^a-z0-9]+', '-', service.lower())[:36]}-{fnv1a64(service):016x}"


def _permission(mesh: str, name: str, selector: Json, identities: Iterable[str]) -> Json:
    allow = [{"spiffeID": {"type": "Exact", "value": identity}} for identity in sorted(identities)]
    spec = {"targetRef": selector, "rules": [{"default": {"allow": allow}}]}
    return {"type": PERMISSION, "mesh": mesh, "name": name, "spec": spec}


SUGGESTIONS: Mapping[str, Callable[[Summary, Reachability, str], Suggestion]] = {
    "reachable-backends": reachable_backends,
    "permissions": permissions,
}
