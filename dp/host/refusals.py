"""The rules with which the kernel refuses connections to a stopped application, as without a mesh. Pure.

    application --SYN--> queue --probe--> server's host: does the application listen? --no--> reset

On the server's host, the reset lets a calling proxy try another instance, without a control plane. On the client's
host, `connect` fails before Envoy accepts, also if the server is unreachable, so that the client tries its next one.

Redirecting only if a socket matches would miss applications on other ports, and fail the calls during a reload. Probing
every call would put Python into each connection.

If a probe gets no response within five seconds, the SYN is dropped and TCP repeats it. So the client's own timeout
applies to a dead server, and none of ours to a slow one.
"""

from collections.abc import Iterator
from ipaddress import ip_address
from typing import Annotated, Final

import msgspec

from dp.transparent_proxy.model import PROBE_MARK, QUEUED_MARK, REFUSED_MARK, UNREACHABLE_MARK
from dp.transparent_proxy.settings import Settings, address, exclusion

# The ranges that are not routed on the internet (RFC 6890), where a probe would cost a long round trip.
_PROBED: Final = {
    "ip": "10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.0.2.0/24, 192.168.0.0/16, 198.18.0.0/15, 198.51.100.0/24, "
    "203.0.113.0/24",
    "ip6": "2001:db8::/32, fc00::/7",
}
_ADDRESS_TYPES: Final = {"ip": "ipv4_addr", "ip6": "ipv6_addr"}
# A port that was open is not probed again for this long, so the connections of a busy client stay in the kernel.
# If its server dies meanwhile, they are still accepted and then closed.
_OPEN_FOR: Final = "100ms"
# Firewalls commonly limit the SYNs to this port, as `ufw limit` does, and would count the probes.
_SSH_PORT: Final = 22
_SYN: Final = "tcp flags & (syn | ack) == syn"
_ENQUEUE: Final = f"meta mark set {QUEUED_MARK} accept"
_RESET: Final = "reject with tcp reset"

# The runner has no privileges, so nothing but addresses and ports may get from it into the rules.
_Address = Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Fa-f.:]{2,45}\Z")]
_Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]


class RunnerState(msgspec.Struct, frozen=True):
    """The runner's knowledge of closed ports.

    Attributes:
        is_starting: Whether the application cannot call mesh names yet, and so must not be called.
        stopped: The inbound port of each stopped application of this host, with the application's address and port.
        running: The same for each TCP application that is not known to have stopped. Its socket may be missing
            because of a stop or of a reload, so a SYN is then dropped. TCP repeats it after a second.
        stopped_services: The virtual IP and port of each service without a ready instance, with its instances.
        virtual_ips: The virtual IPs that look like the addresses of hosts, and must not be probed.
        closing: The cookies of the application's sockets that are to be closed between two requests.
    """

    is_starting: bool = False
    stopped: tuple[tuple[_Port, _Address, _Port], ...] = ()
    running: tuple[tuple[_Port, _Address, _Port], ...] = ()
    stopped_services: tuple[tuple[_Address, _Port, tuple[tuple[_Address, _Port], ...]], ...] = ()
    virtual_ips: tuple[_Address, ...] = ()
    closing: frozenset[str] = frozenset()


def ruleset(name: str, settings: Settings, state: RunnerState) -> str:
    """Return the nft commands that replace an owned table. Raises ValueError for an invalid address."""
    header = f"table inet {name} {{ flags owner;"
    lines = [f"{header} }}", f"delete table inet {name}", header, *_incoming(settings, state)]
    if settings.redirect.outbound.enabled:
        lines += _outgoing(settings, state)
    return "".join(f"{line}\n" for line in [*lines, "}"])


def _header(ip: str) -> str:
    return "ip" if ip_address(ip).version == 4 else "ip6"


def _chain(name: str, *rules: str) -> list[str]:
    return [f"chain {name} {{", *rules, "}"]


