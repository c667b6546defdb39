"""A namespace with a client and the pods of server.py, without a mesh or in one, and the traffic between them."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmesh_base.json_types import Json
from tests.support.echo_client import open_connection
from tests.support.kubernetes import chart
from tests.support.kubernetes.cluster import BUSYBOX, Kubernetes
from tests.support.kubernetes.images import APP, APP_PORT
from tests.support.kubernetes.load import Load, without_failures
from tests.support.kubernetes.pods import Pod
from tests.support.kubernetes.workloads import INJECTED, KUMA_API, mesh_with_defaults

ECHO_PORT, GRPC_PORT, TLS_PORT = 8081, 8082, 8443
URL = f"http://backend:{APP_PORT}/"
NO_MESH = "none"
README_MESH = "readme"
"""That of `raftmesh mesh init --allow-all`."""
OTHER_MESHES = ("strict", "strict-by-tags", "by-account")
"""`Mesh.mtls` with MeshServices and without, and a MeshIdentity that names pods by their service accounts."""
LINGERING = {"preStop": {"exec": {"command": ["sh", "-c", "until [ -e /dev/shm/end ]; do sleep 1; done"]}}}
"""The lifecycle of a container that serves after its deletion, until `Shop.end_lingering`."""
SERVER_SOURCE = Path(__file__).with_name("server.py").read_text()


def server(version: str = "v1", *features: str, shutdown_s: float = 4, **fields: Any) -> Json:
    """Return a container of server.py."""
    return {
        "name": "app",
        "image": APP,
        "command": ["python", "-c", SERVER_SOURCE, version, str(shutdown_s), *features],
        "ports": [{"name": "http", "containerPort": APP_PORT}, {"containerPort": ECHO_PORT}],
        "readinessProbe": {"httpGet": {"port": "http"}, "periodSeconds": 1, "timeoutSeconds": 5},
        **fields,
    }


def idle(name: str, **fields: Any) -> Json:
    """Return a container that does nothing until SIGTERM."""
    return {
        "name": name,
        "image": BUSYBOX,
        "command": ["sh", "-c", "trap exit TERM; sleep 3600 & wait"],
        **fields,
    }


def manifest(kind: str, name: str, api_version: str = "v1", **fields: Any) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def pod(name: str, *containers: Json, app: str = "backend", **spec: Any) -> Json:
    """Return a pod with the labels `app` and `name`."""
    document = manifest("Pod", name, spec={"containers": list(containers), **spec})
    document["metadata"]["labels"] = {"app": app, "name": name}
    return document


def deployment(version: str, replicas: int, **spec: Any) -> Json:
    """Return the Deployment `backend`, whose pods have the label `name` with their version."""
    template = pod(
        version, server(version), tolerations=[{"key": "rig.test/second", "operator": "Exists"}], **spec
    )
    del template["apiVersion"], template["kind"], template["metadata"]["name"]
    wanted = {"replicas": replicas, "selector": {"matchLabels": {"app": "backend"}}, "template": template}
    return manifest("Deployment", "backend", "apps/v1", spec=wanted)


def service(**selector: str) -> Json:
    """Return the Service `backend`."""
    ports = [{"name": "http", "port": APP_PORT, "appProtocol": "http"}, {"name": "echo", "port": ECHO_PORT}]
    return manifest("Service", "backend", spec={"selector": {"app": "backend", **selector}, "ports": ports})


async def create_mesh(cluster: Kubernetes, name: str) -> dict[str, str]:
    """Create one of the meshes above, and return the labels of its namespaces."""
    if name == NO_MESH:
        return {}
    if name == README_MESH:
        await chart.raftmesh(cluster, "mesh", "init", "--allow-all", f"--mesh={name}")
    elif name == "by-account":
        mesh, permission = mesh_with_defaults(name, mtls=False)
        everybody = {"spiffeID": {"type": "Prefix", "value": f"spiffe://{name}."}}
        permission["spec"] = {"rules": [{"default": {"allow": [everybody]}}]}
        bundled = {"autogenerate": {"enabled": True}, "insecureAllowSelfSigned": True}
        spec = {
            "selector": {"dataplane": {"matchLabels": {}}},
            "provider": {"type": "Bundled", "bundled": bundled},
        }
        identity = manifest("MeshIdentity", name, KUMA_API, spec=spec, metadata=permission["metadata"])
        await cluster.apply_when_ready(mesh, permission, identity)
    else:
        mode = "Disabled" if name == "strict-by-tags" else "Exclusive"
        await cluster.apply_when_ready(*mesh_with_defaults(name, mtls=True, mode=mode))
    return INJECTED | {"kuma.io/mesh": name}


@dataclass(frozen=True)
class Shop:
    """One namespace."""

    cluster: Kubernetes
    namespace: str
    mesh: str

    @classmethod
    async def create(cls, cluster: Kubernetes, mesh: str) -> Shop:
        return cls(cluster, await cluster.namespace("shop", await create_mesh(cluster, mesh)), mesh)

    async def kubectl(self, *arguments: str) -> str:
        return await self.cluster.kubectl(f"--namespace={self.namespace}", *arguments)

    async def apply(self, *objects: Json) -> None:
        await self.cluster.apply(*objects, namespace=self.namespace)

    async def start(self, *objects: Json) -> None:
        """Apply objects, along with the client."""
        await self.apply(*objects, pod("client", idle("app"), app="client"))

    async def ready(self, name: str, count: int = 1) -> Pod:
        """Wait for ready pods with this label `name`, and return the first."""
        first, *_ = await self.cluster.pods(self.namespace, f"name={name}", count)
        assert ("kuma-sidecar" in first.pids) == (self.mesh != NO_MESH)
        return first

    async def until_gone(self, name: str) -> None:
        await self.kubectl("wait", "--for=delete", "pods", f"--selector=name={name}", "--timeout=3m")

    async def end_lingering(self, name: str) -> None:
        await self.kubectl("exec", name, "-c", "app", "--", "touch", "/dev/shm/end")

    async def status(self, name: str) -> Json:
        return dict((await self.cluster.get("pod", name, self.namespace))["status"])

    async def warnings(self) -> list[str]:
        """Return the object, reason and message of each Warning Event."""
        events = json.loads(await self.kubectl("get", "events", "--field-selector=type=Warning", "-ojson"))
        return [
            f"{each['involvedObject']['name']} {each['reason']}: {each['message']}"
            for each in events["items"]
        ]

    @contextlib.asynccontextmanager
    async def traffic(self) -> AsyncIterator[Load]:
        """In the block, the client sends short and long POSTs, and keeps a TCP connection open. Nothing may fail."""
        client = await self.ready("client")
        address = (await self.cluster.get("service", "backend", self.namespace))["spec"]["clusterIP"]
        async with (
            without_failures(client, URL, method="POST") as load,
            open_connection(client.network, (address, ECHO_PORT)),
            asyncio.TaskGroup() as group,
        ):
            long_requests = group.create_task(load.send(client, f"{URL}long", keep_alive=False))
            yield load
            long_requests.cancel()
