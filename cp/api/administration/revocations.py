"""`POST /tokens/revocations` and `POST /logout`: add to a revocation list (cp/auth/revocations.py)."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Annotated, Literal

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import token_of, user_of
from cp.api.resources.crud import origin_of
from cp.auth.revocations import ID, Revocations
from cp.auth.tokens import LOGIN, SKEW_S, USER, ZONE, Keys, of_dataplanes, revoked, unverified_claims
from cp.limits import INDEX_WAIT_S, WRITE_RACES_MAX
from cp.net.answers import json_answer
from cp.net.request_body import read_object
from cp.problems import Problem, bad_request
from cp.runtime.settings.federation import is_federated
from cp.write.operations import Expect, PutOp
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey

TITLE = "Could not revoke"
# Some 13,000 ids; in base64, this fits a value of the log.
LIST_BYTES_MAX = 500_000
# Every user can log out, and must not be able to fill the list.
LOGOUTS_MAX = 2_000


class _Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    type: Literal["user", "dataplane", "zone"]
    mesh: Annotated[str, msgspec.Meta(max_length=253)] = ""
    id: str = ""
    name: Annotated[str, msgspec.Meta(max_length=512)] = ""

    def __post_init__(self) -> None:
        if bool(self.id) == bool(self.name):
            raise ValueError("exactly one of id and name must be set")
        if self.id and not ID.fullmatch(self.id):
            raise ValueError("id: must be the claim jti of a token")
        if bool(self.mesh) != (self.type == "dataplane"):
            raise ValueError("mesh: must be set for the type dataplane, and only for it")

    @property
    def keys(self) -> Keys:
        return {"user": USER, "zone": ZONE}.get(self.type) or of_dataplanes(self.mesh)

    def added_to(self, known: Revocations, now_s: float) -> Revocations:
        # The clock of the replica that issued a token may be ahead.
        return known.with_id(self.id) if self.id else known.with_name(self.name, int(now_s) + SKEW_S)


def routes(context: Context) -> list[web.RouteDef]:
    lists = _Lists(context)
    return [web.post("/tokens/revocations", lists.revoke), web.post("/logout", lists.logout)]


class _Lists:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._writing = asyncio.Lock()  # requests to one worker do not conflict with each other

    async def revoke(self, request: web.Request) -> web.Response:
        context = self._context
        try:
            asked = msgspec.convert(await read_object(request, TITLE), _Request)
        except msgspec.ValidationError as error:
            raise bad_request(str(error), TITLE) from None
        keys = asked.keys
        context.access.authorize_resource(
            user_of(request, context), KINDS[keys.kind], keys.revocation_lists[0]
        )
        if context.config.api_server.read_only:
            raise Problem(405, TITLE, "apiServer.readOnly is true: this control plane accepts no writes")
        if keys != USER and is_federated(context.config, context.live.view):
            raise Problem(
                405, TITLE, f"this zone gets the revoked {asked.type} tokens from Global; revoke it there"
            )
        change = partial(asked.added_to, now_s=self._context.live.clock.latest())
        await self._change(request, keys, change, f"revoke {(asked.id or asked.name)[:200]}")
        warnings = []
        if asked.name and keys != USER:
            warnings.append(
                f"{asked.type} tokens that were generated without a name stay valid; revoke them by id"
            )
            if context.config.mode == "global":
                warnings.append(
                    "zones that run Kuma check the tokens of their proxies only for revocations by id"
                )
        return json_answer({"warnings": warnings})

    async def logout(self, request: web.Request) -> web.Response:
        user_of(request, self._context)  # verifies the token
        claims = unverified_claims(token_of(request) or "")
        if claims.get("iss") != LOGIN or not ID.fullmatch(str(claims.get("jti", ""))):
            detail = (
                "the request has no token of `raftmesh login`; others may be shared, so use `raftmesh revoke`"
            )
            raise bad_request(detail, TITLE)

        def added_to(known: Revocations) -> Revocations:
            if len(known.expires) >= LOGOUTS_MAX:
                raise Problem(429, TITLE, f"there are {LOGOUTS_MAX} recent logouts; use `raftmesh revoke`")
            return known.with_id(str(claims["jti"]), int(claims["exp"]))

        await self._change(request, USER, added_to, "logout")
        return json_answer({"warnings": []})

    async def _change(
        self, request: web.Request, keys: Keys, change: Callable[[Revocations], Revocations], cause: str
    ) -> None:
        """Write the changed list, without losing what another replica adds meanwhile. Raises Problem, StoreError."""
        context, origin = self._context, origin_of(request, self._context)
        # Without the request id: each attempt writes another list, a repetition is harmless, and back-pressure
        # must not delay a revocation.
        origin = replace(origin, cause=origin.cause or cause, request_id="", retry=False)
        async with self._writing:
            for _ in range(WRITE_RACES_MAX):
                await context.live.wait_for(
                    await context.store.read_index(timeout_s=INDEX_WAIT_S), INDEX_WAIT_S
                )
                try:
                    await context.resources.write(self._operations(keys, change), origin)
                except Problem as problem:
                    if problem.status != 412:
                        raise
                else:
                    return
        raise Problem(
            409, TITLE, f"write conflict: the list changed during all {WRITE_RACES_MAX} attempts; retry"
        )

    def _operations(self, keys: Keys, change: Callable[[Revocations], Revocations]) -> list[PutOp]:
        view = self._context.live.view
        value = change(revoked(view, keys).pruned(self._context.live.clock.now())).encode()
        if len(value) > LIST_BYTES_MAX:
            raise Problem(
                409, TITLE, f"{keys.revocations} is full; rotate the signing key, then delete this secret"
            )
        # Global writes both secrets of a mesh, for zones that run Kuma.
        lists = keys.revocation_lists if self._context.config.mode == "global" else keys.revocation_lists[:1]
        return [_replacing(key, view.get(*key), value) for key in lists]


def _replacing(key: ResourceKey, stored: Resource | None, value: bytes) -> PutOp:
    document = {
        "type": key.kind,
        "name": key.name,
        "labels": dict(stored.labels) if stored else {},
        "data": base64.b64encode(value).decode(),
    }
    expect = Expect(version=stored.version) if stored else Expect(absent=True)
    return PutOp(document | {"mesh": key.mesh} if key.mesh else document, expect=expect)
