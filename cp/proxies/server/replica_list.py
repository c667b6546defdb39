"""`POST /runner/replicas` on the data-plane port: a runner learns the URLs of all replicas (ADR 193).

The proxy's token is in the header `Authorization`, and the body is not read. The response is
`{"addresses": […], "refreshIn": SECONDS}`. Errors are plain text: 401 for the token, 503 if another replica
should be asked.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sized

from aiohttp import web

from cp.enrollment.addresses import replica_urls
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from dp.control_plane import REPLICAS_PATH
from raftstore.errors import StoreError
from raftstore.port import Store

REFRESH_S_MIN = 2.0
# Each request is a TLS handshake, so the interval grows with the number of proxies.
REQUESTS_PER_S = 5
CACHE_S = 1.0


class ReplicaList:
    """Handles the requests of one worker.

    Args:
        token_id: Returns None for request headers without a valid token.
        streams: The worker's xDS streams.
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        token_id: Callable[[Mapping[str, str]], str | None],
        streams: Sized,
    ) -> None:
        self._config = config
        self._store = store
        self._live = live
        self._token_id = token_id
        self._streams = streams
        self._urls: list[str] = []
        self._expires_at = 0.0

    def routes(self) -> list[web.RouteDef]:
        return [web.post(REPLICAS_PATH, self.handle)]

    async def handle(self, request: web.Request) -> web.Response:
        """Respond with the replicas."""
        if self._token_id({"authorization": request.headers.get("Authorization", "")}) is None:
            return web.Response(status=401, text="the request has no valid token of a proxy")
        # The members may have changed without this replica.
        if self._live.cut_off:
            return web.Response(status=503, text=f"this replica is not current: {self._live.cut_off}")
        if time.monotonic() >= self._expires_at:
            try:
                self._urls = await replica_urls(self._config, self._store, self._live.view, "proxies")
            except StoreError as error:
                return web.Response(status=503, text=str(error))
            self._expires_at = time.monotonic() + CACHE_S
        refresh_s = max(REFRESH_S_MIN, len(self._streams) / REQUESTS_PER_S)
        return web.json_response({"addresses": self._urls, "refreshIn": refresh_s})
