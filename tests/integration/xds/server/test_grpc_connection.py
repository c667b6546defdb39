"""The limits of a connection, with a client of h2 under virtual time. Real gRPC clients: test_ads_server.py."""

import asyncio
import gc
import logging
import weakref

import pytest
from h2 import events
from h2.errors import ErrorCodes
from h2.settings import SettingCodes

from tests.support.xds.frames import grpc_message
from tests.support.xds.server.grpc_connection import HEADERS, Client, virtual
from xds import limits
from xds.server.grpc_connection import GrpcConnection


@virtual
async def test_a_client_stays_as_long_as_it_answers_pings() -> None:
    client = Client()
    for _ in range(1000):
        await asyncio.sleep(1)
        client.flush()
    assert not client.closed
    async with asyncio.timeout(limits.KEEPALIVE_INTERVAL_S + limits.KEEPALIVE_TIMEOUT_S + 1):
        assert await client.call.read() is None
    assert client.closed


@virtual
async def test_connections_that_fell_silent_at_nearly_the_same_time_are_pinged_together() -> None:
    loop, clients, pinged_at = asyncio.get_running_loop(), [], {}
    for _ in range(100):
        clients.append(Client())
        await asyncio.sleep(0.01)
    await asyncio.sleep(limits.KEEPALIVE_INTERVAL_S - 2)
    for _ in range(600):
        await asyncio.sleep(0.005)
        for client in clients:
            if client.got(events.PingReceived):
                pinged_at.setdefault(client, loop.time())
    assert len(pinged_at) == len(clients)
    assert 4 <= len(set(pinged_at.values())) <= 5


@virtual
async def test_a_connection_without_a_grpc_call_is_closed_with_goaway() -> None:
    client = Client()
    client.call.end("OK", "")
    for _ in range(int(limits.CONNECTION_IDLE_MAX_S + limits.KEEPALIVE_INTERVAL_S) + 5):
        await asyncio.sleep(1)
        client.flush()
    assert client.got(events.ConnectionTerminated) and client.closed


@pytest.mark.parametrize("what", ["pings", "resets", "unread"])
@virtual
async def test_control_frame_floods_close_the_connection_with_enhance_your_calm(
    what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CONTROL_FRAMES_MAX", 100 if what == "unread" else 7)
    client = Client()
    if what == "unread":
        client.unread = limits.CONNECTION_BUFFER_BYTES_MAX + 1
        client.server.pause_writing()
    for number in range(3, 15, 2):
        if what == "resets":
            client.h2.send_headers(number, HEADERS)
            client.h2.reset_stream(number)
        else:
            client.h2.ping(bytes(8))
    client.flush()
    assert client.got(events.ConnectionTerminated)[0].error_code == ErrorCodes.ENHANCE_YOUR_CALM


@virtual
async def test_the_window_opens_only_while_the_handler_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONNECTION_SLICE_S", 3600)  # it is measured in real time
    client, message = Client(), grpc_message(bytes(limits.FRAME_BYTES - 5))
    assert client.h2.remote_settings.max_concurrent_streams == limits.STREAMS_PER_CONNECTION_MAX
    for _ in range(limits.STREAM_WINDOW_BYTES // len(message)):
        client.h2.send_data(1, message)
        client.flush()
    assert await client.call.read() and client.h2.local_flow_control_window(1) == 0
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            while await client.call.read():
                pass
    assert client.h2.local_flow_control_window(1) == limits.STREAM_WINDOW_BYTES


@virtual
async def test_an_oversized_message_gets_resource_exhausted_based_on_its_length_prefix() -> None:
    client = Client()
    client.h2.send_data(1, grpc_message(bytes(11))[:5])
    client.flush()
    assert await client.call.read(10) is None
    assert (b"grpc-status", b"8") in client.got(events.ResponseReceived)[0].headers


@virtual
async def test_responses_wait_for_the_window_and_an_error_discards_them() -> None:
    client = Client()
    client.call.send(bytes(200_000))
    client.h2.acknowledge_received_data(65_535, 1)
    client.flush()
    client.call.end("UNAUTHENTICATED", "100% revoked")
    await client.call.drain()
    assert sum(len(each.data) for each in client.got(events.DataReceived)) == 2 * 65_535
    assert (b"grpc-message", b"100%25 revoked") in client.got(events.TrailersReceived)[0].headers


@virtual
async def test_backpressure_pauses_reading_and_loses_no_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONNECTION_SLICE_S", 0)
    client, messages = Client(), [bytes([number]) * 10_000 for number in range(8)]
    for number, message in enumerate(messages):
        client.h2.send_data(1, grpc_message(message))
        if number % 4 == 3:
            client.flush()
    paused = [client.is_paused]
    assert [await client.call.read() for _ in messages] == messages
    assert [*paused, client.is_paused] == [True, False]


@virtual
async def test_short_messages_are_read_and_written_together() -> None:
    client, requests = Client(), [bytes([number]) for number in range(limits.REQUESTS_AT_ONCE + 1)]
    client.h2.send_data(1, b"".join(map(grpc_message, requests)) + grpc_message(b"incomplete")[:-1])
    client.flush()
    assert [await client.call.read_several() for _ in range(2)] == [requests[:-1], requests[-1:]]
    client.call.send(b"a", b"b")
    assert [each.data for each in client.got(events.DataReceived)] == [
        grpc_message(b"a") + grpc_message(b"b")
    ]


@virtual
async def test_settings_of_a_client_take_effect_and_unknown_ones_are_not_kept() -> None:
    client, unknown = Client(), 0x77
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 100, unknown: 1})
    client.flush()
    client.call.send(bytes(1_000))
    assert [len(each.data) for each in client.got(events.DataReceived)] == [100]
    assert unknown not in client.server.h2.remote_settings
    assert Client().server.h2.remote_settings.initial_window_size == 65_535


@virtual
async def test_a_lost_connection_is_freed_without_the_garbage_collector() -> None:
    client = Client(GrpcConnection(lambda path, call: None, lambda lost: None))
    remains = weakref.ref(client.server.h2)
    gc.disable()
    try:
        client.server.connection_lost(None)
        del client
        assert remains() is None
    finally:
        gc.enable()


@virtual
async def test_no_token_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    assert Client().call.headers["authorization"] not in caplog.text
