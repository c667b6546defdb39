"""Endpoints that operate the cluster: members, leadership, snapshots, backups.

    GET    /cluster
    POST   /cluster/transfer-leader       {"to": "cp-2"}
    POST   /cluster/members               {"id": "cp-4", "address": "10.0.0.4:5683", "role": "observer"}, or
                                          {…, "replaces": "cp-2"}
    POST   /cluster/members/{id}/promote
    DELETE /cluster/members/{id}
    POST   /cluster/tokens                {"role": "voter", "node": "cp-4", "replaces": "cp-2", "validFor": "1h"}
    POST   /cluster/join                  the request of raftstore.membership.join_protocol.make_request
    POST   /cluster/snapshot
    GET    /cluster/backup

Any replica serves them, for administrators only, except `join`, which is authenticated by its token. A change
that is accepted but not complete (a replica is still catching up) returns 202 and what is pending.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any, Protocol, cast, runtime_checkable

import orjson
from aiohttp import web

from cp.api.administration.meta import status_body
from cp.api.context import Context
from cp.api.requests.auth import user_of, while_authenticated
from cp.net.answers import json_answer
from cp.net.request_body import read_json, read_object
from cp.pki.certificates.kept_certificate import kept_certificate
from cp.problems import Problem, not_valid
from cp.runtime.provenance import ACTOR
from cp.runtime.view.progress import view_indexes
from cp.write.operations import PutOp
from cp.write.writer import Origin
from mesh.errors import FieldError
from mesh.features import cluster_version
from mesh.formats.durations import parse_lifetime_s
from raftstore.errors import StoreError
from raftstore.membership.join_protocol import MESSAGE_BYTES_MAX

log = logging.getLogger(__name__)

TITLE = "Could not change the cluster"
ROLES = ("observer", "voter")
TOKEN_VALID_FOR = "1h"


@runtime_checkable
class Operable(Protocol):
    """A store that can be operated (raftstore.replica.administration.Admin)."""

    async def transfer(self, to: str) -> None: ...

    async def add(self, node_id: str, address: str, voter: bool = True, replaces: str = "") -> str: ...

    async def promote(self, node_id: str) -> str: ...

    async def remove(self, node_id: str) -> str: ...

    async def token(self, voter: bool, node_id: str, valid_s: float, replaces: str = "") -> str: ...

    async def join(self, request: str) -> str: ...

    async def snapshot(self) -> int: ...


@runtime_checkable
class BackedUp(Protocol):
    """A store that can be backed up (raftstore.service.backup.stream)."""

    def backup(self) -> AsyncIterator[bytes]: ...


def routes(context: Context) -> list[web.RouteDef]:
    cluster = _Cluster(context)
    return [
        web.get("/cluster", cluster.status),
        web.get("/cluster/progress", cluster.progress),
        web.post("/cluster/transfer-leader", cluster.transfer),
        web.post("/cluster/members", cluster.add),
        web.post("/cluster/members/{id}/promote", cluster.promote),
        web.delete("/cluster/members/{id}", cluster.remove),
        web.post("/cluster/tokens", cluster.token),
        web.post("/cluster/join", cluster.join),
        web.post("/cluster/snapshot", cluster.snapshot),
        web.get("/cluster/backup", cluster.backup),
    ]


class _Cluster:
    def __init__(self, context: Context) -> None:
        self._context = context

    async def status(self, request: web.Request) -> web.Response:
        """The state of the cluster as this replica sees it."""
        return await self._status_after("")

    async def progress(self, request: web.Request) -> web.Response:
        context = self._context
        return json_answer(
            {"indexes": await view_indexes(context.workers, context.live, context.config.raft.node_id)}
        )

    async def transfer(self, request: web.Request) -> web.Response:
        operable = self._operable(request)
        (to,) = _strings(await read_object(request), "to")
        await operable.transfer(to)
        return await self.status(request)

    async def add(self, request: web.Request) -> web.Response:
        operable = self._operable(request)
        body = await read_object(request)
        node_id, address = _strings(body, "id", "address")
        replaces = _string(body, "replaces")
        voter = _is_voter(body, "voter") or bool(replaces)
        return await self._status_after(await operable.add(node_id, address, voter, replaces))

    async def promote(self, request: web.Request) -> web.Response:
        return await self._status_after(await self._operable(request).promote(request.match_info["id"]))

    async def remove(self, request: web.Request) -> web.Response:
        return await self._status_after(await self._operable(request).remove(request.match_info["id"]))

    async def token(self, request: web.Request) -> web.Response:
        operable = self._operable(request)
        body = await read_object(request)
        node_id, replaces = _string(body, "node"), _string(body, "replaces")
        voter = _is_voter(body, "observer") or bool(replaces)
        try:
            valid_s = parse_lifetime_s(_string(body, "validFor") or TOKEN_VALID_FOR)
        except ValueError as error:
            raise not_valid(TITLE, [FieldError("validFor", str(error))]) from error
        return json_answer({"token": await operable.token(voter, node_id, valid_s, replaces)})

    async def join(self, request: web.Request) -> web.Response:
        """Needs no user: the request is authenticated by the join token (raftstore/membership/join_protocol.py)."""
        body = await read_json(request, MESSAGE_BYTES_MAX)
        return json_answer(orjson.loads(await self._store().join(orjson.dumps(body).decode())))

    async def snapshot(self, request: web.Request) -> web.Response:
        return json_answer({"index": await self._operable(request).snapshot()})

    async def backup(self, request: web.Request) -> web.StreamResponse:
        """Stream the whole store, secrets included, as one file. Its checksums reveal a truncated download."""
        self._need_admin(request)
        store = self._context.store.inner
        if not isinstance(store, BackedUp):
            raise Problem(
                405,
                "Method not Allowed",
                "the log is kept in memory only; set raft.dataDir to make backups possible",
            )
        await self._keep_certificate()
        async with (
            while_authenticated(request, self._context),
            aclosing(cast(AsyncGenerator[bytes], store.backup())) as chunks,
        ):
            first = await anext(chunks)  # an error before the first chunk still gets an error response
            response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
            await response.prepare(request)
            await response.write(first)
            async for chunk in chunks:
                await response.write(chunk)
        await response.write_eof()
        return response

    async def _keep_certificate(self) -> None:
        """Write the replica's self-signed certificate to the log, so that the backup contains it. Without a quorum, a
        backup is made all the same."""
        document = await asyncio.to_thread(kept_certificate, self._context.config)
        if document is None or self._context.live.view.get("Config", "", document["name"]) is not None:
            return
        try:
            origin = Origin(actor=ACTOR, cause="a backup contains the certificate that proxies trust")
            await self._context.resources.write([PutOp(document)], origin)
        except (StoreError, Problem) as error:
            log.warning("backup: without the server's certificate, which proxies trust: %s", error)

    async def _status_after(self, pending: str) -> web.Response:
        body = status_body(await self._context.store.status(), self._context.live.stale_reason)
        body["version"] = cluster_version(self._context.live.view)
        return json_answer(body | {"pending": pending} if pending else body, status=202 if pending else 200)

    def _operable(self, request: web.Request) -> Operable:
        self._need_admin(request)
        return self._store()

    def _need_admin(self, request: web.Request) -> None:
        self._context.access.authorize_operation(user_of(request, self._context))

    def _store(self) -> Operable:
        store = self._context.store.inner
        if not isinstance(store, Operable):
            raise Problem(
                405,
                "Method not Allowed",
                "this replica runs store and worker in one process and cannot have peers; to grow, restore its backup "
                "as the first replica of a cluster with raft.tlsDir",
            )
        return store


def _is_voter(body: dict[str, Any], default: str) -> bool:
    role = _string(body, "role") or default
    if role not in ROLES:
        raise not_valid(TITLE, [FieldError("role", f"must be one of {', '.join(ROLES)}")])
    return role == "voter"


def _string(body: dict[str, Any], name: str) -> str:
    """An optional string of the body, or ""."""
    value = body.get(name)
    if value is not None and not isinstance(value, str):
        raise not_valid(TITLE, [FieldError(name, "must be a string")])
    return value or ""


def _strings(body: dict[str, Any], *names: str) -> list[str]:
    """Required strings of the body. Raises Problem with all that are missing."""
    faults = [
        FieldError(name, "must be a non-empty string")
        for name in names
        if not isinstance(body.get(name), str) or not body[name]
    ]
    if faults:
        raise not_valid(TITLE, faults)
    return [body[name] for name in names]
