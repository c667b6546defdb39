"""Requests between real pods with strict mTLS, where a Service is headless or the caller is a builtin gateway."""

import pytest
import yaml

from raftmesh_base.json_types import Json
from tests.support.howto.pages import yaml_in
from tests.support.kubernetes import chart, images
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.load import until_reached
from tests.support.kubernetes.workloads import INJECTED, KUMA_API, application, mesh_without_retries

MESH, PORT = "stateful", images.APP_PORT


def stateful_set(namespace: str) -> list[Json]:
    """Two pods behind the headless Service `db`, and the ordinary Service `any`."""
    account, service, pods = application("db", namespace, 2)
    headless = service | {"spec": service["spec"] | {"clusterIP": "None"}}
    service["metadata"] = service["metadata"] | {"name": "any"}
    pods["spec"] |= {"serviceName": "db", "podManagementPolicy": "Parallel"}
    return [account, headless, service, pods | {"kind": "StatefulSet"}]


def gateway(namespace: str) -> list[Json]:
    """The pod of the documentation, and a route from it to the Service `any`."""
    text = yaml_in("kubernetes/gateways.md", "kind: Pod")
    pod = yaml.safe_load(text.replace("shop", namespace).replace("default", MESH))
    pod["spec"]["containers"][0]["image"] = images.RAFTMESH
    listeners = {
        "selectors": [{"match": {"kuma.io/service": f"edge_{namespace}_svc"}}],
        "conf": {"listeners": [{"port": PORT, "protocol": "HTTP"}]},
    }
    backend = {"kind": "MeshService", "name": "any", "namespace": namespace, "port": PORT}
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": [backend]},
    }
    route = {
        "targetRef": {"kind": "MeshGateway", "name": "edge"},
        "to": [{"targetRef": {"kind": "Mesh"}, "rules": [rule]}],
    }
    metadata = {"name": "edge", "labels": {"kuma.io/mesh": MESH}}
    in_system = metadata | {"namespace": chart.SYSTEM_NAMESPACE}
    return [
        pod,
        {"apiVersion": KUMA_API, "kind": "MeshGateway", "metadata": metadata, "spec": listeners},
        {"apiVersion": KUMA_API, "kind": "MeshHTTPRoute", "metadata": in_system, "spec": route},
    ]


@pytest.mark.long
async def test_headless_services_and_a_gateway(cluster: Kubernetes) -> None:
    await chart.install(cluster, {"controlPlane": {"replicas": 1}})
    await cluster.apply_when_ready(*mesh_without_retries(MESH, "Disabled"))
    shop = await cluster.namespace("shop", INJECTED | {"kuma.io/mesh": MESH})
    await cluster.apply_when_ready(*stateful_set(shop), *gateway(shop))
    first, _ = await cluster.pods(shop, "app=db", 2)
    urls = [f"http://{host}.{shop}.svc.cluster.local:{PORT}/" for host in ("any", "db-1.db", "db-0.db", "db")]
    for url in urls:
        await until_reached(first, url)
    await cluster.apply(*mesh_without_retries(MESH, "Exclusive"))
    edge = await cluster.pod(shop, "app=edge")
    await until_reached(edge, f"http://{edge.address}:{PORT}/")  # its route needs the MeshService
    for url in urls:
        await until_reached(first, url)
    assert "rejecting" not in await chart.raftmesh(cluster, "inspect", "dataplanes", "-m", MESH)
