"""Applications that know nothing of the mesh, on hosts whose traffic is redirected to real proxies."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import cast

import pytest
import pytest_asyncio
import yaml
from aiohttp import web

from dp.dns.message import NO_SUCH_NAME, A, question_of, record, response, wire
from mesh.naming import NO_DESTINATION_INBOUND
from raftmesh.cli.migration.legacy.translation import translate
from raftmesh.demo.client import Api
from raftmesh.demo.launcher import replica_process
from raftmesh.demo.processes import Process, python
from raftmesh.demo.scenario import until
from tests.support.packet_filters import needs_redirection
from tests.support.process.hosts import (
    OTHER_UID,
    PROXY_UID,
    SWITCH,
    SWITCH_V6,
    Host,
    Supervisor,
    fetched,
    network,
)

NEEDED = ("ip", "setpriv", "curl")
pytestmark = [
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.asyncio(loop_scope="module"),
    needs_redirection,
    pytest.mark.skipif(not all(map(shutil.which, NEEDED)), reason=f"needs the commands {', '.join(NEEDED)}"),
]

CONTROL_PLANE = "http://127.0.0.1:5681"
BACKEND = "http://backend.svc.mesh.local"
# A server that belongs to no mesh, at both addresses of the switch. Connections to the second port are not redirected.
OUTSIDE, PORT, EXCLUDED_PORT = "outside.example", 8000, 8001
OPTIONS = ["--redirect-all-dns-traffic", "--redirect-dns-tcp", "--redirect-dns-port", "16053"]
OPTIONS += ["--exclude-inbound-ports", "8080", "--exclude-outbound-ports", str(EXCLUDED_PORT)]
MTLS = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
ALLOWED = {
    "targetRef": {"kind": "Mesh"},
    "from": [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}}],
}
# A resolver of the host itself, like systemd-resolved: it asks the name server of the network.
RESOLVER = f"""
import asyncio
from dp.dns.server import DnsServer, listening_sockets
from dp.dns.upstream import Upstream

class Servers:
    def current(self):
        return ["{SWITCH}"]

async def main():
    await DnsServer(Upstream(Servers())).start(listening_sockets(["127.0.0.53"], 53))
    await asyncio.Event().wait()

