"""The HTTP, HTTPS and Unix socket listeners of a worker's API."""

import socket
import ssl
from collections.abc import Callable

from aiohttp import web

from cp.api.context import Context
from cp.net.slow_clients import Site
from cp.pki.certificates.server_tls import api_context
from cp.process.client_ports import client_timeouts
from cp.runtime.settings.security_profile import http_host


class ApiServer:
    """Serves the API application.

    Args:
        open_port: Returns a listening socket for a host, a port, and the name of the port's setting.
    """

    def __init__(
        self, context: Context, app: web.Application, open_port: Callable[[str, int, str], socket.socket]
    ) -> None:
        self._context = context
        self._settings = context.config.api_server
        self._open_port = open_port
        self._runner = web.AppRunner(
            app,
            access_log=None,
            keepalive_timeout=self._settings.limits.idle_timeout,
            shutdown_timeout=2.0,
            auto_decompress=False,
        )
        self._http_site: Site | None = None
        self._http_host: str | None = None
        self._http_port = self._settings.http.port

    async def start(self, unix_socket: str) -> None:
        """Listen on the enabled ports, and on the Unix socket unless its path is empty. Raises Unusable."""
        self._context.local_admin.publish()
        await self._runner.setup()
        await self.bind_http()
        https = self._settings.https
        if https.enabled:
            tls = api_context(self._context.config)
            await self._serve(self._open_port(https.interface, https.port, "apiServer.https.port"), tls)
        if unix_socket:
            await web.UnixSite(self._runner, unix_socket).start()

    async def bind_http(self) -> None:
        """Bind the HTTP port to the address that the security profile allows.

        Call it again after joining the cluster: a replica that starts with an empty log only then knows the profile.
        """
        host = http_host(self._context.config, self._context.live.view)
        if not self._settings.http.enabled or host == self._http_host:
            return
        if self._http_site is not None:
            await self._http_site.stop()
        listener = self._open_port(host, self._http_port, "apiServer.http.port")
        self._http_host = host
        self._http_port = listener.getsockname()[1]  # the kernel chooses it if the setting is 0
        self._http_site = await self._serve(listener)

    async def stop(self) -> None:
        """Close the listeners, and finish the requests in flight."""
        if self._runner.server is not None:
            await self._runner.cleanup()

    async def _serve(self, listener: socket.socket, tls: ssl.SSLContext | None = None) -> Site:
        timeouts = client_timeouts(self._settings.limits, "apiServer.limits")
        site = Site(self._runner, listener, tls, timeouts)
        await site.start()
        return site
