"""Plain `raftmesh export` between new clusters: all that users wrote, no secret, and the same calls afterwards."""

import base64

import pytest
import yaml

from chaos.harness.clusters import Cluster
from chaos.harness.mesh import MeshHarness
from chaos.harness.proxies import inbound_of
from chaos.waiting import eventually

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy, pytest.mark.long]


async def new_cluster(harness: MeshHarness, name: str) -> Cluster:
    cluster = await harness.cluster(name, size=1, settings={"defaults": {"skipMeshCreation": False}})

    async def has_ca() -> bool:
        return bool(await cluster.names("/meshtrusts"))

    await eventually(has_ca, "the initial mesh has a CA", 30)
    return cluster


async def start_calls(harness: MeshHarness, cluster: Cluster, number: int, *, allows: bool) -> None:
    backend = await harness.proxy(cluster, f"backend-{number}")
    web = await harness.proxy(cluster, f"web-{number}", calls=["backend"], start=False)
    for outbound in web.document["networking"]["outbound"]:
        service = outbound.pop("tags")["kuma.io/service"]
        outbound["backendRef"] = {"kind": "MeshService", "name": service, "port": inbound_of(service)[0]}
    await web.start()
    if allows:
        for callee in ("backend", "backend-tcp"):
            await cluster.raftmesh("mesh", "allow", "web", "--to", callee, "--yes")
    await (await harness.traffic(web, "backend", backend)).stop()


async def test_an_export_gives_a_new_cluster_the_same_policies_and_calls(harness: MeshHarness) -> None:
    source = await new_cluster(harness, "source")
    await start_calls(harness, source, 1, allows=True)
    await source.raftmesh("delete", "meshretry", "mesh-retry-all-default", "--yes")
    await source.raftmesh("mesh", "init", "--mesh=shop", "--allow-all")
    exported = await source.raftmesh("export")
    kinds = {document["type"] for document in yaml.safe_load_all(exported)}
    assert {"Mesh", "MeshIdentity", "MeshTrafficPermission", "MeshTimeout"} <= kinds
    assert not kinds & {"Secret", "GlobalSecret", "Dataplane", "MeshService", "MeshTrust", "Workload", "Zone"}
    assert not [
        sign for sign in ("PRIVATE", "eyJ", base64.b64encode(b"-----BEGIN").decode()[:12]) if sign in exported
    ]

    target = await new_cluster(harness, "target")
    file = harness.directory / "export.yaml"
    file.write_text(exported)
    await target.raftmesh("apply", "-f", str(file))
    assert list(yaml.safe_load_all(await target.raftmesh("export"))) == list(yaml.safe_load_all(exported))
    await start_calls(harness, target, 2, allows=False)