asyncio.run(main())
"""


class Site:
    """A control plane, and two hosts: the client calls the server. Only their Dataplanes say that they are redirected.

    The client's proxy has its Dataplane in a file, and starts before the rules are installed. The server's is started
    by name, after rules that lead to other ports than its Dataplane names.
    """

    def __init__(self, directory: Path, client: Host, server: Host) -> None:
        self.directory = directory
        self.client = client
        self.server = server
        config = {"raft": {"dataDir": str(directory / "data")}, "defaults": {"meshServicesMode": "Disabled"}}
        self.control_plane = replica_process("cp", config, directory / "cp.yaml")
        service = python("raftmesh.demo.service", "--name", "backend", "--host", "0.0.0.0", "--port", "8080")
        self.application = Process("backend", server.command(*service), directory / "backend.log")
        client.resolv_conf.write_text("nameserver 127.0.0.53\n")
        command = client.command(sys.executable, "-c", RESOLVER)
        self.resolver = Process("resolver", command, directory / "resolver.log")
        self.proxies = {host.name: self._proxy(host) for host in (client, server)}

    def _proxy(self, host: Host) -> Supervisor:
        directory = self.directory / host.name
        (directory / "work").mkdir(parents=True)
        os.chown(directory / "work", PROXY_UID, PROXY_UID)
        tags = {"kuma.io/service": "backend" if host is self.server else "web", "kuma.io/protocol": "http"}
        networking = {"address": host.address, "inbound": [{"port": 80, "servicePort": 8080, "tags": tags}]}
        networking["transparentProxying"] = {"redirectPortInbound": 15006, "redirectPortOutbound": 15001}
        document = {"type": "Dataplane", "mesh": "default", "name": host.name, "networking": networking}
        (directory / "dataplane.yaml").write_text(yaml.safe_dump(document))
        command = python("raftmesh.cli", "dp", "run", "--keep-envoy", "--concurrency", "1")
        command += ["--cp-address", f"https://{SWITCH}:5678", "--drain-time", "0s"]
        command += ["--ca-cert-file", str(self.directory / "data" / "tls" / "server.pem")]
        if host is self.server:
            command += ["--name", host.name]
        else:
            command += ["--dataplane-file", str(directory / "dataplane.yaml")]
        command += ["--dataplane-token-file", str(directory / "token"), "--work-dir", str(directory / "work")]
        return Supervisor(directory, host.command(*command, uid=PROXY_UID))

    async def start(self) -> None:
        await self.control_plane.start()
        await self.application.start()
        await self.resolver.start()
        await asyncio.to_thread(self.server.redirect, *OPTIONS, "--redirect-inbound-port", "16006")
        async with Api() as api:
            await until("the control plane is ready", lambda: api.ready(CONTROL_PLANE))
            mesh = {"type": "Mesh", "name": "default", "mtls": MTLS, "meshServices": {"mode": "Exclusive"}}
            await api.put(CONTROL_PLANE, "/meshes/default", mesh)
            policy = {"type": "MeshTrafficPermission", "mesh": "default", "name": "all", "spec": ALLOWED}
            await api.put(CONTROL_PLANE, "/meshes/default/meshtrafficpermissions/all", policy)
            for name, proxy in self.proxies.items():
                document = yaml.safe_load((self.directory / name / "dataplane.yaml").read_text())
                token = await api.dataplane_token(CONTROL_PLANE, "default", "", dataplane=document)
                path = self.directory / name / "token"
                path.touch(mode=0o600)
                path.write_text(token)
                if name == self.server.name:
                    await api.put(CONTROL_PLANE, f"/meshes/default/dataplanes/{name}", document)
                proxy.start()

        async def is_live() -> bool:
            return all("envoy is live" in proxy.log() for proxy in self.proxies.values())

        await until("both proxies are live", is_live)
        await asyncio.to_thread(self.client.redirect, *OPTIONS)

        async def is_reached() -> bool:
            return (await asyncio.to_thread(self.client.get, BACKEND))[0] == 200

        await until("the client reaches the service", is_reached)

    async def stop(self) -> None:
        for proxy in self.proxies.values():
            proxy.stop()
        await self.application.stop()
        await self.resolver.stop()
        await self.control_plane.stop()


class NameServer(asyncio.DatagramProtocol):
    """Knows one name."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        question = question_of(data)
        if question.name != wire(OUTSIDE):
            self._transport.sendto(response(data, question, code=NO_SUCH_NAME), addr)
            return
        found = record(bytes(map(int, SWITCH.split("."))), 1) if question.type == A else b""
        self._transport.sendto(response(data, question, found), addr)


async def serve_outside() -> web.AppRunner:
    async def answer(request: web.Request) -> web.Response:
        return web.Response(text="outside")

    app = web.Application()
    app.router.add_get("/", answer)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    for address in (SWITCH, SWITCH_V6):
        for port in (PORT, EXCLUDED_PORT):
            await web.TCPSite(runner, address, port).start()
    return runner


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Site]:
    with network("client", "server") as (client, server):
        names, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            NameServer, local_addr=(SWITCH, 53)
        )
        outside = await serve_outside()
        made = Site(tmp_path_factory.mktemp("site"), client, server)
        try:
            await made.start()
            yield made
        except BaseException:
            for path in made.directory.rglob("*log"):
                sys.stderr.write(f"--- {path}\n{path.read_text()[-3000:]}\n")
            raise
        finally:
            await made.stop()
            await outside.cleanup()
            names.close()


