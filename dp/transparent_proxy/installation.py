"""Installs the rules on this host, tests them, and removes them again if the test fails.

Whoever reaches the host by SSH keeps that access: the ports of SSH daemons are never redirected, unless all ports are
given, and a connection from outside is tried after the rules are installed.
"""

import contextlib
import dataclasses
import fcntl
import ipaddress
import logging
import pwd
import re
import socket
import struct
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from dp.errors import BadInput
from dp.transparent_proxy import conntrack, firewalld, probe, record, routes
from dp.transparent_proxy.checks import dns_lacks_tcp, has_own_resolver
from dp.transparent_proxy.iptables import restore_text
from dp.transparent_proxy.model import Family, Table
from dp.transparent_proxy.programs import (
    CannotInstall,
    Filter,
    Iptables,
    choose_filter,
    find,
    find_filters,
)
from dp.transparent_proxy.record import ports_of
from dp.transparent_proxy.rules import PASS, PROBE_SOURCE, Host, Protection, Rules, precedes_others
from dp.transparent_proxy.settings import UID_MAX, Settings
from mesh.formats.durations import parse_s

log = logging.getLogger("raftmesh.dp")

DEFAULT_UID: Final = 5678
DEFAULT_USER: Final = "kuma-dp"
FAMILIES: Final[Mapping[str, tuple[Family, ...]]] = {"dualstack": ("ipv4", "ipv6"), "ipv4": ("ipv4",)}
_PUBLISHED: Final = (
    "other NAT rules make these ports bypass the proxy and mTLS: %s; "
    "specify the ports of mesh services with --protect-inbound-ports"
)
_PUBLISHED_LATER: Final = (
    "ports that Docker publishes later will bypass the proxy, without mTLS or further warning; specify the ports of "
    "all inbounds with --protect-inbound-ports"
)
_OWN_RESOLVER: Final = (
    "%s lists a DNS server that runs on this host, so queries to other servers are not redirected"
)
PORTS_SHOWN: Final = 20
_SIOCSIFADDR: Final = 0x8916  # netdevice(7)
# The seconds for which Linux tracks a connection that was reset or never answered: by default, and with our rules.
# A call from the same port waits that long.
_CONNTRACK_TIMEOUTS_S: Final = {"close": (10, 1), "syn_sent": (120, 5)}
_CAPTURED: Final = (
    "these ports are now redirected to the proxy, although other NAT rules forward them: "
    "%s; specify the ports that should stay published with --exclude-inbound-ports"
)


class _Applied(NamedTuple):
    """The result of installing the rules for one address family.

    Attributes:
        rules: The rules as listed afterwards; if some were missing, a placeholder that equals no listing.
    """

    packet_filter: Filter
    rules: list[str]


def user_id(text: str) -> int:
    """Return the UID of the user that runs the proxy: a name, a number, or the default. Raises BadInput."""
    if text.isdecimal():
        if int(text) > UID_MAX:
            raise BadInput(f"kumaDPUser: {text} is not a user ID")
        return int(text)
    if text:
        with contextlib.suppress(KeyError):
            return pwd.getpwnam(text).pw_uid
        raise BadInput(
            f"kumaDPUser: there is no user {text!r}; create it, or specify another with --kuma-dp-user"
        )
    with contextlib.suppress(KeyError):
        return pwd.getpwuid(DEFAULT_UID).pw_uid
    with contextlib.suppress(KeyError):
        return pwd.getpwnam(DEFAULT_USER).pw_uid
    raise BadInput(
        f"kumaDPUser: there is neither a user {DEFAULT_USER} nor one with the UID {DEFAULT_UID}; create one for the "
        f"proxy (useradd --system --uid {DEFAULT_UID} {DEFAULT_USER}), or specify one with --kuma-dp-user"
    )


def name_servers(path: str) -> list[str]:
    """Return the name servers of a resolv.conf, in their order. Raises BadInput."""
    try:
        text = Path(path).read_text(errors="replace")
    except OSError as error:
        raise BadInput(f"redirect.dns.resolvConfigPath: {path}: {error.strerror}") from None
    servers = []
    for server in re.findall(r"^\s*nameserver\s+([^\s#;]+)", text, re.MULTILINE):
        with contextlib.suppress(ValueError):
            servers.append(str(ipaddress.ip_address(server.partition("%")[0])))
    return servers


