"""Runs the ADS server with token authentication."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager

import grpc
import grpc.aio

from chaos.fake_envoy import Connection, FakeEnvoy
from chaos.memory.ads_server import ListeningAdsServer
from tests.support.xds.fixtures import StaticSource, cluster, endpoints, listener, route
from xds.config_source import NodeInfo, StreamRefused
from xds.types import CLUSTER, ENDPOINT, LISTENER, ROUTE

type Connect = Callable[..., Connection]


class TokenAdmission:
    """Admits who presents the token; takes a while, as a store would."""

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        await asyncio.sleep(0)
        if headers.get("authorization") != "secret":
            raise StreamRefused("UNAUTHENTICATED", f"authentication failed: no token for {node.id}")


@asynccontextmanager
async def serving(server: ListeningAdsServer) -> AsyncIterator[Connect]:
    """A started server, and a way to connect fake Envoys to it; all closed at the end."""
    port = await server.start("127.0.0.1:0")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(server.stop, 0)

        def connect(envoy: FakeEnvoy, **headers: str) -> Connection:
            channel = grpc.aio.insecure_channel(
                f"127.0.0.1:{port}", options=[("grpc.use_local_subchannel_pool", 1)]
            )
            stack.push_async_callback(channel.close)
            return Connection(envoy, channel, headers)

        yield connect


def mesh() -> StaticSource:
    source = StaticSource()
    source.put(
        cluster("backend"),
        endpoints("backend", 8080),
        listener("in", 9000, "routes"),
        route("routes", "backend"),
    )
    return source


def has(type_url: str, *names: str) -> Callable[[FakeEnvoy], bool]:
    return lambda envoy: envoy.resources.get(type_url, {}).keys() == set(names)


def complete(envoy: FakeEnvoy) -> bool:
    return (
        has(CLUSTER, "backend")(envoy)
        and has(ENDPOINT, "backend")(envoy)
        and has(LISTENER, "in")(envoy)
        and has(ROUTE, "routes")(envoy)
    )
