"""The leader records whether one node or availability zone has a majority of the replicas, for `doctor`."""

from collections import Counter
from collections.abc import Sequence

from cp.runtime.reconciliation.controller import Context, Controller, single_key
from cp.runtime.reconciliation.reconciler import Result, RetryLater, Writes
from kube.api.client import ApiFailure
from kube.api.objects import NODE, POD
from kube.replicas.pod import Pod
from mesh.records import REPLICA_MAJORITY
from mesh.view import View

CHECK_S = 20.0
_ZONE = "topology.kubernetes.io/zone"


def place_of_majority(nodes: Sequence[str], zones: Sequence[str]) -> str:
    """Return the node, else the availability zone, that hosts a majority of the replicas, such as "node a".

    Returns "" if none does, or if there is only one replica.

    Args:
        nodes, zones: Those of each replica; "" where it is unknown.
    """
    for kind, names in (("node", nodes), ("availability zone", zones)):
        for name, count in Counter(filter(None, names)).items():
            if count > 1 and 2 * count > len(names):
                return f"{kind} {name}"
    return ""


async def reconcile(context: Context, key: None, view: View, now: float) -> Result:
    """Return the write that records which node or availability zone has a majority of the replicas, if changed."""
    pod = context.services.get(Pod)
    try:
        replicas = [await pod.api.get(POD, pod.namespace, name) for name in await pod.wanted()]
        nodes = [replica["spec"].get("nodeName", "") if replica else "" for replica in replicas]
        zones = [await _zone_of(pod, node) for node in nodes]
    except ApiFailure as failure:
        raise RetryLater(f"cannot tell where the replicas run: {failure}") from failure
    place = place_of_majority(nodes, zones)
    if place == (REPLICA_MAJORITY.get(view) or ""):
        return None
    record = REPLICA_MAJORITY.resource(place)
    return Writes.of(view, {record.key: record}, "replicas have moved")


async def _zone_of(pod: Pod, name: str) -> str:
    # With the environment `universal`, the chart grants no rights outside the namespace.
    node = await pod.api.get(NODE, "", name) if name and pod.config.on_kubernetes else None
    return str((node["metadata"].get("labels") or {}).get(_ZONE, "")) if node else ""


CONTROLLER = Controller(name="replica-placement", resync=single_key, resync_s=CHECK_S, reconcile=reconcile)
