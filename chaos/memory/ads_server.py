"""An ADS server with a socket of its own. In a control plane, the data-plane port accepts its connections."""

import asyncio
import socket

from xds.server.ads_server import AdsServer


class ListeningAdsServer(AdsServer):
    """An AdsServer that listens without TLS until it is stopped."""

    _listener: asyncio.Server | None = None

    async def start(self, address: str) -> int:
        """Listen, and return the bound port, or 0 for a Unix socket.

        Args:
            address: Either "host:port", where port 0 selects a free port, or "unix:<path>".
        """
        host, _, port = address.rpartition(":")
        loop = asyncio.get_running_loop()
        if host == "unix":
            self._listener = await loop.create_unix_server(self.protocol, port)
            return 0
        self._listener = await loop.create_server(self.protocol, host, int(port), backlog=socket.SOMAXCONN)
        return int(self._listener.sockets[0].getsockname()[1])

    async def stop(self, grace: float = 1.0) -> None:
        await super().stop(grace)
        if self._listener is not None:
            self._listener.close()
