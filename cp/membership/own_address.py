"""Determines the address that a replica states to its peers, and publishes for its clients.

It is `raft.advertise`, unless that is an IP address which this host once had, and has lost. A DNS name, or an address
that was never the host's own because a router translates it, is always used. All functions block.
"""

import contextlib
from pathlib import Path

from cp.pki.certificates.own_names import default_address, is_routable, own_addresses, source_address
from cp.runtime.settings.member import member_dir, seeds_of
from cp.runtime.settings.schema import Config
from raftmesh_base.private_files import write_private
from raftstore.log.data_directory import read_addresses
from raftstore.net.sockets import host_port
from raftstore.settings import parse_address


def current_address(config: Config) -> str:
    """Return the HOST:PORT at which a member is now. Raises OSError."""
    advertised = config.raft.advertise
    host, port = parse_address("raft.advertise", advertised)
    marker = member_dir(config) / "local-address"
    was_local = _read(marker) == host
    if host in own_addresses():
        if not was_local:
            write_private(marker, host.encode())
        return advertised
    detected = detect_host(config) if was_local else ""
    # At boot, the host may have no address yet.
    return host_port(detected, port) if detected else advertised


def detect_host(config: Config) -> str:
    """Return the IP address from which this host reaches its cluster; "" if it only has a loopback address."""
    peers = read_addresses(config.raft.data_dir)
    peers.pop(config.raft.node_id, None)
    for destination in (*seeds_of(config), *peers.values()):
        source = source_address(parse_address("peer", destination)[0])
        if is_routable(source):
            return source
    default = default_address()
    return default if is_routable(default) else ""


def _read(path: Path) -> str:
    with contextlib.suppress(FileNotFoundError):
        return path.read_text()
    return ""
