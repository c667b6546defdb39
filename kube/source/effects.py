"""Computes the status condition `Effective`, which says whether a policy from Kubernetes affects any proxy.

The result depends on all proxies and policies of a mesh, which is too expensive to compute after each change. So it is
computed in a thread, with pauses. The condition contains no counts, so pod churn causes no writes to the API server.
"""

import asyncio
import time
from collections.abc import Awaitable

from cp.runtime.settings.schema import Config
from cp.write.analysis import analysis_context
from kube.api.cache import ALL_NAMESPACES, Objects
from kube.api.objects import ApiKind, Ref, Watch
from kube.source.translation import Condition
from mesh.analysis.status.statuses import KINDS, Statuses
from mesh.documents.ownership import is_from_kubernetes
from mesh.records import CLUSTER_VERSION, SERVICE_DETAILS
from mesh.records.record import RECORD_KIND
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from mesh.wording import terminated
from raftmesh_api.problems import PolicyStatus

EFFECTIVE = "Effective"
# The pause after a computation is its CPU time multiplied by this factor, within the bounds below.
PAUSE_FACTOR = 100.0
PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 120.0

EFFECTS: Watch[tuple[int, Condition]] = Watch(ApiKind("", "", "", "effects"), None)
"""A pseudo-kind that lets status updates depend on computed conditions as they do on watched Kubernetes objects.

Each entry holds the version of the policy that was evaluated, and its `Effective` condition.
"""


def ref_of(key: ResourceKey) -> Ref:
    """Return the synthetic namespace and name under which a policy's `Effective` condition is cached."""
    return Ref(f"{key.kind}/{key.mesh}", key.name)


class Effects:
    """A cache of each policy's `Effective` condition (whether it affects any proxy), refreshed at a limited rate.

    Attributes:
        objects: The cached conditions. Subscribers are notified of changes, as for a Kubernetes watch.
        due_at: The earliest event-loop time at which the conditions may be recomputed.
    """

    def __init__(self, config: Config) -> None:
        self.objects = Objects(EFFECTS)
        self.objects.replace(ALL_NAMESPACES, {})
        self.due_at = 0.0
        self._config = config

    def may_change(self, changes: Changes) -> bool:
        """Return whether these changes of stored resources could alter any policy's `Effective` condition."""
        if not len(self.objects):
            # There are no conditions yet, so only a new policy matters.
            return any(key.kind in KINDS for key in changes.keys)
        if any(SERVICE_DETAILS.matches(key) for key in changes.keys):
            return True  # a MeshTLS may govern only pods without a sidecar
        if CLUSTER_VERSION.key() in changes.keys:
            return True  # finishing an upgrade can change the precedence of policies
        return any(key.kind != RECORD_KIND and not key.kind.endswith("Insight") for key in changes.keys)

    def compute(self, view: View, now: float) -> float | Awaitable[None]:
        """Return an awaitable that recomputes all `Effective` conditions or, if it is too early, the time to retry."""
        return self.due_at if now < self.due_at else self._compute(view)

    async def _compute(self, view: View) -> None:
        conditions, took_s = await asyncio.to_thread(self._conditions, view)
        pause_s = min(max(PAUSE_FACTOR * took_s, PAUSE_S_MIN), PAUSE_S_MAX)
        self.due_at = asyncio.get_running_loop().time() + pause_s
        self.objects.replace(ALL_NAMESPACES, conditions)

    def _conditions(self, view: View) -> tuple[dict[Ref, tuple[str, tuple[int, Condition]]], float]:
        """Return the `Effective` condition of every policy from Kubernetes, and the CPU seconds spent on them."""
        began = time.thread_time()
        statuses = Statuses(analysis_context(self._config, view))
        no_uid = ""
        conditions = {}
        for kind in KINDS:
            for policy in view.list(kind):
                if is_from_kubernetes(policy, self._config.mode):
                    condition = _condition(statuses.status(policy))
                    conditions[ref_of(policy.key)] = (no_uid, (policy.version, condition))
        return conditions, time.thread_time() - began


def _condition(status: PolicyStatus) -> Condition:
    message = " ".join(f"It {finding.message}; {terminated(finding.remedy)}" for finding in status.findings)
    return Condition(
        EFFECTIVE, None if status.state == "Unknown" else bool(status.affected), status.state, message
    )
