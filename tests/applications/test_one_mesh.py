"""The features that depend on mTLS carry requests in the README's mesh, which has a MeshIdentity."""

import asyncio
from collections import Counter

import pytest

from chaos.commands import missing
from chaos.harness.machines import Machine
from chaos.harness.mesh import MESH, MeshHarness
from chaos.harness.systemd import SystemdMachine
from chaos.waiting import eventually
from tests.applications.outside_site import (
    Outside,
    curl,
    external_service,
    gateway_route,
    install_servers,
    start_outside,
    until_ready,
    until_response,
)
from tests.support.mesh.gateways import mesh_gateway

pytestmark = [pytest.mark.long, pytest.mark.isolated(root=True, prepare=install_servers, timeout_s=900)]


async def plain_service(outside: Outside) -> None:
    """Let the gateway `edge` send /plain to a server that shows the forwarded headers."""
    service = external_service("plain", outside.primary.address, direct=True, port=80, tls={"enabled": False})
    await outside.cluster.put(service, gateway_route(["plain"]))


async def test_a_gateway_believes_forwarded_headers_only_from_its_load_balancers(
    harness: MeshHarness,
) -> None:
    outside = await start_outside(harness)
    gateway, balancer = [await outside.host(name) for name in ("gateway", "balancer")]
    document = mesh_gateway(MESH, "edge", [{"port": 8080, "protocol": "HTTP"}])
    await outside.cluster.put(document)
    await plain_service(outside)
    await outside.run_gateway(gateway)
    url = f"http://{gateway.address}:8080/plain"
    headers = ["--header", "X-Forwarded-Proto: https", "--header", "X-Forwarded-For: 192.0.2.7"]

    await until_response(balancer, url, "proto=http 200", *headers)
    await outside.cluster.put(document | {"labels": {"raftmesh.io/trusted-hops": "1"}})
    await until_response(balancer, url, f"for=192.0.2.7,{balancer.address} proto=https 200", *headers)


async def test_a_cross_mesh_gateway_accepts_only_the_meshes_that_it_names(harness: MeshHarness) -> None:
    outside = await start_outside(harness)
    cluster = outside.cluster
    listener = {"port": 8080, "protocol": "HTTP", "crossMesh": True}

    async def name(*meshes: str) -> None:
        labels = {f"calling-mesh.raftmesh.io/{mesh}": "true" for mesh in meshes}
        await cluster.put(mesh_gateway(MESH, "edge", [listener]) | {"labels": labels})

    async def caller_in(mesh: str) -> Machine:
        await cluster.raftmesh("mesh", "init", f"--mesh={mesh}")
        proxy = await harness.proxy_machine(cluster, f"{mesh}-1")
        outbound = {"port": 10001, "tags": {"kuma.io/service": "edge", "kuma.io/mesh": MESH}}
        networking = {"address": proxy.address, "outbound": [outbound]}
        proxy.document = {"type": "Dataplane", "mesh": mesh, "name": proxy.name, "networking": networking}
        proxy.document["labels"] = {"kuma.io/workload": "web"}
        proxy.token = await harness.token_for(cluster, proxy.document)
        await proxy.start()
        return proxy

    await name("shop", "former")
    await plain_service(outside)
    shop, former = await caller_in("shop"), await caller_in("former")
    gateway = await outside.host("gateway")
    await outside.run_gateway(gateway)
    url = "http://127.0.0.1:10001/plain"
    for caller in (shop, former):
        await until_response(caller, url, "primary")
    assert await curl(shop, f"http://{gateway.address}:8080/plain") == "000"

    # This proxy keeps its configuration, and its open connection, so only the gateway can reject it.
    async with harness.cut([former], cluster.replicas):
        await name("shop")
        await until_response(former, url, "503")

    served: Counter[str] = Counter()

    async def call() -> None:
        while True:
            served[(await curl(shop, url)).split()[0]] += 1

    await former.stop()
    async with asyncio.TaskGroup() as tasks:
        calls = tasks.create_task(call())
        for mesh in ("shop", MESH):
            await cluster.raftmesh("mesh", "rotate-ca", f"--mesh={mesh}", "--yes")
            assert await cluster.names(f"/meshes/{mesh}/meshidentities") == {"main-2"}
        wanted = served.total() + 20
        await eventually(lambda: served.total() >= wanted, "more calls are made")
        calls.cancel()
    assert served.keys() == {"primary"}, served


async def test_an_egress_carries_the_calls_to_another_zone(harness: MeshHarness) -> None:
    _, east, west = await harness.two_zones(routing={"zoneEgress": True})
    east.ca_path.with_name("ca.crt").write_text(east.ca_path.read_text())
    backend, ingress = await asyncio.gather(
        harness.proxy(west, "backend-1"), harness.proxy(west, "ingress-1")
    )
    egress = await harness.machine(Machine, "egress")
    token = await east.raftmesh("generate", "join-token", "--egress")
    await egress.launch(
        "dp", "run", "--proxy-type=egress", f"--join-token={token}", f"--state-dir={egress.directory}"
    )
    await until_ready(egress)
    web = await harness.proxy(east, "web-1", calls=["backend"], start=False)
    async with harness.cut([web], [ingress, backend]):
        await web.start()
        traffic = await harness.traffic(web, "backend", backend)
        await traffic.served_by(backend)
        assert not traffic.failures()


@pytest.mark.skipif(bool(missing(["systemd-nspawn"])), reason="needs systemd-nspawn")
async def test_dp_install_starts_an_egress(harness: MeshHarness) -> None:
    outside = await start_outside(harness)
    host = await harness.machine(SystemdMachine, "exit")
    host.create_disk()
    await host.boot()
    token = await outside.cluster.raftmesh("generate", "join-token", "--egress")
    await host.shell(f"raftmesh dp install --proxy-type egress --join-token {token}")
    service = external_service("plain", outside.primary.address, port=80, tls={"enabled": False})
    await outside.cluster.put(service)
    client = await outside.host("client")
    urls = await outside.run_client(client, ["plain"])
    async with harness.cut([client], [outside.primary]):
        await until_response(client, urls["plain"], "primary")
