"""The pods of the fault matrix (docs/development/faults.md): each possible fault, with all policies active."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from chaos.commands import run
from chaos.harness.clusters import PROXY_PORT
from chaos.workloads.features import FEATURES, at_servers, policies
from dp.options import POD_WORK_DIR
from kube.gateway_api.deployments import SERVICE_TYPE
from raftmesh_base.json_types import Json
from tests.support.kubernetes import chart
from tests.support.kubernetes.chart import REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.images import APP_PORT
from tests.support.kubernetes.load import Load, until_reached, without_failures
from tests.support.kubernetes.pods import Pod
from tests.support.kubernetes.routes import gateway, gateway_class, install_gateway_api, listener, route
from tests.support.kubernetes.workloads import INJECTED, KUMA_API, application, mesh_without_retries
from tests.support.policies.tokens import Issuer

pytestmark = pytest.mark.long

MESH = "faults"
URL = f"http://backend:{APP_PORT}/"
SIDECAR = "kuma-sidecar"
GATEWAY = "kuma-gateway"
# The load sends at most 50 requests a second, so these take longer than a proxy needs to count as unreachable.
LONG_ENOUGH = 2500


def in_namespace(value: Any, namespace: str) -> Any:
    """Return a spec whose references lead to the Service of a namespace."""
    if isinstance(value, list):
        return [in_namespace(item, namespace) for item in value]
    if not isinstance(value, dict):
        return value
    if value.get("kind") == "MeshService":
        return value | {"namespace": namespace} | ({"port": APP_PORT} if "port" in value else {})
    return {name: in_namespace(item, namespace) for name, item in value.items()}


def system_policy(kind: str, name: str, spec: Json) -> Json:
    labels = {"kuma.io/mesh": MESH, "kuma.io/origin": "zone"}
    metadata = {"name": name, "namespace": SYSTEM_NAMESPACE, "labels": labels}
    return {"apiVersion": KUMA_API, "kind": kind, "metadata": metadata, "spec": spec}


def permission(action: str) -> Json:
    everybody = [{"spiffeID": {"type": "Prefix", "value": f"spiffe://{MESH}"}}]
    return system_policy("MeshTrafficPermission", "access", at_servers({action: everybody}))


def gateway_objects(namespace: str, outside: str) -> list[Json]:
    """Return a Gateway that leads to the backend at port 80, and to a Service outside the mesh at port 81."""
    to_all = {"namespaces": {"from": "All"}}
    edge = gateway(listener("meshed", 80), listener("plain", 81, allowedRoutes=to_all), namespace=namespace)
    objects = [gateway_class(annotations={SERVICE_TYPE: "ClusterIP"}), edge]
    for section, service, its_namespace in (("meshed", "backend", namespace), ("plain", "client", outside)):
        parent = {"name": "edge", "namespace": namespace, "sectionName": section}
        rule = {"backendRefs": [{"name": service, "port": APP_PORT}]}
        objects.append(route(section, rule, parents=[parent], namespace=its_namespace))
    return objects


async def replicas_die(zone: Kubernetes, load: Load) -> None:
    for replica in await zone.pods(SYSTEM_NAMESPACE, REPLICAS, 3):
        replica.kill()
    await load.until_served("v1", LONG_ENOUGH // 2)
    await zone.pods(SYSTEM_NAMESPACE, REPLICAS, 3)


async def instances_are_cut_off(pods: Sequence[Pod], load: Load) -> None:
    rule = ("OUTPUT", "-p", "tcp", "--dport", str(PROXY_PORT), "-j", "DROP")

    async def iptables(operation: str) -> None:
        for pod in pods:
            await run("nsenter", f"--net={pod.network}", "iptables", "-w", operation, *rule)

    await iptables("-I")
    await load.until_served("v1", LONG_ENOUGH)
    await iptables("-D")


async def log_is_lost(zone: Kubernetes, load: Load) -> None:
    """On Kubernetes, this takes the place of a restore."""
    await zone.kubectl("delete", "pvc", "--all", "-n", SYSTEM_NAMESPACE, "--wait=false")
    await zone.kubectl("delete", "pods", "--selector", REPLICAS, "-n", SYSTEM_NAMESPACE, "--grace-period=1")
    await zone.start()  # replaces the volumes
    await zone.pods(SYSTEM_NAMESPACE, REPLICAS, 3)
    await load.until_served("v1", LONG_ENOUGH // 2)


async def gateway_is_replaced(zone: Kubernetes, namespace: str, load: Load) -> None:
    deployment = ("deployment/gateway-edge", f"--namespace={namespace}")
    former = await zone.pod(namespace, "app=gateway-edge")
    await zone.kubectl("rollout", "restart", *deployment)
    await zone.kubectl(
        "wait", "--for=delete", f"pod/{former.name}", f"--namespace={namespace}", "--timeout=3m"
    )
    await load.until_served("v1")


async def disk_is_lost_and_runner_is_killed(pod: Pod, container: str) -> None:
    await run("find", f"{pod.root(container)}{POD_WORK_DIR}", "-mindepth", "1", "-delete")
    os.kill(pod.pids[container], signal.SIGKILL)


async def test_pods_and_a_gateway_with_all_policies_survive_each_fault(cluster: Kubernetes) -> None:
    await install_gateway_api(cluster)
    await chart.install(cluster, {"gateways": True})
    issuer = Issuer()
    namespace = await cluster.namespace("shop", INJECTED | {"kuma.io/mesh": MESH})
    outside = await cluster.namespace("outside")
    # The image has no OPA.
    specs = in_namespace(policies(set(FEATURES) - {"MeshOPA"}, issuer.provider()), namespace)
    features = [system_policy(kind, "feature", spec) for kind, spec in specs.items()]
    await cluster.apply_when_ready(mesh_without_retries(MESH)[0], permission("allow"), *features)
    await cluster.apply_when_ready(
        *application("web", namespace),
        *application("backend", namespace),
        *application("client", outside),
        *gateway_objects(namespace, outside),
    )
    web, server, edge, client = await asyncio.gather(
        cluster.pod(namespace, "app=web"),
        cluster.pod(namespace, "app=backend"),
        cluster.pod(namespace, "app=gateway-edge"),
        cluster.pod(outside, "app=client"),
    )
    # Each request would otherwise also depend on the cluster's DNS server.
    address = (await cluster.get("service", "gateway-edge", namespace))["spec"]["clusterIP"]
    plain_url = f"http://{address}:81/"
    callers = []
    for anonymous, url in ((web, URL), (client, f"http://{address}/")):
        await until_reached(anonymous, url, 401)
        callers.append((replace(anonymous, headers={"Authorization": f"Bearer {issuer.token()}"}), url))

    async def check_changes_apply() -> None:
        for action, status in (("deny", 403), ("allow", 200)):
            await cluster.apply_when_ready(permission(action))
            for caller, url in callers:
                await until_reached(caller, url, status)
        # A permission only changes the server's proxy, whereas a route changes the gateway's.
        plain_route = gateway_objects(namespace, outside)[-1]
        await cluster.kubectl("delete", "httproute", "plain", f"--namespace={outside}")
        await until_reached(client, plain_url, 404)
        await cluster.apply(plain_route)
        await until_reached(client, plain_url)

    async with contextlib.AsyncExitStack() as stack:
        for caller, url in (*callers, (client, plain_url)):
            load = await stack.enter_async_context(without_failures(caller, url))
        await replicas_die(cluster, load)
        await instances_are_cut_off([server, edge], load)
        await log_is_lost(cluster, load)
        await gateway_is_replaced(cluster, namespace, load)
    await check_changes_apply()
    await disk_is_lost_and_runner_is_killed(server, SIDECAR)
    await disk_is_lost_and_runner_is_killed(await cluster.pod(namespace, "app=gateway-edge"), GATEWAY)
    await check_changes_apply()
    await cluster.kubectl("delete", "gatewayclass", "raftmesh")
