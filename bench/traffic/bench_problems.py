"""How fast `GET /problems` responds with 2,000 proxies, and what that costs, beside the build that --against names.

Each build runs three replicas, and both run at once. Requests go to them in turns, and to each replica in turn. Every
proxy has an xDS stream, and reports counts that vary a little. With RAFTMESH_BENCH_SCRAPED=1, the metrics are read too.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import statistics
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import uvloop

from bench.harness import Report, scratch_directory
from bench.peers.fleet import Fleet
from bench.traffic import zone
from bench.xds.envoys import open_many_files
from dp.ports import free_ports
from observe.traffic.counting.collector import default_interval_s
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import Cluster
from raftmesh_api.transport.local_token import find_token
from tests.support.peers.documents import access_log

ROUNDS = 3
STARTING_AT_ONCE = 10
# In report intervals: the pause between two rounds of requests, which outlasts every cache.
PAUSE = 0.6
PROPAGATION_S_MAX = 60.0
LISTED_S_MAX = 120.0


class _Side:
    """The zone of one build.

    Attributes:
        samples: The measurements that are not reported yet, by name and unit.
    """

    def __init__(self, directory: Path, checkout: Path, api: Api, count: int) -> None:
        self.cluster = Cluster(directory, ["n1", "n2", "n3"], iter(free_ports(15)))
        for replica in self.cluster.replicas:
            replica.process.command[:0] = ["env", f"PYTHONPATH={checkout}"]
        self.proxies: dict[int, zone.Proxy] = {}
        self.samples: dict[tuple[str, str], list[float]] = defaultdict(list)
        self._api = api
        self._count = count
        self._fleets = [Fleet(int(replica.cp.rpartition(":")[2])) for replica in self.cluster.replicas]
        self._writes = itertools.count(1)

    async def start(self, stack: contextlib.AsyncExitStack) -> None:
        """Start the replicas, and connect the proxies."""
        await zone.start_zone(stack, self._api, self.cluster, self._count)
        for fleet in self._fleets:
            stack.callback(fleet.close)
        services = range(self._count // zone.PER_SERVICE)
        for first in services[::STARTING_AT_ONCE]:
            await asyncio.gather(
                *(self._connect(stack, service) for service in services[first:][:STARTING_AT_ONCE])
            )

    async def _connect(self, stack: contextlib.AsyncExitStack, service: int) -> None:
        claims = {"tags": {"kuma.io/service": [f"s{service}"]}, "validFor": "8760h"}
        token = await self._api.dataplane_token(self.cluster.replicas[0].api, "default", "", **claims)
        for number in range(service * zone.PER_SERVICE, (service + 1) * zone.PER_SERVICE):
            await self._fleets[number % 3].connect(number, f"default.p{number}", token)
            proxy = zone.Proxy(number, self._count // zone.PER_SERVICE, self.cluster, token)
            stack.push_async_callback(proxy.channel.close)
            await proxy.connect()
            self.proxies[number] = proxy

    async def ask(self, replica: int, when: str) -> list[dict[str, Any]]:
        """Time one request until its last byte, and return the problems."""
        address = self.cluster.replicas[replica].api
        access = await asyncio.to_thread(find_token, address, None, LISTED_S_MAX, LISTED_S_MAX)
        headers = {"Authorization": f"Bearer {access.token}"}
        async with aiohttp.ClientSession(raise_for_status=True, headers=headers) as session:
            started = time.perf_counter()
            async with session.get(f"{address}/problems") as response:
                body = await response.read()
            self.samples[f"/problems {when}", "ms"].append((time.perf_counter() - started) * 1e3)
        return list(msgspec.json.decode(body)["items"])

    async def ask_after_write(self, replica: int) -> None:
        """Add a Dataplane without a proxy, and time the next request, which must list it."""
        address = self.cluster.replicas[replica].api
        document = zone.put_dataplane(self._count + next(self._writes))["resource"]
        path = f"/meshes/default/dataplanes/{document['name']}"
        await self._api.put(address, path, document)
        problems = await self.ask(replica, "after a pause and a write")
        assert any(document["name"] in problem.get("instances", ()) for problem in problems), problems[:3]
        await self._api.delete(address, path)

    async def propagate(self) -> None:
        """Time a policy change until all proxies of one service have it. They are spread over all replicas."""
        document, marker, _ = access_log(next(self._writes), zone.PER_SERVICE)
        document["mesh"] = "default"
        document["spec"]["targetRef"] = {"kind": "MeshSubset", "tags": {"kuma.io/service": "s0"}}
        for fleet in self._fleets:
            fleet.expect(marker)
        started = time.perf_counter()
        await self._api.put(self.cluster.replicas[0].api, "/meshes/default/meshaccesslogs/bench", document)
        async with asyncio.timeout(PROPAGATION_S_MAX):
            while len(arrivals := self._arrivals()) < zone.PER_SERVICE:
                await asyncio.sleep(0.01)
        self.samples["xDS propagation", "ms"].append((max(arrivals) - started) * 1e3)

    def _arrivals(self) -> list[float]:
        return [arrival for fleet in self._fleets for arrival in fleet.reached.values()]

    def send(self, variants: Sequence[Sequence[bytes]]) -> None:
        """Let each proxy send its report of any of these variants from now on."""
        for number, proxy in self.proxies.items():
            proxy.reports = [reports[number] for reports in variants]

    async def await_outage(self) -> None:
        """Ask every two seconds, until each service is listed with the right cause."""
        started = time.monotonic()
        named = 0
        async with asyncio.timeout(LISTED_S_MAX):
            while named < self._count // zone.PER_SERVICE:
                await asyncio.sleep(2)
                problems = await self.ask(0, "every 2 s")
                named = sum(problem["code"] == "application-unreachable" for problem in problems)
        self.samples["time until every service is listed", "s"].append(time.monotonic() - started)


@contextlib.contextmanager
def _measuring_cpu(sides: Sequence[_Side], name: str) -> Iterator[None]:
    started = time.monotonic()
    before = [zone.cluster_cpu_s(side.cluster) for side in sides]
    yield
    for side, before_s in zip(sides, before, strict=True):
        spent_s = zone.cluster_cpu_s(side.cluster) - before_s
        side.samples[f"CPU of all replicas {name}", "cores"].append(spent_s / (time.monotonic() - started))


def _report(report: Report, sides: Sequence[_Side], phase: str) -> None:
    """Report the mean and the maximum of each measurement, and forget the samples."""
    ours, *others = sides
    for (name, unit), values in ours.samples.items():
        theirs = others[0].samples[name, unit] if others else [0.0]
        report.figure(
            f"{phase}: {name}", statistics.mean(values), unit, statistics.mean(theirs), report.other
        )
        if len(values) > 1:
            report.figure(f"  slowest of {len(values)}", max(values), unit, max(theirs), report.other)
    for side in sides:
        side.samples.clear()


async def _steady_state(sides: Sequence[_Side], unasked_s: float, pause_s: float) -> None:
    with _measuring_cpu(sides, "without requests"):
        await asyncio.sleep(unasked_s)
    with _measuring_cpu(sides, "with requests and writes"):
        for replica in range(ROUNDS):
            due = time.monotonic() + pause_s
            for side in sides:
                await side.ask(replica, "after a pause")
            await asyncio.sleep(due - pause_s / 2 - time.monotonic())
            for side in sides:
                await side.ask_after_write((replica + 2) % ROUNDS)
            await _keep_propagating(sides, due)


async def _keep_propagating(sides: Sequence[_Side], until: float) -> None:
    """Change a policy about once a second, at least once, until a time of the monotonic clock."""
    while True:
        for side in sides:
            await side.propagate()
            await asyncio.sleep(0.5)
        if time.monotonic() >= until:
            return


async def _measure(report: Report, sides: Sequence[_Side], count: int) -> None:
    interval_s = 2.0 if report.quick else default_interval_s(count)
    healthy, outage = (
        [zone.encoded_reports(count, is_outage=is_outage, requests=requests) for requests in (140, 150, 160)]
        for is_outage in (False, True)
    )
    async with asyncio.TaskGroup() as group:
        tasks = []
        for side in sides:
            side.send(healthy)
            tasks += [group.create_task(proxy.keep_reporting(interval_s)) for proxy in side.proxies.values()]
            if os.environ.get("RAFTMESH_BENCH_SCRAPED"):
                await zone.read_metrics(side.cluster)
        await asyncio.sleep(1.5 * interval_s)
        await _steady_state(sides, 2 * interval_s, PAUSE * interval_s)
        _report(report, sides, "healthy")

        with _measuring_cpu(sides, "with requests and writes"):
            settled = time.monotonic() + 3 * interval_s
            for side in sides:
                side.send(outage)
            await asyncio.gather(*(side.await_outage() for side in sides), _keep_propagating(sides, settled))
        _report(report, sides, "an outage begins")

        await _steady_state(sides, 3 * interval_s, PAUSE * interval_s)
        _report(report, sides, "total outage")
        for task in tasks:
            task.cancel()
    failed = sum(proxy.failed for side in sides for proxy in side.proxies.values())
    report.note(f"{failed} reports have failed; the load average is {os.getloadavg()[0]:.1f}")


async def _run(report: Report, directory: Path) -> None:
    count = zone.BATCH if report.quick else int(os.environ.get("RAFTMESH_BENCH_PROXIES") or zone.PROXIES)
    checkouts = filter(None, (Path(__file__).parents[2], report.against))
    async with contextlib.AsyncExitStack() as stack, Api(timeout_s=120) as api:
        sides = [_Side(directory / str(number), path, api, count) for number, path in enumerate(checkouts)]
        await asyncio.gather(*(side.start(stack) for side in sides))
        await _measure(report, sides, count)


def run(report: Report) -> None:
    """Report each figure with its ratio to the other build's."""
    open_many_files()
    with scratch_directory() as directory:
        uvloop.run(_run(report, Path(directory)))
