"""Closes connections from other machines that reached an application without passing its proxy."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_interface
from typing import Final, NamedTuple

from dp.transparent_proxy.programs import call, find

# ss compiles its filter for the kernel, which limits the length.
BATCH_SIZE: Final = 100


class Endpoint(NamedTuple):
    """One end of a TCP connection."""

    address: IPv4Address | IPv6Address
    port: int

    def __str__(self) -> str:
        return f"[{self.address}]:{self.port}" if self.address.version == 6 else f"{self.address}:{self.port}"


def close_bypassing(ports: Collection[int], excluded_sources: Sequence[str]) -> int:
    """Reset the connections to these ports that bypass the proxy, and return their number. Raises CannotInstall."""
    ss = [find("ss") or "ss", "--tcp", "--numeric", "--no-header"]
    at_ports = " or ".join(f"sport = :{port} or dport = :{port}" for port in ports)
    listed = call([*ss, "state", "connected", at_ports])
    matches = [
        f"( sport = :{port} and dst {peer} )" for port, peer in bypassing(listed, ports, excluded_sources)
    ]
    for start in range(0, len(matches), BATCH_SIZE):
        call([*ss, "--kill", " or ".join(matches[start : start + BATCH_SIZE])])
    return len(matches)


def bypassing(
    listed: str, ports: Collection[int], excluded_sources: Sequence[str]
) -> list[tuple[int, Endpoint]]:
    """Return the local port and the peer of each connection that bypasses the proxy.

    Args:
        listed: The output of ss, with lines such as `ESTAB 0 0 10.0.0.8:8080 10.0.0.9:41234`.
        ports: The application's ports. A redirected connection has Envoy's port instead.
        excluded_sources: The addresses and ranges that may bypass the proxy.
    """
    states = {}
    for line in listed.splitlines():
        state, _, _, local_text, peer_text, *_ = line.split()
        states[_parse(local_text), _parse(peer_text)] = state
    networks = [ip_interface(source).network for source in excluded_sources]
    found = []
    for (local, peer), state in states.items():
        if state != "ESTAB" or local.port not in ports:
            continue
        # Envoy may connect from the client's address, but then the other socket is on this host, too.
        if peer.address.is_loopback or (peer, local) in states:
            continue
        if not any(peer.address in network for network in networks):
            found.append((local.port, peer))
    return found


def _parse(text: str) -> Endpoint:
    host, _, port = text.rpartition(":")
    address = ip_address(host.partition("%")[0].strip("[]"))
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        return Endpoint(address.ipv4_mapped, int(port))
    return Endpoint(address, int(port))
