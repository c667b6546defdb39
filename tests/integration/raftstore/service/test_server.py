"""The socket between a store and its workers: service.py and client.py, over a real replica."""

import asyncio
import os
import socket
import stat
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from chaos.waiting import eventually
from raftstore.errors import Compacted, Overloaded, TooLarge, Unavailable, UnknownOutcome
from raftstore.limits import VALUE_BYTES_MAX
from raftstore.net.frames import encode
from raftstore.net.sockets import AddressInUse
from raftstore.service.client import RECONNECT_S, SocketStore
from raftstore.service.embedded import EmbeddedStore
from raftstore.service.server import Service
from raftstore.settings import StoreConfig
from raftstore.state.checksum import sum_of
from raftstore.state.membership_record import Refused
from raftstore.types import (
    Bookmark,
    Commit,
    FeedItem,
    Outcome,
    Record,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotStart,
)
from tests.support.raftstore.replicas import DEADLINE_S, put, read


class Served:
    """A cluster of one behind a socket, which can be taken down and up again."""

    def __init__(self, root: Path) -> None:
        self.path = str(root / "store.sock")
        self.config = StoreConfig(node_id="n1", data_dir=str(root / "data"), snapshot_entries=100_000)
        self.client = SocketStore(self.path)

    async def up(self) -> None:
        self.embedded = await EmbeddedStore.open(self.config)
        self.service = Service(self.embedded, self.path)
        await self.service.start()

    async def down(self) -> None:
        await self.service.close()
        await self.embedded.close()


@pytest.fixture
async def served(tmp_path: Path) -> AsyncIterator[Served]:
    made = Served(tmp_path)
    await made.up()
    yield made
    await made.client.close()
    await made.down()


async def test_socket_client_supports_writes_reads_and_status(served: Served) -> None:
    outcomes = await asyncio.gather(*(served.client.submit(put(f"w{n}")) for n in range(200)))
    index = max(outcome.index for outcome in outcomes)
    assert await served.client.read_index() >= index
    records, events = await read(served.client, index, after=0)
    assert len(records) == 200
    assert [event.key.name for event in events] == [f"w{n}" for n in range(200)], "in the order of submitting"
    assert {event.via for event in events} == {"n1"}
    assert await served.client.status() == await served.embedded.status()


async def test_checksum_matches_the_records_of_the_feed_snapshot(served: Served) -> None:
    await asyncio.gather(*(served.client.submit(put(f"w{n}")) for n in range(300)))
    found = await served.client.checksum()
    assert found == await served.embedded.checksum()
    records: list[Record] = []
    async for item in served.client.feed():
        if isinstance(item, SnapshotChunk):
            records += item.records
        elif isinstance(item, SnapshotEnd):
            break
    assert (len(records), item) == (300, SnapshotEnd(found.index))
    assert found.sum == await sum_of(records)
    await served.client.submit(put("w0", b"changed"))
    assert (await served.client.checksum()).sum != found.sum


async def test_socket_has_mode_0600(served: Served) -> None:
    assert stat.S_IMODE(os.stat(served.path).st_mode) == 0o600


async def test_errors_keep_their_type_across_the_socket(served: Served) -> None:
    with pytest.raises(TooLarge):
        await served.client.submit(put("big", b"x" * (VALUE_BYTES_MAX + 1)))
    with pytest.raises(Refused, match="not another voter"):
        await served.client.transfer("n9")
    with pytest.raises(Refused, match="node id 'a b'"):
        await served.client.add("a b", "h:1")
    outcome = await served.client.submit(put("a"))
    served.embedded.core.feed.compact(outcome.index)
    with pytest.raises(Compacted):
        await anext(served.client.feed(0))


async def test_requests_wait_for_a_store_that_is_being_restarted(served: Served) -> None:
    await served.client.submit(put("before"))
    await served.down()
    writing = asyncio.create_task(served.client.submit(put("during"), timeout_s=15.0))
    await asyncio.sleep(0)
    await served.up()
    assert (await writing).applied


