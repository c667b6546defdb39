"""What the load reports of 2,000 proxies cost three replicas: CPU time and memory, with and without them.

The replicas are real, with TLS and tokens. The proxies are gRPC clients, each with its own connection, that report when
they are told to: 50 busy clusters, and a node as large as Envoy's. Before that, each only has a health stream.
It reports on that connection, as Envoy does (tests/integration/process/test_service_health.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import resource
import time
import tracemalloc
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import grpc
import uvloop

from bench.harness import Report, cpu_s, scratch_directory
from chaos.tagged_demo import Cluster
from cp.observability.traffic.counting.counts import Counts, Sample
from cp.observability.traffic.limits import STEP_S, STEPS
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import Replica
from raftmesh.demo.scenario import until
from xds.limits import KEEPALIVE_INTERVAL_S
from xds.proto import msg, parse, serialize
from xds.server.ads_server import HEALTH_METHOD, HEALTH_SERVICE, LOAD_METHOD, LOAD_SERVICE
from xds.server.load_reports import REQUEST, RESPONSE

PROXIES, PER_SERVICE, CALLED = 2000, 10, 50
CORE_PERCENT_MAX, MEMORY_MB_MAX = 6.0, 20.0
BATCH = 100
# 61 kB, as in findings/envoy-load-reports-repeat-the-node.sh.
EXTENSIONS = [{"name": "n" * 35, "category": "c" * 20, "type_urls": ["t" * 55]}] * 516
HEALTH_REQUEST = "envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse"


class Proxy:
    def __init__(self, number: int, services: int, cluster: Cluster, token: str) -> None:
        self.reports = 0
        self._number, self._services = number, services
        self._node = {"id": f"default.p{number}", "extensions": EXTENSIONS}
        self._headers = (("authorization", token),)
        self.channel: Any = grpc.aio.secure_channel(
            cluster.replicas[number % 3].cp.removeprefix("https://"),
            grpc.ssl_channel_credentials(cluster.ca_path.read_bytes()),
            (("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0), ("grpc.http2.bdp_probe", 0)),
        )
        self._health = self._call(HEALTH_SERVICE, HEALTH_METHOD)

    async def connect(self) -> None:
        await self._health.write(serialize(msg(HEALTH_REQUEST)(health_check_request={"node": self._node})))

    async def report(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        call = self._call(LOAD_SERVICE, LOAD_METHOD)
        node = serialize(msg(REQUEST)(node=self._node))
        await call.write(node)
        response = await call.read()
        reading = asyncio.ensure_future(call.read())
        while True:
            interval = parse(msg(RESPONSE), response).load_reporting_interval
            counts = self._counts(interval)
            while not (await asyncio.wait([reading], timeout=interval.seconds + interval.nanos / 1e9))[0]:
                await call.write(node + counts)
                self.reports += 1
            response, reading = reading.result(), asyncio.ensure_future(call.read())

    def _counts(self, interval: Any) -> bytes:
        counts = {"total_issued_requests": 100, "total_successful_requests": 99, "total_error_requests": 1}
        stats = {
            "upstream_locality_stats": [counts | {"total_requests_in_progress": 1}],
            "load_report_interval": interval,
        }
        called = {(self._number // PER_SERVICE + step) % self._services for step in range(CALLED)}
        return serialize(
            msg(REQUEST)(cluster_stats=[{"cluster_name": f"s{each}", **stats} for each in called])
        )

    def _call(self, service: str, method: str) -> Any:
        return self.channel.stream_stream(f"/{service}/{method}")(metadata=self._headers)


def _put(number: int) -> dict[str, Any]:
    tags = {"kuma.io/service": f"s{number // PER_SERVICE}", "kuma.io/protocol": "http"}
    networking = {
        "address": f"10.0.{number // 250}.{number % 250 + 1}",
        "inbound": [{"port": 80, "tags": tags}],
    }
    return {
        "op": "put",
        "resource": {"type": "Dataplane", "mesh": "default", "name": f"p{number}", "networking": networking},
    }


def _pids(replica: Replica) -> list[int]:
    tasks = Path(f"/proc/{replica.process.pid}/task").glob("*/children")
    return [replica.process.pid, *(int(pid) for each in tasks for pid in each.read_text().split())]


def _memory_mb(cluster: Cluster) -> float:
    """Resident memory of all processes, per replica."""
    pages = (
        int(Path(f"/proc/{pid}/statm").read_text().split()[1])
        for each in cluster.replicas
        for pid in _pids(each)
    )
    return sum(pages) * resource.getpagesize() / 1e6 / len(cluster.replicas)


def _cpu_s(cluster: Cluster) -> float:
    return sum(cpu_s(pid) for each in cluster.replicas for pid in _pids(each))


async def _core_percent(cluster: Cluster, seconds: float) -> float:
    before, started = _cpu_s(cluster), time.monotonic()
    await asyncio.sleep(seconds)
    return 100 * (_cpu_s(cluster) - before) / (time.monotonic() - started)


def _hour_mb(edges: int) -> float:
    """The memory of an hour of counts with errors, which a short run does not fill."""
    tracemalloc.start()
    counts = Counts()
    counts.add(Sample(0, STEPS * STEP_S, [0], ([1], [1], (), (), ())), edges)
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return size / 1e6


async def _measure(report: Report, cluster: Cluster, api: Api, proxies: Sequence[Proxy]) -> None:
    async def have_settled() -> bool:
        return all(each.reports >= 2 for each in proxies)

    seconds = 3 if report.quick else 33  # half the interval of 2,000 proxies
    await asyncio.sleep(seconds / 2)  # for the work that follows the new Dataplanes
    idle = await _core_percent(cluster, min(seconds, KEEPALIVE_INTERVAL_S))
    without_mb = _memory_mb(cluster)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(each.report(random.uniform(0, 2 * seconds))) for each in proxies]
        await until("all proxies report at their final interval", have_settled, 300)
        await asyncio.sleep(seconds)
        sent = sum(each.reports for each in proxies)
        busy = await _core_percent(cluster, 2 * seconds)
        sent = sum(each.reports for each in proxies) - sent
        with_mb, before_s = _memory_mb(cluster), _cpu_s(cluster)
        answer = await api.get(cluster.replicas[0].api, "/traffic")
        query_s = _cpu_s(cluster) - before_s
        for task in tasks:
            task.cancel()
    edges = len(answer["edges"])
    report.note(f"{answer['proxies']} proxies, {edges} edges, {sent / 2 / seconds:.0f} reports/s")
    for warning in answer["warnings"]:
        report.note(warning)
    report.figure("CPU of all replicas with reports", busy, "% of a core", idle, "that without")
    report.figure("CPU for reports", busy - idle, "% of a core", CORE_PERCENT_MAX, "the budget")
    report.figure("memory of a replica with reports", with_mb, "MB", without_mb, "that without")
    report.figure(
        "memory for reports, with an hour of counts",
        with_mb - without_mb + _hour_mb(edges),
        "MB",
        MEMORY_MB_MAX,
        "the budget",
    )
    report.figure("CPU of all replicas for GET /traffic", query_s * 1000, "ms")


async def _run(report: Report, directory: Path) -> None:
    count = BATCH if report.quick else PROXIES
    cluster = Cluster(directory, ["n1", "n2", "n3"], iter(free_ports(15)))
    address = cluster.replicas[0].api
    async with contextlib.AsyncExitStack() as stack, Api() as api:

        async def are_ready() -> bool:
            return all([await api.ready(each.api) for each in cluster.replicas])

        for replica in cluster.replicas:
            stack.push_async_callback(replica.process.kill)
            await replica.process.start()
        await until("the replicas are ready", are_ready, 120)
        token = await api.dataplane_token(address, "default", "", unbound=True)
        for first in range(0, count, BATCH):
            await api.transact(address, [_put(first + each) for each in range(BATCH)], f"proxies-{first}")
        proxies, before_mb = [], _memory_mb(cluster)
        for number in range(count):
            proxies.append(Proxy(number, count // PER_SERVICE, cluster, token))
            stack.push_async_callback(proxies[-1].channel.close)
            await proxies[-1].connect()
        report.figure(
            "memory of a replica for the connections, before any report",
            _memory_mb(cluster) - before_mb,
            "MB",
        )
        await _measure(report, cluster, api, proxies)


def run(report: Report) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with scratch_directory() as directory:
        uvloop.run(_run(report, Path(directory)))
