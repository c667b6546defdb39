"""The measurements of one running control plane, of whichever make, through its API and its xDS port."""

import asyncio
import contextlib
import itertools
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any

from bench.harness import timed
from bench.peers.fleet import Fleet, address_of
from bench.peers.meshes import MeshVariant, traffic_report
from bench.peers.reconnecting import ReconnectingProxy
from bench.peers.runners import Runners
from bench.zones.control_planes import HOST, ControlPlane
from mesh.registry import KINDS
from observe.traffic.limits import LARGE_ZONE_INTERVAL_S
from raftmesh_base.json_types import Json
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH, UPSTREAMS, Change
from xds.types import ENDPOINT, SECRET

TIMEOUT_S = 600.0
# Work has ended when no proxy has received anything for so long, and the control plane hardly computed.
QUIET_S, QUIET_CPU_S = 0.3, 0.02
# Both write the status of their proxies every ten seconds, at most 500 at a time.
STATUS_S, STATUSES = 12.0, 500
LOG_POLL_S = 3.0
# Includes all periodic work: pings, and the check of the view.
IDLE_S = 60.0
REQUESTS = 21

# The phases of a run. The names of their rows begin with these.
WRITING = "all Dataplanes written"
CONNECTING = "all proxies connect"
IDLE = "idle"
FAILOVER = "a replica dies"
ENDPOINT_CHANGE = "endpoint changed"
ROUTE = "route"
ACCESS_LOG = "MeshAccessLog for all inbounds"
UNUSED_FAULT = "MeshFaultInjection for nobody"
TIMEOUT = "MeshTimeout for all outbounds"

type MakeChange = Callable[[int, int], Change]
"""Takes the number of the turn, and the number of proxies."""

# In this order; each stays in the mesh.
POLICIES: dict[str, MakeChange] = {
    ROUTE: documents.route,
    ACCESS_LOG: documents.access_log,
    UNUSED_FAULT: documents.unused_fault,
    TIMEOUT: documents.timeout,
}

type Samples = dict[tuple[str, str], list[float]]
"""(name of a row, its unit) -> measured values."""


