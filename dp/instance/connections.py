"""Choose the connections of an installed host that its reconciler closes between two requests (ADR 277).

These are the connections from before the installation, once their port is strict, and the TCP connections that Envoy
drains, which it would cut at a fixed time.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from dp.envoy.admin import Admin
from dp.host import status
from dp.host.connections import bypassing
from dp.host.desired import excluded_sources
from dp.host.sockets import ESTABLISHED, Socket, list_sockets
from dp.http.client import Failed
from dp.instance.status import BYPASSING_MAX, EXCLUDED_PORTS_MAX
from dp.transparent_proxy import record
from dp.transparent_proxy.rules import declared_ports
from dp.transparent_proxy.settings import Settings

LIST_S: Final = 2.0
# A drain begins when the new listener has received its filters.
WARMING_S: Final = 2.0
_DRAINING: Final = r"^listener_manager\.total_.*_draining$"
_INBOUNDS: Final = "/config_dump?resource=dynamic_listeners&name_regex=.*inbound.*"


class ConnectionMonitor:
    """Follows the connections to an installed host's applications.

    Attributes:
        applications: The applications as the control plane lists them.
        listeners_changed: Set whenever Envoy has updated a listener.
    """

    def __init__(self, settings: Settings, drain_time_s: float) -> None:
        self.applications: Sequence[Mapping[str, Any]] = ()
        self.listeners_changed = asyncio.Event()
        self._settings = settings
        self._drain_time_s = drain_time_s
        self._bypassing: list[Socket] = []
        # By cookie, the monotonic time from which the connection is closed.
        self._drained: dict[str, float] = {}

    def transition(self) -> str | None:
        """Return "joining" or "leaving" while calls to this host may not reach the proxy."""
        if status.LEAVING.exists():
            return "leaving"
        return "joining" if status.JOINING.exists() and not record.path().exists() else None

    def bypassing_callers(self) -> list[dict[str, Any]]:
        """Return both addresses and the inbound port of the connections from before the installation."""
        inbound_ports = {entry["port"]: entry["inboundPort"] for entry in self.applications}
        calls = {
            (str(found.peer.address), str(found.local.address), found.local.port) for found in self._bypassing
        }
        return [
            {"address": address, "destination": destination, "port": inbound_ports.get(port, port)}
            for address, destination, port in sorted(calls)[:BYPASSING_MAX]
        ]

    def excluded_outbound_ports(self) -> list[int]:
        """Return the ports that this host calls without its proxy."""
        return self._settings.redirect.outbound.exclude_ports[:EXCLUDED_PORTS_MAX]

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
        """Follow both kinds of connections until cancelled."""
        await asyncio.gather(self._follow_bypassing(), self._follow_drains(admin))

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

    async def _follow_drains(self, admin: Admin) -> None:
        checked_at = time.time()
        while True:
            await self.listeners_changed.wait()
            self.listeners_changed.clear()
            if all(entry.get("http", True) for entry in self.applications):
                continue
            with contextlib.suppress(Failed, OSError, ValueError, KeyError):
                # Short connections get a part of the drain time to finish by themselves.
                due = time.monotonic() + self._drain_time_s / 3
                listed = await asyncio.to_thread(list_sockets)
                await asyncio.sleep(WARMING_S)
                since, checked_at = checked_at, time.time()
                if any((await admin.statistics(_DRAINING)).values()):
                    _, dump = await admin.request("GET", _INBOUNDS)
                    ports = set(drained_ports(json.loads(dump), self.applications, since))
                    self._drained = dict.fromkeys(_from_envoy(listed, ports), due) | self._drained


def drained_ports(
    dump: Mapping[str, Any], applications: Sequence[Mapping[str, Any]], since: float
) -> Iterator[int]:
    """Yield the TCP application ports at which Envoy has begun to drain all connections since a Unix time."""
    by_port = {entry["inboundPort"]: entry for entry in applications if not entry["http"]}
    for listener in dump.get("configs", ()):
        active = listener.get("active_state")
        if active is None or datetime.fromisoformat(active["last_updated"]).timestamp() < since:
            continue
        entry = by_port.get(active["listener"]["address"]["socket_address"]["port_value"])
        # An update in place keeps the plaintext connections of a permissive port.
        if entry is not None and ("draining_state" in listener or not entry["permissive"]):
            yield entry["port"]


def _from_envoy(listed: Sequence[Socket], ports: set[int]) -> Iterator[str]:
    """Yield the cookies of the application's sockets whose other end belongs to this user, and so to Envoy."""
    own = {(found.local, found.peer) for found in listed if found.uid == os.geteuid()}
    for found in listed:
        if found.state == ESTABLISHED and found.local.port in ports and (found.peer, found.local) in own:
            yield found.cookie
