"""Pods under Pod Security `restricted`, whose traffic the node agent redirects (docs/howto/pod-security.md)."""

import asyncio
import json
import os
import shutil
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from chaos.commands import CommandFailed, run
from chaos.trials import merged
from chaos.waiting import eventually
from dp.transparent_proxy.pod_settings import VARIABLE
from raftmesh_base.json_types import Json
from tests.support.kubernetes import chart
from tests.support.kubernetes.chart import REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import BUSYBOX, POLL_S, SECOND_NODE, START_S, Kubernetes
from tests.support.kubernetes.guides import Machines
from tests.support.kubernetes.images import APP, APP_PORT
from tests.support.kubernetes.load import until_reached, without_failures
from tests.support.kubernetes.pods import NO_RESPONSE, Pod, get, is_ready, session_in
from tests.support.kubernetes.workloads import INJECTED, application, mesh_without_retries

pytestmark = pytest.mark.long

MESH = "unprivileged"
AGENTS = "app=raftmesh-node-agent"
RESTRICTED = {"pod-security.kubernetes.io/enforce": "restricted"}
IN_MESH = INJECTED | RESTRICTED | {"kuma.io/mesh": MESH}
NOWHERE = {"nodeSelector": {"example.com/absent": "label"}}
SECURITY = {
    "runAsNonRoot": True,
    "runAsUser": 1000,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


async def install(cluster: Kubernetes, **agent: Any) -> None:
    """Install or upgrade the chart, with these values of the agent."""
    await chart.install(cluster, {"controlPlane": {"replicas": 1}, "nodeAgent": {"enabled": True, **agent}})
    await cluster.apply_when_ready(*mesh_without_retries(MESH))


async def remove_agents(cluster: Kubernetes) -> None:
    await install(cluster, **NOWHERE)
    await cluster.kubectl("wait", "--for=delete", "pods", "-n", "kube-system", f"--selector={AGENTS}")


def restricted(name: str, namespace: str, *arguments: Any, **options: Any) -> list[Json]:
    """An `application` that meets the level `restricted`."""
    *others, deployment = application(name, namespace, *arguments, **options)
    deployment["spec"]["template"]["spec"]["containers"][0]["securityContext"] = SECURITY
    return [*others, deployment]


def plain_pod(name: str, annotations: Mapping[str, str] = {}) -> Json:
    metadata = {"name": name, "labels": {"app": name}, "annotations": dict(annotations)}
    container = {"name": "app", "image": APP, "securityContext": SECURITY}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


async def dry_run(cluster: Kubernetes, namespace: str, pod: Json) -> tuple[int, Json, str]:
    """The status, the body and the warnings."""
    url = f"{cluster.api_url}/api/v1/namespaces/{namespace}/pods?dryRun=All"
    async with cluster.api() as api, api.post(url, json=pod) as response:
        return response.status, await response.json(), " ".join(response.headers.getall("Warning", ()))


async def doctor(cluster: Kubernetes, *arguments: str) -> str:
    """Its output, whatever its exit status."""
    command = ("exec", "-n", SYSTEM_NAMESPACE, f"{chart.CONTROL_PLANE}-0", "--", "sh", "-c")
    return await cluster.kubectl(*command, f"raftmesh doctor {' '.join(arguments)} -o json || true")


async def until_event(cluster: Kubernetes, namespace: str, reason: str, name: str) -> Json:
    """Wait for an Event about a pod whose name begins with `name`."""

    async def event() -> Json | None:
        events = (await cluster.get("events", namespace=namespace))["items"]
        found = (each for each in events if each["involvedObject"]["name"].startswith(name))
        return next((each for each in found if each["reason"] == reason), None)

    return await eventually(event, f"{name} has the Event {reason}", START_S / 2, poll_s=2 * POLL_S)


async def is_redirected(network: str) -> bool:
    """Whether the network namespace of that file has rules of the mesh."""
    saved = [await run("nsenter", f"--net={network}", f"iptables-{mode}-save") for mode in ("nft", "legacy")]
    return "KUMA_MESH" in "".join(saved)


async def assert_only_mtls(cluster: Kubernetes, pods: Mapping[str, Pod]) -> None:
    """Each pod calls each other one, and none serves plain text. pods: by the name of their Service."""
    for name, server in pods.items():
        for client in (each for each in pods.values() if each is not server):
            await until_reached(client, f"http://{name}:{APP_PORT}/")
        async with session_in(cluster.network) as outsider:
            assert (await get(outsider, f"http://{server.address}:{APP_PORT}/"))[0] == NO_RESPONSE


async def web_and_backend(cluster: Kubernetes, namespace: str) -> dict[str, Pod]:
    return {name: await cluster.pod(namespace, f"app={name}") for name in ("web", "backend")}


async def test_pod_security_refuses_injected_pods_until_the_agent_is_installed(cluster: Kubernetes) -> None:
    await install(cluster, enabled=False)
    namespace = await cluster.namespace("shop", IN_MESH)
    status, _, warnings = await dry_run(cluster, namespace, plain_pod("web"))
    assert status == 403 and "nodeAgent.enabled" in warnings
    assert "the Pod Security level restricted refuses pods with a sidecar" in await doctor(cluster)
    unlabelled = await cluster.namespace("old", RESTRICTED)
    assert "nodeAgent.enabled" in await doctor(cluster, "namespace", unlabelled)

    await install(cluster)
    await cluster.apply(*restricted("web", namespace), *restricted("backend", namespace))
    await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))
    assert "Pod Security" not in await doctor(cluster) + await doctor(cluster, "namespace", unlabelled)

    account = "--as=system:serviceaccount:kube-system:raftmesh-node-agent"
    for verb, resource in (("get", "secrets"), ("patch", "pods"), ("create", "events"), ("list", "nodes")):
        with pytest.raises(CommandFailed):
            await cluster.kubectl("auth", "can-i", verb, resource, "-n", namespace, account)
    await cluster.kubectl("auth", "can-i", "watch", "pods", "-n", namespace, account)

    await check_a_new_sandbox_needs_the_agent_but_a_new_container_does_not(cluster, namespace)