async def test_requests_to_an_unreachable_store_raise_unavailable_at_their_deadline(tmp_path: Path) -> None:
    client = SocketStore(str(tmp_path / "nobody.sock"))
    with pytest.raises(Unavailable, match="cannot be reached"):
        await client.submit(put("a"), timeout_s=0.2)
    with pytest.raises(Unavailable, match="cannot be reached"):
        await client.read_index(timeout_s=0.2)
    await client.close()
    with pytest.raises(Unavailable, match="closed"):
        await client.status()


async def test_an_unresponsive_store_is_distinguished_from_an_unreachable_one(tmp_path: Path) -> None:
    async def greet_and_wait(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(encode(("hello", 1, "n1", "c"), 1_000))
        await reader.read()
        writer.close()

    path = str(tmp_path / "mute.sock")
    server = await asyncio.start_unix_server(greet_and_wait, path)
    client = SocketStore(path)
    reading, writing = asyncio.create_task(client.read_index()), asyncio.create_task(client.submit(put("a")))
    changes = (
        client.add("b", "b:1"),
        client.promote("b"),
        client.remove("b"),
        client.transfer("b"),
        client.snapshot(),
    )
    changing = [writing, *map(asyncio.create_task, changes)]
    await eventually(lambda: len(client._requests) == len(changing) + 1, "all ask")
    await eventually(lambda: all(request.sent for request in client._requests.values()), "they have left")
    for request in client._requests.values():
        client._timed_out(request)
    with pytest.raises(Unavailable, match="did not respond in time"):
        await reading
    for change in changing:
        with pytest.raises(UnknownOutcome, match="did not respond in time"):
            await change
    waiting = asyncio.create_task(client.submit(put("b")))
    await asyncio.sleep(0)  # it waits for its turn to be sent
    client._timed_out(next(iter(client._requests.values())))
    with pytest.raises(Overloaded, match="1 requests are waiting"):
        await waiting
    server.close()
    await client.close()


async def test_change_feed_resumes_without_gaps_after_a_server_restart(served: Served) -> None:
    items: list[FeedItem] = []

    async def follow() -> None:
        async for item in served.client.feed(0):
            items.append(item)

    following = asyncio.create_task(follow())
    for number in range(5):
        await served.client.submit(put(f"a{number}"))
    await eventually(lambda: sum(isinstance(item, Commit) for item in items) == 5, "five commits")
    await served.down()
    await served.up()
    for number in range(5):
        await served.client.submit(put(f"b{number}"))
    await eventually(lambda: sum(isinstance(item, Commit) for item in items) >= 10, "ten commits")
    names = [event.key.name for item in items if isinstance(item, Commit) for event in item.events]
    assert names == [f"a{n}" for n in range(5)] + [f"b{n}" for n in range(5)]
    following.cancel()


async def test_change_feed_sends_a_new_snapshot_if_its_resume_index_was_compacted(served: Served) -> None:
    items: list[FeedItem] = []

    async def follow() -> None:
        async for item in served.client.feed(None):
            items.append(item)

    following = asyncio.create_task(follow())
    await served.client.submit(put("seen"))
    await eventually(lambda: any(isinstance(item, Commit) for item in items), "the first commit")
    await served.service.close()  # the worker's view of the store is cut off
    for number in range(30):
        await served.embedded.submit(put(f"unseen{number}"))
    served.embedded.core.feed.compact(served.embedded.core.feed.head)
    served.service = Service(served.embedded, served.path)
    await served.service.start()
    await eventually(lambda: sum(isinstance(item, SnapshotEnd) for item in items) == 2, "a second snapshot")
    start = [item for item in items if isinstance(item, SnapshotStart)][-1]
    assert start.records == 31
    following.cancel()


async def test_a_stalled_feed_reader_does_not_block_writes(served: Served) -> None:
    lazy = served.client.feed(0)
    outcomes = await asyncio.gather(*(served.client.submit(put(f"w{n}", b"x" * 20_000)) for n in range(500)))
    assert isinstance(await anext(lazy), Commit | Bookmark)
    assert (await served.client.submit(put("after"))).applied
    count = 1
    async for item in lazy:
        count += 1
        if item.index > max(outcome.index for outcome in outcomes):  # type: ignore[union-attr]
            break
    await lazy.aclose()  # type: ignore[attr-defined]


async def test_a_malformed_request_closes_only_its_connection(served: Served) -> None:
    for bad in (b"\xff\xff\xff\xff", encode(("x",), 100), encode((1, "drop everything"), 100)):
        reader, writer = await asyncio.open_unix_connection(served.path)
        writer.write(bad)
        async with asyncio.timeout(30):
            await reader.read()
        writer.close()
    assert (await served.client.submit(put("a"))).applied


async def test_a_dead_socket_is_replaced_and_a_live_one_is_not(served: Served, tmp_path: Path) -> None:
    second = Service(served.embedded, served.path)
    with pytest.raises(AddressInUse, match=r"store\.sock"):
        await second.start()
    await second.close()
    assert Path(served.path).exists()
    dead = tmp_path / "dead.sock"
    with socket.socket(socket.AF_UNIX) as leftover:
        leftover.bind(str(dead))
    service = Service(served.embedded, str(dead))
    await service.start()
    await service.close()
    assert not dead.exists()


async def test_a_commit_is_encoded_once_for_all_who_read_it(served: Served) -> None:
    first, other = Commit(7, ()), Commit(8, ())
    frame = served.service.item_frame(0, first)
    assert served.service.item_frame(0, first) is frame
    for asked in ((1, first), (0, other), (0, first)):
        again = served.service.item_frame(*asked)
        assert again is not frame and (again == frame) == (asked == (0, first))


async def test_a_request_that_fails_unexpectedly_ends_its_connection(served: Served) -> None:
    """Else whoever asked would wait for ever."""
    await served.client.submit(put("a"))
    replica = served.embedded
    machine, replica.core.machine = replica.core.machine, None  # type: ignore[assignment]
    try:
        async with asyncio.timeout(DEADLINE_S):
            with pytest.raises(Unavailable):
                [_ async for _ in served.client.backup()]
    finally:
        replica.core.machine = machine
    assert (await served.client.status()).leader == "n1"


async def test_change_feed_reconnects_if_its_connection_closes_during_the_handshake(served: Served) -> None:
    """The end may come in the very event-loop iteration in which the greeting does."""
    connect, broken = served.client._connect, []

    async def connect_late(on_value: Any) -> Any:
        connection = await connect(on_value)
        if not broken:
            broken.append(connection)
            connection.abort()
            await connection.closed.wait()
        return connection

    served.client._connect = connect_late  # type: ignore[method-assign]
    outcome = await served.embedded.submit(put("a"))
    async with asyncio.timeout(DEADLINE_S):
        records, _ = await read(served.client, outcome.index)
    assert broken and set(records) == {"a"}


async def test_an_unserializable_request_is_rejected_without_failing_concurrent_requests(
    served: Served,
) -> None:
    await served.client.submit(put("before"))
    asked = [served.client.transfer("\ud800"), served.client.submit(put("after"))]
    refused, outcome = await asyncio.gather(*asked, return_exceptions=True)
    assert isinstance(refused, Refused) and "transfer: the request cannot be sent" in str(refused)
    assert isinstance(outcome, Outcome) and outcome.applied


async def test_reconnects_to_a_store_that_keeps_closing_are_rate_limited(tmp_path: Path) -> None:
    greeted = 0

    async def greet_and_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal greeted
        greeted += 1
        writer.write(encode(("hello", 1, "n1", "c"), 1_000))
        writer.close()

    server = await asyncio.start_unix_server(greet_and_close, path := str(tmp_path / "closing.sock"))
    client = SocketStore(path)
    following = asyncio.create_task(anext(client.feed(0)))
    with pytest.raises(Unavailable):
        await client.read_index(timeout_s=0.0)  # half a second in all
    following.cancel()
    server.close()
    await client.close()
    assert greeted <= 2 * 0.5 / RECONNECT_S + 2
