"""The chart with a real API server and cluster: a parent chart, upgrades, and roles (docs/kubernetes/operations.md)."""

import contextlib
import json
import os
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from chaos.commands import CommandFailed
from chaos.waiting import eventually
from raftmesh.cli.chart.install import render
from raftmesh_base.json_types import Json
from tests.support.kubernetes import chart
from tests.support.kubernetes.chart import CONTROL_PLANE, REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import START_S, Kubernetes
from tests.support.kubernetes.images import APP
from tests.support.kubernetes.load import until_reached
from tests.support.kubernetes.workloads import (
    INJECTED,
    KUMA_API,
    application,
    mesh_without_retries,
    permission,
)

pytestmark = pytest.mark.long


def rendered(values: dict[str, Any], namespace: str) -> list[Json]:
    return [yaml.safe_load(text) for text in render([{"installCrds": False}, values], namespace)]


@pytest.mark.skipif(
    "PROMETHEUS_CRDS" not in os.environ,
    reason="PROMETHEUS_CRDS is not set; see docs/development/kubernetes-rig.md",
)
async def test_the_api_server_accepts_the_monitors_and_the_network_policy(api_server: Kubernetes) -> None:
    crds = os.environ["PROMETHEUS_CRDS"]
    await api_server.kubectl("apply", "--server-side", "-f", crds)
    await api_server.kubectl("wait", "--for=condition=Established", "--timeout=2m", "-f", crds)
    namespace = await api_server.namespace("system")
    peers = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
    policy = {
        "enabled": True,
        "webhooksFrom": peers,
        "metricsFrom": peers,
        "apiFrom": peers,
        "clientsFrom": peers,
    }
    accepted = set()
    for monitor in ("podMonitor", "serviceMonitor"):
        monitoring = {name: {"enabled": True} for name in (monitor, "scrapeConfig", "prometheusRule")}
        objects = rendered({"monitoring": monitoring, "networkPolicy": policy}, namespace)
        chosen = [obj for obj in objects if obj["apiVersion"].startswith(("monitoring.", "networking."))]
        await api_server.apply(*chosen)  # it refuses unknown fields
        accepted |= {obj["kind"] for obj in chosen}
    assert accepted == {"PodMonitor", "ServiceMonitor", "ScrapeConfig", "PrometheusRule", "NetworkPolicy"}
    await api_server.kubectl("delete", "--wait=false", "-f", crds)


class Parent:
    """A release of `chart.write_parent` in the namespace `default`, with one replica on the node's network."""

    def __init__(self, cluster: Kubernetes, directory: Path) -> None:
        self._cluster = cluster
        self._directory = str(directory)
        own = {"namespaceOverride": SYSTEM_NAMESPACE, "controlPlane": {"replicas": 1, "hostNetwork": True}}
        shared = {"domain": "example.com", "image": {"registry": chart.REGISTRY, "tag": "of-the-parent"}}
        chart.write_parent(directory, {"global": shared, "mesh": own | {"image": {"tag": chart.TAG}}})

    @contextlib.asynccontextmanager
    async def installed(self) -> AsyncIterator[None]:
        await self._cluster.kubectl("create", "namespace", SYSTEM_NAMESPACE)
        await self._cluster.helm("dependency", "build", self._directory)
        try:
            await self.upgrade()
            yield
        finally:
            # The fixture removes the objects.
            await self._cluster.kubectl("delete", "secrets,configmaps", "--selector=name=platform")
            await self._cluster.kubectl("delete", "configmap/parent", "--ignore-not-found")

    async def upgrade(self, *assignments: str) -> None:
        flags = [f"--set=mesh.{assignment}" for assignment in assignments]
        await self._cluster.helm(
            "upgrade", "--install", "platform", self._directory, "--wait", "--timeout=4m", *flags
        )


