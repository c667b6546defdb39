"""Replaces the routes and MeshServices that canaries of cluster version 2 have left by version splits (ADR 204)."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator

import msgspec

from cp.guards.canary import split_at
from cp.guards.changes import plan_contents
from cp.guards.routes import Routes, backend_refs
from cp.guards.splits import has_running_canary, is_split, split_content
from cp.guards.versions import Versions, selecting
from cp.http_errors import Problem
from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from cp.runtime.settings.schema import Config
from cp.write.checks import control_plane_of
from cp.write.plan import Plan
from cp.write.writer import allow_everything, run_check
from mesh.admission.labels import check_delete
from mesh.documents.codec import to_document
from mesh.features import Feature
from mesh.records import CLUSTER_VERSION, GUARD
from mesh.records.guards import Content
from mesh.records.record import RECORD_KIND
from mesh.registry import POLICY_KINDS, ROUTE_KINDS
from mesh.resource import CANARY, Resource
from mesh.view import View

log = logging.getLogger(__name__)
_KINDS = ("MeshService", *sorted(ROUTE_KINDS))
_RETRY_S = 10.0


def plan_upgrade(view: View, mesh: str, service: str, config: Config) -> Plan:
    """Plan the writes after which the versions of a service have the same shares, without resources of their own.

    Raises:
        Problem: The service does not exist, or a write is refused.
    """
    control_plane = control_plane_of(config, view)
    keys = (key for kind in _KINDS for key in view.lookup("by_label", kind, mesh, CANARY, service))
    labelled = filter(None, (view.get(*key) for key in keys))
    leftovers = [resource for resource in labelled if not check_delete(resource, control_plane)]
    contents: list[Content] = []
    version_keys = {key for resource in leftovers for key in _version_keys(resource, service)}
    if len(version_keys) == 1:
        key = version_keys.pop()
        # No version has this value, so all rules that name one count as rules for a stable version.
        routes = Routes(view, Versions(view, mesh, service, f"{key}=*", control_plane), control_plane)
        edits = list(routes.at(100))
        # Rules that differ were written by a user, and one split cannot replace them.
        if len(routes.version_shares) == 1:
            (shares,) = routes.version_shares
            newest, share = shares[-1]
            versions = Versions(view, mesh, service, f"{key}={newest}", control_plane)
            split = split_at(versions, share, versions.other_than(dict(shares)))
            contents = [*edits, split_content(split, control_plane)]
    rerouted = plan_contents(view, contents, config, allow_everything).view
    for resource in leftovers:
        if resource.kind != "MeshService":
            continue
        # One that is still in use becomes the user's, so that the routes to it are never edited again.
        labels = {key: value for key, value in resource.labels.items() if key != CANARY}
        kept = to_document(resource) | {"labels": labels}
        contents.append(Content(resource.key, kept if _is_mentioned(rerouted, resource) else None))
    made = plan_contents(view, contents, config, allow_everything)
    for content in contents:
        made.depend_on(content.key)
    return made


def _version_keys(leftover: Resource, service: str) -> Iterator[str]:
    """Yield the tag or label by which a resource selects versions."""
    if leftover.kind != "MeshService":
        for ref in backend_refs(to_document(leftover)):
            yield from (ref.get("tags") or ()) if ref.get("name") == service else ()
        return
    for key, value in selecting(leftover.spec.selector).items():
        if leftover.name.endswith(re.sub("[^a-z0-9]+", "-", f"-{value}".lower())):
            yield key


def _is_mentioned(view: View, service: Resource) -> bool:
    """Return whether a policy or an outbound may refer to a MeshService."""
    name = msgspec.json.encode(service.name)
    resources = (
        resource for kind in (*POLICY_KINDS, "Dataplane") for resource in view.list(kind, service.mesh)
    )
    return any(name in msgspec.json.encode(resource.spec) for resource in resources)


def _services(view: View) -> set[tuple[str, str]]:
    """Return the mesh and name of each service that had a canary to a version before the upgrade."""
    if not Feature.VERSION_SPLITS.is_enabled(view):
        return set()
    # The label of a leftover is no proof: users can set it, and must not direct the control plane's own writes.
    return {
        (guard.meshes[0], guard.canary.service)
        for guard in GUARD.values(view)
        if guard.canary and "=" in guard.canary.to and not any(is_split(own.key) for own in guard.resources)
    }


async def _reconcile(context: Context, service: tuple[str, str], view: View, now: float) -> Result:
    if has_running_canary(view, *service):
        return now + _RETRY_S
    try:
        made = await run_check(lambda base: plan_upgrade(base, *service, context.config), view)
    except Problem as refused:
        log.warning("the resources of an earlier canary in mesh %s for %s stay: %s", *service, refused.detail)
        return None
    if not made.writes:
        return None
    return Writes(
        tuple(made.writes), tuple(made.preconditions), "versions no longer need routes or MeshServices"
    )


CONTROLLER: Controller[tuple[str, str]] = Controller(
    name="canary-upgrade",
    watches={RECORD_KIND: lambda state, key, view: _services(view) if CLUSTER_VERSION.matches(key) else ()},
    reconcile=_reconcile,
)
