"""The two containers beside each instance of a service.

python -m raftmesh.compose.pod network POD             owns the network namespace, and installs its rules
python -m raftmesh.compose.pod sidecar POD FLAGS...    waits for the rules, and becomes `raftmesh dp run`
"""

from __future__ import annotations

import json
import logging
import os
import socket
import sys
import time
from collections.abc import Sequence
from ipaddress import IPv4Network, ip_address, ip_interface
from pathlib import Path
from typing import NamedTuple, NoReturn

import msgspec

from dp.errors import RunnerError
from dp.transparent_proxy import installation, record
from dp.transparent_proxy.model import Family
from dp.transparent_proxy.programs import CannotInstall, Iptables, call, choose_filter
from dp.transparent_proxy.settings import Address, Settings, merge_settings
from raftmesh.compose.layout import ADMIN_PORT, SIDECAR_UID, Pod
from raftmesh.compose.resources import dataplane

log = logging.getLogger("raftmesh.compose")

PORT_SCAN_S = 5.0
RULES_WAIT_S = 120.0
POLL_S = 0.1
_FAMILY_FLAGS: dict[Family, str] = {"ipv4": "-4", "ipv6": "-6"}
_REJECT = "-p tcp -j REJECT --reject-with tcp-reset"
_LISTENING = "0A"


class Interface(NamedTuple):
    """A network interface with one of its addresses."""

    name: str
    address: Address


def firewall_rules(
    pod: Pod, mesh_interface: str, interfaces: Sequence[Interface], gateways: Sequence[str]
) -> str:
    """Return the input of iptables-restore that forbids plain TCP between containers, for one address family."""
    rules = [
        "-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED --ctdir REPLY -j ACCEPT",
        "-A OUTPUT -m conntrack --ctstate ESTABLISHED,RELATED --ctdir REPLY -j ACCEPT",
    ]
    # The mesh network connects all pods, so it may carry only connections to Envoy's listeners with mTLS.
    for port in (*pod.ports, ADMIN_PORT):
        rules.append(
            f"-A INPUT -i {mesh_interface} -p tcp -m conntrack --ctstate DNAT --ctorigdstport {port} -j ACCEPT"
        )
    rules.append(f"-A INPUT -i {mesh_interface} -j REJECT")
    for gateway in gateways:
        # The host's calls to published ports come from the gateway, and other machines are in no local subnet.
        rules.append(f"-A INPUT -s {gateway} -j ACCEPT")
        rules.append(f"-A OUTPUT -d {gateway} -j ACCEPT")
    for port in pod.plaintext_ports:
        rules.append(f"-A INPUT -p tcp --dport {port} -j ACCEPT")
    for name, address in interfaces:
        if name == mesh_interface:
            continue
        rules.append(f"-A INPUT -i {name} -s {address.network} {_REJECT}")
        if not pod.calls_outsiders:
            # A service that was added after the overlay was written has no rules of its own.
            rules.append(f"-A OUTPUT -o {name} -d {address.network} {_REJECT}")
    return "\n".join(["*filter", *rules, "COMMIT", ""])


def listening_ports(socket_table: str) -> set[int]:
    """Return the ports on which the application accepts other hosts, from the text of /proc/net/tcp or tcp6."""
    ports = set()
    for line in socket_table.splitlines()[1:]:
        _, local, _, state, _, _, _, uid, *_ = line.split()
        host, port = local.split(":")
        words = [int(host[start : start + 8], 16) for start in range(0, len(host), 8)]
        address = ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
        address = getattr(address, "ipv4_mapped", None) or address
        if state == _LISTENING and int(uid) != SIDECAR_UID and not address.is_loopback:
            ports.add(int(port, 16))
    return ports


def hold_network(pod: Pod) -> NoReturn:
    """Install the firewall and the redirection, and keep the namespace alive. Raises RunnerError."""
    mesh, own = _find_addresses(pod)
    for family in _FAMILY_FLAGS:
        _install_firewall(pod, mesh.name, family)
    _write_hosts(pod, mesh, own)
    # Only connections from the mesh network go to Envoy; the firewall decides about the others.
    other_sources = IPv4Network("0.0.0.0/0").address_exclude(IPv4Network(mesh.address.network))
    redirect = {
        "dns": {"enabled": True},
        "inbound": {"excludePortsForIPs": [str(network) for network in other_sources]},
    }
    installation.install(merge_settings([{"ipFamilyMode": "ipv4", "redirect": redirect}]), SIDECAR_UID, [])
    _report_undeclared_ports(pod)


