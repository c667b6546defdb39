"""The order in which waiting connections get their TLS handshake."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Collection, Sequence

import pytest

from cp.net.tls import handshake_queue
from cp.net.tls.handshake_queue import FREQUENT, HandshakeQueue
from xds.server.idle import IdleQueue


async def begun(networks: Sequence[str], hung_up: Collection[str] = (), timeout_s: float = 60) -> list[str]:
    """Let a client of each network connect at once, and return the networks in the order of their handshakes."""
    queue = HandshakeQueue(IdleQueue(cpu_clock=float), timeout_s)
    order = []

    async def connect(network: str) -> None:
        server, client = socket.socketpair()
        with server, client:
            client.send(b"hello")
            if network in hung_up:
                client.close()
            may_begin = asyncio.get_running_loop().create_future()
            queue.add(server, network, may_begin.set_result)
            if await may_begin:
                order.append(network)

    await asyncio.gather(*map(connect, networks))
    return order


async def test_the_newest_goes_first_and_those_that_gave_up_cost_no_handshake() -> None:
    assert await begun(["a", "b", "c", "d"], hung_up=["c"]) == ["d", "b", "a"]


async def test_a_network_with_many_connections_waits_behind_the_others() -> None:
    order = await begun(["proxy", *["busy"] * 50])
    assert order.index("proxy") == FREQUENT
    assert order.count("busy") == 50


async def test_the_oldest_is_refused_when_too_many_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshake_queue, "WAITING_MAX", 2)
    assert await begun(["a", "b", "c"]) == ["c", "b"]


async def test_a_connection_that_has_waited_too_long_is_refused() -> None:
    assert await begun(["a"], timeout_s=0) == []
