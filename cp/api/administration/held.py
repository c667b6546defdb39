"""What the control plane holds back because proxies have not caught up with it, or it has not with them.

GET  /cluster/held                     the changes that proxies are not sent after a restore (cp/restore/)
POST /cluster/held/confirm             {"tokens": […]}, of the changes that the operator has seen
GET  /cluster/mtls-steps/{mesh}        the proxies that a switch of mTLS waits for (cp/pki/controllers/mtls_rollout.py)
POST /cluster/mtls-steps/{mesh}/skip   {"proxies": […]}, of those: it no longer waits for them
"""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import view_for
from cp.api.resources.crud import origin_of
from cp.net.answers import json_answer
from cp.net.request_body import read_object
from cp.pki.controllers.mtls_rollout import awaited, skip_document
from cp.problems import Problem, not_valid
from cp.restore.epoch import CONFIRMED_MAX, Epoch, document_of, epoch_of, record_name
from cp.restore.witnesses import held_proxies
from cp.write.operations import PutOp
from mesh.errors import FieldError

TITLE = "Could not confirm"


def routes(context: Context) -> list[web.RouteDef]:
    """The routes of this module."""
    held = _Held(context)
    return [
        web.get("/cluster/held", held.plan),
        web.post("/cluster/held/confirm", held.confirm),
        web.get("/cluster/mtls-steps/{mesh}", held.step),
        web.post("/cluster/mtls-steps/{mesh}/skip", held.skip),
    ]


class _Held:
    def __init__(self, context: Context) -> None:
        self._context = context

    async def plan(self, request: web.Request) -> web.Response:
        view = await view_for(request, self._context)
        items = [
            {"type": key.kind, "mesh": key.mesh, "name": key.name} | msgspec.structs.asdict(held)
            for key, held in held_proxies(view)
        ]
        return json_answer({"items": items})

    async def confirm(self, request: web.Request) -> web.Response:
        tokens = await self._strings(request, "tokens")
        view = await view_for(request, self._context)
        epoch, known = epoch_of(view), {held.token for _, held in held_proxies(view)}
        # What is no longer held, or has changed since the operator saw it, is not confirmed.
        new = sorted(known.intersection(tokens) - {"", *epoch.confirmed})
        if new:
            confirmed = (*epoch.confirmed, *new)[-CONFIRMED_MAX:]
            await self._write(request, document_of(record_name(view), Epoch(epoch.id, confirmed)))
        return json_answer({"confirmed": len(known.intersection(tokens) - {""})})

    async def step(self, request: web.Request) -> web.Response:
        view = await view_for(request, self._context)
        return json_answer({"awaited": awaited(view, request.match_info["mesh"])})

    async def skip(self, request: web.Request) -> web.Response:
        names, mesh = await self._strings(request, "proxies"), request.match_info["mesh"]
        view = await view_for(request, self._context)
        skipped = sorted(awaited(view, mesh).keys() & set(names))
        if skipped:
            await self._write(request, skip_document(view, mesh, skipped))
        return json_answer({"skipped": skipped})

    async def _strings(self, request: web.Request, field: str) -> list[str]:
        """The list in the body of an operator's request. Raises Problem."""
        self._context.access.authorize_operation(user_of(request, self._context))
        if self._context.config.mode == "global":
            raise Problem(
                405, "Method not Allowed", "Global serves no proxies; use the control plane of their zone"
            )
        found = (await read_object(request)).get(field)
        if not isinstance(found, list) or not all(isinstance(each, str) for each in found):
            raise not_valid(TITLE, [FieldError(field, "must be a list of strings")])
        return found

    async def _write(self, request: web.Request, document: dict[str, Any]) -> None:
        await self._context.resources.write([PutOp(document)], origin_of(request, self._context))
