"""A redirected host that forwards traffic, with each packet filter and both families of addresses.

    switch (other machines, the name server) --- host --- container, masqueraded, with published ports

A real runner answers DNS queries. Sockets stand at Envoy's ports, to show which connections arrive there.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import select
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from dp.dns.message import question_of, record, response
from dp.dns.service import NAMES_FILE
from dp.transparent_proxy import programs
from dp.transparent_proxy import record as records
from dp.transparent_proxy.installation import filters, install, is_installed, uninstall
from dp.transparent_proxy.rules import Protection
from dp.transparent_proxy.settings import Settings, merge_settings
from raftmesh.demo.scenario import until
from tests.support.dp.dns.queries import NAMES, addresses, query
from tests.support.packet_filters import needs_redirection
from tests.support.process.hosts import PROXY_UID, SWITCH, SWITCH_V6, Host, moved, network, run

pytestmark = [
    pytest.mark.process,
    pytest.mark.envoy,
    needs_redirection,
    pytest.mark.skipif(
        not all(map(shutil.which, ("ip", "ss", "setpriv"))), reason="needs iproute2 and setpriv"
    ),
]

PATIENCE_S = 20
TCP_REPAIR = 19
PUBLISHED, OF_SERVICE = 9090, 8080
OUTSIDE = "192.0.2.7"  # the name server's answer to everything


class Family(NamedTuple):
    """Addresses of one family, and its iptables."""

    program: str
    switch: str
    host: str
    bridge: str
    container: str
    network: str


FAMILIES = (
    Family("iptables", SWITCH, "10.78.0.2", "172.17.0.1", "172.17.0.2", "172.17.0.0/16"),
    Family("ip6tables", SWITCH_V6, "fd78::2", "fd17::1", "fd17::2", "fd17::/64"),
)


class Machine(NamedTuple):
    """switch, container: names of network namespaces."""

    host: Host
    switch: str
    container: str


def made_in(namespace: str, address: str, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    with moved(namespace):
        made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
    made.settimeout(PATIENCE_S)
    return made


def serve(stack: contextlib.ExitStack, namespace: str, port: int, greeting: str) -> None:
    """Send a greeting to each client, of either family."""
    listening = stack.enter_context(made_in(namespace, "::"))
    listening.settimeout(None)
    listening.bind(("::", port))
    listening.listen()
    stack.callback(listening.shutdown, socket.SHUT_RDWR)

    def greet() -> None:
        with contextlib.suppress(OSError):
            while True:
                with listening.accept()[0] as client:
                    client.sendall(greeting.encode())

    threading.Thread(target=greet, daemon=True).start()


def serve_names(stack: contextlib.ExitStack, namespace: str, address: str) -> None:
    listening = stack.enter_context(made_in(namespace, address, socket.SOCK_DGRAM))
    listening.bind((address, 53))

    def answer() -> None:
        while listening.fileno() >= 0:
            with contextlib.suppress(OSError):
                asked, client = listening.recvfrom(512)
                found = record(socket.inet_aton(OUTSIDE), 1)
                listening.sendto(response(asked, question_of(asked), found), client)

    threading.Thread(target=answer, daemon=True).start()


def reached(namespace: str, address: str, port: int) -> str:
    with made_in(namespace, address) as client:
        client.connect((address, port))
        return client.recv(100).decode()


def resolved(namespace: str, server: str, name: str, *, by_tcp: bool = False) -> str:
    asked = query(name)
    with made_in(namespace, server, socket.SOCK_STREAM if by_tcp else socket.SOCK_DGRAM) as client:
        client.connect((server, 53))
        client.send(len(asked).to_bytes(2) * by_tcp + asked)
        return addresses(client.recv(512)[2 * by_tcp :], asked)[0]


def attach_container(host: Host, container: Host) -> None:
    outer, inner = ["ip", "-n", host.name], ["ip", "-n", container.name]
    run(*inner, "link", "delete", "eth0")
    run(*outer, "link", "add", "docker0", "type", "veth", "peer", "name", "eth0", "netns", container.name)
    host.run("sh", "-c", "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding")
    for side, device in ((host, "docker0"), (container, "eth0")):
        side.run("sh", "-c", f"echo 0 >/proc/sys/net/ipv6/conf/{device}/accept_dad; ip link set {device} up")
    for family in FAMILIES:
        length = family.network.partition("/")[2]
        run(*outer, "address", "add", f"{family.bridge}/{length}", "dev", "docker0")
        run(*inner, "address", "add", f"{family.container}/{length}", "dev", "eth0")
        run(*inner, "route", "add", "default", "via", family.bridge)


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    directory = tmp_path_factory.mktemp("runner")
    (directory / NAMES_FILE).write_text(json.dumps(NAMES))
    directory.chmod(0o700)
    os.chown(directory, PROXY_UID, PROXY_UID)
    with network("host", "container") as (host, container), contextlib.ExitStack() as stack:
        switch = host.name.replace("-host", "-switch")
        attach_container(host, container)
        host.resolv_conf.write_text(f"nameserver {SWITCH}\nnameserver {SWITCH_V6}\n")
        for namespace, port, greeting in (
            (switch, 80, "other machine"),
            (container.name, 80, "container"),
            (host.name, OF_SERVICE, "host"),  # as Docker's own forwarder does
            (host.name, 15006, "inbound"),
            (host.name, 15001, "outbound"),
        ):
            serve(stack, namespace, port, greeting)
        for family in FAMILIES:
            serve_names(stack, switch, family.switch)
        command = [sys.executable, "-m", "raftmesh.cli", "dp", "run", "--transparent-proxy", "--name", "web"]
        command += ["--cp-address", "https://127.0.0.1:1", "--work-dir", str(directory)]
        runner = stack.enter_context(subprocess.Popen(host.command(*command, uid=PROXY_UID)))
        stack.callback(runner.terminate)
        yield Machine(host, switch, container.name)


@pytest.fixture(params=["iptables-nft", "iptables-legacy", "nft"])
def docker(
    request: pytest.FixtureRequest, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> Iterator[str]:
    """This thread is on the host, which has Docker's rules and one program for ours. Yields Docker's iptables."""
    mode = "legacy" if "legacy" in request.param else "nft"
    with moved(machine.host.name):
        tries = [[f"{each.program}-{mode}", "-t", "nat", "-L"] for each in FAMILIES]
        if not shutil.which(request.param) or any(
            subprocess.run(each, capture_output=True).returncode for each in tries
        ):
            pytest.skip(f"needs {request.param}")
        if request.param == "nft":
            monkeypatch.setattr(programs, "find", lambda name: shutil.which(name) if name == "nft" else None)
        for family in FAMILIES:
            nat = [f"{family.program}-{mode}", "-t", "nat", "-A"]
            run(*nat, "POSTROUTING", "-s", family.network, "!", "-o", "docker0", "-j", "MASQUERADE")
            for port in (PUBLISHED, OF_SERVICE):
                publish(family, mode, port)
        yield mode
        uninstall(merge_settings([]))
        for family in FAMILIES:
            run(f"{family.program}-{mode}", "-t", "nat", "-F")


def publish(family: Family, mode: str, port: int | str) -> None:
    target = f"[{family.container}]:80" if ":" in family.container else f"{family.container}:80"
    rule = ["-p", "tcp", "--dport", str(port), "-j", "DNAT", "--to-destination", target]
    for chain in ("PREROUTING", "OUTPUT"):
        run(f"{family.program}-{mode}", "-t", "nat", "-A", chain, *rule)


async def redirect(machine: Machine, address: str, **more: Any) -> Settings:
    """Install rules, and wait until the runner, which started before them, listens at this address."""
    dns = {"enabled": True, "port": 16053, "resolvConfigPath": str(machine.host.resolv_conf)}
    settings = merge_settings([{"redirect": {"dns": dns, **more}}])
    install(settings, PROXY_UID, [])

    async def listens() -> bool:
        return f"{address}:16053 " in await asyncio.to_thread(machine.host.run, "ss", "-ltn")

    await until("the runner follows the rules", listens)
    return settings


async def test_containers_keep_their_traffic_and_dns(machine: Machine, docker: str) -> None:
    settings = await redirect(machine, "[::1]", inbound={"protectPorts": [OF_SERVICE]})
    for family in FAMILIES:
        assert reached(machine.container, family.switch, 80) == "other machine"
        assert resolved(machine.container, family.switch, "outside.example") == OUTSIDE
        assert reached(machine.switch, family.host, PUBLISHED) == "container"
        for namespace, address in ((machine.switch, family.host), (machine.container, family.bridge)):
            assert [reached(namespace, address, port) for port in (OF_SERVICE, 81)] == ["inbound"] * 2
        assert reached(machine.host.name, family.switch, 80) == "outbound"
        assert resolved(machine.host.name, family.switch, "outside.example") == OUTSIDE
        for by_tcp in (False, True):
            assert resolved(machine.host.name, family.switch, "web.mesh", by_tcp=by_tcp) == "240.0.0.1"
    installed = records.read()
    assert installed is not None and is_installed(settings, PROXY_UID)
    assert installed.published_ports == [PUBLISHED]

    publish(
        FAMILIES[0], docker, f"{PUBLISHED + 1}:{PUBLISHED + 2}"
    )  # after our rules, as when Docker restarts
    assert not is_installed(settings, PROXY_UID)
    install(settings, PROXY_UID, [])
    assert reached(machine.switch, FAMILIES[0].host, PUBLISHED + 1) == "container"
    installed = records.read()
    assert installed is not None and installed.published_ports == [PUBLISHED, PUBLISHED + 1, PUBLISHED + 2]


def test_open_connections_that_bypass_the_proxy_are_blocked(machine: Machine, docker: str) -> None:
    of_host, of_container, undeclared = 7001, 7002, 7003
    with contextlib.ExitStack() as stack:
        connections = []
        for family in FAMILIES:
            rule = f"-p tcp --dport {of_container} -j DNAT --to-destination {family.container}"
            run(f"{family.program}-{docker}", "-t", "nat", "-A", "PREROUTING", *rule.split())
        for port in (of_host, of_container, undeclared):
            with moved(machine.container if port == of_container else machine.host.name):
                listening = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
            stack.enter_context(listening)
            for family in FAMILIES:
                client = stack.enter_context(made_in(machine.switch, family.host))
                client.connect((family.host, port))
                connections.append((client, stack.enter_context(listening.accept()[0])))
        settings = merge_settings([{"redirect": {"inbound": {"protectPorts": [of_host, of_container]}}}])
        rules = install(settings, PROXY_UID, [], protection=Protection.ALL_CONNECTIONS)
        assert rules == programs.own_rules([*filters(settings, "ipv4"), *filters(settings, "ipv6")])
        for client, _ in connections:
            client.send(b"x")
        for family in FAMILIES:
            assert [reached(machine.switch, family.host, port) for port in (of_host, of_container)] == [
                "inbound"
            ] * 2
        readable, _, _ = select.select([accepted for _, accepted in connections], [], [], 0)
        assert [accepted.getsockname()[1] for accepted in readable] == [undeclared] * 2


def test_the_proxy_reaches_a_protected_port(machine: Machine, docker: str) -> None:
    install(merge_settings([{"redirect": {"inbound": {"protectPorts": [OF_SERVICE]}}}]), PROXY_UID, [])
    for family, source in zip(FAMILIES, ("127.0.0.6", "::6"), strict=True):
        if ":" in source:
            run("ip", "-6", "address", "replace", source, "dev", "lo")
        for own, expected in ((source, "host"), (family.host, "inbound")):
            call = f"socket.create_connection(('{family.host}', {OF_SERVICE}), {PATIENCE_S}, ('{own}', 0))"
            command = [sys.executable, "-Sc", f"import socket; print({call}.recv(100).decode())"]
            assert run(*machine.host.command(*command, uid=PROXY_UID)).strip() == expected


def test_a_new_connection_cannot_take_the_place_of_an_open_one(machine: Machine, docker: str) -> None:
    """The client of a connection from before the installation loses its state, and connects from the same port."""
    for family in FAMILIES:
        with made_in(machine.host.name, family.host) as application:
            application.bind((family.host, 0))
            application.listen()
            address = application.getsockname()[:2]
            with made_in(machine.switch, family.host) as client:
                client.connect(address)
                source = client.getsockname()
                with application.accept()[0] as server:
                    install(merge_settings([]), PROXY_UID, [])
                    client.sendall(b"open")
                    assert server.recv(4) == b"open"
                    for each in (client, server):  # neither tells the other that it closes
                        each.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
            with made_in(machine.switch, family.host) as client:
                client.bind(source)
                client.settimeout(0.5)
                with pytest.raises(TimeoutError):
                    client.connect(address)
            assert reached(machine.switch, *address) == "inbound"
        uninstall(merge_settings([]))


async def test_containers_of_a_virtual_network_are_in_the_mesh(machine: Machine, docker: str) -> None:
    await redirect(machine, "[::]", vnet={"networks": [f"docker0:{each.network}" for each in FAMILIES]})
    for family in FAMILIES:
        assert reached(machine.container, family.switch, 80) == "outbound"
        assert reached(machine.switch, family.host, PUBLISHED) == "inbound"
        for namespace in (machine.container, machine.host.name):
            assert resolved(namespace, family.switch, "outside.example") == OUTSIDE
            for by_tcp in (False, True):
                assert resolved(namespace, family.switch, "web.mesh", by_tcp=by_tcp) == "240.0.0.1"
        with made_in(machine.switch, family.host, socket.SOCK_DGRAM) as stranger:
            stranger.sendto(query("web.mesh"), (family.host, 16053))
            resolved(machine.container, family.switch, "web.mesh")  # which the runner would answer later
            stranger.setblocking(False)
            with pytest.raises(BlockingIOError):
                stranger.recv(512)


def test_a_resolver_of_this_host_reaches_the_next_server(
    machine: Machine, docker: str, tmp_path: Path
) -> None:
    """Its queries would otherwise come back to it through the runner."""
    (tmp_path / "resolv.conf").write_text(f"nameserver 127.0.0.1\nnameserver {SWITCH}\n")
    dns = {"enabled": True, "port": 17053, "resolvConfigPath": str(tmp_path / "resolv.conf")}
    with made_in(machine.host.name, "127.0.0.1", socket.SOCK_DGRAM) as resolver:
        resolver.bind(("127.0.0.1", 53))
        install(merge_settings([{"redirect": {"dns": dns}}]), PROXY_UID, [])
        assert resolved(machine.host.name, SWITCH, "web.mesh") == OUTSIDE
