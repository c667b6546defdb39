"""One worker's table of plaintext callers. Pure; times are Unix seconds.

A proxy reports only on its own services. The times merge by their maximum, so workers can copy each other's entries.
"""

from __future__ import annotations

import copy
import re
from collections import Counter

from mesh.proxies.identity import caller_name
from mesh.proxies.installed_hosts import host_at, is_in_transition, stream_of
from mesh.resource import Resource
from mesh.view import View
from observe.traffic import limits
from observe.traffic.edges import PlaintextCall, Sighting
from xds.envoy.messages.traffic_stats import CONNECTED
from xds.types import STAT_SCOPE

COUNTER_PREFIX = f"{STAT_SCOPE}.plain.k."
_FIELDS = re.compile(r"([0-9]{1,5});([0-9a-f:.]{2,45});(\w+)")


class Sightings:
    """The plaintext callers that one worker knows.

    Attributes:
        added: How often a new caller got an entry.
        revision: A number that grows with each sighting.
    """

    def __init__(self) -> None:
        self.added = 0
        self.revision = 0
        self._entries: dict[PlaintextCall, Sighting] = {}
        # The number of entries by mesh and service, and by mesh, service and port.
        self._sizes: Counter[tuple[object, ...]] = Counter()

    def note(self, call: PlaintextCall, sighting: Sighting) -> None:
        """Record a sighting. At a limit it loses its address, so that it still keeps the port from becoming strict."""
        if call not in self._entries and self._is_full(call, 1):
            call = call._replace(address="")
        if call not in self._entries:
            if self._is_full(call, 2):
                return
            self._sizes.update((call[:2], call[:3]))
            self.added += 1
        self._entries[call] = sighting.merged(self._entries.get(call))
        self.revision += 1

    def _is_full(self, call: PlaintextCall, factor: int) -> bool:
        if len(self._entries) >= factor * limits.PLAINTEXT_MAX:
            return True
        return self._sizes[call[:2]] >= factor * limits.PLAINTEXT_PER_SERVICE_MAX

    def note_counter(self, view: View, server: Resource, name: str, now: float) -> None:
        """Record the caller in the name of a proxy's counter `plain`."""
        if match := _FIELDS.fullmatch(name.removeprefix(COUNTER_PREFIX)):
            # The callers of a joining or leaving host are told to send plaintext.
            is_new = match[3] == CONNECTED and not is_in_transition(view, server)
            self._note_at(view, server, int(match[1]), match[2], Sighting(now, now if is_new else 0.0))

    def note_bypassing(self, view: View, server: Resource, now: float) -> None:
        """Record the callers whose connections are older than a proxy, as its runner has reported them."""
        instance = stream_of(view, server).instance
        for caller in instance.bypassing if instance else ():
            self._note_at(view, server, caller.port, caller.address, Sighting(active=now, bypassing=now))

    def note_rejection(self, view: View, server: Resource, port: int, address: str, now: float) -> None:
        """Record a client that a strict port has rejected, if direct access would help it."""
        if host_at(view, server.mesh, address) is not None:
            self._note_at(view, server, port, address, Sighting(rejected=now))

    def _note_at(self, view: View, server: Resource, port: int, address: str, sighting: Sighting) -> None:
        if server.kind != "Dataplane":
            return
        services = (inbound.service for inbound in server.spec.networking.inbound if inbound.port == port)
        call = PlaintextCall(server.mesh, next(services, "") or caller_name(server), port, address)
        is_crowded = call not in self._entries and self._sizes[call[:3]] >= limits.OUTSIDERS_PER_PORT_MAX
        # The clients of a public port must not displace the hosts of the mesh.
        if is_crowded and host_at(view, server.mesh, address) is None:
            call = call._replace(address="")
        self.note(call, sighting)

    def since(self, time: float, mesh: str = "") -> list[tuple[PlaintextCall, Sighting]]:
        """Return the callers that were seen after a time, in one mesh or in all."""
        return [
            (call, seen)
            for call, seen in self._entries.items()
            if max(seen) > time and mesh in ("", call.mesh)
        ]

    def expire(self, until: float) -> None:
        """Forget the callers that were not seen after a time."""
        self._entries = dict(self.since(until))
        self._sizes = Counter(key for call in self._entries for key in (call[:2], call[:3]))

    def snapshot(self) -> Sightings:
        """Return a read-only copy that later reports do not change."""
        snapshot = copy.copy(self)
        snapshot._entries = self._entries.copy()
        return snapshot