async def test_a_platform_installs_and_changes_it_through_a_parent_chart(
    cluster: Kubernetes, tmp_path: Path
) -> None:
    """The steps share one installation, which takes most of the time."""
    parent = Parent(cluster, tmp_path / "parent")
    async with parent.installed():
        assert (await cluster.pod(SYSTEM_NAMESPACE, REPLICAS)).address == cluster.address
        await cluster.apply_when_ready(*mesh_without_retries("teams"))
        shop = await cluster.namespace("shop", INJECTED | {"kuma.io/mesh": "teams"})
        await cluster.apply(*application("web", shop))
        await until_reached(await cluster.pod(shop, "app=web"), "http://web:8080")
        await check_roles(cluster, parent, shop)
        await check_binding_policies(cluster, shop)
        await check_volumes(cluster, parent)
        await check_quotas(cluster, parent)


async def check_roles(cluster: Kubernetes, parent: Parent, shop: str) -> None:
    for role in ("view", "edit", "admin"):
        await cluster.kubectl(
            "create", "rolebinding", role, "-n", shop, f"--clusterrole={role}", f"--user={role}"
        )

    async def allowed(verb: str, resource: str) -> set[str]:
        users = set()
        for user in ("view", "edit", "admin"):
            with contextlib.suppress(CommandFailed):
                await cluster.kubectl(
                    "auth", "can-i", verb, f"{resource}.kuma.io", "-n", shop, f"--as={user}"
                )
                users.add(user)
        return users

    assert await allowed("list", "meshtimeouts") == {"view", "edit", "admin"}
    assert await allowed("list", "meshexternalservices") == {"edit", "admin"}
    assert await allowed("list", "meshhttproutes") == {"edit", "admin"}
    assert not await allowed("create", "meshtimeouts")
    await parent.upgrade("teamRoles.aggregateToEdit=true")
    await eventually(lambda: allowed("create", "meshtimeouts"), "teams may write", START_S)
    assert await allowed("create", "meshtimeouts") == {"edit", "admin"}
    assert not await allowed("create", "meshproxypatches")


async def check_binding_policies(cluster: Kubernetes, shop: str) -> None:
    """The administrator of a namespace overrides the platform's policies, but not the binding ones."""

    def tls(name: str, namespace: str, mode: str) -> Json:
        metadata = {"name": name, "namespace": namespace, "labels": {"kuma.io/mesh": "teams"}}
        spec = {"rules": [{"default": {"mode": mode}}]}
        return {"apiVersion": KUMA_API, "kind": "MeshTLS", "metadata": metadata, "spec": spec}

    async def refusal(obj: Json, *flags: str) -> str:
        file = cluster.directory / "of-team.json"
        file.write_text(json.dumps(obj))
        try:
            await cluster.kubectl("apply", "--as=admin", "-f", str(file), *flags)
        except CommandFailed as error:
            return str(error)
        return ""

    strict = tls("a-strict", SYSTEM_NAMESPACE, "Strict")
    await cluster.apply(strict)
    assert not await refusal(tls("z", shop, "Permissive"))

    async def explains_by_role() -> bool:
        status = (await cluster.get("meshtls", "a-strict", SYSTEM_NAMESPACE)).get("status")
        return "takes precedence over the role system, whatever the names" in json.dumps(status)

    await eventually(explains_by_role, "the status names the reason", START_S, poll_s=1.0)
    await cluster.kubectl("delete", "meshtls", "z", "-n", shop)

    denial = permission("deny-all", SYSTEM_NAMESPACE, "teams", "Deny")
    for policy, weakening in (
        (strict, tls("z", shop, "Permissive")),
        (denial, permission("z", shop, "teams", "Allow")),
    ):
        policy["metadata"]["labels"]["raftmesh.io/binding"] = "true"
        await cluster.apply(policy)
        message = await eventually(
            partial(refusal, weakening, "--dry-run=server"), "it is refused", START_S, poll_s=1.0
        )
        assert f'would weaken the binding {policy["kind"]} "{policy["metadata"]["name"]}' in message


