"""Resources that the control plane itself has to provide: keys, authorities, defaults.

They are reconciled: what is absent is computed from the view, after each relevant change and
periodically, until nothing is absent. So missed events, races between replicas and failed attempts do no harm.

    view ──absent──> work queue ──> documents and keys, made in a thread ──> one transaction, guarded by absence
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from cp.problems import Problem
from cp.runtime.background_tasks import BackgroundTasks
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.waiting import Wakeup
from cp.runtime.reconciliation.work_queue import WorkQueue
from cp.runtime.view.live import LiveView
from cp.write.operations import Expect, PutOp
from cp.write.writer import Origin, ResourceWriter
from mesh.proxies.types import TYPE_OF_KIND
from mesh.reader import Reader
from mesh.records import CLUSTER_VERSION
from mesh.view import Changes, View
from raftstore.errors import StoreError
from raftstore.types import Commit

log = logging.getLogger(__name__)

# Interval in seconds at which everything is checked, whatever changed.
RESYNC_S = 60.0
# From this pause on, failures are logged as warnings: they do not seem to pass by themselves.
WARN_PAUSE_S = 10.0
# Kinds whose changes may make something absent, with the mesh concerned if it is not their own.
_DECISIVE = frozenset({"Mesh", "MeshIdentity", "Secret", "GlobalSecret", *TYPE_OF_KIND})
_OF_ALL_MESHES = frozenset({"GlobalSecret", *TYPE_OF_KIND})
# Another replica was first, or the mesh is gone.
_OVERTAKEN = frozenset({400, 404, 409, 412})

Document = dict[str, Any]


class NotYet(Exception):
    """The documents of a need cannot be made now, because another service fails."""


@dataclass(frozen=True, slots=True)
class Need:
    """Resources that belong together and are absent.

    name: for the log; equal for equal needs. mesh: "" for resources of global scope. make(reader, now_s): returns their
    documents; may take seconds, and is called in a thread; a coroutine runs on the loop. now_s: Unix seconds.
    """

    name: str
    mesh: str
    make: Callable[[Reader, float], Sequence[Document] | Awaitable[Sequence[Document]]] = field(
        compare=False, repr=False
    )


Absent = Callable[[Reader, str], Iterable[Need]]
"""What is absent from a mesh, or for "" from the control plane as a whole. Pure, and cheap."""


class Provisions:
    """Which needs to meet now. Pure; now_s: seconds of a monotonic clock."""

    def __init__(self, absent: Absent) -> None:
        self._absent = absent
        self._view = View.empty()
        self._queue: WorkQueue[Need] = WorkQueue()

    def follow(self, view: View, changes: Changes) -> None:
        """Check the meshes in which a change may have made something absent."""
        self._view = view
        if CLUSTER_VERSION.key() in changes.keys:
            self.resync(view)
        decisive = [key for key in changes.keys if key.kind in _DECISIVE]
        meshes = {"" if key.kind in _OF_ALL_MESHES else key.mesh or key.name for key in decisive}
        self._look(meshes)

    def resync(self, view: View) -> None:
        """Check everything."""
        self._view = view
        self._look(["", *(mesh.name for mesh in view.list("Mesh"))])

    def _look(self, meshes: Iterable[str]) -> None:
        for mesh in meshes:
            for need in self._absent(self._view, mesh):
                self._queue.add(need)

    def take(self, now_s: float) -> Iterator[Need]:
        """What is due and still absent; call `met` or `failed` for each afterwards."""
        for item in self._queue.take(now_s):
            need = next((each for each in self._absent(self._view, item.mesh) if each == item), None)
            if need is None:
                self._queue.done(item)
            else:
                yield need

    def met(self, need: Need) -> None:
        """The resources exist now."""
        self._queue.done(need)

    def failed(self, need: Need, now_s: float) -> float:
        """The resources could not be created. Returns the seconds until the next attempt."""
        return self._queue.failed(need, now_s)

    def next_s(self) -> float | None:
        """The time of the next attempt, if nothing changes before."""
        return self._queue.next_s()


class Provisioner:
    """Drives Provisions: creates the resources of each need in a transaction of its own, several at a time."""

    def __init__(
        self, absent: Absent, resources: ResourceWriter, live: LiveView, tasks: BackgroundTasks
    ) -> None:
        self._core = Provisions(absent)
        self._resources = resources
        self._live = live
        self._tasks = tasks
        self._wakeup = Wakeup()

    async def run(self) -> None:
        """Run until cancelled."""
        clock = asyncio.get_running_loop().time
        unsubscribe = self._live.subscribe(self._follow)
        resync_s = clock()
        try:
            while True:
                if clock() >= resync_s:
                    self._core.resync(self._live.view)
                    resync_s = clock() + RESYNC_S
                for need in self._core.take(clock()):
                    self._tasks.start(need.name, self._meet(need))
                await self._wakeup.wait(resync_s, self._core.next_s())
        finally:
            unsubscribe()

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        self._core.follow(view, changes)
        self._wakeup.notify()

    async def _meet(self, need: Need) -> None:
        try:
            documents = await asyncio.to_thread(need.make, self._live.view, self._live.clock.now())
            if isinstance(documents, Awaitable):
                documents = await documents
            operations = [PutOp(document, expect=Expect(absent=True)) for document in documents]
            await self._resources.write(operations, Origin(actor=ACTOR, cause=f"{need.name} was absent"))
        except Exception as error:
            pause_s = self._core.failed(need, asyncio.get_running_loop().time())
            self._wakeup.notify()
            if not _is_expected(error):
                raise
            level = logging.WARNING if pause_s >= WARN_PAUSE_S else logging.DEBUG
            log.log(level, "cannot create %s yet: %s; trying again in %.1f s", need.name, error, pause_s)
            return
        log.info("created %s, which was absent", need.name)
        self._core.met(need)
        self._wakeup.notify()


def _is_expected(error: Exception) -> bool:
    """Whether the error passes by itself: no leader, or a conflict with another writer."""
    return isinstance(error, StoreError | NotYet) or (
        isinstance(error, Problem) and error.status in _OVERTAKEN
    )
