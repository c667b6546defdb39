"""Under a real systemd, a host of `dp install` behaves as it did without the mesh."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass

import pytest
import pytest_asyncio

from chaos.commands import CommandFailed, missing
from chaos.harness.clusters import Cluster
from chaos.harness.machines import Machine
from chaos.harness.mesh import MeshHarness
from chaos.harness.namespaces import DEVICE
from chaos.harness.systemd import SystemdMachine
from chaos.waiting import eventually
from tests.applications.servers import install

MISSING = missing(["systemd-nspawn", "nft"])
pytestmark = [
    pytest.mark.long,
    pytest.mark.isolated(root=True, shared=True, prepare=install, timeout_s=1500),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]

POSTGRESQL = """
version=$(ls /usr/lib/postgresql | tail -1)
pg_createcluster -o listen_addresses='*' -o fsync=off $version main -- --no-sync
echo host all all all trust >> /etc/postgresql/$version/main/pg_hba.conf
systemctl start postgresql@$version-main
"""


@dataclass
class Site:
    """The README's mesh with the installed host `app`, and a machine without a proxy."""

    harness: MeshHarness
    cluster: Cluster
    app: SystemdMachine
    outsider: Machine

    async def await_output(self, command: str, pattern: str) -> str:
        """Repeat a command of raftmesh until its output matches, and return that output."""

        async def matching() -> str:
            try:
                output = await self.cluster.raftmesh(*command.split())
            except CommandFailed as error:
                output = str(error)
            print(output)
            return output if re.search(pattern, output) else ""

        return await eventually(matching, f"`{command}` shows {pattern}", 90, poll_s=3)


async def boot(harness: MeshHarness, name: str, script: str = "true") -> SystemdMachine:
    host = await harness.machine(SystemdMachine, name)
    host.create_disk()
    await host.boot()
    await host.shell(script)
    return host


async def join(host: SystemdMachine, cluster: Cluster, service: str, flags: str = "") -> None:
    services = {service, *re.findall(r"--port ([\w-]+)=", flags)}
    token = await cluster.raftmesh("generate", "join-token", *(f"--service={name}" for name in services))
    host.write("/root/token", token)
    host.write("/root/ca.pem", cluster.ca_path.read_text())
    credentials = "--join-token-file /root/token --ca-cert-file /root/ca.pem"
    await host.shell(
        f"chmod 600 /root/token; raftmesh dp install {service} --name {host.name} {credentials} {flags}"
    )


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(shared_harness: MeshHarness) -> Site:
    cluster = await shared_harness.cluster(size=1)
    await cluster.raftmesh("mesh", "init", "--allow-all")
    app = await boot(shared_harness, "app")
    await join(app, cluster, "app", "--direct-access pg1 --direct-access pg2")
    return Site(shared_harness, cluster, app, await shared_harness.machine(Machine, "outsider"))


# --- servers that cannot be reached ----------------------------------------------------------------


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def databases(site: Site) -> list[SystemdMachine]:
    hosts = []
    for name in ("pg1", "pg2"):
        hosts.append(await boot(site.harness, name, POSTGRESQL))
        await join(hosts[-1], site.cluster, name, "--port 5432/tcp")
    return hosts


def query(*hosts: str, timeout_s: int = 7) -> str:
    """Return the command that prints the address of the first PostgreSQL server that can be reached.

    Args:
        timeout_s: By default longer than that of a proxy, which would accept the connection and then close it.
    """
    options = f"host={','.join(hosts)} user=postgres connect_timeout={timeout_s}"
    return f"psql '{options}' -Atc 'select inet_server_addr()' 2>&1"


@contextlib.asynccontextmanager
async def filtering(machine: Machine, hook: str, rule: str) -> AsyncIterator[None]:
    """Apply a firewall rule in the block. On the way in, it comes before the redirection."""
    chain = f"type filter hook {hook} priority {-250 if hook == 'prerouting' else 0}; {rule};"
    await machine.run("nft", f"table inet fault {{ chain rules {{ {chain} }}; }}")
    try:
        yield
    finally:
        await machine.run("nft", "delete table inet fault")