async def test_only_new_pods_of_the_mesh_notice_that_the_agent_is_away_or_upgraded(
    cluster: Kubernetes,
) -> None:
    await install(cluster)
    namespace, outside = await cluster.namespace("shop", IN_MESH), await cluster.namespace("out", RESTRICTED)
    await cluster.apply_when_ready(*restricted("web", namespace), *restricted("backend", namespace))
    pods = await web_and_backend(cluster, namespace)
    async with without_failures(pods["web"], f"http://backend:{APP_PORT}/") as load:
        await remove_agents(cluster)
        await cluster.apply(*restricted("late", namespace), *restricted("plain", outside))
        plain = await cluster.pod(outside, "app=plain")
        late = (await until_event(cluster, namespace, "NodeAgentAbsent", "late"))["involvedObject"]["name"]
        status = (await cluster.get("pod", late, namespace))["status"]
        assert status["phase"] == "Pending" and not status["initContainerStatuses"][1]["started"]
        for arguments in ((), ("pod", f"{late}.{namespace}")):
            assert "no node agent has redirected" in await doctor(cluster, *arguments)

        await install(cluster)
        await assert_only_mtls(cluster, pods | {"late": await cluster.pod(namespace, "app=late")})
        assert not await is_redirected(plain.network)

        for version in ("v2", "v3"):
            before = await cluster.pod("kube-system", AGENTS)
            await asyncio.gather(
                install(cluster, podAnnotations={"example.com/upgrade": version}),
                cluster.apply(*restricted("backend", namespace, 2, version)),
            )
            await cluster.kubectl("rollout", "status", "-n", "kube-system", "daemonset/raftmesh-node-agent")
            assert (await cluster.pod("kube-system", AGENTS)).name != before.name
            for backend in await cluster.pods(namespace, f"app=backend,version={version}", 2):
                assert await is_redirected(backend.network)
            await load.until_served(version)


