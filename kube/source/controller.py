"""Follows Kubernetes on the leader (ADR 107). Each step is a key of one controller, and none waits for a timer:

    watch ──> Source: translate (graph.py) ──> ResourceKey: write (copies.py) ──> Report: patch the status
                                                 └── missing ──> Step.LOSSES (losses.py)

A new log first gets what users have written, and then the workloads, so that no proxy ever runs without its policies.
"""

from __future__ import annotations

import asyncio
import enum
import logging
from collections.abc import Awaitable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from kube.api.client import ApiFailure
from kube.api.cluster import Cluster
from kube.api.objects import Event, Ref, Watch
from kube.source.copies import Copies
from kube.source.effects import EFFECTS, Effects
from kube.source.graph import Dependent, Graph, Report, Source
from kube.source.health import Health
from kube.source.losses import POSITION, Losses
from kube.source.translation import Patch, Translator
from mesh.records import GLOBAL_LINK, KUBERNETES_CONFIRMED, KUBERNETES_COPIED, KUBERNETES_STATUS
from mesh.records.kubernetes import SourceStatus
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import Changes, View

log = logging.getLogger(__name__)

PATCHES_AT_ONCE = 4
# An API server that has just started forbids everything for some seconds.
FORBIDDEN_WAIT_S = 10.0
# Copies that are created together share one write of the counter, and refusals one of the record.
MARK_AFTER_S, RECORD_AFTER_S = 0.5, 0.2


@dataclass(frozen=True)
class Translators:
    """All translators. The worker offers them to the controller."""

    all: Sequence[Translator[Any]]


class Step(enum.Enum):
    """The keys that concern all objects."""

    FIRST_COPY = "the first copy"
    LOSSES = "missing objects"
    MARK = f"the ConfigMap {POSITION}"
    RECORD = "the list of problems"
    EFFECTS = "the effects of policies"

    def __str__(self) -> str:
        return self.value


Key = Source | Report | ResourceKey | Step


