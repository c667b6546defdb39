"""The DNS server of a runner: where it listens, and the names that it keeps for its next start.

It starts before the control plane is asked for anything: a host whose queries are redirected has no other.
"""

from __future__ import annotations

import contextlib
import logging
import socket
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

from dp.dns.kept_sockets import dns_sockets
from dp.dns.name_servers import NameServers
from dp.dns.server import DnsServer
from dp.dns.table import read
from dp.dns.upstream import Upstream
from dp.options import Options
from dp.readiness import Readiness

log = logging.getLogger("raftmesh.dp")

NAMES_FILE: Final = "names.json"
NAMES_S: Final = 15.0


@contextlib.asynccontextmanager
async def answering(
    options: Options, directory: Path, readiness: Readiness
) -> AsyncIterator[DnsServer | None]:
    """Answer queries inside the block, at first with the names that were known when the runner stopped. None if the
    host's traffic is not redirected, as no name leads anywhere then. Raises Busy if the port is in use."""
    redirection = options.redirection
    if not options.dns_port or redirection is None:
        yield None
        return
    server = DnsServer(Upstream(NameServers(redirection.redirect.dns.resolv_config_path)))
    kept = directory / NAMES_FILE
    try:
        server.table = read(kept.read_bytes())
    except FileNotFoundError:
        pass
    except (OSError, ValueError) as error:
        log.warning("DNS: %s: %s; names are unknown until the control plane sends them", kept, error)
    is_ipv4 = redirection.ip_family_mode == "ipv4" or not _has_ipv6()
    everywhere = bool(redirection.redirect.vnet.networks)
    addresses = ["0.0.0.0", "::"] if everywhere else ["127.0.0.1", "::1"]
    await server.start(dns_sockets(addresses[:1] if is_ipv4 else addresses, options.dns_port))
    given_up_s = time.monotonic() + NAMES_S
    readiness.awaits = lambda: (
        "the names of the mesh" if not len(server.table) and time.monotonic() < given_up_s else ""
    )
    try:
        yield server
    finally:
        server.close()


def _has_ipv6() -> bool:
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
        probe.bind(("::1", 0))
        return True
    return False


def receiver(server: DnsServer, directory: Path) -> Callable[[bytes], None]:
    """Takes the document with the names, and keeps it for the next start. It raises ValueError for an invalid one."""
    path = directory / NAMES_FILE
    started_s = time.monotonic()

    def receive(body: bytes) -> None:
        server.table = read(body)
        if not any(server.counts.ready.counts):
            server.counts.ready.add(time.monotonic() - started_s)
        log.info("DNS: %d names of the mesh", len(server.table))
        temporary = path.with_suffix(".new")
        try:
            temporary.write_bytes(body)
            temporary.replace(path)
        except OSError as error:
            log.warning("DNS: %s: %s; names will be unknown after a restart", path, error.strerror)

    return receive