def _incoming(settings: Settings, state: RunnerState) -> Iterator[str]:
    if not (state.is_starting or state.stopped or state.running):
        return
    envoy_port = settings.redirect.inbound.port
    refuse = f"meta mark set {REFUSED_MARK} accept"
    redirected = f"tcp dport {envoy_port} {_SYN} ct status dnat"
    rules = [f"{redirected} {refuse}"] if state.is_starting else []
    # The runner's report may be old, so the kernel looks for the socket again. It does so by the packet's destination,
    # which therefore is the application's for a moment.
    for name, applications, verdict in (
        ("stopped", state.stopped, refuse),
        ("running", state.running, "drop"),
    ):
        for header in _PROBED:
            restore = f"{header} daddr set ct reply {header} saddr tcp dport set {envoy_port}"
            yield from _chain(
                f"{name}_{header}", f"socket transparent <= 1 {restore} accept", f"{restore} {verdict}"
            )
        for inbound_port, ip, port in applications:
            rules.append(
                f"{redirected} ct original proto-dst {inbound_port} "
                f"{_header(ip)} daddr set {ip} tcp dport set {port} goto {name}_{_header(ip)}"
            )
    # After this hook, the packet may be attached to a TIME-WAIT socket of Envoy, which the lookup would return.
    yield from _chain("arriving", "type filter hook prerouting priority 101;", *rules)
    # This comes after the host's firewall, so a client that it blocks learns nothing.
    yield from _chain(
        "incoming", "type filter hook input priority 101;", f"meta mark {REFUSED_MARK} {redirected} {_RESET}"
    )


def _outgoing(settings: Settings, state: RunnerState) -> Iterator[str]:
    for header, address_type in _ADDRESS_TYPES.items():
        key = f"type {address_type} . inet_service"
        yield f"set open_{header} {{ {key}; flags dynamic, timeout; timeout {_OPEN_FOR}; size 65535; }}"
    yield from _chain("calls", *_not_redirected(settings), *_select_calls(state))
    # The rule with the queue is among the host's other rules, between these two chains.
    yield from _chain(
        "before_queue",
        "type filter hook output priority -160;",
        # A probe never completes its handshake, so no server sees a connection.
        f"meta mark {PROBE_MARK} tcp flags & (syn | rst) == 0 drop",
        f"{_SYN} meta mark 0 meta skuid != {settings.kuma_dp_user} goto calls",
    )
    yield from _chain(
        "after_queue",
        "type filter hook output priority -140;",
        f"meta mark {REFUSED_MARK} {_SYN} {_RESET}",
        f"meta mark {UNREACHABLE_MARK} {_SYN} reject with icmpx type host-unreachable",
        *(
            f"meta mark {QUEUED_MARK} add @open_{header} {{ {header} daddr . tcp dport }}"
            for header in _PROBED
        ),
        f"meta mark {QUEUED_MARK} meta mark set 0",
    )


def _not_redirected(settings: Settings) -> Iterator[str]:
    """Yield the rules that skip the calls which do not pass Envoy, and so get their own refusal."""
    outbound = settings.redirect.outbound
    if settings.ip_family_mode == "ipv4":
        yield "meta nfproto ipv6 return"
    if outbound.include_ports:
        yield f"tcp dport != {{ {', '.join(map(str, outbound.include_ports))} }} return"
    # The runner answers DNS queries, whether the name server has TCP or not.
    for port in (53, *(() if outbound.include_ports else outbound.exclude_ports)):
        yield f"tcp dport {port} return"
    for text in outbound.exclude_ports_for_ips:
        network = address("", text).network
        yield f"{_header(str(network.network_address))} daddr {network} return"
    for excluded in map(exclusion, outbound.exclude_ports_for_uids):
        if "tcp" in excluded.protocols:
            yield f"meta skuid {excluded.uids} tcp dport {{ {excluded.ports.replace(':', '-')} }} return"


def _select_calls(state: RunnerState) -> Iterator[str]:
    for header, ranges in _PROBED.items():
        destination = f"{header} daddr . tcp dport"
        yield f"{destination} @open_{header} return"
        if services := [f"{ip} . {port}" for ip, port, _ in state.stopped_services if _header(ip) == header]:
            yield f"{destination} {{ {', '.join(services)} }} {_ENQUEUE}"
        if virtual := [ip for ip in state.virtual_ips if _header(ip) == header]:
            yield f"{header} daddr {{ {', '.join(virtual)} }} return"
        yield f'oifname != "lo" tcp dport != {_SSH_PORT} {header} daddr {{ {ranges} }} {_ENQUEUE}'
