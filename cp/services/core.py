"""Plans the writes that keep generated resources and service statuses in step with the view. No I/O.

    follow(view, changes)    mark what a change may affect
    step()                   derive some of it; True while there is more
    take(now, clock)         plan the due writes, each with the precondition of what it relied on
    pop_planned(key, view)   the planned write of a resource, once; a retry is planned again

Each mesh has its own engine and queue, and the meshes take turns: the backlog of one does not delay another.

A generated resource without proxies is kept for a grace period, marked by a label, as
its proxies may be restarting. A service is Unavailable meanwhile, and keeps its ports, identities and addresses.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace

import msgspec

from cp.runtime.reconciliation.work_queue import AT_ONCE, WorkQueue
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.services import ingresses, services
from cp.services.addresses import Addresses
from cp.services.ingresses import is_served
from cp.services.limits import CONNECTING_S, ROUND_KEYS, SLICE
from cp.services.proxies import WORKLOAD_MANAGER, wanted_workload
from cp.services.statuses import found_of, observe_service, status_of, without_proxies
from cp.write.checks import control_plane_of
from kds.epochs import current_epoch, first_index
from mesh.admission.admit import complete
from mesh.documents.codec import encode_value
from mesh.hostnames import SELECTORS
from mesh.kinds.base import required
from mesh.kinds.mesh import MESH
from mesh.kinds.observability.insights import ZONE_INGRESS_INSIGHT
from mesh.kinds.proxies import pods
from mesh.kinds.proxies.zoneproxy import ZoneServices
from mesh.kinds.services.meshservice import GENERATOR, MESH_SERVICE
from mesh.kinds.services.others import Workload
from mesh.kinds.services.slots import assign_slots, slot_table_in, split_slots, with_slots
from mesh.proxies.readiness import LABELLED_KINDS, is_serving, serving_labels
from mesh.proxies.unreachable import LAST_RESORT, with_unreachable_label
from mesh.resource import (
    DISPLAY_NAME,
    ENV,
    K8S_NAMESPACE,
    LEAVING,
    MANAGED_BY,
    ORIGIN,
    ROLE,
    ZONE,
    Resource,
    ResourceKey,
)
from mesh.transactions import require_unchanged
from mesh.view import Changes, IndexKey, View
from raftstore.types import Delete, Key, Precondition, Put, Write
from xds.engine import DerivationFailed, Engine, Query
from xds.engine.turns import Breakers, Turns
from xds.model.inputs.facts import vips_of

MANAGERS = {"MeshService": GENERATOR, "Workload": WORKLOAD_MANAGER}
KINDS = (*SELECTORS, "Workload", "ZoneServices", *LABELLED_KINDS)


@dataclass(slots=True)
class _OfMesh:
    """The derivations of one mesh, and its resources that may have to be written."""

    engine: Engine
    due: WorkQueue[ResourceKey] = field(default_factory=WorkQueue)


class Generators:
    """Computes a zone's generated resources and service statuses from a view.

    Args:
        breakers: Pass them if the generators share an event loop. `take` then skips meshes for which `step` has work
            left.

    Attributes:
        failures: The reason for each resource that could not be generated or stored.
        runs: The number of runs of each derivation, by name.
    """

    def __init__(self, config: Config, view: View, breakers: Breakers | None = None) -> None:
        self.failures: dict[ResourceKey, str] = {}
        self.runs: Counter[str] = Counter()
        self._breakers = breakers or Breakers()
        self._is_sliced = breakers is not None
        self._config = config
        self._view = view
        self._meshes: dict[str, _OfMesh] = {}
        self._turns = Turns()
        self._addresses = Addresses(config.ipam)
        self._has_address: dict[ResourceKey, str] = {}
        self._watched: dict[ResourceKey, tuple[Query, ...]] = {}
        self._leaving: dict[ResourceKey, float] = {}  # when to delete it, by the clock of `take`
        self._abandoned: dict[ResourceKey, float] = {}  # when to forget its established instances
        # The deadlines of debounced writes (`_pause_s`), by the same clock.
        self._paused_s: dict[ResourceKey, float] = {}
        self._planned: dict[ResourceKey, tuple[Write, Precondition]] = {}
        for kind in KINDS:
            for resource in view.list(kind):
                self._enqueue(resource.key)
                self._reserve_address(resource)
        self._enqueue_listed(
            view.listed("dataplane_by_service", "dataplane_by_role", "dataplane_by_workload")
        )

    def __len__(self) -> int:
        """Number of generated resources."""
        return len(self._watched)

    def _reserve_address(self, stored: Resource) -> None:
        """Keep a destination's virtual IP from a new one whose turn comes first."""
        if stored.kind in SELECTORS and not pods.is_of_service(stored.labels):
            for address in vips_of(stored)[:1]:
                self._has_address[stored.key] = self._addresses.claim(stored.key, address)

    def _of(self, mesh: str) -> _OfMesh:
        if mesh not in self._meshes:
            engine = Engine(self._view, self._breakers if self._is_sliced else None, mesh)
            engine.runs = self.runs
            self._meshes[mesh] = _OfMesh(engine)
        return self._meshes[mesh]

    # --- following --------------------------------------------------------------------------------

    def follow(self, view: View, changes: Changes) -> None:
        """Move to a newer view."""
        self._view = view
        for mesh_state in self._meshes.values():
            mesh_state.engine.begin(view, changes if mesh_state.engine.reads_any(changes) else Changes.none())
        self.resume()
        for key in changes.keys:
            if key.kind in KINDS:
                self._enqueue(key)
            elif key.kind == "ZoneIngressInsight" and current_epoch(view):
                self._enqueue(key._replace(kind="ZoneIngress"))
        self._enqueue_listed(changes.index_keys)

    def _enqueue_listed(self, index_keys: Iterable[IndexKey]) -> None:
        """Queue the resources that are generated for the Dataplanes under some index keys."""
        for index_key in index_keys:
            match index_key:
                case "dataplane_by_service" | "dataplane_by_role", str(mesh), str(service):
                    self._enqueue(ResourceKey("MeshService", mesh, service))
                case "dataplane_by_workload", str(mesh), str(workload):
                    self._enqueue_workload(mesh, workload)

    def resume(self) -> None:
        """Queue the meshes that have pending derivations, including a mesh that was halted."""
        for mesh, mesh_state in self._meshes.items():
            if mesh_state.engine.pending:
                self._turns.add(mesh)

    def step(self) -> bool:
        """Run some derivations of the mesh whose turn it is. Returns True while there are more."""
        if not self._turns:
            return False
        mesh = self._turns.take()
        mesh_state = self._of(mesh)
        before = mesh_state.engine.ran
        with self._breakers.running(mesh):
            for query in mesh_state.engine.step(SLICE):
                mesh_state.due.add(_key_of(query))
        self._turns.charge(mesh, mesh_state.engine.ran - before)
        if mesh_state.engine.pending and not mesh_state.engine.halted:
            self._turns.add(mesh)
        elif not len(mesh_state.engine) and not len(mesh_state.due):
            del self._meshes[mesh]
            self._turns.forget(mesh)
        return bool(self._turns)

    def next_s(self) -> float | None:
        """When the next write is due, by the clock of `take`; None if only a change can make one due."""
        running = [mesh_state for mesh_state in self._meshes.values() if not mesh_state.engine.halted]
        times = (AT_ONCE if mesh_state.engine.pending else mesh_state.due.next_s() for mesh_state in running)
        return min((due_s for due_s in times if due_s is not None), default=None)

    def _enqueue_workload(self, mesh: str, name: str) -> None:
        """Queue a Workload, and the MeshService for Dataplanes that have its label but no service tag."""
        self._enqueue(ResourceKey("Workload", mesh, name))
        self._enqueue(ResourceKey("MeshService", mesh, name))

    def _enqueue(self, key: ResourceKey) -> None:
        self._of(key.mesh).due.add(key)
        if key not in self._watched:
            self._turns.add(key.mesh)
            self._watched[key] = _queries_of(key)
            for query in self._watched[key]:
                self._of(key.mesh).engine.watch(query)

    def _forget(self, key: ResourceKey) -> None:
        for query in self._watched.pop(key, ()):
            self._of(key.mesh).engine.unwatch(query)
        self._turns.add(key.mesh)  # its next step drops the results
        self._addresses.release(key, self._has_address.pop(key, None))
        self._leaving.pop(key, None)
        self._abandoned.pop(key, None)
        self._paused_s.pop(key, None)

    # --- writing ----------------------------------------------------------------------------------

    def take(
        self, now_s: int, clock_s: float, quarantined: Collection[ResourceKey] = ()
    ) -> Iterator[tuple[ResourceKey, Write, Precondition]]:
        """Plan and yield the due writes.

        Args:
            now_s: The time in Unix seconds.
            clock_s: The time of a monotonic clock, in seconds.
            quarantined: Resources that the view omits or replaces by a substitute. They are not written.
        """
        due: list[ResourceKey] = []
        for mesh_state in self._meshes.values():
            if not self._is_sliced:
                due += mesh_state.due.take(clock_s)
            elif not mesh_state.engine.pending and not mesh_state.engine.halted:
                due += mesh_state.due.take(clock_s, ROUND_KEYS)
        for key in sorted(due):
            self.failures.pop(key, None)
            self._planned.pop(key, None)
            write = None if key in quarantined else self._write(key, now_s, clock_s)
            self._of(key.mesh).due.done(key)
            if write is not None:
                self._planned[key] = write, require_unchanged(self._view, key)
                yield key, *self._planned[key]

    def pop_planned(self, key: ResourceKey, view: View) -> tuple[Write, Precondition] | None:
        """Return the planned write of a resource. If there is none, or it is outdated, mark the resource as due."""
        planned = self._planned.pop(key, None)
        if planned is not None and planned[1] == require_unchanged(view, key):
            return planned
        if key not in self.failures:
            self._enqueue(key)
        return None

    def refused(self, key: ResourceKey, reason: str) -> None:
        """Record that the store permanently rejected a write. It is retried when the resource's inputs change."""
        self.failures[key] = f"the store refuses what is generated for it: {reason}"

    def _write(self, key: ResourceKey, now_s: int, clock_s: float) -> Write | None:
        stored = self._view.get(*key)
        try:
            wanted = self._wanted(key, stored, clock_s)
        except DerivationFailed as failed:
            self.failures[key] = failed.summary
            return None  # keep the stored resource; it is queued again when an input changes
        if wanted is None and key.kind == "ZoneServices":
            if key.name not in ingresses.PARTS or MESH.get(self._view, "", key.mesh) is None:
                self._forget(key)
            return None if stored is None else Delete(Key(*key))
        if wanted is None:
            if stored is None:
                if key.kind != "MeshService" or not self._has_dataplanes(*key[1:]):
                    self._forget(key)  # else it is kept, as its mesh may generate MeshServices later
                return None
            if key.kind == "MeshService" and not self._of(key.mesh).engine.get(services.generates, key.mesh):
                return Delete(Key(*key))  # the user switched them off: no proxy is about to return
            if stored.labels.get(MANAGED_BY) == pods.MANAGER:
                return Delete(Key(*key))  # the last pod of a workload is gone, not just disconnected
            return self._leave(stored, now_s, clock_s)
        self._leaving.pop(key, None)
        if stored is not None and (stored.labels, stored.spec, stored.status) == (
            wanted.labels,
            wanted.spec,
            wanted.status,
        ):
            return None
        pause_s = _pause_s(stored, wanted)
        if pause_s and clock_s < self._paused_s.setdefault(key, clock_s + pause_s):
            self._of(key.mesh).due.add(key, self._paused_s[key])
            return None
        self._paused_s.pop(key, None)
        return Put(Key(*key), encode_value(wanted))

    def _has_dataplanes(self, mesh: str, service: str) -> bool:
        indexes = ("dataplane_by_workload", "dataplane_by_service", "dataplane_by_role")
        return any(self._view.is_listed(index, mesh, service) for index in indexes)

    def _leave(self, stored: Resource, now_s: int, clock_s: float) -> Write | None:
        """Mark a resource without proxies; delete it at the end of the grace period."""
        marked = without_proxies(stored)
        if not stored.labels.get(LEAVING, "").isdecimal():
            marked = replace(marked, labels={**stored.labels, LEAVING: str(now_s)})
        if marked != stored:
            return Put(Key(*stored.key), encode_value(marked))
        ends_s = self._leaving.setdefault(
            stored.key, clock_s + self._config.mesh_service.deletion_grace_period
        )
        if ends_s <= clock_s:
            return Delete(Key(*stored.key))
        self._of(stored.mesh).due.add(stored.key, ends_s)
        return None

    # --- what is wanted ---------------------------------------------------------------------------

    def _wanted(self, key: ResourceKey, stored: Resource | None, clock_s: float) -> Resource | None:
        """The desired resource; None if it should not exist."""
        resource = stored
        if key.kind == "ZoneServices":
            return self._part(key, stored)
        if key.kind in LABELLED_KINDS:
            if stored is None or not self._is_local(stored):
                return stored
            resource = replace(
                stored, labels=serving_labels(stored, serving=self._of(key.mesh).engine.get(is_served, *key))
            )
            return self._ingress(resource) if key.kind == "ZoneIngress" else resource
        if stored is None or self._is_ours(stored):
            resource = self._generated(key, stored)
        if resource is None or stored is None or key.kind not in SELECTORS:
            return resource
        status = self._of(key.mesh).engine.get(found_of, *key)
        address = next(iter(vips_of(stored)), None)
        if address is None or not pods.is_of_service(stored.labels):  # Kubernetes gives it to a Service
            address = self._has_address[key] = self._addresses.claim(key, address)
        is_local = self._is_local(stored)
        if key.kind == "MeshService" and is_local and not self._is_ours(stored):
            resource = replace(resource, spec=observe_service(resource.spec, status.proxies))
        if key.kind == "MeshService" and is_local:
            labels = with_unreachable_label(resource, LAST_RESORT if status.proxies.unreachable else "")
            labels.pop(ROLE, None)
            labels |= {ROLE: status.role} if status.role else {}
            if (slotted := status.slotted) is not None:
                # A starting instance counts, so that the ingresses have its filter chain before a caller selects it.
                size_min = status.proxies.counts.total
                table = assign_slots(slot_table_in(stored.labels), slotted.dataplanes, size_min)
                labels = with_slots(labels, table, split_slots(table, slotted.share, slotted.new))
            resource = replace(resource, labels=labels)
        if key.kind == "MeshService" and self._is_ours(stored):
            status = msgspec.structs.replace(status, established=self._established(key, clock_s))
        return replace(resource, status=status_of(stored, status, address, local=is_local))

    def _established(self, key: ResourceKey, clock_s: float) -> tuple[str, ...]:
        """Return a service's established instances. If all are gone, they may return within the grace period."""
        generated = required(self._of(key.mesh).engine.get(services.wanted_service, key.mesh, key.name))
        if not generated.is_abandoned:
            self._abandoned.pop(key, None)
            return generated.established
        ends_s = self._abandoned.setdefault(key, clock_s + self._config.mesh_service.deletion_grace_period)
        if ends_s <= clock_s:
            return ()
        self._of(key.mesh).due.add(key, ends_s)
        return generated.established

    def _ingress(self, stored: Resource) -> Resource:
        if self._predates_restore(stored.name):
            return stored
        engine = self._of(stored.mesh).engine
        label = engine.get(ingresses.unreachable_label_of, stored.name)
        stored = replace(stored, labels=with_unreachable_label(stored, label))
        found = engine.get(ingresses.services_behind, stored.name)
        if found is None:
            return stored
        for mesh in found.apart:
            self._enqueue_parts(mesh)
        if found.failed:
            self.failures[stored.key] = (
                f"the services of the mesh {found.failed[0]} cannot be derived; the previous ones remain in effect"
            )
        kept = (service for service in stored.spec.available_services if service.mesh in found.failed)
        services = (*found.services, *kept)
        return replace(stored, spec=msgspec.structs.replace(stored.spec, available_services=services))

    def _part(self, key: ResourceKey, stored: Resource | None) -> Resource | None:
        """Return the desired ZoneServices shard; None if empty. Other zones' copies, named differently, are kept."""
        if key.name not in ingresses.PARTS:
            return stored
        if stored is not None:
            self._enqueue_parts(key.mesh)
        services = self._of(key.mesh).engine.get(ingresses.services_of_part, key.mesh, key.name)
        labels = {ORIGIN: "zone", ZONE: zone_name(self._config, self._view)}
        return Resource(*key, labels, ZoneServices(services)) if services else None

    def _enqueue_parts(self, mesh: str) -> None:
        for key in (ResourceKey("ZoneServices", mesh, name) for name in ingresses.PARTS):
            if key not in self._watched:
                self._enqueue(key)

    def _predates_restore(self, ingress: str) -> bool:
        """Return whether a ZoneIngress's insight dates from before the last restore.

        Such an ingress may be gone, and a write would tell other zones that it exists.
        """
        insight = ZONE_INGRESS_INSIGHT.get(self._view, "", ingress)
        return insight is not None and insight.version < first_index(self._view)

    def _generated(self, key: ResourceKey, stored: Resource | None) -> Resource | None:
        resource = stored or Resource(*key, labels=_first_labels(key))
        if key.kind == "MeshService":
            # Policies and clients select it by this label.
            resource = replace(resource, labels={**resource.labels, DISPLAY_NAME: key.name})
            generated = self._of(key.mesh).engine.get(services.wanted_service, key.mesh, key.name)
            if generated is None:
                return None
            spec = generated.spec
            resource = replace(
                resource, spec=services.without_pods(spec) if self._config.on_kubernetes else spec
            )
        elif key.kind == "Workload":
            status = self._of(key.mesh).engine.get(wanted_workload, key.mesh, key.name)
            if status is None:
                return None
            resource = replace(resource, spec=Workload(), status=status)
        else:
            return stored
        if stored is None:
            return complete(resource, control_plane_of(self._config, self._view))
        return replace(resource, labels={k: v for k, v in resource.labels.items() if k != LEAVING})

    def _is_ours(self, stored: Resource) -> bool:
        """Return whether this zone's generators created a resource."""
        manager = stored.labels.get(MANAGED_BY)
        is_of_pods = stored.kind == "Workload" and manager == pods.MANAGER
        return (is_of_pods or manager == MANAGERS.get(stored.kind)) and self._is_local(stored)

    def _is_local(self, stored: Resource) -> bool:
        return stored.zone in ("", zone_name(self._config, self._view))


