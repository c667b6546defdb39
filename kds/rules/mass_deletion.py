"""Decides whether deletions are suspicious: a peer that was not ready, or has lost its state, looks like one that
deleted everything. Such deletions are held until an operator allows them (raftmesh zone confirm)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from mesh.reader import Reader
from mesh.resource import K8S_NAMESPACE, Resource, ResourceKey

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
    """The names of the deleted meshes that have proxies here.

    Global refuses to delete such a mesh, but it does not know of proxies that joined while the zone was cut off.
    """
    return {key.name for key in deleted if key.kind == "Mesh" and reader.list("Dataplane", key.name)}


def is_suspicious(kind: str, present: int, deleted: int, received: int = 0) -> bool:
    """Whether the deletions that a complete list of one kind implies must be confirmed by the operator.

    present: stored resources that the sender decides about. deleted: those that the list lacks. received: its length.

    All may have been replaced. After a loss, few have come back at first.
    """
    if present > 1 and deleted == present and received < deleted / 2:
        return True
    lost = min(deleted, present - received) if kind in REPLACED else deleted
    return lost > DELETIONS_MAX and lost > SHARE_MAX * present
