"""The readiness of a replica's pod, which decides who is in the Service, and when a rolling update goes on.

A pod is ready if its replica is a voter whose view a quorum confirms. If that were all, the Service would have no
endpoints without a quorum, and no pod could be created or get its configuration. So a replica that has lost the quorum
stays ready as long as no other one has it. One that has never had it does not: a release that cannot reach its peers
must stop a rolling update.
"""

from __future__ import annotations

from functools import partial

from cp.process.worker import Component, Worker
from kube.api.client import Api
from kube.replicas.pod import Pod
from raftstore.errors import StoreError


async def why_not_serving(worker: Worker, pod: Pod) -> str:
    """Return why the pod should not be in the Service; "" if it should."""
    if not worker.is_started or not worker.live.was_current:
        return "no quorum has confirmed this replica's view yet"
    try:
        status = await worker.store.status()
    except StoreError as error:
        return f"the store does not respond: {error}"
    if any(each.id == pod.name and each.role in ("observer", "removed") for each in status.members):
        return "this replica is not a voter"
    if await pod.ready([pod.name]):
        return ""
    others = await pod.ready(each.id for each in status.members if each.id != pod.name)
    return f"this replica is cut off from {', '.join(others)}, which a quorum confirms" if others else ""


def _start(worker: Worker) -> None:
    pod = Pod(worker.config, Api.connect(worker.config.runtime.kubernetes.kubeconfig))
    worker.on_stop(pod.api.close)
    worker.environment.services.append(pod)
    worker.why_not_serving = partial(why_not_serving, worker, pod)


# The worker loads this module by name, in a StatefulSet.
COMPONENTS = (Component(_start),)
CONTROLLER_PACKAGES = ("kube.replicas",)
