"""The API server, Prometheus and an ingress controller call pods under strict mTLS.

The kubelet's calls are in test_life_of_a_pod.py.
"""

import asyncio
import base64
import json
import os
import shutil
import time
from pathlib import Path

import pytest

from chaos.commands import CommandFailed
from chaos.waiting import eventually
from cp.pki.certificates.x509 import self_signed
from raftmesh_base.json_types import Json
from tests.support.kubernetes import chart
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.guides import Machines
from tests.support.kubernetes.images import APP_PORT, RAFTMESH
from tests.support.kubernetes.load import without_failures
from tests.support.kubernetes.pods import NO_RESPONSE, get, session_in
from tests.support.kubernetes.shop import (
    NO_MESH,
    README_MESH,
    TLS_PORT,
    Shop,
    create_mesh,
    manifest,
    pod,
    server,
    service,
)
from tests.support.kubernetes.workloads import KUMA_API, event_reasons

pytestmark = pytest.mark.long

WITHIN_S = 120


def webhook_objects(namespace: str) -> list[Json]:
    """Return a webhook for the ConfigMaps with the label `checked`, and last its pod."""
    pair = self_signed("webhook", [f"backend.{namespace}.svc"], time.time())
    secret = manifest(
        "Secret", "tls", stringData={"tls.crt": pair.certificate.decode(), "tls.key": pair.key.decode()}
    )
    front = service()
    front["spec"]["ports"].append({"name": "https", "port": 443, "targetPort": TLS_PORT})
    webhook = {
        "name": "check.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "objectSelector": {"matchLabels": {"checked": namespace}},
        "rules": [
            {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}
        ],
        "clientConfig": {
            "service": {"namespace": namespace, "name": "backend", "path": "/validate"},
            "caBundle": base64.b64encode(pair.certificate).decode(),
        },
    }
    configuration = manifest(
        "ValidatingWebhookConfiguration", "check", "admissionregistration.k8s.io/v1", webhooks=[webhook]
    )
    container = server("v1", "tls", shutdown_s=0, volumeMounts=[{"name": "tls", "mountPath": "/tls"}])
    container["readinessProbe"]["httpGet"] = {"port": TLS_PORT, "scheme": "HTTPS"}
    return [
        secret,
        front,
        configuration,
        pod("v1", container, volumes=[{"name": "tls", "secret": {"secretName": "tls"}}]),
    ]


@pytest.mark.parametrize("mesh", [README_MESH, "strict"])
async def test_doctor_and_an_event_name_the_remedy_for_a_webhook_and_it_opens_one_port(
    zone: Kubernetes, mesh: str
) -> None:
    await create_mesh(zone, mesh)
    shop = Shop(zone, await zone.namespace("hooks", {"kuma.io/mesh": mesh}), mesh)
    objects = webhook_objects(shop.namespace)
    checked = manifest("ConfigMap", "checked")
    checked["metadata"] |= {"namespace": shop.namespace, "labels": {"checked": shop.namespace}}

    async def finding() -> Json:
        (row,) = (
            row for row in await chart.doctor(zone, "namespace", shop.namespace) if row["name"] == "webhook"
        )
        return row

    async def has_event(reason: str) -> bool:
        return ("backend", reason) in await event_reasons(zone, shop.namespace)

    await shop.apply(*objects)
    try:
        await zone.pod(shop.namespace, "name=v1")
        await zone.apply_when_ready(checked)
        before = await finding()
        assert before["status"] == "error" and f"port {TLS_PORT}" in before["message"]
        await eventually(
            lambda: has_event("ApiServerWouldBeRefused"), "the Event before joining", WITHIN_S, poll_s=1
        )

        await zone.kubectl("label", "namespace", shop.namespace, "kuma.io/sidecar-injection=enabled")
        await shop.kubectl("delete", "pod", "v1")
        await shop.apply(objects[-1])
        joined = await shop.ready("v1")
        await eventually(lambda: has_event("ApiServerRefused"), "the Event after joining", WITHIN_S, poll_s=1)
        assert await finding() == before
        assert f"backend ApiServerRefused: {before['message']}" in await shop.warnings()
        with pytest.raises(CommandFailed, match="failed calling webhook"):
            await zone.apply(checked)

        remedy = manifest("MeshTLS", "webhook", KUMA_API, spec=json.loads(before["message"].split("`")[1]))
        remedy["metadata"]["labels"] = {"kuma.io/mesh": mesh}
        await shop.apply(remedy)
        await zone.apply_when_ready(checked)
        assert (await finding())["status"] == "ok"
        async with session_in(zone.network) as outsider:
            assert (await get(outsider, f"http://{joined.address}:{APP_PORT}/"))[0] == NO_RESPONSE
    finally:
        await zone.kubectl("delete", "validatingwebhookconfiguration", "check")