class Follower:
    """The state of the controller during one period of leadership."""

    def __init__(self, context: Context) -> None:
        config, view = context.config, context.live.view
        self._context, self._cluster = context, context.get(Cluster)
        mine = (each for each in context.get(Translators).all if each.mode in ("any", config.mode))
        self._translators = {each.watch.kind.kind: each for each in mine}
        self._graph = Graph(config)
        self._copies = Copies(config, self._graph, view)
        self._losses = Losses(config, self._graph, self._copies, self._translators, view)
        self._health = Health(self._cluster, self._graph, self._copies, self._losses)
        self._effects = Effects(config)
        self._graph.objects[EFFECTS] = self._effects.objects
        self._subscribe(EFFECTS)
        self._started: dict[Watch[Any], Translator[Any]] = {}
        self._unseen: set[Source] = set()  # a list lacked them
        self._patching = asyncio.Semaphore(PATCHES_AT_ONCE)
        self._is_copied = KUBERNETES_COPIED.get(view) == "all"
        self._skips_at: float | None = None  # when the first copy goes on without the forbidden kinds
        context.on_stop(self._cluster.subscribe(partial(context.enqueue, Step.RECORD)))
        self._start(of_users_only=not self._is_copied)

    def follow(self, view: View, changes: Changes) -> Iterable[Key]:
        """Return what a change of the log may affect."""
        self._invalidate(self._graph.dependents((*changes.keys, *changes.index_keys)))
        if self._effects.may_change(changes):
            self._context.enqueue(Step.EFFECTS, self._effects.due_at)
        for key in changes.keys:
            if self._copies.concerns(key, view):
                yield key
            if key.kind == "Mesh" or key == GLOBAL_LINK.key():
                yield from tuple(self._copies.refused)
                yield Step.FIRST_COPY
            elif key == KUBERNETES_CONFIRMED.key():
                yield Step.LOSSES

    def reconcile(self, key: Key, view: View, now: float) -> Result | Awaitable[Result]:
        """Take one step."""
        match key:
            case Source():
                self._translate(key, view, now)
                return None
            case ResourceKey():
                return self._write(key, view, now)
            case Report():
                return self._report(key.source, view)
            case Step.FIRST_COPY:
                return self._advance(view, now)
            case Step.LOSSES:
                return self._reconcile_losses()
            case Step.MARK:
                return self._mark()
            case Step.EFFECTS:
                return self._effects.compute(view, now)
            case Step.RECORD:
                return self._record(view, now)

    # --- from the API server ---------------------------------------------------------------------

    def _start(self, *, of_users_only: bool) -> None:
        for translator in self._translators.values():
            if translator.watch in self._started or (of_users_only and not translator.holds_deletions):
                continue
            self._started[translator.watch] = translator
            for watch in (translator.watch, *translator.reads):
                if watch not in self._graph.objects:
                    self._graph.objects[watch], release = self._cluster.watch(watch)
                    self._context.on_stop(release)
                    self._subscribe(watch)
            self._invalidate(Source(translator, ref) for ref in self._graph.objects[translator.watch].refs())

    def _subscribe(self, watch: Watch[Any]) -> None:
        objects = self._graph.objects[watch]
        self._context.on_stop(objects.subscribe(partial(self._object_changed, watch)))
        self._context.on_stop(objects.subscribe_to_state(partial(self._watch_changed, watch)))

    def _object_changed(self, watch: Watch[Any], ref: Ref, old: object, new: object) -> None:
        affected = self._graph.affected_by(watch, ref, old, new)
        if (translator := self._started.get(watch)) is not None:
            affected.add(source := Source(translator, ref))
            if new is None and translator.holds_deletions and self._graph.objects[watch].is_listing:
                self._unseen.add(source)
        self._invalidate(affected)

    def _watch_changed(self, watch: Watch[Any]) -> None:
        self._invalidate(self._graph.dependents((watch,)))
        if watch is not EFFECTS:
            self._enqueue(Step.FIRST_COPY, Step.LOSSES)
            self._context.enqueue(Step.MARK, asyncio.get_running_loop().time() + MARK_AFTER_S)

    def _invalidate(self, dependents: Iterable[Dependent]) -> None:
        for dependent in dependents:
            if isinstance(dependent, Source):
                self._graph.outdated.add(dependent)
            self._context.enqueue(dependent)

    def _enqueue(self, *keys: Key) -> None:
        for key in keys:
            self._context.enqueue(key)

    # --- into the log ----------------------------------------------------------------------------

    def _translate(self, source: Source, view: View, now: float) -> None:
        graph, is_seen = self._graph, source not in self._unseen
        self._unseen.discard(source)
        old, refusal = graph.translation(source), graph.refusals.get(source)
        for key in graph.translate(source, view):
            if is_seen and not graph.claimants(key):
                self._copies.allow_deletion(key, by_user=source.translator.holds_deletions)
            self._copies.note_change(key)
            self._context.enqueue(key)
        for event in graph.translation(source).events:
            if event not in old.events:
                self._cluster.events.emit(source.translator.watch.kind, graph.meta(source), event)
        if source.translator.report is not None:
            self._context.enqueue(Report(source))
        if graph.refusals.get(source) != refusal:
            self._context.enqueue(Step.RECORD, now + RECORD_AFTER_S)
        self._note_progress()

    def _write(self, key: ResourceKey, view: View, now: float) -> Result:
        copies = self._copies
        before = copies.refused.get(key), copies.in_use.get(key)
        result = copies.reconcile(key, view, now)
        if (refusal := copies.refused.get(key), copies.in_use.get(key)) != before:
            self._context.enqueue(Step.RECORD, now + RECORD_AFTER_S)
            if refusal is not None and (wanted := self._graph.wanted(key)) is not None:
                event = Event("Refused", f"{key.kind} {key.name} is not stored: {refusal.reason}")
                self._cluster.events.emit(wanted[0].translator.watch.kind, self._graph.meta(wanted[0]), event)
        if isinstance(result, Writes):
            return result
        self._enqueue(*(Report(each) for each in self._graph.claimants(key) if each.translator.report))
        if not self._losses.is_marked():
            self._context.enqueue(Step.MARK, now + MARK_AFTER_S)
        self._note_progress()
        return result

    def _note_progress(self) -> None:
        if not self._graph.outdated:
            if self._copies.missing or self._losses.held:
                self._context.enqueue(Step.LOSSES)
            if not self._is_copied and not self._copies.unwritten:
                self._context.enqueue(Step.FIRST_COPY)

    def _advance(self, view: View, now: float) -> Result:
        """Record how far the first copy into this log is, and begin its second part."""
        stage = KUBERNETES_COPIED.get(view)
        self._is_copied = stage == "all"
        if stage is not None:
            if not self._is_copied and not view.count("Mesh"):
                return None
            self._start(of_users_only=False)
        if self._is_copied or self._graph.outdated or self._copies.unwritten:
            return None
        awaited = [
            (watch, objects.problems.get(scope))
            for watch, objects in self._graph.objects.items()
            for scope in objects.scopes
            if not objects.is_listed(scope)
        ]
        # A kind that stays forbidden must not stop the others, but nothing can be told without the Meshes.
        if any(watch.kind.kind == "Mesh" or not why or why.cause != "forbidden" for watch, why in awaited):
            self._skips_at = None
            return None
        if awaited:
            self._skips_at = self._skips_at or now + FORBIDDEN_WAIT_S
            if now < self._skips_at:
                return self._skips_at
        return _record_of(KUBERNETES_COPIED.resource("users" if stage is None else "all"), view)

    async def _reconcile_losses(self) -> None:
        held = self._losses.held
        try:
            allowed = await self._losses.allow_deletions(self._cluster.api, self._context.live.view)
        except ApiFailure as failure:
            self._note_failure(str(Step.MARK), failure)
            raise
        self._enqueue(*allowed)
        if self._losses.held != held:
            self._enqueue(Step.RECORD, Step.MARK)

    async def _mark(self) -> Result:
        try:
            writes = await self._losses.mark(self._cluster.api, self._context.live.view)
        except ApiFailure as failure:
            self._note_failure(str(Step.MARK), failure)
            raise
        self._succeeded(str(Step.MARK))
        return writes

    def _record(self, view: View, now: float) -> Result:
        before = KUBERNETES_STATUS.get(view) or SourceStatus()
        status = self._health.status(before, now)
        return (
            self._health.due_at if status == before else _record_of(KUBERNETES_STATUS.resource(status), view)
        )

    # --- back to the API server ------------------------------------------------------------------

    def _report(self, source: Source, view: View) -> Awaitable[None] | None:
        return None if self._patch_for(source, view) is None else self._send_patch(source)

    def _patch_for(self, source: Source, view: View) -> Patch | None:
        """What an object lacks; None also while its resources are being written, after which it is asked again."""
        graph, refusals = self._graph, {}
        resources = graph.translation(source).resources
        if source in graph.outdated or any(each.key in self._copies.unwritten for each in resources):
            return None
        for resource in resources:
            first, wanted = graph.wanted(resource.key) or (source, resource)
            if (refusal := self._copies.refused.get(resource.key)) is not None:
                refusals[resource.key] = refusal.reason
            elif first != source and wanted.spec != resource.spec:
                refusals[resource.key] = f"the name belongs to {first}; choose another"
        return graph.report(source, refusals, view)

    async def _send_patch(self, source: Source) -> None:
        kind = source.translator.watch.kind
        async with self._patching:
            if (patch := self._patch_for(source, self._context.live.view)) is None:
                return
            what = "/".join(filter(None, (kind.full_name, patch.subresource)))
            metadata = {"uid": self._graph.meta(source).uid, **patch.body.get("metadata", {})}
            try:
                await self._cluster.api.patch(
                    kind, *source.ref, patch.body | {"metadata": metadata}, patch.subresource
                )
            except ApiFailure as failure:
                if failure.code != 404:  # it is gone, or its CRD is Kuma's and has no status of its own
                    self._note_failure(what, failure)
                    raise
            self._succeeded(what)

    def _note_failure(self, what: str, failure: ApiFailure) -> None:
        if failure.code == 403 and what not in self._health.unwritable:
            self._health.unwritable[what] = str(failure)
            self._context.enqueue(Step.RECORD)

    def _succeeded(self, what: str) -> None:
        if self._health.unwritable.pop(what, None) is not None:
            self._context.enqueue(Step.RECORD)


def _record_of(record: Resource, view: View) -> Writes:
    return Writes((put_of(record),), (require_unchanged(view, record.key),), "follows Kubernetes")


CONTROLLER: Controller[Key] = Controller(
    name="kubernetes",
    state=Follower,
    follow=Follower.follow,
    resync=lambda follower, view: tuple(Step),
    reconcile=Follower.reconcile,
    needs_current_view=True,
)
