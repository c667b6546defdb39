"""The writes that make one resource of the log what the objects of the API server yield (ADR 107). No I/O.

Copies take the path of those from another zone (kds/apply/batch.py), with the rules of `FromKubernetes`. A resource is
only deleted if that was decided: because its object was seen being deleted or changed, or by kube/source/losses.py.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import msgspec

from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.reconciler import Result, Writes
from cp.runtime.settings.federation import is_federated
from cp.runtime.settings.schema import Config
from cp.write.enforcement.budgets import namespace_refusal, needs_namespace_budget
from kds.apply.batch import Batch, MissingMeshPolicy
from kds.rules.held_changes import Age
from kds.rules.receiver import Refused
from kube.source.graph import Graph, Source
from mesh.admission.admit import with_available_services, with_serving_kept
from mesh.admission.validation import validate_delete
from mesh.documents.codec import encode_value
from mesh.documents.ownership import SOURCE_KIND, is_from_kubernetes, without_source
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.kinds.zone import ZONE_INSIGHT
from mesh.reader import Reader
from mesh.records import ZONE_REMOVAL
from mesh.registry import KINDS
from mesh.resource import ORIGIN, Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View

KUBERNETES = "kubernetes"
"""The actor of a user's change whose author is not known; otherwise, the author follows after a colon."""
AUTHOR_CHARS_MAX = 200
# How often a deleted resource that is in use is checked, and one whose present owner has not been read yet.
IN_USE_CHECK_S, OWNER_CHECK_S = 2.0, 0.5
# The wait before a resource that exceeds its budget is tried again, for each refused resource of its namespace.
BUDGET_CHECK_S = 2.0


class FromKubernetes:
    """Implements `kds.rules.incoming.IncomingRules`: Kubernetes decides about every name for which it has an object,
    unless another control plane has sent a resource of that name."""

    def __init__(self, config: Config, reader: Reader) -> None:
        self.sends_meshes = (
            config.mode == "zone"
        )  # a Batch takes the sender of meshes for the Global of a zone
        self._mode, self._is_federated = config.mode, is_federated(config, reader)

    def owned(self, kind: str, reader: Reader) -> Iterator[Resource]:
        """See IncomingRules."""
        return filter(self.owns, reader.list(kind))

    def owns(self, stored: Resource) -> bool:
        """See IncomingRules."""
        return is_from_kubernetes(stored, self._mode)

    def is_copy(self, stored: Resource) -> bool:
        """See IncomingRules."""
        return self.owns(stored)

    def stored_as(self, copy: Resource, stored: Resource | None) -> Resource | Refused | None:
        """See IncomingRules."""
        if not self.owns(copy):  # it has inherited the origin of a copy from a Global that the zone has left
            copy = replace(copy, labels={**copy.labels, ORIGIN: self._mode})
        if stored is None:
            return copy
        if self._mode == "global" and stored.origin == "zone":
            return Refused(
                copy.key, f"the name belongs to a resource of the zone {stored.zone}; choose another"
            )
        if self._is_federated and stored.origin == "global":
            return Refused(
                copy.key, "the name belongs to a resource of Global; change it there, or choose another"
            )
        is_same = copy.labels == stored.labels and (
            (copy.spec, copy.status) == (stored.spec, stored.status)
            or encode_value(replace(stored, spec=copy.spec, status=copy.status)) == encode_value(stored)
        )
        return None if is_same else copy

    def charge(self, new: Resource, size: int, reader: Reader) -> Refused | None:
        """See IncomingRules. Kubernetes has quotas of its own."""
        return None

    def release(self, key: ResourceKey, reader: Reader) -> None:
        """See IncomingRules."""


def with_computed_fields(new: Resource, stored: Resource | None) -> Resource:
    """Return a resource with what controllers have written into the stored one."""
    if stored is None:
        return replace(new, status=None)
    if MESH_SERVICE.owns(new):
        computed = {"state": stored.spec.state, "identities": stored.spec.identities}
        new = replace(new, spec=msgspec.structs.replace(new.spec, **computed))
    return replace(with_serving_kept(with_available_services(new, stored), stored), status=stored.status)


