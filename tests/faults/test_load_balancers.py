"""The API, its client, the commands and the web UI work through nginx and HAProxy with their default settings.

There is no health check, and discovery is off, so every request can meet the replica that is lost or cut off.
"""

from __future__ import annotations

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
from chaos.harness.clusters import API_PORT, Cluster, Replica
from chaos.harness.machines import LoadBalancer
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from chaos.workload.history import KIND, document
from raftmesh.demo.launcher import THIS_BUILD
from raftmesh.demo.processes import Process
from raftmesh_api.headers import STALE_HEADER
from tests.support.gui.chromium import chromium
from tests.support.gui.visitor import MARKS, Visitor, visit

pytestmark = [
    *MARKS,
    pytest.mark.isolated(root=True),
    pytest.mark.long,
    pytest.mark.skipif(bool(missing(["nginx", "haproxy"])), reason="needs nginx and haproxy"),
]
ADDRESS = "127.0.0.1:8443"
POLICIES = "/meshes/default/meshtimeouts"
DEADLINE_S = 60.0
NGINX = """daemon off;
pid {directory}/nginx.pid;
events {{}}
http {{
  access_log off;
  upstream replicas {{ {servers} }}
  server {{
    listen {address} {ssl};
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
  bind {address} {ssl}
{servers}
"""


def balancer_command(cluster: Cluster, program: str, tls: str) -> list[str]:
    """Write a load balancer's configuration, and return its command. `tls` is "none", "ended" or "passed"."""
    directory = cluster.ca_path.parent
    name = cluster.replicas[0].name
    certificate = directory / "balancer.pem"
    certificate.write_text((directory / f"{name}.pem").read_text() + (directory / f"{name}.key").read_text())
    servers = [f"{replica.host}:{5681 if tls == 'none' else 5682}" for replica in cluster.replicas]
    path = directory / "balancer.conf"
    if program == "nginx":
        text = NGINX.format(
            directory=directory,
            servers=" ".join(f"server {server};" for server in servers),
            address=ADDRESS,
            ssl="ssl" if tls == "ended" else "",
            certificate=certificate,
            scheme="https" if tls == "ended" else "http",
        )
        path.write_text(text)
        return ["nginx", "-e", "stderr", "-c", str(path)]
    options = f"ssl ca-file {cluster.ca_path}" if tls == "ended" else ""
    text = HAPROXY.format(
        mode="tcp" if tls == "passed" else "http",
        address=ADDRESS,
        ssl=f"ssl crt {certificate}" if tls == "ended" else "",
        servers="\n".join(f"  server {server} {server} {options}" for server in servers),
    )
    path.write_text(text)
    return ["haproxy", "-f", str(path)]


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
async def operator_at(cluster: Cluster, url: str) -> AsyncIterator[Operator]:
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=cluster.ca_path), force_close=True)
    async with (
        aiohttp.ClientSession(connector=connector, headers=cluster.headers) as http,
        chromium() as browser,
    ):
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


async def check_clients(operator: Operator, visitor: Visitor, watches: list[Process], name: str) -> None:
    """Write a policy, which all kinds of clients must see, and delete it."""
    client = operator.client()
    for value in "abc":
        written = await asyncio.to_thread(client.apply, document(name, value))
    assert (await asyncio.to_thread(client.get, KIND, name)).version == written.index
    # After the load balancer's own error, the first attempt may have been the cause of the conflict (ADR 83).
    with pytest.raises((raftmesh.Conflict, raftmesh.UnknownOutcome), match=f"is at version {written.index}"):
        await asyncio.to_thread(client.delete, KIND, name, if_version=1)
    await visitor.sees(visitor.main, name)
    for _ in operator.cluster.replicas:
        output = await operator.command("get", "meshtimeouts")
        assert name in output and "outdated" not in output

    def has_each_change_once() -> bool:
        return all(watch.log_path.read_text().count(name) == 3 for watch in watches)

    await eventually(has_each_change_once, f"the watches show {name}", DEADLINE_S)
    assert name in await operator.command("history")
    await operator.command("delete", "meshtimeout", name, "--yes")


@pytest.mark.parametrize(
    ("program", "tls"),
    [("nginx", "none"), ("nginx", "ended"), ("haproxy", "ended"), ("haproxy", "passed")],
)
async def test_api_clients_behind_a_load_balancer_keep_working_through_a_partition_and_a_failover(
    harness: MeshHarness, program: str, tls: str
) -> None:
    cluster = await harness.cluster(size=3)
    await harness.mesh(cluster)
    url = f"{'http' if tls == 'none' else 'https'}://{ADDRESS}"
    async with contextlib.AsyncExitStack() as stack:

        async def spawn(name: str, command: list[str]) -> Process:
            process = Process(name, command, harness.directory / f"{name}.log")
            await process.start()
            stack.push_async_callback(process.stop)
            return process

        await spawn(program, balancer_command(cluster, program, tls))
        operator = await stack.enter_async_context(operator_at(cluster, url))
        await check_paging(operator)
        if program == "nginx":
            with pytest.raises(raftmesh.ApiError, match="client_max_body_size"):
                await asyncio.to_thread(operator.client().apply, document("large", "v" * 1_100_000))
        await check_commands(operator, harness.directory)
        # With round robin, these reach one replica each.
        streams = [await operator.http.get(f"{url}/meshes?watch=true") for _ in cluster.replicas]
        for stream in streams:
            assert (await asyncio.wait_for(stream.content.readline(), DEADLINE_S)).startswith(b"id: ")
        readers = [asyncio.create_task(stream.read()) for stream in streams]
        since = await asyncio.to_thread(operator.client().index)
        follow = operator.command_line("history", "--follow", f"--since={since}")
        watches = [await spawn(f"watch-{number}", follow) for number in range(3)]
        visitor = await stack.enter_async_context(operator.signed_in())
        await check_clients(operator, visitor, watches, "while-healthy")

        await cut_off(cluster, await cluster.leader())
        await check_clients(operator, visitor, watches, "while-cut-off")
        async with operator.signed_in() as newcomer:
            await newcomer.sees(newcomer.page.get_by_role("contentinfo"), "Live")
        await eventually(lambda: sum(reader.done() for reader in readers) == 1, "the stale watch has ended")
        for reader in readers:
            reader.cancel()

        await cluster.network.heal()
        await cluster.settled()
        await (await cluster.leader()).kill()
        await check_clients(operator, visitor, watches, "during-failover")


async def test_clients_warn_if_they_only_reach_a_stale_replica(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=3)
    await harness.mesh(cluster)
    await cluster.put(document("last-known", "v"))
    replica = await cluster.leader()
    relay = LoadBalancer("127.0.0.1", API_PORT, [replica])
    await relay.open()
    try:
        async with operator_at(cluster, f"http://127.0.0.1:{API_PORT}") as operator:
            await cut_off(cluster, replica)
            output = await operator.command("get", "meshtimeouts")
            assert "last-known" in output and output.count("may be outdated") == 1
            async with operator.signed_in() as visitor:
                await visitor.sees(visitor.main, "last-known")
                await visitor.sees(visitor.page.get_by_role("contentinfo"), "No quorum")
    finally:
        await relay.close()
