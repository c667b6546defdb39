"""The API, its client, the commands and the web UI work through nginx and HAProxy with their default settings.

There is no health check, and discovery is off, so every request can meet the replica that is lost or cut off.
"""

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
import pytest
from playwright.async_api import Browser

import raftmesh
from chaos.commands import missing, run
from chaos.consistency.history import KIND, document
from chaos.harness.clusters import API_PORT, Cluster, Replica
from chaos.harness.machines import LoadBalancer
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from raftmesh.demo.launcher import THIS_BUILD
from raftmesh.demo.processes import Process
from raftmesh_api.headers import STALE_HEADER
from tests.support.gui.chromium import chromium
from tests.support.gui.editing import TIMEOUT, editor
from tests.support.gui.visitor import MARKS, Visitor, visit

pytestmark = [
    *MARKS,
    pytest.mark.isolated(root=True),
    pytest.mark.long,
    pytest.mark.skipif(bool(missing(["nginx", "haproxy"])), reason="needs nginx and haproxy"),
]
POLICIES = "/meshes/default/meshtimeouts"
DEADLINE_S = 60.0
# Each nginx that starts takes the machine's folders for temporary files away from the workers of other users.
NGINX = """daemon off;
user root;
pid {directory}/nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path {directory}/requests;
  proxy_temp_path {directory}/responses;
  upstream replicas {{ {servers} }}
  server {{
    listen 127.0.0.1:{port} {ssl};
    ssl_certificate {certificate};
    ssl_certificate_key {certificate};
    location / {{ proxy_pass {scheme}://replicas; }}
  }}
}}
"""
# The timeouts are those of Debian's file.
HAPROXY = """listen api
  mode {mode}
  log stdout format raw local0
  option {mode}log
  timeout connect 5s
  timeout client 50s
  timeout server 50s
  bind 127.0.0.1:{port} {ssl}
{servers}
"""


@dataclass(frozen=True)
class Balancer:
    """A load balancer on the loopback interface. `tls` is "none", "ended" or "passed"."""

    program: str
    tls: str
    port: int

    @property
    def name(self) -> str:
        return f"{self.program}-{self.tls}"

    @property
    def url(self) -> str:
        return f"{'http' if self.tls == 'none' else 'https'}://127.0.0.1:{self.port}"

    def command(self, cluster: Cluster, directory: Path) -> list[str]:
        """Write the configuration into a directory, and return the command."""
        identity = cluster.ca_path.with_name(cluster.replicas[0].name)
        certificate = directory / "balancer.pem"
        certificate.write_text(Path(f"{identity}.pem").read_text() + Path(f"{identity}.key").read_text())
        servers = [f"{replica.host}:{5681 if self.tls == 'none' else 5682}" for replica in cluster.replicas]
        ends_tls = self.tls == "ended"
        path = directory / "balancer.conf"
        if self.program == "nginx":
            text = NGINX.format(
                directory=directory,
                servers=" ".join(f"server {server};" for server in servers),
                port=self.port,
                ssl="ssl" if ends_tls else "",
                certificate=certificate,
                scheme="https" if ends_tls else "http",
            )
            path.write_text(text)
            return ["nginx", "-e", "stderr", "-c", str(path)]
        options = f"ssl ca-file {cluster.ca_path}" if ends_tls else ""
        text = HAPROXY.format(
            mode="tcp" if self.tls == "passed" else "http",
            port=self.port,
            ssl=f"ssl crt {certificate}" if ends_tls else "",
            servers="\n".join(f"  server {server} {server} {options}" for server in servers),
        )
        path.write_text(text)
        return ["haproxy", "-f", str(path)]


BALANCERS = (
    Balancer("nginx", "none", 8443),
    Balancer("nginx", "ended", 8444),
    Balancer("haproxy", "ended", 8445),
    Balancer("haproxy", "passed", 8446),
)


@dataclass
class Operator:
    """A user who knows one address of the API."""

    cluster: Cluster
    url: str
    http: aiohttp.ClientSession
    browser: Browser

    def client(self) -> raftmesh.Client:
        control_plane = raftmesh.ControlPlane(
            addresses=(self.url,), token=self.cluster.token, ca_cert_file=str(self.cluster.ca_path)
        )
        return raftmesh.Client(control_plane)

    def command_line(self, *arguments: str) -> list[str]:
        return [
            "env",
            f"RAFTMESH_CP_ADDRESS={self.url}",
            f"RAFTMESH_CP_TOKEN={self.cluster.token}",
            f"RAFTMESH_CP_CA_CERT_FILE={self.cluster.ca_path}",
            "RAFTMESH_CP_DISCOVERY=false",
            *THIS_BUILD,
            *arguments,
        ]

    async def command(self, *arguments: str) -> str:
        """Return a command's output and warnings. Raises CommandFailed."""
        return await run("sh", "-c", '"$@" 2>&1', "sh", *self.command_line(*arguments))

    async def is_served(self) -> bool:
        with contextlib.suppress(aiohttp.ClientError):
            async with self.http.get(f"{self.url}/ready") as response:
                return response.ok
        return False

    @contextlib.asynccontextmanager
    async def signed_in(self) -> AsyncIterator[Visitor]:
        link = (await self.command("gui", "--no-browser")).split()[-1]
        assert link.startswith(f"{self.url}/gui#")
        async with visit(self.browser, self.url, ignore_https_errors=True) as visitor:
            await visitor.page.goto(link)
            await visitor.sees(visitor.page.get_by_role("banner"), "operatorSign out")
            await visitor.open("policies")
            yield visitor


