"""Normalize the IP addresses of clients, for logs and for per-address limits."""

from __future__ import annotations

import ipaddress


def plain_address(client: str) -> str:
    """Return an IP address without its IPv6 scope ID. An IPv4-mapped address is returned in its IPv4 form."""
    address = ipaddress.ip_address(client.partition("%")[0])
    mapped = address.ipv4_mapped if address.version == 6 else None
    return str(mapped or address)


def network_of(client: str) -> str:
    """Return the key under which per-address limits count a client: its IPv4 address, or its IPv6 /64 network.

    A single IPv6 host may own a whole /64. An unknown address ("") is returned unchanged.
    """
    if ":" not in client:
        return client
    if mapped := ipaddress.IPv6Address(
        client.partition("%")[0]
    ).ipv4_mapped:  # an IPv4 client of a dual-stack socket
        return str(mapped)
    return str(ipaddress.ip_network((int(ipaddress.ip_address(client.partition("%")[0])), 64), strict=False))
