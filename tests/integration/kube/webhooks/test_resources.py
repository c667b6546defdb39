"""The validating webhook, over HTTP and with a real worker. The API server is in tests/kubernetes/test_admission.py."""

import json
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from aiohttp import ClientError
from aiohttp.test_utils import TestClient, TestServer

from chaos.builders import dataplane
from chaos.stored_resources import value_of
from kube.api.client import ApiFailure
from kube.api.objects import ApiKind
from kube.resources.conversion import admit
from kube.webhooks import server
from kube.webhooks.resources import ResourceWebhooks
from kube.webhooks.reviews import Request, Response
from observe import reviewer
from observe.traffic.service import Traffic
from raftmesh_base.json_types import Json
from raftstore.types import Key, Put, Txn
from tests.support.certificates import Certificate, make_certificate
from tests.support.cp.worker import Api, ApiFactory
from tests.support.kubernetes.custom_resources import (
    ALL,
    CONNECTED,
    SYSTEM,
    custom,
    provided_ca,
    secret,
    service,
    timeout,
)
from tests.support.kubernetes.derived import settings
from tests.support.observe.traffic.zone import API, DOCUMENTS, Zone, allowing, load
from tests.support.policies.binding import BOUND


@dataclass
class Webhook:
    """objects: what the API server has, by kind and name; None if it is away."""

    api: Api
    objects: dict[tuple[str, str], Json] | None = field(default_factory=dict)

    async def _get(self, kind: ApiKind, namespace: str, name: str) -> Json | None:
        if self.objects is None:
            raise ApiFailure(0, "connection refused")
        return self.objects.get((kind.kind, name))

    async def review(self, new: Json | None, old: Json | None = None, **more: Any) -> Response:
        obj = new or old or {}
        request = Request(
            operation="DELETE" if new is None else "UPDATE" if old else "CREATE",
            kind=obj["kind"],
            namespace=obj["metadata"].get("namespace", ""),
            object=new or {},
            old_object=old or {},
            **more,
        )
        return await ResourceWebhooks(self.api.worker.context, self._get).validate(request)

    async def copy(self, obj: Json) -> None:
        """Put an object into the log."""
        worker = self.api.worker
        resource = admit(obj, worker.config, worker.live.view).resource
        outcome = await self.api.store.submit(Txn(writes=(Put(Key(*resource.key), value_of(resource)),)))
        await worker.live.wait_for(outcome.index, 30)


@pytest.fixture
async def webhook(api: Api) -> Webhook:
    await api.mesh()
    return Webhook(api)


def applied(obj: Json) -> Json:
    return obj | {
        "metadata": obj["metadata"] | {"managedFields": [{"manager": "flux", "operation": "Apply"}]}
    }


async def test_the_webhook_returns_the_same_errors_and_warnings_as_the_rest_api(webhook: Webhook) -> None:
    await webhook.api.call("POST", "/transactions", [dataplane("web")])
    for default in (
        {"idleTimeout": "-1s", "http": {}},
        {"idleTimeout": "-1s", "conectionTimeout": "1s"},
        {"http": {"requestTimeout": "0s"}},
    ):
        spec = {"targetRef": {"kind": "Dataplane", "labels": {"a": "b"}}, "rules": [{"default": default}]}
        response = await webhook.review(custom("MeshTimeout", "slow", SYSTEM, **spec))
        assert webhook.api.worker.live.view.count("MeshTimeout") == 0
        document = {"type": "MeshTimeout", "mesh": "default", "name": "slow", "spec": spec}
        body = (await webhook.api.put("/meshes/default/meshtimeouts/slow", document)).json
        errors = [f"{each['field']}: {each['reason']}" for each in body.get("invalid_parameters", ())]
        assert len(errors) == 2 or body["warnings"]
        assert response == Response(422 if errors else 200, "; ".join(errors), body.get("warnings", ()))