def without_dns_loop(settings: Settings) -> Settings:
    """Redirect only the queries to the servers of resolv.conf if one of them runs on this host. Its own queries to
    others would come back to it otherwise, unless its user is excluded."""
    redirect = settings.redirect
    dns = redirect.dns
    if not dns.capture_all or redirect.outbound.exclude_ports_for_uids:
        return settings
    if not has_own_resolver(name_servers(dns.resolv_config_path)):
        return settings
    log.warning(_OWN_RESOLVER, dns.resolv_config_path)
    dns = msgspec.structs.replace(dns, capture_all=False)
    return msgspec.structs.replace(settings, redirect=msgspec.structs.replace(redirect, dns=dns))


def _redirected_servers(settings: Settings) -> list[str]:
    """The servers of resolv.conf whose queries are to be redirected. If the first is a resolver of this host, it
    probably asks the others, and the runner would pass these queries back to it."""
    redirect = settings.redirect
    servers = name_servers(redirect.dns.resolv_config_path) if redirect.dns.enabled else []
    own = [server for server in servers if ipaddress.ip_address(server).is_loopback]
    is_first = own != servers and own[:1] == servers[:1] and has_own_resolver(own[:1])
    if not is_first or redirect.outbound.exclude_ports_for_uids:
        return servers
    log.warning(_OWN_RESOLVER, redirect.dns.resolv_config_path)
    return own


def without_missing_tcp(settings: Settings) -> Settings:
    """Return the settings without redirection of DNS over TCP, if the proxy may not serve it.

    The host could not get long responses otherwise.
    """
    redirect = settings.redirect
    dns = redirect.dns
    if dns.tcp is not None or not (dns.enabled or redirect.vnet.networks) or not dns_lacks_tcp(dns.port):
        return settings
    log.warning(
        "mesh DNS names will not resolve over TCP, which kuma-dp 2.14 may not answer; if your proxy does, add "
        "--redirect-dns-tcp"
    )
    dns = msgspec.structs.replace(dns, tcp=False)
    return msgspec.structs.replace(settings, redirect=msgspec.structs.replace(redirect, dns=dns))


def rules_as_text(settings: Settings, uid: int, *, hardened: bool = False) -> dict[Family, str]:
    """Return the rules as input for iptables-restore.

    Args:
        hardened: Whether to add the rules that Kuma does not have; see Host.
    """
    servers = name_servers(settings.redirect.dns.resolv_config_path) if settings.redirect.dns.enabled else []
    servers = _redirected_servers(settings) if hardened else servers
    comments = not settings.comments.disabled
    return {
        family: restore_text(
            Rules(settings, Host(uid, servers, hardened=hardened), family).tables(), comments=comments
        )
        for family in FAMILIES[settings.ip_family_mode]
    }


def install(
    settings: Settings,
    uid: int,
    tests: Sequence[Callable[[], None]],
    *,
    in_pod: bool = False,
    protection: Protection | None = None,
) -> list[str]:
    """Replace our rules, and run the tests. If either step fails, all our rules are removed.

    Args:
        in_pod: Nobody can be locked out, and nobody reads warnings. So earlier rules stay after an error, and it is
            an error if a routable IPv6 address cannot be redirected.
        protection: Set by the reconciler, which falls back to other rules after an error. It has the same two
            effects, and IPv6 gets rules even before the host has an address.

    Returns:
        The rules as `programs.own_rules` lists them while none is lost.

    Raises:
        BadInput, CannotInstall.
    """
    # Read first: if resolv.conf changes during the installation, the record must not claim the new servers.
    asked = _asked(settings)
    host = Host(uid, _redirected_servers(settings), hardened=True, protection=protection)
    applied = _replace_rules(settings, host, tests, in_pod=in_pod)
    installed = _record(settings, uid, has_ipv6="ipv6" in _served_families(applied))
    if not in_pod:  # there, no application has started yet
        _move_dns_clients(record.read(), installed)
    # A runner that starts after the loss of the rules cannot find out whether this kernel supports the probe.
    translates_probes = False
    with contextlib.suppress(OSError):
        translates_probes = probe.is_translated()
    record.write(installed._replace(name_servers=asked), translates_probes=translates_probes)
    _warn_of_forwarding(settings)
    return [rule for result in applied.values() for rule in result.rules]


