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
from cp.api.routing import Json, route
from cp.api.schemas import TEXT, array, obj, one_of
from cp.auth.revocations import ID, Revocations
from cp.auth.rights import Right
from cp.auth.tokens import LOGIN, SKEW_S, USER, ZONE, Keys, of_dataplanes, read_revocations, unverified_claims
from cp.limits import INDEX_WAIT_S, WRITE_RACES_MAX
from cp.net.request_body import read_object
from cp.net.responses import json_response
from cp.problems import Problem, bad_request
from cp.runtime.settings.federation import is_federated
from cp.write.operations import Expect, PutOp
from mesh.kinds.proxies.pods import is_pod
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
            raise ValueError("id: must be the jti claim of a token")
        if bool(self.mesh) != (self.type == "dataplane"):
            raise ValueError("mesh: must be set for the type dataplane, and only for it")

    @property
    def keys(self) -> Keys:
        return {"user": USER, "zone": ZONE}.get(self.type) or of_dataplanes(self.mesh)

    def added_to(self, known: Revocations, now_s: float) -> Revocations:
        # The clock of the replica that issued a token may be ahead.
        return known.with_id(self.id) if self.id else known.with_name(self.name, int(now_s) + SKEW_S)


class _WriteLock(asyncio.Lock):
    """Keeps the requests to one worker from conflicting with each other."""


@route(
    "POST /tokens/revocations",
    right=Right.WRITE,
    tag="tokens",
    response=obj({"warnings": array(TEXT)}),
    body=obj({"type": one_of("user", "dataplane", "zone")}, {"mesh": TEXT, "id": TEXT, "name": TEXT}),
)
async def revoke_tokens(request: web.Request, context: Context) -> Json:
    """Revoke the token with an id, or all that were issued for a name so far."""
    try:
        asked = msgspec.convert(await read_object(request, TITLE), _Request)
    except msgspec.ValidationError as error:
        raise bad_request(str(error), TITLE) from None
    keys = asked.keys
    context.access.authorize_resource(user_of(request, context), KINDS[keys.kind], keys.revocation_lists[0])
    if context.config.api_server.read_only:
        raise Problem(405, TITLE, "apiServer.readOnly is true: this control plane accepts no writes")
    if keys != USER and is_federated(context.config, context.live.view):
        raise Problem(
            405, TITLE, f"this zone gets the revoked {asked.type} tokens from Global; revoke it there"
        )
    proxy = context.live.view.get("Dataplane", asked.mesh, asked.name) if asked.type == "dataplane" else None
    if proxy is not None and is_pod(proxy):
        raise Problem(
            409, TITLE, f'name: "{asked.name}" has the token of its pod; delete the pod to revoke it'
        )
    change = partial(asked.added_to, now_s=context.live.clock.latest())
    await _change(request, context, keys, change, f"revoke {(asked.id or asked.name)[:200]}")
    warnings = []
    if asked.name and keys != USER:
        warnings.append(
            f"{asked.type} tokens that were generated without a name stay valid; revoke them by id"
        )
        if context.config.mode == "global":
            warnings.append(
                "zones that run Kuma check the tokens of their proxies only for revocations by id"
            )
    return {"warnings": warnings}


@route("POST /logout", right=Right.READ, tag="tokens", response=obj({"warnings": array(TEXT)}))
async def log_out(request: web.Request, context: Context) -> web.Response:
    """Revoke this request's token of a login."""
    user_of(request, context)  # verifies the token
    claims = unverified_claims(token_of(request) or "")
    if claims.get("iss") != LOGIN or not ID.fullmatch(str(claims.get("jti", ""))):
        detail = (
            "the token is not from `raftmesh login`; other tokens may be shared, so use `raftmesh revoke`"
        )
        raise bad_request(detail, TITLE)

    def added_to(known: Revocations) -> Revocations:
        if len(known.expires) >= LOGOUTS_MAX:
            raise Problem(429, TITLE, f"there are {LOGOUTS_MAX} recent logouts; use `raftmesh revoke`")
        return known.with_id(str(claims["jti"]), int(claims["exp"]))

    await _change(request, context, USER, added_to, "logout")
    return json_response({"warnings": []})


async def _change(
    request: web.Request,
    context: Context,
    keys: Keys,
    change: Callable[[Revocations], Revocations],
    cause: str,
) -> None:
    """Write the changed list, without losing what another replica adds meanwhile. Raises Problem, StoreError."""
    origin = origin_of(request, context)
    # Without the request id: each attempt writes another list, a repetition is harmless, and back-pressure
    # must not delay a revocation.
    origin = replace(origin, cause=origin.cause or cause, request_id="", retry=False)
    async with context.state(_WriteLock):
        for _ in range(WRITE_RACES_MAX):
            await context.live.wait_for(await context.store.read_index(timeout_s=INDEX_WAIT_S), INDEX_WAIT_S)
            try:
                await context.resources.write(_operations(context, keys, change), origin)
            except Problem as problem:
                if problem.status != 412:
                    raise
            else:
                return
    raise Problem(
        409, TITLE, f"write conflict: the list changed during all {WRITE_RACES_MAX} attempts; retry"
    )


def _operations(context: Context, keys: Keys, change: Callable[[Revocations], Revocations]) -> list[PutOp]:
    view = context.live.view
    value = change(read_revocations(view, keys).pruned(context.live.clock.now())).encode()
    if len(value) > LIST_BYTES_MAX:
        raise Problem(
            409, TITLE, f"{keys.revocations} is full; rotate the signing key, then delete this secret"
        )
    # Global writes both secrets of a mesh, for zones that run Kuma.
    lists = keys.revocation_lists if context.config.mode == "global" else keys.revocation_lists[:1]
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
