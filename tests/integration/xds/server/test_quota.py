"""How many streams one address and one proxy may have."""

import asyncio

import grpc
import pytest

from chaos.fake_envoy import FakeEnvoy
from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from tests.support.xds.server.ads_server import complete, mesh, serving
from xds.limits import STREAMS_PER_PROXY_MAX


async def test_a_proxy_over_its_stream_quota_has_its_oldest_stream_closed() -> None:
    async with serving(ListeningAdsServer(mesh(), admit_all())) as connect:
        connections = []
        for _ in range(STREAMS_PER_PROXY_MAX + 1):
            connections.append(connect(FakeEnvoy("default.dp-1")))
            await connections[-1].until(complete)
        assert (await connections[0].ended())[0] == grpc.StatusCode.RESOURCE_EXHAUSTED.name
        with pytest.raises(TimeoutError):
            await connections[1].ended(0.1)
        await asyncio.gather(*(connection.close() for connection in connections))
