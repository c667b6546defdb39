"""The pods of the fault matrix (docs/development/fault-matrix.md): each possible fault, with all policies active."""

from __future__ import annotations

import asyncio
import os
import signal
from dataclasses import replace
from typing import Any

import pytest

from chaos.commands import run
from chaos.harness.clusters import PROXY_PORT
from chaos.workloads.features import FEATURES, at_servers, policies
from dp.options import POD_WORK_DIR
from tests.support.kubernetes.chart import REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.images import APP_PORT
from tests.support.kubernetes.load import Load, until_reached, without_failures
from tests.support.kubernetes.pods import Json, Pod
from tests.support.kubernetes.workloads import INJECTED, KUMA_API, application, mesh_without_retries
from tests.support.policies.tokens import Issuer

pytestmark = [pytest.mark.long, pytest.mark.last]

MESH = "faults"
URL = f"http://backend:{APP_PORT}/"
SIDECAR = "kuma-sidecar"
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


async def replicas_die(zone: Kubernetes, load: Load) -> None:
    for replica in await zone.pods(SYSTEM_NAMESPACE, REPLICAS, 3):
        replica.kill()
    await load.until_served("v1", LONG_ENOUGH // 2)
    await zone.pods(SYSTEM_NAMESPACE, REPLICAS, 3)


async def instance_is_cut_off(server: Pod, load: Load) -> None:
    iptables = ("nsenter", f"--net={server.network}", "iptables", "-w")
    rule = ("OUTPUT", "-p", "tcp", "--dport", str(PROXY_PORT), "-j", "DROP")
    await run(*iptables, "-I", *rule)
    await load.until_served("v1", LONG_ENOUGH)
    await run(*iptables, "-D", *rule)


async def log_is_lost(zone: Kubernetes, load: Load) -> None:
    """On Kubernetes, this takes the place of a restore."""
    await zone.kubectl("delete", "pvc", "--all", "-n", SYSTEM_NAMESPACE, "--wait=false")
    await zone.kubectl("delete", "pods", "--selector", REPLICAS, "-n", SYSTEM_NAMESPACE, "--grace-period=1")
    await zone.start()  # replaces the volumes
    await zone.pods(SYSTEM_NAMESPACE, REPLICAS, 3)
    await load.until_served("v1", LONG_ENOUGH // 2)


async def disk_is_lost_and_runner_is_killed(server: Pod) -> None:
    await run("find", f"{server.root(SIDECAR)}{POD_WORK_DIR}", "-mindepth", "1", "-delete")
    os.kill(server.pids[SIDECAR], signal.SIGKILL)


async def test_pods_with_all_policies_survive_each_fault(zone: Kubernetes) -> None:
    issuer = Issuer()
    namespace = await zone.namespace("shop", INJECTED | {"kuma.io/mesh": MESH})
    # The image has no OPA.
    specs = in_namespace(policies(set(FEATURES) - {"MeshOPA"}, issuer.provider()), namespace)
    features = [system_policy(kind, "feature", spec) for kind, spec in specs.items()]
    await zone.apply_when_ready(mesh_without_retries(MESH)[0], permission("allow"), *features)
    await zone.apply_when_ready(*application("web", namespace), *application("backend", namespace))
    anonymous, server = await asyncio.gather(
        zone.pod(namespace, "app=web"), zone.pod(namespace, "app=backend")
    )
    caller = replace(anonymous, headers={"Authorization": f"Bearer {issuer.token()}"})
    await until_reached(anonymous, URL, 401)

    async def check_changes_apply() -> None:
        for action, status in (("deny", 403), ("allow", 200)):
            await zone.apply_when_ready(permission(action))
            await until_reached(caller, URL, status)

    async with without_failures(caller, URL) as load:
        await replicas_die(zone, load)
        await instance_is_cut_off(server, load)
        await log_is_lost(zone, load)
    await check_changes_apply()
    await disk_is_lost_and_runner_is_killed(server)
    await check_changes_apply()
