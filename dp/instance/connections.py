"""Follow the open connections of an installed host, which a change of its mTLS mode affects.

The reconciler closes two kinds between requests: the connections from before the installation, once their port is
strict, and the TCP connections that Envoy drains, which it would cut at a fixed time. The control plane is told of
those that could not move to mTLS in this way, so that it refuses strict mode.
"""

import asyncio
import contextlib
import json
import os
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

from dp.envoy.admin import Admin
from dp.http.client import Failed
from dp.linux.sockets import Socket, container_peers, list_sockets, responsive_inodes
from dp.transparent_proxy import record, status
from dp.transparent_proxy.connections import bypassing, from_envoy, is_between_requests, plaintext_clients
from dp.transparent_proxy.rules import declared_ports, excluded_sources
from dp.transparent_proxy.settings import Settings
from mesh.instance_status import BYPASSING_MAX, EXCLUDED_PORTS_MAX, BypassingCaller, ConnectionPeer
from mesh.proxies.types import OWN_CALLS_CHAIN
from mesh.tasks.concurrency import race

LIST_S: Final = 2.0
# A connection is busy if so many samples in a row have not found it between two requests.
BUSY_SAMPLES: Final = 5
# Beyond this, only ports are reported: the changing clients of a public port must not cause writes all the time.
BUSY_CLIENTS_MAX: Final = 16
# The share of a core for sampling, however many sockets the host has.
DUTY_CYCLE: Final = 0.01
# Without a new listener, the connections of containers are listed this often.
CONTAINERS_S: Final = 30.0
# A drain begins when the new listener has received its filters.
WARMING_S: Final = 2.0
_DRAINING: Final = r"^listener_manager\.total_.*_draining$"
_INBOUNDS: Final = "/config_dump?resource=dynamic_listeners&name_regex=.*inbound.*"
_DIRECT_ACCESS: Final = "direct_access_"
_FORWARDING: Final = ("/proc/sys/net/ipv4/ip_forward", "/proc/sys/net/ipv6/conf/all/forwarding")


class Chains(NamedTuple):
    """The configuration that serves an inbound's mTLS and plaintext clients. Envoy drains the one that changes."""

    mtls: object
    plaintext: object


