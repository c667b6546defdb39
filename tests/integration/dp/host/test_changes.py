"""The reconciler learns of each change of the legacy iptables and of listeners, which the kernel does not announce."""

import socket
import subprocess

import pytest

from chaos.commands import missing
from dp.host.changes import HostChanges

pytestmark = [
    pytest.mark.isolated(root=True),
    pytest.mark.long,
    pytest.mark.skipif(bool(missing(["iptables-legacy"])), reason="needs iptables-legacy"),
]


@pytest.mark.parametrize(
    ("program", "family", "loopback"),
    [("iptables-legacy", socket.AF_INET, "127.0.0.1"), ("ip6tables-legacy", socket.AF_INET6, "::1")],
    ids=["ipv4", "ipv6"],
)
def test_a_replaced_legacy_rule_is_a_change_but_a_packet_is_none(
    program: str, family: socket.AddressFamily, loopback: str
) -> None:
    def run(arguments: str) -> str:
        return subprocess.check_output([program, *arguments.split()], text=True)

    run("-A OUTPUT -p udp --dport 5000 -j ACCEPT")
    changes = HostChanges()
    assert changes.has_changed([])

    with socket.socket(family, socket.SOCK_DGRAM) as client:
        client.sendto(b"counted", (loopback, 5000))
    assert "--dport 5000 -c 1 " in run("-S -v")
    assert not changes.has_changed([])

    run("-R OUTPUT 1 -p udp --dport 5001 -j ACCEPT")
    assert changes.has_changed([])


def test_a_new_listener_is_a_change_unless_it_is_on_loopback() -> None:
    changes = HostChanges()
    assert changes.has_changed([])
    with socket.create_server(("127.0.0.1", 0)):
        assert not changes.has_changed([])
    with socket.create_server(("", 0)):
        assert changes.has_changed([])
    assert changes.has_changed([])
