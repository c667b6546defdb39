"""Decides whether to delete stored resources whose Kubernetes objects vanished without a DELETED event.

Nothing is deleted while the kind or namespace cannot be read. Otherwise, resources of workloads are deleted at once.
So is configuration, unless there are signs of data loss (kds/apply/deletions.py). Then the deletion is *held*: the
resource stays in effect until its object is applied again, or an operator confirms the deletion.

A restored etcd looks as if the newest objects were deleted, and its revision soon passes the old one. To detect this,
the leader increments a counter after it has synced new configuration, first in a ConfigMap and then in its own store.
If the ConfigMap has the lower value, etcd was restored.
"""

import hashlib
import logging
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from cp.runtime.reconciliation.reconciler import Writes
from cp.runtime.settings.schema import Config
from kds.apply.deletions import DELETIONS_MAX, MassDeletionCheck
from kds.rules.held_changes import name_of
from kube.api.client import Api
from kube.api.objects import CONFIG_MAP
from kube.source.copies import Copies, FromKubernetes
from kube.source.graph import Graph
from kube.source.translation import Lifecycle, Translator
from mesh.documents.ownership import SOURCE_KIND, source_namespace
from mesh.records import KUBERNETES_CONFIRMED, KUBERNETES_POSITION, KUBERNETES_STATUS
from mesh.records.kubernetes import SourceStatus
from mesh.records.links import NAMES_MAX, Held
from mesh.resource import Resource, ResourceKey
from mesh.view import View

log = logging.getLogger(__name__)

POSITION = "raftmesh-position"
_BEHIND = "it was restored from a backup, or is another cluster"
_UNWATCHED = "their CRD is absent, or their namespace is no longer watched"
_MANY = "too many are missing at once, so they may have been lost"