class ConnectionMonitor:
    """Follows the connections to an installed host's applications, and those of its containers.

    Attributes:
        applications: The applications as the control plane lists them.
        listeners_changed: Set whenever Envoy has updated a listener.
        listeners_added: Set whenever it has added one.
        container_calls: The addresses and ports with direct access to which a container has a connection. It bypasses
            the proxy, but the server sees the host's address.
    """

    def __init__(self, settings: Settings, drain_time_s: float) -> None:
        self.applications: Sequence[Mapping[str, Any]] = ()
        self.listeners_changed = asyncio.Event()
        self.listeners_added = asyncio.Event()
        self.container_calls: tuple[ConnectionPeer, ...] = ()
        self._settings = settings
        self._drain_time_s = drain_time_s
        self._bypassing: list[Socket] = []
        # By cookie, the client's address of each plaintext connection that passes Envoy.
        self._plaintext: dict[str, str] = {}
        # By cookie, the number of samples since the last pause.
        self._busy_samples: dict[str, int] = {}
        # The client's address and the application's port.
        self._busy: set[tuple[str, int]] = set()
        # By cookie, the monotonic time from which the connection is closed.
        self._drained: dict[str, float] = {}

    def transition(self) -> Literal["joining", "leaving"] | None:
        """Return "joining" or "leaving" while calls to this host may not reach the proxy."""
        if status.LEAVING.exists():
            return "leaving"
        return "joining" if status.JOINING.exists() and not record.path().exists() else None

    def bypassing_callers(self) -> tuple[BypassingCaller, ...]:
        """Return both addresses and the inbound port of the connections from before the installation."""
        inbound_ports = {entry["port"]: entry["inboundPort"] for entry in self.applications}
        calls = {
            (str(found.peer.address), str(found.local.address), found.local.port) for found in self._bypassing
        }
        return tuple(
            BypassingCaller(address, inbound_ports.get(port, port), destination)
            for address, destination, port in sorted(calls)[:BYPASSING_MAX]
        )

    def busy_callers(self) -> tuple[ConnectionPeer, ...]:
        """Return the address and the inbound port of the plaintext connections that have no pause to be closed in."""
        inbound_ports = {entry["port"]: entry["inboundPort"] for entry in self.applications}
        calls = sorted((address, inbound_ports.get(port, port)) for address, port in self._busy)
        if len(calls) > BUSY_CLIENTS_MAX:
            ports = sorted({port for _, port in calls})
            return tuple(ConnectionPeer(port=port) for port in ports[:BYPASSING_MAX])
        return tuple(ConnectionPeer(address, port) for address, port in calls)

    def excluded_outbound_ports(self) -> tuple[int, ...]:
        """Return the ports that this host calls without its proxy."""
        return tuple(self._settings.redirect.outbound.exclude_ports[:EXCLUDED_PORTS_MAX])

    def closing(self) -> list[str]:
        """Return the cookies of the sockets that are due to be closed."""
        strict = {entry["port"] for entry in self.applications if entry.get("permissive") is False}
        now = time.monotonic()
        self._drained = {
            cookie: due for cookie, due in self._drained.items() if now < due + self._drain_time_s
        }
        cookies = [found.cookie for found in self._bypassing if found.local.port in strict]
        return sorted(cookies + [cookie for cookie, due in self._drained.items() if due <= now])

    async def run(self, admin: Admin) -> None:
        """Follow the connections until cancelled."""
        await asyncio.gather(
            self._follow_bypassing(),
            self._follow_busy(),
            self._follow_drains(admin),
            self._follow_containers(admin),
        )

    async def _follow_bypassing(self) -> None:
        """Return when the last connection from before the installation has closed."""
        if not status.JOINING.exists():
            return
        while self.transition() == "joining":
            await asyncio.sleep(LIST_S)
        with contextlib.suppress(OSError):
            # A list of sockets is not atomic, so a connection must be in two of them.
            known = await asyncio.to_thread(self._list_bypassing)
            while cookies := {found.cookie for found in known}:
                listed = await asyncio.to_thread(self._list_bypassing)
                known = self._bypassing = [found for found in listed if found.cookie in cookies]
                await asyncio.sleep(LIST_S)

    def _list_bypassing(self) -> list[Socket]:
        return bypassing(list_sockets(), declared_ports(self._settings), excluded_sources(self._settings))

    async def _follow_busy(self) -> None:
        took_s = 0.0
        while True:
            await asyncio.sleep(max(LIST_S, took_s / DUTY_CYCLE))
            started = time.process_time()
            # Envoy itself reports the HTTP streams that pass it.
            ports = {
                entry["port"] for entry in self.applications if entry.get("permissive") and not entry["http"]
            }
            if not ports and not self._bypassing:
                self._busy = set()
                continue
            with contextlib.suppress(OSError):
                await asyncio.to_thread(self._sample, ports)
            took_s = time.process_time() - started

    def _sample(self, ports: Collection[int]) -> None:
        """Update which plaintext connections are busy. Raises OSError."""
        listed = list_sockets()
        self._plaintext = self._find_plaintext(listed, ports)
        clients = self._plaintext | {found.cookie: str(found.peer.address) for found in self._bypassing}
        connections = [found for found in listed if found.cookie in clients]
        responsive = responsive_inodes() if any(found.is_ambiguous for found in connections) else set()
        busy = [found for found in connections if not is_between_requests(found, responsive)]
        self._busy_samples = {found.cookie: self._busy_samples.get(found.cookie, 0) + 1 for found in busy}
        self._busy = {
            (clients[found.cookie], found.local.port)
            for found in busy
            if self._busy_samples[found.cookie] >= BUSY_SAMPLES
        }

    def _find_plaintext(self, listed: Sequence[Socket], ports: Collection[int]) -> dict[str, str]:
        """Return the clients of the plaintext connections that Envoy forwards to some ports, by cookie."""
        inbound = self._settings.redirect.inbound
        proxied = list(from_envoy(listed, ports, os.geteuid()))
        found = plaintext_clients(
            listed, proxied, inbound.port, preserves_address=inbound.preserve_client_address
        )
        # A connection is not recognized while Envoy holds some of its data, so earlier results count, too.
        cookies = {connection.cookie for connection in listed}
        return {cookie: client for cookie, client in self._plaintext.items() if cookie in cookies} | found

    async def _follow_drains(self, admin: Admin) -> None:
        chains: dict[int, Chains] = {}
        self.listeners_changed.set()
        while True:
            await self.listeners_changed.wait()
            self.listeners_changed.clear()
            app_ports = {
                entry["inboundPort"]: entry["port"]
                for entry in self.applications
                if not entry.get("http", True)
            }
            if not app_ports:
                continue
            with contextlib.suppress(Failed, OSError, ValueError, KeyError):
                # Short connections get a part of the drain time to finish by themselves.
                due = time.monotonic() + self._drain_time_s / 3
                listed = await asyncio.to_thread(list_sockets)
                await asyncio.sleep(WARMING_S)
                _, dump = await admin.request("GET", _INBOUNDS)
                before, chains = chains, dict(_chains_by_port(json.loads(dump), app_ports))
                if any((await admin.statistics(_DRAINING)).values()):
                    self._drained = dict.fromkeys(self._draining(listed, before, chains), due) | self._drained

    def _draining(
        self, listed: Sequence[Socket], before: Mapping[int, Chains], after: Mapping[int, Chains]
    ) -> Iterator[str]:
        """Yield the cookies of the application's sockets whose filter chain has been replaced."""
        ports = before.keys() & after.keys()
        plaintext = self._find_plaintext(listed, {port for port in ports if before[port].plaintext})
        for found in from_envoy(listed, ports, os.geteuid()):
            old, new = before[found.local.port], after[found.local.port]
            if found.cookie in plaintext:
                if old.plaintext != new.plaintext:
                    yield found.cookie
            elif old.mtls != new.mtls:
                yield found.cookie

    async def _follow_containers(self, admin: Admin) -> None:
        while True:
            self.listeners_added.clear()
            with contextlib.suppress(Failed, OSError, ValueError):
                self.container_calls = await _list_container_calls(admin)
            await race(self.listeners_added.wait(), timeout_s=CONTAINERS_S)


