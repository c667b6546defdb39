"""Requests while a node, or the whole control plane, is away."""

from __future__ import annotations

import asyncio
import os
import signal
import time

import pytest

from tests.support.kubernetes.chart import CONTROL_PLANE, REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import SECOND_NODE, Kubernetes
from tests.support.kubernetes.images import APP_PORT
from tests.support.kubernetes.load import until_reached, without_failures
from tests.support.kubernetes.pods import get
from tests.support.kubernetes.workloads import INJECTED, application, mesh_with_defaults
from tests.support.waiting import eventually

pytestmark = pytest.mark.long

URL = f"http://backend:{APP_PORT}/"
REQUESTS_PER_S = 5
# The pings of a caller time out after at most 11 s. Kubernetes would need 40 s to remove the pod.
LEFT_WITHIN_S, WATCHED_S = 14, 35


async def _namespace(zone: Kubernetes) -> str:
    await zone.apply_when_ready(*mesh_with_defaults("strict", mtls=True))
    return await zone.namespace("shop", INJECTED | {"kuma.io/mesh": "strict"})


async def test_callers_leave_a_lost_node_by_themselves(zone: Kubernetes) -> None:
    namespace = await _namespace(zone)
    async with zone.second_node():
        _, _, far = application("backend", namespace, version="far", node=SECOND_NODE)
        far["metadata"]["name"] = "far"
        await zone.apply(*application("web", namespace), *application("backend", namespace), far)
        await zone.pods(namespace, "app=backend", 2)
        web = await zone.pod(namespace, "app=web")
        async with without_failures(web, URL) as load:
            await load.until_served("far")

        async with web.session() as session, zone.second_node_cut_off():
            requests = []
            for _ in range(WATCHED_S * REQUESTS_PER_S):
                requests.append(asyncio.create_task(get(session, URL)))
                await asyncio.sleep(1 / REQUESTS_PER_S)
            statuses = [status for status, _ in await asyncio.gather(*requests)]
    failed = [number for number, status in enumerate(statuses) if status != 200]
    print(
        f"{len(failed)} of {len(statuses)} failed; these began after {[n / REQUESTS_PER_S for n in failed]} s"
    )
    assert all(number < LEFT_WITHIN_S * REQUESTS_PER_S for number in failed)


@pytest.mark.last
async def test_a_sidecar_that_restarts_without_a_control_plane_serves_from_its_cache(
    zone: Kubernetes,
) -> None:
    namespace = await _namespace(zone)
    await zone.apply(*application("web", namespace), *application("backend", namespace))
    web, backend = await zone.pod(namespace, "app=web"), await zone.pod(namespace, "app=backend")
    await until_reached(web, URL)
    caches = [pod.root("kuma-sidecar") / "var/lib/raftmesh/cache/configuration" for pod in (web, backend)]
    reached_at = time.time()
    # A new Service changes the configuration of both, so the next file has all that the calls have needed.
    await zone.apply(application("another", namespace)[1])
    await eventually(
        lambda: all(each.exists() and each.stat().st_mtime > reached_at for each in caches),
        "both are saved",
        60,
    )

    await zone.kubectl("scale", "statefulset", CONTROL_PLANE, "--replicas=0", "-n", SYSTEM_NAMESPACE)
    await zone.kubectl("wait", "pods", "--for=delete", "-l", REPLICAS, "-n", SYSTEM_NAMESPACE, "--timeout=4m")
    for pod in (web, backend):
        os.kill(pod.pids["kuma-sidecar"], signal.SIGKILL)

    async def have_restarted() -> bool:
        pods = (await zone.get("pods", namespace=namespace))["items"]
        sidecars = [each["status"]["initContainerStatuses"][-1] for each in pods]
        return all(each["restartCount"] and each["ready"] for each in sidecars)

    await eventually(have_restarted, "both sidecars are ready again", 120)
    await until_reached(await zone.pod(namespace, "app=web"), URL)