@contextlib.asynccontextmanager
async def operator_at(cluster: Cluster, url: str, browser: Browser) -> AsyncIterator[Operator]:
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=cluster.ca_path), force_close=True)
    async with aiohttp.ClientSession(connector=connector, headers=cluster.headers) as http:
        operator = Operator(cluster, url, http, browser)
        await eventually(operator.is_served, f"{url} responds")
        yield operator


async def cut_off(cluster: Cluster, replica: Replica) -> None:
    others = [other.number for other in cluster.others(replica)]
    await cluster.network.cut([replica.number], others)
    await cluster.network.cut(others, [replica.number])

    async def is_marked() -> bool:
        answer = await replica.ask("GET", "/healthy")
        return answer is not None and STALE_HEADER in answer.headers

    await eventually(is_marked, f"{replica.name} marks its responses as stale")


async def check_paging(operator: Operator) -> None:
    """Follow the links of a list while deleting the items of each page."""
    client = operator.client()
    names = [f"paged-{number:02}" for number in range(60)]
    written = await asyncio.to_thread(client.apply, *(document(name, "v") for name in names))
    listed = []
    link = f"{POLICIES}?name=paged&size=20&index={written.index}"
    while link:
        url = urljoin(operator.url, link)
        assert url.startswith(operator.url + POLICIES)
        async with operator.http.get(url) as response:
            page = await response.json()
        shown = [item["name"] for item in page["items"]]
        await asyncio.to_thread(client.transact, [raftmesh.Delete(KIND, "default", name) for name in shown])
        listed += shown
        link = page["next"]
    assert listed == names


async def check_commands(operator: Operator, directory: Path) -> None:
    """Run the commands that send several dependent requests, or download a file. Each request meets another replica."""
    policy = directory / "policy.json"
    policy.write_text(json.dumps(document("by-command", "v")))
    expected = {
        f"apply -f {policy}": "by-command",
        "get meshtimeout by-command": "by-command",
        "delete meshtimeout by-command --yes": "by-command",
        "status": "default",
        "mesh status": "default",
        "cluster members": "leader",
        "doctor": "",
        "generate join-token --service web": "",
        f"backup -o {directory}/cluster.backup": "cluster.backup",
    }
    for command, text in expected.items():
        assert text in await operator.command(*command.split()), command


@dataclass
class Clients:
    """The long-lived clients behind one load balancer.

    Attributes:
        watches: Processes of `raftmesh history --follow`.
        readers: Each reads a watch of another replica until it ends.
    """

    balancer: Balancer
    operator: Operator
    visitor: Visitor
    watches: list[Process]
    readers: list[asyncio.Task[bytes]]

    async def check_a_change(self, phase: str) -> None:
        """Write a policy, which all kinds of clients must see, and delete it."""
        operator, name = self.operator, f"{self.balancer.name}-{phase}"
        client = operator.client()
        for value in "abc":
            written = await asyncio.to_thread(client.apply, document(name, value))
        assert (await asyncio.to_thread(client.get, KIND, name)).version == written.index
        # After the load balancer's own error, the first attempt may have been the cause of the conflict.
        with pytest.raises(
            (raftmesh.Conflict, raftmesh.UnknownOutcome), match=f"is at version {written.index}"
        ):
            await asyncio.to_thread(client.delete, KIND, name, if_version=1)
        await self.visitor.sees(self.visitor.main, name)
        for _ in operator.cluster.replicas:
            output = await operator.command("get", "meshtimeouts")
            assert name in output and "outdated" not in output

        def has_each_change_once() -> bool:
            return all(watch.log_path.read_text().count(name) == 3 for watch in self.watches)

        await eventually(has_each_change_once, f"the watches show {name}", DEADLINE_S)
        assert name in await operator.command("history")
        await operator.command("delete", "meshtimeout", name, "--yes")
        await self.check_an_edit(f"typed-{name}")

    async def check_an_edit(self, name: str) -> None:
        """Write a policy in the web UI, against a conflict. Its plans and its writes may each meet another replica."""
        visitor, client = self.visitor, self.operator.client()
        await visitor.open("edit")
        await editor(visitor).fill(TIMEOUT.format(name=name))
        await visitor.sees("Plan", f"created MeshTimeout {name}")
        await asyncio.to_thread(client.apply, document(name, "theirs"))
        await visitor.click("Apply")
        await visitor.sees("Plan", f"Created MeshTimeout {name}: operator", f"updated MeshTimeout {name}")
        await visitor.click("Apply")
        await visitor.sees("Plan", "Applied")
        await asyncio.to_thread(client.index)
        assert "2s" in str((await asyncio.to_thread(client.get, KIND, name)).document["spec"])
        await asyncio.to_thread(client.delete, KIND, name)
        await visitor.open("policies")

    async def check_beside_a_stale_replica(self) -> None:
        await self.check_a_change("while-cut-off")
        async with self.operator.signed_in() as newcomer:
            await newcomer.sees(newcomer.page.get_by_role("contentinfo"), "Live")
        await eventually(
            lambda: sum(reader.done() for reader in self.readers) == 1,
            f"the stale watch through {self.balancer.name} has ended",
        )
        for reader in self.readers:
            reader.cancel()


