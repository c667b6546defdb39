"""Resources that the control plane itself has to provide: keys, CAs, defaults.

They are reconciled: what is absent is computed from the view, after each relevant change and
periodically, until nothing is absent. So missed events, races between replicas and failed attempts do no harm.

    view ──absent──> needs ──> documents and keys, made in a thread ──> one transaction, conditional on absence
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from cp.http_errors import Problem
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.controller import Context, Controller, Placement
from cp.runtime.reconciliation.reconciler import RetryLater
from cp.write.operations import Expect, PutOp
from cp.write.writer import Origin, ResourceWriter
from mesh.proxies.types import TYPE_OF_KIND
from mesh.reader import Reader
from mesh.records import KEYS_RESTORED, KUBERNETES_COPIED
from mesh.records.record import RECORD_KIND
from mesh.view import Changes, View

log = logging.getLogger(__name__)

# Interval in seconds at which everything is checked, whatever changed.
RESYNC_S = 60.0
# Kinds whose changes may make something absent, with the mesh concerned if it is not their own.
_DECISIVE = frozenset({"Mesh", "MeshIdentity", "Secret", "GlobalSecret", *TYPE_OF_KIND})
_OF_ALL_MESHES = frozenset({"GlobalSecret", *TYPE_OF_KIND})
# Another replica was first, or the mesh is gone.
_OVERTAKEN = frozenset({400, 404, 409, 412})

Document = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Need:
    """Resources that belong together and are absent.

    name: for the log; equal for equal needs. mesh: "" for resources of global scope. make(reader, now_s): returns their
    documents; may take seconds, and is called in a thread; a coroutine runs on the loop. now_s: Unix seconds.
    It raises RetryLater if it depends on another service that fails.
    """

    name: str
    mesh: str
    make: Callable[[Reader, float], Sequence[Document] | Awaitable[Sequence[Document]]] = field(
        compare=False, repr=False
    )

    def __str__(self) -> str:
        return f"creating {self.name}"


Absent = Callable[[Reader, str], Iterable[Need]]
"""What is absent from a mesh, or for "" from the control plane as a whole. Pure, and cheap."""


@dataclass(frozen=True)
class Provisions:
    """What a control plane provides. The worker offers it to the controller."""

    absent: Absent


def all_needs(context: Context, view: View) -> Iterable[Need]:
    """Return everything that is absent."""
    return _needs_of(context, view, ["", *(mesh.name for mesh in view.list("Mesh"))])


def changed_needs(context: Context, view: View, changes: Changes) -> Iterable[Need]:
    """Return what is absent from the meshes in which a change may have made something absent."""
    records = (key for key in changes.keys if key.kind == RECORD_KIND)
    if any(each.matches(key) for key in records for each in (KEYS_RESTORED, KUBERNETES_COPIED)):
        return all_needs(context, view)
    decisive = (key for key in changes.keys if key.kind in _DECISIVE)
    return _needs_of(
        context, view, {"" if key.kind in _OF_ALL_MESHES else key.mesh or key.name for key in decisive}
    )


def _needs_of(context: Context, view: View, meshes: Iterable[str]) -> list[Need]:
    return [need for mesh in meshes for need in context.services.get(Provisions).absent(view, mesh)]


async def provide(context: Context, queued: Need, view: View, now: float) -> None:
    """Create the resources of a need, if they are still absent, in a transaction of their own."""
    view = context.live.view
    need = next((need for need in _needs_of(context, view, [queued.mesh]) if need == queued), None)
    if need is None:
        return
    try:
        documents = await asyncio.to_thread(need.make, view, context.live.clock.now())
        if isinstance(documents, Awaitable):
            documents = await documents
        operations = [PutOp(document, expect=Expect(absent=True)) for document in documents]
        origin = Origin(actor=ACTOR, cause=f"{need.name} was absent")
        await context.services.get(ResourceWriter).write(operations, origin)
    except Problem as problem:
        if problem.status in _OVERTAKEN:
            raise RetryLater(str(problem)) from problem
        raise
    log.info("created %s, which was absent", need.name)


CONTROLLER = Controller(
    name="provisioning",
    runs_on=Placement.FIRST_WORKER,
    follow=changed_needs,
    resync=all_needs,
    resync_s=RESYNC_S,
    reconcile=provide,
)
