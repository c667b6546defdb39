"""The cost of the history: one replica after 100,000 changes of 100 policies of 1 kB.

RAFTMESH_BENCH_CHANGES sets another number of changes. A former build (--against) gets the same writes, in turns.
The memory that the history adds is the difference from a replica that has the same policies, each written once.

Memory is the proportional set size of all processes of the replica. Most of its growth is the recent commits that
each worker keeps for watches. Most of a restart is the replay of the log since the last snapshot.
"""

import asyncio
import contextlib
import itertools
import json
import os
import random
import statistics
import time
import urllib.error
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.api.http_client import Connection, message
from bench.harness import Report, scratch_directory
from bench.peers.meshes import MeshVariant
from bench.peers.race import Race
from bench.zones.control_planes import ControlPlane, a_durable_zone
from tests.support.peers import documents

CHANGES, QUICK_CHANGES = 100_000, 300
POLICIES = 100
CLIENTS = 4
TURN_CHANGES = 1_000
WORKERS = 4
PROXIES = 4
REPEATS = 3
# Shares of the changes that are written in addition: with several workers, whose windows of recent commits fill only
# in part at a start, and with proxies.
WORKERS_SHARE, PROXIES_SHARE = 0.1, 0.02
FIRST_REASON = "first-version"
_ADDED = "memory of the history"
_ROUTES = "/meshes/default/meshhttproutes"
_READS = {
    "page of one policy": "/history?type=MeshHTTPRoute&mesh=default&name=policy-7&include=changes",
    "page of one kind": "/history?type=MeshHTTPRoute&include=changes",
    "page of a user without changes": "/history?actor=nobody",
    "page of a search for the oldest changes": f"/history/commits?automatic=false&search={FIRST_REASON}",
    "plan to undo the first change": "/history/rollback?undo={first}",
    "plan to roll a policy back to it": "/history/rollback?to={first}&type=MeshHTTPRoute&mesh=default&name=policy-0",
    "difference of all policies since then": "/history/diff?from={first}&mesh=default",
}


class Build:
    """One checkout with its data directory and its results.

    Attributes:
        samples: The measured values, by the name and the unit of their row.
        first_index: The log index of the first change.
    """

    def __init__(self, source: Path, home: Path) -> None:
        self.samples: dict[tuple[str, str], list[float]] = defaultdict(list)
        self.first_index = 0
        self._source = source
        self._home = home
        self._starts = itertools.count()
        self._written = 0

    @contextlib.contextmanager
    def replica(self, workers: int = 1) -> Iterator[ControlPlane]:
        """Run a replica on this build's data directory."""
        settings = {"RAFTMESH_RAFT_DATA_DIR": str(self._home / "data"), "RAFTMESH_WORKERS": str(workers)}
        with a_durable_zone(self._home / str(next(self._starts)), "", self._source, **settings) as plane:
            yield plane

    def create_policies(self, plane: ControlPlane) -> None:
        """Write the first version of each policy."""
        # The first goes alone: concurrent writes may share an index, which then names no single change to undo.
        self.write(plane, 1)
        self.write(plane, POLICIES - 1)
        page = plane.call("GET", "/history?type=MeshHTTPRoute&name=policy-0")
        self.first_index = page["items"][0]["index"]

    def write(self, plane: ControlPlane, count: int) -> None:
        """Write the next changes, each in a request of its own."""
        numbers = range(self._written, self._written + count)
        self._written += count
        asyncio.run(_send(plane.ports["API_SERVER_HTTP"], map(_request, numbers)))


def run(report: Report) -> None:
    """Report each row, with its ratio to the other build."""
    changes = int(os.environ.get("RAFTMESH_BENCH_CHANGES") or (QUICK_CHANGES if report.quick else CHANGES))
    report.note(f"{changes} changes of {POLICIES} policies of {len(_policy(0))} bytes")
    sources = [Path(__file__).parents[2], *filter(None, [report.against])]
    with scratch_directory() as scratch:
        builds = [Build(source, Path(scratch, str(number))) for number, source in enumerate(sources)]
        without_history_mb = [_memory_without_history(build) for build in builds]
        _one_worker(builds, changes)
        _restarts(builds, 1 if report.quick else REPEATS)
        for build, without_mb in zip(builds, without_history_mb, strict=True):
            with build.replica(WORKERS) as plane:
                _until_at_rest(plane)  # a write would time out while all workers replay the log
                build.write(plane, int(changes * WORKERS_SHARE))
                added_mb = _memory_at_rest_mb(plane) - without_mb
                build.samples[f"{_ADDED}, {WORKERS} workers", "MB"].append(added_mb)
    ours, *others = (build.samples for build in builds)
    for (name, unit), values in ours.items():
        base = statistics.median(others[0][name, unit]) if others and (name, unit) in others[0] else None
        figure = report.figure(name, statistics.median(values), unit, base, report.other)
        if base is not None and name.startswith(_ADDED):
            report.figure(f"{name}, minus {report.other}", figure.value - base, unit)


