"""Record the resources that block or break configuration generation in a worker, and resume halted meshes.

    a mesh is halted        find the resource, quarantine it, resume
    a derivation fails      find the resource and report it, for as long as it fails; quarantine it if it is invalid
    a generator fails       report its resource
    a resource has changed  delete the record about its earlier version

Every worker does this for itself; the first record about a resource counts for all.
The controller submits its own writes, because it needs each outcome before its next sandboxed run.
"""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from cp.isolation import limits
from cp.isolation.offenders import Offender, choose_substitute, find_offender
from cp.isolation.sandbox import Experiment, Inconclusive, run_sandboxed
from cp.proxies.lifecycle.connections import Connections
from cp.runtime.metrics import Metrics
from cp.runtime.reconciliation.controller import Context, Controller, Placement, single_key
from cp.runtime.reconciliation.reconciler import Writes
from mesh.admission.validation import stored_errors
from mesh.documents.codec import encode_value
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.zoneproxy import ZONE_EGRESS, ZONE_INGRESS
from mesh.proxies.types import INSIGHT_OF_KIND, TYPE_OF_KIND
from mesh.quarantine.failures import failures, record_key, record_of, recorded_failures
from mesh.quarantine.substitutes import effective
from mesh.records.values import GENERATORS, Failure
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import Changes, View
from raftstore.errors import Compacted, StoreError
from raftstore.types import Delete, Key
from xds.config_source import NodeInfo
from xds.engine.errors import FAILED_WITH
from xds.engine.turns import SHARED, Breakers

log = logging.getLogger(__name__)

RETRY_S = 1.0
MESH_QUARANTINED = "its Mesh is quarantined"


def halt_quarantined_meshes(view: View, breakers: Breakers) -> None:
    """Halt each mesh whose Mesh resource is quarantined without a substitute, and resume it when that is resolved.

    No configuration can be derived without the Mesh.
    """
    present = failures(view).values()
    meshes = {f.key.name for f in present if f.key.kind == "Mesh" and f.quarantined and not f.substitute}
    for mesh in meshes:
        breakers.halted[mesh] = MESH_QUARANTINED
    for mesh, reason in list(breakers.halted.items()):
        if reason == MESH_QUARANTINED and mesh not in meshes:
            breakers.resume(mesh)


