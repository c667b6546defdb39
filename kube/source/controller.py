"""The controller that syncs Kubernetes objects into the control plane's store. It runs on the Raft leader.

One work queue holds the items for all steps. The type of an item selects the step, and each step enqueues the next:

    watch ──> Source: translate (graph.py) ──> ResourceKey: write (copies.py) ──> Report: patch the status
                                                 └── the object has vanished ──> Step.LOSSES (losses.py)

The initial sync into an empty store copies configuration before workloads, so that no proxy runs without its policies.
"""

import asyncio
import enum
import logging
from collections.abc import Awaitable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from kube.api.cache import Failure
from kube.api.client import ApiFailure
from kube.api.cluster import Cluster
from kube.api.objects import Event, Ref, Watch
from kube.source.copies import Copies
from kube.source.effects import EFFECTS, Effects
from kube.source.graph import Dependent, Graph, Report, Source
from kube.source.health import Health
from kube.source.losses import POSITION, Losses
from kube.source.transitions import Transitions
from kube.source.translation import Lifecycle, Patch, Translator
from mesh.records import GLOBAL_LINK, KUBERNETES_CONFIRMED, KUBERNETES_COPIED, KUBERNETES_STATUS
from mesh.records.kubernetes import SourceStatus
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View

log = logging.getLogger(__name__)

PATCHES_AT_ONCE = 4
# An API server that has just started forbids everything for some seconds.
FORBIDDEN_WAIT_S = 10.0
# These delays let a burst of changes share one write of the restore counter, and one of the sync status.
COUNTER_DELAY_S = 0.5
STATUS_DELAY_S = 0.2


@dataclass(frozen=True)
class Translators:
    """The translators from Kubernetes objects to mesh resources, wrapped so the controller can look them up by type."""

    all: Sequence[Translator[Any]]


class Step(enum.Enum):
    """The work-queue items for tasks that concern the Kubernetes sync as a whole, rather than a single object."""

    INITIAL_SYNC = "the first copy"
    LOSSES = "missing objects"
    RESTORE_COUNTER = f"the ConfigMap {POSITION}"
    SYNC_STATUS = "the list of problems"
    EFFECTS = "the effects of policies"

    def __str__(self) -> str:
        return self.value


class _SyncStage(enum.StrEnum):
    """The last completed stage of the initial sync from Kubernetes. It is stored, so a new leader resumes from it."""

    CONFIGURATION = "users"
    COMPLETE = "all"


@dataclass(frozen=True)
class NextStage:
    """A work item that moves a make-before-break change, such as a Service's new selector, to its next stage."""

    source: Source


type Key = Source | Report | NextStage | ResourceKey | Step


