"""Drain an instance for maintenance, and end that.

A Dataplane is deleted with its insight when its proxy stops, so the drain is a record of its own. The insight has a
copy, because readiness is computed from insights, also on Global.
"""

import hashlib

from msgspec.structs import replace

from cp.http_errors import Problem
from cp.limits import INDEX_WAIT_S, WRITE_RACES_MAX
from cp.proxies.lifecycle.presence import newest
from cp.runtime.provenance import request_id
from cp.runtime.reconciliation.controller import Context, Controller, single_key
from cp.runtime.reconciliation.reconciler import Result, Writes
from cp.runtime.view.live import LiveView
from mesh.kinds.observability.insights import Drain
from mesh.kinds.proxies.pods import is_pod
from mesh.proxies.insights import insight_key, registered_version
from mesh.proxies.readiness import closed_ports_in, held_roles_in, takes_traffic
from mesh.records import DRAINED
from mesh.records.values import DrainedInstance
from mesh.resource import WORKLOAD, Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftmesh_api.drains import DrainRequest
from raftstore.port import Store
from raftstore.types import Delete, Key, Precondition, Txn, Write

TITLE = "Could not change the drain"
# The drains that a mesh keeps for instances without a Dataplane. A proxy may register under ever new names.
ABSENT_MAX = 1_000
DELETED_AT_ONCE = 100
CLEANUP_S = 600.0


def recorded_drain(view: View, key: ResourceKey) -> Drain | None:
    """Return the drain of a Dataplane, which need not exist; None if it is not drained."""
    record = DRAINED.get(view, _suffix(key))
    return None if record is None else Drain(record.reason, record.actor)


def _suffix(key: ResourceKey) -> str:
    return hashlib.sha256(f"{key.mesh}/{key.name}".encode()).hexdigest()[:32]


async def change_drain(
    store: Store, live: LiveView, key: ResourceKey, request: DrainRequest, actor: str
) -> None:
    """Begin or end a drain, and return when this worker's view has it. Raises Problem and StoreError."""
    for _ in range(WRITE_RACES_MAX):
        view = await live.confirmed()
        txn = plan_drain(view, key, request, actor)
        if txn is None:
            return
        outcome = await store.submit(txn)
        if outcome.applied:
            await live.wait_for(outcome.index, INDEX_WAIT_S)
            return
    raise Problem(503, TITLE, "write conflict: the instances keep changing; retry")


def plan_drain(view: View, key: ResourceKey, request: DrainRequest, actor: str) -> Txn | None:
    """Return the transaction that begins or ends a drain; None if nothing would change.

    Raises:
        Problem: The Dataplane does not exist (404), or cannot be drained (409).
    """
    dataplane = view.get(*key)
    insight = view.get(*insight_key(key))
    recorded = recorded_drain(view, key)
    if dataplane is None and recorded is None:
        detail = f"name: mesh {key.mesh!r} has no Dataplane {key.name!r}; see `raftmesh get dataplanes`"
        raise Problem(404, TITLE, detail)
    # An operator repeats the command to wait for open calls again.
    reason = request.reason or (recorded.reason if recorded else "")
    drain = Drain(reason, actor) if request.drained else None
    if drain == recorded and (insight is None or insight.spec.drain == drain):
        return None

    preconditions = [require_unchanged(view, insight_key(key))]
    writes: list[Write] = []
    if drain is None:
        writes.append(Delete(Key(*DRAINED.key(_suffix(key)))))
    else:
        record = DrainedInstance(key.mesh, key.name, reason, actor)
        writes.append(put_of(DRAINED.resource(record, _suffix(key))))
    if drain is not None and dataplane is not None:
        _check_drainable(dataplane, insight)
        if not request.force:
            preconditions += _require_other_instances(view, dataplane)
    if insight is not None:
        spec = replace(insight.spec, drain=drain, registered_version=registered_version(insight))
        writes.append(put_of(Resource(*insight.key, spec=spec)))
    cause = f"drain {key.name}" if drain else f"end the drain of {key.name}"
    return Txn(tuple(writes), tuple(preconditions), actor, request_id(), cause[:200])


