"""The link of this zone to Global, which `raftmesh zone join` makes without a restart.

GET    /global-link         how this zone is linked: by its settings, by a join, or not at all
POST   /global-link/check   {"addresses": ["grpcs://…"], "ca": "…", "skipVerify": false, "token": "…"}: whether this
                            replica reaches Global, and Global admits the zone
PUT    /global-link         the same body, and "cluster": the id of Global. The same check, then the zone joins
DELETE /global-link         the zone leaves Global, and keeps all resources as its own
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Sequence

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.resources.crud import origin_of
from cp.limits import WRITE_RACES_MAX
from cp.net.answers import json_answer
from cp.net.headers import INDEX_HEADER
from cp.net.request_body import read_object
from cp.problems import Problem, not_valid
from cp.runtime.settings.federation import LINK, TOKEN, GlobalLink, addresses_of, joined
from cp.write.checks import control_plane_of
from cp.write.operations import DeleteOp, Operation, PutOp
from cp.zones.joining import kept_on_leaving, named_as_by_global
from cp.zones.link_target import RENEWED_TOKEN
from kds.channel import CannotConnect, GlobalAddress
from kds.kuma.zone.identity import ZoneIdentity
from kds.kuma.zone.link_check import check_link
from kds.received_copies import CopyChange, transactions
from kds.submission import decided
from mesh.errors import FieldError
from mesh.resource import ResourceKey

TITLE = "Could not join Global"


def routes(context: Context) -> list[web.RouteDef]:
    link = _GlobalLink(context)
    return [
        web.get("/global-link", link.get),
        web.post("/global-link/check", link.check),
        web.put("/global-link", link.join),
        web.delete("/global-link", link.leave),
    ]


class _GlobalLink:
    def __init__(self, context: Context) -> None:
        self._context = context

    async def get(self, request: web.Request) -> web.Response:
        zone = self._context.config.multizone.zone
        link = joined(await view_for(request, self._context))
        by = "" if link is None else "join"
        if self._context.config.mode == "zone" and zone.global_address:
            link, by = GlobalLink(addresses_of(zone.global_address)), "settings"
        link = link or GlobalLink(())
        found = {"addresses": list(link.addresses), "cluster": link.cluster}
        return json_answer({"zone": zone.name, "by": by, **found})

    async def check(self, request: web.Request) -> web.Response:
        link, token = await self._requested(request)
        await self._check(link, token)
        return json_answer({})

    async def join(self, request: web.Request) -> web.Response:
        link, token = await self._requested(request)
        await self._check(link, token)
        record = {"type": "Config", "name": LINK, "config": msgspec.json.encode(link).decode()}
        secret = {"type": "GlobalSecret", "name": TOKEN, "data": base64.b64encode(token.encode()).decode()}
        actor = origin_of(request, self._context).actor
        await self._change(
            lambda: named_as_by_global(self._context.live.view), actor, "the zone joins Global"
        )
        return await self._write(request, [PutOp(secret), PutOp(record)])

    async def leave(self, request: web.Request) -> web.Response:
        self._only_without_setting()
        view = await view_for(request, self._context)
        keys = (
            ResourceKey("Config", "", LINK),
            *(ResourceKey("GlobalSecret", "", name) for name in (TOKEN, RENEWED_TOKEN)),
        )
        if operations := [DeleteOp(key) for key in keys if view.get(*key) is not None]:
            await self._write(request, operations)

        def kept() -> list[CopyChange]:
            view = self._context.live.view
            return kept_on_leaving(view, control_plane_of(self._context.config, view))

        await self._change(kept, origin_of(request, self._context).actor, "the zone has left Global")
        return json_answer({})

    async def _change(self, remaining: Callable[[], list[CopyChange]], actor: str, cause: str) -> None:
        """Write changes until none remain. Repeating the request continues this if it is interrupted."""
        context, via = self._context, self._context.config.raft.node_id
        for _ in range(WRITE_RACES_MAX):
            if not (changes := remaining()):
                return
            for txn in transactions(changes, (), actor=actor, cause=cause, via=via):
                await decided(txn, context.store, context.live)

    async def _write(self, request: web.Request, operations: Sequence[Operation]) -> web.Response:
        written = await self._context.resources.write(operations, origin_of(request, self._context))
        return json_answer({}, 200, {INDEX_HEADER: str(written.index)})

    def _only_without_setting(self) -> None:
        """The settings of a replica take precedence over what is joined at runtime. Raises Problem."""
        config = self._context.config
        if config.mode != "zone":
            raise Problem(
                405, "Method not Allowed", "only zones join a global control plane, and this is one"
            )
        if address := config.multizone.zone.global_address:
            raise Problem(409, TITLE, f"multizone.zone.globalAddress is set to {address}; change it there")

    async def _requested(self, request: web.Request) -> tuple[GlobalLink, str]:
        """The link in the body of a request, and the token. Raises Problem."""
        self._only_without_setting()
        body = await read_object(request)
        token = body.pop("token", "")
        if not isinstance(token, str):
            raise not_valid(TITLE, [FieldError("token", "must be a string")])
        try:
            link = msgspec.convert(body, GlobalLink)
            if not link.addresses:
                raise not_valid(TITLE, [FieldError("addresses", "must have at least one address")])
            for url in link.addresses:
                _ = GlobalAddress(url).host_port
        except msgspec.ValidationError as error:
            raise not_valid(TITLE, [FieldError("body", str(error))]) from error
        except CannotConnect as error:
            raise not_valid(TITLE, [FieldError("addresses", str(error))]) from error
        return link, token.strip()

    async def _check(self, link: GlobalLink, token: str) -> None:
        """Raises Problem if Global cannot be reached at one of the addresses, or does not admit the zone."""
        zone = ZoneIdentity(name=self._context.config.multizone.zone.name, token=token)
        for url in link.addresses:
            try:
                await check_link(GlobalAddress(url, link.ca.encode(), link.skip_verify), zone)
            except CannotConnect as error:
                raise Problem(502, TITLE, str(error)) from error