async def test_an_application_needs_no_change(site: Site) -> None:
    client, server = site.client, site.server

    async def get(url: str, *options: str) -> tuple[int, str]:
        return await asyncio.to_thread(client.get, url, *options)

    status, body = await get(BACKEND)
    assert (status, '"service": "backend"' in body) == (200, True)
    assert (await get(BACKEND, "--ipv6"))[0] == 200
    # Only with mutual TLS: this thread belongs to no mesh.
    assert (await asyncio.to_thread(fetched, f"http://{server.address}:80/"))[0] == 0
    assert (await asyncio.to_thread(fetched, f"http://{server.address}:8080/"))[0] == 200
    for host in (OUTSIDE, SWITCH, f"[{SWITCH_V6}]"):
        assert await get(f"http://{host}:{PORT}/") == (200, "outside"), host


async def test_the_rules_win_over_a_stored_dataplane(site: Site) -> None:
    async def resolves() -> bool:
        return (await asyncio.to_thread(site.server.get, BACKEND))[0] == 200

    await until("the server has the names of the mesh", resolves)
    assert await asyncio.to_thread(site.server.get, f"http://{OUTSIDE}:{PORT}/") == (200, "outside")
    assert "redirectPortInbound: 15006 has no effect" in site.proxies[site.server.name].log()


async def test_a_migrated_external_service_keeps_its_host_names(site: Site) -> None:
    old = {"type": "ExternalService", "mesh": "default", "name": "bank"}
    old |= {"tags": {"kuma.io/service": "bank", "kuma.io/protocol": "http"}}
    old |= {"networking": {"address": f"{OUTSIDE}:{PORT}"}}
    paths = ("/meshes/default/meshexternalservices/bank", f"/hostnamegenerators/default.bank.{OUTSIDE}")

    async def is_proxied(host: str, expected: bool = True) -> bool:
        status, text = await asyncio.to_thread(site.server.get, f"http://{host}/", "--include")
        return (
            status == 200
            and text.endswith("outside")
            and ("x-envoy-upstream-service-time" in text) == expected
        )

    async with Api() as api:
        for path, document in zip(paths, translate([], [old]).documents, strict=True):
            await api.put(CONTROL_PLANE, path, document)
        for host in ("bank.mesh", f"bank.mesh:{PORT}", OUTSIDE, f"{OUTSIDE}:{PORT}"):
            await until(f"{host} leads to the service", lambda host=host: is_proxied(host))
        for path in paths:
            await api.delete(CONTROL_PLANE, path)
    await until("the name leads outside again", lambda: is_proxied(f"{OUTSIDE}:{PORT}", expected=False))


async def test_the_passthrough_listeners_of_a_strict_proxy_lead_to_no_application(site: Site) -> None:
    """By the configuration that the real Envoy has, and an ordinary request for a port that is not declared."""
    server = site.server
    async with Api() as api:
        dump = await api.get(CONTROL_PLANE, f"/meshes/default/dataplanes/{server.name}/xds")
    listeners = [
        each["active_state"]["listener"]
        for config in dump["configs"]
        for each in config.get("dynamic_listeners", ())
        if "passthrough" in each["name"] and "inbound" in each["name"]
    ]
    targets = [
        chain["filters"][0]["typed_config"]["cluster"]
        for each in listeners
        for chain in each["filter_chains"]
    ]
    assert targets == [NO_DESTINATION_INBOUND] * 2
    command = python("raftmesh.demo.service", "--name", "other", "--host", "0.0.0.0", "--port", "8081")
    other = Process("other", server.command(*command), site.directory / "other.log")
    await other.start()
    try:

        async def listens() -> bool:
            return (await asyncio.to_thread(server.get, "http://127.0.0.1:8081/"))[0] == 200

        await until("the other application listens", listens)
        assert (await asyncio.to_thread(fetched, f"http://{server.address}:8081/"))[0] == 0
    finally:
        await other.stop()


