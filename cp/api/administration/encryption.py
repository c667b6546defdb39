"""Encryption at rest, for administrators. No request or response contains a key."""

from __future__ import annotations

import logging

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import view_for
from cp.api.routing import Json, route
from cp.api.schemas import ANYTHING
from cp.auth.rights import Right
from cp.http_errors import Problem, bad_request
from cp.net.request_body import read_object
from cp.pki.encryption.envelope import KeyProblem
from cp.pki.encryption.rotation import member_ids, rotate
from cp.pki.encryption.status import describe

log = logging.getLogger(__name__)

TITLE = "Could not rotate the keys"


class _Rotate(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    master_key: str = ""
    force: bool = False


@route("GET /cluster/encryption", right=Right.OPERATE, tag="cluster")
async def get_encryption(request: web.Request, context: Context) -> Json:
    """Show the state of the encryption at rest."""
    await view_for(request, context)  # a client sees its own rotation on every replica
    members = member_ids(await context.store.status())
    return describe(context.store.inventory, members)


@route("POST /cluster/encryption/rotate", right=Right.OPERATE, tag="cluster", body=ANYTHING)
async def rotate_keys(request: web.Request, context: Context) -> Json:
    """Rotate its keys.

    The body is like `{"masterKey": "local:1a2b3c4d5e6f", "force": false}`; both fields are optional.
    """
    user = user_of(request, context)
    try:
        asked = msgspec.convert(await read_object(request), _Rotate)
    except msgspec.ValidationError as error:
        raise bad_request(str(error), TITLE) from None
    if asked.master_key and not asked.master_key.startswith(("local:", "vault:")):
        raise bad_request(
            "masterKey: must be the id of a key, as `raftmesh encryption status` shows it", TITLE
        )
    try:
        await rotate(context.store, asked.master_key, force=asked.force)
    except KeyProblem as problem:
        raise Problem(409, TITLE, str(problem)) from None
    log.info("%s rotated the encryption keys", user.name)
    return await get_encryption(request, context)
