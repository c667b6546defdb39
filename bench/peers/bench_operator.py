"""What an operator's first hour with the README's mesh costs a replica, beside a former build (--against).

The operator replaces `allow-all` with the suggested permissions, gives each service a route and a timeout, and then
plans and applies single changes. RAFTMESH_BENCH_PROXIES chooses other sizes, such as 500,5000, and
RAFTMESH_BENCH_RUNS another number of runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import statistics
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import yaml

from bench.harness import Report, digits, scratch_directory
from bench.peers.bench_peers import FORMER, OURS, sizes
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race, Samples
from bench.peers.targets import Medians, verdict
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import ControlPlane, a_durable_zone
from chaos.commands import cli_module
from cp.limits import IMPACT_IDLE_S
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH, Json

PROXIES, QUICK = "2000", "20"
RUNS = 3
# A replica has forgotten its last plan by then.
PAUSE_S = IMPACT_IDLE_S + 5
REST_S = 300.0
FURTHER_PLANS = 20
ENDPOINT_CHANGES = 5

SUGGEST = "suggest permissions, CPU", "ms"
PLAN_ALL = "plan of all permissions, CPU", "ms"
PLAN_ONE = "plan of a route and a timeout for one service, CPU", "ms"
APPLY_ONE = "apply of a route and a timeout for one service, CPU", "ms"
USED = "memory after the hour and a rest", "MB"
USED_MORE = f"memory after {FURTHER_PLANS} further plans", "MB"
FRESH = "memory of a new replica with the same mesh", "MB"
ENDPOINT = "endpoint changed, last proxy", "ms"
ENDPOINT_IN_PLAN = "endpoint changed during a plan, last proxy", "ms"

# The highest acceptable ratios to release 0.5.0, and between two of our own rows.
OF_FORMER = {PLAN_ONE: 0.2, APPLY_ONE: 0.2, SUGGEST: 0.6, PLAN_ALL: 0.6, USED: 0.65}
OF_OWN = {(USED, FRESH): 1.15, (USED_MORE, USED): 1.02, (ENDPOINT_IN_PLAN, ENDPOINT): 2.0}
GROWTH_MAX = 1.5


def run(report: Report) -> None:
    """Report the median of each row, and note each target as met or missed."""
    open_many_files()
    all_sizes = sizes(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK if report.quick else PROXIES))
    runs = int(os.environ.get("RAFTMESH_BENCH_RUNS") or (1 if report.quick else RUNS))
    sources = {OURS: Path.cwd()} if report.against is None else {FORMER: report.against, OURS: Path.cwd()}
    found: dict[tuple[int, str], Samples] = {}
    for _, proxies, side in itertools.product(range(runs), all_sizes, sources):
        for row, values in _measured(proxies, sources[side], quick=report.quick).items():
            found.setdefault((proxies, side), {}).setdefault(row, []).extend(values)
    medians = {
        key: {row: statistics.median(values) for row, values in samples.items()}
        for key, samples in found.items()
    }
    for proxies in all_sizes:
        _print(report, proxies, medians[proxies, OURS], medians.get((proxies, FORMER), {}))
    smallest, *larger = sorted(all_sizes)
    for proxies, row in itertools.product(larger, (PLAN_ONE, APPLY_ONE)):
        ratio = medians[proxies, OURS][row] / medians[smallest, OURS][row]
        _judge(report, f"{proxies} proxies: {row[0]}, of that with {smallest}", ratio, GROWTH_MAX)


def _print(report: Report, proxies: int, ours: Medians, former: Medians) -> None:
    for (name, unit), value in ours.items():
        report.figure(f"{proxies} proxies: {name}", value, unit, former.get((name, unit)), f"{FORMER}'s")
    for row, ratio_max in OF_FORMER.items():
        if former.get(row):
            _judge(report, f"{proxies} proxies: {row[0]}, of {FORMER}'s", ours[row] / former[row], ratio_max)
    for (row, base), ratio_max in OF_OWN.items():
        _judge(report, f"{proxies} proxies: {row[0]}, of the {base[0]}", ours[row] / ours[base], ratio_max)


def _judge(report: Report, title: str, ratio: float, ratio_max: float) -> None:
    report.note(f"{verdict(ratio <= ratio_max)}: {title}: {digits(ratio)} x, at most {ratio_max:g} x")


def _measured(proxies: int, source: Path, *, quick: bool) -> Samples:
    with scratch_directory() as scratch:
        home = Path(scratch)
        with a_durable_zone(home / "used", source=source) as plane:
            samples = asyncio.run(_Operator(plane, proxies, source, home, quick=quick).work())
        with a_durable_zone(home / "new", source=source) as plane:
            return samples | asyncio.run(_Operator(plane, proxies, source, home, quick=quick).start_anew())


def route_and_timeout(service: int, turn: int = 0) -> list[Json]:
    """Return the policies of one service. Each turn has other values."""
    target = {"kind": "MeshService", "name": f"s{service}"}
    route: Json = documents.route(turn, 0).document | {"name": f"s{service}"}
    route["spec"]["to"][0]["targetRef"] = target
    to = [{"targetRef": target, "default": {"connectionTimeout": f"{10 + turn}s"}}]
    return [route, {"type": "MeshTimeout", "mesh": MESH, "name": f"s{service}", "spec": {"to": to}}]


class _Operator:
    """Runs the command line of one build against a replica of that build.

    Args:
        home: The folder for the operator's files.
    """

    def __init__(self, plane: ControlPlane, proxies: int, source: Path, home: Path, *, quick: bool) -> None:
        self._plane = plane
        self._proxies = proxies
        self._source = source
        self._home = home
        self._race = Race(plane, proxies, 1, quick=quick, mesh=MeshVariant.README)
        self._pause_s = 0.0 if quick else PAUSE_S
        self._rest_s = 0.0 if quick else REST_S
        self._plans = 1 if quick else FURTHER_PLANS
        self._permissions = home / "permissions.yaml"
        self._samples: Samples = {}

    async def work(self) -> Samples:
        """Measure all rows but FRESH."""
        with contextlib.closing(self._race.fleet):
            await self._race.connect()
            await self._race.rest_with_reports()
            await self._restrict_and_route()
            await self._change_one_service()
            self._samples[USED] = [await self._memory_after(self._rest_s)]
            for turn in range(self._plans):
                await self._command(
                    "plan", "-f", self._file("further", route_and_timeout(turn % 2, 2 + turn))
                )
            self._samples[USED_MORE] = [await self._memory_after(self._pause_s)]
            await self._change_endpoints()
        return self._samples

    async def start_anew(self) -> Samples:
        """Measure a replica that has the policies which `work` has left, before its proxies connect."""
        with contextlib.closing(self._race.fleet):
            await self._race.register()
            # Without proxies, nothing is derived for these.
            for path in (self._permissions, *sorted((self._home / "policies").glob("*.yaml"))):
                policies = list(yaml.safe_load_all(path.read_text()))
                await asyncio.to_thread(self._plane.call, "POST", "/transactions?check=0s", policies)
            self._plane.call("DELETE", f"/meshes/{MESH}/meshtrafficpermissions/allow-all?check=0s")
            await self._race.connect_proxies()
            await self._race.rest_with_reports()
            return {FRESH: [self._plane.memory_mb()]}

    async def _restrict_and_route(self) -> None:
        self._permissions.write_text(await self._command("suggest", "permissions", "-m", MESH, row=SUGGEST))
        await self._command("plan", "-f", self._permissions, row=PLAN_ALL)
        await self._command("apply", "-f", self._permissions, row=("apply of all permissions, CPU", "ms"))
        deletion = "delete", "meshtrafficpermission", "allow-all", "-m", MESH
        await self._command(*deletion, row=("deletion of allow-all, CPU", "ms"))
        services = range(self._proxies // INSTANCES)
        folder = self._file("policies/all", itertools.chain(*map(route_and_timeout, services))).parent
        await self._command(
            "sync", folder, "--in-batches", row=("sync of all routes and timeouts, CPU", "ms")
        )

    async def _change_one_service(self) -> None:
        change = [policy | {"name": "one"} for policy in route_and_timeout(0, 1)]
        path = self._file("one", change)
        await asyncio.sleep(self._pause_s)
        await self._command("plan", "-f", path, row=PLAN_ONE)
        await asyncio.sleep(self._pause_s)
        await self._command("apply", "-f", path, row=APPLY_ONE)
        await self._command("undo", "--yes", row=("undo of it, CPU", "ms"))

    async def _change_endpoints(self) -> None:
        race, turns = self._race, itertools.count()
        for _ in range(ENDPOINT_CHANGES):
            await race.measure("endpoint changed", documents.endpoint(next(turns), self._proxies))
        self._samples[ENDPOINT] = race.samples[ENDPOINT]
        for turn in range(ENDPOINT_CHANGES):
            path = self._file("mesh-wide", [documents.timeout(turn, self._proxies).document])
            before_s = self._plane.cpu_s()
            planning = asyncio.create_task(self._command("plan", "-f", path))
            # The command line takes a moment to start.
            await race.until(lambda: planning.done() or self._plane.cpu_s() - before_s > 0.1)  # noqa: B023
            await race.measure(
                "endpoint changed during a plan", documents.endpoint(next(turns), self._proxies)
            )
            await planning
        self._samples[ENDPOINT_IN_PLAN] = race.samples[ENDPOINT_IN_PLAN]

    async def _memory_after(self, rest_s: float) -> float:
        await asyncio.sleep(rest_s)
        return self._plane.memory_mb()

    def _file(self, name: str, policies: Iterable[Json]) -> Path:
        path = self._home / f"{name}.yaml"
        path.parent.mkdir(exist_ok=True)
        path.write_text(yaml.safe_dump_all(policies))
        return path

    async def _command(self, *arguments: str | Path, row: tuple[str, str] | None = None) -> str:
        """Run a command, and return its output. With a row, note the replica's CPU time until it is quiet again."""
        program = sys.executable, "-m", cli_module(self._source)
        address = "--no-config", "--cp-address", self._plane.api
        before_s = self._plane.cpu_s()
        done = await asyncio.to_thread(
            subprocess.run,
            [*program, *map(str, arguments), *address],
            env=os.environ | {"PYTHONPATH": str(self._source)},
            cwd=self._home,
            capture_output=True,
            text=True,
        )
        # Status 2 means that a plan has changes.
        assert done.returncode in (0, 2) and "Usage:" not in done.stderr, done.stderr
        if row is not None:
            await self._race.quiet()
            self._samples[row] = [(self._plane.cpu_s() - before_s) * 1e3]
        return done.stdout