def install_for_pod(settings: Settings) -> record.Installed:
    """Install the rules in a pod whose files this process cannot see, and return the record for that pod to write.

    Raises CannotInstall.
    """
    uid = int(settings.kuma_dp_user)
    applied = _replace_rules(settings, Host(uid, hardened=True), (), in_pod=True)
    return _record(settings, uid, has_ipv6="ipv6" in applied)


def _replace_rules(
    settings: Settings, host: Host, tests: Sequence[Callable[[], None]], *, in_pod: bool
) -> dict[Family, _Applied]:
    _check_firewalld(settings, has_reconciler=host.protection is not None)
    fails_closed = in_pod or host.protection is not None
    applied: dict[Family, _Applied] = {}
    try:
        for family in FAMILIES[settings.ip_family_mode]:
            try:
                applied[family] = _install(settings, host, family)
            except CannotInstall as error:
                if family == "ipv4" or (fails_closed and _has_global_ipv6()):
                    raise
                log.warning("IPv6 is not redirected: %s", error)
        _remove(settings, unless={family: result.packet_filter for family, result in applied.items()})
        is_preserved = settings.redirect.inbound.preserve_client_address
        routes.set_reply_routes(_served_families(applied) if is_preserved else ())
        if not in_pod:  # a pod has a default route, and its image has no `ip`
            routes.add_virtual_route()
        for state, (default_s, short_s) in _CONNTRACK_TIMEOUTS_S.items():
            _replace_conntrack_timeout(state, default_s, short_s)
        for test in tests:
            test()
    except BaseException:
        if not fails_closed:
            uninstall(settings)
        raise
    return applied


def _replace_conntrack_timeout(state: str, old_s: int, new_s: int) -> None:
    """Change conntrack's timeout for a TCP state, unless an administrator has chosen another value."""
    setting = Path(f"/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_{state}")
    # In a container, /proc/sys is read-only.
    with contextlib.suppress(OSError):
        if int(setting.read_text()) == old_s:
            setting.write_text(str(new_s))


def _served_families(with_rules: Iterable[Family]) -> list[Family]:
    """Return those of the families in which Envoy can reach the application."""
    return [family for family in with_rules if family == "ipv4" or _has_address_v6(PASS[family])]


def _warn_of_forwarding(settings: Settings) -> None:
    inbound = settings.redirect.inbound
    if ports := _forwarded_ports(settings):
        more = f" and {len(ports) - PORTS_SHOWN} more" if ports[PORTS_SHOWN:] else ""
        shown = ", ".join(map(str, ports[:PORTS_SHOWN])) + more
        log.warning(_CAPTURED if precedes_others(settings) else _PUBLISHED, shown)
    has_docker = any(name == "docker0" for _, name in socket.if_nameindex())
    if has_docker and inbound.enabled and not inbound.protect_ports and not precedes_others(settings):
        log.warning(_PUBLISHED_LATER)


def _forwarded_ports(settings: Settings) -> list[int]:
    """The ports that others forward with DNAT, unless the settings say what is to happen with them."""
    inbound = settings.redirect.inbound
    if not inbound.enabled:
        return []
    ports: set[int] = set()
    for family in FAMILIES[settings.ip_family_mode]:
        for packet_filter in filters(settings, family):
            with contextlib.suppress(CannotInstall):
                ports |= packet_filter.forwarded_ports
    ports = (
        ports & set(inbound.include_ports) if inbound.include_ports else ports - set(inbound.exclude_ports)
    )
    return sorted(ports - set(inbound.protect_ports))


def _record(settings: Settings, uid: int, *, has_ipv6: bool) -> record.Installed:
    published = [] if precedes_others(settings) else _forwarded_ports(settings)
    return record.Installed(_document(settings, uid), has_ipv6, _asked(settings), published)


def _document(settings: Settings, uid: int) -> dict[str, Any]:
    return dict(msgspec.to_builtins(msgspec.structs.replace(settings, kuma_dp_user=str(uid))))


def _asked(settings: Settings) -> list[str] | None:
    """The name servers whose queries are redirected; None if the rules name none."""
    dns = settings.redirect.dns
    return name_servers(dns.resolv_config_path) if dns.enabled and not dns.capture_all else None


