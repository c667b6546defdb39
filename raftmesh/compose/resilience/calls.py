"""Derives the graph of an application's dependencies from the packets of its containers. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from raftmesh.compose.resilience.injector import FLOWS_MAX, Flow

EXTERNAL = "@external"
"""Every address outside the project. No service can have this name."""
_DNS_PORT = 53
# A call whose rate the check raises by less than this factor is made without it, too.
_CAUSED_RATE_FACTOR = 1.5


class Call(Struct, frozen=True, order=True, rename="camel"):
    """The TCP traffic from one service to a port of another.

    Attributes:
        is_background: It is as busy without the check, like a heartbeat or a worker that polls.
        is_one_way: The callee has sent no data.
    """

    caller: str
    callee: str
    port: int
    is_background: bool = False
    is_one_way: bool = False


class Period(NamedTuple):
    """A time of observation, with the number of packets by namespace and flow."""

    seconds: float
    packets: Mapping[tuple[str, Flow], int]


class Graph(Struct, frozen=True, rename="camel"):
    """The dependencies of an application.

    Attributes:
        entry_points: The services that were called from outside the project, as by the check.
        untested: A sentence for each call that gets no faults.
    """

    services: list[str] = []
    calls: list[Call] = []
    entry_points: list[str] = []
    untested: list[str] = []

    def callers_of(self, service: str) -> set[str]:
        """Return the other services that call a service, directly or through others."""
        found = {service}
        while further := {call.caller for call in self.calls if call.callee in found} - found:
            found |= further
        return found - {service}

    def callees_first(self, services: Iterable[str]) -> list[str]:
        """Sort services so that each follows those that it calls, unless they call each other."""
        return sorted(services, key=lambda service: (-len(self.callers_of(service)), service))


def build_graph(
    services: Sequence[str], owners: Mapping[str, str], idle: Period, busy: Sequence[Period]
) -> Graph:
    """Return the calls that occurred in each of the periods in which the check ran.

    Args:
        owners: The service of each namespace and address of the project; "" for those of the control plane.
        idle: A period without the check.
    """
    rounds = [_count(period, owners, "request", "response") for period in busy]
    without_check = _count(idle, owners, "request", "response")
    packets: Counter[tuple[str, Flow]] = Counter()
    for period in busy:
        packets.update(period.packets)
    whole = Period(sum(period.seconds for period in busy), packets)
    answered = _count(whole, owners, "response")

    calls = []
    untested = []
    for link, count in sorted(_count(whole, owners, "request", "response").items()):
        if all(link in seen for seen in rounds):
            is_background = count / whole.seconds < _CAUSED_RATE_FACTOR * without_check[link] / idle.seconds
            calls.append(Call(*link, is_background=is_background, is_one_way=link not in answered))
        else:
            # A fault would probably not meet it.
            untested.append(
                "{} calls {}:{} too rarely for a fault; raise --duration to test it".format(*link)
            )
    datagrams = {link[:2] for link in _count(whole, owners, "datagram") if link[1:] != (EXTERNAL, _DNS_PORT)}
    untested += [
        f"{caller} sends UDP to {callee}, but only TCP calls get faults"
        for caller, callee in sorted(datagrams)
    ]
    for namespace, count in Counter(
        namespace for namespace, flow in packets if flow.kind == "request"
    ).items():
        if count >= FLOWS_MAX:
            untested.append(
                f"{owners.get(namespace)} calls over {FLOWS_MAX} addresses and ports; the rest is not tested"
            )
    entry_points = {service for service, peer, _ in _count(whole, owners, "incoming") if peer == EXTERNAL}
    return Graph(services=list(services), calls=calls, entry_points=sorted(entry_points), untested=untested)


def _count(period: Period, owners: Mapping[str, str], *kinds: str) -> Counter[tuple[str, str, int]]:
    """Return the packets of some kinds of flow, by the observed service, its peer and the port."""
    packets: Counter[tuple[str, str, int]] = Counter()
    for (namespace, flow), count in period.packets.items():
        peer = owners.get(flow.peer, EXTERNAL)
        if flow.kind in kinds and peer and owners.get(namespace):
            packets[owners[namespace], peer, flow.port] += count
    return packets
