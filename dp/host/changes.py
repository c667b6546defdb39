"""Notices when something that the redirection depends on may have changed, without starting a program.

The kernel announces changes of nftables, routes and addresses over netlink. It announces none of the legacy iptables
or of listening sockets, and files such as resolv.conf are symbolic links that others replace. So these are compared
with their last state, which takes a few system calls.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import socket
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from dp.host.sockets import list_listeners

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
_LIBC: Final = ctypes.CDLL(None)
# IPT_SO_GET_INFO fills a struct ipt_getinfo: the table's name, the offsets of its chains, and its size.
_GET_INFO: Final = 64
_INFO: Final = struct.Struct("32s52x")
_LEGACY_FAMILIES: Final = {
    "/proc/thread-self/net/ip_tables_names": (socket.AF_INET, socket.IPPROTO_IP),
    "/proc/thread-self/net/ip6_tables_names": (socket.AF_INET6, socket.IPPROTO_IPV6),
}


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
    return {listener.cookie for listener in listeners}


def _file_version(path: str | Path) -> tuple[int, int, int] | None:
    try:
        state = os.stat(path)
    except OSError:
        return None
    return state.st_ino, state.st_size, state.st_ctime_ns


def _legacy_tables() -> Iterator[bytes]:
    """Yield the layout of each table of the legacy iptables. Adding or deleting a rule changes it."""
    for listing, (family, level) in _LEGACY_FAMILIES.items():
        # A kernel without these tables has no such file.
        with contextlib.suppress(OSError), open(listing, "rb") as names:
            for name in names.read().split():
                yield _table_info(family, level, name)


def _table_info(family: socket.AddressFamily, level: int, name: bytes) -> bytes:
    info = ctypes.create_string_buffer(_INFO.pack(name), _INFO.size)
    # Python's getsockopt cannot pass the table's name to the kernel.
    with socket.socket(family) as control:
        _LIBC.getsockopt(control.fileno(), level, _GET_INFO, info, ctypes.byref(ctypes.c_uint(_INFO.size)))
    return info.raw
