"""Whether Envoy is answered by a control plane or from the cache, and when; in virtual time."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from chaos.virtual_time import run
from dp.cache.relay import Relay
from dp.cache.store import Cache
from dp.rpc import RpcError
from tests.support.dp.cache.messages import Response, accept, request, response
from xds.types import CLUSTER

NEVER_S = 1e6
RECONNECT_S = 0.125


class Peer:
    """Says one thing after a delay, and then nothing. got: (time, message)."""

    def __init__(self, says: bytes | RpcError, delay_s: float, got: list[tuple[float, bytes]]) -> None:
        self._says, self._delay_s, self._got = says, delay_s, got

    async def recv_message(self) -> bytes:
        await asyncio.sleep(self._delay_s)
        self._delay_s = NEVER_S
        if isinstance(self._says, RpcError):
            raise self._says
        return self._says

    async def send_message(self, message: bytes) -> None:
        self._got.append((asyncio.get_running_loop().time(), message))


def received(
    says: bytes | RpcError, delay_s: float, *, needs: int = 1, cached: bool = True
) -> list[tuple[float, str]]:
    """When Envoy gets which version, in its first minute. needs: so many responses until it is initialized."""
    got: list[tuple[float, bytes]] = []

    @contextlib.asynccontextmanager
    async def connect(method: str) -> AsyncIterator[Peer]:
        yield Peer(says, delay_s, [])

    async def is_initialized() -> bool:
        return len(got) >= needs

    async def envoy() -> None:
        cache = Cache(Path("unused"), b"", "")
        if cached:
            accept(cache, CLUSTER, a="cached")
        relay = Relay(cache, connect, is_initialized)
        while True:
            with pytest.raises(RpcError):
                await relay.configuration(Peer(request(CLUSTER), 0, got))
            await asyncio.sleep(RECONNECT_S)

    with pytest.raises(TimeoutError):
        run(asyncio.wait_for(envoy(), 60))
    return [(round(at), Response.FromString(each).resources[0].version) for at, each in got]


NEW = response(CLUSTER, a="new")


@pytest.mark.slow
def test_a_new_envoy_gets_cached_config_if_the_control_plane_is_down_or_silent_for_three_seconds() -> None:
    assert received(NEW, 2.9) == [(3, "new")]
    assert received(NEW, NEVER_S) == [(3, "cached")]
    assert received(RpcError("UNAVAILABLE", ""), 0) == [(0, "cached")]


def test_a_slow_control_plane_eventually_replaces_the_cached_configuration() -> None:
    assert received(NEW, 10) == [(3, "cached"), (13, "new")]
    assert received(NEW, 10, needs=2) == [(3, "cached"), (43, "new")]
    assert received(NEW, 10, cached=False) == [(10, "new")]


@pytest.mark.slow
def test_the_cache_is_not_served_if_the_control_plane_rejects_the_token() -> None:
    assert received(RpcError("UNAUTHENTICATED", "revoked"), 0) == []


@pytest.mark.slow
def test_an_already_configured_envoy_is_not_sent_cached_config_during_an_outage() -> None:
    assert received(RpcError("UNAVAILABLE", ""), 0, needs=0) == []
