"""Decides which deletions wait for the operator (`raftmesh zone confirm`). Pure.

A source that was not ready, or has lost its state, looks like one that deleted everything. So what a complete list or a
comparison lacks is not simply deleted. The deletions of a kind are held, until the operator allows that many, if:

- the source is known to be behind (kds/rules/held_changes.py);
- it looks like a loss: any kind lacks suspiciously much, or several resources are missing because nothing of their
  kinds is left, also if each kind had only one;
- the kind was held before: by now the source may have some new resources, beside which the missing ones look few;
- one of them did not come from the source;
- one of them is a Mesh that has proxies here, or is in such a Mesh;
- they are Meshes, with which everything in them is deleted, and another kind is held;
- one of them protects something, and the protocol cannot tell whether the source was restored from before its creation.

What comes and goes with pods of Kubernetes is never held.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from kds.rules.held_changes import is_revocation_list
from kds.rules.incoming import IncomingRules
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.reader import Reader
from mesh.resource import K8S_NAMESPACE, Resource, ResourceKey, is_binding

# More deletions than this, and than this share of the kind, are held.
DELETIONS_MAX = 10
SHARE_MAX = 0.1
# On Kubernetes each rollout replaces these by others of new names.
REPLACED: Final = frozenset({"Dataplane", "DataplaneInsight"})
_OF_PODS: Final = REPLACED | {
    "Workload",
    "ZoneIngress",
    "ZoneIngressInsight",
    "ZoneEgress",
    "ZoneEgressInsight",
}
_HEADLESS = "k8s.kuma.io/is-headless-service"


def follows_pods(copy: Resource) -> bool:
    """Whether the copy of a zone's resource comes and goes with pods of Kubernetes, so that its deletion is never held.

    Autoscalers and Jobs delete any number of these. And the zone cannot have lost them while the pods run: it makes
    them from the pods, whereas on VMs only the zone's store knows the proxies.
    """
    is_of_pod = copy.kind in _OF_PODS or (copy.kind == "MeshService" and copy.labels.get(_HEADLESS) == "true")
    return is_of_pod and copy.origin == "zone" and K8S_NAMESPACE in copy.labels


def meshes_in_use(deleted: Iterable[ResourceKey], reader: Reader) -> set[str]:
    """Return the names of the deleted meshes that have proxies here.

    Global refuses to delete such a mesh, but it does not know of proxies that joined while the zone was cut off.
    """
    return {key.name for key in deleted if key.kind == "Mesh" and DATAPLANE.list(reader, key.name)}


def is_suspicious(kind: str, present: int, deleted: int, received: int = 0) -> bool:
    """Return whether the deletions that a complete list of one kind implies must be confirmed by the operator.

    present: stored resources that the sender decides about. deleted: those that the list lacks. received: its length.

    All may have been replaced. After a loss, few have come back at first.
    """
    if present > 1 and deleted == present and received < deleted / 2:
        return True
    lost = min(deleted, present - received) if kind in REPLACED else deleted
    return lost > DELETIONS_MAX and lost > SHARE_MAX * present


class MassDeletionCheck:
    """Applies the rules above to what one comparison, or the first lists of one connection, lack.

    Args:
        held: The kinds whose deletions were held before.
        hides_restores: The protocol does not tell whether the source was restored.

    Attributes:
        is_behind: The source is known to be behind.
        missing_meshes: The keys of the Meshes that the source lacks.
        held: The kinds that stay held, whatever they lack now.
    """

    def __init__(self, rules: IncomingRules, held: Iterable[str], *, hides_restores: bool = False) -> None:
        self._rules, self._hides_restores = rules, hides_restores
        self._is_suspicious = False
        self._emptied: dict[
            str, int
        ] = {}  # kinds of which the source has nothing: the number of resources here
        self._holding: set[str] = set()  # according to the last decision about each kind
        self.is_behind = False
        self.missing_meshes: Collection[ResourceKey] = ()
        self.held = set(held)

    def count(self, kind: str, *, present: int, missing: int, received: int, is_empty: bool) -> None:
        """Note what the source lacks of a kind; see `is_suspicious`. is_empty: it has nothing of the kind."""
        self._is_suspicious |= is_suspicious(kind, present, missing, received)
        if missing and is_empty:
            self._emptied[kind] = missing

    def holds(self, kind: str, missing: Collection[Resource], reader: Reader, allowed: int) -> bool:
        """Return whether the deletion of the missing resources of a kind must wait. Ask for the kind Mesh last.

        Args:
            allowed: How many deletions of this kind the operator has allowed.
        """
        self._holding.discard(kind)
        if len(missing) > allowed and self._is_in_doubt(kind, missing, reader):
            self._holding.add(kind)
        return kind in self._holding

    def _is_in_doubt(self, kind: str, missing: Collection[Resource], reader: Reader) -> bool:
        in_use = meshes_in_use(self.missing_meshes, reader)
        return (
            self.is_behind
            or self._is_suspicious
            or sum(self._emptied.values()) > 1
            or kind in self.held
            or not all(map(self._rules.is_copy, missing))
            or any(each.mesh in in_use for each in missing)
            or (kind == "Mesh" and bool(in_use or self._holding))
            or (self._hides_restores and any(map(_protects, missing)))
        )


def _protects(stored: Resource) -> bool:
    """Whether more is allowed without a resource. A backup from before its creation shows no retired state."""
    if is_binding(stored.labels):
        return True
    if stored.kind != "MeshTrafficPermission":
        return stored.kind == "MeshTLS" or is_revocation_list(stored)
    text = msgspec.json.encode(stored.spec)
    return b'"Deny"' in text or b'"deny":' in text