def _check_firewalld(settings: Settings, *, has_reconciler: bool) -> None:
    rules = firewalld.active_rules(filters(settings, "ipv6"))
    leads_to_loopback = settings.redirect.outbound.enabled or settings.redirect.dns.enabled
    # With nft, the reconciler shows the firewall the original destination (dp/host/firewall.py).
    sees_loopback = leads_to_loopback and not (has_reconciler and find("nft"))
    if sees_loopback and _has_global_ipv6() and "ipv6" in FAMILIES[settings.ip_family_mode]:
        firewalld.check_ipv6(rules)
    if rules and settings.redirect.inbound.enabled:
        log.warning(
            "firewalld does not filter ports that are redirected to the proxy; "
            "list those that must stay closed in --exclude-inbound-ports"
        )


def _packet_filter(settings: Settings, family: Family) -> Filter | None:
    """Choose the packet filter.

    With firewalld, prefer nft, whose rules survive a reload, unless the settings require iptables.
    """
    candidates = list(filters(settings, family))
    if settings.store_firewalld or not firewalld.active_rules(candidates):
        return choose_filter(candidates)
    if isinstance(candidates[-1], Iptables) or settings.iptables_executables:
        log.warning("a reload of firewalld deletes these rules; install nftables, or use --store-firewalld")
        return choose_filter(candidates)
    return candidates[-1]


def _install(settings: Settings, host: Host, family: Family) -> _Applied:
    packet_filter = _packet_filter(settings, family)
    if packet_filter is None:
        raise CannotInstall("neither iptables nor nft works here; install the package iptables or nftables")
    if family == "ipv6":
        try:
            _add_loopback_address(PASS[family])
            _add_loopback_address(PROBE_SOURCE[family])
        except CannotInstall:
            # At boot, the ports must be closed before the host gets its addresses.
            if host.protection is None:
                raise
    probes_ports = host.protection is not None and settings.redirect.outbound.enabled
    host = dataclasses.replace(
        host,
        has_docker_dns=packet_filter.has_docker_dns,
        routes_loopback=_routes_loopback(),
        matches_ttl=packet_filter.matches_ttl,
        queues_calls=probes_ports and packet_filter.can_queue,
    )
    if probes_ports and not host.queues_calls:
        log.warning(
            "%s: the kernel lacks NFQUEUE, so calls to closed ports are accepted, and then closed", family
        )
    if not host.matches_ttl:
        log.warning(
            "%s: the kernel lacks the module xt_hl, so probes have the same address as clients", family
        )
    rules = Rules(settings, host, family)
    if settings.redirect.dns.enabled and not rules.redirects_dns:
        log.warning("%s: resolv.conf has no name server, so DNS queries are not redirected", family)
    tables = rules.tables()
    try:
        _install_with_retries(packet_filter, tables, settings)
    except CannotInstall as error:
        rest = [table for table in tables if table.name != "raw"]
        # Without their conntrack zone, some connections from the client's address would hang.
        if rest == tables or settings.redirect.inbound.preserve_client_address:
            raise
        tables = rest
        _install_with_retries(packet_filter, tables, settings)
        log.warning(
            "%s: DNS queries are not tracked in separate conntrack zones, so under load some may get no response: %s",
            family,
            error,
        )
    log.info("%s: redirected with %s", family, packet_filter.command)
    listed = packet_filter.own_rules()
    # Another program may have removed some in the meantime.
    is_complete = len(listed) == sum(len(chain) for table in tables for chain in table.rules.values())
    return _Applied(packet_filter, listed if is_complete else [f"{family}: incomplete"])


def _routes_loopback() -> bool:
    """Return whether any interface has `route_localnet` enabled."""
    with contextlib.suppress(OSError):
        return any(
            path.read_text() != "0\n" for path in Path("/proc/sys/net/ipv4/conf").glob("*/route_localnet")
        )
    return False


def _install_with_retries(packet_filter: Filter, tables: Sequence[Table], settings: Settings) -> None:
    """Install, again if another program holds the lock. Raises CannotInstall."""
    pause_s = parse_s(settings.retry.sleep_between_retries)
    for left in reversed(range(settings.retry.max_retries + 1)):
        try:
            packet_filter.install(tables, comments=not settings.comments.disabled)
            return
        except CannotInstall:
            if not left:
                raise
            time.sleep(pause_s)


