"""The client with which a worker process uses its replica's store, over the Unix socket that server.py serves.

The store process may restart at any time. Pending requests then wait for it until their deadlines, and are resent in
order. Writes keep their request IDs, so they are applied only once.

A feed resumes after the last index that it delivered. If that index has been compacted, a feed that began with a
snapshot gets a new snapshot, and one that began at an index raises Compacted.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import count
from typing import Any, cast
from uuid import uuid4

from msgspec.structs import replace

from raftstore import codec, limits
from raftstore.errors import Compacted, Overloaded, StoreError, Unavailable, UnknownOutcome
from raftstore.net.frames import FrameDecoder, FrameError, Value, encode
from raftstore.port import Checksum, Status
from raftstore.service.wire import PROTOCOL, error_from_wire, status_from_wire
from raftstore.state.membership_record import Refused
from raftstore.types import (
    OLDEST,
    FeedItem,
    Key,
    Outcome,
    Record,
    SnapshotEnd,
    SnapshotStart,
    TrailListing,
    TrailValues,
    Txn,
)

log = logging.getLogger(__name__)

RECONNECT_S = 0.05  # No back-off is needed, because a failed connection to a local socket is cheap.
CHECKSUM_S_MAX = 120.0
# Any other operation may have taken effect although its response is missing.
_READ_ONLY = frozenset({"read", "checksum", "list-trail", "read-trail", "status", "query", "answer"})


def _ignore(*_: object) -> None:
    """Do nothing. This is the default for a connection's callbacks."""


@dataclass(slots=True)
class _Request:
    """A request that is waiting for the store's response.

    Attributes:
        op: The name of the operation, such as "submit".
        frame: The encoded request, which is kept for resending.
        done: Receives the result or the error.
        deadline: The event loop's time at which the request fails, in seconds.
        sent: Whether the request was ever written to a connection, so that the store may have executed it.
    """

    op: str
    frame: bytes
    done: asyncio.Future[Any]
    deadline: float
    sent: bool = False

    @property
    def may_be_applied(self) -> bool:
        """Whether the request was sent and is not read-only, so that it may have taken effect."""
        return self.sent and self.op not in _READ_ONLY


class _Connection(asyncio.Protocol):
    """One connection to the store's socket, which checks the store's hello and decodes the frames after it.

    Attributes:
        hello: Resolves to the replica's node ID and cluster ID when the hello has arrived.
        closed: Is set when the connection has closed.
        on_value: Is called with each decoded frame after the hello, in order.
        on_end: Is called when the connection closes.
    """

    def __init__(self) -> None:
        self.hello: asyncio.Future[tuple[str, str]] = asyncio.get_running_loop().create_future()
        self.closed = asyncio.Event()
        self.on_value: Callable[[Value], None] = _ignore
        self.on_end: Callable[[], None] = _ignore
        self._decoder = FrameDecoder(limits.SOCKET_FRAME_BYTES_MAX)
        self._wire: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._wire = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._decoder.feed(data)
        try:
            while (item := self._decoder.next()) is not None:
                self._take(item[0])
        except (FrameError, ValueError) as error:
            log.warning("connection to the store failed: %s", error)
            self.abort()

    def connection_lost(self, error: Exception | None) -> None:
        self._wire = None
        self.closed.set()
        self.on_end()
        if not self.hello.done():
            self.hello.set_exception(ConnectionError("the store closed the connection"))
            self.hello.exception()  # Mark it as retrieved, or asyncio logs it if no task awaits it.

    def write(self, *frames: bytes) -> None:
        if self._wire is not None:
            self._wire.write(b"".join(frames))

    def pause(self, paused: bool) -> None:
        if self._wire is not None:
            (self._wire.pause_reading if paused else self._wire.resume_reading)()

    def abort(self) -> None:
        if self._wire is not None:
            self._wire.abort()

    def _take(self, value: Value) -> None:
        if self.hello.done():
            self.on_value(value)
            return
        match value:
            case ("hello", int(protocol), str(node), str(cluster)) if protocol == PROTOCOL:
                self.hello.set_result((node, cluster))
            case _:
                raise FrameError(f"the store sent {value!r:.60} instead of protocol {PROTOCOL}")


