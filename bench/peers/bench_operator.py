"""What an operator's first hour with the README's mesh costs a replica, beside a former build (--against).

The operator replaces `allow-all` with the suggested permissions, gives each service a route and a timeout, and then
plans and applies single changes. RAFTMESH_BENCH_PROXIES chooses other sizes, such as 500,5000, and
RAFTMESH_BENCH_RUNS another number of runs.

Most of a run is waiting. So all runs have their replicas at the same time: they take each step in turns, and share the
waits. RAFTMESH_BENCH_MEMORY=no leaves out the steps that follow the commands, and with them the longest waits.

The times are the replica's CPU time until it is quiet again, so that of `apply` includes serving the change. The cost
for one service grows with the mesh, because a check selects its proxies, merges all policies for outbounds, and looks
for overridden policies. With py-spy in PATH, each command that misses its target gets a profile.
"""

import asyncio
import contextlib
import itertools
import os
import statistics
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

import yaml

from bench.harness import Report, digits, scratch_directory
from bench.peers import profiles
from bench.peers.bench_peers import FORMER, OURS, sizes
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race, Samples
from bench.peers.targets import Medians, verdict
from bench.xds.envoys import open_many_files
from bench.zones.control_planes import ControlPlane, a_durable_zone
from chaos.commands import cli_module
from cp.limits import IMPACT_IDLE_S
from raftmesh_base import yaml_loader
from raftmesh_base.json_types import Json
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH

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
    with contextlib.ExitStack() as stack:
        operators = [
            _Operator(stack, proxies, side, sources[side], quick=report.quick)
            for _, proxies, side in itertools.product(range(runs), all_sizes, sources)
        ]
        with_memory = os.environ.get("RAFTMESH_BENCH_MEMORY") != "no"
        asyncio.run(_take_turns(operators, quick=report.quick, with_memory=with_memory))
    for operator in operators:
        for row, values in operator.samples.items():
            found.setdefault((operator.proxies, operator.side), {}).setdefault(row, []).extend(values)
    medians = {
        key: {row: statistics.median(values) for row, values in samples.items()}
        for key, samples in found.items()
    }
    missed = {
        proxies: _print(report, proxies, medians[proxies, OURS], medians.get((proxies, FORMER), {}))
        for proxies in all_sizes
    }
    smallest, *larger = sorted(all_sizes)
    for proxies, row in itertools.product(larger, (PLAN_ONE, APPLY_ONE)):
        ratio = medians[proxies, OURS][row] / medians[smallest, OURS][row]
        if not _judge(report, f"{proxies} proxies: {row[0]}, of that with {smallest}", ratio, GROWTH_MAX):
            missed[proxies].add(row)
    for proxies, rows in missed.items():
        # Memory gets no profile.
        if (phases := {name for name, _ in rows - {USED}}) and profiles.is_available(report):
            _profile(report, proxies, phases)


def _profile(report: Report, proxies: int, phases: set[str]) -> None:
    """Save the profiles of some commands. They come from another run, because the profiler slows it down."""
    with contextlib.ExitStack() as stack:
        operator = _Operator(stack, proxies, OURS, Path.cwd(), quick=report.quick)
        operator.profiler = profiles.Profiler(operator.plane.process.pid, phases)
        asyncio.run(_take_turns([operator], quick=report.quick, with_memory=False))
    operator.profiler.save(report, f"{proxies}-profile.txt")


def _print(report: Report, proxies: int, ours: Medians, former: Medians) -> set[tuple[str, str]]:
    """Print the rows and targets of one size. Returns the rows that miss their ratio to the former build."""
    missed = set()
    for (name, unit), value in ours.items():
        report.figure(f"{proxies} proxies: {name}", value, unit, former.get((name, unit)), f"{FORMER}'s")
    for row, ratio_max in OF_FORMER.items():
        title = f"{proxies} proxies: {row[0]}, of {FORMER}'s"
        if former.get(row) and not _judge(report, title, ours[row] / former[row], ratio_max):
            missed.add(row)
    for (row, base), ratio_max in OF_OWN.items():
        if row in ours:
            title = f"{proxies} proxies: {row[0]}, of the {base[0]}"
            _judge(report, title, ours[row] / ours[base], ratio_max)
    return missed


def _judge(report: Report, title: str, ratio: float, ratio_max: float) -> bool:
    report.note(f"{verdict(ratio <= ratio_max)}: {title}: {digits(ratio)} x, at most {ratio_max:g} x")
    return ratio <= ratio_max


async def _take_turns(operators: Sequence[_Operator], *, quick: bool, with_memory: bool) -> None:
    pause_s, rest_s = (0.0, 0.0) if quick else (PAUSE_S, REST_S)
    with contextlib.ExitStack() as fleets:
        for operator in operators:
            fleets.enter_context(contextlib.closing(operator.race.fleet))
            await operator.race.connect()
        await asyncio.gather(*(operator.race.rest_with_reports() for operator in operators))
        for operator in operators:
            await operator.restrict_and_route()
        await asyncio.sleep(pause_s)
        for operator in operators:
            await operator.plan_one()
        await asyncio.sleep(pause_s)
        for operator in operators:
            await operator.apply_one()
        if not with_memory:
            return

        # The remaining targets compare our build with itself.
        ours = [operator for operator in operators if operator.side == OURS]
        await asyncio.gather(_note_memory(operators, USED, rest_s), _start_anew(ours, fleets))
        for operator in ours:
            await operator.plan_further()
        await _note_memory(ours, USED_MORE, pause_s)
        for operator in ours:
            await operator.change_endpoints()