async def test_a_mistake_is_denied_but_a_stored_object_stays_in_effect(webhook: Webhook) -> None:
    def policy(**selector: Any) -> Json:
        rules = [{"default": {"idleTimeout": "1s"}}]
        return custom("MeshTimeout", "slow", SYSTEM, targetRef={"kind": "Dataplane", **selector}, rules=rules)

    misspelt, empty = policy(lables={"app": "web"}), policy(labels={"app": None})
    assert await webhook.review(misspelt) == Response(
        422, "spec.targetRef.lables: unknown field; did you mean labels?"
    )
    pruned = policy(labels={})
    applied_by_kubectl = policy(labels={})
    applied_by_kubectl["metadata"]["annotations"] = {
        "kubectl.kubernetes.io/last-applied-configuration": json.dumps(empty)
    }
    for new, old in ((empty, None), (applied_by_kubectl, None), (applied_by_kubectl, pruned)):
        assert 'labels["app"]: must not be empty' in (await webhook.review(new, old)).message
    for stored in (misspelt, empty):
        admitted = admit(stored, webhook.api.worker.config, webhook.api.worker.live.view)
        assert admitted.resource and admitted.warnings[0].startswith("spec.targetRef.la")
        finalized = stored | {"metadata": stored["metadata"] | {"finalizers": ["example.com/f"]}}
        assert (await webhook.review(finalized, stored)).code == 200


