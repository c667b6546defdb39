"""The client of a worker process: a Store over the Unix socket of server.py.

The store process may restart at any time. Requests then wait for it until their deadline: writes are sent again
with the same request id, in order, and a feed resumes after the last index that it delivered. If that index has
been compacted, a feed that began with a snapshot gets a new snapshot; one that began at an index raises Compacted.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable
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
from raftstore.service.wire import error_from_wire, status_from_wire
from raftstore.state.membership_record import Refused
from raftstore.types import OLDEST, FeedItem, Outcome, SnapshotEnd, SnapshotStart, Txn

log = logging.getLogger(__name__)

PROTOCOL = 1
RECONNECT_S = 0.05  # a refused connection to a local socket costs next to nothing
CHECKSUM_S_MAX = 120.0


def _ignore(*_: object) -> None:
    """The callback of a connection until its user sets one."""


@dataclass(slots=True)
class _Request:
    """One request without a response. sent: whether it was written to a connection."""

    op: str
    frame: bytes
    done: asyncio.Future[Any]
    deadline: float
    sent: bool = False


class _Connection(asyncio.Protocol):
    """One connection to the service. on_value gets each value in order; on_end is called when it closes."""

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
            self.hello.exception()  # retrieved here, because asyncio logs it if no task waits for it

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
    """A Store (see raftstore/port.py) over the socket at `path`. Connects on first use."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._prefix = uuid4().hex[:16]
        self._numbers = count(1)
        self._requests: dict[int, _Request] = {}
        self._unsent: list[int] = []
        self._connection: _Connection | None = None
        self._node = ""
        self._greeted = asyncio.Event()  # the store has sent its node id
        self._connecting: asyncio.Task[None] | None = None
        self._flush_due = self._closed = False

    # --- Store ------------------------------------------------------------------------------------

    async def submit(self, txn: Txn, *, timeout_s: float = 5.0) -> Outcome:
        if not self._node and not txn.via:
            await self._wait_for_hello(timeout_s)
        number = next(self._numbers)
        if not txn.request_id or not txn.via:
            request_id = txn.request_id or f"{self._prefix}-{number}"
            txn = replace(txn, request_id=request_id, via=txn.via or self._node)
        data = codec.check_txn(txn)
        return codec.outcome_from_wire(await self._ask(number, ("submit", timeout_s, data), timeout_s))

    async def read_index(self, *, timeout_s: float = 5.0) -> int:
        return int(await self._ask(next(self._numbers), ("read", timeout_s), timeout_s))

    async def feed(self, after: int | None = None) -> AsyncIterator[FeedItem]:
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
            await asyncio.sleep(RECONNECT_S)  # the store may accept connections and close them immediately
            if in_snapshot:  # it is incomplete, so start again
                position, in_snapshot = after if from_snapshot else None, False

    async def checksum(self) -> Checksum:
        response = await self._ask(next(self._numbers), ("checksum",), CHECKSUM_S_MAX)
        match response:
            case (int(index), bytes(total)):
                return Checksum(index, int.from_bytes(total))
        raise Unavailable(f"the store at {self.path} sent an invalid checksum")

    async def status(self) -> Status:
        return status_from_wire(await self._ask(next(self._numbers), ("status",), 5.0))

    async def close(self) -> None:
        self._closed = True
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.wait([self._connecting])
        if self._connection is not None:
            self._connection.abort()
        for request in self._requests.values():
            self._fail(request, Unavailable("the store's client is closed"))
        self._requests.clear()

    # --- Workers (see raftstore/port.py) ----------------------------------------------------------

    async def query_workers(self, query: bytes) -> dict[str, tuple[bytes, ...]]:
        return dict(await self._ask(next(self._numbers), ("query", query), limits.QUERY_PEER_S + 1))

    async def answer_queries(self, answer: Callable[[bytes], bytes]) -> None:
        while not self._closed:
            async with aclosing(self._one_stream(("queries",))) as values:
                async for value in values:
                    match value:
                        case (int(number), "query", bytes(query)):
                            body = ("answer", number, answer(query))
                            with suppress(StoreError):  # the worker that asked reports the missing answer
                                await self._ask(next(self._numbers), body, limits.QUERY_WORKER_S)
            await asyncio.sleep(RECONNECT_S)

    # --- administration ---------------------------------------------------------------------------

    async def transfer(self, to: str) -> None:
        """See raftstore.replica.administration.Admin, also for the methods below."""
        await self._ask(next(self._numbers), ("transfer", to), 15.0)

    async def add(self, node_id: str, address: str, voter: bool = True, replaces: str = "") -> str:
        body = ("add", node_id, address, voter, replaces)
        return str(await self._ask(next(self._numbers), body, 15.0))

    async def promote(self, node_id: str) -> str:
        return str(await self._ask(next(self._numbers), ("promote", node_id), 15.0))

    async def remove(self, node_id: str) -> str:
        return str(await self._ask(next(self._numbers), ("remove", node_id), 15.0))

    async def snapshot(self) -> int:
        return int(await self._ask(next(self._numbers), ("snapshot",), 300.0))

    async def backup(self) -> AsyncIterator[bytes]:
        """The bytes of a backup (raftstore/service/backup.py). Raises Unavailable, also if the connection breaks."""
        async with aclosing(self._one_stream(("backup",))) as values:
            async for value in values:
                match value:
                    case (int(), "chunk", bytes(chunk)):
                        yield chunk
                    case (int(), "ok", _):
                        return
                    case (int(), "error", name, message, details):
                        raise error_from_wire(name, message, details)
        raise Unavailable(f"the store at {self.path} cannot be reached, or has ended")

    # --- requests ---------------------------------------------------------------------------------

    async def _wait_for_hello(self, timeout_s: float) -> None:
        """Wait for the replica's id, which the first write needs. Callers continue in the order of their calls."""
        self._start()
        try:
            async with asyncio.timeout(timeout_s):
                await self._greeted.wait()
        except TimeoutError:
            if not self._greeted.is_set():
                raise Unavailable(f"the store at {self.path} cannot be reached") from None

    def _start(self) -> None:
        if self._closed:
            raise Unavailable("the store's client is closed")
        if self._connecting is None:
            self._connecting = asyncio.get_running_loop().create_task(self._stay_connected())

    async def _ask(self, number: int, body: tuple[Any, ...], timeout_s: float) -> Any:
        self._start()
        if len(self._requests) >= limits.REQUESTS_WAITING_MAX:
            raise Overloaded(f"{len(self._requests)} requests are waiting; retry later")
        loop = asyncio.get_running_loop()
        # The store reports a timeout itself; the later deadline here is for a store that does not run.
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
        """Fail a request at its deadline. If it was not sent although the store is connected, this process is
        overloaded."""
        if request.sent and request.op == "submit":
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
        """Keep one connection for requests. After a reconnect, send those without a response again, in order."""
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
        """A connection after the hello; it may already be closed again. Raises OSError."""
        loop = asyncio.get_running_loop()
        connection = _Connection()
        connection.on_value = on_value
        try:
            await loop.create_unix_connection(lambda: connection, self.path)
            self._node, _ = await connection.hello
        except BaseException:
            connection.abort()  # e.g. if cancelled before the hello
            raise
        self._greeted.set()
        return connection

    # --- the feed ---------------------------------------------------------------------------------

    async def _one_feed(self, after: int | None) -> AsyncIterator[FeedItem]:
        """Items until the connection ends. Raises Compacted."""
        async with aclosing(self._one_stream(("feed", after))) as values:
            async for value in values:
                yield _item(value)

    async def _one_stream(self, request: tuple[Any, ...]) -> AsyncGenerator[Value]:
        """Send a request on a separate connection; yield all values that the store sends, until it closes."""
        inbox: asyncio.Queue[Value] = asyncio.Queue()  # None: the connection is closed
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
        if connection.closed.is_set():  # before on_end was set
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
    """Encode a request. It is encoded when it is made, so that an invalid one fails alone. Raises Refused."""
    try:
        return encode((number, *body), limits.SOCKET_FRAME_BYTES_MAX)
    except FrameError as error:
        raise Refused(f"{body[0]}: the request cannot be sent to the store: {error}") from error


def _item(value: Value) -> FeedItem:
    match value:
        case (int(), "item", item):
            return codec.item_from_wire(item)
        case (int(), "error", name, message, details):
            raise error_from_wire(name, message, details)
    raise StoreError("the store sent a malformed feed item")
