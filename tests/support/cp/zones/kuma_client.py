"""A zone that speaks Kuma's protocol with this release as the client, and its log in memory."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

from chaos.memory.store import MemoryStore
from chaos.stored_resources import transaction_of
from cp.runtime.view.live import LiveView
from kds.apply.writer import CopyWriter, Destination
from kds.channel import GlobalAddress, open_channel
from kds.kuma.encoding import Encoder
from kds.kuma.kinds import FROM_GLOBAL, FROM_ZONES
from kds.kuma.node import make_node
from kds.kuma.responding import RespondingSession
from kds.kuma.subscribing import SubscribingSession
from kds.kuma.zone.client import CallEnded, KumaExchange, ZoneCalls, run_connection
from kds.kuma.zone.identity import ZoneIdentity
from kds.rules.incoming import FromGlobal
from kds.rules.outgoing import ToGlobal
from mesh.resource import ResourceKey
from tests.support.cp.worker import Api

DATAPLANE = {
    "type": "Dataplane",
    "mesh": "default",
    "name": "dp-1",
    "networking": {
        "address": "10.0.0.1",
        "inbound": [{"port": 80, "tags": {"kuma.io/service": "backend", "kuma.io/protocol": "http"}}],
    },
}


class Zone:
    """The control plane of a zone that speaks Kuma's protocol, with a log of its own."""

    def __init__(self, api: Api, name: str, instance: str = "zone-cp-1", token: str = "") -> None:
        self.name = name
        self.store = MemoryStore()
        self.live = LiveView(self.store)
        self._port = api.worker.ports["multizone.global.kds.grpcPort"]
        self._instance = instance
        self._identity = ZoneIdentity(name=name, version="2.14.3", token=token)
        self.asked: list[tuple[ResourceKey, str, Mapping[str, str]]] = []

    async def put(self, *documents: dict[str, Any]) -> None:
        await self.store.submit(transaction_of(*documents))

    async def run(self) -> None:
        """Connect once. Raises the reason why the connection ends."""
        channel = await open_channel(GlobalAddress(f"grpc://127.0.0.1:{self._port}"))
        calls = ZoneCalls(channel, self._identity)
        feed = asyncio.ensure_future(self.live.run())
        try:
            await run_connection(calls, self._inspect, lambda: self._link().run(calls))
        finally:
            feed.cancel()
            await channel.close(None)

    async def _inspect(self, key: ResourceKey, aspect: str, query: Mapping[str, str]) -> bytes:
        self.asked.append((key, aspect, query))
        return f"{aspect} of {key.name}".encode()

    def _link(self) -> KumaExchange:
        to = Destination(store=self.store, live=self.live, actor="global", cause="sent by Global", via="")
        node = make_node(self.name, instance=self._instance, version="2.14.3", config="{}")

        async def identified(cluster: str) -> None:
            return

        return KumaExchange(
            live=self.live,
            sending=RespondingSession(
                self.name, FROM_ZONES, lambda peer: ToGlobal(self.name, peer), Encoder()
            ),
            receiving=SubscribingSession(node, FROM_GLOBAL),
            copies=CopyWriter(self.name, FromGlobal(), to),
            introduced=lambda first: None,
            identified=identified,
        )


@asynccontextmanager
async def connected(zone: Zone) -> AsyncIterator[asyncio.Task[None]]:
    task = asyncio.ensure_future(zone.run())
    try:
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError, CallEnded):
            await task


async def allow(api: Api, zone: str, **permissions: Any) -> None:
    """Admit a zone without a token, and take it over."""
    assert (await api.put(f"/zone-links/{zone}/takeover", {})).status == 200
    answer = await api.put(
        f"/zone-links/{zone}/permissions", {"withoutToken": True, "from": ["127.0.0.0/8"], **permissions}
    )
    assert answer.status == 200, answer.text