async def test_webhook_warnings_name_the_affected_callers_only_for_verified_requests(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    zone, webhook = Zone(), Webhook(api)
    outbound = {"port": 1, "backendRef": service("api", port=80)}
    web = dataplane("web", address="10.0.0.1", networking={"outbound": [outbound]})
    others = [
        document for document in DOCUMENTS if (document["type"], document["name"]) != ("Dataplane", "web")
    ]
    assert (await api.call("POST", "/transactions", [*others, web])).status == 200
    await webhook.copy(obj := custom("MeshTrafficPermission", "p", SYSTEM, **allowing("web")["spec"]))
    await api.delete("/meshes/default/meshtrafficpermissions/all")
    zone.report(web=[load(API)])
    monkeypatch.setattr(api.worker.services.get(Traffic), "collector", zone.collector)
    monkeypatch.setattr(api.worker.services.get(Traffic), "clock", lambda: zone.now)
    monkeypatch.setattr(reviewer, "CHECK_S", 30.0)  # for slow machines
    for new in (obj | {"spec": allowing("job")["spec"]}, None):
        assert "calls from web to api:80" in str((await webhook.review(new, obj, is_verified=True)).warnings)
        warnings = str((await webhook.review(new, obj)).warnings)
        assert "would fail (1); `raftmesh plan` lists them" in warnings and "from web" not in warnings


async def test_an_applied_object_with_a_missing_mesh_or_secret_is_admitted_with_a_warning(
    webhook: Webhook,
) -> None:
    early = timeout("shop", ALL, labels={"kuma.io/mesh": "later"})
    assert (await webhook.review(early)).code == 422
    assert 'has no effect yet: the Mesh "later"' in (await webhook.review(applied(early))).warnings[0]
    assert (await webhook.review(applied(early) | {"spec": {"to": [{}]}})).code == 422
    assert (await webhook.review(secret("cert", b"", {"kuma.io/mesh": "later"}))).code == 200
    assert (await webhook.review(provided_ca("later"))).code == 422
    assert 'Secret "cert" does not exist' in (await webhook.review(applied(provided_ca("later")))).warnings[0]
    for webhook.objects in (
        {("Mesh", "later"): custom("Mesh", "later")},
        None,
    ):  # not yet in the log; unknown
        assert await webhook.review(early) == Response(warnings=[])


async def test_a_policy_in_a_namespace_of_another_mesh_gets_a_warning(webhook: Webhook) -> None:
    webhook.objects = {("Namespace", "shop"): {"metadata": {"labels": {"kuma.io/mesh": "retail"}}}}
    response = await webhook.review(timeout("shop", ALL, labels={"kuma.io/policy-role": "system"}))
    assert response.code == 200
    assert "the control plane sets it to 'consumer'; remove it" in response.warnings[-2]
    assert response.warnings[-1].endswith("set the label kuma.io/mesh: retail")


@pytest.mark.parametrize(
    ("obj", "message"),
    [
        (custom("Dataplane", "web", "shop"), "the control plane keeps them in its log"),
        (custom("TrafficPermission", "all"), "use MeshTrafficPermission"),
        (custom("MeshGatewayConfig", "edge"), "raftmesh does not have this kind"),
        (custom("MeshGatewayInstance", "edge", "shop"), "gatewayInstances"),
        (custom("ContainerPatch", "big", "shop"), "only in the system namespace"),
        (timeout("shop", ALL, labels={"kuma.io/managed-by": "me"}), "so it is ignored"),
    ],
)
async def test_an_object_without_effect_is_rejected_but_can_be_deleted(
    webhook: Webhook, obj: Json, message: str
) -> None:
    response = await webhook.review(obj)
    assert response.code == 403 and message in response.message
    assert (
        await webhook.review(obj, obj | {"metadata": obj["metadata"] | {"finalizers": ["a"]}}) == Response()
    )
    assert await webhook.review(None, obj) == Response()


async def test_a_federated_zone_admits_only_resources_that_zones_may_own(make_api: ApiFactory) -> None:
    webhook = Webhook(await make_api(**CONNECTED), {("Mesh", "default"): custom("Mesh", "default")})
    own = {"kuma.io/origin": "zone"}
    for obj, message in (
        (custom("Mesh", "local"), "only from the GLOBAL control plane"),
        (timeout(SYSTEM, ALL, labels={"kuma.io/origin": "global"}), "must be zone"),
        (timeout("shop", ALL, labels={"kuma.io/zone": "west"}), "must be 'east', not 'west'"),
    ):
        response = await webhook.review(obj)
        assert response.code == 403 and message in response.message
    assert (await webhook.review(timeout(SYSTEM, ALL, labels=own))).code == 200
    assert (await webhook.review(timeout(SYSTEM, ALL))).code == 200
    before = timeout("shop", ALL, labels={"kuma.io/zone": "default"})  # written before the zone had its name
    assert (await webhook.review(before | {"spec": timeout("", service("a"))["spec"]}, before)).code == 200


async def test_a_resource_in_use_can_only_be_deleted_with_its_namespace(webhook: Webhook) -> None:
    await webhook.copy(mesh := provided_ca("retail"))
    await webhook.copy(key := secret("key", b"", {"kuma.io/mesh": "retail"}))
    assert "currently in use" in (await webhook.review(None, key)).message
    assert (
        await webhook.review(None, key, user="system:serviceaccount:kube-system:namespace-controller")
    ).code == 200
    assert (await webhook.review(None, mesh)).code == 200
    assert (await webhook.api.call("POST", "/transactions", [dataplane("web", mesh="retail")])).status == 200
    assert "still some dataplanes attached" in (await webhook.review(None, mesh)).message


async def test_editing_a_mirrored_secret_is_denied_unless_its_mirror_marker_is_removed(
    webhook: Webhook,
) -> None:
    mirror = {"raftmesh.io/mirror": "true"}
    assert (await webhook.review(secret("a", b"new", mirror), secret("a", b"old", mirror))).code == 403
    assert (await webhook.review(secret("a", b"new"), secret("a", b"old", mirror))).code == 200


@pytest.fixture
async def client() -> AsyncIterator[TestClient]:
    async def handler(request: Request) -> Response:
        return Response(warnings=[f"line\n{n}" for n in range(60)], patch=[request.object["patch"]])

    async with TestClient(TestServer(server.create_app({"/hook": handler}, lambda *_: None))) as client:
        yield client


def review_of(obj: Any) -> Json:
    return {"request": {"uid": "1", "kind": {"kind": "Pod"}, "operation": "CREATE", "object": obj}}


async def test_the_webhook_server_rejects_malformed_or_oversized_reviews_and_hides_internal_errors(
    client: TestClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    for body in ({}, [], review_of(None), review_of({"metadata": {"labels": [1]}})):
        assert (await client.post("/hook", json=body)).status == 400
    response = (await (await client.post("/hook", json=review_of({"metadata": {}, "patch": {}}))).json())[
        "response"
    ]
    assert (response["uid"], response["allowed"], response["patch"]) == ("1", True, "W3t9XQ==")
    assert (response["warnings"][0], response["warnings"][-1]) == ("line 0", "and 10 more warnings")
    response = (await (await client.post("/hook", json=review_of({"metadata": {}}))).json())["response"]
    assert not response["allowed"] and "incident" in response["status"]["message"]
    monkeypatch.setattr(server, "REVIEW_BYTES_MAX", 10)
    assert (await client.post("/hook", json=review_of({"metadata": {}}))).status == 413


async def test_an_invalid_mesh_gateway_instance_is_rejected(webhook: Webhook) -> None:
    async def review(**spec: Any) -> Response:
        return await webhook.review(custom("MeshGatewayInstance", "edge", "shop", **spec))

    assert (await review(replicas=0)).message.startswith("spec.replicas: ")
    assert "unknown field" in (await review(podTemplate={"spec": {"hostNetwork": True}})).message
    assert (await review(tags={"kuma.io/service": "other"})).code == 422


async def test_a_namespace_that_floods_the_webhook_gets_429_while_others_are_served(
    client: TestClient,
) -> None:
    async def code(namespace: str, size_bytes: int) -> int:
        review = review_of({"metadata": {}, "patch": {}, "spec": "x" * size_bytes})
        review["request"]["namespace"] = namespace
        response = (await (await client.post("/hook", json=review)).json())["response"]
        return int(response.get("status", {}).get("code", 200))

    # Together, these cost more than the burst of an address.
    assert [await code("greedy", 1 << 19) for _ in range(60)].count(429) > 20
    assert await code("modest", 1 << 19) == 200


async def test_a_namespace_policy_that_weakens_a_mandatory_system_policy_is_denied(webhook: Webhook) -> None:
    def passthrough(namespace: str, mode: str, labels: Json | None = None) -> Json:
        return custom("MeshPassthrough", mode.lower(), namespace, labels, default={"passthroughMode": mode})

    await webhook.copy(passthrough(SYSTEM, "Matched", BOUND))
    refusal = (
        'spec.default.passthroughMode: would weaken the binding MeshPassthrough "matched"; '
        "remove that setting, or ask an administrator for an exception"
    )
    for labels in (None, BOUND):
        assert await webhook.review(passthrough("guest", "All", labels)) == Response(403, refusal)
    assert await webhook.review(passthrough("guest", "None")) == Response(warnings=[])
    assert await webhook.review(passthrough(SYSTEM, "All", BOUND)) == Response(warnings=[])


async def test_the_webhook_requires_a_client_certificate_if_a_client_ca_is_configured(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    own = make_certificate(tmp_path_factory.mktemp("webhook"))
    api_server = make_certificate(tmp_path_factory.mktemp("api-server"), "api-server", is_client=True)
    stranger = make_certificate(tmp_path_factory.mktemp("stranger"), "api-server", is_client=True)
    config = settings(
        RAFTMESH_RUNTIME_KUBERNETES_ADMISSION_SERVER_TLS_CERT_FILE=own.cert_path,
        RAFTMESH_RUNTIME_KUBERNETES_ADMISSION_SERVER_TLS_KEY_FILE=own.key_path,
        RAFTMESH_RUNTIME_KUBERNETES_ADMISSION_SERVER_CLIENT_CA_FILE=api_server.cert_path,
    )
    verified: list[bool] = []

    async def handler(request: Request) -> Response:
        verified.append(request.is_verified)
        return Response()

    def presenting(certificate: Certificate | None) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=own.cert_path)
        if certificate:
            context.load_cert_chain(*certificate)
        return context

    listening = TestServer(server.create_app({"/hook": handler}, lambda *_: None))
    await listening.start_server(ssl=server._tls_context(config))
    review = review_of({"metadata": {}})
    async with TestClient(listening) as client:
        assert (await client.post("/hook", json=review, ssl=presenting(api_server))).status == 200
        for certificate in (None, stranger):
            with pytest.raises(ClientError):
                await client.post("/hook", json=review, ssl=presenting(certificate))
    assert verified == [True]
