"""Moves the proxies of a mesh step by step when mTLS is switched on or off (mesh/proxies/mtls_rollout.py).

A step ends when all connected proxies have applied it. Before clients send TLS, that includes a certificate for each.
The leader only knows what the proxies of its own worker have acknowledged. So a step lasts for some time after that,
in which the others have it, too. One proxy that gets no certificate must not keep a mesh open: each step has a limit.
It does not run while proxies wait for an external authority, whose outage would otherwise become one of the mesh.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Iterator
from typing import NamedTuple

from cp.reconciliation.leadership import leads
from cp.reconciliation.provisioning import ACTOR
from cp.reconciliation.waiting import Wakeup
from cp.view.live import LiveView
from mesh.documents.codec import encode_value
from mesh.kinds.mesh import EXTERNAL_TYPES
from mesh.kinds.security.secrets import ConfigSpec
from mesh.proxies.mtls_rollout import OFF, PREFIX, SENDS_PLAIN, next_step, recorded, target
from mesh.resource import Resource
from mesh.view import Changes, View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Absent, Commit, Delete, Guard, Key, Put, Txn, VersionIs, Write

log = logging.getLogger(__name__)

# Seconds from when the proxies of the leader have a change until those of all replicas do, usually milliseconds.
SETTLE_S = 5.0
# Seconds after which a step ends although proxies have no certificate. They cannot reach others then.
STEP_S_MAX = 120.0
# Seconds between two looks while mTLS is being switched.
LOOK_S = 0.5


class Step(NamedTuple):
    """The next write for a mesh: another step, or the end. late: the proxies that still have no certificate.

    guards: neither the record nor the Mesh has changed. Otherwise a user who switches back when the last step ends
    would switch all proxies at once.
    """

    mesh: str
    guards: tuple[Guard, ...]
    write: Write
    late: tuple[str, ...] = ()


class Rollouts:
    """Which steps are over. Pure; clock_s: seconds of a monotonic clock."""

    def __init__(self) -> None:
        # (name and version of a record) -> since when it exists, and since when all proxies are ready for what follows.
        self._began: dict[tuple[str, int], float] = {}
        self._ready: dict[tuple[str, int], float] = {}

    def due(self, view: View, clock_s: float, *, is_quiet: bool = True) -> Iterator[Step]:
        """The writes that are due. is_quiet: whether the proxies of this worker have acknowledged everything."""
        records = records_in(view)
        known = {(record.name, record.version) for record in records}
        self._began = {key: self._began.get(key, clock_s) for key in known}
        self._ready = {key: since for key, since in self._ready.items() if key in known}
        for record in records:
            name, key = record.name.removeprefix(PREFIX), (record.name, record.version)
            mesh, unchanged = view.get("Mesh", "", name), VersionIs(Key(*record.key), record.version)
            if mesh is None:
                yield Step(name, (unchanged, Absent(Key("Mesh", "", name))), Delete(Key(*record.key)))
                continue
            step = recorded(record)
            needs_certificates = step == SENDS_PLAIN and target(mesh.spec) != OFF
            late = tuple(without_certificate(view, name)) if needs_certificates else ()
            if late and mesh.spec.enabled_ca.type in EXTERNAL_TYPES:
                self._began[key] = clock_s
            is_ready = is_quiet and not late
            if not is_ready:
                self._ready.pop(key, None)
            is_settled = is_ready and clock_s >= self._ready.setdefault(key, clock_s) + SETTLE_S
            if is_settled or clock_s >= self._began[key] + STEP_S_MAX:
                guards = unchanged, VersionIs(Key(*mesh.key), mesh.version)
                yield Step(name, guards, _write(record, next_step(step, mesh.spec)), late)


def records_in(view: View) -> list[Resource]:
    """The records of all meshes in which mTLS is being switched."""
    return [record for record in view.list("Config") if record.name.startswith(PREFIX)]


def without_certificate(view: View, mesh: str) -> Iterator[str]:
    """The connected proxies of a mesh that have not received a certificate."""
    for insight in view.list("DataplaneInsight", mesh):
        certificate = insight.spec.mtls
        if insight.spec.is_online and (certificate is None or not certificate.issued_backend):
            yield insight.name


def _write(record: Resource, step: int | None) -> Write:
    if step is None:
        return Delete(Key(*record.key))
    return Put(Key(*record.key), encode_value(Resource(*record.key, spec=ConfigSpec(config=str(step)))))


async def roll_out_mtls(node_id: str, store: Store, live: LiveView, is_quiet: Callable[[], bool]) -> None:
    """Switch mTLS on and off while this replica is the leader, until cancelled.

    is_quiet: returns whether the proxies of this worker have acknowledged everything.
    """
    clock, wakeup, rollouts = asyncio.get_running_loop().time, Wakeup(), Rollouts()

    def follow(view: View, changes: Changes, commit: Commit | None) -> None:
        if any(key.kind == "Config" for key in changes.keys):
            wakeup.notify()

    unsubscribe = live.subscribe(follow)
    try:
        while True:
            if not records_in(live.view):
                await wakeup.wait()
            elif await leads(store):
                for step in list(rollouts.due(live.view, clock(), is_quiet=is_quiet())):
                    await _submit(node_id, store, step)
            await asyncio.sleep(LOOK_S)
    finally:
        unsubscribe()


async def _submit(node_id: str, store: Store, step: Step) -> None:
    if step.late:
        log.warning(
            "mesh %s: mTLS is switched on, but %s without a certificate", step.mesh, ", ".join(step.late[:10])
        )
    txn = Txn(
        writes=(step.write,),
        guards=step.guards,
        actor=ACTOR,
        cause="mTLS is switched on or off in steps",
        request_id=f"mtls-{secrets.token_hex(12)}",
        via=node_id,
    )
    try:
        outcome = await store.submit(txn)
    except StoreError as error:
        log.debug("mesh %s: the next step of mTLS is not written yet: %s", step.mesh, error)
        return
    if outcome.applied and isinstance(step.write, Delete):
        log.info("mesh %s: all proxies follow the mode of mTLS", step.mesh)
