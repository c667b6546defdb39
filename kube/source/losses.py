"""Decides about the resources whose objects a list lacks, though none was seen being deleted (ADR 107).

Nothing is decided about a kind or namespace that cannot be read. Otherwise, what comes and goes with workloads is
deleted. So is what users have written, unless kds/apply/deletions.py suspects a loss; then it is held until it is
applied again, or the operator confirms.

A restored etcd looks like one in which the newest objects were deleted, and its revision soon passes the old one. So
after each new copy the leader raises a counter, first in a ConfigMap and then in the log. If the ConfigMap has less
than the log, the API server is behind.
"""

from __future__ import annotations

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
from kube.source.translation import Translator
from mesh.documents.ownership import SOURCE_KIND, source_namespace
from mesh.records import KUBERNETES_CONFIRMED, KUBERNETES_POSITION, KUBERNETES_STATUS
from mesh.records.kubernetes import SourceStatus
from mesh.records.links import NAMES_MAX, Held
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View

log = logging.getLogger(__name__)

POSITION = "raftmesh-position"
_BEHIND = "it was restored from a backup, or is another cluster"
_UNWATCHED = "their CRD is absent, or their namespace is no longer watched"
_MANY = "too many are missing at once, so they may have been lost"


class Losses:
    """See the module. translators: all, by the kind of their objects.

    Attributes:
        held: By the kind of resource.
        because: Why they are held.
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
        self.held = {each.kind: each for each in before.held}
        self.because = before.held_because
        self._config, self._graph, self._copies, self._translators = config, graph, copies, translators
        self._marked = 0  # how many of the created copies the counter covers

    async def allow_deletions(self, api: Api, view: View) -> list[ResourceKey]:
        """Allow the deletions that are not in doubt, and return their keys. Raises ApiFailure."""
        if self._graph.outdated:
            return []
        unseen = {(source.kind, source.ref.namespace) for source in self._graph.undecided}
        for watch, objects in self._graph.objects.items():
            unseen.update((watch.kind.kind, ref.namespace) for ref in objects.unreadable)
        stored = filter(None, (view.get(*key) for key in sorted(self._copies.missing)))
        missing = [each for each in stored if self._is_known(each, unseen)]
        of_workloads = [each.key for each in missing if not self._is_of_user(each)]
        if of_workloads:  # the caller comes back for the rest, which may need the API server
            return self._allow(of_workloads, by_user=False)
        is_new = any(each.kind not in self.held for each in missing)
        is_behind = is_new and await self._shortfall(api, view) > 0
        if self._graph.outdated:  # the caller comes back when they are translated
            return []
        missing = [each for each in missing if each.key in self._copies.missing]
        return self._allow(self._without_held(missing, view, is_behind=is_behind), by_user=True)

    def is_marked(self) -> bool:
        """Return whether the counter covers all copies."""
        return self._marked == self._copies.created

    async def mark(self, api: Api, view: View) -> Writes | None:
        """Raise the counter in the API server if that is due, and return the write for the log. Raises ApiFailure."""
        created, is_marked = self._copies.created, self.is_marked()
        shortfall = await self._shortfall(api, view)
        if self._is_in_doubt() if shortfall > 0 else is_marked:
            return None
        if shortfall > 0:
            log.warning("the API server is behind the log: %s; nothing is missing any more", _BEHIND)
        position = (KUBERNETES_POSITION.get(view) or 0) - min(shortfall, 0) + 1
        metadata = {"name": POSITION, "namespace": self._config.system_namespace}
        await api.apply(CONFIG_MAP, {"metadata": metadata, "data": {"position": str(position)}})

        def note() -> None:
            self._marked = created

        write, precondition = (
            put_of(KUBERNETES_POSITION.resource(position)),
            require_unchanged(view, KUBERNETES_POSITION.key()),
        )
        return Writes((write,), (precondition,), "follows Kubernetes", is_progress=True, on_applied=note)

    async def _shortfall(self, api: Api, view: View) -> int:
        """By how much the counter in the API server is less than that in the log."""
        if not (logged := KUBERNETES_POSITION.get(view)):
            return 0
        found = await api.get(CONFIG_MAP, self._config.system_namespace, POSITION) or {}
        text = (found.get("data") or {}).get("position", "")
        return logged - (int(text) if text.isdecimal() and len(text) < 16 else 0)

    def _is_in_doubt(self) -> bool:
        """Whether it may yet matter that the API server is behind."""
        watched = (objects for objects in self._graph.objects.values() if len(objects))
        return bool(self._copies.missing or self._graph.outdated or any(each.problems for each in watched))

    def _is_known(self, stored: Resource, unseen: set[tuple[str, str]]) -> bool:
        """Whether all objects from which a resource could come have been read and translated."""
        kind, namespace = stored.labels[SOURCE_KIND], source_namespace(stored)
        if (translator := self._translators.get(kind)) is None:
            return True
        objects = self._graph.objects.get(translator.watch)
        if objects is None or not objects.is_listed(namespace) or (kind, namespace) in unseen:
            return False
        failure = None if (scope := objects.scope_of(namespace)) is None else objects.problems.get(scope)
        return failure is None or failure.cause == "absent"

    def _is_of_user(self, stored: Resource) -> bool:
        translator = self._translators.get(stored.labels[SOURCE_KIND])
        return translator is None or translator.holds_deletions

    def _is_watched(self, stored: Resource) -> bool:
        translator = self._translators.get(stored.labels[SOURCE_KIND])
        if translator is None:
            return False
        objects = self._graph.objects[translator.watch]
        return (
            scope := objects.scope_of(source_namespace(stored))
        ) is not None and scope not in objects.problems

    def _without_held(self, missing: Sequence[Resource], view: View, *, is_behind: bool) -> list[ResourceKey]:
        """Update `held`, and return the keys of the others."""
        by_kind: dict[str, list[Resource]] = {}
        for absent in missing:
            by_kind.setdefault(absent.kind, []).append(absent)
        unwatched = {each.kind for each in missing if not self._is_watched(each)}
        rules = FromKubernetes(self._config, view)
        deletion_check = MassDeletionCheck(rules, self.held.keys() | unwatched)
        deletion_check.is_behind = is_behind
        present = {kind: sum(map(self._is_of_user, rules.owned(kind, view))) for kind in by_kind}
        for kind, gone in by_kind.items():
            if (
                len(gone) > DELETIONS_MAX
            ):  # the list of an API server is never merely incomplete, as a peer's may be
                left = present[kind] - len(gone)
                deletion_check.count(
                    kind, present=present[kind], missing=len(gone), received=left, is_empty=False
                )
        undecided = {key.kind for key in self._copies.missing} - by_kind.keys()
        held = {kind: each for kind, each in self.held.items() if kind in undecided}
        confirmed = (KUBERNETES_CONFIRMED.get(view) or "").split()
        for kind, gone in sorted(by_kind.items(), key=lambda item: item[0] == "Mesh"):
            digest = _digest(gone)
            if deletion_check.holds(kind, gone, view, len(gone) if digest in confirmed else 0):
                names = tuple(name_of(each.key) for each in gone[:NAMES_MAX])
                held[kind] = Held(kind, len(gone), present[kind], names, digest=digest)
        if held.keys() - self.held.keys():
            self.because = _BEHIND if is_behind else _UNWATCHED if unwatched else _MANY
        self.held = held
        return [each.key for each in missing if each.kind not in held]

    def _allow(self, keys: list[ResourceKey], *, by_user: bool) -> list[ResourceKey]:
        for key in keys:
            self._copies.allow_deletion(key, by_user=by_user)
        return keys


def _digest(resources: Iterable[Resource]) -> str:
    """Identifies these deletions, so that a confirmation applies to no others."""
    return hashlib.sha256(repr([(*each.key, each.created_ms) for each in resources]).encode()).hexdigest()[
        :16
    ]
