"""What a mesh of many services costs one sidecar that declares no outbounds: beside Kuma, and a former build.

RAFTMESH_BENCH_SERVICES chooses the sizes. Kuma's programs come from KUMA_CP and KUMA_DP, the former build from
--against. Both are left out above 1,000 services, where one start of their Envoy takes minutes. The sides run one
after the other, because an idle Kuma takes CPU time from the others.

The services speak HTTP and have two instances, with mTLS, redirected traffic and no requests. The real Envoy has two
workers. Bytes and the control plane's CPU time are those of three simulated proxies that connect after a first one.
With destinations on demand, one simulated instance asks for ten, and the measured proxies are further instances of
its service.

Envoy's private memory exceeds what it has allocated, mostly by the free lists of the allocator. Releasing these in
the background (`memory_allocator_manager`) returns too little to be worth it.
"""

import asyncio
import contextlib
import itertools
import os
import sys
import time
from collections.abc import Mapping
from pathlib import Path

from bench.harness import Report, digits, scratch_directory
from bench.large import documents, sidecar
from bench.large.sidecar import Runner
from bench.peers.fleet import Fleet
from bench.peers.race import Race
from bench.zones.control_planes import ControlPlane, a_durable_zone, kuma
from chaos.commands import cli_module
from mesh.proxies.capabilities import EMBEDDED_DNS
from raftmesh_base.json_types import Json
from tests.support.peers.documents import MESH, settings
from xds.demand_requests import MINUTE, RANGE, OnDemandRequest
from xds.types import CLUSTER, ENDPOINT, SECRET

SIZES, QUICK = "100,1000,5000", "12"
OTHERS_UP_TO = 1_000
# Simulated proxies that are measured, after one that has made the control plane derive what they share.
SIMULATED = 3
# Until Envoy has flushed its statistics, and the control plane has written the first status of a proxy.
SETTLED_S = 12.0
KUMA, FORMER, OURS = "Kuma", "the other build", "raftmesh"
UNDER_KUMA_DP, LISTING = "raftmesh under kuma-dp", "raftmesh, ten reachableBackends"
ON_DEMAND = "raftmesh, ten on demand"
REACH = {LISTING: documents.LISTING, ON_DEMAND: documents.ON_DEMAND}

type Column = dict[tuple[str, str], float]
"""(name of a row, its unit) -> value."""


def sizes(text: str) -> list[int]:
    """The numbers of services in a list such as "100,1000". Raises ValueError."""
    parts = text.split(",")
    if not all(part.isdecimal() and int(part) >= documents.CALLED for part in parts):
        raise ValueError(
            f"RAFTMESH_BENCH_SERVICES: {text!r} is not a list of numbers from {documents.CALLED} on, such as {SIZES}"
        )
    return [int(part) for part in parts]


def run(report: Report) -> None:
    """Report each row with its ratio to Kuma's, and save a table for each size and one of the growth."""
    kuma_dp = os.environ.get("KUMA_DP", "")
    if not (kuma() and kuma_dp):
        report.note("KUMA_CP or KUMA_DP is not set, or PostgreSQL is not installed: Kuma is left out")
    by_size: dict[int, dict[str, Column]] = {}
    for services in sizes(os.environ.get("RAFTMESH_BENCH_SERVICES") or (QUICK if report.quick else SIZES)):
        report.note(f"{services} services: starting at a load average of {os.getloadavg()[0]:.1f}")
        sides: list[tuple[str, Path | None, dict[str, Runner]]] = []
        own = _runner(Path(__file__).parents[2])
        runners = dict.fromkeys((OURS, *REACH), own)
        if services <= OTHERS_UP_TO:
            if kuma_dp:
                runners = {UNDER_KUMA_DP: Runner((kuma_dp, "run")), **runners}
            if kuma_dp and kuma():
                sides.append((kuma(), None, {KUMA: Runner((kuma_dp, "run"))}))
            if report.against is not None:
                sides.append(("", report.against, {FORMER: _runner(report.against)}))
        columns = by_size[services] = {}
        for program, source, measured in (*sides, ("", None, runners)):
            with scratch_directory() as scratch, a_durable_zone(Path(scratch), program, source) as plane:
                side = _Side(plane, services, report.quick)
                asyncio.run(side.write_mesh())
                for name, runner in measured.items():
                    columns[name] = asyncio.run(side.measure(name, runner))
                    for row, value in columns[name].items():
                        base = None if name == KUMA else columns.get(KUMA, {}).get(row)
                        report.figure(f"{services} services, {name}: {row[0]}", value, row[1], base, "Kuma's")
        report.beside(f"{services}.md").write_text(_table(f"{services} services", columns))
    growth = (
        _table(name, {f"{size} services": columns[name] for size, columns in by_size.items()})
        for name in (OURS, *REACH)
    )
    report.beside("growth.md").write_text("\n".join(growth))


def _runner(source: Path) -> Runner:
    return Runner((sys.executable, "-m", cli_module(source), "dp", "run"), source)


