"""One raftmesh replica, then one of Kuma, installed by Helm on a real cluster (docs/development/kubernetes-rig.md).

Kuma's chart comes from KUMA_CHART, and its programs from KUMA_CP, KUMA_DP and KUMACTL. RAFTMESH_BENCH_PROXIES is the
number of simulated pods, and RAFTMESH_BENCH_MINUTES how long each side may take to configure them.
The mesh has mTLS, and only MeshServices.

The ten new pods are real; their writes are all requests of the control plane that create, change or delete, until 25
s after the last is ready. The other pods exist only in the API server. They pass the real injector, and each has a
simulated Envoy that presents the pod's token and reaches five Services.
"""

import asyncio
import json
import os
import random
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from bench.harness import Report, cpu_s, digits
from bench.kubernetes.pods import ADDRESSES, INSTANCES, MESH, NAMESPACE, Pods, address_of
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import process_tree, pss_kb
from chaos.harness.namespaces import entered
from chaos.trials import RigFailed
from chaos.waiting import eventually
from tests.support.kubernetes import chart, images, kuma
from tests.support.kubernetes.cluster import BUSYBOX, Kubernetes, unavailable
from tests.support.kubernetes.workloads import INJECTED, application, mesh_without_retries

PODS, QUICK_PODS, REAL_PODS, TURNS = 2000, 20, 10, 10
AT_ONCE, CALLERS, TIMEOUT_S = 4, (0, 1), 180.0
PATIENCE_MINUTES, TURNS_S = 30, 30.0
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
    found = {"raftmesh": asyncio.run(_measure(report, "raftmesh"))}
    if reason := kuma.missing() or ("" if "KUMA_CHART" in os.environ else "KUMA_CHART is not set"):
        report.note(f"Kuma is left out: {reason}")
    else:
        found["Kuma"] = asyncio.run(_measure(report, "kuma"))
    for (name, unit), value in found["raftmesh"].items():
        report.figure(name, value, unit, found.get("Kuma", {}).get((name, unit)), "Kuma's")
    table = [["", *found], ["---"] * (1 + len(found))]
    table += [
        [", ".join(row), *(digits(each[row]) if row in each else "" for each in found.values())]
        for row in found["raftmesh"]
    ]
    report.beside("table.md").write_text("".join(f"| {' | '.join(row)} |\n" for row in table))


async def _measure(report: Report, name: str) -> Rows:
    """Each side has a new cluster, which is quicker than deleting thousands of pods, and leaves nothing in etcd."""
    with tempfile.TemporaryDirectory(prefix="bench-kubernetes-") as directory:
        cluster, policy = Kubernetes(Path(directory)), Path(directory, "audit.json")
        policy.write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [_WRITES]}))
        flags = (
            f"--audit-policy-file={policy} --audit-log-path={directory}/audit.log --audit-log-maxsize=10000"
        )
        os.environ["KUBE_APISERVER_FLAGS"] = flags
        try:
            await cluster.start()
            await cluster.run("ip", "route", "add", "local", ADDRESSES, "dev", "lo")
            if name == "kuma":
                values = {"controlPlane": {"resources": {"limits": {"memory": "16Gi"}}}}
                await kuma.install(cluster, kuma.programs(), values, os.environ["KUMA_CHART"])
            else:
                await images.build(cluster)
                await chart.install(cluster, {"controlPlane": {"replicas": 1}})
            return await _Side(report, cluster, name).measure()
        finally:
            await cluster.aclose()


