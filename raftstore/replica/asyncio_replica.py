"""A running replica: the core (core.py), driven by asyncio, as a Store (raftstore/port.py)."""

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Any, Self

from raftstore import build
from raftstore.codec import check_txn
from raftstore.driver.asyncio_driver import AsyncioDriver
from raftstore.driver.interface import Lane, Links, NoLinks
from raftstore.driver.procedures import Steps
from raftstore.errors import StoreError, Unavailable
from raftstore.net.frames import Value
from raftstore.net.transport import Transport
from raftstore.port import Checksum, Member, Status
from raftstore.replica.core import ReplicaCore
from raftstore.replica.queries import Queries
from raftstore.replica.startup import Opened, open_replica
from raftstore.replica.versions import Versions
from raftstore.requests.reads_and_writes import ENDED
from raftstore.settings import StoreConfig
from raftstore.state import trail
from raftstore.state.checksum import checksum
from raftstore.state.subscriptions import Subscriptions
from raftstore.types import FeedItem, Key, Outcome, TrailListing, TrailValues, Txn

log = logging.getLogger(__name__)


class Replica:
    """A member of the cluster; implements raftstore.port.Store. Create it with `Replica.start`.

    Attributes:
        failed: A future that receives the error which stopped the replica.
    """

    core_type = ReplicaCore

    @classmethod
    async def start(cls, config: StoreConfig) -> Self:
        """Open the data directory, listen, and join the cluster. Does not wait for a leader.

        Raises BadCertificate, AddressInUse, DataDirInUse, WrongDataDir, Corrupt, DiskFull.
        """
        opened = await open_replica(config)
        try:
            replica = cls(config, opened)
            if replica.transport is not None:
                await replica.transport.start(opened.own_addresses)
            replica.core.start()
        except BaseException as error:
            opened.record_failure(error)
            await opened.close()
            raise
        return replica

    def __init__(self, config: StoreConfig, opened: Opened) -> None:
        self.id = config.node_id
        self.cluster_id = opened.storage.cluster_id
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.transport = Transport(opened.tls, opened.listen, self) if opened.tls is not None else None
        self._opened = opened
        self._driver = AsyncioDriver()
        self._running: set[asyncio.Future[Any]] = set()
        self._closed = False
        links: Links = self.transport or NoLinks()
        self.core = self.core_type(config, opened.storage, self._driver, links, self._ended)
        self._versions = Versions(opened.directory, self.transport)
        self._versions.follow(self.core.machine.state)
        self.core.on_state = self._versions.follow
        self.queries = Queries(self.id, self.transport)
        self._subscriptions = Subscriptions(self.core.feed)
        # The core handles all events of the transport.
        self.peer_up, self.peer_down = self.core.peer_up, self.core.peer_down
        self.greeting, self.check_greeting = self.core.greeting, self.core.check_greeting
        self.batch_end, self.fail = self.core.batch_end, self.core.fail

    def frame(self, peer: str, value: Value) -> None:
        if isinstance(value, dict) or not self.queries.frame(peer, value):
            self.core.frame(peer, value)

    # --- Store ----------------------------------------------------------------------------

    async def submit(self, txn: Txn, *, timeout_s: float = 5.0) -> Outcome:
        """Commit a transaction through the leader, and return its outcome once it is applied on this replica.

        Raises Unavailable, UnknownOutcome, Overloaded or TooLarge.
        """
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        data = check_txn(self.core.requests.named(txn))
        self.core.requests.submit(data, timeout_s, lambda result: _resolve(done, result))
        return await done

    async def read_index(self, *, timeout_s: float = 5.0) -> int:
        """Return a linearizable read index, once this replica has applied it (Raft's ReadIndex). Raises Unavailable."""
        done: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.core.requests.read_index(timeout_s, lambda result: _resolve(done, result))
        return await done

    async def feed(self, after: int | None = None) -> AsyncIterator[FeedItem]:
        """Yield the events after a log index, or a snapshot and then events (see `Store.feed`). Raises Compacted."""
        async for item in self._subscriptions.subscribe(after):
            yield item

    async def list_trail(self) -> TrailListing:
        return trail.list_trail(self.core.machine.state)

    async def read_trail(self, keys: Sequence[Key]) -> TrailValues:
        return trail.read_trail(self.core.machine.state, keys)

    async def checksum(self) -> Checksum:
        """Return the checksum of the applied records, with which readers verify their copies."""
        return await checksum(self.core.feed)

    async def status(self) -> Status:
        """Return this replica's Raft status, with the members' versions, connection failures and duplicates."""
        status = self.core.status_reporter.status(self._driver.clock())
        members = tuple(map(self._completed, status.members))
        return replace(
            status, members=members, non_members=self.transport.non_members() if self.transport else ()
        )

    async def run[T](self, steps: Steps[T]) -> T:
        """Run one of the core's coroutines from asyncio, and return its result.

        It continues if the caller is cancelled. Raises Unavailable if the replica stops first.
        """
        if self.core.ended:
            steps.close()
            raise Unavailable(ENDED)
        done: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._running.add(done)
        done.add_done_callback(self._running.discard)
        self.core.procedures.start(steps, lambda result: _resolve(done, result))
        return await done

    async def close(self) -> None:
        """Stop the replica and close the data directory. Everything that was acknowledged is already on disk."""
        if self._closed:
            return
        self._closed = True
        self.core.end()
        self.queries.close()
        self._refuse_all()
        if self.transport is not None:
            await self.transport.close()
        self.core.feed.close()
        self.core.disk.close()
        try:
            await self._driver.finished(Lane.LOG, self.core.wal.close)
        except StoreError as error:
            log.error("closing the log: %s", error)
        await self._driver.close()
        await self._opened.close()

    # --- private ---------------------------------------------------------------------------

    def _completed(self, member: Member) -> Member:
        """Add a member's build, and what the transport knows of its connection."""
        if (transport := self.transport) is not None:
            release, version = transport.build_of(member.id)
            duplicate, failure = transport.duplicate_of(member.id), transport.failure_of(member.id)
            member = replace(member, release=release, version=version, duplicate=duplicate, failure=failure)
        return (
            replace(member, release=build.RELEASE, version=build.VERSION) if member.id == self.id else member
        )

    def _ended(self, error: BaseException) -> None:
        self._opened.record_failure(error)
        self._refuse_all()
        if not self.failed.done():
            self.failed.set_exception(error)
            self.failed.exception()  # retrieved here, because asyncio logs it if nothing awaits it

    def _refuse_all(self) -> None:
        for waiting in tuple(self._running):
            _resolve(waiting, Unavailable(ENDED))


def _resolve(done: asyncio.Future[Any], result: object) -> None:
    """Set the result or error, unless the caller was cancelled."""
    if done.done():
        return
    if isinstance(result, StoreError):
        done.set_exception(result)
    else:
        done.set_result(result)
