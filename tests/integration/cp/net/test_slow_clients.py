"""Clients that hold a connection without getting anywhere are let go, and nobody else is."""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from chaos.waiting import REACTION_S, eventually
from cp.api.app import create_app
from cp.auth.token_claims import user_claims
from cp.auth.tokens import USER, issue
from cp.net.slow_clients import ClientTimeouts, Deadlines, Site
from tests.support.cp.api.resources.crud import T1, TIMEOUT
from tests.support.cp.worker import Api, ApiFactory
from xds.limits import CALL_CPU_S
from xds.server.budgets import CpuBudget, MemoryBudget

SOON_S = 60.0  # a deadline of the test, far beyond what it takes
GET = b"GET /meshes HTTP/1.1\r\nHost: localhost\r\n\r\n"


@given(st.lists(st.tuples(st.sampled_from("abc"), st.booleans(), st.floats(0, 9))))
def test_deadlines_expire_exactly_at_their_timeout(
    steps: list[tuple[str, bool, float]],
) -> None:
    deadlines: Deadlines[str] = Deadlines(10.0)
    since: dict[str, float] = {}
    now = 0.0
    for who, begins, later in steps:
        now += later
        over = [each for each in since if now - since[each] >= 10.0]
        assert deadlines.take_overdue(now) == over
        for each in over:
            del since[each]
        if begins:
            deadlines.begin(who, now)
            since.setdefault(who, now)
        else:
            deadlines.end(who)
            since.pop(who, None)


@asynccontextmanager
async def served(
    api: Api, head_s: float = SOON_S, write_s: float = SOON_S
) -> AsyncIterator[tuple[int, ClientTimeouts]]:
    """The API on a port of its own, and who is waited for there."""
    runner = web.AppRunner(create_app(api.worker.context), access_log=None, shutdown_timeout=0.1)
    await runner.setup()
    opened = socket.create_server(("127.0.0.1", 0))
    opened.setblocking(False)
    site = Site(runner, opened, None, ClientTimeouts(head_s, write_s))
    await site.start()
    try:
        yield opened.getsockname()[1], site.timeouts
    finally:
        await runner.cleanup()


async def answer_of(reader: asyncio.StreamReader) -> bytes:
    """The next answer with its body, which has to have a length."""
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), SOON_S)
    [length] = [line for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:")]
    return head + await asyncio.wait_for(reader.readexactly(int(length.split(b":")[1])), SOON_S)


@pytest.mark.parametrize("sent", [b"", b"GET /meshes HTTP/1.1\r\nHost: local"])
async def test_incomplete_request_headers_time_out(api: Api, sent: bytes) -> None:
    async with served(api, head_s=0.3) as (port, _):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(sent)
        assert await asyncio.wait_for(reader.read(), SOON_S) == b""
        writer.close()


async def test_header_timeout_does_not_run_between_requests(api: Api) -> None:
    """Not the pause between two requests: that is the idle timeout's matter."""
    async with served(api) as (port, timeouts):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        await eventually(lambda: bool(timeouts.heads), within_s=REACTION_S)
        for _ in range(2):
            writer.write(GET[:9])
            await eventually(lambda: bool(timeouts.heads), within_s=REACTION_S)
            writer.write(GET[9:])
            assert (await answer_of(reader)).startswith(b"HTTP/1.1 200")
            assert not timeouts.heads and not timeouts.writes
        writer.write(GET[:9])
        await eventually(lambda: bool(timeouts.heads), within_s=REACTION_S)
        writer.close()
        await eventually(lambda: not timeouts.heads, within_s=REACTION_S)


async def test_a_watch_is_exempt_from_timeouts(api: Api) -> None:
    await api.mesh()
    async with served(api) as (port, timeouts):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(GET.replace(b"/meshes", b"/meshtimeouts?watch=true"))
        await asyncio.wait_for(reader.readuntil(b"snapshot"), SOON_S)
        assert not timeouts.heads and not timeouts.writes
        await api.put(T1, TIMEOUT)
        await asyncio.wait_for(reader.readuntil(b"event: commit"), SOON_S)
        writer.close()


async def test_a_client_that_does_not_read_its_response_is_disconnected(api: Api) -> None:
    await api.mesh()
    policies = "/meshes/default/meshtimeouts"
    for n in range(50):  # an answer of half a megabyte: more than the buffers between the two hold together
        labels = {f"l{k}": "x" * 60 for k in range(100)}
        body = TIMEOUT | {"name": f"t{n}", "labels": labels}
        assert (await api.put(f"{policies}/t{n}", body)).status == 201
    async with served(api, write_s=0.3) as (port, timeouts):
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.setblocking(False)
        loop = asyncio.get_running_loop()
        await loop.sock_connect(client, ("127.0.0.1", port))
        request = GET.replace(b"/meshes", policies.encode())
        await loop.sock_sendall(client, request * 100)
        await eventually(lambda: bool(timeouts.writes), within_s=REACTION_S)
        async with asyncio.timeout(SOON_S):
            with pytest.raises(ConnectionError):
                while True:  # what is sent after the connection was cut is answered by a reset
                    await loop.sock_sendall(client, b"\r\n")
                    await asyncio.sleep(0.05)
        assert not timeouts.writes
        client.close()


async def test_incomplete_headers_over_the_per_address_memory_budget_close_the_oldest_connection(
    api: Api,
) -> None:
    async with served(api) as (port, timeouts):
        timeouts.memory = MemoryBudget(25_000, 100_000)
        connections = [await asyncio.open_connection("127.0.0.1", port) for _ in range(4)]
        for number, (_, writer) in enumerate(connections):
            writer.write(GET[:-2] + b"X-Filler: " + b"x" * 8000 + b"\r\n")
            await eventually(
                lambda n=number: timeouts.memory.total_bytes > min(n + 1, 3) * 8000, within_s=REACTION_S
            )  # type: ignore[misc]
        with contextlib.suppress(ConnectionError):
            assert await asyncio.wait_for(connections[0][0].read(), SOON_S) == b""
        for reader, writer in connections[1:]:
            writer.write(b"\r\n")
            assert (await answer_of(reader)).startswith(b"HTTP/1.1 ")
        assert timeouts.memory.total_bytes == 0
        for _, writer in connections:
            writer.close()


async def test_forged_tokens_throttle_their_source_address_without_affecting_valid_users(
    make_api: ApiFactory,
) -> None:
    """The budget pays for a few, and is not refilled during the test."""
    api = await make_api(RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER="true")
    await eventually(lambda: USER.exist(api.worker.live.view), within_s=REACTION_S)
    valid = issue(api.worker.live.view, USER, user_claims("a", ["mesh-system:admin"]), int(time.time()), 3600)
    async with served(api) as (port, timeouts):
        timeouts.cpu = CpuBudget(share=1e-9, burst_s=5 * CALL_CPU_S)
        user, stranger = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]

        async def ask(client: tuple[asyncio.StreamReader, asyncio.StreamWriter], token: str) -> bytes:
            client[1].write(GET[:-2] + f"Authorization: Bearer {token}\r\n\r\n".encode())
            return (await answer_of(client[0])).split()[1]

        assert {await ask(user, valid) for _ in range(10)} == {b"200"}
        refused = 0
        while not timeouts.cpu.is_overdrawn("127.0.0.1"):
            assert await ask(stranger, valid[:-8] + "A" * 8) == b"401" and refused < 5
            refused += 1
        waiting = asyncio.create_task(ask(stranger, "forged"))
        assert {await ask(user, valid) for _ in range(10)} == {b"200"}
        assert not waiting.done()
        waiting.cancel()
        for _, writer in (user, stranger):
            writer.close()
