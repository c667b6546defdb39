"""Control planes in the test's process that follow a real API server, through a relay that a test can break."""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from chaos.fault_proxy import FaultProxy
from chaos.memory.store import MemoryStore
from chaos.minimal_settings import LOOPBACK, NO_KEYS, PLAINTEXT
from chaos.waiting import eventually
from cp.process.worker import Worker
from cp.runtime.settings.loader import load
from kube.api.client import Api, ApiFailure
from kube.api.objects import NAMESPACE, SECRET, SERVICE, ApiKind
from kube.gateway_api.objects import HTTP_ROUTE
from kube.injection import api_server_calls
from kube.resources.crds import CUSTOM_KINDS
from kube.resources.gateway_instances import GATEWAY_INSTANCE
from mesh.records import KUBERNETES_COPIED
from mesh.resource import Resource
from raftmesh_base.json_types import Json
from scripts.reference.crds import definitions
from tests.support.cp import worker
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.custom_resources import ALL, custom, timeout

POLL_S = 0.1  # between requests
CRD = ApiKind("apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions", False)
ACCOUNT = ApiKind("", "v1", "ServiceAccount", "serviceaccounts")
_RBAC = "rbac.authorization.k8s.io"
KINDS = {
    kind.kind: kind
    for kind in (
        *CUSTOM_KINDS.values(),
        *(GATEWAY_INSTANCE, CRD, ACCOUNT, NAMESPACE, SECRET, SERVICE, HTTP_ROUTE),
        ApiKind(_RBAC, "v1", "RoleBinding", "rolebindings"),
        ApiKind(_RBAC, "v1", "ClusterRole", "clusterroles", False),
        ApiKind(_RBAC, "v1", "ClusterRoleBinding", "clusterrolebindings", False),
    )
}


class Follower(worker.Api):
    """A control plane, and a client of its API. stop: ends it before the test does."""

    stop: Callable[[], Awaitable[None]]

    def stored(self, kind: str, mesh: str, name: str) -> Resource | None:
        return self.worker.live.view.get(kind, mesh, name)

    async def until_has(self, kind: str, mesh: str, name: str) -> Resource:
        found: Resource = await eventually(
            lambda: self.stored(kind, mesh, name), f"the log has {kind} {name}"
        )
        return found

    async def until_lacks(self, kind: str, mesh: str, name: str) -> None:
        await eventually(lambda: self.stored(kind, mesh, name) is None, f"the log lacks {kind} {name}")

    async def until_copied(self) -> None:
        await eventually(
            lambda: KUBERNETES_COPIED.get(self.worker.live.view) == "all", "the first copy is complete"
        )

    async def problems(self) -> dict[str, Json]:
        """Those with Kubernetes, by their code without its prefix."""
        items = (await self.get("/problems")).json["items"]
        return {each["code"][11:]: each for each in items if each["code"].startswith("kubernetes-")}

    async def until_problems(self, *codes: str) -> dict[str, Json]:
        """Wait until it has exactly these."""
        found: dict[str, Json] = {}

        async def has() -> bool:
            nonlocal found
            await asyncio.sleep(POLL_S)
            return (found := await self.problems()).keys() == set(codes)

        try:
            await eventually(has)
        except AssertionError:
            raise AssertionError(f"expected the problems {codes}, found {found}") from None
        return found


