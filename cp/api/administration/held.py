"""Changes that the control plane holds back: after a restore (cp/restore/), and when Kubernetes seems to have
lost objects (ADR 107). Both wait for the operator's confirmation.
"""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.resources.crud import origin_of
from cp.api.routing import Json, route
from cp.api.schemas import ANYTHING
from cp.auth.rights import Right
from cp.http_errors import Problem, not_valid
from cp.net.request_body import read_object
from cp.restore.epoch import CONFIRMED_MAX, epoch_number, epoch_of
from cp.restore.reconnections import held_proxies
from cp.write.operations import PutOp
from mesh.errors import FieldError
from mesh.kinds.observability.insights import HeldChanges
from mesh.records import KUBERNETES_CONFIRMED, KUBERNETES_STATUS, RESTORE_EPOCH
from mesh.records.links import Held
from mesh.records.values import Epoch
from mesh.view import View

TITLE = "Could not confirm"


@route("GET /cluster/held", right=Right.READ, tag="cluster")
async def list_held_changes(request: web.Request, context: Context) -> Json:
    """Show the changes that proxies are not sent after a restore, and the deletions held in Kubernetes."""
    view = await view_for(request, context)
    items = [
        {"type": key.kind, "mesh": key.mesh, "name": key.name} | msgspec.structs.asdict(held)
        for key, held in held_proxies(view)
    ]
    for hold in _held_deletions(view):
        deletions = tuple(f"- {hold.kind} {name}" for name in hold.names)
        held = HeldChanges(
            reason="missing", token=hold.digest, changes=deletions, count=hold.deleted, renews=True
        )
        items.append({"type": "Kubernetes", "mesh": "", "name": "API server"} | msgspec.structs.asdict(held))
    return {"items": items}


@route("POST /cluster/held/confirm", right=Right.OPERATE, tag="cluster", body=ANYTHING)
async def confirm_held_changes(request: web.Request, context: Context) -> Json:
    """Send held changes, by their tokens."""
    tokens = await _read_strings(request, context, "tokens", also_on_global=context.config.on_kubernetes)
    view = await view_for(request, context)
    if deletions := sorted({each.digest for each in _held_deletions(view)}.intersection(tokens)):
        await _write(request, context, KUBERNETES_CONFIRMED.document(" ".join(deletions)))
    epoch, known = epoch_of(view), {held.token for _, held in held_proxies(view)}
    # What is no longer held, or has changed since the operator saw it, is not confirmed.
    new = sorted(known.intersection(tokens) - {"", *epoch.confirmed})
    if new:
        confirmed = (*epoch.confirmed, *new)[-CONFIRMED_MAX:]
        await _write(request, context, RESTORE_EPOCH.document(Epoch(epoch.id, confirmed), epoch_number(view)))
    return {"confirmed": len(deletions) + len(known.intersection(tokens) - {""})}


def _held_deletions(view: View) -> tuple[Held, ...]:
    return status.held if (status := KUBERNETES_STATUS.get(view)) else ()


async def _read_strings(
    request: web.Request, context: Context, field: str, *, also_on_global: bool = False
) -> list[str]:
    """The list in the body of an operator's request. Raises Problem."""
    if context.config.mode == "global" and not also_on_global:
        raise Problem(
            405, "Method not Allowed", "Global serves no proxies; use the control plane of their zone"
        )
    values = (await read_object(request)).get(field)
    if not isinstance(values, list) or not all(isinstance(each, str) for each in values):
        raise not_valid(TITLE, [FieldError(field, "must be a list of strings")])
    return values


async def _write(request: web.Request, context: Context, document: dict[str, Any]) -> None:
    await context.resources.write([PutOp(document)], origin_of(request, context))
