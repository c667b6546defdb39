"""The client of our API against a real server."""

import asyncio
from collections.abc import AsyncIterator

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from chaos.harness import api_client
from chaos.harness.api_client import ApiClient, events
from cp.net.fetch import why
from raftmesh_api.headers import INDEX_HEADER
from raftmesh_api.transport import responses
from raftmesh_api.transport.responses import Event, ResponseTooLarge

STREAM = 'id: 7\nevent: commit\ndata: {"a": "ü"}\n\nid: 9\nevent: bookmark\ndata: {}\n\nid: 10\nevent: com'


async def echo(request: web.Request) -> web.Response:
    body = {"headers": dict(request.headers), "body": await request.text(), "query": dict(request.query)}
    return web.json_response(body, headers={INDEX_HEADER: "42"})


async def text(request: web.Request) -> web.Response:
    return web.Response(text="a.b.c", status=404)


async def stream(request: web.Request) -> web.StreamResponse:
    """Byte by byte, so that every boundary is met."""
    response = web.StreamResponse()
    await response.prepare(request)
    for byte in STREAM.encode():
        await response.write(bytes([byte]))
        await asyncio.sleep(0)
    return response


@pytest.fixture
async def url() -> AsyncIterator[str]:
    app = web.Application()
    app.add_routes([web.put("/echo", echo), web.get("/text", text), web.get("/stream", stream)])
    async with TestServer(app) as server:
        yield str(server.make_url("/")).rstrip("/")


async def test_client_sends_body_query_and_headers_and_returns_status_body_and_log_index(url: str) -> None:
    async with ApiClient(token="t", headers={"X-Of-All": "1"}) as api:
        answer = await api.ask("PUT", url + "/echo", body={"b": 1}, params={"p": "2"}, headers={"X-One": "3"})
        assert (answer.status, answer.index) == (200, 42)
        assert (answer.body["body"], answer.body["query"]) == ('{"b":1}', {"p": "2"})
        sent = answer.body["headers"]
        assert (sent["Authorization"], sent["X-Of-All"], sent["X-One"]) == ("Bearer t", "1", "3")
        other = await api.ask("GET", url + "/text")
        assert (other.status, other.body, other.index) == (404, "a.b.c", 0)


async def test_an_oversized_response_raises_response_too_large(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(responses, "RESPONSE_BYTES_MAX", 4)
    async with ApiClient() as api:
        with pytest.raises(ResponseTooLarge, match="4 bytes"):
            await api.ask("GET", url + "/text")


async def test_event_stream_yields_complete_events_and_drops_a_truncated_one(url: str) -> None:
    async with ApiClient() as api, api.open("GET", url + "/stream") as response:
        found = [event async for event in events(response)]
    assert found == [Event("commit", 7, '{"a": "ü"}'), Event("bookmark", 9, "{}")]


async def test_an_oversized_server_sent_event_raises_a_payload_error(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(responses, "EVENT_BYTES_MAX", 8)
    async with ApiClient() as api, api.open("GET", url + "/stream") as response:
        with pytest.raises(aiohttp.ClientPayloadError, match="8 bytes"):
            async for _ in events(response):
                pass


async def test_connection_failures_are_described_as_connection_refused_or_timed_out() -> None:
    async with ApiClient() as api:
        with pytest.raises(api_client.FAILURES) as refused:
            await api.ask("GET", "http://127.0.0.1:1/")
    assert why(refused.value) == "Connection refused"
    assert why(TimeoutError()) == "timed out"
