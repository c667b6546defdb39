"""Free ports for listeners that another process opens shortly after.

A port that the kernel assigned (bind to 0) and that was closed again may be reused by any outgoing connection,
because those use the same range (`ip_local_port_range`, ip(7)): the listener then fails with "address already in
use" once in a few thousand times. So `free_ports` are below that range, where a port is only used on request, and a
`reserved_port` is not closed.
"""

import contextlib
import os
import socket
from collections.abc import Container, Iterable, Iterator
from pathlib import Path

EPHEMERAL = Path("/proc/sys/net/ipv4/ip_local_port_range")
ADDRESSES_IPV6 = Path("/proc/net/if_inet6")
# Above the well-known ports of services, including those of Kuma.
LOWEST = 20_000
# "1/3": use only the second of three parts of the range. Tests that run side by side then never get the same port.
PART = "FREE_PORTS_PART"
# Where the next search begins. At random first, so that two processes rarely get the same port.
_next = int.from_bytes(os.urandom(4))


def free_ports(count: int) -> list[int]:
    """Return distinct free ports. The search continues after those of the last call, which may still be unbound.

    Raises OSError if there are fewer.
    """
    global _next
    beyond = _first_ephemeral()
    span = range(LOWEST, beyond) if beyond > LOWEST + 1000 else range(LOWEST, 65_536)
    part, parts = map(int, os.environ.get(PART, "0/1").split("/"))
    span = span[len(span) * part // parts : len(span) * (part + 1) // parts]
    start = _next % len(span)
    ports = free_among((*span[start:], *span[:start]), count)
    _next = span.index(ports[-1]) + 1 if ports else start
    return ports


def free_among(candidates: Iterable[int], count: int) -> list[int]:
    """The first `count` candidates without a listener. All are held open until the end, so none is returned twice."""
    free: list[int] = []
    with contextlib.ExitStack() as held:
        for port in candidates:
            if len(free) == count:
                return free
            probe = held.enter_context(socket.socket())
            with contextlib.suppress(OSError):  # in use
                probe.bind(("", port))
                free.append(port)
    if len(free) < count:
        raise OSError(f"ports: only {len(free)} of {count} required ones are free")
    return free


def free_port() -> int:
    """Return one free port. Raises OSError."""
    return free_ports(1)[0]


@contextlib.contextmanager
def reserved_port(unless: Container[int] = ()) -> Iterator[int]:
    """Reserve a free port inside the block. Raises OSError.

    A listener that sets SO_REUSEADDR, as Envoy does, can still bind it, because the reservation does not listen.

    Args:
        unless: Ports to avoid, because other listeners will open them later.
    """
    while True:
        with socket.socket() as reservation:
            reservation.bind(("", 0))
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            port = reservation.getsockname()[1]
            if port not in unless:
                yield port
                return


def _first_ephemeral() -> int:
    try:
        return int(EPHEMERAL.read_text().split()[0])
    except OSError, ValueError, IndexError:
        return 32_768  # Linux's default


def can_bind(address: str) -> bool:
    """Return whether an IP address is assigned in this thread's network namespace."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def has_ipv6() -> bool:
    """Return whether this host has an IPv6 address that other hosts can reach, if only on the same link."""
    return bool(_ipv6_addresses())


def has_routable_ipv6() -> bool:
    """Return whether this host has an IPv6 address other than the link-local one that Linux gives each interface."""
    return any(not address.startswith("fe80") for address in _ipv6_addresses())


def _ipv6_addresses() -> list[str]:
    """Return the addresses of all interfaces but the loopback, in hexadecimal digits."""
    try:
        rows = [line.split() for line in ADDRESSES_IPV6.read_text().splitlines()]
    except OSError:
        return []
    return [row[0] for row in rows if row[-1] != "lo"]


def any_address() -> str:
    """Return the address at which a socket accepts connections of all families that this host has."""
    return "::" if has_ipv6() else "0.0.0.0"
