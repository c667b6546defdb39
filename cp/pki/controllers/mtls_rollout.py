"""Moves the proxies of a mesh step by step when mTLS is switched on or off (mesh/proxies/mtls_rollout.py).

A step ends when every proxy has its token in its insight, whichever replica serves it
(cp/proxies/lifecycle/applied_steps.py), and never because time has passed. A silent proxy may still be serving,
so it is waited for until it returns, is deleted, or an operator skips it. Meanwhile servers accept plain text.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any, NamedTuple

from cp.proxies.lifecycle.presence import is_open, newest
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.leadership import leads
from cp.runtime.reconciliation.waiting import Wakeup
from cp.runtime.view.live import LiveView
from cp.write.lost_identities import some_of
from kds.submission import put_of, submit_and_wait
from mesh.features import FIRST, cluster_version
from mesh.proxies.mtls_rollout import next_step, recorded, token_of
from mesh.proxies.serving import said_goodbye
from mesh.records import MTLS_SKIPPED, MTLS_STEP
from mesh.view import Changes, View
from raftstore.port import Store
from raftstore.types import Absent, Commit, Delete, Guard, Key, Txn, VersionIs, Write

log = logging.getLogger(__name__)

# Seconds between two looks while mTLS is being switched.
LOOK_S = 0.5
# Seconds between two lines in the log about a step that waits.
WARN_S = 30.0


class Step(NamedTuple):
    """The next writes for a mesh: another step, or the end.

    guards: neither the record nor the Mesh has changed. Otherwise a user who switches back when the last step ends
    would switch all proxies at once.
    """

    mesh: str
    guards: tuple[Guard, ...]
    writes: tuple[Write, ...]


def due(view: View) -> Iterator[Step]:
    """The writes for the meshes whose step is over."""
    for record in MTLS_STEP.all(view):
        name, key = MTLS_STEP.suffix_of(record.key), Key(*record.key)
        mesh, unchanged = view.get("Mesh", "", name), VersionIs(key, record.version)
        end = Delete(key), Delete(Key(*MTLS_SKIPPED.key(name)))
        if mesh is None:
            yield Step(name, (unchanged, Absent(Key("Mesh", "", name))), end)
        elif not awaited(view, name):
            step = next_step(recorded(record), mesh.spec)
            writes = (put_of(replace(MTLS_STEP.resource(step, name), labels=record.labels)),) if step else end
            yield Step(name, (unchanged, VersionIs(Key(*mesh.key), mesh.version)), writes)


def awaited(view: View, mesh: str) -> dict[str, str]:
    """The proxies that the present step of a mesh waits for, each with the reason; none if there is no step."""
    token, found = token_of(view, mesh), {}
    skipped = set(_skipped(view, mesh))
    for insight in view.list("DataplaneInsight", mesh) if token else ():
        stream = newest(insight)
        if stream is None or insight.name in skipped or view.get("Dataplane", mesh, insight.name) is None:
            continue
        status = stream.status
        if not is_open(stream):
            if not said_goodbye(insight):
                found[insight.name] = "not connected, but perhaps still serving"
        elif status is None or token not in status.applied_steps:
            reason = "has not acknowledged the step, or has no certificate yet"
            if status is not None and status.held is not None:
                reason = "held after a restore; see `raftmesh cluster held`"
            elif status is not None and status.rejections:
                reason = "rejects its configuration; see `raftmesh inspect dataplane NAME --type status`"
            elif cluster_version(view) == FIRST:
                reason += ", or its replica is not upgraded yet"
            found[insight.name] = reason
    return found


def waiting_message(view: View, mesh: str) -> str:
    """For whom the present step of a mesh waits, and the way out; "" if for nobody."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in awaited(view, mesh).items():
        by_reason.setdefault(reason, []).append(name)
    who = "; ".join(f"{some_of(names)} ({reason})" for reason, names in by_reason.items())
    remedy = f"to go on without them, run `raftmesh mesh skip-proxies --mesh {mesh}`"
    return who and f"mesh {mesh} accepts plain text while the switch of mTLS waits for {who}; {remedy}"


def skip_document(view: View, mesh: str, names: Iterable[str]) -> dict[str, Any]:
    """The record with which the present switch of a mesh no longer waits for these proxies."""
    return MTLS_SKIPPED.document("\n".join([*_skipped(view, mesh), *names]), mesh)


def _skipped(view: View, mesh: str) -> list[str]:
    return (MTLS_SKIPPED.get(view, mesh) or "").split()


async def roll_out_mtls(node_id: str, store: Store, live: LiveView) -> None:
    """Switch mTLS on and off while this replica is the leader, until cancelled."""
    clock, wakeup = asyncio.get_running_loop().time, Wakeup()

    def follow(view: View, changes: Changes, commit: Commit | None) -> None:
        if any(map(MTLS_STEP.matches, changes.keys)):
            wakeup.notify()

    unsubscribe = live.subscribe(follow)
    warn_at = clock() + WARN_S
    try:
        while True:
            if not MTLS_STEP.all(live.view):
                await wakeup.wait()
                warn_at = clock() + WARN_S
            elif await leads(store):
                for step in list(due(live.view)):
                    await _submit(node_id, store, live, step)
                if clock() >= warn_at:
                    warn_at = clock() + WARN_S
                    for message in waiting_messages(live.view):
                        log.warning("%s", message)
            await asyncio.sleep(LOOK_S)
    finally:
        unsubscribe()


def waiting_messages(view: View) -> list[str]:
    """The `waiting_message` of each mesh that has one."""
    meshes = MTLS_STEP.suffixes(view)
    return [message for mesh in meshes if (message := waiting_message(view, mesh))]


async def _submit(node_id: str, store: Store, live: LiveView, step: Step) -> None:
    txn = Txn(step.writes, step.guards, ACTOR, cause="mTLS is switched on or off in steps", via=node_id)
    if (await submit_and_wait(txn, store, live)).applied and isinstance(step.writes[0], Delete):
        log.info("mesh %s: all proxies follow the mode of mTLS", step.mesh)
