"""The DNS server of a runner: where it listens, and the names that it keeps for its next start."""

import logging
import time
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from dp.dns.kept_sockets import KeptSockets
from dp.dns.message import text
from dp.dns.name_requests import NameRequests
from dp.dns.name_servers import NameServers
from dp.dns.server import DnsServer
from dp.dns.table import read
from dp.dns.upstream import Upstream
from dp.dynamic_config import SOCKET_STEM
from dp.ports import can_bind
from dp.redirection_settings import INSTALL
from dp.transparent_proxy.record import Installed, ports_of
from dp.transparent_proxy.settings import Settings
from dp.workdir import socket_in

log = logging.getLogger("raftmesh.dp")

NAMES_FILE: Final = "names.json"
NAMES_S: Final = 15.0


class NameService:
    """Runs the DNS server, which starts with the names that the previous runner saved.

    Args:
        directory: The work directory.
    """

    def __init__(self, directory: Path) -> None:
        self._name_servers = NameServers()
        self.server = DnsServer(Upstream(self._name_servers))
        self._name_requests = NameRequests(
            socket_in(directory, SOCKET_STEM), lambda: self.server.table, self.receive
        )
        self.server.ask = self._name_requests.ask
        self._path = directory / NAMES_FILE
        self._started_s = time.monotonic()
        self._has_received = False
        self._sockets = KeptSockets()
        self._has_ipv6 = can_bind("::1")
        self._listening: set[tuple[str, int]] = set()
        try:
            self.server.table = read(self._path.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            log.warning(
                "DNS: %s: %s; mesh names do not resolve until the control plane sends them", self._path, error
            )

    async def listen(self, settings: Settings, installed: Installed | None) -> None:
        """Listen on the configured port and on that of the installed rules, without which the host has no DNS.

        Does nothing if it listens there already. Raises Busy if a port is in use; the others are served.
        """
        dns = settings.redirect.dns
        ports, networks, path = {dns.port}, settings.redirect.vnet.networks, dns.resolv_config_path
        ipv6 = settings.ip_family_mode != "ipv4"
        if installed is not None and "dns" in ports_of(installed):
            rules = installed.settings["redirect"]
            ports.add(rules["dns"]["port"])
            networks, ipv6 = rules["vnet"]["networks"], ipv6 or installed.has_ipv6
            path = rules["dns"]["resolvConfigPath"] if path == NameServers.PATH else path
        self._name_servers.use(path, (installed.name_servers or ()) if installed else ())
        addresses = ["0.0.0.0", "::"] if networks else ["127.0.0.1", "::1"]
        wanted = {(address, port) for address in addresses[: 1 + (ipv6 and self._has_ipv6)] for port in ports}
        if wanted == self._listening:
            return
        self._listening = set()
        self.server.stop_listening()
        try:
            self._sockets.bind(wanted)
            self._listening = wanted
        finally:
            await self.server.start([sock.dup() for sock in self._sockets.sockets])

    def close(self) -> None:
        """Stop serving."""
        self._name_requests.close()
        self.server.close()
        self._sockets.close()

    def awaited(self) -> str:
        """Return the reason why DNS delays the proxy's readiness; "" if it does not."""
        is_early = time.monotonic() < self._started_s + NAMES_S
        return (
            "the names of the mesh" if is_early and not (self._has_received or len(self.server.table)) else ""
        )

    def unknown_name(self) -> str:
        """Return a mesh name whose lookups keep failing; "" if there is none, or it ends in a search domain."""
        name = self.server.misses.repeated(time.monotonic())
        is_guessed = (
            any(text(name).endswith(f".{domain}") for domain in self._name_servers.search) if name else True
        )
        return "" if is_guessed or name in self.server.table or not self._has_received else text(name)

    def resolver_error(self) -> str:
        """Return why the host's name servers fail all lookups; "" if they do not."""
        error = self.server.resolver.error(time.monotonic())
        return error and f"its name servers fail all lookups outside the mesh ({error})"

    def missed_server(self, installed: Installed) -> str:
        """Return the message if resolv.conf names a server whose queries the rules do not redirect; else ""."""
        if installed.name_servers is None:
            return ""
        for server in self._name_servers.listed():
            if str(ip_address(server.partition("%")[0])) not in installed.name_servers:
                return (
                    f"mesh DNS names do not resolve through {server}, which resolv.conf now lists; run {INSTALL} "
                    "again, with --redirect-all-dns-traffic if it changes often"
                )
        return ""

    def receive(self, body: bytes) -> None:
        """Take the document with the names, and keep it for the next start. Raises ValueError for an invalid one."""
        server = self.server
        server.table, self._has_received = read(body), True
        if not any(server.counts.ready.counts):
            server.counts.ready.add(time.monotonic() - self._started_s)
        log.info("DNS: serving %d mesh names", len(server.table))
        temporary = self._path.with_suffix(".new")
        try:
            temporary.write_bytes(body)
            temporary.replace(self._path)
        except OSError as error:
            log.warning(
                "DNS: %s: %s; mesh names are not saved for the next start", self._path, error.strerror
            )
