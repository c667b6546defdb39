"""Preflight checks, which run before a proxy is installed on a host."""

import asyncio
import contextlib
import logging
import os
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Iterable
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

from dp.control_plane import fetch_bootstrap
from dp.envoy.bootstrap import Bootstrap
from dp.envoy.process import envoy_version, find_envoy
from dp.errors import BadInput
from dp.options import Options
from dp.ports import can_bind

# ProtectHome and PrivateTmp of the unit hide these from the proxy.
HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
RUNS_S: Final = 30.0
# See RFC 5014.
_IPV6_ADDR_PREFERENCES: Final = 72
_IPV6_PREFER_SRC_PUBLIC: Final = 2


class Route(NamedTuple):
    """The network route to a control plane.

    Attributes:
        own: This host's source address on the route.
        is_here: Whether the control plane runs on this host.
    """

    own: str
    is_here: bool


def route_to(cp_address: str) -> Route:
    """Return the network route to a control plane's URL. Raises BadInput if there is none."""
    host, _, port = cp_address.removeprefix("https://").rpartition(":")
    try:
        addresses = socket.getaddrinfo(host.strip("[]"), int(port), type=socket.SOCK_DGRAM)
        family, kind, _, _, address = addresses[0]
        with socket.socket(family, kind) as probe:
            # A temporary address is replaced each day. The option fails for IPv4.
            with contextlib.suppress(OSError):
                probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC)
            probe.connect(address)
            own = str(probe.getsockname()[0])
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", "") or error
        raise BadInput(f"--cp-address {cp_address}: {reason}; check the address") from None
    return Route(own, own == address[0])


def routes_to(cp_addresses: Iterable[str]) -> list[Route]:
    """Return the routes to the control planes that have one. Raises BadInput if none has."""
    routes = []
    errors = []
    for address in cp_addresses:
        try:
            routes.append(route_to(address))
        except BadInput as error:
            errors.append(str(error))
    if not routes:
        raise BadInput("; ".join(errors))
    return routes


def own_address(cp_addresses: Iterable[str]) -> str:
    """Return this host's address towards the control planes, preferably not loopback. Raises BadInput."""
    return next((route.own for route in routes_to(cp_addresses) if not is_loopback(route.own)), "127.0.0.1")


def is_loopback(address: str) -> bool:
    """Return whether only this host reaches the address."""
    with contextlib.suppress(ValueError):
        return ip_address(address).is_loopback
    return address == "localhost"


def check_own_address(address: str) -> None:
    """Raise BadInput if this host lacks an IP address. Envoy selects an inbound by the address of a call."""
    if not can_bind(address):
        raise BadInput(
            f"--address {address}: is not an address of this host, so no call would reach the service; specify one "
            "that `ip address` lists"
        )


def check_owned_by_root(program: str) -> None:
    """Raise BadInput if another user than root can change the program, which the unit runs as root at each start.

    That includes this Python, its environment, and raftmesh's packages.
    """
    packages = Path(__file__).parents[2]
    trees = [
        packages / name
        for name in (
            "cp",
            "dp",
            "mesh",
            "observe",
            "raftmesh",
            "raftmesh_api",
            "raftmesh_base",
            "raftstore",
            "xds",
        )
    ]
    trees += [Path(sys.prefix)] if sys.prefix != sys.base_prefix else []
    searched = [Path(entry) for entry in sys.path if entry and os.path.exists(entry)]
    if writable := writable_by_others([Path(program), Path(sys.executable), *searched], trees):
        raise BadInput(
            f"{writable}: a user other than root can change it, and systemd would run raftmesh as root at each start; "
            "install raftmesh as root, or correct the installation with `chown -R root:root` and `chmod -R go-w`"
        )


def writable_by_others(paths: Iterable[Path], trees: Iterable[Path] = ()) -> Path | None:
    """The first file or directory by which another user than root can change a path, or anything inside a tree."""
    waiting = [given.absolute() for given in paths]
    for tree in trees:
        waiting += (Path(folder, name) for folder, _, names in os.walk(tree) for name in (".", *names))
    seen: set[Path] = set()
    while waiting:
        path = waiting.pop()
        if path in seen or not os.path.lexists(path):
            continue
        seen.add(path)
        waiting.append(path.parent)
        status = path.lstat()
        if stat.S_ISLNK(status.st_mode):
            waiting.append(path.parent / path.readlink())
        is_open = status.st_mode & stat.S_IWOTH or (status.st_mode & stat.S_IWGRP and status.st_gid)
        # In a sticky directory, others cannot replace what belongs to root. uv leaves an empty lock open to all.
        is_harmless = stat.S_ISLNK(status.st_mode) or status.st_mode & stat.S_ISVTX or path.name == ".lock"
        if status.st_uid or (is_open and not is_harmless):
            return path
    return None


def check_program(program: str, user_id: int) -> None:
    """Raises BadInput if the proxy's user cannot run the program."""
    remedy = "install raftmesh where all users can read it, such as `python3 -m venv /opt/raftmesh`"
    path = Path(program).resolve()
    if any(path.is_relative_to(hidden) for hidden in HIDDEN):
        raise BadInput(f"{program}: services cannot use programs in this directory; {remedy}")
    try:
        subprocess.run(
            [program, "dp", "--help"], user=user_id, group=user_id, extra_groups=[], cwd="/", check=True,
            capture_output=True, timeout=RUNS_S,
        )  # fmt: skip
    except (OSError, subprocess.SubprocessError) as error:
        raise BadInput(f"{program}: the proxy's user cannot run it ({error}); {remedy}") from None


def check_control_plane(options: Options) -> Bootstrap:
    """Return the proxy's bootstrap. Raises RunnerError if no control plane accepts its address, CA and token."""
    logging.getLogger("raftmesh.dp").setLevel(
        logging.ERROR
    )  # the error at the end tells what each attempt met
    version = envoy_version(find_envoy(options.envoy_path))
    return asyncio.run(fetch_bootstrap(options, version, time.monotonic))