class Copies:
    """The resources that come from Kubernetes, during one period of leadership.

    Attributes:
        unwritten: Keys that may differ from what is wanted.
        refused: Why wanted resources are not stored.
        missing: Stored resources that no object yields, though none was seen being deleted.
        in_use: Why resources whose deletion was decided are kept.
        created: How many resources of objects that users write have been added.
    """

    def __init__(self, config: Config, graph: Graph, view: View) -> None:
        self.unwritten: set[ResourceKey] = set()
        self.refused: dict[ResourceKey, Refused] = {}
        self.missing = {each.key for each in view.unordered() if is_from_kubernetes(each, config.mode)}
        self.in_use: dict[ResourceKey, str] = {}
        self.created = 0
        self._config, self._graph = config, graph
        self._changed: set[ResourceKey] = set()
        self._charged: dict[ResourceKey, Resource] = {}  # admitted, but perhaps not in the view yet
        self._deleted_by: dict[ResourceKey, str] = {}

    def concerns(self, key: ResourceKey, view: View) -> bool:
        """Return whether a change of the log must be reconciled."""
        if self._graph.claimants(key) or key in self.missing or key in self._deleted_by:
            return True
        return (stored := view.get(*key)) is not None and is_from_kubernetes(stored, self._config.mode)

    def note_change(self, key: ResourceKey) -> None:
        """Note that something else is wanted under a key."""
        self.missing.discard(key)
        self.unwritten.add(key)
        self._changed.add(key)

    def allow_deletion(self, key: ResourceKey, *, by_user: bool) -> None:
        """Let a resource be deleted, unless an object yields it by then."""
        self._deleted_by[key] = KUBERNETES if by_user else ACTOR
        self.note_change(key)

    def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        """Return the writes that a resource needs, or when to look again."""
        self.refused.pop(key, None)
        self.in_use.pop(key, None)
        self._charged.pop(key, None)
        self.missing.discard(key)
        batch = Batch(
            view, rules := FromKubernetes(self._config, view), missing_mesh=MissingMeshPolicy.REFUSE
        )
        stored, result = view.get(*key), None
        if self._graph.claimants(key):
            self._deleted_by.pop(key, None)
            result = self._put(key, batch, view, now)
            if result is None and stored is not None and rules.owns(stored):
                result = self._hand_over(stored, view)
        elif stored is None or not rules.owns(stored):
            self._deleted_by.pop(key, None)
        elif key in self._deleted_by:
            result = self._delete(stored, batch, view) or now + IN_USE_CHECK_S
        else:
            self.missing.add(key)
        if isinstance(result, Writes):
            self.unwritten.add(key)
            result = result._replace(is_progress=key in self._changed)
        else:
            self.unwritten.discard(key)
        self._changed.discard(key)
        return result

    def _put(self, key: ResourceKey, batch: Batch, view: View, now: float) -> Result:
        if (wanted := self._graph.wanted(key)) is None:
            return None
        (source, resource), stored = wanted, batch.get(key)
        if stored is not None and self._awaits_owner(stored, source):
            return now + OWNER_CHECK_S
        merged = (source.translator.merge or with_computed_fields)(resource, stored)
        is_charged = needs_namespace_budget(merged, stored, self._config)
        if is_charged and (reason := self._budget_refusal(merged, view)):
            self.refused[key] = Refused(key, reason)
            waiting = sum(other.name.endswith(f".{merged.namespace}") for other in self.refused)
            return now + BUDGET_CHECK_S * max(waiting, 1)
        if refusal := batch.receive(merged, lambda new, old: Age()):
            self.refused[key] = refusal
        if not batch.units:
            if stored is not None:
                self._graph.share_memory(source, stored)
            return None
        if is_charged:
            self._charged[key] = merged
        translation = self._graph.translation(source)
        if stored is None:
            _add_absent(batch, translation.initial)
        if source.translator.holds_deletions and (stored is None or SOURCE_KIND not in stored.labels):
            self.created += 1
        author = translation.author[:AUTHOR_CHARS_MAX]
        actor = (
            f"{KUBERNETES}:{author}" if author else KUBERNETES if source.translator.holds_deletions else ACTOR
        )
        return _writes(batch, "changed in Kubernetes", actor)

    def _budget_refusal(self, resource: Resource, view: View) -> str:
        """Check the namespace's budget, counting the resources that may share a transaction with this one."""
        pending = [other for other in self._charged.values() if other.namespace == resource.namespace]
        return namespace_refusal(view, resource, self._config, pending)

    def _hand_over(self, stored: Resource, view: View) -> Writes | None:
        if not all(self._graph.translation(each).hands_over for each in self._graph.claimants(stored.key)):
            return None
        labels = without_source(stored.labels)
        write, precondition = put_of(replace(stored, labels=labels)), require_unchanged(view, stored.key)
        return Writes((write,), (precondition,), "handed over by Kubernetes", KUBERNETES)

    def _awaits_owner(self, stored: Resource, source: Source) -> bool:
        """Whether the stored resource comes from a kind that takes precedence, and whose objects are still unknown."""
        owner = stored.labels.get(SOURCE_KIND, source.kind)
        if owner >= source.kind:
            return False
        watched = (objects for watch, objects in self._graph.objects.items() if watch.kind.kind == owner)
        is_listed = all(objects.is_listed(source.ref.namespace) for objects in watched)
        return not is_listed or any(each.kind == owner for each in self._graph.outdated)

    def _delete(self, stored: Resource, batch: Batch, view: View) -> Writes | None:
        key, is_global = stored.key, self._config.mode == "global"
        reasons = [each.reason for each in validate_delete(stored, view)]
        if (
            key.kind == "Zone"
            and (insight := ZONE_INSIGHT.get(view, "", key.name))
            and insight.spec.is_online
        ):
            reasons.append("the zone is connected")
        if reasons and not self._config.store.unsafe_delete:
            self.in_use[key] = reasons[0]
            return None
        batch.remove(key)
        if (kind := KINDS[key.kind].has_insight) and batch.get(key._replace(kind=kind)) is not None:
            batch.delete(key._replace(kind=kind))
        if key.kind == "Zone" and is_global:
            batch.put(ZONE_REMOVAL.resource("pending", key.name))
        # Writes with one cause may share a transaction, and nothing may be put into a mesh behind its deletion.
        cause = "the Mesh was deleted in Kubernetes" if batch.deletes_mesh else "deleted in Kubernetes"
        return _writes(batch, cause, self._deleted_by[key])


def _add_absent(batch: Batch, resources: Sequence[Resource]) -> None:
    for resource in resources:
        if batch.get(resource.key) is None:
            batch.depend_on(resource.key)
            batch.put(resource)


def _writes(batch: Batch, cause: str, actor: str) -> Writes:
    (unit,) = batch.units
    return Writes(tuple(unit.writes), tuple(unit.preconditions), cause, actor)