class _Side:
    """One running control plane, of whichever make."""

    def __init__(self, plane: ControlPlane, services: int, quick: bool) -> None:
        self._plane = plane
        self._race = Race(plane, 0, 0, quick=quick)
        self._services = services
        self._numbers = itertools.count(1)  # of simulated proxies: none connects twice
        self._settled_s = 0.0 if quick else SETTLED_S

    async def write_mesh(self) -> None:
        """Write the Mesh, and the instances of its services."""
        instances = map(documents.instance, range(self._services * documents.INSTANCES))
        for document in (*settings(), *instances):
            await self._race.write("PUT", document)

    async def measure(self, name: str, runner: Runner) -> Column:
        """Return the column with this name."""
        if name == ON_DEMAND:
            await self._call_ten()
        column = await self._real(runner, REACH.get(name, {}))
        return column if name == UNDER_KUMA_DP else column | await self._simulated(REACH.get(name, {}))

    async def _call_ten(self) -> None:
        """Let one instance ask for ten destinations, as its first calls would. The others get them when they start."""
        call, fleet = self._plane.call, self._fleet()
        (number,) = await self._callers(1, documents.ON_DEMAND)
        services = (call("GET", f"/meshes/{MESH}/meshservices/s{n}") for n in range(documents.CALLED))
        minute = time.strftime(MINUTE, time.gmtime())
        requests = [
            OnDemandRequest(RANGE, minute, each["status"]["vips"][0]["ip"]).cluster for each in services
        ]
        with contextlib.closing(fleet):
            await fleet.connect(number)
            await self._race.until(lambda: fleet.have(SECRET, 2))
            fleet.subscribe(number, CLUSTER, requests)
            path = f"/meshes/{MESH}/dataplanes/dp-{number}/_loading"
            await self._race.until(lambda: len(call("GET", path)["destinations"]) == documents.CALLED)

    def _fleet(self) -> Fleet:
        """A new fleet, whose proxies resolve names like our runner."""
        self._race.fleet = Fleet(self._plane.ports["DP_SERVER"], [EMBEDDED_DNS])
        return self._race.fleet

    async def _callers(self, count: int, reach: Json) -> list[int]:
        """Write the Dataplanes of further simulated proxies, and return their numbers."""
        numbers = list(itertools.islice(self._numbers, count))
        for number in numbers:
            await self._race.write("PUT", documents.caller(number, reach))
        return numbers

    async def _real(self, runner: Runner, reach: Json) -> Column:
        await self._race.write("PUT", sidecar.dataplane(reach))
        await self._race.until(self._has_addresses)
        await self._race.quiet()
        async with sidecar.running(self._plane, runner) as envoy:
            await asyncio.sleep(self._settled_s)
            memory_mb = envoy.private_mb()  # before the scrape, whose response it would keep for a while
            destinations = envoy.get("/listeners").count(b"outbound:24")
            assert destinations >= (documents.CALLED if reach else self._services), destinations
            return {
                ("Envoy's private memory", "MB"): memory_mb,
                ("Envoy's CPU until it is ready", "s"): envoy.ready_cpu_s,
                ("one scrape of its metrics", "MB"): len(envoy.get("/stats/prometheus")) / 1e6,
            }

    def _has_addresses(self) -> bool:
        """Whether the last services have been generated, and have got their virtual IPs."""
        listed = self._plane.call("GET", f"/meshes/{MESH}/meshservices?size=1")
        return listed["total"] > self._services and all(
            self._plane.call("GET", f"/meshes/{MESH}/meshservices/{name}").get("status", {}).get("vips")
            for name in (f"s{self._services - 1}", documents.CALLER)
        )

    async def _simulated(self, reach: Json) -> Column:
        race, plane, fleet = self._race, self._plane, self._fleet()
        wanted = documents.CALLED if reach else self._services
        first, *measured = await self._callers(1 + SIMULATED, reach)

        async def connect(number: int) -> None:
            await fleet.connect(number)
            await race.until(lambda: fleet.have(ENDPOINT, wanted) and fleet.have(SECRET, 2))

        with contextlib.closing(fleet):
            await connect(first)
            await race.quiet()
            received, before_s = fleet.bytes, plane.cpu_s()
            for number in measured:
                await connect(number)
            sent, spent_s = fleet.bytes - received, plane.cpu_s() - before_s
            await asyncio.sleep(self._settled_s)
            await race.quiet()
            received = fleet.bytes
            await self._add_service(fleet, reaches=not reach)
            return {
                ("sent to a proxy that connects", "kB"): sent / SIMULATED / 1e3,
                ("sent to each proxy for a new service", "kB"): (fleet.bytes - received)
                / (1 + SIMULATED)
                / 1e3,
                ("control plane's CPU for a proxy that connects", "ms"): spent_s / SIMULATED * 1e3,
            }

    async def _add_service(self, fleet: Fleet, *, reaches: bool) -> None:
        name = f"s{self._services}"
        fleet.expect(f"_{name}_".encode())  # in the name of its cluster
        await self._race.write("PUT", documents.instance(self._services * documents.INSTANCES))
        self._services += 1
        await self._race.until(self._has_addresses)
        await self._race.until(lambda: not reaches or len(fleet.reached) > SIMULATED)
        await self._race.quiet()


def _table(title: str, columns: Mapping[str, Column]) -> str:
    table = [[title, *columns], ["---"] * (1 + len(columns))]
    for row in dict.fromkeys(row for column in columns.values() for row in column):
        cells = (digits(column[row]) if row in column else "" for column in columns.values())
        table.append([", ".join(row), *cells])
    return "".join(f"| {' | '.join(cells)} |\n" for cells in table)
