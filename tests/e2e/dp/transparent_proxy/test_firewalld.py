"""The redirection beside a real firewalld, which has a network, a message bus and a configuration of its own."""

from __future__ import annotations

import contextlib
import select
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.packet_filters import needs_redirection
from tests.support.process.hosts import SWITCH, SWITCH_V6, Host, moved, network

pytestmark = [
    pytest.mark.process,
    needs_redirection,
    pytest.mark.skipif(not shutil.which("firewalld"), reason="needs the package firewalld"),
]

STEP_S = 60
INBOUND, OUTBOUND, SSH, SERVICE, OTHER = 15006, 15001, 22, 8080, 8081
ZONE = f'<zone><service name="ssh"/><port protocol="tcp" port="{SERVICE}-{OTHER}"/></zone>'
DIRECT = '<direct><rule ipv="ipv4" table="filter" chain="INPUT" priority="1">-p tcp --dport 25 -j DROP</rule></direct>'
# Where connections arrive that go to SSH, SERVICE and OTHER of the host, and from it to SERVICE elsewhere.
UNTOUCHED = [SSH, SERVICE, OTHER, SERVICE]
REDIRECTED = [SSH, INBOUND, INBOUND, OUTBOUND]


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture(params=["nftables", pytest.param("iptables", marks=pytest.mark.long)])
def host(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    """A host on which firewalld runs, with each of its backends."""
    bus = ["dbus-daemon", "--session", "--print-address", f"--address=unix:path={tmp_path}/bus"]
    with network("host") as (host,), running(bus) as daemon:
        assert daemon.stdout is not None
        monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", daemon.stdout.readline().strip())
        own = host.resolv_conf.with_name("firewalld")  # its /etc/firewalld
        (own / "zones").mkdir(parents=True)
        (own / "firewalld.conf").write_text(f"DefaultZone=public\nFirewallBackend={request.param}\n")
        (own / "zones/public.xml").write_text(ZONE)
        (own / "direct.xml").write_text(DIRECT)
        with running(host.command("firewalld", "--nofork", "--nopid", "--log-target=console")) as firewalld:
            deadline = time.monotonic() + STEP_S
            while subprocess.run(host.command("firewall-cmd", "--state"), capture_output=True).returncode:
                assert firewalld.poll() is None and time.monotonic() < deadline, "firewalld does not start"
            yield host


def arrivals(host: Host) -> list[int]:
    """See UNTOUCHED; the same for IPv4 and IPv6."""
    with contextlib.ExitStack() as stack:

        def listening(port: int) -> socket.socket:
            made = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
            return stack.enter_context(made)

        def arrival(address: str, port: int) -> int:
            with socket.create_connection((address, port), STEP_S):
                (server,), _, _ = select.select(servers, [], [], STEP_S)
                server.accept()[0].close()
                return int(server.getsockname()[1])

        servers = [listening(SERVICE)]
        with moved(host.name):
            servers += map(listening, (INBOUND, OUTBOUND, SSH, SERVICE, OTHER))
        found = []
        for own, other in ((host.address, SWITCH), (host.address_v6, SWITCH_V6)):
            inbound = [arrival(own, port) for port in (SSH, SERVICE, OTHER)]
            with moved(host.name):
                found.append([*inbound, arrival(other, SERVICE)])
    assert found[0] == found[1]
    return found[0]


def test_a_reload_of_firewalld_changes_nothing(host: Host) -> None:
    def stays(expected: list[int]) -> None:
        assert arrivals(host) == expected
        host.run("firewall-cmd", "--reload")
        assert arrivals(host) == expected
        assert "--dport 25" in host.run("iptables-save")

    with pytest.raises(AssertionError, match="set RFC3964_IPv4=no"):
        host.redirect()
    assert arrivals(host) == UNTOUCHED
    with open(host.resolv_conf.with_name("firewalld") / "firewalld.conf", "a") as settings:
        settings.write("RFC3964_IPv4=no\n")
    host.run("firewall-cmd", "--reload")
    host.redirect("--redirect-dns", "--store-firewalld", "--exclude-inbound-ports", str(OTHER))
    stays([SSH, INBOUND, OTHER, OUTBOUND])
    host.redirect("--redirect-dns", "--store-firewalld")
    stays(REDIRECTED)
    host.raftmesh("uninstall", "transparent-proxy")
    stays(UNTOUCHED)
    host.redirect("--redirect-dns")  # as `raftmesh dp install` does
    stays(REDIRECTED)
