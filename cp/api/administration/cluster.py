"""Endpoints that operate the cluster: members, leadership, snapshots and backups.

Any replica serves them. A change that is accepted but not complete (a replica is still catching up) returns 202 and
what is pending.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from typing import Protocol, cast, runtime_checkable

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auditing import audit_request
from cp.api.requests.auth import while_authenticated
from cp.api.requests.parameters import flag
from cp.api.routing import Reply, read_body, route
from cp.api.schemas import (
    describe_json,
    describe_media,
    query,
    schema_of,
)
from cp.auth.rights import Right, Scope
from cp.enrollment.addresses import published_url, replica_urls, server_ca
from cp.http_errors import Problem
from cp.pki.certificates.kept_certificate import kept_certificate
from cp.runtime.provenance import ACTOR, request_id
from cp.runtime.view.progress import view_indexes
from cp.write.operations import PutOp
from cp.write.writer import Origin
from mesh.features import cluster_version
from mesh.records import LAST_BACKUP
from mesh.records.record import resource_of
from mesh.transactions import put_of
from raftmesh_api.cluster import (
    ADD_MEMBER,
    GET_ADDRESSES,
    GET_CLUSTER,
    GET_PROGRESS,
    PROMOTE_MEMBER,
    REMOVE_MEMBER,
    TAKE_SNAPSHOT,
    TRANSFER_LEADER,
    ClusterAddresses,
    ClusterMember,
    ClusterProgress,
    ClusterStatus,
    TakenSnapshot,
)
from raftstore.errors import StoreError, UnknownOutcome
from raftstore.port import Operable
from raftstore.types import Record, Txn

log = logging.getLogger(__name__)

TITLE = "Could not change the cluster"
_CHANGED = {
    "202": describe_json(schema_of(ClusterStatus), "accepted; `pending` describes what is not complete"),
}


@runtime_checkable
class BackedUp(Protocol):
    """A store that can be backed up (raftstore.service.backup.stream)."""

    def backup(self, *, is_stale: bool = False, additions: Sequence[Record] = ()) -> AsyncIterator[bytes]: ...


@route(GET_CLUSTER, right=Right.READ, scope=Scope.SHARED, tag="cluster")
async def get_cluster(context: Context) -> ClusterStatus:
    """The members of the cluster, as this replica sees them."""
    status = await context.store.status()
    members = [
        ClusterMember(
            id=member.id,
            address=member.address,
            role=member.role,
            connected=member.connected,
            match_index=member.match_index,
            wanted=member.wanted,
            release=member.release or None,
            version=member.version or None,
            api_address=published_url(context.live.view, member.id, "api"),
            gui_url=published_url(context.live.view, member.id, "gui"),
        )
        for member in status.members
    ]
    return ClusterStatus(
        id=status.id,
        cluster_id=context.cluster_id(status),
        role=status.role,
        leader=status.leader,
        term=status.term,
        commit_index=status.commit_index,
        applied_index=status.applied_index,
        durable_index=status.durable_index,
        has_quorum=status.has_quorum,
        read_only_reason=status.read_only_reason,
        stale_reason=context.live.stale_reason,
        members=members,
        version=cluster_version(context.live.view),
    )


@route(GET_ADDRESSES, right=Right.READ, scope=Scope.SHARED, tag="cluster")
async def get_addresses(context: Context) -> ClusterAddresses:
    """The URLs at which clients and proxies reach each replica, and the CAs that verify them."""
    config = context.config
    view = context.live.view
    return ClusterAddresses(
        cluster_id=context.cluster_id(await context.store.status()),
        api=await replica_urls(config, context.store, view, "api"),
        api_ca_cert=await asyncio.to_thread(server_ca, config, "api"),
        dns_name=config.cluster.dns_name,
        proxies=await replica_urls(config, context.store, view, "proxies"),
        proxies_ca_cert=await asyncio.to_thread(server_ca, config, "proxies"),
    )


@route(GET_PROGRESS, right=Right.READ, scope=Scope.SHARED, tag="summaries")
async def get_progress(context: Context) -> ClusterProgress:
    """The index of the view of each replica."""
    return ClusterProgress(await view_indexes(context.workers, context.live, context.config.raft.node_id))


@route(TRANSFER_LEADER, right=Right.OPERATE, tag="cluster")
async def transfer_leader(request: web.Request, context: Context) -> ClusterStatus:
    """Make another replica the leader."""
    operable = operable_store(context)
    asked = await read_body(request, TRANSFER_LEADER, TITLE)
    await operable.transfer(asked.to)
    return await _changed_cluster(context)


@route(ADD_MEMBER, right=Right.OPERATE, tag="cluster", responses=_CHANGED)
async def add_member(request: web.Request, context: Context) -> Reply[ClusterStatus]:
    """Add a replica."""
    operable = operable_store(context)
    member = await read_body(request, ADD_MEMBER, TITLE)
    is_voter = member.role == "voter" or bool(member.replaces)
    pending = await operable.add(member.id, member.address, is_voter, member.replaces)
    return await _status_after(context, pending)


@route(PROMOTE_MEMBER, right=Right.OPERATE, tag="cluster", responses=_CHANGED)
async def promote_member(context: Context, id: str) -> Reply[ClusterStatus]:
    """Make an observer a voter."""
    return await _status_after(context, await operable_store(context).promote(id))


@route(REMOVE_MEMBER, right=Right.OPERATE, tag="cluster", responses=_CHANGED)
async def remove_member(request: web.Request, context: Context, id: str) -> Reply[ClusterStatus]:
    """Remove a replica."""
    pending = await operable_store(context).remove(id)
    audit_request(request, "replica-removed", name=id)
    return await _status_after(context, pending)


@route(TAKE_SNAPSHOT, right=Right.OPERATE, tag="cluster", confirm_view=False)
async def take_snapshot(context: Context) -> TakenSnapshot:
    """Take a snapshot of the log now."""
    return TakenSnapshot(await operable_store(context).snapshot())


@route(
    "GET /cluster/backup",
    right=Right.OPERATE,
    tag="cluster",
    parameters=[
        query(
            "stale",
            {"type": "boolean"},
            "copy this replica's state without a quorum; it may lack acknowledged writes",
        )
    ],
    responses={"200": describe_media("application/octet-stream", "the backup")},
)
async def download_backup(request: web.Request, context: Context) -> web.StreamResponse:
    """Download a backup of the whole state, secrets included.

    The store is streamed as one file, whose checksums reveal a truncated download.
    """
    store = context.store.inner
    if not isinstance(store, BackedUp):
        raise Problem(
            405,
            "Method not Allowed",
            "the log is kept in memory only; set raft.dataDir to make backups possible",
        )
    is_stale = flag(request, "stale", otherwise=False)
    additions = await _certificate_records(context) if is_stale else []
    if not is_stale:
        await _keep_certificate(context)
    async with (
        while_authenticated(request, context),
        aclosing(cast(AsyncGenerator[bytes], store.backup(is_stale=is_stale, additions=additions))) as chunks,
    ):
        first = await anext(chunks)  # an error before the first chunk still gets an error response
        audit_request(request, "backup")
        response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
        await response.prepare(request)
        await response.write(first)
        async for chunk in chunks:
            await response.write(chunk)
    if not is_stale:  # the age of the last backup must keep growing
        await _record_backup(context)
    await response.write_eof()
    return response


async def _record_backup(context: Context) -> None:
    """Write the time of a backup to the log. The backup is valid even if that fails.

    The record says only that a whole backup was sent, not that its file was kept. It follows the backup, so a restored
    cluster knows only of earlier ones.
    """
    record = LAST_BACKUP.resource(int(context.live.clock.now()))
    try:
        await context.store.submit(
            Txn((put_of(record),), actor=ACTOR, request_id=request_id(), cause="a backup was made")
        )
    except StoreError as error:
        log.warning("the backup is complete, but recording it for `raftmesh doctor` failed: %s", error)


async def _missing_certificate(context: Context) -> dict[str, str] | None:
    """Return the document with the certificate that proxies trust, unless the log has it or does not need it."""
    document = await asyncio.to_thread(kept_certificate, context.config)
    return (
        None
        if document is None or context.live.view.get(document["type"], "", document["name"])
        else document
    )


async def _certificate_records(context: Context) -> list[Record]:
    """Return the records that add that certificate to a backup, for a replica that cannot write it to the log."""
    if (document := await _missing_certificate(context)) is None:
        return []
    put, now_ms = put_of(resource_of(document)), int(context.live.clock.now() * 1000)
    return [Record(put.key, context.store.stored(put.key, put.value), context.live.index, now_ms, now_ms)]


async def _keep_certificate(context: Context) -> None:
    """Write the certificate that proxies trust to the log, so that the backup contains it. A failure is only logged."""
    if (document := await _missing_certificate(context)) is None:
        return
    try:
        origin = Origin(actor=ACTOR, cause="a backup contains the certificate that proxies trust")
        await context.resources.write([PutOp(document)], origin)
    except (StoreError, Problem) as error:
        log.warning("the backup does not include the server certificate that proxies trust: %s", error)


async def _changed_cluster(context: Context) -> ClusterStatus:
    """Return the status after a change. Raises UnknownOutcome: other errors would say that nothing was written."""
    try:
        return await get_cluster(context)
    except StoreError as error:
        raise UnknownOutcome(f"the change was accepted, but its progress is unknown: {error}") from error


async def _status_after(context: Context, pending: str) -> Reply[ClusterStatus]:
    status = await _changed_cluster(context)
    return Reply(msgspec.structs.replace(status, pending=pending), 202) if pending else Reply(status)


def operable_store(context: Context) -> Operable:
    """Return the store, for a change of its members. Raises Problem if it is embedded."""
    store = context.store.inner
    if not isinstance(store, Operable):
        raise Problem(
            405,
            "Method not Allowed",
            "this replica runs store and worker in one process and cannot have peers; add replicas with "
            "`raftmesh cluster token` (if raft.embedded or raft.tlsDir is set, first set raft.embedded to never)",
        )
    return store