class KubernetesSync:
    """Watches Kubernetes, stores the resulting mesh resources, and patches statuses. Only the leader runs it."""

    def __init__(self, context: Context) -> None:
        config = context.config
        view = context.live.view
        self._context = context
        self._cluster = context.services.get(Cluster)
        self._translators = {
            translator.watch.kind.kind: translator
            for translator in context.services.get(Translators).all
            if translator.mode in ("any", config.mode)
        }
        self._graph = Graph(config)
        self._copies = Copies(config, self._graph, view)
        self._losses = Losses(config, self._graph, self._copies, self._translators, view)
        self._health = Health(self._cluster, self._graph, self._copies, self._losses)
        self._effects = Effects(config)
        self._graph.objects[EFFECTS] = self._effects.objects
        self._subscribe(EFFECTS)
        self._transitions: dict[Translator[Any], Transitions[Any]] = {}
        for translator in self._translators.values():
            if translator.staged is not None:
                self._transitions[translator] = Transitions(translator.staged)
                self._graph.objects[translator.staged.watch] = self._transitions[translator].objects
                self._subscribe(translator.staged.watch)
        self._started: dict[Watch[Any], Translator[Any]] = {}
        # Configuration objects that a LIST omitted, without a DELETED event.
        self._vanished: set[Source] = set()
        self._patching = asyncio.Semaphore(PATCHES_AT_ONCE)
        self._is_synced = KUBERNETES_COPIED.get(view) == _SyncStage.COMPLETE
        # When the initial sync stops waiting for the kinds that RBAC forbids us to list.
        self._skip_forbidden_at: float | None = None
        context.on_stop(self._cluster.subscribe(partial(context.enqueue, Step.SYNC_STATUS)))
        if self._is_synced:
            self._start_watches(Lifecycle.CONFIGURATION, Lifecycle.WORKLOAD)
        else:
            self._start_watches(Lifecycle.CONFIGURATION)

    def follow(self, view: View, changes: Changes) -> Iterable[Key]:
        """React to changes in the control plane's store, and yield the work items that must be reconciled again.

        Translations and status updates that have read a changed resource are enqueued directly.
        """
        self._invalidate(self._graph.dependents((*changes.keys, *changes.index_keys)))
        if self._effects.may_change(changes):
            self._context.enqueue(Step.EFFECTS, self._effects.due_at)
        for key in changes.keys:
            if self._copies.concerns(key, view):
                yield key
            if key.kind == "Mesh" or key == GLOBAL_LINK.key():
                # A resource may have been refused for lack of its Mesh, or because Global owned its name.
                yield from tuple(self._copies.refused)
                yield Step.INITIAL_SYNC
            elif key == KUBERNETES_CONFIRMED.key():
                yield Step.LOSSES

    def reconcile(self, key: Key, view: View, now: float) -> Result | Awaitable[Result]:
        """Process one work-queue item: translate an object, store a resource, patch a status, or run a sync-wide task.

        Returns:
            The writes to commit, the event-loop time at which to retry, or None. Steps with I/O return an awaitable.
        """
        match key:
            case Source():
                self._translate(key, view, now)
                return None
            case ResourceKey():
                return self._write(key, view, now)
            case Report():
                return self._report(key.source, view)
            case NextStage(source):
                return self._transitions[source.translator].advance(source.ref, now)
            case Step.INITIAL_SYNC:
                return self._advance_initial_sync(view, now)
            case Step.LOSSES:
                return self._reconcile_losses()
            case Step.RESTORE_COUNTER:
                return self._advance_restore_counter()
            case Step.EFFECTS:
                return self._effects.compute(view, now)
            case Step.SYNC_STATUS:
                return self._update_sync_status(view, now)

    # --- from the API server ---------------------------------------------------------------------

    def _start_watches(self, *lifecycles: Lifecycle) -> None:
        """Start watching the configuration kinds, workload kinds or both, and queue their objects for translation.

        Kinds that were started earlier are skipped.
        """
        for translator in self._translators.values():
            if translator.watch in self._started or translator.lifecycle not in lifecycles:
                continue
            self._started[translator.watch] = translator
            for watch in (translator.watch, *translator.reads):
                if watch not in self._graph.objects:
                    self._graph.objects[watch] = self._cluster.watch(watch, self._context.on_stop)
                    self._subscribe(watch)
            self._invalidate(Source(translator, ref) for ref in self._graph.objects[translator.watch].refs())

    def _subscribe(self, watch: Watch[Any]) -> None:
        objects = self._graph.objects[watch]
        self._context.on_stop(objects.subscribe(partial(self._object_changed, watch)))
        self._context.on_stop(objects.subscribe_to_state(partial(self._watch_changed, watch)))

    def _object_changed(self, watch: Watch[Any], ref: Ref, old: object, new: object) -> None:
        """Queue a created, updated or deleted Kubernetes object for translation, along with all that depends on it."""
        affected = self._graph.affected_by(watch, ref, old, new)
        translator = self._started.get(watch)
        if translator is not None:
            source = Source(translator, ref)
            affected.add(source)
            transitions = self._transitions.get(translator)
            if transitions is not None and transitions.note_change(ref, old, new):
                self._context.enqueue(NextStage(source))
            # An object that is merely absent from a LIST may have been lost in a restore of etcd.
            has_vanished = new is None and self._graph.objects[watch].is_listing
            if has_vanished and translator.lifecycle is Lifecycle.CONFIGURATION:
                self._vanished.add(source)
        self._invalidate(affected)

    def _watch_changed(self, watch: Watch[Any]) -> None:
        """Queue the work that depends on the state of a watch, after it has completed a LIST, failed or recovered."""
        self._invalidate(self._graph.dependents((watch,)))
        if watch is not EFFECTS:
            self._enqueue(Step.INITIAL_SYNC, Step.LOSSES)
            self._context.enqueue(Step.RESTORE_COUNTER, asyncio.get_running_loop().time() + COUNTER_DELAY_S)

    def _invalidate(self, dependents: Iterable[Dependent]) -> None:
        """Queue translations and status updates to run again, and mark the translations as outdated until they have."""
        for dependent in dependents:
            if isinstance(dependent, Source):
                self._graph.outdated.add(dependent)
            self._context.enqueue(dependent)

    def _enqueue(self, *keys: Key) -> None:
        for key in keys:
            self._context.enqueue(key)

    # --- into the log ----------------------------------------------------------------------------

    def _translate(self, source: Source, view: View, now: float) -> None:
        """Recompute a Kubernetes object's mesh resources, emit its new Events, and queue the writes and its status."""
        graph = self._graph
        has_vanished = source in self._vanished
        self._vanished.discard(source)
        old_events = graph.translation(source).events
        old_refusal = graph.refusals.get(source)

        for key in graph.translate(source, view):
            # Only an observed change approves a deletion, and only if no other object still claims the resource.
            if not has_vanished and not graph.claimants(key):
                self._copies.allow_deletion(key, source.translator.lifecycle)
            self._copies.note_change(key)
            self._context.enqueue(key)

        if graph.translation(source).skips_stages:
            self._transitions[source.translator].skip_to_last_stage(source.ref)
        for event in graph.translation(source).events:
            if event not in old_events:
                self._emit(source, event)
        if source.translator.report is not None:
            self._context.enqueue(Report(source))
        if graph.refusals.get(source) != old_refusal:
            self._context.enqueue(Step.SYNC_STATUS, now + STATUS_DELAY_S)
        self._enqueue_waiting_steps()

    def _write(self, key: ResourceKey, view: View, now: float) -> Result:
        """Plan the write that makes one stored resource match Kubernetes, and report a new rejection as an Event.

        Once nothing is left to write, queue status updates for the Kubernetes objects that produce the resource.
        """
        copies = self._copies
        old_refusal = copies.refused.get(key)
        old_blocker = copies.in_use.get(key)
        result = copies.reconcile(key, view, now)

        refusal = copies.refused.get(key)
        if refusal != old_refusal or copies.in_use.get(key) != old_blocker:
            self._context.enqueue(Step.SYNC_STATUS, now + STATUS_DELAY_S)
            if refusal is not None and (wanted := self._graph.wanted(key)) is not None:
                source, _ = wanted
                self._emit(source, Event("Refused", f"{key.kind} {key.name} is not stored: {refusal.reason}"))
        if isinstance(result, Writes):
            # The key is reconciled again after the commit. Until then, no status may claim success.
            return result

        for claimant in self._graph.claimants(key):
            if claimant.translator.report is not None:
                self._context.enqueue(Report(claimant))
        if not self._losses.is_counter_current():
            self._context.enqueue(Step.RESTORE_COUNTER, now + COUNTER_DELAY_S)
        self._enqueue_waiting_steps()
        return result

    def _emit(self, source: Source, event: Event) -> None:
        self._cluster.events.emit(source.translator.watch.kind, self._graph.meta(source), event)

    def _enqueue_waiting_steps(self) -> None:
        """Once no translation is pending, queue the check for orphaned resources and the initial sync, if needed."""
        if self._graph.outdated:
            return
        if self._copies.missing or self._losses.held:
            self._context.enqueue(Step.LOSSES)
        if not self._is_synced and not self._copies.unwritten:
            self._context.enqueue(Step.INITIAL_SYNC)

    def _advance_initial_sync(self, view: View, now: float) -> Result:
        """Drive the first sync from Kubernetes into an empty store through its stages: configuration, then workloads.

        Returns:
            The write that records a completed stage, the time at which to check again, or None if neither is due.
        """
        stage = KUBERNETES_COPIED.get(view)
        self._is_synced = stage == _SyncStage.COMPLETE
        if stage is not None:
            # Workloads need a Mesh. The default Mesh is only created after the configuration has been synced.
            if not self._is_synced and not view.count("Mesh"):
                return None
            self._start_watches(Lifecycle.CONFIGURATION, Lifecycle.WORKLOAD)
        if self._is_synced:
            return None

        # A stage is only complete when all of its objects are listed, translated and stored.
        if self._graph.outdated or self._copies.unwritten:
            return None
        pending = list(self._pending_lists())
        if not all(_may_skip_list(watch, failure) for watch, failure in pending):
            self._skip_forbidden_at = None
            return None
        if pending:
            self._skip_forbidden_at = self._skip_forbidden_at or now + FORBIDDEN_WAIT_S
            if now < self._skip_forbidden_at:
                return self._skip_forbidden_at
        completed = _SyncStage.CONFIGURATION if stage is None else _SyncStage.COMPLETE
        return _write_record(KUBERNETES_COPIED.resource(completed.value), view)

    def _pending_lists(self) -> Iterator[tuple[Watch[Any], Failure | None]]:
        """Yield the watch and its current error, if any, for each initial LIST request that has not succeeded yet."""
        for watch, objects in self._graph.objects.items():
            for scope in objects.scopes:
                if not objects.is_listed(scope):
                    yield watch, objects.problems.get(scope)

    async def _reconcile_losses(self) -> None:
        """Queue the safe deletions of resources whose Kubernetes objects vanished, and report the blocked ones."""
        held = self._losses.held
        try:
            allowed = await self._losses.allow_deletions(self._cluster.api, self._context.live.view)
        except ApiFailure as failure:
            self._report_if_forbidden(str(Step.RESTORE_COUNTER), failure)
            raise
        self._enqueue(*allowed)
        if self._losses.held != held:
            self._enqueue(Step.SYNC_STATUS, Step.RESTORE_COUNTER)

    async def _advance_restore_counter(self) -> Result:
        """Update the ConfigMap counter that detects etcd restores if needed, and return the write for our own copy."""
        try:
            writes = await self._losses.advance_counter(self._cluster.api, self._context.live.view)
        except ApiFailure as failure:
            self._report_if_forbidden(str(Step.RESTORE_COUNTER), failure)
            raise
        self._clear_forbidden(str(Step.RESTORE_COUNTER))
        return writes

    def _update_sync_status(self, view: View, now: float) -> Result:
        """Return a write of the summary of sync problems if it has changed, or else the time to check again, if any."""
        stored = KUBERNETES_STATUS.get(view) or SourceStatus()
        status = self._health.status(stored, now)
        if status == stored:
            return self._health.due_at
        return _write_record(KUBERNETES_STATUS.resource(status), view)

    # --- back to the API server ------------------------------------------------------------------

    def _report(self, source: Source, view: View) -> Awaitable[None] | None:
        return None if self._patch_for(source, view) is None else self._send_patch(source)

    def _patch_for(self, source: Source, view: View) -> Patch | None:
        """Return the patch that brings a Kubernetes object's status up to date, or None if it needs none.

        The result is also None while the object is still being translated or stored; it is queued again afterwards.
        """
        graph = self._graph
        resources = graph.translation(source).resources
        # Tools wait for the status, so it must not report a generation that is not in effect yet.
        if source in graph.outdated or any(resource.key in self._copies.unwritten for resource in resources):
            return None
        refusals = {}
        for resource in resources:
            owner, wanted = graph.wanted(resource.key) or (source, resource)
            if (refusal := self._copies.refused.get(resource.key)) is not None:
                refusals[resource.key] = refusal.reason
            elif owner != source and wanted.spec != resource.spec:
                refusals[resource.key] = f"the name belongs to {owner}; choose another"
        return graph.report(source, refusals, view)

    async def _send_patch(self, source: Source) -> None:
        """Patch an object's status in the API server, with limited concurrency. Raises ApiFailure, except for a 404."""
        kind = source.translator.watch.kind
        async with self._patching:
            # The object may have changed during the wait for the semaphore, so compute the patch again.
            if (patch := self._patch_for(source, self._context.live.view)) is None:
                return
            target = "/".join(filter(None, (kind.full_name, patch.subresource)))
            # The UID keeps the patch from applying to a new object with the same name.
            metadata = {"uid": self._graph.meta(source).uid, **patch.body.get("metadata", {})}
            try:
                await self._cluster.api.patch(
                    kind, *source.ref, patch.body | {"metadata": metadata}, patch.subresource
                )
            except ApiFailure as failure:
                # A 404 means that the object is gone, or that its CRD is Kuma's and has no status subresource.
                if failure.code != 404:
                    self._report_if_forbidden(target, failure)
                    raise
            self._clear_forbidden(target)

    def _report_if_forbidden(self, target: str, failure: ApiFailure) -> None:
        """Report a missing RBAC permission to operators if the API server responded with 403. Ignore other failures."""
        if failure.code == 403 and target not in self._health.unwritable:
            self._health.unwritable[target] = str(failure)
            self._context.enqueue(Step.SYNC_STATUS)

    def _clear_forbidden(self, target: str) -> None:
        """Withdraw the report of a missing RBAC permission for this target, after a request for it has succeeded."""
        if self._health.unwritable.pop(target, None) is not None:
            self._context.enqueue(Step.SYNC_STATUS)


def _may_skip_list(watch: Watch[Any], failure: Failure | None) -> bool:
    """Return whether the initial sync may finish without listing a kind: only if RBAC forbids it, and never for Mesh.

    One missing permission must not block all other kinds, but no resource can be validated without its Mesh.
    """
    return failure is not None and failure.cause == "forbidden" and watch.kind.kind != "Mesh"


def _write_record(record: Resource, view: View) -> Writes:
    """Return the write that stores an internal record, on condition that it has not changed since `view` was taken."""
    return Writes.of(view, {record.key: record}, "follows Kubernetes")


CONTROLLER: Controller[Key] = Controller(
    name="kubernetes",
    state=KubernetesSync,
    follow=KubernetesSync.follow,
    resync=lambda sync, view: tuple(Step),
    reconcile=KubernetesSync.reconcile,
    needs_current_view=True,
)
