"""Unit tests of raftmesh/compose/pod.py."""

from __future__ import annotations

from ipaddress import ip_interface

from raftmesh.compose.layout import Pod
from raftmesh.compose.pod import Interface, firewall_rules, listening_ports

INTERFACES = [Interface("eth0", ip_interface("10.0.0.2/24")), Interface("eth1", ip_interface("10.1.0.2/24"))]


def test_a_plaintext_port_is_open_only_in_the_applications_networks() -> None:
    pod = Pod("db", "db", {5432: "tcp"}, plaintext_ports=[80])
    assert firewall_rules(pod, "eth1", INTERFACES, ["10.0.0.1"]).splitlines()[3:-1] == [
        "-A INPUT -i eth1 -p tcp -m conntrack --ctstate DNAT --ctorigdstport 5432 -j ACCEPT",
        "-A INPUT -i eth1 -p tcp -m conntrack --ctstate DNAT --ctorigdstport 15000 -j ACCEPT",
        "-A INPUT -i eth1 -j REJECT",
        "-A INPUT -s 10.0.0.1 -j ACCEPT",
        "-A OUTPUT -d 10.0.0.1 -j ACCEPT",
        "-A INPUT -p tcp --dport 80 -j ACCEPT",
        "-A INPUT -i eth0 -s 10.0.0.0/24 -p tcp -j REJECT --reject-with tcp-reset",
        "-A OUTPUT -o eth0 -d 10.0.0.0/24 -p tcp -j REJECT --reject-with tcp-reset",
    ]


def test_a_pod_that_calls_outsiders_still_rejects_their_calls() -> None:
    rules = firewall_rules(Pod("db", "db", calls_outsiders=True), "eth1", INTERFACES, [])
    assert "-o eth0" not in rules
    assert "-i eth0 -s 10.0.0.0/24 -p tcp -j REJECT" in rules


def test_only_the_applications_reachable_listeners_are_reported() -> None:
    table = """sl local_address rem_address st queues timer retransmits uid
        0: 00000000:0050 00000000:0000 0A 0:0 0:0 0 1000
        1: 0B00007F:0051 00000000:0000 0A 0:0 0:0 0 0
        2: 00000000:0052 00000000:0000 0A 0:0 0:0 0 56780
        3: 0200000A:0053 0300000A:0050 01 0:0 0:0 0 1000
        4: 00000000000000000000000000000000:0054 0:0000 0A 0:0 0:0 0 1000"""
    assert listening_ports(table) == {80, 84}
