"""Probes the ingresses of other zones from the leader, so that a blocked failover is reported before it is needed.

While a MeshMultiZoneService has local instances, no proxy connects to the other zones. Only the analyzer
`failover-broken` reads the result: the control plane's network may differ from the proxies', so it never moves traffic.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import Awaitable, Iterable, Sequence
from typing import NamedTuple

from cp.runtime.reconciliation.controller import Context, Controller, suffix_of
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.proxies.host_addresses import ips_of
from mesh.proxies.ingress_addresses import advertised_addresses
from mesh.records import UNREACHABLE_ZONES
from mesh.records.record import RECORD_KIND
from mesh.resource import ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore.types import Delete, Key

INTERVAL_S = 30.0
# After a failure, so that a warning disappears soon after its repair.
RETRY_S = 5.0
CONNECT_TIMEOUT_S = 3.0
# Another zone chooses its addresses, and must not make this one scan a network.
ADDRESSES_MAX = 8
CAUSE = "reachability of zone ingresses"
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)

Address = tuple[str, int]


class _Round(NamedTuple):
    """The result of probing all zones of a mesh once.

    Attributes:
        failed: The zones in which no ingress responded.
        unreachable: The zones that also failed in the previous round, sorted. A restart fails only one round.
        expires_at: The event-loop time of the next round.
    """

    failed: set[str]
    unreachable: list[str]
    expires_at: float


class IngressProbes:
    """The controller's state: the last round of each mesh that has a MeshMultiZoneService."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._rounds: dict[str, _Round] = {}

    def reconcile(self, mesh: str, view: View, now: float) -> Result | Awaitable[Result]:
        """Record the last round until it expires, and then probe again."""
        if not view.list("MeshMultiZoneService", mesh):
            self._rounds.pop(mesh, None)
            return _write_for(view, mesh, [])
        # A new leader continues from its predecessor's result.
        recorded = UNREACHABLE_ZONES.get(view, mesh) or []
        last = self._rounds.setdefault(mesh, _Round(set(recorded), recorded, now + INTERVAL_S))
        if now < last.expires_at:
            return _write_for(view, mesh, last.unreachable) or last.expires_at
        return self._probe(mesh, _remote_ingresses(view, mesh, self._context.config.multizone.zone.name))

    async def _probe(self, mesh: str, ingresses: dict[str, list[Address]]) -> float:
        results = await asyncio.gather(*map(_any_accepts, ingresses.values()))
        failed = {zone for zone, accepts in zip(ingresses, results, strict=True) if not accepts}
        unreachable = sorted(failed & self._rounds[mesh].failed)
        now = asyncio.get_running_loop().time()
        self._rounds[mesh] = _Round(failed, unreachable, now + (RETRY_S if failed else INTERVAL_S))
        return now


def _remote_ingresses(view: View, mesh: str, own_zone: str) -> dict[str, list[Address]]:
    ingresses = {}
    for zone, advertised in advertised_addresses(view, mesh).items():
        resolved = sorted((ip, port) for host, port in advertised for ip in ips_of(view, host))
        if resolved and zone not in ("", own_zone):
            ingresses[zone] = resolved[:ADDRESSES_MAX]
    return ingresses


async def _any_accepts(addresses: Sequence[Address]) -> bool:
    for address in addresses:
        if await _accepts(address):
            return True
    return False


async def _accepts(address: Address) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET) as probe:
            probe.setblocking(False)
            # With a delayed ACK, the reset comes first, so the ingress does not count a failed connection.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(probe, address)
    except OSError:
        return False
    return True


def _write_for(view: View, mesh: str, zones: list[str]) -> Writes | None:
    if zones == (UNREACHABLE_ZONES.get(view, mesh) or []):
        return None
    key = UNREACHABLE_ZONES.key(mesh)
    write = put_of(UNREACHABLE_ZONES.resource(zones, mesh)) if zones else Delete(Key(*key))
    return Writes((write,), (require_unchanged(view, key),), CAUSE)


def _mesh_of(state: object, key: ResourceKey, view: View) -> Iterable[str]:
    return (key.mesh,)


CONTROLLER = Controller(
    name="ingress-probes",
    mode="zone",
    state=IngressProbes,
    watches={"MeshMultiZoneService": _mesh_of, RECORD_KIND: suffix_of(UNREACHABLE_ZONES)},
    reconcile=IngressProbes.reconcile,
)
