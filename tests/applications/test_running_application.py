"""docs/start/running-application.md, word for word, with nginx, an application and PostgreSQL under a real systemd."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import socket
import sys
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import pytest

from chaos.commands import CommandFailed, missing, run
from chaos.harness.clusters import START_S, Cluster
from chaos.harness.machines import Machine
from chaos.harness.mesh import MeshHarness
from chaos.harness.namespaces import DEVICE
from chaos.harness.systemd import SystemdMachine
from chaos.waiting import eventually
from tests.applications.servers import install
from tests.support.howto.pages import Step, matches, steps
from tests.support.paths import ROOT
from tests.support.runners.systemd_site import UNITS

MISSING = missing(["systemd-nspawn", "nft"])
pytestmark = [
    pytest.mark.long,
    pytest.mark.isolated(root=True, prepare=install, timeout_s=1500),
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]

PAGE = ROOT / "docs/start/running-application.md"
DATA = "confidential-order"
DATABASE = "host=db.example.com user=postgres sslmode=disable connect_timeout=10"
QUERY = f"""psql '{DATABASE}' -Atc "select '{DATA}'" """
ETH_P_ALL = 3
POSTGRESQL = """
version=$(ls /usr/lib/postgresql | tail -1)
pg_createcluster -o listen_addresses='*' -o fsync=off $version main -- --no-sync
echo host all all all trust >> /etc/postgresql/$version/main/pg_hba.conf
systemctl start postgresql@$version-main
systemd-run --unit cache redis-server --bind 127.0.0.1 --save ''
"""
NGINX = """
daemon off;
events {}
http {
  access_log off;
  upstream api { server api.example.com:3000; keepalive 4; }
  server {
    listen 80;
    location / { proxy_pass http://api; proxy_http_version 1.1; proxy_set_header Connection ""; }
  }
}
"""
PROGRAMS = {
    "api": f"/usr/bin/python3 /opt/orders.py '{DATABASE}'",
    "web": "/usr/sbin/nginx -e stderr -c /opt/nginx.conf",
}
FINGERPRINT = f"""
find /opt /etc/hosts /etc/postgresql {UNITS}/application.service -type f 2>/dev/null | sort | xargs sha256sum
systemctl show --property InvocationID application 'postgresql@*'
"""


@dataclass
class Site:
    """The application's hosts, a browser, and the operator's directory."""

    cluster: Cluster
    hosts: dict[str, SystemdMachine]
    browser: Machine
    directory: Path
    served: int = 0
    failures: list[str] = field(default_factory=list)

    async def operate(self, script: str) -> str:
        environ = {
            "RAFTMESH_CP_ADDRESS": self.cluster.replicas[0].url,
            "RAFTMESH_CP_TOKEN": self.cluster.token,
            "PATH": f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}",
        }
        return await run("sh", "-ec", f"cd {self.directory}\n{script}", environ=environ, timeout_s=START_S)

    async def follow(self, section: str, order: Sequence[str] = ()) -> None:
        """Run the blocks of the page's section whose title begins so; those for hosts in the given order."""
        blocks = list(steps(PAGE.read_text().split(f"\n## {section}")[1].split("\n## ")[0]))
        for block in blocks:
            if block.shown is not None:
                await self._await_output(block)
            elif not block.script.startswith("# on "):
                log(block.script, await self.operate(f"exec 2>&1\n{block.script}"))
        for name in order:
            (script,) = [
                block.script for block in blocks if re.match(f"# on ({name}|each host)\n", block.script)
            ]
            host = self.hosts[name]
            host.write(f"/root/{name}.join", (self.directory / f"{name}.join").read_text())
            log(name, script, await host.shell(f"cd /root; chmod 600 *.join; exec 2>&1\n{script}"))
            await self.run_job()

    async def _await_output(self, block: Step) -> None:
        async def is_shown() -> bool:
            output = await self.operate(block.script)
            log(output)
            return matches(block.shown or "", output)

        await eventually(is_shown, f"the page shows the output of {block.script}", 90, poll_s=5)

    async def run_job(self) -> None:
        assert await self.hosts["jobs"].shell(QUERY) == DATA

    async def _request(self) -> bytes:
        connection = await self.browser.connect(self.hosts["web"].address, 80)
        reader, writer = await asyncio.open_connection(sock=connection)
        # Like curl, it closes first, and so leaves no socket in TIME-WAIT on the server.
        with contextlib.closing(writer):
            writer.write(b"GET / HTTP/1.1\r\nHost: shop.example.com\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
            return head + await reader.read(1000)

    @contextlib.asynccontextmanager
    async def browsing(self) -> AsyncIterator[None]:
        """Send requests during the block, and assert that none has failed."""

        async def browse() -> None:
            while True:
                try:
                    response = await asyncio.wait_for(self._request(), 10)
                except (OSError, EOFError) as error:
                    response = repr(error).encode()
                if response.endswith(DATA.encode()):
                    self.served += 1
                else:
                    self.failures.append(f"{time.strftime('%X')} {response[:200]!r}")
                await asyncio.sleep(0.2)

        task = asyncio.create_task(browse())
        try:
            yield
        finally:
            task.cancel()
            log(f"{self.served} requests were served, and {len(self.failures)} failed", *self.failures[:20])
            for host in self.hosts.values():
                (host.directory / "journal").write_text(
                    await host.shell("journalctl -o short-precise", check=False)
                )
        assert not self.failures

    async def readable_hosts(self) -> set[str]:
        """Return the inner hosts at whose network interface the data can be read, during requests and a job."""
        readable = set()

        async def capture(name: str, wire: socket.socket) -> None:
            with wire:
                while DATA.encode() not in await asyncio.get_running_loop().sock_recv(wire, 65536):
                    pass
            readable.add(name)

        captures = []
        for name in ("api", "db", "jobs"):
            wire = self.hosts[name].new_socket(socket.SOCK_RAW, socket.AF_PACKET)
            wire.bind((DEVICE, ETH_P_ALL))
            captures.append(asyncio.create_task(capture(name, wire)))
        await self.run_job()
        wanted = self.served + 10
        await eventually(lambda: self.served >= wanted, "requests are served")
        for task in captures:
            task.cancel()
        return readable

    async def reconnections(self) -> int:
        return (await self.hosts["api"].shell("journalctl --unit application")).count("reconnecting")

    async def fingerprints(self) -> list[str]:
        """Return the hashes of the application's files, and the IDs of its processes."""
        return [await host.shell(FINGERPRINT) for host in self.hosts.values()]


def log(*texts: str) -> None:
    print(time.strftime("%X"), *texts, sep="\n", flush=True)


async def start_site(harness: MeshHarness, directory: Path) -> Site:
    cluster = await harness.cluster(size=1, start=False)
    # Join tokens carry the CA in this file.
    cluster.ca_path.with_name("ca.crt").write_text(cluster.ca_path.read_text())
    await cluster.start()
    await cluster.raftmesh("mesh", "init", "--allow-all")
    hosts = {name: await harness.machine(SystemdMachine, name) for name in ("db", "api", "web", "jobs")}
    names = "".join(f"{host.address} {name}.example.com\n" for name, host in hosts.items())
    for name, host in hosts.items():
        host.create_disk()
        host.write("/etc/hosts", f"127.0.0.1 localhost {name}\n{names}")
        host.write("/opt/nginx.conf", NGINX)
        host.write("/opt/orders.py", (ROOT / "tests/applications/programs/orders.py").read_text())
        await host.boot()
    await hosts["db"].shell(POSTGRESQL)
    for name, program in PROGRAMS.items():
        hosts[name].write(
            f"{UNITS}/application.service", f"[Service]\nStateDirectory=nginx\nExecStart={program}\n"
        )
        await hosts[name].shell("systemctl start application; until ss -Hlnt | grep -q .; do sleep 0.1; done")
    return Site(cluster, hosts, await harness.machine(Machine, "browser"), directory)


async def check_mistakes(site: Site) -> None:
    """Each of these commands would break calls, so it must stop before it has changed the host."""
    mistakes = [
        ("web", "--service web", "--port 80", f"lock out {site.browser.address}.*mesh tls permissive web"),
        ("api", "--service api", "", f"3000: is not declared.*lock out {site.hosts['web'].address}"),
        (
            "db",
            "--service db",
            "--port 5432/tcp --port cache=6379/tcp",
            "join-token --service db --service cache",
        ),
        (
            "db",
            "--service db --service cache",
            "--port 5432/tcp --port cache=6379/tcp",
            "listens only on 127.0.0.1",
        ),
        (
            "db",
            "--service db --service cache",
            "--port 5432 --port cache=6380/tcp",
            "(?s)lock out.*--port 5432/tcp",
        ),
    ]
    for name, services, ports, error in mistakes:
        token = (await site.operate(f"raftmesh generate join-token {services}")).strip()
        with pytest.raises(CommandFailed, match=error):
            await site.hosts[name].shell(f"raftmesh dp install {name} {ports} --join-token {token}")
        assert not await site.hosts[name].shell(f"nft list ruleset; find {UNITS} -name 'raftmesh*'")


async def check_least_privilege(site: Site) -> None:
    permissions = (site.directory / "permissions.yaml").read_text()
    assert re.findall(r"observed-\w+|/service/\w+", permissions) == [
        *("observed-api", "/service/web"),
        *("observed-db", "/service/api", "/service/jobs"),
    ]
    with pytest.raises(CommandFailed, match="calls from jobs to db:5432 would be denied"):
        await site.operate("raftmesh delete meshtrafficpermission observed-db")

    # A strict port rejects the first call by address. The next ones have an identity, which is not allowed.
    async def is_denied() -> bool:
        return "RBAC" in await site.hosts["db"].shell("curl -s api.example.com:3000", check=False)

    await eventually(is_denied, "db is denied by its identity", 60, poll_s=1)


async def restart_control_plane(site: Site) -> None:
    started = datetime.now(UTC)
    await site.cluster.start()

    async def have_reconnected() -> bool:
        proxies = json.loads(await site.operate("raftmesh inspect dataplanes -o json"))["items"]
        streams = [proxy["dataplaneInsight"]["subscriptions"][-1] for proxy in proxies]
        return all(datetime.fromisoformat(stream["connectTime"]) > started for stream in streams)

    await eventually(have_reconnected, "all proxies have reconnected", poll_s=2)


async def leave_and_return(site: Site) -> None:
    """The database leaves and joins while its callers have direct access, as they have to a new instance."""

    async def keep_connecting() -> None:
        while True:
            await site.run_job()
            await asyncio.sleep(0.3)

    async with asyncio.TaskGroup() as tasks:
        jobs = tasks.create_task(keep_connecting())
        await site.follow("The way back", ["db"])
        await site.follow("1.")
        await site.follow("2.", ["db"])
        jobs.cancel()


@pytest.mark.parametrize(
    "order",
    [("db", "api", "jobs", "web"), ("web", "jobs", "api", "db")],
    ids=["database-first", "nginx-first"],
)
async def test_an_application_joins_and_leaves_without_a_failed_request(
    harness: MeshHarness, tmp_path: Path, order: Sequence[str]
) -> None:
    site = await start_site(harness, tmp_path)
    fingerprints = await site.fingerprints()
    async with site.browsing():
        assert await site.readable_hosts() == {"api", "db", "jobs"}
        await check_mistakes(site)
        await site.follow("1.")
        await site.follow("2.", order)
        await site.follow("3.")
        assert await site.reconnections() == 0
        with pytest.raises(CommandFailed, match=f"from {site.browser.address} to web:80 would be rejected"):
            await site.operate("raftmesh mesh tls strict web")
        await site.follow("4.")
        await site.follow("5.")
        assert await site.readable_hosts() == set()
        await check_least_privilege(site)

        async def has_drained() -> bool:
            return await site.reconnections() >= 2

        await eventually(
            has_drained, "the narrower permission has replaced the pooled connection", 60, poll_s=1
        )
        with pytest.raises(CommandFailed, match="mesh tls permissive db"):
            await site.hosts["jobs"].shell("raftmesh dp uninstall")
        await site.cluster.kill()
        with pytest.raises(CommandFailed, match="would keep sending it mTLS"):
            await site.hosts["db"].shell("raftmesh dp uninstall")
        assert await site.readable_hosts() == set()
        await restart_control_plane(site)
        await leave_and_return(site)
        await site.follow("The way back", order)
        assert await site.readable_hosts() == {"api", "db", "jobs"}
    assert await site.fingerprints() == fingerprints


async def test_outside_clients_are_served_while_a_host_leaves_without_a_control_plane(
    harness: MeshHarness, tmp_path: Path
) -> None:
    site = await start_site(harness, tmp_path)
    await site.follow("1.")
    await site.follow("2.", ["web"])
    await site.cluster.kill()
    async with site.browsing():
        assert "the proxy was removed" in await site.hosts["web"].shell("raftmesh dp uninstall --yes")
    assert site.served