def run_sidecar(pod: Pod, flags: Sequence[str]) -> NoReturn:
    """Replace this process by the runner, once the network container is ready. Raises RunnerError."""
    deadline = time.monotonic() + RULES_WAIT_S
    while record.read() is None:
        if time.monotonic() > deadline:
            raise CannotInstall(f"traffic is not redirected; see `docker compose logs {pod.name}-network`")
        time.sleep(POLL_S)
    mesh, own = _find_addresses(pod)
    document = dataplane(pod, str(mesh.address.ip), str(own.address.ip))
    os.execvp("raftmesh", ["raftmesh", "dp", "run", "--dataplane", json.dumps(document), *flags])


def _interfaces(family: Family) -> list[Interface]:
    interfaces = []
    for link in json.loads(call(["ip", "-json", _FAMILY_FLAGS[family], "address"])):
        for entry in link.get("addr_info", []):
            if link["ifname"] != "lo":
                interfaces.append(
                    Interface(link["ifname"], ip_interface(f"{entry['local']}/{entry['prefixlen']}"))
                )
    return interfaces


def _find_addresses(pod: Pod) -> tuple[Interface, Interface]:
    """Return the interface in the mesh network, and one in the application's networks."""
    mesh_address = socket.gethostbyname(pod.mesh_alias)
    interfaces = _interfaces("ipv4")
    mesh = next(interface for interface in interfaces if str(interface.address.ip) == mesh_address)
    interfaces.remove(mesh)
    if not interfaces:
        raise CannotInstall(f"{pod.service}: its networks have no IPv4 address; enable IPv4 on one of them")
    return mesh, interfaces[0]


def _install_firewall(pod: Pod, mesh_interface: str, family: Family) -> None:
    interfaces = _interfaces(family)
    if not interfaces:
        return
    packet_filter = choose_filter(list(installation.filters(Settings(), family)))
    if not isinstance(packet_filter, Iptables):
        raise CannotInstall(
            f"{family}: iptables does not work in this container; load its kernel modules on the host"
        )
    routes = json.loads(call(["ip", "-json", _FAMILY_FLAGS[family], "route", "show", "default"]))
    gateways = [route["gateway"] for route in routes if "gateway" in route]
    call([packet_filter.restore], firewall_rules(pod, mesh_interface, interfaces, gateways))


def _write_hosts(pod: Pod, mesh: Interface, own: Interface) -> None:
    """Let the pod's own names lead to the address that Envoy connects to, because servers bind these names."""
    path = Path("/etc/hosts")
    host_name = socket.gethostname()
    lines = [line for line in path.read_text().splitlines() if host_name not in line.split()]
    lines.append(f"{own.address.ip}\t{' '.join([socket.getfqdn(), host_name, *pod.host_names])}")
    lines.append(f"{mesh.address.ip}\t{pod.mesh_alias}")
    path.write_text("\n".join(lines) + "\n")


def _report_undeclared_ports(pod: Pod) -> NoReturn:
    known = {*pod.ports, *pod.plaintext_ports}
    while True:
        time.sleep(PORT_SCAN_S)
        for table in Path("/proc/net").glob("tcp*"):
            for port in listening_ports(table.read_text()) - known:
                known.add(port)
                log.warning(
                    "%s listens on port %d, which is not declared, so other services cannot call it; "
                    "add it to `expose`, and run `raftmesh compose init` again",
                    pod.service,
                    port,
                )


if __name__ == "__main__":
    logging.basicConfig(format="%(levelname)s %(message)s", level=logging.INFO)
    given_pod = msgspec.json.decode(sys.argv[2], type=Pod)
    try:
        if sys.argv[1] == "network":
            hold_network(given_pod)
        else:
            run_sidecar(given_pod, sys.argv[3:])
    except RunnerError as error:
        sys.exit(f"Error: {error}")