class Losses:
    """Approves or blocks the deletion of stored resources whose Kubernetes objects vanished without a DELETED event.

    It also maintains the counter, in a ConfigMap and in the store, that reveals a restore of etcd.

    Attributes:
        held: The deletions that await an operator's confirmation, by resource kind. A new leader inherits them.
        because: The reason for blocking them, as it is shown to the operator.
    """

    def __init__(
        self,
        config: Config,
        graph: Graph,
        copies: Copies,
        translators: Mapping[str, Translator[Any]],
        view: View,
    ) -> None:
        before = KUBERNETES_STATUS.get(view) or SourceStatus()
        self.held = {deletions.kind: deletions for deletions in before.held}
        self.because = before.held_because
        self._config = config
        self._graph = graph
        self._copies = copies
        self._translators = translators
        # The value of `copies.created` at the last increment of the counter.
        self._counted = 0

    async def allow_deletions(self, api: Api, view: View) -> list[ResourceKey]:
        """Approve the safe deletions among the resources whose Kubernetes objects vanished, and return their keys.

        Deletions that suggest data loss are recorded in `held` instead, for an operator to confirm.

        Raises:
            ApiFailure: The ConfigMap that reveals an etcd restore could not be read.
        """
        # An object that is not translated yet may produce a resource that looks orphaned now.
        if self._graph.outdated:
            return []
        missing = self._find_orphans(view)
        workloads = [stored.key for stored in missing if not self._is_configuration(stored)]
        if workloads:
            # Dead endpoints must not wait for a request to the API server. The caller comes back for the rest.
            return self._allow(workloads, Lifecycle.WORKLOAD)

        # Kinds that are already held stay held, so they need no request.
        has_new_kind = any(stored.kind not in self.held for stored in missing)
        is_restored = has_new_kind and await self._counter_lag(api, view) > 0
        # Objects may have arrived during the request, so check both conditions again.
        if self._graph.outdated:
            return []
        missing = [stored for stored in missing if stored.key in self._copies.missing]

        self._update_held(missing, view, is_restored=is_restored)
        approved = [stored.key for stored in missing if stored.kind not in self.held]
        return self._allow(approved, Lifecycle.CONFIGURATION)

    def is_counter_current(self) -> bool:
        """Return True if no new configuration was synced since the counter that detects etcd restores last rose."""
        return self._counted == self._copies.created

    async def advance_counter(self, api: Api, view: View) -> Writes | None:
        """Increment the ConfigMap counter that detects etcd restores, if new configuration was synced.

        After a restore, the counter is instead brought up to date once no resources are missing any more.

        Returns:
            The write that saves the same value in the control plane's store, or None if the counter was left alone.

        Raises:
            ApiFailure: The ConfigMap could not be read or written.
        """
        # Resources that are created during the requests below need an increment of their own.
        created = self._copies.created
        is_current = self.is_counter_current()
        lag = await self._counter_lag(api, view)
        if lag > 0:
            # The lower counter is the only evidence of the restore, so keep it while a decision may depend on it.
            if self._may_have_orphans():
                return None
            log.warning("the API server is behind the log: %s; nothing is missing any more", _BEHIND)
        elif is_current:
            return None

        in_store = KUBERNETES_POSITION.get(view) or 0
        in_config_map = in_store - lag
        position = max(in_store, in_config_map) + 1
        # The ConfigMap is written first. In the other order, a crash in between would look like a restore.
        metadata = {"name": POSITION, "namespace": self._config.system_namespace}
        await api.apply(CONFIG_MAP, {"metadata": metadata, "data": {"position": str(position)}})

        def on_applied() -> None:
            self._counted = created

        record = KUBERNETES_POSITION.resource(position)
        return Writes.of(
            view, {record.key: record}, "follows Kubernetes", is_progress=True, on_applied=on_applied
        )

    async def _counter_lag(self, api: Api, view: View) -> int:
        """Return the counter in our store minus its copy in the ConfigMap. A positive result means etcd was restored.

        A missing or malformed ConfigMap counts as zero. If the store has no counter yet, the result is zero.
        """
        in_store = KUBERNETES_POSITION.get(view)
        if not in_store:
            return 0
        config_map = await api.get(CONFIG_MAP, self._config.system_namespace, POSITION) or {}
        text = (config_map.get("data") or {}).get("position", "")
        # The length limit keeps an edited ConfigMap from pushing the counter beyond a 64-bit integer.
        is_valid = text.isdecimal() and len(text) < 16
        return in_store - (int(text) if is_valid else 0)

    def _may_have_orphans(self) -> bool:
        """Return whether any stored resource lacks its Kubernetes object, or may yet turn out to.

        The latter is possible while translations are pending, or a watch with cached objects is failing.
        """
        if self._copies.missing or self._graph.outdated:
            return True
        return any(objects.problems for objects in self._graph.objects.values() if len(objects))

    def _find_orphans(self, view: View) -> list[Resource]:
        """Return the stored resources whose Kubernetes objects are known to be absent, rather than just unreadable."""
        # An object that could not be decoded or translated may produce any resource of its kind and namespace.
        unreadable = {(source.kind, source.ref.namespace) for source in self._graph.undecided}
        for watch, objects in self._graph.objects.items():
            unreadable.update((watch.kind.kind, ref.namespace) for ref in objects.unreadable)
        candidates = filter(None, (view.get(*key) for key in sorted(self._copies.missing)))
        return [stored for stored in candidates if self._is_source_fully_read(stored, unreadable)]

    def _is_source_fully_read(self, stored: Resource, unreadable: set[tuple[str, str]]) -> bool:
        """Return whether every Kubernetes object that could produce this resource has been listed and translated.

        Args:
            stored: A resource that was synced from Kubernetes.
            unreadable: The (kind, namespace) pairs in which some object could not be decoded or translated.
        """
        kind = stored.labels[SOURCE_KIND]
        namespace = source_namespace(stored)
        translator = self._translators.get(kind)
        if translator is None:
            # This kind is no longer synced, so there is no list to wait for.
            return True
        objects = self._graph.objects.get(translator.watch)
        if objects is None or not objects.is_listed(namespace) or (kind, namespace) in unreadable:
            return False
        scope = objects.scope_of(namespace)
        failure = None if scope is None else objects.problems.get(scope)
        # The cache of a failing watch may be stale. Only a missing CRD proves that there are no objects.
        return failure is None or failure.cause == "absent"

    def _is_configuration(self, stored: Resource) -> bool:
        """Return whether a resource came from user-written configuration, rather than a workload such as a Pod."""
        translator = self._translators.get(stored.labels[SOURCE_KIND])
        # An unknown kind gets the more careful treatment.
        return translator is None or translator.lifecycle is Lifecycle.CONFIGURATION

    def _is_watched(self, stored: Resource) -> bool:
        """Return whether a working watch covers the Kubernetes kind and namespace that this resource came from."""
        translator = self._translators.get(stored.labels[SOURCE_KIND])
        if translator is None:
            return False
        objects = self._graph.objects[translator.watch]
        scope = objects.scope_of(source_namespace(stored))
        return scope is not None and scope not in objects.problems

    def _update_held(self, missing: Sequence[Resource], view: View, *, is_restored: bool) -> None:
        """Decide for which kinds deleting these orphaned resources needs an operator's confirmation, and record why."""
        by_kind: dict[str, list[Resource]] = {}
        for stored in missing:
            by_kind.setdefault(stored.kind, []).append(stored)
        # Removing a CRD, or a namespace from the watch list, must not silently remove its policies.
        unwatched = {stored.kind for stored in missing if not self._is_watched(stored)}
        rules = FromKubernetes(self._config, view)
        check = MassDeletionCheck(rules, self.held.keys() | unwatched)
        check.is_behind = is_restored

        present = {kind: sum(map(self._is_configuration, rules.owned(kind, view))) for kind in by_kind}
        for kind, gone in by_kind.items():
            # Unlike a peer, the API server never sends an incomplete list, so a few missing objects are not suspicious.
            if len(gone) > DELETIONS_MAX:
                left = present[kind] - len(gone)
                check.count(kind, present=present[kind], missing=len(gone), received=left, is_empty=False)

        # A kind that cannot be read at the moment keeps its earlier decision.
        undecided = {key.kind for key in self._copies.missing} - by_kind.keys()
        held = {kind: deletions for kind, deletions in self.held.items() if kind in undecided}
        confirmed = (KUBERNETES_CONFIRMED.get(view) or "").split()
        # Meshes come last, because they are held if any other kind is.
        for kind, gone in sorted(by_kind.items(), key=lambda item: item[0] == "Mesh"):
            digest = _digest(gone)
            allowed = len(gone) if digest in confirmed else 0
            if check.holds(kind, gone, view, allowed):
                names = tuple(name_of(stored.key) for stored in gone[:NAMES_MAX])
                held[kind] = Held(kind, len(gone), present[kind], names, digest=digest)

        if held.keys() - self.held.keys():
            if is_restored:
                self.because = _BEHIND
            else:
                self.because = _UNWATCHED if unwatched else _MANY
        self.held = held

    def _allow(self, keys: list[ResourceKey], lifecycle: Lifecycle) -> list[ResourceKey]:
        for key in keys:
            self._copies.allow_deletion(key, lifecycle)
        return keys


def _digest(resources: Iterable[Resource]) -> str:
    """Hash the keys and creation times of resources, so that an operator's confirmation deletes exactly these."""
    identities = [(*resource.key, resource.created_ms) for resource in resources]
    return hashlib.sha256(repr(identities).encode()).hexdigest()[:16]
