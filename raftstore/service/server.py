"""Serves a replica's store to its worker processes on a Unix socket. The client is in client.py.

The protocol uses the frames of raftstore/net/frames.py. The server first sends ("hello", protocol, node, cluster). A
connection can then carry requests (left), whose responses (right) may come in any order:

    (id, "submit", timeout_s, transaction)    (id, "ok", outcome)
    (id, "read", timeout_s)                   (id, "ok", index)
    (id, "status")                            (id, "ok", status)
    (id, "checksum")                          (id, "ok", (index, sum))
    (id, "list-trail")                        (id, "ok", ((name, version, size), ...))
    (id, "read-trail", keys)                  (id, "ok", (index, values))
    (id, "query", bytes)                      (id, "ok", {member: (bytes, ...)})
    (id, "answer", number, bytes)             (id, "ok", None)
    (id, "transfer" | "add" | "promote" | "remove" | "snapshot", argument, ...)
                                              (id, "ok", result)

A request that fails gets (id, "error", name, message, details). Alternatively, a connection carries one stream:

    (id, "feed", after or None)    (id, "item", item) for each feed item, until either side closes the connection
    (id, "backup", stale, records) (id, "chunk", bytes) for each chunk, and then (id, "ok", "end")
    (id, "queries")                (number, "query", bytes) for each worker's query, which needs an "answer" request

Feed readers have no queues of their own: a slow reader only has a position in the shared feed, and the socket's buffer
provides backpressure.

The server enforces limits, but does not authenticate clients. Only the process's user can open the socket (mode 0600),
and that user can read the data directory anyway.
"""

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Awaitable
from pathlib import Path
from typing import Any, cast

import msgspec

from raftstore import codec, limits
from raftstore.driver.procedures import Steps
from raftstore.errors import StoreError
from raftstore.net.frames import FrameDecoder, FrameError, Value, encode
from raftstore.net.sockets import AddressInUse
from raftstore.port import Checksum, Status
from raftstore.replica.asyncio_replica import Replica
from raftstore.service.backup import stream
from raftstore.service.wire import PROTOCOL, error_to_wire, status_to_wire
from raftstore.state.digest import DIGEST_BYTES
from raftstore.types import FeedItem, Key, Outcome, Record

log = logging.getLogger(__name__)


class Service:
    """The Unix socket server through which worker processes use one replica."""

    def __init__(self, replica: Replica, path: str) -> None:
        self.replica = replica
        self._path = Path(path)
        self._server: asyncio.Server | None = None
        self._connections: set[Connection] = set()
        self._item: tuple[int, FeedItem | None, bytes] = (0, None, b"")

    def item_frame(self, number: int, item: FeedItem) -> bytes:
        """Encode a feed item as a frame for the request with this number.

        The latest frame is cached, so that a commit is encoded only once for all readers.
        """
        known, last, frame = self._item
        if item is not last or number != known:
            value = (number, "item", codec.item_to_wire(item))
            frame = encode(value, limits.SOCKET_FRAME_BYTES_MAX)
            self._item = number, item, frame
        return frame

    async def start(self) -> None:
        """Start listening on the socket. A stale socket file from a process that has ended is replaced.

        Raises:
            AddressInUse: The path cannot be bound.
        """
        loop = asyncio.get_running_loop()
        try:
            listening = _bind(self._path)
            self._server = await loop.create_unix_server(lambda: Connection(self), sock=listening)
        except OSError as error:
            raise AddressInUse(f"socket {self._path}: {error.strerror or error}") from error

    async def close(self) -> None:
        """Stop listening, close all connections, and delete the socket file."""
        if self._server is None:
            # If `start` has failed, the socket file may belong to another running store.
            return
        self._server.close()
        for connection in list(self._connections):
            connection.close()
        with contextlib.suppress(FileNotFoundError):
            self._path.unlink()

    def opened(self, connection: Connection) -> None:
        self._connections.add(connection)

    def closed(self, connection: Connection) -> None:
        self._connections.discard(connection)


