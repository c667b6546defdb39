"""What a server buffers for clients without a valid token."""

from __future__ import annotations

import asyncio
from typing import cast

import pytest
from h2 import events

from bench.wire import grpc_message
from tests.xds.server.test_ads_server import mesh
from tests.xds.server.test_grpc_connection import HEADERS, Client
from xds import limits
from xds.server import ads_server as ads
from xds.server.grpc_connection import GrpcConnection


@pytest.mark.parametrize("token", ["valid", "invalid"])
@pytest.mark.parametrize(
    "path",
    [
        f"/{ads.SERVICE}/{ads.DELTA_METHOD}",
        f"/{ads.HEALTH_SERVICE}/{ads.HEALTH_METHOD}",
        f"/{ads.LOAD_SERVICE}/{ads.LOAD_METHOD}",
    ],
)
@pytest.mark.parametrize(("calls", "frames", "ended"), [(1, 90, [1]), (66, 2, [1, 3])])
async def test_unfinished_requests(path: str, token: str, calls: int, frames: int, ended: list[int]) -> None:
    server = ads.AdsServer(mesh(), has_valid_token=lambda headers: headers["authorization"] == "valid")
    client = Client(cast("GrpcConnection", server.protocol()))
    frame = grpc_message(bytes(limits.LOAD_REPORT_BYTES_MAX))[: limits.FRAME_BYTES]
    for number in range(1, 2 * calls, 2):
        client.h2.send_headers(number, [*HEADERS[:3], (":path", path), ("authorization", token)])
        for _ in range(frames):
            if not client.h2.streams[number].closed:
                client.h2.send_data(number, frame)
                data = client.h2.data_to_send()
                for part in (data[:1000], data[1000:]):  # short enough to be processed without a pause
                    client.server.data_received(part)
                await asyncio.sleep(0)
    found = [each.stream_id for each in client.got(events.StreamEnded)]
    await server.stop(0)
    assert found == ([] if token == "valid" else ended)
