"""Probes the ingresses of other zones from the leader, so that a blocked failover is reported before it is needed.

While a MeshMultiZoneService has local instances, no proxy connects to the other zones. Only the analyzer
`failover-broken` reads the result: the control plane's network may differ from the proxies', so it never moves traffic.
"""

import asyncio
import contextlib
import socket
import ssl
import struct
from collections.abc import Awaitable, Iterable, Sequence
from typing import NamedTuple, TypedDict

import msgspec

from cp.runtime.reconciliation.controller import Context, Controller, suffix_of
from cp.runtime.reconciliation.reconciler import Result, Writes
from cp.runtime.settings.federation import zone_name
from mesh.kinds.services.slots import slot_table_in
from mesh.proxies.host_addresses import ips_of
from mesh.proxies.ingress_addresses import PROBE_SNI, advertised_addresses, members_by_zone
from mesh.records import UNREACHABLE_ZONES
from mesh.records.record import RECORD_KIND
from mesh.resource import ResourceKey
from mesh.view import View

INTERVAL_S = 30.0
# After a failure, so that a warning disappears soon after its repair.
RETRY_S = 5.0
CONNECT_TIMEOUT_S = 3.0
# Another zone chooses its addresses, and must not make this one scan a network.
ADDRESSES_MAX = 8
CAUSE = "reachability of zone ingresses"
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)

_RESPONSE_BYTES_MAX = 1024

type Address = tuple[str, int]


class _Ingresses(NamedTuple):
    """The addresses that a zone advertises.

    Attributes:
        identify: Whether its ingresses respond to PROBE_SNI. Those of Kuma do not.
    """

    zone: str
    addresses: list[Address]
    identify: bool


class _Response(TypedDict):
    zone: str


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
        return self._probe(mesh, _remote_ingresses(view, mesh, zone_name(self._context.config, view)))

    async def _probe(self, mesh: str, zones: Sequence[_Ingresses]) -> float:
        results = await asyncio.gather(*map(_any_responds, zones))
        failed = {ingresses.zone for ingresses, responds in zip(zones, results, strict=True) if not responds}
        unreachable = sorted(failed & self._rounds[mesh].failed)
        now = asyncio.get_running_loop().time()
        self._rounds[mesh] = _Round(failed, unreachable, now + (RETRY_S if failed else INTERVAL_S))
        return now


def _remote_ingresses(view: View, mesh: str, own_zone: str) -> list[_Ingresses]:
    zones_with_slots = {
        zone
        for service in view.list("MeshMultiZoneService", mesh)
        for zone, members in members_by_zone(view, service).items()
        if any(slot_table_in(member.labels) for member in members)
    }
    zones = []
    for zone, advertised in advertised_addresses(view, mesh).items():
        resolved = sorted((ip, port) for host, port in advertised for ip in ips_of(view, host))
        if resolved and zone not in ("", own_zone):
            zones.append(_Ingresses(zone, resolved[:ADDRESSES_MAX], identify=zone in zones_with_slots))
    return zones


async def _any_responds(ingresses: _Ingresses) -> bool:
    for address in ingresses.addresses:
        with contextlib.suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                with await _connect(address) as probe:
                    if not ingresses.identify or await _zone_behind(probe) == ingresses.zone:
                        return True
    return False


async def _connect(address: Address) -> socket.socket:
    probe = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
    try:
        probe.setblocking(False)
        # With a delayed ACK, the reset comes first, so the ingress does not count an empty connection as failed.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        await asyncio.get_running_loop().sock_connect(probe, address)
    except BaseException:
        probe.close()
        raise
    return probe


async def _zone_behind(probe: socket.socket) -> str:
    """Return the zone whose ingress a socket is connected to. Raises msgspec.DecodeError if the peer is no ingress."""
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(probe, _client_hello())
    return msgspec.json.decode(await loop.sock_recv(probe, _RESPONSE_BYTES_MAX), type=_Response)["zone"]


def _client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client = context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=PROBE_SNI)
    with contextlib.suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()


def _write_for(view: View, mesh: str, zones: list[str]) -> Writes | None:
    if zones == (UNREACHABLE_ZONES.get(view, mesh) or []):
        return None
    record = UNREACHABLE_ZONES.resource(zones, mesh) if zones else None
    return Writes.of(view, {UNREACHABLE_ZONES.key(mesh): record}, CAUSE)


def _mesh_of(state: object, key: ResourceKey, view: View) -> Iterable[str]:
    return (key.mesh,)


CONTROLLER = Controller(
    name="ingress-probes",
    mode="zone",
    state=IngressProbes,
    watches={"MeshMultiZoneService": _mesh_of, RECORD_KIND: suffix_of(UNREACHABLE_ZONES)},
    reconcile=IngressProbes.reconcile,
)
