"""One replica of raftmesh, then one of Kuma, each installed by its chart on the same cluster (docs/kubernetes-rig.md).

Kuma's chart comes from KUMA_CHART, and its programs from KUMA_CP, KUMA_DP and KUMACTL. RAFTMESH_BENCH_PROXIES is the
number of simulated pods. The mesh has mTLS, and only MeshServices.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path

from bench.harness import Report, cpu_s, digits
from bench.kubernetes.pods import ADDRESSES, INSTANCES, MESH, NAMESPACE, Pods, address_of
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import process_tree, pss_kb
from chaos.processes.namespaces import entered
from chaos.trials import until
from tests.support.kubernetes import chart, images, kuma
from tests.support.kubernetes.cluster import BUSYBOX, Kubernetes, unavailable
from tests.support.kubernetes.workloads import INJECTED, application, mesh_without_retries

PODS, QUICK_PODS, REAL_PODS, TURNS = 2000, 20, 10, 10
AT_ONCE, TIMEOUT_S = 4, 3600.0
# Both write the status of their proxies every ten seconds.
SETTLE_S, IDLE_S = 25.0, 60.0
_LABELS = INJECTED | {"kuma.io/mesh": MESH}
_WRITES = {
    "level": "Metadata",
    "userGroups": [f"system:serviceaccounts:{chart.SYSTEM_NAMESPACE}"],
    "verbs": ["create", "update", "patch", "delete"],
    "omitStages": ["RequestReceived"],
}

Rows = dict[tuple[str, str], float]
"""(name, unit) -> value."""


def run(report: Report) -> None:
    if reason := unavailable():
        report.note(f"left out: {reason}")
        return
    open_many_files()
    with tempfile.TemporaryDirectory(prefix="bench-kubernetes-") as directory:
        found = asyncio.run(_both(report, Kubernetes(Path(directory))))
    for (name, unit), value in found["raftmesh"].items():
        report.figure(name, value, unit, found.get("Kuma", {}).get((name, unit)), "Kuma's")
    table = [["", *found], ["---"] * (1 + len(found))]
    table += [[", ".join(row), *(digits(each[row]) for each in found.values())] for row in found["raftmesh"]]
    report.beside("table.md").write_text("".join(f"| {' | '.join(row)} |\n" for row in table))


async def _both(report: Report, cluster: Kubernetes) -> dict[str, Rows]:
    policy = cluster.directory / "audit.json"
    policy.write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [_WRITES]}))
    flags = f"--audit-policy-file={policy} --audit-log-path={cluster.directory}/audit.log --audit-log-maxsize=10000"
    os.environ["KUBE_APISERVER_FLAGS"] = flags
    try:
        await cluster.start()
        await cluster.run("ip", "route", "add", "local", ADDRESSES, "dev", "lo")
        await images.build(cluster)
        await chart.install(cluster, {"controlPlane": {"replicas": 1}})
        found = {"raftmesh": await _Side(report, cluster, "raftmesh").measure()}
        if reason := kuma.missing() or ("" if "KUMA_CHART" in os.environ else "KUMA_CHART is not set"):
            report.note(f"Kuma is left out: {reason}")
            return found
        await chart.remove(cluster)
        values = {"controlPlane": {"resources": {"limits": {"memory": "16Gi"}}}}
        await kuma.install(cluster, kuma.programs(), values, os.environ["KUMA_CHART"])
        return found | {"Kuma": await _Side(report, cluster, "kuma").measure()}
    finally:
        await cluster.aclose()


class _Side:
    """The measurements of the control plane that is installed. name: of its chart."""

    def __init__(self, report: Report, cluster: Kubernetes, name: str) -> None:
        self._report, self._cluster, self._name = report, cluster, name
        self._count = int(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK_PODS if report.quick else PODS))
        self._settle_s, self._idle_s = (1.0, 1.0) if report.quick else (SETTLE_S, IDLE_S)
        self._pid, self._rows = 0, Rows()

    async def measure(self) -> Rows:
        cluster = self._cluster
        self._report.note(f"{self._name}: load average {os.getloadavg()[0]:.1f} at the start")
        pod = await cluster.pod(chart.SYSTEM_NAMESPACE, f"app={self._name}-control-plane")
        self._pid = pod.pids["control-plane"]
        await cluster.apply_when_ready(*mesh_without_retries(MESH))
        await self._writes()
        await cluster.apply(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": _LABELS}},
            {
                "apiVersion": "v1",
                "kind": "ServiceAccount",
                "metadata": {"name": "default", "namespace": NAMESPACE},
            },
        )
        with entered(cluster.network):  # nothing else runs in this thread
            async with cluster.api() as api:
                pods = Pods(api, cluster.api_url, pod.address, self._count // INSTANCES)
                try:
                    await self._many(pods)
                    await self._readiness(pods)
                finally:
                    pods.close()
        return self._rows

    async def _writes(self) -> None:
        """Real pods with real sidecars, of a Service that exists."""
        cluster, log = self._cluster, self._cluster.directory / "audit.log"
        namespace = await cluster.namespace("real", _LABELS)
        account, service, deployment = application("backend", namespace, REAL_PODS)
        template = deployment["spec"]["template"]["spec"]
        template["terminationGracePeriodSeconds"] = 1
        template["containers"][0] |= {"image": BUSYBOX, "args": ["httpd", "-f", "-p", "8080"]}
        await cluster.apply(account, service)
        await asyncio.sleep(self._settle_s / 5)
        before = log.stat().st_size
        await cluster.apply(deployment)
        await cluster.pods(namespace, "app=backend", REAL_PODS)
        await asyncio.sleep(self._settle_s)
        writes = Counter(
            json.loads(each)["objectRef"]["resource"] for each in log.read_bytes()[before:].splitlines()
        )
        self._report.note(f"{self._name}: writes for {REAL_PODS} pods: {dict(writes.most_common())}")
        self._rows[f"writes to the API server for {REAL_PODS} new pods", "requests"] = writes.total()
        await cluster.kubectl("delete", "deployment/backend", "--cascade=foreground", "-n", namespace)

    async def _many(self, pods: Pods) -> None:
        numbers, title = range(self._count), f"{self._count} pods of {self._count // INSTANCES} Services"
        before = self._cpu_s()
        await _for_each(range(self._count // INSTANCES), pods.create_service)
        await _for_each(numbers, lambda number: pods.create(number, number // INSTANCES, is_ready=True))
        await _until_configured(pods, numbers)
        await asyncio.sleep(self._settle_s)
        started, began = self._cpu_s(), time.perf_counter()
        self._rows[f"{title}: CPU until all are configured", "s"] = started - before
        await asyncio.sleep(self._idle_s)
        self._rows[f"{title}: idle", "% of a core"] = (
            100 * (self._cpu_s() - started) / (time.perf_counter() - began)
        )
        self._rows[f"{title}: memory", "MB"] = sum(map(pss_kb, process_tree(self._pid))) / 1024
        if not all(map(pods.is_configured, numbers)):
            raise ConnectionError(f"{self._name} has ended the streams of proxies")

    async def _readiness(self, pods: Pods) -> None:
        """More pods of `s1`, whose sidecars are connected, become ready one by one. The pods of `s0` call them."""
        numbers, callers, took_s = (
            range(self._count, self._count + TURNS),
            [pods.proxies[0], pods.proxies[1]],
            [],
        )
        await _for_each(numbers, lambda number: pods.create(number, 1, is_ready=False))
        await _until_configured(pods, numbers)
        await asyncio.sleep(self._settle_s)

        async def all_have_it() -> bool:
            return all(each.marked_at for each in callers)

        for number in numbers:
            for caller in callers:
                caller.marker, caller.marked_at = address_of(number).encode(), 0.0
            await asyncio.sleep(1 + random.random())  # at any moment of a control plane that polls
            began = time.perf_counter()
            await pods.set_status(number, is_ready=True)
            await until("the callers have the pod", all_have_it, TIMEOUT_S)
            took_s.append(max(each.marked_at for each in callers) - began)
        self._rows["from a pod's readiness until its callers have it, median", "ms"] = (
            statistics.median(took_s) * 1e3
        )
        self._rows["from a pod's readiness until its callers have it, longest", "ms"] = max(took_s) * 1e3

    def _cpu_s(self) -> float:
        total = 0.0
        for pid in process_tree(self._pid):
            with suppress(OSError):  # it has just ended
                total += cpu_s(pid)
        return total


async def _for_each(numbers: Iterable[int], work: Callable[[int], Awaitable[None]]) -> None:
    remaining = iter(numbers)

    async def take() -> None:
        for number in remaining:
            await work(number)

    await asyncio.gather(*(take() for _ in range(AT_ONCE)))


async def _until_configured(pods: Pods, numbers: range) -> None:
    async def are_configured() -> bool:
        await _for_each(numbers, pods.connect)
        return all(map(pods.is_configured, numbers))

    await until("all proxies have their endpoints", are_configured, TIMEOUT_S, poll_s=2.0)