def test_the_guide_works_as_it_is_written(cluster: Kubernetes, tmp_path: Path) -> None:
    asyncio.run(chart.install(cluster, {"controlPlane": {"replicas": 1}}))
    with Machines(cluster, tmp_path) as machines:
        machines.follow("pod-security.md")


async def reboot(cluster: Kubernetes) -> None:
    """End all processes of the node, and start it again. Its pods get their addresses in a new order."""
    first = int((cluster.directory / "state/first.pid").read_text())
    os.kill(first, signal.SIGKILL)

    async def is_down() -> bool:
        return not os.path.exists(f"/proc/{first}/ns/net")

    await eventually(is_down, "the node is down", START_S, poll_s=POLL_S)
    shutil.rmtree(cluster.directory / "state/lib/cni/networks")
    await cluster.start()


async def until_restarted(cluster: Kubernetes, namespace: str, count: int) -> None:
    """Wait until all pods are ready, after `count` reboots. Until then, their status is that of the last boot."""

    async def are_ready() -> bool:
        pods = (await cluster.get("pods", namespace=namespace))["items"]
        restarts = [each["status"]["containerStatuses"][0]["restartCount"] for each in pods]
        return min(restarts) >= count and all(map(is_ready, pods))

    await eventually(are_ready, f"the pods of {namespace} have restarted", START_S, poll_s=2 * POLL_S)


async def test_after_a_reboot_pods_are_redirected_again_or_are_not_ready(cluster: Kubernetes) -> None:
    await install(cluster)
    namespace, outside = await cluster.namespace("shop", IN_MESH), await cluster.namespace("out", RESTRICTED)
    await cluster.apply_when_ready(*restricted("web", namespace), *restricted("backend", namespace))
    await cluster.apply(*restricted("plain", outside, 3))
    await cluster.pods(outside, "app=plain", 3)
    await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))

    await reboot(cluster)
    for each in (SYSTEM_NAMESPACE, outside, namespace):
        await until_restarted(cluster, each, 1)
    await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))
    for plain in await cluster.pods(outside, "app=plain", 3):
        assert not await is_redirected(plain.network)
    assert not await is_redirected(cluster.network)

    await remove_agents(cluster)
    await reboot(cluster)
    for each in (SYSTEM_NAMESPACE, outside):
        await until_restarted(cluster, each, 2)
    await cluster.pod(SYSTEM_NAMESPACE, REPLICAS)
    for name in ("web", "backend"):
        await until_event(cluster, namespace, "NodeAgentAbsent", name)
    for waiting in (await cluster.get("pods", namespace=namespace))["items"]:
        assert not is_ready(waiting) and "running" not in waiting["status"]["containerStatuses"][0]["state"]
    await install(cluster)
    await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))


async def check_a_new_sandbox_needs_the_agent_but_a_new_container_does_not(
    cluster: Kubernetes, namespace: str
) -> None:
    pods = await web_and_backend(cluster, namespace)
    await remove_agents(cluster)
    for pod in pods.values():
        pod.kill()
    await until_restarted(cluster, namespace, 1)
    await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))

    of_backend = f'labels."io.kubernetes.pod.name"=={pods["backend"].name}'
    sandboxes = f'labels."io.cri-containerd.kind"==sandbox,{of_backend}'
    sandbox = await cluster.run("ctr", "-n", "k8s.io", "containers", "list", "-q", sandboxes)
    await cluster.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal=KILL", sandbox.strip())
    await until_event(cluster, namespace, "NodeAgentAbsent", "backend")
    assert not is_ready(await cluster.get("pod", pods["backend"].name, namespace))
    await install(cluster)
    await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))