class Connection(asyncio.Protocol):
    """The server's side of one connection from a worker, which passes requests to the replica and sends responses."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._replica = service.replica
        self._admin = service.replica.core.admin
        self._decoder = FrameDecoder(limits.SOCKET_FRAME_BYTES_MAX)
        self._out: list[bytes] = []
        self._tasks: set[asyncio.Future[Any]] = set()
        self._writable = asyncio.Event()
        self._writable.set()
        self._wire: asyncio.Transport | None = None
        self._loop = asyncio.get_running_loop()

    # --- asyncio.Protocol -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._wire = cast(asyncio.Transport, transport)
        self._service.opened(self)
        self._send(("hello", PROTOCOL, self._replica.id, self._replica.cluster_id))

    def data_received(self, data: bytes) -> None:
        self._decoder.feed(data)
        try:
            while (item := self._decoder.next()) is not None:
                self._request(item[0])
        except FrameError as error:
            log.warning("closing the connection of a worker: %s", error)
            self.close()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._wire = None
        self._writable.set()
        self._service.closed(self)
        self._replica.queries.workers.discard(self._pass_query)
        for task in self._tasks:
            task.cancel()

    def close(self) -> None:
        if self._wire is not None:
            self._flush()
            self._wire.close()

    # --- requests ---------------------------------------------------------------------------------

    def _request(self, value: Value) -> None:
        match value:
            case (int(number), "submit", (int() | float()) as timeout_s, bytes(txn)):
                self._submit(number, float(timeout_s), txn)
            case (int(number), "read", (int() | float()) as timeout_s):
                self._replica.core.requests.read_index(float(timeout_s), lambda r: self._answer(number, r))
            case (int(number), "feed", (None | int()) as after):
                self._spawn(self._feed(number, after))
            case (int(number), "checksum"):
                self._spawn(self._do(number, self._replica.checksum()))
            case (int(number), "list-trail"):
                self._spawn(self._do(number, self._replica.list_trail()))
            case (int(number), "read-trail", tuple(keys)):
                wanted = msgspec.convert(keys, list[Key])
                self._spawn(self._do(number, self._replica.read_trail(wanted)))
            case (int(number), "status"):
                self._spawn(self._do(number, self._replica.status()))
            case (int(number), "transfer", str(to)):
                self._administer(number, self._admin.transfer(to))
            case (int(number), "add", str(node_id), str(address), bool(voter), str(old)):
                self._administer(number, self._admin.add(node_id, address, voter, old))
            case (int(number), "backup", bool(is_stale), tuple(records)):
                self._spawn(self._backup(number, is_stale, [*map(codec.record_from_wire, records)]))
            case (int(number), "promote", str(node_id)):
                self._administer(number, self._admin.promote(node_id))
            case (int(number), "remove", str(node_id)):
                self._administer(number, self._admin.remove(node_id))
            case (int(number), "snapshot"):
                self._administer(number, self._admin.snapshot())
            case _:
                self._query_request(value)

    def _query_request(self, value: Value) -> None:
        """Handle a request that belongs to the queries between workers. Raise FrameError for any other request."""
        match value:
            case (int(number), "query", bytes(query)):
                self._spawn(self._do(number, self._query(query)))
            case (int(), "queries"):
                self._replica.queries.workers.add(self._pass_query)
            case (int(number), "answer", int(asked), bytes(answer)):
                self._replica.queries.answered(asked, answer)
                self._answer(number, None)
            case _:
                raise FrameError("unknown request")

    async def _query(self, query: bytes) -> object:
        members = (await self._replica.status()).members
        return await self._replica.queries.ask((member.id for member in members), query)

    def _pass_query(self, number: int, query: bytes) -> None:
        """Forward a query to this connection's worker, or drop it if the worker is not keeping up with its socket."""
        if self._writable.is_set():
            self._send((number, "query", query))

    def _submit(self, number: int, timeout_s: float, txn: bytes) -> None:
        try:
            self._replica.core.requests.submit(txn, timeout_s, lambda result: self._answer(number, result))
        except StoreError as error:
            self._answer(number, error)

    def _administer(self, number: int, steps: Steps[object]) -> None:
        self._spawn(self._do(number, self._replica.run(steps)))

    async def _do(self, number: int, work: Awaitable[object]) -> None:
        """Await an operation, and send its result or its StoreError as the response to a request."""
        try:
            self._answer(number, await work)
        except StoreError as error:
            self._answer(number, error)

    async def _feed(self, number: int, after: int | None) -> None:
        try:
            async for item in self._replica.feed(after):
                await self._writable.wait()
                if self._wire is None:
                    return
                self._send_frame(self._service.item_frame(number, item))
            self.close()  # The store is shutting down. The client reconnects once it has restarted.
        except StoreError as error:
            self._answer(number, error)

    async def _backup(self, number: int, is_stale: bool, additions: list[Record]) -> None:
        try:
            async for chunk in stream(self._replica, is_stale=is_stale, additions=additions):
                await self._writable.wait()
                if self._wire is None:
                    return
                self._send((number, "chunk", chunk))
            self._answer(number, "end")
        except StoreError as error:
            self._answer(number, error)

    # --- answers ------------------------------------------------------------------------------------

    def _answer(self, number: int, result: object) -> None:
        if isinstance(result, StoreError):
            self._send((number, "error", *error_to_wire(result)))
        elif isinstance(result, Outcome):
            self._send((number, "ok", codec.outcome_to_wire(result)))
        elif isinstance(result, Checksum):
            self._send((number, "ok", (result.index, result.sum.to_bytes(DIGEST_BYTES))))
        elif isinstance(result, Status):
            self._send((number, "ok", status_to_wire(result)))
        else:
            self._send((number, "ok", result))

    def _send(self, value: object) -> None:
        if self._wire is not None:
            self._send_frame(encode(value, limits.SOCKET_FRAME_BYTES_MAX))

    def _send_frame(self, frame: bytes) -> None:
        """Queue a frame; all frames of one event-loop iteration are sent in one write."""
        if self._wire is None:
            return
        if not self._out:
            self._loop.call_soon(self._flush)
        self._out.append(frame)

    def _flush(self) -> None:
        if self._out and self._wire is not None:
            self._wire.write(b"".join(self._out))
        self._out.clear()

    def _spawn(self, work: Any) -> None:
        """Handle a request in a task that ends with the connection. Raise FrameError if too many are running."""
        if len(self._tasks) >= limits.REQUESTS_WAITING_MAX:
            raise FrameError("too many unanswered requests")
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Future[Any]) -> None:
        """Close the connection after an unexpected error, so that the client does not wait for a response."""
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            log.error("closing the connection of a worker: %r", error, exc_info=error)
            self.close()


def _bind(path: Path) -> socket.socket:
    """Return a non-blocking Unix socket that listens at `path`, which only the process's user can open (mode 0600)."""
    listening = socket.socket(socket.AF_UNIX)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.is_socket():
            _unlink_if_dead(path)
        before = os.umask(0o177)
        try:
            listening.bind(str(path))
        finally:
            os.umask(before)
        listening.listen(128)
        listening.setblocking(False)
    except OSError:
        listening.close()
        raise
    return listening


def _unlink_if_dead(path: Path) -> None:
    """Delete a socket file if no process listens on it, as after a process was killed."""
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            path.unlink()
