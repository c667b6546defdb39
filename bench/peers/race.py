"""The measurements of one running control plane, of whichever make, through its API and its xDS port."""

from __future__ import annotations

import asyncio
import itertools
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from bench.harness import timed
from bench.peers.fleet import Fleet
from bench.peers.meshes import MeshVariant, traffic_report
from bench.zones.control_planes import ControlPlane
from mesh.registry import KINDS
from observe.traffic.limits import LARGE_ZONE_INTERVAL_S
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH, UPSTREAMS, Change, Json
from xds.types import ENDPOINT, SECRET

TIMEOUT_S = 600.0
# Work has ended when no proxy has received anything for so long, and the control plane hardly computed.
QUIET_S, QUIET_CPU_S = 0.3, 0.02
# Both write the status of their proxies every ten seconds, at most 500 at a time.
STATUS_S, STATUSES = 12.0, 500
# Includes all periodic work: pings, and the check of the view.
IDLE_S = 60.0
REQUESTS = 21

# In this order; each stays in the mesh.
POLICIES = {
    "route": documents.route,
    "MeshAccessLog for all inbounds": documents.access_log,
    "MeshFaultInjection for nobody": documents.unused_fault,
    "MeshTimeout for all outbounds": documents.timeout,
}

Samples = dict[tuple[str, str], list[float]]
"""(name of a row, its unit) -> measured values."""


class Race:
    """One control plane with `proxies` proxies. turns: how often each change is made. quick: without the waits that
    only make the results exact."""

    def __init__(
        self,
        plane: ControlPlane,
        proxies: int,
        turns: int,
        *,
        quick: bool = False,
        mesh: MeshVariant = MeshVariant.KUMA,
    ) -> None:
        self._mesh = mesh
        self.fleet = Fleet(plane.ports["DP_SERVER"])
        self.samples: Samples = defaultdict(list)
        self._plane = plane
        self._proxies = proxies
        self._turns = turns
        self._status_s, self._idle_s = (QUIET_S, QUIET_S) if quick else (STATUS_S, IDLE_S)
        self._idle = self._empty_mb = self._registered_mb = 0.0

    async def run(self) -> Samples:
        """Measure everything. Raises TimeoutError if a change does not arrive, ConnectionError, OSError."""
        try:
            await self.connect()
            reporting = asyncio.create_task(self._report())
            try:
                await self.rest()
            finally:
                # The reports would blur the CPU time of single changes. Their counts stay in the control plane.
                reporting.cancel()
            await self._requests()
            for turn in range(self._turns):
                await self.measure("endpoint changed", documents.endpoint(turn, self._proxies))
            for name, make in POLICIES.items():
                await self._policy(name, make)
        finally:
            self.fleet.close()
        return self.samples

    async def register(self) -> None:
        """Write the mesh and its Dataplanes, one after the other."""
        plane, services = self._plane, self._proxies // INSTANCES
        self._empty_mb = plane.memory_mb()
        self.samples["memory without proxies", "MB"].append(self._empty_mb)
        for document in self._mesh.settings():
            await self.write("PUT", document)
        await self.quiet()
        before = plane.cpu_s()
        for number in range(self._proxies):
            await self.write("PUT", self._mesh.dataplane(number, self._proxies))
        await self.until(
            lambda: plane.call("GET", f"/meshes/{MESH}/meshservices?size=1")["total"] == services
        )
        self.samples["all Dataplanes written, CPU", "ms"].append((plane.cpu_s() - before) * 1e3)

    async def _report(self) -> None:
        """Let the proxies of the README's mesh report their traffic, until this is cancelled."""
        if self._mesh is not MeshVariant.README:
            return
        services = self._proxies // INSTANCES
        reports = [traffic_report(number, self._proxies) for number in range(services)]
        start = time.monotonic()
        for count in itertools.count():
            await asyncio.sleep(start + count * LARGE_ZONE_INTERVAL_S / self._proxies - time.monotonic())
            self.fleet.report(count % self._proxies, reports[count % services], LARGE_ZONE_INTERVAL_S)

    async def connect(self) -> None:
        """Write the mesh, and connect its proxies."""
        plane, services = self._plane, self._proxies // INSTANCES
        await self.register()
        self._registered_mb, before = plane.memory_mb(), plane.cpu_s()
        for number in range(self._proxies):
            await self.fleet.connect(number)
        await self.until(
            lambda: (
                self.fleet.have(ENDPOINT, min(UPSTREAMS, services))
                and self.fleet.have(SECRET, self._mesh.secrets)
            )
        )
        self.samples["all proxies connect, CPU", "ms"].append((plane.cpu_s() - before) * 1e3)

    async def rest(self, workers: int = 1) -> None:
        """Wait until the statuses of the proxies are written, then measure the control plane at rest."""
        plane = self._plane
        # Twice: the first status makes services ready for TLS, which changes their clients.
        await asyncio.sleep(2 * self._status_s * -(-self._proxies // workers // STATUSES))
        start, before = time.perf_counter(), plane.cpu_s()
        await asyncio.sleep(self._idle_s)
        self._idle = (plane.cpu_s() - before) / (time.perf_counter() - start)
        self.samples["idle", "% of a core"].append(self._idle * 100)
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

    async def _policy(self, name: str, make: Callable[[int, int], Change]) -> None:
        for turn in range(self._turns):
            first = make(2 * turn, self._proxies)
            if turn:
                await self.write("DELETE", first.document)
                await self.quiet()
            await self.measure(f"first {name}", first)
            await self.measure(f"{name} changed", make(2 * turn + 1, self._proxies))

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


def _path(document: Json) -> str:
    within = f"/meshes/{document['mesh']}" if "mesh" in document else ""
    return f"{within}/{KINDS[document['type']].path}/{document['name']}"
