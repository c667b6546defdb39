"""What a client gets, and costs, that reaches the port for zones but is not the zone that it names."""

import asyncio
import contextlib
from typing import Any

import grpc.aio
import pytest

from chaos.waiting import REACTION_S, eventually
from cp.net import listener, unauthenticated
from cp.zones import claims, global_side
from cp.zones.connection import EVENTS, STREAM_FIELDS
from kds.events.renewal import RENEW
from kds.kuma import messages
from kds.kuma.zone.client import CallEnded
from tests.support.cp.worker import Api, ApiFactory
from tests.support.cp.zones.kuma_client import Zone, allow, connected

METHODS = (messages.HEALTH_CHECK, RENEW, *STREAM_FIELDS)
EAST = (("client-id", "east"),)


@pytest.fixture
async def api(make_api: ApiFactory) -> Api:
    api = await make_api(RAFTMESH_MODE="global", RAFTMESH_MULTIZONE_GLOBAL_KDS_MAX_MSG_SIZE="65536")
    await api.mesh()
    return api


def port(api: Api) -> int:
    return api.worker.ports["multizone.global.kds.grpcPort"]


def channel_to(api: Api) -> grpc.aio.Channel:
    return grpc.aio.insecure_channel(f"127.0.0.1:{port(api)}", [("grpc.use_local_subchannel_pool", 1)])


async def status_of(channel: grpc.aio.Channel, method: str, message: bytes = b"", *metadata: Any) -> str:
    """The status of a call with one message, which gets no response."""
    start: Any = channel.unary_stream(method, None, None)
    call = start(message, metadata=(*EAST, *metadata), compression=grpc.Compression.Gzip, timeout=15)
    with pytest.raises(grpc.aio.AioRpcError) as ended:
        await call.read()
    return str(ended.value.code().name)


async def test_no_message_is_decompressed_before_admission(api: Api) -> None:
    """Decompressed, this message exceeds gRPC's own limit, so the status tells whether that has happened."""
    async with channel_to(api) as channel:
        for method in METHODS:
            assert await status_of(channel, method, bytes(1 << 20)) == "UNAUTHENTICATED", method


async def test_a_connection_is_closed_after_repeated_unauthenticated_calls(api: Api) -> None:
    async with channel_to(api) as channel:
        for _ in range(unauthenticated.REFUSED_CALLS_MAX):
            assert await status_of(channel, messages.HEALTH_CHECK) == "UNAUTHENTICATED"
        assert await status_of(channel, messages.HEALTH_CHECK) == "UNAVAILABLE"


async def test_idle_unauthenticated_connections_are_evicted_and_block_no_zone(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unauthenticated, "CONNECTIONS_PER_ADDRESS_MAX", 2)
    await allow(api, "east")

    async def stranger() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", port(api))
        writer.write(listener.PREFACE)
        await reader.read(1)
        return reader, writer

    idle = [await stranger() for _ in range(2)]
    async with connected(zone := Zone(api, "east")) as connection:
        await eventually(lambda: zone.live.view.get("Mesh", "", "default"), within_s=REACTION_S)
        idle += [await stranger() for _ in range(3)]
        for reader, _ in idle[:-2]:
            with contextlib.suppress(ConnectionResetError):
                await asyncio.wait_for(reader.read(), 10)
        assert not connection.done()
    for _, writer in idle:
        writer.close()


def test_relay_limits_the_bytes_forwarded_before_a_zone_is_authenticated() -> None:
    class Wire(asyncio.Transport):
        written, is_paused = b"", False

        def write(self, data: Any) -> None:
            self.written += data

        def pause_reading(self) -> None:
            self.is_paused = True

        def resume_reading(self) -> None:
            self.is_paused = False

        def is_closing(self) -> bool:
            return False

    client, server, half = Wire(), Wire(), listener._Half(lambda: None, allowance=4)
    half.connection_made(client)
    half.data_received(b"ab")
    half.join(server)
    half.data_received(b"cdef")
    assert (server.written, client.is_paused) == (b"abcd", True)
    half.lift_limit()
    assert (server.written, client.is_paused) == (b"abcdef", False)


async def test_a_zone_without_a_token_is_admitted_only_from_its_networks(api: Api) -> None:
    await allow(api, "east", **{"from": ["10.1.0.0/24", "127.0.0.2"]})
    async with channel_to(api) as channel:
        for method in METHODS:
            assert (
                await status_of(channel, method, b"", ("x-forwarded-for", "10.1.0.7")) == "PERMISSION_DENIED"
            )


async def test_a_second_connection_neither_displaces_a_zone_nor_acts_as_it(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    await allow(api, "east")
    async with connected(zone := Zone(api, "east")) as connection:
        await eventually(lambda: zone.live.view.get("Mesh", "", "default"), within_s=REACTION_S)
        # Only now, or a slow start would end the first connection.
        monkeypatch.setattr(claims, "HELD_S_MAX", 0.3)
        with pytest.raises(CallEnded, match="belongs to another"):
            await asyncio.wait_for(Zone(api, "east").run(), 15)  # with the same instance id
        # Only now, or a zone that is slow to open its next call would be refused for another reason.
        monkeypatch.setattr(global_side, "ALONE_S", 0.1)
        guessed = (("cluster-id", "zone-cp-1"), ("cluster-key", "zone-cp-1"))
        async with channel_to(api) as channel:
            assert await status_of(channel, EVENTS, b"", *guessed) == "ALREADY_EXISTS"
            for method in (messages.ZONE_TO_GLOBAL, messages.STATS):
                assert await status_of(channel, method, b"", *guessed) == "PERMISSION_DENIED"
        assert not connection.done()


async def test_a_new_stream_with_the_same_cluster_key_immediately_replaces_the_old_zone_stream(
    api: Api,
) -> None:
    await allow(api, "east")
    metadata = (*EAST, ("cluster-key", "a secret of the zone"))
    async with channel_to(api) as first, channel_to(api) as second:
        old: Any = first.stream_stream(EVENTS, None, None)(metadata=metadata)
        assert await old.read()
        new: Any = second.stream_stream(EVENTS, None, None)(metadata=metadata, timeout=15)
        assert await new.read()
        assert (await old.code()).name in ("CANCELLED", "UNAVAILABLE")