def _add_loopback_address(text: str) -> None:
    """Add an IPv6 address to the loopback interface, which has all of 127.0.0.0/8, but only ::1."""
    if not any(not line.startswith("0" * 31 + "1 ") for line in _addresses_v6()):
        raise CannotInstall("this host has no IPv6 address")
    address = ipaddress.IPv6Interface(text)
    request = struct.pack("16sIi", address.packed, address.network.prefixlen, socket.if_nametoindex("lo"))
    try:
        with (
            socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as any_socket,
            contextlib.suppress(FileExistsError),
        ):
            fcntl.ioctl(any_socket, _SIOCSIFADDR, request)
    except OSError as error:
        raise CannotInstall(
            f"{address} cannot be added to the loopback interface: {error.strerror}"
        ) from None


def lacks_ipv6_sources() -> bool:
    """Return whether the host uses IPv6, but lacks the loopback addresses from which Envoy connects."""
    if not _has_global_ipv6() or not _has_address_v6("::1"):
        return False
    return not (_has_address_v6(PASS["ipv6"]) and _has_address_v6(PROBE_SOURCE["ipv6"]))


def _has_address_v6(text: str) -> bool:
    return any(line.startswith(ipaddress.IPv6Interface(text).packed.hex()) for line in _addresses_v6())


def _has_global_ipv6() -> bool:
    return any(line.split()[3] == "00" and not line.endswith(" lo") for line in _addresses_v6())


def _addresses_v6() -> list[str]:
    """Return the host's IPv6 addresses, as lines such as `00000000000000000000000000000001 01 80 10 80 lo`."""
    try:
        return Path("/proc/thread-self/net/if_inet6").read_text().splitlines()
    except OSError:
        return []


def filters(settings: Settings, family: Family) -> Iterable[Filter]:
    """Return the host's working packet filters (iptables and nft) for an address family."""
    return find_filters(family, settings.iptables_executables, settings.wait, settings.wait_interval)


def is_installed(settings: Settings, uid: int, *, in_pod: bool = False) -> bool:
    """Return whether rules and routes for these settings are in place, for the present name servers and other rules."""
    recorded = record.read()
    if recorded is None or recorded != _record(settings, uid, has_ipv6=recorded.has_ipv6):
        return False
    if not in_pod and not routes.are_installed(recorded):
        return False
    if settings.ip_family_mode != "ipv4" and lacks_ipv6_sources():
        return False
    return all(
        _has_rules(settings, family) for family in FAMILIES["dualstack" if recorded.has_ipv6 else "ipv4"]
    )


def _has_rules(settings: Settings, family: Family) -> bool:
    return any(
        packet_filter.has_ours and (packet_filter.is_last or precedes_others(settings))
        for packet_filter in filters(settings, family)
    )


def uninstall(settings: Settings) -> bool:
    """Remove our rules, and those of Kuma, from all packet filters. False if there were none. Raises CannotInstall."""
    removed = _remove(settings, unless={})
    if removed:
        for state, (default_s, short_s) in _CONNTRACK_TIMEOUTS_S.items():
            _replace_conntrack_timeout(state, short_s, default_s)
    routes.remove_virtual_route()
    routes.set_reply_routes(())
    _move_dns_clients(record.read(), None)
    record.remove()
    return removed


def _move_dns_clients(old: record.Installed | None, new: record.Installed | None) -> None:
    """Make the next queries of open sockets follow the new rules, if these lead to another DNS port or to none."""
    old_port = ports_of(old).get("dns") if old else None
    new_port = ports_of(new).get("dns") if new else None
    if old_port == new_port:
        return
    try:
        conntrack.delete_dns_entries(old_port)
    except OSError as error:
        log.warning(
            "cannot delete the conntrack entries of DNS queries (%s); restart programs that cannot resolve names",
            error.strerror,
        )


def _remove(settings: Settings, unless: Mapping[Family, Filter]) -> bool:
    removed = False
    for family in FAMILIES["dualstack"]:
        for packet_filter in filters(settings, family):
            is_used = family in unless and unless[family].command == packet_filter.command
            if is_used or (isinstance(packet_filter, Iptables) and not packet_filter.has_rules):
                continue
            removed = packet_filter.remove() or removed
    firewalld.remove_stored()
    return removed
