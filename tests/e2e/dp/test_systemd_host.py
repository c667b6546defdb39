"""A host of `raftmesh dp install` under a real systemd: its ports through boots, stops and changes of its firewall."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from chaos.commands import CommandFailed, missing
from chaos.harness.clusters import PROXY_PORT, START_S, Cluster
from chaos.harness.machines import Machine
from chaos.harness.mesh import MeshHarness
from chaos.harness.namespaces import DEVICE, Network
from chaos.harness.systemd import SystemdMachine
from chaos.waiting import eventually
from tests.support.packet_filters import needs_redirection
from tests.support.paths import ROOT

MISSING = missing(["systemd-nspawn", "sshd", "nginx", "nft", "redis-server", "curl"])
pytestmark = [
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.long,
    needs_redirection,
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]

PORT = 6379
SSH_PORTS = (22, 2222)
REPAIR_S = 5.0
UNITS = "/etc/systemd/system"
# It is ordered against nothing, so it starts before the network, and stops after the firewall.
DATABASE_UNIT = """[Service]
ExecStart=/usr/bin/redis-server --protected-mode no --save ""
ExecStop=/bin/sleep 3
[Install]
WantedBy=multi-user.target
"""
NGINX = """pid /run/nginx.pid;
events {}
http { server { listen 8080; location / { proxy_pass http://web.svc.mesh.local:6379; } } }
"""


async def is_answered(connection: socket.socket, timeout_s: float = 2.0) -> bool:
    """Return whether Redis answers a command on this connection."""
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        await loop.sock_sendall(connection, b"PING\r\n")
        return await asyncio.wait_for(loop.sock_recv(connection, 100), timeout_s) == b"+PONG\r\n"
    return False


async def serves(client: Machine, address: str) -> bool:
    """Return whether Redis answers a command on a new connection."""
    with contextlib.suppress(OSError), await client.connect(address, PORT, 0.5) as connection:
        return await is_answered(connection, 0.5)
    return False


@dataclass
class Site:
    """The README's mesh with a database, its client `web`, and a machine outside the mesh."""

    cluster: Cluster
    database: SystemdMachine
    web: SystemdMachine
    outsider: Machine

    @property
    def addresses(self) -> tuple[str, str]:
        return self.database.address, self.database.address_v6

    async def install(self, machine: SystemdMachine, flags: str = "") -> None:
        name = machine.name
        token = await self.cluster.raftmesh(
            "generate",
            "dataplane-token",
            f"--name={name}-1",
            f"--tag=kuma.io/service={name}",
            "--valid-for=9h",
        )
        machine.write("/root/token", token)
        machine.write("/root/ca.pem", self.cluster.ca_path.read_text())
        await machine.shell(
            f"chmod 600 /root/token; raftmesh dp install {name} --name {name}-1 --port {PORT}/tcp {flags} "
            f"--cp-address https://{self.cluster.replicas[0].address}:{PROXY_PORT} "
            "--token-file /root/token --ca-cert-file /root/ca.pem"
        )

    async def served_in_mesh(self, within_s: float = START_S) -> str:
        """Wait until `web` reaches the database by its name, and return the virtual IP."""

        async def virtual_ip() -> str:
            entry = await self.web.shell("timeout 1 getent hosts db.svc.mesh.local", check=False)
            address = entry.partition(" ")[0]
            return address if address and await serves(self.web, address) else ""

        return await eventually(virtual_ip, "web reaches the database", within_s, poll_s=0.1)

    async def open_addresses(self) -> list[str]:
        """Return the addresses at which the database answers the outsider."""
        return [address for address in self.addresses if await serves(self.outsider, address)]

    @contextlib.asynccontextmanager
    async def never_open(self) -> AsyncIterator[None]:
        """Call the database from outside throughout the block, and assert that it never answered."""
        calls: list[tuple[str, asyncio.Task[bool]]] = []

        async def call() -> None:
            while True:
                for address in self.addresses:
                    calls.append((address, asyncio.create_task(serves(self.outsider, address))))
                await asyncio.sleep(0.05)

        calling = asyncio.create_task(call())
        try:
            yield
        finally:
            calling.cancel()
        served = Counter([address for address, result in calls if await result])
        assert calls and not served, f"of {len(calls)} calls from outside, these were served: {served}"

    async def connect_by_ssh(self, port: int = 22) -> socket.socket:
        """Return a connection on which the database's SSH daemon has greeted the outsider."""

        async def greeted() -> socket.socket | None:
            with (
                contextlib.suppress(OSError),
                await self.outsider.connect(self.database.address, port) as wire,
            ):
                greeting = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(wire, 100), 5)
                return wire.dup() if greeting.startswith(b"SSH-") else None
            return None

        return await eventually(greeted, f"SSH answers at port {port}", 20, poll_s=0.1)

    async def rules_return(self) -> None:
        async def are_back() -> bool:
            rules = await self.database.shell("iptables-save -t nat; ip6tables-save -t nat")
            return rules.count("--to-ports 15006") == 2

        await eventually(are_back, "the rules are back", REPAIR_S, poll_s=0.1)


async def start_host(harness: MeshHarness, name: str) -> SystemdMachine:
    machine = await harness.machine(SystemdMachine, name)
    machine.create_disk()
    machine.write(f"{UNITS}/database.service", DATABASE_UNIT)
    machine.write("/etc/ssh/sshd_config", "".join(f"Port {port}\n" for port in SSH_PORTS))
    machine.write("/etc/nftables.conf", "flush ruleset\ntable inet filter {\n}\n")
    machine.write("/etc/nginx/nginx.conf", NGINX)
    await machine.boot()
    await machine.shell(
        "mkdir -p /var/log/nginx /var/lib/nginx; ssh-keygen -q -N '' -t ed25519 -f /etc/ssh/ssh_host_ed25519_key; "
        "systemctl enable --now systemd-networkd ssh nftables database"
    )
    return machine


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    """A site in which the database has no proxy yet. The journals are kept in `tmp_path`."""
    async with Network(0) as network, contextlib.AsyncExitStack() as stack:
        harness = MeshHarness(tmp_path, network)
        stack.push_async_callback(harness.close)
        cluster = await harness.cluster(size=1)
        await cluster.raftmesh("mesh", "init", "--allow-all")
        outsider = await harness.machine(Machine, "outsider")
        await outsider.run("ip", "address", "add", "fd77::99/64", "dev", DEVICE, "nodad")
        site = Site(cluster, await start_host(harness, "db"), await start_host(harness, "web"), outsider)
        await site.install(site.web)
        assert await site.open_addresses() == list(site.addresses)
        yield site
        for machine in (site.database, site.web):
            (machine.directory / "journal").write_text(await machine.shell("journalctl", check=False))


async def finish_boot(machine: SystemdMachine) -> None:
    await machine.shell("timeout 90 systemctl start multi-user.target")
    assert "ordering cycle" not in await machine.shell("journalctl --boot")


async def test_a_reboot_opens_no_port_and_nginx_finds_mesh_names(site: Site) -> None:
    await site.install(site.database)
    await site.database.shell("systemctl enable nginx")
    async with site.never_open():
        await site.database.shut_down()
        await site.database.boot()
        await finish_boot(site.database)
        await site.served_in_mesh()
    await site.database.shell("systemctl is-active nginx")
    for port in SSH_PORTS:
        (await site.connect_by_ssh(port)).close()

    await site.cluster.kill()
    async with site.never_open():
        await site.database.kill()
        await site.database.boot()
        await finish_boot(site.database)
    await site.database.shell("systemctl is-active nginx")


async def test_a_host_serves_at_its_new_address(site: Site) -> None:
    await site.install(site.database)
    await site.served_in_mesh()
    await site.database.kill()
    await site.database.renumber("renamed")
    async with site.never_open():
        await site.database.boot()
        await finish_boot(site.database)
        await site.served_in_mesh()
        await site.database.renumber()
        await site.served_in_mesh()


async def test_a_host_without_control_plane_and_cache_boots_and_joins_later(site: Site) -> None:
    await site.install(site.database, "--no-cache")
    await site.cluster.kill()
    async with site.never_open():
        await site.database.kill()
        await site.database.boot()
        for port in SSH_PORTS:
            (await site.connect_by_ssh(port)).close()
        await finish_boot(site.database)
        await site.cluster.start()
        await site.served_in_mesh()
        await site.database.shell("until timeout 1 getent hosts web.svc.mesh.local; do sleep 0.2; done")


async def test_only_uninstall_opens_the_ports(site: Site) -> None:
    database = site.database
    await site.install(database)
    async with site.never_open():
        await database.shell("systemctl kill --signal=KILL raftmesh-dp raftmesh-dp-rules")
        await site.served_in_mesh()
        await database.shell("systemctl disable --now raftmesh-dp")
        # The host's own calls do not depend on the proxy.
        await database.shell(f"curl --fail {site.cluster.replicas[0].url}/ready")
        await database.shell("systemctl reload nftables")
        await site.rules_return()
        with pytest.raises(CommandFailed, match="dp uninstall"):
            await database.shell("raftmesh uninstall transparent-proxy")
        await database.shell("systemctl stop raftmesh-dp-rules")
        assert not await site.open_addresses()
        await database.shell("systemctl start raftmesh-dp-rules")
        await database.shut_down()
        await database.boot()
        await finish_boot(database)
    await database.shell("raftmesh dp uninstall")
    assert await site.open_addresses() == list(site.addresses)
    assert not await database.shell("find /etc /run -name '*raftmesh*' ! -path '/run/systemd/*'")
    assert not re.search("(?i)kuma|raftmesh", await database.shell("nft list ruleset"))


async def test_lost_rules_and_routes_return(site: Site) -> None:
    database = site.database
    with await site.outsider.connect(database.address, PORT) as earlier:
        await site.install(database, "--preserve-client-address")
        assert await is_answered(earlier)
    virtual_ip = await site.served_in_mesh()
    faults = (
        "systemctl reload nftables",
        "iptables -t nat -F PREROUTING",
        "iptables -t mangle -F",
        f"networkctl reconfigure {DEVICE}",
        "ip rule delete priority 86",
        "ip route flush table 15006",
    )
    with await site.connect_by_ssh() as ssh, await site.web.connect(virtual_ip, PORT) as in_mesh:
        assert await is_answered(in_mesh)
        for fault in faults:
            async with site.never_open():
                await database.shell(fault)
                await site.served_in_mesh(REPAIR_S)
            assert await is_answered(in_mesh), fault
        ssh.send(b"SSH-2.0-test\r\n")
        assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(ssh, 100), REPAIR_S)
    other_server = f"echo nameserver {site.outsider.address} > /etc/resolv.conf"
    for fault in ("systemctl restart nftables", "ip route flush table default", other_server):
        await site.web.shell(fault)
        await site.served_in_mesh(REPAIR_S)


async def test_connections_that_got_in_while_the_rules_were_lost_are_reset(site: Site) -> None:
    database = site.database
    await site.install(database, "--preserve-client-address")
    virtual_ip = await site.served_in_mesh()
    with contextlib.ExitStack() as stack:
        in_mesh = stack.enter_context(await site.web.connect(virtual_ip, PORT))
        local = stack.enter_context(await database.connect(database.address, PORT))
        assert await is_answered(in_mesh)
        # The reconciler's own table would let nobody in.
        await database.shell("systemctl stop raftmesh-dp-rules; systemctl reload nftables")
        intruders = [stack.enter_context(await site.outsider.connect(each, PORT)) for each in site.addresses]
        for connection in intruders:
            assert await is_answered(connection)
        await database.shell("systemctl start raftmesh-dp-rules")
        for connection in intruders:
            with pytest.raises(ConnectionResetError):
                connection.recv(1)
        assert await is_answered(in_mesh)
        assert await is_answered(local)


async def test_the_rules_follow_the_host_and_its_files(site: Site) -> None:
    database = site.database
    await site.install(database)
    async with site.never_open():
        await database.shell("/usr/sbin/sshd -p 2223")
        (await site.connect_by_ssh(2223)).close()
        # iptables cannot list a table that has such a rule.
        nat = "chain POSTROUTING { type nat hook postrouting priority 100; ct state new masquerade; }"
        database.write("/etc/nftables.conf", f"flush ruleset\ntable ip nat {{\n{nat}\n}}\n")
        for _ in range(2):
            await database.shell("systemctl reload nftables")
            await site.served_in_mesh(REPAIR_S)
        await database.shell("systemctl restart raftmesh-dp")
        assert "table ip kuma_mesh" in await database.shell("nft list tables")
        for name in ("dataplane.yaml", "transparent-proxy.yaml"):
            path = f"/etc/raftmesh/dp/{name}"
            text = await database.shell(f"cat {path}")
            await database.kill()
            database.write(path, "[")
            await database.boot()
            await finish_boot(database)
            assert name in await database.shell("systemctl show --property=StatusText raftmesh-dp-rules")
            database.write(path, text)
            await site.served_in_mesh()


async def test_a_busy_connection_survives_a_reload_of_the_firewall(site: Site) -> None:
    await site.install(site.database)
    with await site.web.connect(await site.served_in_mesh(), PORT) as in_mesh:
        assert await is_answered(in_mesh)
        for machine in (site.database, site.web):
            reload = asyncio.create_task(machine.shell("systemctl reload nftables; sleep 3"))
            while not reload.done():
                assert await is_answered(in_mesh, REPAIR_S)
            await reload


async def test_installing_again_protects_a_host_of_0_3_0(site: Site) -> None:
    database = site.database
    await site.install(database)
    unit = await database.shell(f"cat {UNITS}/raftmesh-dp.service")
    ((program, arguments),) = re.findall(r"ExecStart=(\S+) (.*)", unit)
    await database.shell(f"cd {UNITS}; systemctl disable --now raftmesh-*; rm -r raftmesh-* /run/raftmesh")
    for path in (ROOT / "tests/fixtures/host-units-0.3.0").iterdir():
        text = path.read_text().replace("@PROGRAM@", program).replace("@RUN@", arguments)
        database.write(f"{UNITS}/{path.name}", text)
    await database.shell("systemctl daemon-reload; nft flush ruleset")
    with contextlib.ExitStack() as stack:
        intruders = [stack.enter_context(await site.outsider.connect(each, PORT)) for each in site.addresses]
        await database.shell("systemctl enable --now raftmesh-dp")
        assert "dp install" in await database.shell("raftmesh dp wait --upgraded 2>&1")
        in_mesh = stack.enter_context(await site.web.connect(await site.served_in_mesh(), PORT))
        for connection in (*intruders, in_mesh):
            assert await is_answered(connection)
        await site.install(database)
        assert await is_answered(in_mesh)
        for connection in intruders:
            with pytest.raises(ConnectionResetError):
                connection.recv(1)
    assert not await database.shell(f"find {UNITS} -name '*.path' -o -path '*docker*/*'")
    assert "raftmesh" not in await database.shell("systemctl list-units --all --type=path")
    await database.shell("systemctl reload nftables")
    await site.rules_return()