@contextlib.asynccontextmanager
async def clients_behind(
    balancer: Balancer, cluster: Cluster, browser: Browser, directory: Path
) -> AsyncIterator[Clients]:
    """Start a load balancer, check the short-lived clients through it, and connect the long-lived ones."""
    directory.mkdir()
    async with contextlib.AsyncExitStack() as stack:

        async def spawn(name: str, command: list[str]) -> Process:
            process = Process(name, command, directory / f"{name}.log")
            await process.start()
            stack.push_async_callback(process.stop)
            return process

        await spawn(balancer.program, balancer.command(cluster, directory))
        operator = await stack.enter_async_context(operator_at(cluster, balancer.url, browser))
        await check_paging(operator)
        if balancer.program == "nginx":
            with pytest.raises(raftmesh.ApiError, match="client_max_body_size"):
                await asyncio.to_thread(operator.client().apply, document("large", "v" * 1_100_000))
        await check_commands(operator, directory)
        # With round robin, these reach one replica each.
        streams = [await operator.http.get(f"{balancer.url}/meshes?watch=true") for _ in cluster.replicas]
        for stream in streams:
            assert (await asyncio.wait_for(stream.content.readline(), DEADLINE_S)).startswith(b"id: ")
        readers = [asyncio.create_task(stream.read()) for stream in streams]
        since = await asyncio.to_thread(operator.client().index)
        follow = operator.command_line("history", "--follow", f"--since={since}")
        watches = [await spawn(f"watch-{number}", follow) for number in range(3)]
        visitor = await stack.enter_async_context(operator.signed_in())
        clients = Clients(balancer, operator, visitor, watches, readers)
        await clients.check_a_change("while-healthy")
        yield clients


async def test_api_clients_behind_load_balancers_keep_working_through_a_partition_and_a_failover(
    harness: MeshHarness,
) -> None:
    """The load balancers share one cluster, and meet each of its faults at the same time."""
    cluster = await harness.cluster(size=3)
    await harness.mesh(cluster)
    async with chromium() as browser, contextlib.AsyncExitStack() as stack:
        all_clients = [
            await stack.enter_async_context(
                clients_behind(balancer, cluster, browser, harness.directory / balancer.name)
            )
            for balancer in BALANCERS
        ]

        await cut_off(cluster, await cluster.leader())
        await asyncio.gather(*(clients.check_beside_a_stale_replica() for clients in all_clients))

        await cluster.network.heal()
        await cluster.settled()
        await (await cluster.leader()).kill()
        await asyncio.gather(*(clients.check_a_change("during-failover") for clients in all_clients))


async def test_clients_warn_if_they_only_reach_a_stale_replica(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=3)
    await harness.mesh(cluster)
    await cluster.put(document("last-known", "v"))
    replica = await cluster.leader()
    relay = LoadBalancer("127.0.0.1", API_PORT, [replica])
    await relay.open()
    try:
        async with (
            chromium() as browser,
            operator_at(cluster, f"http://127.0.0.1:{API_PORT}", browser) as operator,
        ):
            await cut_off(cluster, replica)
            output = await operator.command("get", "meshtimeouts")
            assert "last-known" in output and output.count("may be outdated") == 1
            async with operator.signed_in() as visitor:
                await visitor.sees(visitor.main, "last-known")
                await visitor.sees(visitor.page.get_by_role("contentinfo"), "No quorum")
    finally:
        await relay.close()
