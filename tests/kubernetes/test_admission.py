"""The CRDs and webhooks with a real API server: as kubectl and the tools of GitOps meet them."""

from __future__ import annotations

import base64
import json
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml

from chaos.commands import CommandFailed
from kube.gateway_api.objects import GROUP, HTTP_ROUTE
from kube.resources.crds import CUSTOM_KINDS, definitions
from raftmesh.cli.chart.install import render
from tests.support.certificates import make_certificate
from tests.support.cp.worker import Api, ApiFactory, make_api
from tests.support.kubernetes import derived
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.custom_resources import ALL, EAST, SYSTEM, Json, custom, service, timeout
from tests.support.kubernetes.routes import install_gateway_api, parent, route
from tests.support.waiting import eventually

__all__ = ["make_api"]

SERVER = "RAFTMESH_RUNTIME_KUBERNETES_ADMISSION_SERVER"
CONFIGURATIONS = "mutatingwebhookconfigurations,validatingwebhookconfigurations"


@dataclass
class Answer:
    status: int
    body: Json
    warnings: str


@dataclass
class Zone:
    """A control plane in this process, which the API server calls by the rules of the chart."""

    cluster: Kubernetes
    api: Api
    session: aiohttp.ClientSession

    def url(self, obj: Json) -> str:
        namespace = obj["metadata"].get("namespace")
        plural = (CUSTOM_KINDS | {"HTTPRoute": HTTP_ROUTE})[obj["kind"]].plural
        place = f"namespaces/{namespace}/" if namespace else ""
        return f"{self.cluster.api_url}/apis/{obj['apiVersion']}/{place}{plural}/{obj['metadata']['name']}"

    async def call(self, method: str, url: str, **options: Any) -> Answer:
        async with self.session.request(method, url, **options) as response:
            warnings = " ".join(response.headers.getall("Warning", ()))
            return Answer(response.status, await response.json(), warnings)

    async def apply(self, obj: Json, user: str = "flux", **params: str) -> Answer:
        """Server-side, as an administrator of that name."""
        headers = {
            "Content-Type": "application/apply-patch+yaml",
            "Impersonate-User": user,
            "Impersonate-Group": "system:masters",
        }
        params = {"fieldManager": "gitops", "force": "true", "fieldValidation": "Strict"} | params
        return await self.call("PATCH", self.url(obj), data=json.dumps(obj), headers=headers, params=params)

    async def accepted(self, obj: Json, reason: str) -> None:
        async def has_reason() -> bool:
            status = (await self.call("GET", self.url(obj))).body.get("status", {})
            return any(
                (each["type"], each["reason"]) == ("Accepted", reason)
                for each in status.get("conditions", ())
            )

        await eventually(has_reason, f"{obj['kind']} has the reason {reason}")


@pytest.fixture
async def called(api_server: Kubernetes, make_api: ApiFactory, tmp_path: Path) -> AsyncIterator[Zone]:
    await api_server.apply(derived.namespace(SYSTEM, {}), *definitions())
    cert, key = make_certificate(tmp_path)
    tls = {f"{SERVER}_TLS_CERT_FILE": cert, f"{SERVER}_TLS_KEY_FILE": key}
    api = await make_api(RAFTMESH_ENVIRONMENT="kubernetes", **EAST, **tls)
    port = api.worker.ports["runtime.kubernetes.admissionServer.port"]
    rendered = render([{"installCrds": False, "global": {"image": {"registry": "rig.test"}}}], SYSTEM)
    configurations = [yaml.safe_load(each) for each in rendered if "WebhookConfiguration\n" in each]
    for webhook in (webhook for each in configurations for webhook in each["webhooks"]):
        url = f"https://127.0.0.1:{port}{webhook['clientConfig']['service']['path']}"
        webhook["clientConfig"] = {"url": url, "caBundle": base64.b64encode(Path(cert).read_bytes()).decode()}
    await api_server.apply(*configurations)
    try:
        async with api_server.api() as session:
            zone = Zone(api_server, api, session)

            async def is_called() -> bool:
                answer = await zone.apply(timeout(SYSTEM, ALL, typo=1), dryRun="All")
                return "spec.typo" in answer.warnings and "annotations" in answer.body["metadata"]

            await eventually(is_called, "the webhooks are called")
            yield zone
    finally:
        await api_server.kubectl("delete", CONFIGURATIONS, "raftmesh-admission")