class Scene:
    """Two namespaces and a mesh name of one test, and a service account with rights in only these namespaces.

    admin: a client that does not use the relay.
    """

    def __init__(self, cluster: Kubernetes, directory: Path, stack: AsyncExitStack) -> None:
        self.cluster, self._stack = cluster, stack
        self.mesh = f"m{secrets.token_hex(3)}"
        self.system, self.shop = f"system-{self.mesh}", f"shop-{self.mesh}"
        self.admin = Api.connect(str(cluster.kubeconfig))
        self.relay = FaultProxy((cluster.address, 6443))
        self._kubeconfig, self._token = directory / "kubeconfig", directory / "token"
        self._of_cluster: list[Json] = []

    async def set_up(self) -> None:
        self._stack.push_async_callback(self.admin.close)
        self._stack.push_async_callback(self._clean_up)
        await self.install_crds()
        for name in (self.system, self.shop):
            await self.apply({"kind": "Namespace", "metadata": {"name": name}})
        await self.replace_account()
        kinds = [
            "nodes",
            "namespaces",
            "gatewayclasses",
            *(watch.kind.plural for watch in api_server_calls.WATCHES),
            *(each.plural for each in CUSTOM_KINDS.values() if not each.namespaced),
        ]
        rule = {"apiGroups": ["*"], "resources": [*kinds, "meshes/status", "events"], "verbs": ["*"]}
        await self.apply(
            {"kind": "ClusterRole", "metadata": {"name": self.mesh}, "rules": [rule]},
            self._binding("ClusterRoleBinding", {"name": self.mesh}, self.mesh),
            self.rights_in(self.system),
            self.rights_in(self.shop),
        )
        port = await self.relay.start(self.cluster.address)
        self._stack.push_async_callback(self.relay.close)
        settings = json.loads(self.cluster.kubeconfig.read_text())
        settings["clusters"][0]["cluster"]["server"] = f"https://{self.cluster.address}:{port}"
        settings["users"][0]["user"] = {"tokenFile": str(self._token)}
        self._kubeconfig.write_text(json.dumps(settings))

    async def install_crds(self) -> None:
        """Install those that are absent, and wait until they are served."""
        absent = [
            kind for kind in (*CUSTOM_KINDS.values(), GATEWAY_INSTANCE) if not await self._is_served(kind)
        ]
        for definition in definitions() if absent else ():
            if KINDS.get(definition["spec"]["names"]["kind"]) in absent:
                await self.apply(definition)
        for kind in absent:
            await eventually(lambda kind=kind: self._is_served(kind), f"{kind.full_name} are served")

    async def _is_served(self, kind: ApiKind) -> bool:
        try:
            await self.admin.list(kind, self.system)
        except ApiFailure:
            return False
        return True

    async def replace_account(self) -> None:
        """Invalidate the control plane's token, and put a new one into its file."""
        await self.admin.delete(ACCOUNT, self.system, "cp")
        await self.apply({"kind": "ServiceAccount", "metadata": {"name": "cp", "namespace": self.system}})
        path = f"/api/v1/namespaces/{self.system}/serviceaccounts/cp/token"
        self._token.write_text((await self.admin.request("POST", path, {"spec": {}}))["status"]["token"])

    def token(self) -> str:
        return self._token.read_text()

    async def refuses(self, token: str) -> bool:
        """Whether the API server no longer accepts a token; it remembers each for some seconds."""
        url, headers = f"{self.cluster.api_url}/api", {"Authorization": f"Bearer {token}"}
        async with aiohttp.request("GET", url, headers=headers, ssl=False) as response:
            return response.status == 401

    def rights_in(self, namespace: str) -> Json:
        """The object that gives the control plane its rights in a namespace."""
        return self._binding("RoleBinding", {"name": "cp", "namespace": namespace}, "cluster-admin")

    def _binding(self, kind: str, metadata: Json, role: str) -> Json:
        subject = {"kind": "ServiceAccount", "name": "cp", "namespace": self.system}
        role_ref = {"apiGroup": _RBAC, "kind": "ClusterRole", "name": role}
        return {"kind": kind, "metadata": metadata, "subjects": [subject], "roleRef": role_ref}

    async def _clean_up(self) -> None:
        await self.delete(*self._of_cluster)

    async def start(self, store: MemoryStore | None = None, **environ: str) -> Follower:
        """Start a control plane; by default the zone `east`, with a new log."""
        settings = {
            "RAFTMESH_ENVIRONMENT": "kubernetes",
            "RAFTMESH_MULTIZONE_ZONE_NAME": "east",
            "RAFTMESH_STORE_KUBERNETES_SYSTEM_NAMESPACE": self.system,
            "RAFTMESH_RUNTIME_KUBERNETES_KUBECONFIG": str(self._kubeconfig),
            "RAFTMESH_RUNTIME_KUBERNETES_NAMESPACES": self.shop,
        }
        store = store or MemoryStore()
        started = Worker(load(None, LOOPBACK | NO_KEYS | PLAINTEXT | settings | environ).config, store)
        running = await self._stack.enter_async_context(AsyncExitStack())
        running.push_async_callback(started.stop)
        await started.start()
        session = await self._stack.enter_async_context(aiohttp.ClientSession())
        follower = Follower(
            started, store, session, f"http://127.0.0.1:{started.ports['apiServer.http.port']}"
        )
        follower.stop = running.aclose
        return follower

    def cut(self) -> Callable[[], None]:
        """End the control planes' connections, and refuse new ones. Returns a function that heals that."""
        target = self.relay.target
        self.relay.redirect(("127.0.0.1", 1))
        self.relay.reset()
        return lambda: self.relay.redirect(target)

    # --- objects ---

    def the_mesh(self, **spec: Any) -> Json:
        return custom("Mesh", self.mesh, **spec)

    def policy(self, name: str, namespace: str = "", *targets: Json) -> Json:
        """A MeshTimeout of the mesh; by default in `shop`."""
        return timeout(
            namespace or self.shop, *targets or (ALL,), name=name, labels={"kuma.io/mesh": self.mesh}
        )

    def key(self, name: str, namespace: str = "") -> tuple[str, str, str]:
        """The key of the copy of a `policy`."""
        return "MeshTimeout", self.mesh, f"{name}.{namespace or self.shop}"

    async def apply(self, *objects: Json) -> None:
        """Apply objects, as the field manager `raftmesh`. Meshes and namespaces are deleted at the end."""
        for each in objects:
            await self.admin.apply(kind := KINDS[each["kind"]], each)
            if not kind.namespaced and kind is not CRD:
                self._of_cluster.append(each)

    async def delete(self, *objects: Json) -> None:
        for each in objects:
            await self.admin.delete(*_identity(each))

    async def read(self, obj: Json) -> Json:
        """The present state of an object; {} if it is gone."""
        return await self.admin.get(*_identity(obj)) or {}

    async def until_condition(self, obj: Json, type_: str, reason: str) -> Json:
        """Wait for a condition of the present generation, and return it."""
        seen: Sequence[Json] = ()

        async def find() -> Json | None:
            nonlocal seen
            await asyncio.sleep(POLL_S)
            found = await self.read(obj)
            seen = found.get("status", {}).get("conditions", ())
            wanted = type_, reason, found["metadata"]["generation"]
            return next(
                (c for c in seen if (c["type"], c["reason"], c["observedGeneration"]) == wanted), None
            )

        try:
            condition: Json = await eventually(find)
        except AssertionError:
            raise AssertionError(f"expected {type_}: {reason}, found {seen}") from None
        return condition


def _identity(obj: Json) -> tuple[ApiKind, str, str]:
    return KINDS[obj["kind"]], obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


@asynccontextmanager
async def scene_in(cluster: Kubernetes, directory: Path) -> AsyncIterator[Scene]:
    """A Scene. At its end, its control planes stop and its objects are deleted."""
    async with AsyncExitStack() as stack:
        scene = Scene(cluster, directory, stack)
        await scene.set_up()
        yield scene
