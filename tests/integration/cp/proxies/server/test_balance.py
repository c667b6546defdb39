"""Spreading streams over replicas: who counts what, how much is too much, and how gently it goes."""

import asyncio
import itertools
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import grpc
import grpc.aio

from chaos.fake_envoy import Connection as Client
from chaos.fake_envoy import FakeEnvoy
from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from chaos.memory.store import MemoryStore
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.server.balance import (
    REASON,
    SURPLUS_MIN,
    Balancer,
)
from cp.runtime.settings.proxies import Streams
from mesh.view import View
from raftstore.errors import Unavailable
from raftstore.port import Member, Status
from tests.support.cp.proxies.server.balance import SETTLE_S, insight
from tests.support.cp.proxies.world import node
from tests.support.cp.worker import Api, ApiFactory
from tests.support.xds.fixtures import StaticSource, cluster
from tests.support.xds.server.ads_server import serving


class ThreeReplicas(MemoryStore):
    """A store that is one of three replicas, as far as anybody asks."""

    reachable = True

    async def status(self) -> Status:
        if not self.reachable:
            raise Unavailable("the store restarts")
        others = (Member("cp-2", "", "follower", True), Member("cp-3", "", "follower", True))
        status = await super().status()
        return replace(status, members=(*status.members, *others))


async def test_rebalancer_closes_only_the_excess_xds_streams_with_unavailable() -> None:
    source, connections, store = StaticSource(), Connections(), ThreeReplicas()
    source.put(cluster("a"))
    settings = Streams(balance_per_second=1000, balance_interval=0.005)
    balancer = Balancer(store, connections, settings, "h-cp-1-1", "cp-1", alone=True)
    async with serving(ListeningAdsServer(source, admit_all(), observers=[connections])) as connect:
        clients = [connect(FakeEnvoy(f"default.p{number}")) for number in range(40)]
        async with asyncio.timeout(60):
            while sum(each.stream.status.acked == each.responses > 0 for each in connections) < 40:
                await asyncio.sleep(0.001)
        others = [insight(f"q{number}", f"h-cp-{2 + number % 2}-1") for number in range(10)]
        view = View.of(others)
        assert await balancer.check(view, 0.0) == []
        sent: list[str] = []
        for number in range(6):
            sent += await balancer.check(view, SETTLE_S + number)
            moved = [insight(each.partition(".")[2], "h-cp-2-1") for each in sent]
            view = View.of([*others, *moved])
        # 50 streams of three replicas, a mean of 17: down to 20, in four looks of five.
        assert len(sent) == len(set(sent)) == balancer.sent_away == 20
        assert len(connections) == 20
        ended = [each for each in clients if each.envoy.node_id in sent]
        assert {await each.ended() for each in ended} == {("UNAVAILABLE", REASON)}
        store.reachable = False
        assert await balancer.check(view, 1e6) == []


async def test_proxies_connected_to_one_replica_are_rebalanced_across_all_three(
    make_api: ApiFactory, tmp_path: Path
) -> None:
    """Three workers over one log, each with a dp-server; proxies go to the next address when they are sent away."""
    store = ThreeReplicas()
    environ = {
        "RAFTMESH_GENERAL_WORK_DIR": str(tmp_path),
        "RAFTMESH_DP_SERVER_AUTHN_DP_PROXY_TYPE": "none",
        "RAFTMESH_DP_SERVER_GRACEFUL_SHUTDOWN_TIMEOUT": "0s",
        "RAFTMESH_XDS_SERVER_STREAMS_BALANCE_INTERVAL": "50ms",
        "RAFTMESH_XDS_SERVER_STREAMS_BALANCE_SETTLE": "0s",
        "RAFTMESH_XDS_SERVER_STREAMS_BALANCE_PER_SECOND": "200",
    }
    apis = [await make_api(store, RAFTMESH_RAFT_NODE_ID=f"cp-{n}", **environ) for n in (1, 2, 3)]
    await apis[0].mesh()
    channels = [_channel(api, tmp_path) for api in apis]
    proxies = [asyncio.create_task(_roam(f"p{number}", channels)) for number in range(30)]
    counts: list[int] = []
    async with asyncio.timeout(60):
        while sum(counts) < len(proxies) or max(counts) >= 12 + SURPLUS_MIN:
            counts = [len(api.worker.connections) for api in apis]
            await asyncio.sleep(0.02)
    for proxy in proxies:
        proxy.cancel()
    await asyncio.gather(*proxies, return_exceptions=True)
    for channel in channels:
        await channel.close(None)
    assert min(counts) > 0


def _channel(api: Api, directory: Path) -> grpc.aio.Channel:
    credentials = grpc.ssl_channel_credentials((directory / "tls" / "server.pem").read_bytes())
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.ssl_target_name_override", "localhost")]
    return grpc.aio.secure_channel(f"127.0.0.1:{api.worker.ports['dpServer.port']}", credentials, options)


async def _roam(name: str, channels: Sequence[grpc.aio.Channel]) -> None:
    """A proxy that begins at the first address, and goes on to the next when its stream ends."""
    envoy = FakeEnvoy(f"default.{name}", node(name).metadata)
    for channel in itertools.cycle(channels):
        connection = Client(envoy, channel, {})
        try:
            await connection.ended(timeout=60)
        finally:
            await connection.close()