class FailureController(Collector):
    """Quarantines or reports the resources that break configuration generation, and collects metrics about them."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._live = context.live
        self._breakers = context.services.get(Breakers)
        self._connections = context.services.get(Connections)
        self._reporter = f"{context.config.raft.node_id}/{context.worker_number}"
        self._sandbox = partial(run_sandboxed, context.config)
        self._causes: dict[tuple[str, str], Failure] = {}  # by mesh and error
        self._failing_since_s: dict[tuple[str, str], float] = {}
        self._unexplained_until_s: dict[str, float] = {}
        # The failures that were known when the search began, for each halted mesh.
        self._halted_with: dict[str, dict[ResourceKey, Failure]] = {}
        halt_quarantined_meshes(self._live.view, self._breakers)
        context.on_stop(self._breakers.subscribe(context.enqueue))
        registry = context.services.get(Metrics).registry
        registry.register(self)
        context.on_stop(partial(registry.unregister, self))

    def collect(self) -> Iterator[Metric]:
        text = "Resources that are quarantined, or from which something cannot be derived."
        failed = GaugeMetricFamily("resource_failures", text, labels=["mesh", "resource_type", "reason"])
        present = failures(self._live.view).values()
        for labels, count in Counter(
            (f.key.mesh, f.key.kind, f.condition["reason"]) for f in present
        ).items():
            failed.add_metric(labels, count)
        yield failed
        text = "Meshes whose configuration this worker does not derive until the cause of a stall is quarantined."
        yield GaugeMetricFamily("meshes_halted", text, len(self._breakers.halted))

    def follow(self, view: View, changes: Changes) -> Iterable[None]:
        """Reconcile after every change while there are records about failures."""
        if view.lookup("failure_record") or ("failure_record",) in changes.index_keys:
            halt_quarantined_meshes(view, self._breakers)
            yield None

    async def reconcile(self, key: None, view: View, now: float) -> float | None:
        """Release halted meshes and update the records. Retries without back-off: proxies wait for it."""
        try:
            return await self._reconcile()
        except StoreError as error:
            log.warning("cannot record a resource's failure or quarantine yet, retrying: %s", error)
            await asyncio.sleep(RETRY_S)
            return now

    async def _reconcile(self) -> float | None:
        """Handle halted meshes and failing derivations. Return the event-loop time of the next run, or None."""
        for mesh, reason in list(self._breakers.halted.items()):
            if reason != MESH_QUARANTINED:
                await self._release(mesh, reason)
        now_s = asyncio.get_running_loop().time()
        for mesh in [name for name, until_s in self._unexplained_until_s.items() if until_s <= now_s]:
            del self._unexplained_until_s[mesh]
            self._breakers.tolerant.discard(mesh)
        await self._find_causes(now_s)
        await self._update_records()
        waiting = (
            s + limits.FAILURE_SETTLE_S for key, s in self._failing_since_s.items() if key not in self._causes
        )
        return min((*waiting, *self._unexplained_until_s.values()), default=None)

    # --- halted meshes --------------------------------------------------------------------

    async def _release(self, mesh: str, reason: str) -> None:
        """Quarantine one resource that blocks a mesh; resume the mesh if there is no more."""
        if mesh not in self._halted_with:
            self._halted_with[mesh] = failures(self._live.view)
            text = (
                "%s is halted while the cause is being identified; its proxies keep their configuration: %s"
            )
            log.error(text, _title(mesh), reason)
        if await self._quarantine_one(mesh):
            self._context.enqueue()  # other meshes first
            return
        if self._halted_with.pop(mesh) == failures(self._live.view):
            log.warning("%s: no resource was identified as the cause; nothing is quarantined", _title(mesh))
            if mesh in self._unexplained_until_s:  # again: without this, it might never be derived
                self._breakers.tolerant.add(mesh)
            self._unexplained_until_s[mesh] = asyncio.get_running_loop().time() + limits.TOLERANT_S
        if self._breakers.halted.get(mesh) != MESH_QUARANTINED:
            self._breakers.resume(mesh)

    async def _quarantine_one(self, mesh: str) -> bool:
        """Return whether an offending resource was found, so that there may be more."""
        view = effective(self._live.view)
        try:
            offender = await find_offender(
                self._sandbox, Experiment(mesh, [*self._nodes(view, mesh), None]), view
            )
            return offender is not None and await self._quarantine(offender, view)
        except Inconclusive as error:
            log.error("%s: cannot search for the cause: %s", _title(mesh), error)
            return False

    async def _quarantine(self, offender: Offender, view: View) -> bool:
        """Quarantine an offending resource, and return whether the search for further ones should continue."""
        resource = offender.resource
        stored = self._live.view.get(*resource.key)
        known = failures(self._live.view).get(resource.key)
        if stored is None:  # it was deleted meanwhile, unless it is a substitute that has another name
            return effective(self._live.view).get(*resource.key) is None
        if known is not None and known.quarantined and not _is_substitute(known, resource):
            return True  # another worker was faster
        earlier = [] if known is not None and known.quarantined else list(self._earlier_versions(resource))
        failure = await choose_substitute(self._sandbox, offender, view, earlier)
        if failure.holds(self._live.view) and await self._write(failure.key, failure):
            _log(failure)
        return self._breakers.halted.get(offender.experiment.mesh) != MESH_QUARANTINED

    def _earlier_versions(self, resource: Resource) -> Iterator[Resource]:
        """Yield the last few earlier versions of a resource that the history retains, newest first."""
        for _ in range(limits.EARLIER_VERSIONS_MAX):
            try:
                earlier = self._live.history.at(resource.version - 1).get(*resource.key)
            except Compacted:
                return
            if earlier is None:
                return
            yield (resource := earlier)

    def _nodes(self, view: View, mesh: str) -> list[NodeInfo]:
        """The proxies of a mesh: first those of this worker, then all that have ever connected."""
        streams = (connection.stream for connection in self._connections)
        nodes = {
            stream.node.id: stream.node
            for stream in streams
            if stream.node and stream.node.id.startswith(f"{mesh}.")
        }
        for kind in ("ZoneIngress", "ZoneEgress") if mesh == SHARED else ("Dataplane",):
            for insight in view.list(INSIGHT_OF_KIND[kind], mesh):
                metadata = {
                    "dataplane.proxyType": TYPE_OF_KIND[kind],
                    **(getattr(insight.spec, "metadata", None) or {}),
                }
                nodes.setdefault(node_id := f"{mesh}.{insight.name}", NodeInfo(node_id, metadata=metadata))
        return list(nodes.values())

    # --- derivations that fail ------------------------------------------------------------

    async def _find_causes(self, now_s: float) -> None:
        failing = [
            (mesh, error)
            for mesh, errors in self._breakers.of_proxies.items()
            for error in sorted(errors)[: limits.ERRORS_PER_MESH_MAX]
        ]
        self._failing_since_s = {key: self._failing_since_s.get(key, now_s) for key in failing}
        self._causes = {k: f for k, f in self._causes.items() if k in failing and f.holds(self._live.view)}
        for key in failing:
            if key not in self._causes and self._failing_since_s[key] + limits.FAILURE_SETTLE_S <= now_s:
                if (cause := await self._cause_of(*key)) is not None:
                    self._causes[key] = cause
                self._failing_since_s[key] = asyncio.get_running_loop().time() + limits.FAILURE_SETTLE_S

    async def _cause_of(self, mesh: str, error: str) -> Failure | None:
        """Find the resource that causes a derivation error, and return its failure record.

        If none is identified, the Mesh or a zone proxy is blamed. Return None if there is none of those, or if the
        cause has now been quarantined, because it exceeds a work budget or is invalid.
        """
        if FAILED_WITH not in error and await self._quarantine_one(mesh):
            return None
        view = effective(self._live.view)
        try:
            offender = await find_offender(
                self._sandbox, Experiment(mesh, self._nodes(view, mesh), error), view
            )
        except Inconclusive:
            offender = None
        # An error alone quarantines nothing: a proxy could then remove a policy from its mesh by odd metadata.
        if offender is not None and offender.resource.kind != "Mesh" and stored_errors(offender.resource):
            with contextlib.suppress(Inconclusive):
                await self._quarantine(offender, view)
                return None
        owners = (MESH.get(view, "", mesh), *ZONE_INGRESS.list(view), *ZONE_EGRESS.list(view))
        resource = offender.resource if offender is not None else next(filter(None, owners), None)
        if resource is None:
            return None
        return Failure(resource.key, error, version=resource.version, reporter=self._reporter)

    # --- records --------------------------------------------------------------------------

    async def _update_records(self) -> None:
        """Store this worker's current failures. Delete its resolved ones, and all outdated failure records."""
        wanted = {failure.key: failure for failure in self._causes.values()}
        generated = self._breakers.of_generators
        for key, error in islice((generated or {}).items(), limits.GENERATED_FAILURES_MAX):
            wanted[key] = Failure(key, error, reporter=GENERATORS)
        own = (self._reporter,) if generated is None else (self._reporter, GENERATORS)
        for failure in recorded_failures(self._live.view):
            if not failure.holds(self._live.view) or (failure.reporter in own and failure.key not in wanted):
                await self._write(failure.key, None, failure)
        for key, failure in wanted.items():
            if (
                key not in failures(self._live.view)
                and failure.holds(self._live.view)
                and await self._write(key, failure)
            ):
                _log(failure)

    async def _write(
        self, key: ResourceKey, failure: Failure | None, expected: Failure | None = None
    ) -> bool:
        """Write or delete a resource's failure record, and return whether that was applied. Raises StoreError.

        Args:
            failure: The new record, or None to delete it.
            expected: If set, nothing is written unless this record is still stored.
        """
        record, view = record_key(key), self._live.view
        if expected is not None and expected not in recorded_failures(view):
            return False
        write = Delete(Key(*record)) if failure is None else put_of(record_of(failure))
        cause = f"{_name(key)} {'does not fail any more' if failure is None else 'fails'}"[:500]
        return (
            await self._context.submit(Writes((write,), (require_unchanged(view, record),), cause))
        ).applied


def _is_substitute(failure: Failure, resource: Resource) -> bool:
    """Return whether an offending resource is itself the substitute for a quarantined one."""
    return bool(failure.substitute) and encode_value(resource).decode() == failure.substitute


def _title(mesh: str) -> str:
    return "the configuration of zone proxies" if mesh == SHARED else f"mesh {mesh}"


def _name(key: ResourceKey) -> str:
    return f"{key.kind} {key.mesh}/{key.name}" if key.mesh else f"{key.kind} {key.name}"


def _log(failure: Failure) -> None:
    log.error("%s %s: %s", _name(failure.key), failure.message, failure.error)


CONTROLLER = Controller(
    name="failures",
    mode="zone",
    runs_on=Placement.EVERY_WORKER,
    state=FailureController,
    follow=FailureController.follow,
    resync=single_key,
    reconcile=FailureController.reconcile,
    timeout_s=None,  # each sandboxed run has its own limit
)