class _Side:
    """The measurements of the control plane that is installed. name: of its chart."""

    def __init__(self, report: Report, cluster: Kubernetes, name: str) -> None:
        self._report, self._cluster, self._name = report, cluster, name
        self._count = int(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK_PODS if report.quick else PODS))
        self._settle_s, self._idle_s = (1.0, 1.0) if report.quick else (SETTLE_S, IDLE_S)
        self._patience_s = 60 * float(os.environ.get("RAFTMESH_BENCH_MINUTES") or PATIENCE_MINUTES)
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
        for component in ("kube-controller-manager", "kube-scheduler", "kube-proxy"):
            await cluster.stop(component)  # they would spend more on these pods than the control plane
        with entered(cluster.network):  # nothing else runs in this thread
            async with cluster.api() as api:
                pods = Pods(api, cluster.api_url, pod.address, self._count // INSTANCES)
                try:
                    await self._simulate(pods)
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
        await asyncio.sleep(self._settle_s / 2)
        before = log.stat().st_size
        await cluster.apply(deployment)
        await cluster.pods(namespace, "app=backend", REAL_PODS)
        await asyncio.sleep(self._settle_s)
        writes = Counter(
            json.loads(each)["objectRef"]["resource"] for each in log.read_bytes()[before:].splitlines()
        )
        self._report.note(f"{self._name}: writes for {REAL_PODS} pods: {dict(writes.most_common())}")
        self._add(f"writes to the API server for {REAL_PODS} new pods", "requests", writes.total())
        await cluster.kubectl("delete", "deployment/backend", "--cascade=foreground", "-n", namespace)

    async def _simulate(self, pods: Pods) -> None:
        """Time the readiness of pods in a small mesh, let the mesh grow, and time it again."""
        services, title = (
            self._count // INSTANCES,
            f"{self._count} pods of {self._count // INSTANCES} Services",
        )
        few = range(QUICK_PODS)
        early, late = (range(self._count + each, self._count + each + TURNS) for each in (0, TURNS))

        async def create(number: int) -> None:
            is_late = number >= self._count
            await pods.create(number, 1 if is_late else number // INSTANCES, is_ready=not is_late)

        await _for_each(range(len(few) // INSTANCES), pods.create_service)
        await _for_each((*few, *early, *late), create)
        await _until_configured(pods, (*CALLERS, *early, *late), TIMEOUT_S)
        await asyncio.sleep(self._settle_s / 2)
        await self._readiness(pods, early, "a small mesh")

        before, everybody = self._cpu_s(), range(self._count)
        await _for_each(range(len(few) // INSTANCES, services), pods.create_service)
        await _for_each(everybody[len(few) :], create)
        with suppress(RigFailed):
            await _until_configured(pods, everybody, self._patience_s)
        configured = sum(map(pods.is_configured, everybody))
        await asyncio.sleep(self._settle_s)
        started, began = self._cpu_s(), time.perf_counter()
        self._add(f"{title}: CPU until all are configured", "s", started - before)
        if configured < self._count:
            self._report.note(
                f"{self._name}: only {configured} proxies were configured in time; it would need more"
            )
            self._add(f"{title}: memory", "MB", self._memory_mb())
            return
        await asyncio.sleep(self._idle_s)
        self._add(
            f"{title}: idle", "% of a core", 100 * (self._cpu_s() - started) / (time.perf_counter() - began)
        )
        self._add(f"{title}: memory", "MB", self._memory_mb())
        if ended := self._count - sum(map(pods.is_configured, everybody)):
            self._report.note(f"{self._name} has ended the streams of {ended} proxies")
        else:
            await self._readiness(pods, late, title)

    async def _readiness(self, pods: Pods, numbers: range, title: str) -> None:
        """More pods of `s1`, whose sidecars are connected, become ready one by one. The pods of `s0` call them."""
        callers, took_s = [pods.proxies[each] for each in CALLERS], list[float]()

        async def all_have_it() -> bool:
            return all(each.marked_at for each in callers)

        for number in numbers:
            for caller in callers:
                caller.marker, caller.marked_at = address_of(number).encode(), 0.0
            await asyncio.sleep(1 + random.random())  # at any moment of a control plane that polls
            if any(each.marked_at for each in callers):
                raise RigFailed(f"{self._name} has sent a pod that is not ready")
            began = time.perf_counter()
            await pods.set_status(number, is_ready=True)
            await eventually(all_have_it, "the callers have the pod", TIMEOUT_S)
            took_s.append(max(each.marked_at for each in callers) - began)
            if sum(took_s) > TURNS_S:
                break
        for name, value in (("median", statistics.median(took_s)), ("longest", max(took_s))):
            self._add(f"{title}: from a pod's readiness until its callers have it, {name}", "ms", value * 1e3)

    def _add(self, name: str, unit: str, value: float) -> None:
        self._rows[name, unit] = value
        print(f"# {self._name}: {name}: {digits(value)} {unit}", flush=True)

    def _memory_mb(self) -> float:
        return sum(map(pss_kb, process_tree(self._pid))) / 1024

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


async def _until_configured(pods: Pods, numbers: Sequence[int], within_s: float) -> None:
    async def are_configured() -> bool:
        await _for_each(numbers, pods.connect)
        return all(map(pods.is_configured, numbers))

    await eventually(are_configured, "all proxies have their endpoints", within_s, poll_s=2.0)
