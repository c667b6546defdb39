"""What counting all traffic costs: three replicas with 2,000 proxies, and Envoy for each request.

The replicas are real, with TLS and tokens. The proxies are gRPC clients, each with a connection and a health stream.
Each calls 20 services and is called by 20. In the outage no application accepts connections, and each request is tried
at all instances of its service. The budget includes the diagnosis that the leader repeats while its metrics are read.
Envoy's part is in traffic_envoy.py.

The CPU time is the difference from the same replicas without reports. A longer interval between reports would save
CPU time, but break the promise that an outage is listed within 45 s.
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Awaitable, Sequence
from pathlib import Path
from typing import Any

import uvloop

from bench.harness import Report, scratch_directory
from bench.traffic.traffic_envoy import measure_envoy
from bench.traffic.zone import (
    BATCH,
    PER_SERVICE,
    PROXIES,
    Proxy,
    cluster_cpu_s,
    encoded_reports,
    memory_mb,
    read_metrics,
    start_zone,
)
from bench.xds.envoys import open_many_files
from dp.ports import free_ports
from observe.traffic.counting.collector import default_interval_s
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import Cluster, Replica
from xds.limits import KEEPALIVE_INTERVAL_S

CORES_MAX, NAMED_S = 0.15, 45.0


async def _cores(cluster: Cluster, seconds: float) -> float:
    before, started = cluster_cpu_s(cluster), time.monotonic()
    await asyncio.sleep(seconds)
    return (cluster_cpu_s(cluster) - before) / (time.monotonic() - started)


async def _probe(api: Api, replica: Replica, delays: list[float]) -> None:
    """Keep asking a replica whether it is ready, and note how long that takes."""
    while True:
        started = time.monotonic()
        await api.ready(replica.api)
        delays.append(time.monotonic() - started)
        await asyncio.sleep(0.2)


async def _cost(report: Report, cluster: Cluster, name: str, busy: float, request: Awaitable[Any]) -> Any:
    """Report the cost of one request. busy: the cores that the replicas take without it."""
    before_s, started = cluster_cpu_s(cluster), time.monotonic()
    answer = await request
    took_s = time.monotonic() - started
    report.figure(f"time of {name}", took_s, "s")
    report.figure("CPU of all replicas for it", cluster_cpu_s(cluster) - before_s - busy * took_s, "s")
    return answer


async def _ask(report: Report, cluster: Cluster, api: Api, name: str, busy: float) -> None:
    async def get(path: str) -> Any:
        return await _cost(
            report, cluster, f"GET {path} in {name}", busy, api.get(cluster.replicas[0].api, path)
        )

    delays: list[float] = []
    probing = asyncio.create_task(_probe(api, cluster.replicas[0], delays))
    report.note(_failing(await get("/problems")))
    await get("/traffic?service=s1")
    await _cost(report, cluster, "GET /metrics of all replicas", busy, read_metrics(cluster))
    answer = await get("/traffic?window=30s")
    probing.cancel()
    report.figure("slowest GET /ready meanwhile", max(delays, default=0.0), "s")
    failing = sum(
        any(each["reason"] == "application-refused" for each in edge["failures"]) for edge in answer["edges"]
    )
    report.note(
        f"{answer['proxies']} proxies, {len(answer['edges'])} edges, {failing} refused by applications"
    )
    for warning in answer["warnings"]:
        report.note(warning)


def _failing(problems: Any) -> str:
    codes = Counter(each["code"] for each in problems["items"] if each.get("calls"))
    return f"problems with failing calls: {dict(codes)}"


async def _name_outage(report: Report, cluster: Cluster, api: Api, interval_s: float) -> None:
    """Ask for the problems when each proxy has reported an outage that begins now."""
    started = time.monotonic()
    await asyncio.sleep(interval_s + 1)
    problems = await api.get(cluster.replicas[0].api, "/problems")
    report.figure("time from the outage to its problems", time.monotonic() - started, "s", NAMED_S, "the aim")
    report.note(_failing(problems))


async def _measure(report: Report, cluster: Cluster, api: Api, proxies: Sequence[Proxy]) -> None:
    interval_s = 2.0 if report.quick else default_interval_s(len(proxies))
    normal, outage = (encoded_reports(len(proxies), is_outage=each) for each in (False, True))
    await asyncio.sleep(interval_s)  # for the work that follows the new Dataplanes
    idle = await _cores(cluster, interval_s if report.quick else KEEPALIVE_INTERVAL_S)
    without_mb = memory_mb(cluster)
    report.figure("CPU of all replicas without reports", idle, "cores")
    await read_metrics(cluster)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(each.keep_reporting(interval_s)) for each in proxies]
        # In an outage the leader repeats its diagnosis until all proxies have reported it, and then rests.
        for name, sent, first_s, steady_s in (
            ("normal traffic", normal, interval_s + 2, 2 * interval_s),
            ("a total outage", outage, 2.5 * interval_s, 3.5 * interval_s),
        ):
            for proxy, data in zip(proxies, sent, strict=True):
                proxy.reports = [data]
            if sent is outage:
                group.create_task(_name_outage(report, cluster, api, interval_s))
            first = await _cores(cluster, interval_s if report.quick else first_s)
            report.figure(f"CPU when {name} begins, with only new series", first - idle, "cores")
            accepted, started = sum(each.accepted for each in proxies), time.monotonic()
            busy = await _cores(cluster, interval_s if report.quick else steady_s)
            rate = (sum(each.accepted for each in proxies) - accepted) / (time.monotonic() - started)
            # With fewer, the replicas did not get the CPU that they needed, and the next figure is too low.
            report.figure(
                "accepted reports", rate, "per second", len(proxies) / interval_s, "those that are due"
            )
            report.figure(
                f"CPU for reports and diagnosis of {name}", busy - idle, "cores", CORES_MAX, "the budget"
            )
            await _ask(report, cluster, api, name, busy)
            report.figure(f"memory of a replica for {name}", memory_mb(cluster) - without_mb, "MB")
            report.note(f"{sum(each.failed for each in proxies)} reports have failed so far")
        for task in tasks:
            task.cancel()


async def _run(report: Report, directory: Path) -> None:
    count = BATCH if report.quick else PROXIES
    cluster = Cluster(directory, ["n1", "n2", "n3"], iter(free_ports(15)))
    async with contextlib.AsyncExitStack() as stack, Api(timeout_s=120) as api:
        await start_zone(stack, api, cluster, count)
        token = await api.dataplane_token(cluster.replicas[0].api, "default", "", unbound=True)
        proxies, before_mb = [], memory_mb(cluster)
        for number in range(count):
            proxies.append(Proxy(number, count // PER_SERVICE, cluster, token))
            stack.push_async_callback(proxies[-1].channel.close)
            await proxies[-1].connect()
        report.figure(
            "memory of a replica for the connections, before any report",
            memory_mb(cluster) - before_mb,
            "MB",
        )
        await _measure(report, cluster, api, proxies)


def run(report: Report) -> None:
    open_many_files()
    with scratch_directory() as directory:
        uvloop.run(measure_envoy(report, Path(directory)))
        uvloop.run(_run(report, Path(directory)))
