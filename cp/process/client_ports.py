"""HTTP ports beside the API, with the limits for their clients that the settings give."""

import socket
import ssl
from collections.abc import Awaitable, Callable

from aiohttp import web

from cp.net import descriptors
from cp.net.address_limit import PerAddress
from cp.net.slow_clients import ClientTimeouts, Site
from cp.runtime.settings.ports import Unusable
from cp.runtime.settings.section import Limits

# One address may use one tenth of the file descriptors for connections to each port of the API: half of all are for
# those of proxies (cp/net/listener.py), and some must be left for other clients and for files.
HTTP_DESCRIPTORS_PART = 10

BACKLOG = 1024  # connections that wait to be accepted; enough for a reconnect of all clients


def listen(host: str, port: int, setting: str, *, is_shared: bool) -> socket.socket:
    """Return a non-blocking listening socket. Raises Unusable, which names the setting.

    Args:
        is_shared: Whether other workers listen on the same port.
    """
    is_dual_stack = not host and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if is_dual_stack or ":" in host else socket.AF_INET
    try:
        opened = socket.create_server(
            (host, port), family=family, backlog=BACKLOG, reuse_port=is_shared, dualstack_ipv6=is_dual_stack
        )
    except OSError as error:
        raise Unusable(f"{setting}: cannot listen on {host}:{port}: {error.strerror or error}") from error
    opened.setblocking(False)
    return opened


def client_timeouts(limits: Limits, setting: str) -> ClientTimeouts:
    """Return the timeouts and limits for a port's clients.

    Args:
        setting: The name of the settings section with these limits, for log messages.
    """
    per_address = min(limits.connections_per_address, max(1, descriptors.limit() // HTTP_DESCRIPTORS_PART))
    connections = PerAddress(per_address, f"{setting}.connectionsPerAddress")
    return ClientTimeouts(limits.head_timeout, limits.write_timeout, connections)


async def serve_port(
    app: web.Application,
    opened: socket.socket,
    limits: Limits,
    setting: str,
    tls: ssl.SSLContext | None = None,
) -> Callable[[], Awaitable[None]]:
    """Serve an application on a listening socket, and return a function that stops it.

    A handler is cancelled when its client disconnects.

    Args:
        app: The application, which must have the middleware `timed`.
        setting: The name of the settings section with the limits, for log messages.
    """
    runner = web.AppRunner(
        app,
        access_log=None,
        keepalive_timeout=limits.idle_timeout,
        shutdown_timeout=1.0,
        handler_cancellation=True,
        auto_decompress=False,
    )
    await runner.setup()
    await Site(runner, opened, tls, client_timeouts(limits, setting)).start()
    return runner.cleanup
