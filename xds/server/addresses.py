"""IP addresses of clients, in the forms that limits and logs use."""

from __future__ import annotations

import ipaddress


def plain_address(client: str) -> str:
    """Return an IP address without its scope; IPv4 as such, also if it comes from a socket for both versions."""
    address = ipaddress.ip_address(client.partition("%")[0])
    mapped = address.ipv4_mapped if address.version == 6 else None
    return str(mapped or address)


def network_of(client: str) -> str:
    """Return what one client may have: its IPv4 address, or the /64 of its IPv6 address; "" stays ""."""
    if ":" not in client:
        return client
    if mapped := ipaddress.IPv6Address(
        client.partition("%")[0]
    ).ipv4_mapped:  # from a socket for both versions
        return str(mapped)
    return str(ipaddress.ip_network((int(ipaddress.ip_address(client.partition("%")[0])), 64), strict=False))
