"""The names and addresses of this host, for which a self-signed certificate is valid."""

import array
import contextlib
import fcntl
import ipaddress
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

# See netdevice(7). An entry has the interface's name, the family and the port (2 bytes each), and the address.
SIOCGIFCONF = 0x8912
ENTRY_BYTES = 40 if struct.calcsize("P") == 8 else 32
ADDRESS = slice(20, 24)
INTERFACES_MAX = 256
# See RFC 5014.
IPV6_ADDR_PREFERENCES = 72
IPV6_PREFER_SRC_PUBLIC = 2


def own_names() -> list[str]:
    """localhost, the host name, and the addresses of all interfaces."""
    hostname = socket.gethostname()
    found = {"127.0.0.1", "::1", *own_addresses()}
    with contextlib.suppress(OSError):  # the host name may not resolve
        found |= {str(info[4][0]).partition("%")[0] for info in socket.getaddrinfo(hostname, None)}
    names = [hostname] if hostname.isascii() and hostname != "localhost" else []
    return ["localhost", *names, *sorted(found)]


def own_addresses() -> set[str]:
    """Return the IP addresses of all interfaces."""
    found: set[str] = set()
    for addresses in (_ipv4, _ipv6):
        # The kernel may lack one of the protocols.
        with contextlib.suppress(OSError):
            found.update(addresses())
    return found


def source_address(destination: str) -> str:
    """Return the address from which this host reaches another, or "" without a route. No packet is sent."""
    try:
        family, kind, _, _, target = socket.getaddrinfo(destination, 9, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as unused:
            # A temporary IPv6 address is replaced each day. The option fails for IPv4.
            with contextlib.suppress(OSError):
                unused.setsockopt(socket.IPPROTO_IPV6, IPV6_ADDR_PREFERENCES, IPV6_PREFER_SRC_PUBLIC)
            unused.connect(target)
            return str(unused.getsockname()[0])
    except OSError:
        return ""


def default_address() -> str:
    """Return the address of the default route, else that of the first interface, else the loopback address."""
    # These networks are reserved for documentation, so only a default route leads there.
    candidates = [source_address("203.0.113.1"), source_address("2001:db8::1")]
    with contextlib.suppress(OSError):
        candidates += _ipv4()
        candidates += _ipv6()
    return next(filter(is_routable, candidates), "127.0.0.1")


def is_routable(host: str) -> bool:
    """Return whether other machines could reach this IP address; False for ""."""
    if not host:
        return False
    address = ipaddress.ip_address(host)
    return not (address.is_loopback or address.is_link_local)


def _ipv4() -> Iterator[str]:
    entries = array.array("B", bytes(ENTRY_BYTES * INTERFACES_MAX))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        request = struct.pack("iP", len(entries), entries.buffer_info()[0])
        length, _ = struct.unpack("iP", fcntl.ioctl(any_socket, SIOCGIFCONF, request))
    for start in range(0, length, ENTRY_BYTES):
        yield socket.inet_ntoa(entries[start : start + ENTRY_BYTES][ADDRESS].tobytes())


def _ipv6() -> Iterator[str]:
    for line in Path("/proc/net/if_inet6").read_text().splitlines():
        address = ipaddress.IPv6Address(bytes.fromhex(line.split()[0]))
        if not address.is_link_local:  # clients on other hosts cannot name the interface
            yield str(address)