def prometheus_settings(cluster: Kubernetes, namespaces: list[str]) -> Json:
    """Return the usual job for annotated pods."""
    prefix = "__meta_kubernetes_pod_annotation_prometheus_io_"
    rules = [
        {"source_labels": [f"{prefix}scrape"], "regex": "true", "action": "keep"},
        {"source_labels": [f"{prefix}path"], "regex": "(.+)", "target_label": "__metrics_path__"},
        {
            "source_labels": ["__meta_kubernetes_pod_ip", f"{prefix}port"],
            "separator": ":",
            "target_label": "__address__",
        },
        {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
    ]
    discovery = {
        "role": "pod",
        "kubeconfig_file": str(cluster.kubeconfig),
        "namespaces": {"names": namespaces},
    }
    job = {
        "job_name": "pods",
        "scrape_interval": "2s",
        "kubernetes_sd_configs": [discovery],
        "relabel_configs": rules,
    }
    return {"scrape_configs": [job]}


def program(name: str) -> str:
    path = (
        shutil.which(name, path=os.environ.get("KUBE_CALLERS", "") + "/bin")
        if "KUBE_CALLERS" in os.environ
        else None
    )
    return path or pytest.skip(f"{name} is not in $KUBE_CALLERS/bin; see docs/development/kubernetes-rig.md")


async def test_prometheus_scrapes_annotated_pods_and_only_declared_paths_are_open(
    zone: Kubernetes, tmp_path: Path
) -> None:
    command = (program("prometheus"), "--web.listen-address=127.0.0.1:9090")
    plain, meshed = await Shop.create(zone, NO_MESH), await Shop.create(zone, README_MESH)
    scraped = pod("v1", server(lifecycle={"preStop": {"httpGet": {"port": "http", "path": "/stop"}}}))
    scraped["metadata"]["annotations"] = {"prometheus.io/scrape": "true", "prometheus.io/port": str(APP_PORT)}
    for shop in (plain, meshed):
        await shop.apply(service(), scraped)
    address = (await meshed.ready("v1")).address
    (tmp_path / "prometheus.yml").write_text(json.dumps(prometheus_settings(zone, zone.namespaces)))
    async with session_in(zone.network) as outsider:

        async def has_both() -> bool:
            status, body = await get(outsider, "http://127.0.0.1:9090/api/v1/query?query=orders_total")
            series = json.loads(body)["data"]["result"] if status == 200 else []
            return {each["metric"]["namespace"]: each["value"][1] for each in series} == dict.fromkeys(
                zone.namespaces, "7"
            )

        prometheus = await asyncio.create_subprocess_exec(*command, cwd=tmp_path, env={})
        try:
            await eventually(has_both, "Prometheus has the metric of both pods", WITHIN_S, poll_s=1)
        finally:
            prometheus.kill()
            await prometheus.wait()
        assert (await get(outsider, f"http://{address}:{APP_PORT}/metrics"))[0] == NO_RESPONSE
        declared = {"X-Kuma-Probes-Hook": "preStop"}
        async with outsider.get(f"http://{address}:9001/{APP_PORT}/stop", headers=declared) as response:
            assert (response.status, await response.text()) == (200, "HEALTHY\n")
        for path in (
            "scrape/8080/",
            "scrape/8080/stop",
            "scrape/8080/metrics?a=b",
            "scrape/8081/metrics",
            "8080/other",
            "8080/stop",  # without its header
        ):
            assert (await get(outsider, f"http://{address}:9001/{path}"))[0] == 403


async def test_the_guide_for_traefik_and_a_rolling_update_behind_it(zone: Kubernetes, tmp_path: Path) -> None:
    image = "rig.test/traefik:1"
    await zone.image(image, {"/traefik": program("traefik")}, ["/traefik"], base=RAFTMESH)  # for its loader
    outside = await Shop.create(zone, NO_MESH)
    await outside.start()
    zone.namespaces += ["edge", "store"]
    with Machines(zone, tmp_path, TRAEFIK=image) as machines:
        machines.follow("kubernetes.md", "The three replicas have formed", "The mesh `default` has")
        machines.follow("../kubernetes/gateways.md", end="### Apply routes")
        async with without_failures(await outside.ready("client"), f"http://{zone.address}:30080/") as load:
            former = await zone.pod("store", "app=web")
            await zone.kubectl("rollout", "restart", "deployment/web", "--namespace=store")
            await zone.kubectl(
                "wait", "--for=delete", f"pod/{former.name}", "--namespace=store", "--timeout=3m"
            )
            await load.until_served("v1")
        machines.follow("../kubernetes/gateways.md", first="### Apply routes")