def _memory_without_history(build: Build) -> float:
    """Create the policies. Return the memory of a replica with several workers, in MB."""
    with build.replica() as plane:
        build.create_policies(plane)
    with build.replica(WORKERS) as plane:
        return _memory_at_rest_mb(plane)


def _one_worker(builds: Sequence[Build], changes: int) -> None:
    """Write the changes, read the history, and then serve proxies."""
    with contextlib.ExitStack() as stack:
        planes = {build: stack.enter_context(build.replica()) for build in builds}
        before = {build: (_memory_at_rest_mb(plane), plane.cpu_s()) for build, plane in planes.items()}
        for written in range(0, changes, TURN_CHANGES):
            for build, plane in planes.items():
                build.write(plane, min(TURN_CHANGES, changes - written))
        for build, plane in planes.items():
            memory_mb, cpu_s = before[build]
            added_mb = _memory_at_rest_mb(plane) - memory_mb
            build.samples[f"{_ADDED}, 1 worker", "MB"].append(added_mb)
            build.samples["a write, CPU", "ms"].append((plane.cpu_s() - cpu_s) * 1e3 / changes)
        for build, plane in planes.items():
            _reads(build, plane)
            asyncio.run(_serve_proxies(build, plane, int(changes * PROXIES_SHARE)))


def _reads(build: Build, plane: ControlPlane) -> None:
    for name, path in _READS.items():
        for _ in range(REPEATS):
            before = plane.cpu_s()
            try:
                plane.call("GET", path.format(first=build.first_index))
            except urllib.error.HTTPError as error:
                # A former build may no longer have the first change.
                if error.code not in (404, 410):
                    raise
                break
            build.samples[f"{name}, CPU", "ms"].append((plane.cpu_s() - before) * 1e3)


async def _serve_proxies(build: Build, plane: ControlPlane, changes: int) -> None:
    """Measure the memory of a replica with full windows, while each further change reaches all proxies."""
    race = Race(plane, documents.INSTANCES, 1, quick=True)
    with contextlib.closing(race.fleet):
        for document in MeshVariant.README.settings():
            await race.write("PUT", document)
        for number in range(PROXIES):
            await race.write("PUT", documents.dataplane(number, documents.INSTANCES))
            await race.fleet.connect(number)
        for name, turns in (("halfway", range(changes // 2)), ("at the end", range(changes // 2, changes))):
            for turn in turns:
                route = documents.route(turn, PROXIES)
                race.fleet.expect(route.marker)
                await race.write("PUT", route.document)
            await race.until(lambda: len(race.fleet.reached) == PROXIES)
            await race.quiet()
            build.samples[f"memory with {PROXIES} proxies, {name}", "MB"].append(plane.memory_mb())


def _restarts(builds: Sequence[Build], turns: int) -> None:
    for _ in range(turns):
        for build in builds:
            began = time.perf_counter()
            with build.replica() as plane:
                build.samples["restart", "s"].append(time.perf_counter() - began)
                build.samples["restart, CPU", "s"].append(plane.cpu_s())


def _until_at_rest(plane: ControlPlane) -> None:
    asyncio.run(Race(plane, 0, 0).quiet())


def _memory_at_rest_mb(plane: ControlPlane) -> float:
    _until_at_rest(plane)
    return plane.memory_mb()


async def _send(port: int, requests: Iterator[bytes]) -> None:
    async def client() -> None:
        with contextlib.closing(await Connection.open(port)) as connection:
            for request in requests:
                answer = await connection.ask(request)
                assert answer.status < 300, answer.body

    await asyncio.gather(*(client() for _ in range(CLIENTS)))


def _request(number: int) -> bytes:
    reason = FIRST_REASON if number < POLICIES else f"change {number}"
    request = message("PUT", f"{_ROUTES}/policy-{number % POLICIES}", _policy(number))
    return request.replace(b"\r\n", f"\r\nX-Raftmesh-Reason: {reason}\r\n".encode(), 1)


def _policy(number: int) -> bytes:
    """Return a route with four rules. Each has a random value, so that it compresses no better than real ones."""
    generator = random.Random(number)
    rules = []
    for path in ("/cart", "/checkout", "/catalog", "/account"):
        header = {"set": [{"name": "x-release", "value": generator.randbytes(8).hex()}]}
        filters = [{"type": "RequestHeaderModifier", "requestHeaderModifier": header}]
        rules.append(
            {"matches": [{"path": {"type": "PathPrefix", "value": path}}], "default": {"filters": filters}}
        )
    name = f"policy-{number % POLICIES}"
    to = [{"targetRef": {"kind": "MeshService", "name": name}, "rules": rules}]
    document = {"type": "MeshHTTPRoute", "mesh": "default", "name": name}
    return json.dumps(document | {"spec": {"targetRef": documents.NOBODY, "to": to}}).encode()