@contextlib.asynccontextmanager
async def pulled_cable(machine: Machine) -> AsyncIterator[None]:
    """In the block, a machine answers nothing, not even ARP, and does not notice that."""
    chain = f'type filter hook ingress device "{DEVICE}" priority 0; policy drop;'
    await machine.run("nft", f"table netdev cable {{ chain pulled {{ {chain} }}; }}")
    try:
        yield
    finally:
        await machine.run("nft", "delete table netdev cable")


async def await_server(client: SystemdMachine, command: str, server: Machine) -> None:
    async def is_served() -> bool:
        return await client.shell(command, check=False) == server.address

    await eventually(is_served, f"{server.name} responds", poll_s=0.5)


@pytest.mark.parametrize("mode", ["permissive", "strict"])
async def test_psql_tries_its_next_host_while_the_cable_of_the_first_is_pulled(
    site: Site, databases: list[SystemdMachine], mode: str
) -> None:
    first, second = databases
    await site.cluster.raftmesh("mesh", "tls", mode, "pg1", "pg2", "--yes")
    both = query(first.address, second.address)
    await await_server(site.app, both, first)
    async with pulled_cable(first):
        await asyncio.sleep(0.2)  # an open port is not probed again at once
        calls = [site.app.shell(f"sleep {delay_s}; {both}", check=False) for delay_s in range(5)]
        assert await asyncio.gather(*calls) == [second.address] * 5
        # Without a timeout, the client waits until ARP has failed.
        await site.app.shell("ip neighbor flush all")
        assert await site.app.shell(query(first.address, second.address, timeout_s=0)) == second.address
        assert "No route to host" in await site.app.shell(query(first.address, timeout_s=0), check=False)
    await await_server(site.app, both, first)


@pytest.mark.parametrize(
    ("side", "action", "error"),
    [
        ("server", "drop", "timeout expired"),
        ("server", "reject", "Connection refused"),
        ("server", "reject with icmpx admin-prohibited", "No route to host"),
        ("server", "reject with icmpx no-route", "No route to host"),
        ("client", "drop", "timeout expired"),
        ("client", "reject", "Connection refused"),
    ],
)
async def test_psql_tries_its_next_host_if_a_firewall_blocks_the_first(
    site: Site, databases: list[SystemdMachine], side: str, action: str, error: str
) -> None:
    first, second = databases
    machine, hook = (first, "prerouting") if side == "server" else (site.app, "output")
    # The kernel limits the rate of ICMP errors.
    await first.run("sysctl", "net.ipv4.icmp_ratelimit=0")
    async with filtering(machine, hook, f"ip daddr {first.address} tcp dport 5432 {action}"):
        await asyncio.sleep(0.2)
        commands = query(first.address, second.address), query(first.address)
        served_by, failure = await asyncio.gather(*(site.app.shell(line, check=False) for line in commands))
    assert served_by == second.address
    assert error in failure


async def test_a_server_that_answers_late_is_reached_and_delays_no_other(
    site: Site, databases: list[SystemdMachine]
) -> None:
    first, second = databases
    async with filtering(first, "prerouting", "tcp dport 5432 drop"):
        await asyncio.sleep(0.2)
        patient = asyncio.create_task(site.app.shell(query(first.address, timeout_s=0), check=False))
        # These are more than the probes that may run at once.
        crowd = [site.app.connect(first.address, 5432, timeout_s=7) for _ in range(600)]
        other = site.app.shell(query(second.address))
        served_by, *failures = await asyncio.gather(other, *crowd, return_exceptions=True)
        assert served_by == second.address
        assert {type(failure) for failure in failures} == {TimeoutError}
        assert not patient.done()
    assert await patient == first.address


async def test_psql_tries_its_next_mesh_name_once_a_dead_host_is_known_as_unreachable(
    site: Site, databases: list[SystemdMachine]
) -> None:
    first, second = databases
    both = query("pg1.svc.mesh.local", "pg2.svc.mesh.local")
    await await_server(site.app, both, first)

    async def fails_over() -> bool:
        return await site.app.shell(both, check=False) == second.address

    async with pulled_cable(first):
        pulled_at = time.monotonic()
        await eventually(fails_over, "psql reaches the second server", 120, poll_s=1)
        print(f"failed over after {time.monotonic() - pulled_at:.0f} s")
    await await_server(site.app, both, first)