class Race:
    """One control plane with `proxies` proxies.

    Args:
        turns: How often each change is made.
        quick: Leaves out the waits that only make the results exact.
        with_runners: Whether the proxies also have the health streams and the pings of our runner.
        phase: Takes the name of a phase, and returns the context in which it runs, such as that of a profiler.
    """

    def __init__(
        self,
        plane: ControlPlane,
        proxies: int,
        turns: int,
        *,
        quick: bool = False,
        mesh: MeshVariant = MeshVariant.KUMA,
        with_runners: bool = False,
        phase: Callable[[str], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        self._phase = phase
        self._quick = quick
        self._mesh = mesh
        self.fleet = Fleet(plane.ports["DP_SERVER"])
        self._with_runners = with_runners
        self._runners = Runners(self.fleet, plane.ports["DP_SERVER"])
        self.samples: Samples = defaultdict(list)
        self._plane = plane
        self._proxies = proxies
        self._turns = turns
        self._status_s, self._idle_s = (QUIET_S, QUIET_S) if quick else (STATUS_S, IDLE_S)
        self._tokens: dict[int, str] = {}
        self._idle = self._empty_mb = self._registered_mb = 0.0

    async def run(self) -> Samples:
        """Measure everything. Raises TimeoutError if a change does not arrive, ConnectionError, OSError."""
        try:
            await self.connect()
            await self.rest_with_reports()
            # The periodic checks of their tokens would blur the CPU time of single changes.
            self._runners.close()
            await self._changes()
        finally:
            self._runners.close()
            self.fleet.close()
        return self.samples

    async def rest_with_reports(self) -> None:
        """Measure the control plane at rest, while the proxies report their traffic."""
        reporting = [asyncio.create_task(self._report())]
        if self._with_runners:
            reporting.append(asyncio.create_task(self._runners.run()))
        try:
            if self._mesh is MeshVariant.README and not self._quick:
                # The first report of a proxy costs more than its later ones.
                await asyncio.sleep(LARGE_ZONE_INTERVAL_S)
            await self.rest()
            # A lost stream would have made the rest cheaper.
            await self.until(self._runners.have_checks)
        finally:
            # The reports would blur the CPU time of single changes. Their counts stay in the control plane.
            for task in reporting:
                task.cancel()

    async def _changes(self) -> None:
        # Only the comparison with Kuma has rows for requests, and for a policy that selects nothing.
        has_all_rows = self._mesh is MeshVariant.KUMA
        if has_all_rows:
            await self._requests()
        await self._repeat(ENDPOINT_CHANGE, documents.endpoint)
        for name, make in POLICIES.items():
            if has_all_rows or name != UNUSED_FAULT:
                await self._policy(name, make)

    async def register(self) -> None:
        """Write the mesh and its Dataplanes, one after the other."""
        plane = self._plane
        self._empty_mb = plane.memory_mb()
        self.samples["memory without proxies", "MB"].append(self._empty_mb)
        for document in self._settings():
            await self.write("PUT", document)
        await self.quiet()
        with self._phase(WRITING):
            before = plane.cpu_s()
            await self._write_workloads()
            await self.quiet()
            self.samples[f"{WRITING}, CPU", "ms"].append((plane.cpu_s() - before) * 1e3)

    def _settings(self) -> list[Json]:
        return self._mesh.settings()

    async def _write_workloads(self) -> None:
        for number in range(self._proxies):
            await self.write("PUT", self._mesh.dataplane(number, self._proxies))
        services = self._proxies // INSTANCES
        path = f"/meshes/{MESH}/meshservices"
        await self.until(lambda: self._plane.call("GET", f"{path}?size=1")["total"] == services)
        # The work of the generators belongs to the writes, however late they do it.
        await self.until(
            lambda: _instances_of(self._plane.call("GET", f"{path}/s{services - 1}")) == INSTANCES
        )

    async def _report(self) -> None:
        """Let the proxies of the README's mesh report their traffic, until this is cancelled."""
        if self._mesh is not MeshVariant.README:
            return
        services = self._proxies // INSTANCES
        reports = [traffic_report(number, self._proxies) for number in range(services)]
        start = time.monotonic()
        for count in itertools.count():
            # A quick run must not end before each proxy has reported.
            if not self._quick or count >= self._proxies:
                await asyncio.sleep(start + count * LARGE_ZONE_INTERVAL_S / self._proxies - time.monotonic())
            self.fleet.report(count % self._proxies, reports[count % services], LARGE_ZONE_INTERVAL_S)

    async def connect(self) -> None:
        """Write the mesh, and connect its proxies."""
        await self.register()
        await self.connect_proxies()

    async def connect_proxies(self) -> None:
        """Connect the proxies of a registered mesh, and wait for their configuration."""
        plane, services = self._plane, self._proxies // INSTANCES
        # Issuing the tokens is not part of connecting.
        for number in range(self._proxies):
            await asyncio.to_thread(self.token, number)
        await self.quiet()
        self._registered_mb = plane.memory_mb()
        with self._phase(CONNECTING):
            before = plane.cpu_s()
            for number in range(self._proxies):
                await self.connect_proxy(number)
            await self.until(
                lambda: (
                    self.fleet.have(ENDPOINT, min(UPSTREAMS, services))
                    and self.fleet.have(SECRET, self._mesh.secrets)
                    and self._runners.have_checks()
                )
            )
            # Routes and the parts of listeners may follow the endpoints.
            received = 0
            while received != self.fleet.bytes:
                received = self.fleet.bytes
                await asyncio.sleep(QUIET_S)
            self.samples[f"{CONNECTING}, CPU", "ms"].append((plane.cpu_s() - before) * 1e3)
        self.samples["first configuration of a proxy", "kB"].append(self.fleet.bytes / 1024 / self._proxies)

    def token(self, number: int) -> str:
        """Return a proxy's token, which is issued at the first call; "" in a mesh without tokens."""
        if self._mesh.has_tokens and number not in self._tokens:
            request = {"mesh": MESH, "name": f"dp-{number}", "validFor": "240h"}
            self._tokens[number] = self._plane.text("POST", "/tokens/dataplane", request)
        return self._tokens.get(number, "")

    async def connect_proxy(self, number: int) -> None:
        """Open the streams of one proxy."""
        await self.fleet.connect(number, token=self.token(number))
        if self._with_runners:
            await self._runners.connect(number, self.token(number))

    async def fail_over(self, survivors: Sequence[ControlPlane]) -> Samples:
        """Connect all proxies, kill their replica, and measure their move to the first of the other replicas."""
        with contextlib.closing(self.fleet):
            await self.connect()
            await self._settle(workers=1)
            envoys = self.fleet.envoys()
            before = sum(survivor.cpu_s() for survivor in survivors)
            start = time.perf_counter()
            self._plane.kill()
        self._plane = survivors[0]
        # A proxy whose configuration is current gets no response that would show that it is served.
        for envoy in envoys.values():
            envoy.forget_one(ENDPOINT)
        self.fleet.expect(ENDPOINT.encode())
        port = self._plane.ports["DP_SERVER"]
        with self._phase(FAILOVER):
            async with asyncio.TaskGroup() as group:
                proxies = [ReconnectingProxy(envoy, address_of(number)) for number, envoy in envoys.items()]
                streams = [group.create_task(proxy.run([HOST], port)) for proxy in proxies]
                await self.until(lambda: len(self.fleet.reached) == self._proxies)
                await self.quiet()
                spent_s = sum(survivor.cpu_s() for survivor in survivors) - before
                for stream in streams:
                    stream.cancel()
        return {
            (f"{FAILOVER}, last proxy", "ms"): [(max(self.fleet.reached.values()) - start) * 1e3],
            (f"{FAILOVER}, CPU", "ms"): [spent_s * 1e3],
        }

    async def _settle(self, workers: int) -> tuple[float, float]:
        """Wait until the statuses are written. Returns the time and the CPU time at which the rest began."""
        # Twice: the first status makes services ready for TLS, which changes their clients.
        longest_s = 2 * self._status_s * -(-self._proxies // workers // STATUSES)
        if self._quick or self._plane.refresh_s:
            # Kuma has no log that shows its writes.
            await asyncio.sleep(longest_s)
            return self._clocks()
        # No status is left once the log has stood still for a whole interval, which then counts as rest.
        index = self._commit_index()
        start, before = self._clocks()
        deadline = start + longest_s
        while time.perf_counter() - start < STATUS_S and start < deadline:
            await asyncio.sleep(LOG_POLL_S)
            latest = self._commit_index()
            if latest != index:
                index = latest
                start, before = self._clocks()
        return start, before

    def _commit_index(self) -> int:
        return int(self._plane.call("GET", "/cluster")["commitIndex"])

    def _clocks(self) -> tuple[float, float]:
        return time.perf_counter(), self._plane.cpu_s()

    async def rest(self, workers: int = 1) -> None:
        """Wait until the statuses of the proxies are written, then measure the control plane at rest."""
        plane = self._plane
        start, before = await self._settle(workers)
        with self._phase(IDLE):
            await asyncio.sleep(start + self._idle_s - time.perf_counter())
            self._idle = (plane.cpu_s() - before) / (time.perf_counter() - start)
        self.samples[IDLE, "% of a core"].append(self._idle * 100)
        self.samples["memory", "MB"].append(plane.memory_mb())
        for name, since_mb in (("", self._registered_mb), (", with its Dataplane", self._empty_mb)):
            self.samples[f"memory per proxy{name}", "kB"].append(
                (plane.memory_mb() - since_mb) * 1024 / self._proxies
            )

    async def write(self, method: str, document: Json) -> float:
        """PUT or DELETE a resource. Returns the seconds until the answer."""
        request = partial(self._plane.call, method, _path(document), document if method == "PUT" else None)
        return (await asyncio.to_thread(timed, request, 1))[0]

    async def _requests(self) -> None:
        call, spares = self._plane.call, map(documents.spare, range(REQUESTS))
        requests: dict[str, Callable[[], Any]] = {
            "PUT answered": lambda: call("PUT", _path(spare := next(spares)), spare),
            "GET answered": lambda: call("GET", f"/meshes/{MESH}/dataplanes/dp-0"),
            "list of 100 answered": lambda: call("GET", f"/meshes/{MESH}/dataplanes?size=100"),
        }
        for name, request in requests.items():
            seconds = await asyncio.to_thread(timed, request, REQUESTS)
            self.samples[name, "ms"].append(statistics.median(seconds) * 1e3)
        await self.quiet()

    async def _policy(self, name: str, make: MakeChange) -> None:
        await self.measure(f"first {name}", make(0, self._proxies))
        await self._repeat(f"{name} changed", make)

    async def _repeat(self, name: str, make: MakeChange) -> None:
        with self._phase(name):
            for turn in range(1, 1 + self._turns):
                await self.measure(name, make(turn, self._proxies))

    async def measure(self, name: str, change: Change) -> None:
        """Make a change; note the time until the last proxy has it, and the CPU time until all is quiet."""
        self.fleet.expect(change.marker)
        start, before = time.perf_counter(), self._plane.cpu_s()
        answered_s = await self.write("PUT", change.document)
        await self.until(lambda: len(self.fleet.reached) >= change.proxies)
        await self.quiet()
        self.samples[f"{name}, PUT answered", "ms"].append(answered_s * 1e3)
        if change.proxies:
            self.samples[f"{name}, last proxy", "ms"].append((max(self.fleet.reached.values()) - start) * 1e3)
        self.samples[f"{name}, CPU", "ms"].append((self._plane.cpu_s() - before) * 1e3)

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait for a condition. Raises TimeoutError, and ConnectionError if a proxy has lost its stream."""
        async with asyncio.timeout(TIMEOUT_S):
            while not holds():
                self.fleet.check()
                await asyncio.sleep(0.05)

    async def quiet(self) -> None:
        """Wait until the control plane has finished its work. Raises TimeoutError."""
        window_s = QUIET_S + self._plane.refresh_s
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                received, before = self.fleet.bytes, self._plane.cpu_s()
                await asyncio.sleep(window_s)
                busy_s = self._plane.cpu_s() - before - 1.5 * self._idle * window_s
                # One that polls never stops computing.
                if self.fleet.bytes == received and (self._plane.refresh_s or busy_s < QUIET_CPU_S):
                    return


def _instances_of(service: Json) -> int:
    return int(service.get("status", {}).get("dataplaneProxies", {}).get("total", 0))


def _path(document: Json) -> str:
    within = f"/meshes/{document['mesh']}" if "mesh" in document else ""
    return f"{within}/{KINDS[document['type']].path}/{document['name']}"