async def test_an_agent_serves_only_its_own_node(cluster: Kubernetes) -> None:
    await install(cluster, nodeSelector={"kubernetes.io/hostname": "node"})
    namespace = await cluster.namespace("shop", IN_MESH)
    async with cluster.second_node():
        far = restricted("backend", namespace, node=SECOND_NODE)
        await cluster.apply_when_ready(*restricted("web", namespace), *far)
        web = await cluster.pod(namespace, "app=web")
        event = await until_event(cluster, namespace, "NodeAgentAbsent", "backend")
        assert f"on node {SECOND_NODE}" in event["message"]

        await install(cluster)
        await assert_only_mtls(cluster, await web_and_backend(cluster, namespace))
        served = {
            agent["spec"]["nodeName"]: await cluster.kubectl(
                "logs", "-n", "kube-system", agent["metadata"]["name"]
            )
            for agent in (await cluster.get("pods", namespace="kube-system"))["items"]
        }
        assert "backend" in served[SECOND_NODE] and web.name not in served[SECOND_NODE]
        assert "backend" not in served["node"]


def forged(
    injected: Json, name: str, settings: Mapping[str, Any] = {}, init: Mapping[str, Any] = {}, **spec: Any
) -> Json:
    """A copy of an injected pod, which the injector leaves as it is. settings, init: changes of its init container."""
    first, sidecar = injected["spec"]["initContainers"]
    uid, given = first["env"]
    changed = {"name": VARIABLE, "value": json.dumps(merged(json.loads(given["value"]), settings))}
    containers = [first | {"env": [uid, changed]} | dict(init), sidecar]
    copy = plain_pod(name, injected["metadata"]["annotations"])
    copy["metadata"]["labels"]["kuma.io/mesh"] = MESH
    return copy | {"spec": injected["spec"] | {"initContainers": containers} | spec}


async def test_a_hostile_namespace_harms_only_its_own_pods(cluster: Kubernetes) -> None:
    await install(cluster)
    hostile, honest = await cluster.namespace("hostile", IN_MESH), await cluster.namespace("shop", IN_MESH)
    lenient = await cluster.namespace("lenient", INJECTED | {"kuma.io/mesh": MESH})
    outside = await cluster.namespace("out", RESTRICTED)
    await cluster.apply_when_ready(*restricted("web", honest), *restricted("plain", outside))
    plain = await cluster.pod(outside, "app=plain")
    plain_uid = (await cluster.get("pod", plain.name, outside))["metadata"]["uid"]
    _, injected, _ = await dry_run(cluster, hostile, plain_pod("model"))

    programs = dict.fromkeys(("iptables", "iptables-save", "iptables-restore"), "/bin/true")
    refused = {
        "program": {"iptablesExecutables": programs},
        "file": {"redirect": {"dns": {"resolvConfigPath": "/etc/hostname"}}},
        "line": {"redirect": {"outbound": {"excludePortsForIPs": ["fe80::1%a\n# a comment"]}}},
    }
    idle = {"image": BUSYBOX, "command": ["sleep", "3600"], "args": []}
    await cluster.apply(
        *(forged(injected, name, settings) for name, settings in refused.items()),
        forged(injected, "impostor", init={"args": [f"--pod-uid={plain_uid}"]}),
        forged(injected, "idle", init=idle),
        forged(injected, "impatient", init=idle | {"command": ["true"]}),
        namespace=hostile,
    )
    await cluster.apply(forged(injected, "host", hostNetwork=True), namespace=lenient)

    for name in refused:
        assert VARIABLE in (await until_event(cluster, hostile, "RedirectionFailed", name))["message"]
    await until_event(cluster, hostile, "NodeAgentAbsent", "impostor")
    await until_event(cluster, lenient, "NodeAgentAbsent", "host")
    log = await cluster.kubectl("logs", "impatient", "-c", "kuma-sidecar", "-n", hostile)
    assert "the traffic is not redirected" in log
    assert not any(map(is_ready, (await cluster.get("pods", namespace=hostile))["items"]))
    assert not await is_redirected(cluster.network) and not await is_redirected(plain.network)

    await cluster.apply(*restricted("backend", honest))
    await assert_only_mtls(cluster, await web_and_backend(cluster, honest))
