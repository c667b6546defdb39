"""A long-lived TCP connection to the echo port of tests/support/kubernetes/server.py."""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator

from chaos.harness.namespaces import entered
from chaos.waiting import eventually

PING = b"ping\n"
RESPONSE_S = 10.0
PAUSE_S = 0.2
FIRST_ECHO_S = 180


@contextlib.asynccontextmanager
async def _connected(network: str, address: tuple[str, int]) -> AsyncIterator[socket.socket]:
    with entered(network):
        connection = socket.socket()
    with connection:
        connection.setblocking(False)
        async with asyncio.timeout(RESPONSE_S):
            await asyncio.get_running_loop().sock_connect(connection, address)
        yield connection


async def _ping(connection: socket.socket) -> bytes:
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(connection, PING)
    async with asyncio.timeout(RESPONSE_S):
        return await loop.sock_recv(connection, 99)


async def _keep_pinging(network: str, address: tuple[str, int], failures: list[str]) -> None:
    while True:
        try:
            async with _connected(network, address) as connection:
                while (line := await _ping(connection)) == PING:
                    await asyncio.sleep(PAUSE_S)
            if line != b"reconnect\n":
                raise ConnectionError("closed")
        except OSError as error:
            failures.append(f"{time.strftime('%T')} TCP to {address} {error!r}")
            await asyncio.sleep(PAUSE_S)


@contextlib.asynccontextmanager
async def open_connection(network: str, address: tuple[str, int]) -> AsyncIterator[None]:
    """Exchange lines on one connection during the block. Only a server that stops may ask for a new one.

    Args:
        network: The file of the client's network namespace.
    """

    async def is_echoed() -> bool:
        with contextlib.suppress(OSError):
            async with _connected(network, address) as connection:
                return await _ping(connection) == PING
        return False

    await eventually(is_echoed, f"{address} echoes a line", FIRST_ECHO_S, poll_s=PAUSE_S)
    failures: list[str] = []
    async with asyncio.TaskGroup() as group:
        pinging = group.create_task(_keep_pinging(network, address, failures))
        yield
        pinging.cancel()
    assert not failures, "\n".join(failures[:20])
