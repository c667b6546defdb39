"""Moves the proxies of a mesh step by step when mTLS is switched on or off (mesh/proxies/mtls_rollout.py).

A step ends when every proxy has its token in its insight, whichever replica serves it
(cp/proxies/lifecycle/applied_steps.py), and never because time has passed. An unreachable proxy may still be serving,
so it is waited for until it returns, is deleted, or an operator skips it. Meanwhile servers accept plain text.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Any

from cp.rollouts.acknowledgements import acknowledgement_of
from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.kinds.mesh import MESH
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.proxies.mtls_rollout import next_step, recorded_step, token_of
from mesh.records import MTLS_SKIPPED, MTLS_STEP
from mesh.records.record import RECORD_KIND
from mesh.resource import ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from mesh.wording import some_of
from raftstore.types import Delete, Key

log = logging.getLogger(__name__)

# The least time between two checks of a mesh, each of which reads all its insights; so also between two steps.
LOOK_S = 0.5
# Seconds between two lines in the log about a step that waits.
WARN_S = 30.0
CAUSE = "mTLS is switched on or off in steps"


def step_writes(view: View, name: str) -> Writes | None:
    """Return the next step of a mesh, or the end of its switch; None without a switch, or while proxies are awaited.

    The preconditions require that neither the record nor the Mesh has changed. Otherwise a user who switches back when
    the last step ends would switch all proxies at once.
    """
    record, mesh = MTLS_STEP.stored(view, name), MESH.get(view, "", name)
    if record is None or awaited_proxies(view, name):
        return None
    preconditions = (
        require_unchanged(view, record.key),
        require_unchanged(view, ResourceKey("Mesh", "", name)),
    )
    if mesh is not None and (step := next_step(recorded_step(record), mesh.spec)):
        put = put_of(replace(MTLS_STEP.resource(step, name), labels=record.labels))
        return Writes((put,), preconditions, CAUSE, is_progress=True)
    end = Delete(Key(*record.key)), Delete(Key(*MTLS_SKIPPED.key(name)))
    done = partial(log.info, "mesh %s: all proxies have applied the mTLS mode", name)
    return Writes(end, preconditions, CAUSE, is_progress=True, on_applied=done)


def awaited_proxies(view: View, mesh: str) -> dict[str, str]:
    """Return the proxies that the present step of a mesh waits for, each with the reason; none if there is no step."""
    token, awaited = token_of(view, mesh), {}
    skipped = set(_skipped(view, mesh))
    for insight in DATAPLANE_INSIGHT.list(view, mesh) if token else ():
        if insight.name in skipped or DATAPLANE.get(view, mesh, insight.name) is None:
            continue
        acknowledgement = acknowledgement_of(insight, token)
        if acknowledgement.is_awaited:
            awaited[insight.name] = acknowledgement.value
    return awaited


def waiting_message(view: View, mesh: str) -> str:
    """For whom the present step of a mesh waits, and the way out; "" if for nobody."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in awaited_proxies(view, mesh).items():
        by_reason.setdefault(reason, []).append(name)
    who = "; ".join(f"{some_of(names)} ({reason})" for reason, names in by_reason.items())
    remedy = f"to continue without them, run `raftmesh mesh skip-proxies --mesh {mesh}`"
    return who and f"mesh {mesh} accepts plaintext while the mTLS rollout waits for {who}; {remedy}"


def skip_document(view: View, mesh: str, names: Iterable[str]) -> dict[str, Any]:
    """Return the record with which the present switch of a mesh no longer waits for these proxies."""
    return MTLS_SKIPPED.document("\n".join([*_skipped(view, mesh), *names]), mesh)


def _skipped(view: View, mesh: str) -> list[str]:
    return (MTLS_SKIPPED.get(view, mesh) or "").split()


def waiting_messages(view: View) -> list[str]:
    """Return the `waiting_message` of each mesh that has one."""
    meshes = MTLS_STEP.suffixes(view)
    return [message for mesh in meshes if (message := waiting_message(view, mesh))]


class Rollouts:
    """The state of the controller: for each mesh with a switch, when to check it next, and when to warn."""

    def __init__(self, context: Context) -> None:
        self._next: dict[str, tuple[float, float]] = {}

    def affected_mesh(self, key: ResourceKey, view: View) -> Iterable[str]:
        """Return the mesh whose step may be over, or may have begun, after the change of a resource."""
        if key.kind == RECORD_KIND:
            return [record.suffix_of(key) for record in (MTLS_STEP, MTLS_SKIPPED) if record.matches(key)]
        mesh = key.mesh or key.name
        return (mesh,) if mesh in self._next else ()

    def reconcile(self, mesh: str, view: View, now: float) -> Result:
        """Take the next step of a mesh, or wait for its proxies."""
        if MTLS_STEP.stored(view, mesh) is None:
            self._next.pop(mesh, None)
            return None
        check_at, warn_at = self._next.setdefault(mesh, (now + LOOK_S, now + WARN_S))
        if now < check_at:
            return check_at
        writes = step_writes(view, mesh)
        if writes is None and now >= warn_at:
            log.warning("%s", waiting_message(view, mesh))
            warn_at = now + WARN_S
        self._next[mesh] = now + LOOK_S, warn_at
        return writes or warn_at


CONTROLLER = Controller(
    name="mtls-rollout",
    mode="zone",
    state=Rollouts,
    watches=dict.fromkeys((RECORD_KIND, "Mesh", "Dataplane", "DataplaneInsight"), Rollouts.affected_mesh),
    resync=lambda state, view: MTLS_STEP.suffixes(view),
    reconcile=Rollouts.reconcile,
)