class SocketStore:
    """An implementation of `raftstore.port.Store` that sends each request to the store process over a Unix socket.

    It connects on first use, and reconnects automatically. It also implements the interfaces `Operable` and `Workers`.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self._prefix = uuid4().hex[:16]
        self._numbers = count(1)
        self._requests: dict[int, _Request] = {}
        self._unsent: list[int] = []
        self._connection: _Connection | None = None
        self._node = ""
        self._greeted = asyncio.Event()  # Set once the store has sent its node ID.
        self._connecting: asyncio.Task[None] | None = None
        self._flush_due = self._closed = False

    # --- Store ------------------------------------------------------------------------------------

    async def submit(self, txn: Txn, *, timeout_s: float = 5.0) -> Outcome:
        """Commit a transaction, and return its outcome. A missing request ID or `via` replica is filled in.

        Raises:
            Unavailable: The store cannot be reached, or has no quorum.
            UnknownOutcome: The transaction was sent, but it is unknown whether it was applied.
            Overloaded: Too many requests are pending.
            TooLarge: The transaction exceeds a limit of the store.
        """
        if not self._node and not txn.via:
            await self._wait_for_hello(timeout_s)
        if not txn.request_id or not txn.via:
            request_id = txn.request_id or f"{self._prefix}-{next(self._numbers)}"
            txn = replace(txn, request_id=request_id, via=txn.via or self._node)
        data = codec.check_txn(txn)
        return codec.outcome_from_wire(await self._ask(("submit", timeout_s, data), timeout_s))

    async def read_index(self, *, timeout_s: float = 5.0) -> int:
        """Return the log index that the applied state must reach for a read to be linearizable (Raft's ReadIndex)."""
        return int(await self._ask(("read", timeout_s), timeout_s))

    async def feed(self, after: int | None = None) -> AsyncIterator[FeedItem]:
        """Yield the applied commits and bookmarks until the client is closed, resuming after restarts of the store.

        Args:
            after: The log index after which to begin. With None, the feed begins with a snapshot of the current state,
                and with OLDEST, with one of the oldest retained state.

        Raises:
            Compacted: The feed began at an index, and the next entries are no longer in the log.
        """
        position, in_snapshot, from_snapshot = after, False, after in (None, OLDEST)
        while not self._closed:
            try:
                async for item in self._one_feed(position):
                    if isinstance(item, SnapshotStart):
                        in_snapshot = True
                    elif isinstance(item, SnapshotEnd):
                        in_snapshot, position = False, item.index
                    elif not in_snapshot:
                        position = max(position or 0, item.index)  # type: ignore[union-attr]
                    yield item
            except Compacted:
                if not from_snapshot:
                    raise
                position = None
            await asyncio.sleep(RECONNECT_S)  # Avoid a busy loop if the store closes each connection at once.
            if in_snapshot:  # The snapshot is incomplete, so request a new one.
                position, in_snapshot = after if from_snapshot else None, False

    async def list_trail(self) -> TrailListing:
        return cast("TrailListing", await self._ask(("list-trail",), 5.0))

    async def read_trail(self, keys: Sequence[Key]) -> TrailValues:
        return TrailValues(*await self._ask(("read-trail", tuple(keys)), 5.0))

    async def checksum(self) -> Checksum:
        response = await self._ask(("checksum",), CHECKSUM_S_MAX)
        match response:
            case (int(index), bytes(total)):
                return Checksum(index, int.from_bytes(total))
        raise Unavailable(f"the store at {self.path} sent an invalid checksum")

    async def status(self) -> Status:
        return status_from_wire(await self._ask(("status",), 5.0))

    async def close(self) -> None:
        """Close the connection for requests, and fail all pending requests with Unavailable or UnknownOutcome."""
        self._closed = True
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.wait([self._connecting])
        if self._connection is not None:
            self._connection.abort()
        for request in self._requests.values():
            failure = UnknownOutcome if request.may_be_applied else Unavailable
            self._fail(request, failure("the store's client is closed"))
        self._requests.clear()

    # --- Workers (see raftstore/port.py) ----------------------------------------------------------

    async def query_workers(self, query: bytes) -> dict[str, tuple[bytes, ...]]:
        """Send a query to the workers of all replicas, and return the responses that arrive in time, by replica ID."""
        return dict(await self._ask(("query", query), limits.QUERY_PEER_S + 1))

    async def answer_queries(self, answer: Callable[[bytes], bytes]) -> None:
        """Answer the queries of all workers with `answer`, until the task is cancelled or the client is closed."""
        while not self._closed:
            async with aclosing(self._one_stream(("queries",))) as values:
                async for value in values:
                    match value:
                        case (int(number), "query", bytes(query)):
                            body = ("answer", number, answer(query))
                            with suppress(StoreError):  # The querying worker reports the missing answer.
                                await self._ask(body, limits.QUERY_WORKER_S)
            await asyncio.sleep(RECONNECT_S)

    # --- administration ---------------------------------------------------------------------------

    async def transfer(self, to: str) -> None:
        """Transfer leadership to the replica with this ID, and return once it is the leader.

        Raises:
            Refused: The leader could not complete the transfer.
            Unavailable: No leader is known, or the store cannot be reached.
            UnknownOutcome: There was no response in time.
        """
        await self._ask(("transfer", to), 15.0)

    async def add(self, node_id: str, address: str, voter: bool = True, replaces: str = "") -> str:
        """Add a replica to the cluster. Return a description of the steps that are still pending, or "" if none are.

        Args:
            address: The new replica's Raft address, as "host:port".
            voter: Whether it becomes a voter once it has caught up. Otherwise it stays an observer.
            replaces: The ID of a lost member that the same transaction removes, or "".
        """
        body = ("add", node_id, address, voter, replaces)
        return str(await self._ask(body, 15.0))

    async def promote(self, node_id: str) -> str:
        """Make an observer a voter once it has caught up. Return a description of the pending steps, or ""."""
        return str(await self._ask(("promote", node_id), 15.0))

    async def remove(self, node_id: str) -> str:
        """Remove a member from the cluster. Return a description of the pending steps, or ""."""
        return str(await self._ask(("remove", node_id), 15.0))

    async def snapshot(self) -> int:
        """Make the replica write a snapshot and compact its log. Return the snapshot's log index."""
        return int(await self._ask(("snapshot",), 300.0))

    async def backup(
        self, *, is_stale: bool = False, additions: Sequence[Record] = ()
    ) -> AsyncIterator[bytes]:
        """Yield the chunks of a backup of the whole store (raftstore/service/backup.py).

        Raises:
            Unavailable: The store cannot be reached or has no quorum, or the connection broke before the last chunk.
        """
        request = ("backup", is_stale, tuple(map(codec.record_to_wire, additions)))
        async with aclosing(self._one_stream(request)) as values:
            async for value in values:
                match value:
                    case (int(), "chunk", bytes(chunk)):
                        yield chunk
                    case (int(), "ok", _):
                        return
                    case (int(), "error", name, message, details):
                        raise error_from_wire(name, message, details)
        raise Unavailable(f"the store at {self.path} cannot be reached, or has exited")

    # --- requests ---------------------------------------------------------------------------------

    async def _wait_for_hello(self, timeout_s: float) -> None:
        """Wait for the store's hello, whose replica ID the first write needs. Callers resume in calling order.

        Raises:
            Unavailable: The hello did not arrive in time.
        """
        self._start()
        try:
            async with asyncio.timeout(timeout_s):
                await self._greeted.wait()
        except TimeoutError:
            if not self._greeted.is_set():
                raise Unavailable(f"the store at {self.path} cannot be reached") from None

    def _start(self) -> None:
        """Start the task that maintains the connection, unless it is running. Raise Unavailable after `close`."""
        if self._closed:
            raise Unavailable("the store's client is closed")
        if self._connecting is None:
            self._connecting = asyncio.get_running_loop().create_task(self._stay_connected())

    async def _ask(self, body: tuple[Any, ...], timeout_s: float) -> Any:
        """Send a request under a unique number, and return the result in the store's response, or raise its error."""
        self._start()
        if len(self._requests) >= limits.REQUESTS_WAITING_MAX:
            raise Overloaded(f"{len(self._requests)} requests are waiting; retry later")
        number = next(self._numbers)
        loop = asyncio.get_running_loop()
        # The store reports timeouts itself. This slightly later deadline covers a store that is down or hangs.
        request = _Request(body[0], _frame(number, body), loop.create_future(), loop.time() + timeout_s + 0.5)
        self._requests[number] = request
        self._unsent.append(number)
        if self._connection is not None and not self._flush_due:
            self._flush_due = True
            loop.call_soon(self._flush)
        timer = loop.call_at(request.deadline, self._timed_out, request)
        try:
            return await request.done
        finally:
            timer.cancel()
            self._requests.pop(number, None)

    def _timed_out(self, request: _Request) -> None:
        """Fail a request that has reached its deadline, with an error that tells whether it may have been applied.

        If the request was never sent although the store is connected, this process is overloaded.
        """
        if request.may_be_applied:
            self._fail(request, UnknownOutcome("the store did not respond in time"))
        elif self._connection is None:
            self._fail(request, Unavailable(f"the store at {self.path} cannot be reached"))
        elif request.sent:
            self._fail(request, Unavailable("the store did not respond in time"))
        else:
            self._fail(
                request,
                Overloaded(f"{len(self._requests)} requests are waiting in this process; retry later"),
            )

    @staticmethod
    def _fail(request: _Request, error: StoreError) -> None:
        if not request.done.done():
            request.done.set_exception(error)

    def _flush(self) -> None:
        """Send all requests of one event-loop iteration in one write."""
        self._flush_due = False
        if self._connection is None:
            return
        frames = []
        for number in self._unsent:
            request = self._requests.get(number)
            if request is not None:
                request.sent = True
                frames.append(request.frame)
        self._unsent.clear()
        self._connection.write(*frames)

    def _answered(self, value: Value) -> None:
        """Complete the pending request that a response belongs to. Raise ValueError if the response is malformed."""
        match value:
            case (int(number), "ok", result):
                request = self._requests.get(number)
                if request is not None and not request.done.done():
                    request.done.set_result(result)
            case (int(number), "error", name, message, details):
                request = self._requests.get(number)
                if request is not None:
                    self._fail(request, error_from_wire(name, message, details))
            case _:
                raise ValueError("malformed response")

    async def _stay_connected(self) -> None:
        """Keep one connection open for requests. After each reconnect, resend the unanswered requests in order."""
        while True:
            try:
                connection = await self._connect(self._answered)
            except OSError as error:
                log.debug("the store at %s: %s", self.path, error)
                await asyncio.sleep(RECONNECT_S)
                continue
            self._connection = connection
            self._unsent = sorted(self._requests)
            self._flush()
            await connection.closed.wait()
            self._connection = None
            await asyncio.sleep(RECONNECT_S)

    async def _connect(self, on_value: Callable[[Value], None]) -> _Connection:
        """Open a connection to the store, and return it once the hello has arrived. It may have closed again by then.

        Raises:
            OSError: The connection failed, or closed before the hello.
        """
        loop = asyncio.get_running_loop()
        connection = _Connection()
        connection.on_value = on_value
        try:
            await loop.create_unix_connection(lambda: connection, self.path)
            self._node, _ = await connection.hello
        except BaseException:
            connection.abort()  # Do not leak the socket, for example if the task is cancelled before the hello.
            raise
        self._greeted.set()
        return connection

    # --- the feed ---------------------------------------------------------------------------------

    async def _one_feed(self, after: int | None) -> AsyncIterator[FeedItem]:
        """Yield feed items from one connection until it closes.

        Raises:
            Compacted: The entries after the requested index are no longer in the log.
        """
        async with aclosing(self._one_stream(("feed", after))) as values:
            async for value in values:
                yield _item(value)

    async def _one_stream(self, request: tuple[Any, ...]) -> AsyncGenerator[Value]:
        """Send a streaming request on a new connection, and yield the store's frames until that connection closes.

        Nothing is yielded if the store cannot be reached. Reading pauses while the consumer is too far behind.
        """
        inbox: asyncio.Queue[Value] = asyncio.Queue()  # None marks the end of the connection.
        connection: _Connection | None = None

        def take(value: Value) -> None:
            inbox.put_nowait(value)
            if inbox.qsize() == limits.FEED_INBOX_ITEMS and connection is not None:
                connection.pause(True)

        try:
            connection = await self._connect(take)
        except OSError:
            await asyncio.sleep(RECONNECT_S)
            return
        connection.on_end = lambda: inbox.put_nowait(None)
        if connection.closed.is_set():  # It closed before `on_end` was set, so no end marker would arrive.
            return
        connection.write(_frame(0, request))
        try:
            while (value := await inbox.get()) is not None:
                if inbox.qsize() == limits.FEED_INBOX_ITEMS // 2:
                    connection.pause(False)
                yield value
        finally:
            connection.abort()


def _frame(number: int, body: tuple[Any, ...]) -> bytes:
    """Encode a request as a frame. This happens before it is queued, so that an invalid request fails no others.

    Raises:
        Refused: The request is too large, or cannot be encoded.
    """
    try:
        return encode((number, *body), limits.SOCKET_FRAME_BYTES_MAX)
    except FrameError as error:
        raise Refused(f"{body[0]}: the request cannot be sent to the store: {error}") from error


def _item(value: Value) -> FeedItem:
    """Decode a frame of a feed into its item, or raise the error that the frame reports."""
    match value:
        case (int(), "item", item):
            return codec.item_from_wire(item)
        case (int(), "error", name, message, details):
            raise error_from_wire(name, message, details)
    raise StoreError("the store sent a malformed feed item")
