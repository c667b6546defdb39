"""What counting all traffic costs: three replicas with 2,000 proxies, and Envoy for each request.

The replicas are real, with TLS and tokens. The proxies are gRPC clients, each with a connection and a health stream.
Each calls 20 services and is called by 20. In the outage no application accepts connections, and each request is tried
at all instances of its service. The budget includes the diagnosis that the leader repeats while its metrics are read.
Envoy's part is in traffic_envoy.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import resource
import time
from collections import Counter
from collections.abc import Awaitable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import uvloop

from bench.harness import Report, cpu_s, scratch_directory
from bench.xds.traffic_envoy import measure_envoy
from chaos import traffic_reports as reports
from chaos.tagged_demo import Cluster
from cp.observability.traffic.counting.collector import default_interval_s
from cp.process.telemetry.problems import OUTAGE_PAUSE_S
from dp.ports import free_ports
from mesh.formats import yaml_loader
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import Replica
from raftmesh.demo.scenario import until
from xds.limits import KEEPALIVE_INTERVAL_S
from xds.proto import msg, serialize
from xds.server import stat_reports
from xds.server.ads_server import HEALTH_METHOD, HEALTH_SERVICE
from xds.server.stat_reports import INTERVAL_HEADER, METHOD, NODE_HEADER

PROXIES, PER_SERVICE, CALLED, REQUESTS = 2000, 5, 20, 150
CORES_MAX, NAMED_S = 0.15, 45.0
BATCH = 100
HEALTH_REQUEST = "envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse"


class Proxy:
    """report: what it sends in each interval, if anything. accepted, failed: how many of them."""

    def __init__(self, number: int, services: int, cluster: Cluster, token: str) -> None:
        self.report, self.accepted, self.failed = b"", 0, 0
        self._number, self._services = number, services
        self._headers = (("authorization", token),)
        self.channel: Any = grpc.aio.secure_channel(
            cluster.replicas[number % 3].cp.removeprefix("https://"),
            grpc.ssl_channel_credentials(cluster.ca_path.read_bytes()),
            (("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0), ("grpc.http2.bdp_probe", 0)),
        )
        self._health = self._open(f"/{HEALTH_SERVICE}/{HEALTH_METHOD}")(metadata=self._headers)

    def _open(self, method: str) -> Any:
        return self.channel.stream_stream(method)

    async def connect(self) -> None:
        node = {"id": f"default.p{self._number}"}
        await self._health.write(serialize(msg(HEALTH_REQUEST)(health_check_request={"node": node})))

    async def keep_reporting(self, interval_s: float) -> None:
        named = ((NODE_HEADER, f"default.p{self._number}"), (INTERVAL_HEADER, str(interval_s)))
        export, due = self.channel.unary_unary(METHOD), time.monotonic() + random.uniform(0, interval_s)
        while True:
            await asyncio.sleep(due - time.monotonic())
            try:
                await export(self.report, metadata=(*self._headers, *named))
                self.accepted += 1
            except grpc.aio.AioRpcError:  # Envoy goes on, too
                self.failed += 1
            due += interval_s


def simulated_report(number: int, services: int, *, is_outage: bool) -> stat_reports.Report:
    """Return what a proxy sends in one interval."""
    own, parts = number // PER_SERVICE, []
    for step in range(1, CALLED + 1):
        called, peer = (own + step) % services, f"spiffe://default/s{(own - step) % services}"
        inbound = partial(reports.received, 80, peer=peer, ms=3.0 if step == 1 else None)
        parts.append(reports.still_open(f"s{called}", 1))
        if is_outage:
            addresses = (f"{_address(called * PER_SERVICE + each)}:80" for each in range(PER_SERVICE))
            parts += [reports.attempted(f"s{called}", each, REQUESTS) for each in addresses]
            parts.append(reports.sent(f"s{called}", REQUESTS, status=503, flags="URX", attempts=PER_SERVICE))
            parts.append(inbound(PER_SERVICE * REQUESTS, status=503, flags="UF", details=reports.REFUSED))
        else:
            parts += [reports.sent(f"s{called}", REQUESTS), inbound(REQUESTS)]
    return reports.report_of(*parts)


def _address(number: int) -> str:
    return f"10.0.{number // 250}.{number % 250 + 1}"


def _put(number: int) -> dict[str, Any]:
    tags = {"kuma.io/service": f"s{number // PER_SERVICE}", "kuma.io/protocol": "http"}
    networking = {
        "address": _address(number),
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


async def _cores(cluster: Cluster, seconds: float) -> float:
    before, started = _cpu_s(cluster), time.monotonic()
    await asyncio.sleep(seconds)
    return (_cpu_s(cluster) - before) / (time.monotonic() - started)


async def _read_metrics(cluster: Cluster) -> None:
    """Read the metrics once, after which the leader repeats its diagnosis for ten minutes."""
    async with aiohttp.ClientSession(raise_for_status=True) as session:
        for replica in cluster.replicas:
            port = yaml_loader.load(replica.config_path.read_text())["diagnostics"]["serverPort"]
            async with session.get(f"http://127.0.0.1:{port}/metrics") as response:
                await response.read()


async def _probe(api: Api, replica: Replica, delays: list[float]) -> None:
    """Keep asking a replica whether it is ready, and note how long that takes."""
    while True:
        started = time.monotonic()
        await api.ready(replica.api)
        delays.append(time.monotonic() - started)
        await asyncio.sleep(0.2)


async def _cost(report: Report, cluster: Cluster, name: str, busy: float, request: Awaitable[Any]) -> Any:
    """Report the cost of one request. busy: the cores that the replicas take without it."""
    before_s, started = _cpu_s(cluster), time.monotonic()
    answer = await request
    took_s = time.monotonic() - started
    report.figure(f"time of {name}", took_s, "s")
    report.figure("CPU of all replicas for it", _cpu_s(cluster) - before_s - busy * took_s, "s")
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
    await _cost(report, cluster, "GET /metrics of all replicas", busy, _read_metrics(cluster))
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


def _reports(count: int, *, is_outage: bool) -> list[bytes]:
    simulated = (simulated_report(each, count // PER_SERVICE, is_outage=is_outage) for each in range(count))
    return list(map(reports.encode_report, simulated))


async def _measure(report: Report, cluster: Cluster, api: Api, proxies: Sequence[Proxy]) -> None:
    interval_s = 2.0 if report.quick else default_interval_s(len(proxies))
    normal, outage = (_reports(len(proxies), is_outage=each) for each in (False, True))
    await asyncio.sleep(interval_s)  # for the work that follows the new Dataplanes
    idle = await _cores(cluster, interval_s if report.quick else KEEPALIVE_INTERVAL_S)
    without_mb = _memory_mb(cluster)
    report.figure("CPU of all replicas without reports", idle, "cores")
    await _read_metrics(cluster)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(each.keep_reporting(interval_s)) for each in proxies]
        # In an outage the leader repeats its diagnosis until all proxies have reported it, and then rests.
        for name, sent, first_s, steady_s in (
            ("normal traffic", normal, interval_s + 2, 2 * interval_s),
            ("a total outage", outage, 2.5 * interval_s, OUTAGE_PAUSE_S + 5),
        ):
            for proxy, data in zip(proxies, sent, strict=True):
                proxy.report = data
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
            report.figure(f"memory of a replica for {name}", _memory_mb(cluster) - without_mb, "MB")
            report.note(f"{sum(each.failed for each in proxies)} reports have failed so far")
        for task in tasks:
            task.cancel()


async def _run(report: Report, directory: Path) -> None:
    count = BATCH if report.quick else PROXIES
    cluster = Cluster(directory, ["n1", "n2", "n3"], iter(free_ports(15)))
    address = cluster.replicas[0].api
    async with contextlib.AsyncExitStack() as stack, Api(timeout_s=120) as api:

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
        uvloop.run(measure_envoy(report, Path(directory)))
        uvloop.run(_run(report, Path(directory)))