async def check_volumes(cluster: Kubernetes, parent: Parent) -> None:
    replica = await cluster.pod(SYSTEM_NAMESPACE, REPLICAS)

    async def has_size(size: str) -> bool:
        claim = await cluster.get("pvc", f"data-{replica.name}", SYSTEM_NAMESPACE)
        return bool(claim["spec"]["resources"]["requests"]["storage"] == size)

    async def logs_the_remedy() -> bool:
        return "set allowVolumeExpansion" in await cluster.kubectl(
            "logs", "-n", SYSTEM_NAMESPACE, replica.name
        )

    await cluster.kubectl("patch", "storageclass/local", "--patch", '{"allowVolumeExpansion": false}')
    await parent.upgrade("controlPlane.persistence.size=3Gi")
    await eventually(logs_the_remedy, "the replica says why it cannot expand its volume", START_S, poll_s=1.0)
    await cluster.kubectl("patch", "storageclass/local", "--patch", '{"allowVolumeExpansion": true}')
    await eventually(partial(has_size, "3Gi"), "the claim is expanded", START_S, poll_s=1.0)
    with pytest.raises(CommandFailed, match="existing volumes cannot change their class"):
        await parent.upgrade("controlPlane.persistence.storageClass=fast")

    # The way for tools that do not read the cluster.
    await cluster.kubectl("delete", "statefulset", CONTROL_PLANE, "-n", SYSTEM_NAMESPACE, "--cascade=orphan")
    await parent.upgrade("controlPlane.persistence.size=4Gi")
    await eventually(partial(has_size, "4Gi"), "the claim is expanded again", START_S, poll_s=1.0)
    assert (await cluster.pod(SYSTEM_NAMESPACE, REPLICAS)).pids == replica.pids


async def check_quotas(cluster: Kubernetes, parent: Parent) -> None:
    namespace = await cluster.namespace("limited", INJECTED | {"kuma.io/mesh": "teams"})
    await cluster.kubectl("create", "quota", "budget", "-n", namespace, "--hard=limits.cpu=8")
    await cluster.kubectl(
        "wait", "quota/budget", "-n", namespace, "--for=jsonpath={.status.used}", "--timeout=2m"
    )
    container = {"name": "app", "image": APP, "resources": {"limits": {"cpu": "100m", "memory": "64Mi"}}}
    pod = {"metadata": {"name": "trial"}, "spec": {"containers": [container]}}
    url = f"{cluster.api_url}/api/v1/namespaces/{namespace}/pods?dryRun=All"

    async def doctor(arguments: str = "") -> str:
        command = (
            "exec",
            "-n",
            SYSTEM_NAMESPACE,
            f"{CONTROL_PLANE}-0",
            "--",
            "sh",
            "-c",
            f"raftmesh doctor {arguments}; true",
        )
        return " ".join((await cluster.kubectl(*command)).split())

    async with cluster.api() as api, api.post(url, json=pod) as response:
        assert "must specify limits.cpu for: kuma-init,kuma-sidecar" in await response.text()
        assert "becomes Burstable" in " ".join(response.headers.getall("Warning"))
    assert "the ResourceQuota budget refuses injected pods" in await doctor()
    assert "the ResourceQuota budget refuses injected pods" in await doctor(f"namespace {namespace}")

    amounts = (
        f"{bound}.{amount}" for bound in ("requests", "limits") for amount in ("cpu=500m", "memory=256Mi")
    )
    containers = ("sidecarContainer", "initContainer")
    await parent.upgrade(
        *(f"dataPlane.{name}.resources.{amount}" for amount in amounts for name in containers)
    )
    await cluster.kubectl("rollout", "status", f"statefulset/{CONTROL_PLANE}", "-n", SYSTEM_NAMESPACE)

    async def is_guaranteed() -> bool:
        async with cluster.api() as api, api.post(url, json=pod) as response:
            return response.ok and (await response.json())["status"]["qosClass"] == "Guaranteed"

    await eventually(is_guaranteed, "the pod is admitted as Guaranteed", START_S, poll_s=1.0)
    assert "ResourceQuota" not in await doctor()