async def test_only_traffic_for_the_host_itself_is_redirected_to_its_inbounds(site: Site) -> None:
    for program in ("iptables-save", "ip6tables-save"):
        lines = (await asyncio.to_thread(site.server.run, program)).splitlines()
        (jump,) = [each for each in lines if each.endswith("-j KUMA_MESH_INBOUND")]
        assert "--dst-type LOCAL" in jump
        dropping = [each for each in lines if each.endswith("-j DROP") and each.startswith("-A PREROUTING")]
        assert len(dropping) == 2, "the two ports of Envoy"


async def test_doctor_reports_a_name_server_that_the_rules_miss(site: Site) -> None:
    client = site.client

    async def reported() -> list[str]:
        async with Api() as api:
            items = (await api.get(CONTROL_PLANE, "/problems"))["items"]
        return [each["detail"] for each in items if each["code"] == "redirection-broken"]

    async def is_reported() -> bool:
        return any(f"do not resolve through {SWITCH}," in each for each in await reported())

    async def is_mended() -> bool:
        return not await reported()

    assert await is_mended()
    client.resolv_conf.write_text(f"nameserver {SWITCH}\n")
    await until("the new name server is reported", is_reported)
    await asyncio.to_thread(client.redirect, *OPTIONS, "--if-changed")
    await until("the report ends", is_mended)
    client.resolv_conf.write_text(f"nameserver {SWITCH}\noptions use-vc\n")
    assert (await asyncio.to_thread(client.get, BACKEND))[0] == 200
    client.resolv_conf.write_text(f"nameserver {SWITCH}\n")


async def test_doctor_reports_a_name_of_the_mesh_that_keeps_failing(site: Site) -> None:
    async def is_reported() -> bool:
        assert (await asyncio.to_thread(site.client.get, "http://bakend.svc.mesh.local"))[0] == 0
        async with Api() as api:
            items = (await api.get(CONTROL_PLANE, "/problems"))["items"]
        details = [each["detail"] for each in items if each["code"] == "name-not-resolved"]
        return details == ["bakend.svc.mesh.local; did you mean backend?"]

    await until("the name is reported", is_reported)


async def test_requests_go_on_without_runner_and_control_plane(site: Site) -> None:
    """Each request looks the name up, and opens a connection."""
    # A query from the port of an earlier one that was not redirected follows that one's conntrack entry, for 30 s.
    site.client.run("sh", "-c", "echo 20000 30000 > /proc/sys/net/ipv4/ip_local_port_range")
    script = f"while :; do curl -s -o /dev/null -m 20 -w '%{{http_code}}%{{errormsg}}\\n' {BACKEND}; done"
    path = site.directory / "statuses"
    load = Process("load", site.client.command("sh", "-c", script, uid=OTHER_UID), path)

    def statuses() -> Counter[str]:
        return Counter(path.read_text().splitlines())

    async def more() -> None:
        wanted = statuses()["200"] + 20

        async def answered() -> bool:
            assert set(statuses()) <= {"200"}, statuses()
            return statuses()["200"] >= wanted

        await until("more requests are answered", answered)

    await load.start()
    try:
        await more()
        await site.control_plane.kill()
        await more()
        for proxy in site.proxies.values():
            proxy.kill()
            proxy.start()

            async def took_over(proxy: Supervisor = proxy) -> bool:
                return "which a previous runner started" in proxy.log()

            await until("the new runner takes Envoy over", took_over)
            await more()
    finally:
        await load.stop()


async def test_what_is_excluded_goes_past_the_proxy(site: Site) -> None:
    client = site.client
    site.proxies[client.name].stop()
    addresses = (SWITCH, f"[{SWITCH_V6}]")
    found = {
        (address, port): (await asyncio.to_thread(client.get, f"http://{address}:{port}/"))[0]
        for address in addresses
        for port in (PORT, EXCLUDED_PORT)
    }
    assert found == {(each, port): 200 * (port == EXCLUDED_PORT) for each, port in found}
    await asyncio.to_thread(client.raftmesh, "uninstall", "transparent-proxy")
    for address in addresses:
        assert (await asyncio.to_thread(client.get, f"http://{address}:{PORT}/"))[0] == 200