async def _list_container_calls(admin: Admin) -> tuple[ConnectionPeer, ...]:
    """Return the destinations of containers' connections that the proxy would protect. Raises Failed and OSError."""
    if not any(path.exists() and path.read_text() == "1\n" for path in map(Path, _FORWARDING)):
        return ()
    _, text = await admin.request("GET", "/listeners?format=json")
    names = {listener["name"] for listener in json.loads(text).get("listener_statuses", ())}
    if not any(name.startswith(_DIRECT_ACCESS) for name in names):
        return ()
    peers = await asyncio.to_thread(container_peers)
    calls = sorted(
        (str(address), port) for address, port in peers if f"{_DIRECT_ACCESS}{address}:{port}" in names
    )
    return tuple(ConnectionPeer(address, port) for address, port in calls[:BYPASSING_MAX])


def _chains_by_port(dump: Mapping[str, Any], app_ports: Mapping[int, int]) -> Iterator[tuple[int, Chains]]:
    """Yield the filter chains in Envoy's dump of its listeners, each with its application's port.

    Args:
        app_ports: By inbound port.
    """
    for config in dump.get("configs", ()):
        if "active_state" not in config:
            continue
        listener = config["active_state"]["listener"]
        port = app_ports.get(listener["address"]["socket_address"]["port_value"])
        if port is None:
            continue
        # A change of any other field drains all chains.
        chains = listener.pop("filter_chains")
        # The listener at a floating address is a copy. It must not be taken for a new version of the port's listener.
        if any(chain.get("name") == OWN_CALLS_CHAIN for chain in chains):
            continue
        # Other chains with TLS serve the clients that are not proxies, and only exist in strict mode.
        mtls = [
            chain
            for chain in chains
            if "filter_chain_match" not in chain or "application_protocols" in chain["filter_chain_match"]
        ]
        plaintext = [chain for chain in chains if "transport_socket" not in chain]
        yield port, Chains((listener, mtls), (listener, plaintext) if plaintext else None)