def _first_labels(key: ResourceKey) -> dict[str, str]:
    """The labels of a new resource. Only the workloads of pods have a dot in their names, before the namespace."""
    name, _, namespace = key.name.rpartition(".")
    if key.kind == "Workload" and name:
        return {MANAGED_BY: pods.MANAGER, DISPLAY_NAME: name, K8S_NAMESPACE: namespace, ENV: pods.KUBERNETES}
    return {MANAGED_BY: MANAGERS.get(key.kind, "")}


def _pause_s(stored: Resource | None, wanted: Resource) -> float:
    """Return the debounce delay of a write in seconds, within which further changes are merged into it."""
    if wanted.kind == "ZoneIngress":
        return ingresses.PAUSE_S if stored is None or is_serving(stored) == is_serving(wanted) else 0.0
    if not MESH_SERVICE.owns(wanted) or wanted.status is None or stored is None or stored.status is None:
        return 0.0
    before, counts = stored.status.dataplane_proxies, wanted.status.dataplane_proxies
    if not 0 < before.connected < counts.connected < counts.total:
        return 0.0
    status = msgspec.structs.replace(wanted.status, dataplane_proxies=before)
    is_rest_equal = (before.healthy, before.total) == (counts.healthy, counts.total)
    return CONNECTING_S if is_rest_equal and replace(wanted, status=status) == stored else 0.0


