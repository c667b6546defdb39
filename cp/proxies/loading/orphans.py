"""Delete the learned destinations of workloads that have had no Dataplane for long, or whose Mesh was deleted."""

from typing import Any

from cp.runtime.reconciliation.controller import Context, Controller, single_key
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.kinds.mesh import MESH
from mesh.records import CALLED, DIRECT_ACCESS
from mesh.records.loading import Caller, has_proxies
from mesh.records.record import Record
from mesh.records.values import Called, DirectAccess
from mesh.resource import Resource
from mesh.view import View

# Records without a Dataplane that are kept for jobs that come back. A proxy may register under ever new names.
ORPHANS_MAX = 1_000
DELETED_AT_ONCE = 100
LOOK_S = 600.0


def outdated(view: View, oldest_ms: float) -> list[Resource]:
    """Return the learned records without a Dataplane that are too old, over the limit, or have no Mesh."""
    # Direct access is never renewed, so its age does not tell for how long the workload has been gone.
    return [*_outdated(view, CALLED, oldest_ms), *_outdated(view, DIRECT_ACCESS, 0)]


def _outdated(view: View, record_type: Record[Any], oldest_ms: float) -> list[Resource]:
    orphans = sorted(
        (record for record in record_type.all(view) if _is_orphan(view, record_type.value_of(record))),
        key=lambda orphan: -orphan.modified_ms,
    )
    return [
        orphan
        for rank, orphan in enumerate(orphans)
        if rank >= ORPHANS_MAX
        or orphan.modified_ms < oldest_ms
        or _lacks_mesh(view, record_type.value_of(orphan))
    ]


def _lacks_mesh(view: View, learned: Called | DirectAccess | None) -> bool:
    return learned is not None and MESH.get(view, "", learned.caller[0]) is None


def _is_orphan(view: View, learned: Called | DirectAccess | None) -> bool:
    return learned is None or not has_proxies(view, Caller(*learned.caller[:3]))


def reconcile(context: Context, key: None, view: View, now: float) -> Result:
    """Return the next batch of deletions of orphaned learned destinations.

    A running workload renews its record, so an old record means that its workload has long been gone.
    """
    oldest_s = context.live.clock.now() - 2 * context.config.xds_server.on_demand.unload_after
    records = outdated(view, oldest_s * 1000)[:DELETED_AT_ONCE]
    if not records:
        return None
    return Writes.of(view, {record.key: None for record in records}, "workloads are gone", is_progress=True)


CONTROLLER = Controller(
    name="forgotten-workloads",
    mode="zone",
    watches={"Mesh": lambda context, key, view: (None,) if view.get(*key) is None else ()},
    resync=single_key,
    resync_s=LOOK_S,
    reconcile=reconcile,
)
