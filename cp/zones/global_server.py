"""The KDS server (port 5685) that every replica of Global runs for zones."""

import contextlib
import logging
import socket
from collections.abc import AsyncIterator, Callable
from typing import Any

import grpc.aio
import msgspec
from aiohttp import web

from cp.auth.issued.renewals import record_renewal
from cp.auth.tokens import token_in
from cp.enrollment.addresses import replica_urls
from cp.limits import STOP_TIMEOUT_S
from cp.net.grpc_wakeup import Moved, unblock
from cp.net.listener import DpServer, Relay
from cp.net.relayed_address import client_of
from cp.pki.certificates.server_tls import server_context
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.writer import ResourceWriter
from cp.zones import inspection
from cp.zones.connection import EVENTS
from cp.zones.enrollment.server import ZoneEnroller
from cp.zones.link_keys import with_rotation, writes_after_renewal
from cp.zones.reports import Reporter
from kds.events import renewal
from kds.events import server as events
from kds.events.link import EventLink
from kds.kuma.global_server import GlobalServer
from mesh.view import View
from raftstore.errors import StoreError
from raftstore.port import Store

log = logging.getLogger(__name__)

HELLO = "This port is for the control planes of zones: set multizone.zone.globalAddress to its address.\n"


class ZoneServer:
    """The KDS server of one replica of Global. The constructor raises Unusable for invalid settings.

    Args:
        is_complete: Returns whether Global has created its initial resources (cp/zones/claims.py).
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        resources: ResourceWriter,
        is_complete: Callable[[View], bool] = lambda _: True,
    ) -> None:
        kds = config.multizone.global_.kds
        self._config = config
        self._store = store
        self._live = live
        self.reporter = Reporter(config, store, live, is_complete)
        app = web.Application(client_max_size=inspection.REQUEST_BYTES_MAX)
        app.add_routes([web.get("/", _hello), *inspection.routes(live, self.reporter.side)])
        app.add_routes(ZoneEnroller(config, live, resources).routes())
        self._grpc = GlobalServer(
            self.reporter.side, kds.max_msg_size, self._register, client_of, self._record_admission
        )
        self._relay = Relay(self._grpc)
        self._server = DpServer(
            self._relay,
            app,
            server_context(config, kds) if kds.tls_enabled else None,
            setting="multizone.global.kds",
        )

    async def start(self, listening: socket.socket) -> None:
        """Serve on a bound socket."""
        port = self.reporter.port = listening.getsockname()[1]
        await self._relay.start()
        await self._server.start(listening)
        if self._config.multizone.global_.kds.auth.type == "none":
            log.warning(
                "multizone.global.kds.auth.type is none: every client that reaches port %d can connect as any zone, "
                "and gets the keys and CAs of all meshes",
                port,
            )
        try:
            unblock()
        except Moved as error:
            log.error("zones may wait a long time while this replica is busy: %s", error)

    def _record_admission(self, peer: str, is_admitted: bool) -> None:
        self._relay.record_admission(peer, is_admitted)

    def _register(self, server: grpc.aio.Server) -> None:
        """Add the event stream, and the renewal of tokens, for zones that run raftmesh."""

        @contextlib.asynccontextmanager
        async def admit(context: Any) -> AsyncIterator[EventLink]:
            async with (
                self._grpc.opened(EVENTS, context) as call,
                self.reporter.side.link(call) as link,
            ):
                yield link

        async def renew(context: Any) -> renewal.Renewed:
            call = self._grpc.admitted(renewal.RENEW, context)
            renewed = self.reporter.side.renew_token(call)
            # The address is left out, because it changes with the zone's leader.
            client = f"zone {call.zone}"
            await record_renewal(self._store, self._live, token_in(call.headers), renewed.token, client)
            with contextlib.suppress(StoreError):
                replicas = await replica_urls(self._config, self._store, self._live.view, "kds")
                renewed = msgspec.structs.replace(renewed, replicas=tuple(replicas))
                for txn in writes_after_renewal(self._live.view, call.zone, call.headers):
                    await self._store.submit(txn)
            return with_rotation(renewed, self._live.view, call.zone, call.headers)

        events.register(server, admit, self._grpc.report)
        renewal.register(server, renew, self._grpc.report)

    async def stop(self) -> None:
        """End the streams, so that zones connect to another replica."""
        await self._server.stop(STOP_TIMEOUT_S / 2)
        await self.reporter.stop(1.0)


async def _hello(request: web.Request) -> web.Response:
    return web.Response(text=HELLO)