def _queries_of(key: ResourceKey) -> tuple[Query, ...]:
    kind, mesh, name = key
    if kind == "ZoneIngress":
        return (
            ingresses.services_behind.query(name),
            ingresses.unreachable_label_of.query(name),
            is_served.query(*key),
        )
    if kind == "MeshZoneAddress":
        return (is_served.query(*key),)
    if kind == "ZoneServices":
        return (ingresses.services_of_part.query(mesh, name),) if name in ingresses.PARTS else ()
    if kind == "Workload":
        return (wanted_workload.query(mesh, name),)
    query = found_of.query(kind, mesh, name)
    return (services.wanted_service.query(mesh, name), query) if kind == "MeshService" else (query,)


def _key_of(query: Query) -> ResourceKey:
    """The resource that a derivation's result belongs to."""
    args = [str(arg) for arg in query.args]
    if query.derivation is services.wanted_service:
        return ResourceKey("MeshService", *args)
    if query.derivation is wanted_workload:
        return ResourceKey("Workload", *args)
    if query.derivation is ingresses.services_of_part:
        return ResourceKey("ZoneServices", *args)
    if query.derivation in (ingresses.services_behind, ingresses.unreachable_label_of):
        return ResourceKey("ZoneIngress", "", *args)
    return ResourceKey(*args)
