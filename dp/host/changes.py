"""Notices when something that the redirection depends on may have changed, without starting a program.

The kernel announces changes of nftables, routes and addresses over netlink. It announces none of the legacy iptables
or of listening sockets, and files such as resolv.conf are symbolic links that others replace. So these are compared
with their last state, which takes a few system calls.
"""

import contextlib
import ctypes
import hashlib
import os
import select
import socket
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from dp.linux.sockets import list_listeners

_NETLINK_NETFILTER: Final = 12
# The multicast groups in linux/netfilter/nfnetlink.h and linux/rtnetlink.h.
_GROUPS: Final = {
    _NETLINK_NETFILTER: {"nftables": 7},
    socket.NETLINK_ROUTE: {
        "link": 1,
        "IPv4 address": 5,
        "IPv4 route": 7,
        "IPv4 rule": 8,
        "IPv6 address": 9,
        "IPv6 route": 11,
        "IPv6 rule": 19,
    },
}
_ANY_PORT: Final = 0
_MESSAGES_MAX: Final = 10_000
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# IPT_SO_GET_INFO fills a struct ipt_getinfo, which begins with the table's name and ends with the size of its rules.
_GET_INFO: Final = 64
_INFO: Final = struct.Struct("32s48xI")
# IPT_SO_GET_ENTRIES fills a struct ipt_get_entries, in which the rules follow the table's name and their size.
_GET_ENTRIES: Final = 65
_ENTRIES_HEADER: Final = struct.Struct("32sI4x")
_COUNTERS_BYTES: Final = 16


class _LegacyFamily(NamedTuple):
    """The kernel's interface to the legacy tables of one IP version.

    Attributes:
        listing: The file with the names of the tables.
        rule_header: A struct ipt_entry or ip6t_entry, of which only the rule's length is read. It ends with the
            counters.
    """

    listing: str
    family: socket.AddressFamily
    level: int
    rule_header: struct.Struct


_LEGACY_FAMILIES: Final = (
    _LegacyFamily(
        listing="/proc/thread-self/net/ip_tables_names",
        family=socket.AF_INET,
        level=socket.IPPROTO_IP,
        rule_header=struct.Struct("90xH20x"),
    ),
    _LegacyFamily(
        listing="/proc/thread-self/net/ip6_tables_names",
        family=socket.AF_INET6,
        level=socket.IPPROTO_IPV6,
        rule_header=struct.Struct("142xH24x"),
    ),
)


class HostChanges:
    """Watches the network namespace of the calling thread."""

    def __init__(self) -> None:
        self._subscriptions: list[socket.socket] = []
        self._is_blind = False
        self._snapshot: object = None
        for protocol, groups in _GROUPS.items():
            try:
                self._subscriptions.append(_subscribe(protocol, groups.values()))
            except OSError:
                # A sandbox may forbid netlink, and then any moment may bring a change.
                self._is_blind = True

    def has_changed(self, files: Iterable[str | Path]) -> bool:
        """Return whether the host or one of these files may have changed since the last call."""
        is_notified = self._discard_notifications()
        before = self._snapshot
        try:
            self._snapshot = ([_file_version(path) for path in files], _listeners(), list(_legacy_tables()))
        except OSError:
            return True
        return is_notified or self._is_blind or self._snapshot != before

    def _discard_notifications(self) -> bool:
        """Return whether the kernel has announced anything."""
        readable, _, _ = select.select(self._subscriptions, [], [], 0)
        for subscription in readable:
            for _ in range(_MESSAGES_MAX):
                try:
                    subscription.recv(1)
                except BlockingIOError:
                    break
                except OSError:
                    continue  # the buffer has overflowed, which also means a change
        return bool(readable)


def _subscribe(protocol: int, groups: Iterable[int]) -> socket.socket:
    subscription = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
    try:
        subscription.bind((0, sum(1 << (group - 1) for group in groups)))
    except OSError:
        subscription.close()
        raise
    return subscription


def _listeners() -> set[str]:
    listeners = list_listeners(socket.AF_INET, _ANY_PORT)
    with contextlib.suppress(FileNotFoundError):  # a kernel without IPv6
        listeners += list_listeners(socket.AF_INET6, _ANY_PORT)
    # No rule depends on a loopback port, and the runner opens one whenever it probes the rules.
    return {listener.cookie for listener in listeners if not listener.local.address.is_loopback}


def _file_version(path: str | Path) -> tuple[int, int, int] | None:
    try:
        state = os.stat(path)
    except OSError:
        return None
    return state.st_ino, state.st_size, state.st_ctime_ns


def _legacy_tables() -> Iterator[bytes]:
    """Yield a digest of each table of the legacy iptables."""
    for legacy in _LEGACY_FAMILIES:
        # A kernel without these tables has no such file.
        with contextlib.suppress(FileNotFoundError), open(legacy.listing, "rb") as names:
            for name in names.read().split():
                yield hashlib.sha256(_read_rules(legacy, name)).digest()


def _read_rules(legacy: _LegacyFamily, table: bytes) -> bytearray:
    """Return a table's rules, with their counters set to zero. Raises OSError, also if it is replaced meanwhile."""
    _, size = _INFO.unpack(_get_option(legacy, _GET_INFO, _INFO.pack(table, 0)))
    response = _get_option(legacy, _GET_ENTRIES, _ENTRIES_HEADER.pack(table, size) + bytes(size))
    rules = bytearray(response[_ENTRIES_HEADER.size :])
    offset = 0
    while offset < size:
        (length,) = legacy.rule_header.unpack_from(rules, offset)
        # Otherwise each packet would look like a change.
        header_end = offset + legacy.rule_header.size
        rules[header_end - _COUNTERS_BYTES : header_end] = bytes(_COUNTERS_BYTES)
        offset += length
    return rules


def _get_option(legacy: _LegacyFamily, option: int, request: bytes) -> bytes:
    """Call getsockopt with an initialized buffer, which Python's own cannot do. Raises OSError."""
    buffer = ctypes.create_string_buffer(request, len(request))
    length = ctypes.c_uint(len(request))
    with socket.socket(legacy.family) as control:
        if _LIBC.getsockopt(control.fileno(), legacy.level, option, buffer, ctypes.byref(length)):
            raise OSError(ctypes.get_errno(), "cannot read a table of the legacy iptables")
    return buffer.raw