async def test_a_set_of_manifests_is_applied_in_any_order_and_does_not_drift(called: Zone) -> None:
    shop = await called.cluster.namespace("shop", {"kuma.io/mesh": "retail"})
    mesh, policy = custom("Mesh", shop), timeout(shop, service("web"), labels={"kuma.io/mesh": shop}, typo=1)
    assert (await called.call("POST", called.url(policy).removesuffix("/slow"), json=policy)).status == 422
    assert (await called.apply(policy, dryRun="All")).status == 201
    answer = await called.apply(policy, "alice")
    for expected in ("has no effect yet", "spec.typo: unknown field", "set the label kuma.io/mesh: retail"):
        assert expected in answer.warnings
    assert answer.body["spec"] == policy["spec"]
    await called.accepted(policy, "MeshNotFound")
    assert (await called.apply(mesh)).status == 201
    await called.accepted(policy, "Accepted")

    stored = (await called.call("GET", called.url(policy))).body
    assert (await called.apply(policy, dryRun="All")).body == (await called.apply(policy)).body == stored
    table = await called.cluster.kubectl("get", "mt", "-n", shop)
    assert table.splitlines()[1].split()[:5] == ["slow", shop, "producer", "True", "Accepted"]
    history = await called.api.get(f"/meshes/{shop}/meshtimeouts/slow.{shop}/_history")
    assert "alice" in history.text

    changed = policy | {"spec": timeout(shop, ALL)["spec"]}
    operations = {"operations": [{"op": "put", "resource": changed, "asKubectl": True}]}
    (planned,) = (await called.api.call("POST", "/transactions?dryRun=true", operations)).json["results"]
    assert (planned["name"], planned["outcome"]) == (f"slow.{shop}", "updated")
    assert (await called.apply(changed)).body["metadata"]["labels"]["kuma.io/policy-role"] == "consumer"

    assert (await called.call("DELETE", called.url(mesh))).status == 200
    await called.accepted(policy, "MeshNotFound")
    assert (await called.call("DELETE", called.url(policy))).status == 200


async def test_kubectl_shows_all_errors(called: Zone, tmp_path: Path) -> None:
    wrong = custom("MeshTimeout", "wrong", SYSTEM, to=[{"targetRef": {"kind": "Pod"}}])
    (tmp_path / "wrong.json").write_text(json.dumps(wrong))
    with pytest.raises(
        CommandFailed, match=r"denied the request: (spec.to\[0\].(default|targetRef.kind): .*){2}"
    ):
        await called.cluster.kubectl("apply", "-f", str(tmp_path / "wrong.json"))
    assert "One of: " in await called.cluster.kubectl("explain", "meshtimeout.spec.targetRef.kind")


async def test_a_route_gets_its_conditions_when_its_crd_comes_later(called: Zone) -> None:
    cluster = called.cluster
    await install_gateway_api(cluster)
    shop = await cluster.namespace("shop", {"kuma.io/sidecar-injection": "enabled", "kuma.io/mesh": "routed"})
    await called.api.put(
        "/meshes/routed", {"type": "Mesh", "name": "routed", "meshServices": {"mode": "Exclusive"}}
    )
    edge = {"group": GROUP, "kind": "Gateway", "name": "edge"}
    rule = {"backendRefs": [{"name": "next", "port": 80}]}
    obj = route("split", rule, parents=[edge, parent("web")], namespace=shop)
    await cluster.apply(derived.service("web", "", {"namespace": shop}), obj)
    since = {"lastTransitionTime": "2026-01-01T00:00:00Z", "message": ""}
    condition = {"type": "Accepted", "status": "True", "reason": "Accepted"} | since
    theirs = {"parentRef": edge, "controllerName": "example.com/edge", "conditions": [condition]}
    merge = {"Content-Type": "application/merge-patch+json"}
    await called.call(
        "PATCH", f"{called.url(obj)}/status", json={"status": {"parents": [theirs]}}, headers=merge
    )

    async def reasons_are(*wanted: str) -> bool:
        parents = (await called.call("GET", called.url(obj))).body["status"]["parents"]
        assert parents[0] == theirs
        return tuple(each["reason"] for parent in parents[1:] for each in parent["conditions"]) == wanted

    await eventually(lambda: reasons_are("Accepted", "BackendNotFound"), within_s=90)
    await cluster.apply(derived.service("next", "", {"namespace": shop}))
    await eventually(lambda: reasons_are("Accepted", "ResolvedRefs"))
    (made,) = called.api.worker.live.view.list("MeshHTTPRoute", "routed")
    assert made.spec.to[0].rules[0].default.backend_refs[0].name == "next"
    await called.call("DELETE", called.url(obj))
    await eventually(lambda: not called.api.worker.live.view.list("MeshHTTPRoute", "routed"))


async def test_with_a_ca_for_clients_strangers_are_not_served(
    api_server: Kubernetes, make_api: ApiFactory, tmp_path: Path
) -> None:
    cert, key = make_certificate(tmp_path, is_client=True)
    environ = {f"{SERVER}_CLIENT_CA_FILE": cert, "RAFTMESH_GENERAL_WORK_DIR": str(tmp_path)}
    api = await make_api(RAFTMESH_ENVIRONMENT="kubernetes", **environ)
    url = (
        f"https://127.0.0.1:{api.worker.ports['runtime.kubernetes.admissionServer.port']}/validate-v1-secret"
    )
    with pytest.raises(aiohttp.ClientError):
        await api.session.post(url, json={}, ssl=False)
    context = ssl.create_default_context(cafile=tmp_path / "tls/server.pem")
    context.load_cert_chain(cert, key)
    async with api.session.post(url, json={}, ssl=context) as response:
        assert response.status == 400
