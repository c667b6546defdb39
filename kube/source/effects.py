"""Whether the policies from Kubernetes have an effect (ADR 99), for their condition Effective.

That depends on all proxies and policies of a mesh, so it cannot follow each change. It is computed in a thread, for a
small share of the time. The condition has no numbers, so pods that come and go cause no writes to the API server.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable

from cp.runtime.settings.schema import Config
from kube.api.cache import ALL_NAMESPACES, Objects
from kube.api.objects import ApiKind, Ref, Watch
from kube.source.translation import Condition
from mesh.analysis.status.statuses import KINDS, Status, Statuses
from mesh.documents.ownership import is_from_kubernetes
from mesh.records.record import RECORD_KIND
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View

EFFECTIVE = "Effective"
PAUSE_S_MIN, PAUSE_S_MAX, PAUSE_FACTOR = 1.0, 120.0, 100.0

EFFECTS: Watch[tuple[int, Condition]] = Watch(ApiKind("", "", "", "effects"), None)
"""For `Inputs.get`, by `ref_of`: the version of a stored policy, and its condition. No API server has this kind."""


def ref_of(key: ResourceKey) -> Ref:
    """Return under which identity EFFECTS has a policy."""
    return Ref(f"{key.kind}/{key.mesh}", key.name)


class Effects:
    """objects: those of EFFECTS. due_at: the time of the event loop before which they are not computed again."""

    def __init__(self, config: Config) -> None:
        self.objects = Objects(EFFECTS)
        self.objects.replace(ALL_NAMESPACES, {})
        self.due_at = 0.0
        self._mode, self._zone = config.mode, "" if config.mode == "global" else config.multizone.zone.name

    def may_change(self, changes: Changes) -> bool:
        """Return whether a change of the log may change a condition."""
        if not len(self.objects):
            return any(key.kind in KINDS for key in changes.keys)
        return any(key.kind != RECORD_KIND and not key.kind.endswith("Insight") for key in changes.keys)

    def compute(self, view: View, now: float) -> float | Awaitable[None]:
        """Compute all conditions, or return when that is due."""
        return self.due_at if now < self.due_at else self._compute(view)

    async def _compute(self, view: View) -> None:
        conditions, took_s = await asyncio.to_thread(self._conditions, view)
        pause_s = min(max(PAUSE_FACTOR * took_s, PAUSE_S_MIN), PAUSE_S_MAX)
        self.due_at = asyncio.get_running_loop().time() + pause_s
        self.objects.replace(ALL_NAMESPACES, conditions)

    def _conditions(self, view: View) -> tuple[dict[Ref, tuple[str, tuple[int, Condition]]], float]:
        began, statuses = time.thread_time(), Statuses(view, self._zone)
        policies: list[Resource] = [
            each for kind in KINDS for each in view.list(kind) if is_from_kubernetes(each, self._mode)
        ]
        conditions = {
            ref_of(each.key): ("", (each.version, _condition(statuses.status(each, counts=False))))
            for each in policies
        }
        return conditions, time.thread_time() - began


def _condition(status: Status) -> Condition:
    message = " ".join(f"It {each.message}; {each.remedy}." for each in status.findings)
    return Condition(
        EFFECTIVE, None if status.state == "Unknown" else bool(status.affected), status.state, message
    )
