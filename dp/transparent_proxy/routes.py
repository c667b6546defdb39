"""The routes that the redirection rules need. They are outside the main table, so the host's own routes stay.

A route for the virtual IPs in the main table would capture networks that really use that range. The route leads to
loopback, because one through a network interface disappears with the link.
"""

import contextlib
import logging
from collections.abc import Collection, Mapping
from typing import Final

from dp.transparent_proxy.model import Family
from dp.transparent_proxy.programs import CannotInstall, call, find
from dp.transparent_proxy.record import Installed
from dp.transparent_proxy.rules import VIRTUAL_RANGE
from mesh.proxies.types import ORIGINAL_SOURCE_MARK

log = logging.getLogger("raftmesh.dp")

_FAMILY_OPTIONS: Final[Mapping[Family, str]] = {"ipv4": "-4", "ipv6": "-6"}
# Linux consults the table `default` only if the main table has no route. The metric identifies the route as ours.
_VIRTUAL_ROUTE: Final = f"{VIRTUAL_RANGE} dev lo src 127.0.0.1 table default metric 15001"
_REPLY_TABLE: Final = 15006
_REPLY_ROUTE: Final = f"local default dev lo table {_REPLY_TABLE}"
_REPLY_RULE: Final = f"priority 86 fwmark {ORIGINAL_SOURCE_MARK} table {_REPLY_TABLE}"


def add_virtual_route() -> None:
    """Add a fallback route for virtual IPs: without a route, connect() fails before any rule can redirect it."""
    try:
        _run_ip("ipv4", f"route replace {_VIRTUAL_ROUTE}")
    except CannotInstall as error:
        log.warning("this host reaches services only while it has a default IPv4 route: %s", error)


def remove_virtual_route() -> None:
    """Remove the fallback route for virtual IPs, if it exists."""
    _remove("ipv4", "route", _VIRTUAL_ROUTE)


def set_reply_routes(families: Collection[Family]) -> None:
    """Route the application's replies to Envoy, although they are addressed to the client.

    Args:
        families: The families in which the client's address is preserved. The routes of the others are removed.

    Raises:
        CannotInstall: A route cannot be added.
    """
    for family in _FAMILY_OPTIONS:
        if family not in families:
            _remove(family, "rule", _REPLY_RULE)
            _remove(family, "route", _REPLY_ROUTE)
            continue
        try:
            _run_ip(family, f"route replace {_REPLY_ROUTE}")
            if not _run_ip(family, f"rule list {_REPLY_RULE}"):
                # systemd-networkd deletes all rules that it does not know, except those of the kernel.
                _run_ip(family, f"rule add {_REPLY_RULE} protocol kernel")
        except CannotInstall as error:
            raise CannotInstall(f"redirect.inbound.preserveClientAddress: {error}") from None


def are_installed(installed: Installed) -> bool:
    """Return whether a host has all routes that these rules need; True without the command that would add them."""
    if find("ip") is None:
        return True
    queries: list[tuple[Family, str]] = [("ipv4", f"route list {_VIRTUAL_ROUTE}")]
    for family in _FAMILY_OPTIONS if installed.preserves_client_address else ():
        if family == "ipv4" or installed.has_ipv6:
            queries += [(family, f"route list type {_REPLY_ROUTE}"), (family, f"rule list {_REPLY_RULE}")]
    try:
        return all(_run_ip(family, query) for family, query in queries)
    except CannotInstall:
        return False  # the routing table does not exist


def _remove(family: Family, kind: str, entry: str) -> None:
    # The command fails if the entry does not exist.
    with contextlib.suppress(CannotInstall):
        _run_ip(family, f"{kind} delete {entry}")


def _run_ip(family: Family, arguments: str) -> str:
    program = find("ip")
    if program is None:
        raise CannotInstall("the command `ip` is missing; install the package iproute2")
    return call([program, _FAMILY_OPTIONS[family], *arguments.split()])
