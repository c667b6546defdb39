"""Writes version splits, and deletes each once it no longer has an effect.

A split lists the versions that lost, and not their instances, because a failed pod comes back under another name.
Routes that name the winner would leave the service without endpoints after the next ordinary deployment. With only a
lower priority for the standby, one unhealthy instance of two would send 30% of the traffic to a failed version.
"""

from collections.abc import Iterable

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from cp.write.checks import Allowed
from cp.write.operations import PutOp
from cp.write.plan import Plan
from cp.write.planner import check_put
from mesh.admission.labels import ControlPlane
from mesh.kinds.base import required
from mesh.records import GLOBAL_VERSION_SPLIT, GUARD, VERSION_SPLIT, is_split
from mesh.records.guards import Content
from mesh.records.record import RECORD_KIND, resource_of
from mesh.records.version_splits import VersionSplit, split_suffix
from mesh.resource import CANARY, ResourceKey
from mesh.view import View
from observe.guards import limits
from observe.guards.routes import new_route
from observe.guards.versions import instances_of, tags_of


def split_content(split: VersionSplit, control_plane: ControlPlane) -> Content:
    """Return the write that stores a split. Global's is sent to the zones."""
    record = GLOBAL_VERSION_SPLIT if control_plane.mode == "global" else VERSION_SPLIT
    suffix = split_suffix(split.mesh, split.service)
    return Content(record.key(suffix), record.document(split, suffix))


def put_split(made: Plan, content: Content, allowed: Allowed) -> None:
    """Add a `split_content` to a transaction. Raises Problem if the user may not route the service's traffic."""
    resource = resource_of(required(content.document))
    split = required(VERSION_SPLIT.value_of(resource))
    _authorize(made, split.mesh, split.service, allowed)
    made.put(resource)


def delete_splits(made: Plan, mesh: str, service: str, allowed: Allowed) -> None:
    """Add the deletion of a service's splits to a transaction, except for a copy of Global's. Raises as `put_split`."""
    _authorize(made, mesh, service, allowed)
    for record in (VERSION_SPLIT, GLOBAL_VERSION_SPLIT):
        stored = record.stored(made.base, split_suffix(mesh, service))
        if stored is not None and stored.origin != "global":
            made.depend_on(stored.key)
            made.delete(stored.key)


def _authorize(made: Plan, mesh: str, service: str, allowed: Allowed) -> None:
    """Raise Problem unless the user may write a route for all callers of a service, since a split affects them all."""
    to = {"targetRef": {"kind": "MeshService", "name": service}, "rules": [{"matches": [{}], "default": {}}]}
    route = new_route(made.base, "MeshHTTPRoute", mesh, service, [to], made.control_plane)
    document = required(route.document)
    # The route is never stored, and the name of a service may be too long for a label.
    del document["labels"][CANARY]
    check_put(made.base, PutOp(document), made.config, allowed=allowed)


def has_running_canary(view: View, mesh: str, service: str) -> bool:
    """Return whether a canary of a service has not ended yet."""
    running = (guard for guard in GUARD.values(view) if guard.state == "watching" and mesh in guard.meshes)
    return any(guard.canary and guard.canary.service == service for guard in running)


class Expiry:
    """Deletes the splits whose instances have all been in one subset for a while.

    The delay lets a failed version stay on standby while its only instance, or the only stable one, restarts.
    """

    def __init__(self, context: Context | None = None) -> None:
        self._idle_since: dict[ResourceKey, float] = {}

    def changed(self, key: ResourceKey, view: View) -> Iterable[ResourceKey]:
        """Return a changed record if it is a split."""
        return (key,) if is_split(key) else ()

    def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        """Return the deletion of a split, or the time of its next check."""
        idle_since = self._idle_since.pop(key, now)
        stored = view.get(*key)
        # Only Global sees the instances of all zones.
        if stored is None or stored.origin == "global" or (split := VERSION_SPLIT.value_of(stored)) is None:
            return None
        instances = instances_of(view, split.mesh, split.service)
        subsets = {split.subset_of(tags_of(dataplane, split.service)) for dataplane in instances}
        if len(subsets) > 1 or has_running_canary(view, split.mesh, split.service):
            return now + limits.SPLIT_CHECK_S
        self._idle_since[key] = idle_since
        if now < idle_since + limits.SPLIT_IDLE_S:
            return now + limits.SPLIT_CHECK_S
        return Writes.of(view, {key: None}, "a version split has expired")


CONTROLLER: Controller[ResourceKey] = Controller(
    name="version-splits", state=Expiry, watches={RECORD_KIND: Expiry.changed}, reconcile=Expiry.reconcile
)
