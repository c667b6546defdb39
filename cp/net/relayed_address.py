"""The IP address of a client whose connection is relayed to gRPC over a Unix socket.

gRPC only reports the peer address of a connection. The relay therefore binds its end of the Unix socket to an
abstract name (https://man7.org/linux/man-pages/man7/unix.7.html) that contains the address of the client.
"""

from __future__ import annotations

import itertools
import os
from urllib.parse import unquote

from xds.server.addresses import plain_address

_PREFIX = "raftmesh-relay"
_numbers = itertools.count(1)


def socket_name(client: str) -> bytes:
    """Return a unique socket name for a connection. client: the client's IP address, e.g. "10.0.0.7"."""
    return f"\0{_PREFIX}|{client}|{os.getpid()}|{next(_numbers)}".encode()


def name_of(peer: str) -> bytes:
    """Return the socket name of a relayed connection, from gRPC's `peer()`."""
    return b"\0" + unquote(peer.partition(":")[2]).encode()


def client_of(peer: str) -> str:
    """Return the client's IP address, from gRPC's `peer()`; "" if the connection was not relayed."""
    scheme, _, name = peer.partition(":")
    parts = unquote(name).split("|")
    if scheme != "unix-abstract" or parts[0] != _PREFIX:
        return ""
    return plain_address(parts[1])