def _check_drainable(dataplane: Resource, insight: Resource | None) -> None:
    if is_pod(dataplane):
        obstacle = "is a pod, whose readiness Kubernetes decides; use `kubectl drain`, or delete the pod"
    elif not getattr(dataplane.spec.networking, "inbound", ()):
        obstacle = "has no inbounds to take out of load balancing; stop its proxy, which drains it"
    elif newest(insight) is None:
        obstacle = "has never connected; start its proxy first, or delete its Dataplane"
    else:
        return
    raise Problem(409, TITLE, f"name: {dataplane.name!r} {obstacle}")


def _require_other_instances(view: View, dataplane: Resource) -> set[Precondition]:
    """Return the preconditions that each service of an instance keeps another ready one. Raises Problem (409)."""
    preconditions = set()
    for service in sorted(_ready_services(view, dataplane.key)):
        keys = (
            *view.lookup("dataplane_by_service", dataplane.mesh, service),
            *view.lookup("dataplane_by_role", dataplane.mesh, service),
            *view.lookup("by_label", "Dataplane", dataplane.mesh, WORKLOAD, service),
        )
        others = (key for key in keys if key != dataplane.key and service in _ready_services(view, key))
        if (other := next(others, None)) is None:
            remedy = (
                "move that role to another one" if service in dataplane.spec.roles else "start another one"
            )
            detail = (
                f"name: {dataplane.name!r} is the last ready instance of {service} in this zone; "
                f"{remedy}, or add --force if another zone takes over, or if failed calls are acceptable"
            )
            raise Problem(409, TITLE, detail)
        # Otherwise, the last two instances could be drained at the same time.
        preconditions.add(require_unchanged(view, insight_key(other)))
    return preconditions


def _ready_services(view: View, key: ResourceKey) -> set[str]:
    """Return the services and roles that a connected proxy is ready for. An untagged inbound serves its workload."""
    dataplane = view.get(*key)
    insight = view.get(*insight_key(key))
    if dataplane is None or insight is None or not insight.spec.is_online:
        return set()
    closed = closed_ports_in(dataplane, insight)
    workload = dataplane.labels.get(WORKLOAD, dataplane.name)
    inbounds = dataplane.spec.networking.inbound
    services = {inbound.service or workload for inbound in inbounds if takes_traffic(inbound, closed)}
    roles = {role for role, is_held in held_roles_in(dataplane, insight).items() if is_held}
    return services | roles if services else services


def outdated_drains(view: View) -> list[Resource]:
    """Return the drain records of deleted meshes, and the oldest ones beyond ABSENT_MAX."""
    absent: dict[str, list[Resource]] = {}
    for stored in sorted(DRAINED.all(view), key=lambda stored: -stored.version):
        record = DRAINED.value_of(stored)
        if record is not None and view.get("Dataplane", record.mesh, record.name) is None:
            absent.setdefault(record.mesh, []).append(stored)
    outdated = []
    for mesh, records in absent.items():
        outdated += records[ABSENT_MAX:] if view.get("Mesh", "", mesh) else records
    return outdated


def _delete_outdated(context: Context, key: None, view: View, now: float) -> Result:
    records = outdated_drains(view)[:DELETED_AT_ONCE]
    if not records:
        return None
    return Writes.of(
        view, {record.key: None for record in records}, "drained instances are gone", is_progress=True
    )


CONTROLLER = Controller(
    name="outdated-drains",
    mode="zone",
    watches={"Mesh": lambda context, key, view: (None,) if view.get(*key) is None else ()},
    resync=single_key,
    resync_s=CLEANUP_S,
    reconcile=_delete_outdated,
)