async def _note_memory(operators: Iterable[_Operator], row: tuple[str, str], after_s: float) -> None:
    await asyncio.sleep(after_s)
    for operator in operators:
        operator.samples[row] = [operator.plane.memory_mb()]


async def _start_anew(operators: Iterable[_Operator], fleets: contextlib.ExitStack) -> None:
    async def rest(operator: _Operator, race: Race) -> None:
        await race.rest_with_reports()
        operator.samples[FRESH] = race.samples["memory", "MB"]
        race.fleet.close()

    async with asyncio.TaskGroup() as resting:
        for operator in operators:
            resting.create_task(rest(operator, await operator.connect_new_replica(fleets)))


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
        stack: Stops the replicas, and deletes their files.
        side: OURS or FORMER.
        source: The checkout of the build.
    """

    def __init__(
        self, stack: contextlib.ExitStack, proxies: int, side: str, source: Path, *, quick: bool
    ) -> None:
        self._stack = stack
        self._source = source
        self._quick = quick
        self._home = Path(stack.enter_context(scratch_directory()))
        self._permissions = self._home / "permissions.yaml"
        self.proxies = proxies
        self.side = side
        self.plane, self.race = self._start_replica("used")
        self.samples: Samples = {}
        self.profiler = profiles.Profiler(self.plane.process.pid, set())

    def _start_replica(self, name: str) -> tuple[ControlPlane, Race]:
        plane = self._stack.enter_context(
            a_durable_zone(self._home / name, source=self._source, **MeshVariant.README.environment)
        )
        return plane, Race(plane, self.proxies, 1, quick=self._quick, mesh=MeshVariant.README)

    async def connect_new_replica(self, fleets: contextlib.ExitStack) -> Race:
        """Start another replica, give it the policies that the commands have left, and then connect its proxies."""
        plane, race = await asyncio.to_thread(self._start_replica, "new")
        fleets.enter_context(contextlib.closing(race.fleet))
        await race.register()
        # Without proxies, nothing is derived for these.
        for path in (self._permissions, *sorted((self._home / "policies").glob("*.yaml"))):
            policies = list(yaml_loader.load_all(path.read_text()))
            await asyncio.to_thread(plane.call, "POST", "/transactions?check=0s", policies)
        plane.call("DELETE", f"/meshes/{MESH}/meshtrafficpermissions/allow-all?check=0s")
        await race.connect_proxies()
        return race

    async def restrict_and_route(self) -> None:
        self._permissions.write_text(await self._command("suggest", "permissions", "-m", MESH, row=SUGGEST))
        await self._command("plan", "-f", self._permissions, row=PLAN_ALL)
        await self._command("apply", "-f", self._permissions, row=("apply of all permissions, CPU", "ms"))
        deletion = "delete", "meshtrafficpermission", "allow-all", "-m", MESH
        await self._command(*deletion, row=("deletion of allow-all, CPU", "ms"))
        services = range(self.proxies // INSTANCES)
        folder = self._file("policies/all", itertools.chain(*map(route_and_timeout, services))).parent
        await self._command(
            "sync", folder, "--in-batches", row=("sync of all routes and timeouts, CPU", "ms")
        )

    async def plan_one(self) -> None:
        await self._command("plan", "-f", self._change_of_one_service(), row=PLAN_ONE)

    async def apply_one(self) -> None:
        await self._command("apply", "-f", self._change_of_one_service(), row=APPLY_ONE)
        await self._command("undo", "--yes", row=("undo of it, CPU", "ms"))

    def _change_of_one_service(self) -> Path:
        return self._file("one", [policy | {"name": "one"} for policy in route_and_timeout(0, 1)])

    async def plan_further(self) -> None:
        for turn in range(1 if self._quick else FURTHER_PLANS):
            await self._command("plan", "-f", self._file("further", route_and_timeout(turn % 2, 2 + turn)))

    async def change_endpoints(self) -> None:
        race, turns = self.race, itertools.count()
        for _ in range(ENDPOINT_CHANGES):
            await race.measure("endpoint changed", documents.endpoint(next(turns), self.proxies))
        self.samples[ENDPOINT] = race.samples[ENDPOINT]
        for turn in range(ENDPOINT_CHANGES):
            path = self._file("mesh-wide", [documents.timeout(turn, self.proxies).document])
            before_s = self.plane.cpu_s()
            planning = asyncio.create_task(self._command("plan", "-f", path))
            # The command line takes a moment to start.
            await race.until(lambda: planning.done() or self.plane.cpu_s() - before_s > 0.1)  # noqa: B023
            await race.measure(
                "endpoint changed during a plan", documents.endpoint(next(turns), self.proxies)
            )
            await planning
        self.samples[ENDPOINT_IN_PLAN] = race.samples[ENDPOINT_IN_PLAN]

    def _file(self, name: str, policies: Iterable[Json]) -> Path:
        path = self._home / f"{name}.yaml"
        path.parent.mkdir(exist_ok=True)
        path.write_text(yaml.safe_dump_all(policies))
        return path

    async def _command(self, *arguments: str | Path, row: tuple[str, str] | None = None) -> str:
        """Run a command, and return its output. With a row, note the replica's CPU time until it is quiet again."""
        program = sys.executable, "-m", cli_module(self._source)
        address = "--no-config", "--cp-address", self.plane.api
        with self.profiler.phase(row[0] if row else ""):
            before_s = self.plane.cpu_s()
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
                await self.race.quiet()
                self.samples[row] = [(self.plane.cpu_s() - before_s) * 1e3]
        return done.stdout
