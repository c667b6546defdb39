"""The Kubernetes side of the zone: the chart's CRDs, RBAC and webhooks, and the work of the absent kubelet."""

import base64
import contextlib
import json
from pathlib import Path

from chaos.hostile.tenants import gateway_api, scenario
from chaos.hostile.tenants.scenario import GUEST, MESH, SHOP, SYSTEM
from chaos.waiting import eventually
from kube.api.client import Api, ApiFailure
from kube.api.objects import ApiKind
from kube.gateway_api.objects import GATEWAY_CLASS
from kube.resources.crds import CUSTOM_KINDS
from raftmesh.cli.chart.install import render
from raftmesh_base import yaml_loader
from raftmesh_base.json_types import Json
from scripts.reference.crds import definitions

_RBAC = "rbac.authorization.k8s.io"


def kind_of(obj: Json) -> ApiKind:
    """Return the kind of an object."""
    group, _, version = obj["apiVersion"].rpartition("/")
    name = obj["kind"]
    if group == "kuma.io":
        return CUSTOM_KINDS[name]
    if name == GATEWAY_CLASS.kind:
        return GATEWAY_CLASS
    return ApiKind(group, version, name, f"{name.lower()}s", "namespace" in obj["metadata"])


def key_of(obj: Json) -> tuple[ApiKind, str, str]:
    """Return the kind, namespace and name of an object."""
    return kind_of(obj), obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


class ApiServer:
    """An API server without nodes, which has the CRDs of the Gateway API. All methods raise ApiFailure and RigFailed.

    Args:
        kubeconfig: The administrator's file, in JSON.
        exits: Removes the installation, except for the CRDs.

    Attributes:
        guest: A client whose user has rights only in the namespace `guest`.
    """

    guest: Api

    def __init__(self, kubeconfig: Path, directory: Path, exits: contextlib.AsyncExitStack) -> None:
        self.admin = Api.connect(str(kubeconfig))
        self._kubeconfig = kubeconfig
        self._directory = directory
        self._exits = exits
        values = {"installCrds": False, "gateways": True, "gatewaySecrets": True}
        self._chart = [yaml_loader.load(text) for text in render([values], SYSTEM)]
        exits.push_async_callback(self.admin.close)

    async def install(self) -> Path:
        """Create the CRDs, namespaces and roles. Return the kubeconfig of the control plane."""
        for definition in definitions():
            with contextlib.suppress(ApiFailure):  # another test has created it
                await self.admin.create(kind_of(definition), definition)
        for name in (SYSTEM, SHOP, GUEST):
            await self._create_namespace(name)
        for obj in self._chart:
            if obj["kind"] == "ServiceAccount" or obj["apiVersion"].startswith(_RBAC):
                await self._apply(obj)
        for obj in gateway_api.platform_objects():
            await self._apply(obj)
        binding = {
            "apiVersion": f"{_RBAC}/v1",
            "kind": "RoleBinding",
            "metadata": {"name": "owner", "namespace": GUEST},
            "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": GUEST}],
            "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": "cluster-admin"},
        }
        await self._apply(binding)
        self.guest = Api.connect(str(await self._write_kubeconfig(GUEST, "default")))
        self._exits.push_async_callback(self.guest.close)
        return await self._write_kubeconfig(SYSTEM, "raftmesh-control-plane")

    async def register_webhooks(self, url: str, ca_path: Path) -> None:
        """Aim the chart's webhooks at a replica, and wait until the API server calls them."""
        bundle = base64.b64encode(ca_path.read_bytes()).decode()
        for obj in self._chart:
            for webhook in obj.get("webhooks", ()):
                path = webhook["clientConfig"]["service"]["path"]
                webhook["clientConfig"] = {"url": url + path, "caBundle": bundle}
            if "webhooks" in obj:
                await self._apply(obj)

        async def injects() -> bool:
            pods = f"/api/v1/namespaces/{GUEST}/pods"
            with contextlib.suppress(ApiFailure):
                pod = await self.guest.request(
                    "POST", pods, scenario.pod("api", GUEST), query={"dryRun": "All"}
                )
                return "initContainers" in pod["spec"]
            return False

        await eventually(injects, "the webhook injects a sidecar", poll_s=0.2)

    async def run_pod(self, pod: Json, address: str) -> str:
        """Report a created pod as ready, as a kubelet would. Return the token of its sidecar."""
        kind, namespace, name = key_of(pod)
        ready = {"ready": True, "image": "none", "imageID": "", "restartCount": 0}
        status: Json = {
            "phase": "Running",
            "podIP": address,
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        for group in ("container", "initContainer"):
            containers = pod["spec"].get(f"{group}s", ())
            status[f"{group}Statuses"] = [ready | {"name": container["name"]} for container in containers]
        await self.admin.patch(kind, namespace, name, {"status": status}, "status")
        bound_to = {"apiVersion": "v1", "kind": "Pod", "name": name}
        return await self._issue_token(
            namespace, "default", {"audiences": ["raftmesh"], "boundObjectRef": bound_to}
        )

    async def _apply(self, obj: Json) -> None:
        await self.admin.apply(kind_of(obj), obj)
        self._exits.push_async_callback(self.admin.delete, *key_of(obj))

    async def _create_namespace(self, name: str) -> None:
        labels = {} if name == SYSTEM else {"kuma.io/sidecar-injection": "enabled", "kuma.io/mesh": MESH}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}

        async def is_absent() -> bool:
            return await self.admin.get(*key_of(namespace)) is None

        await eventually(is_absent, f"the namespace {name} of an earlier attack is gone", 120, poll_s=0.5)
        await self._apply(namespace)
        account = {"name": "default", "namespace": name}
        await self._apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": account})

    async def _issue_token(self, namespace: str, account: str, spec: Json) -> str:
        path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token"
        issued = await self.admin.request("POST", path, {"spec": spec | {"expirationSeconds": 86_400}})
        return str(issued["status"]["token"])

    async def _write_kubeconfig(self, namespace: str, account: str) -> Path:
        settings = json.loads(self._kubeconfig.read_text())
        settings["users"][0]["user"] = {"token": await self._issue_token(namespace, account, {})}
        path = self._directory / f"{namespace}.kubeconfig"
        path.write_text(json.dumps(settings))
        return path
