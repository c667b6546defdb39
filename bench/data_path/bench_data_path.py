"""Real Envoys in the README's mesh, beside two bare ones, the last release or --against, and Kuma (KUMA_CP, KUMA_DP).

RAFTMESH_BENCH_CASES names some of the cases, separated by commas.

It needs root, and Debian's nginx, libnginx-mod-http-echo, nghttp2-client and curl. All systems run the same Envoy
with one worker, mTLS and their own default policies. They take turns, except in `failing` and `dropped`.

    cpu, grpc    CPU time of all proxies for an HTTP request, and a unary gRPC call, of 1 kB
    large        the same for a response of 1 MB
    remote       the same for a call to another zone
    connection   the same with a connection for each request, and with TLS 1.2 or without ML-KEM; both are
                 cheaper, but recorded traffic would lose its post-quantum protection
    profile      what removing each feature saves
    slow         the latency while one of five instances takes 500 ms instead of 10 ms
    failing      failed requests while one of five responds with 500 for a minute
    dropped      failed requests while the packets to one of two instances are dropped for two minutes
    balancing    the share of requests that reach a bad instance, without retries, beside round robin
    placement    the same with the instances in this zone, in another, behind an egress, or in both
    memory       the memory of both sidecars for a paused download
    zones        one download from a zone that is 50 ms away; our stream window allows at most 84 MB/s

Requests to a bad instance arrive at a fixed rate, whether or not earlier ones have ended. Differences of 0.03 in a
ratio are noise.
"""

import asyncio
import contextlib
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from bench.data_path import balancing, load
from bench.data_path.ablation import ABLATIONS, HANDSHAKES, ablation_patch, handshake_patch
from bench.data_path.bare import start_bare_pair
from bench.data_path.meshes import ECHO_MODULE, GRPC, GRPC_METHOD, MULTI_ZONE, BenchMesh, System
from bench.harness import Figure, Report, digits, percentile
from chaos.harness import kit, placement
from chaos.harness.isolation import isolated
from chaos.harness.namespaces import Network
from raftmesh.demo.launcher import THIS_BUILD

OURS = "raftmesh"
KUMA = "Kuma"
FORMER = "the other build"
BARE = "the bare pair"
# The cases in one zone, with their numbers of instances. Memory comes first, because Envoy reuses what it has freed.
INSTANCES = {"memory": 1, "cpu": 1, GRPC: 1, "large": 1, "slow": 5, "failing": 5, "dropped": 2}
DEFAULT_CASES = (*INSTANCES, "remote", "connection", "balancing", "placement", "zones")
ROUND_TRIP_S = 0.05
REQUESTS_PER_TURN = 1000
CONNECTIONS_PER_TURN = 80
# A side that resumes TLS sessions can do so only at the instance that began them, so the number of instances matters.
TCP_INSTANCES = {"one-instance": 1, "three-instances": 3}

type Meshes = Mapping[str, BenchMesh]


def run(report: Report) -> None:
    if os.geteuid() or not (ECHO_MODULE.exists() and shutil.which("h2load") and shutil.which("curl")):
        report.note(
            "left out: it needs root, and Debian's nginx, libnginx-mod-http-echo, nghttp2-client and curl"
        )
        return
    cases = os.environ.get("RAFTMESH_BENCH_CASES", ",".join(DEFAULT_CASES)).split(",")
    if unknown := set(cases) - {*DEFAULT_CASES, "profile"}:
        sys.exit(
            f"RAFTMESH_BENCH_CASES: {min(unknown)!r} is unknown; use {', '.join(DEFAULT_CASES)} or profile"
        )
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        length = "quick" if report.quick else "full"
        command = [sys.executable, "-m", __name__, directory, length, str(report.against or ""), *cases]
        subprocess.run(isolated(command, all_users=True), check=True)
        saved = json.loads(Path(directory, "data_path.json").read_text())
    report.figures += [Figure(**figure) for figure in saved["figures"]]
    report.notes += saved["notes"]


class Benchmark:
    """Runs cases inside the private network."""

    def __init__(self, report: Report, directory: Path, network: Network) -> None:
        self._report = report
        self._directory = directory
        self._network = network
        self._has_missed_cpu_target = False

    async def run(self, cases: Sequence[str]) -> None:
        systems = await self._systems()
        if services := {case: count for case, count in INSTANCES.items() if case in cases}:
            await self._in_one_zone(systems, services)
        builds = [system for system in systems if not system.kuma_dp]
        if "remote" in cases:
            await self._remote(builds)
        if "connection" in cases:
            await self._connection(builds)
        if "balancing" in cases:
            await self._balancing(systems[0])
        if "placement" in cases:
            await self._placement(systems[0])
        if "zones" in cases:
            await self._across_zones(systems)
        if "profile" in cases or self._has_missed_cpu_target:
            await self._profile(systems[0])

    async def _systems(self) -> list[System]:
        systems = [System(OURS, THIS_BUILD)]
        try:
            systems.append(System(FORMER, kit.build_in(self._report.against or await kit.former_tree())))
        except kit.Unavailable as error:
            self._report.note(f"{FORMER} is left out: {error}")
        if os.environ.get("KUMA_CP") and os.environ.get("KUMA_DP"):
            systems.append(System(KUMA, [os.environ["KUMA_CP"]], os.environ["KUMA_DP"]))
        else:
            self._report.note("KUMA_CP or KUMA_DP is not set: Kuma is left out")
        return systems

    @contextlib.asynccontextmanager
    async def _mesh(self, system: System, name: str, services: Mapping[str, int]) -> AsyncIterator[BenchMesh]:
        mesh = BenchMesh(
            system, self._directory / f"{system.name.split()[-1]}-{name}", self._network, services
        )
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(mesh.close)
            yield mesh

    async def _in_one_zone(self, systems: Sequence[System], services: Mapping[str, int]) -> None:
        cases = {
            "memory": self._memory,
            "cpu": self._cpu,
            GRPC: self._grpc,
            "large": self._large,
            "slow": self._slow,
            "failing": self._failing,
            "dropped": self._dropped,
        }
        async with contextlib.AsyncExitStack() as stack:
            meshes = {}
            for system in systems:
                meshes[system.name] = await stack.enter_async_context(self._mesh(system, "local", services))
            await asyncio.gather(*(mesh.start() for mesh in meshes.values()))
            for case in services:
                await cases[case](meshes)

    # --- cases ------------------------------------------------------------------------------------

    async def _memory(self, meshes: Meshes) -> None:
        gained = {name: await load.paused_download_mb(mesh, "memory") for name, mesh in meshes.items()}
        self._compare("sidecar memory for a paused download", gained, "MB", KUMA, 1 / 5)

    async def _cpu(self, meshes: Meshes) -> None:
        paths = _paths(meshes, "cpu") | {BARE: await start_bare_pair(meshes[OURS], "cpu")}
        used = await self._cpu_us(paths, "1kB", REQUESTS_PER_TURN, turns=60)
        self._has_missed_cpu_target = self._compare(
            "sidecar CPU for a request of 1 kB", used, "us", BARE, 1.05
        )

    async def _grpc(self, meshes: Meshes) -> None:
        used = await self._cpu_us(_paths(meshes, GRPC), GRPC_METHOD, REQUESTS_PER_TURN, turns=30)
        self._compare("sidecar CPU for a unary gRPC call", used, "us", FORMER, 1)

    async def _large(self, meshes: Meshes) -> None:
        used = await self._cpu_us(_paths(meshes, "large"), "1MB", 80, turns=30)
        self._compare("sidecar CPU for a response of 1 MB", used, "us", FORMER, 1)

    async def _remote(self, systems: Sequence[System]) -> None:
        kinds = {"remote": "MeshService", MULTI_ZONE: "MeshMultiZoneService"}
        async with contextlib.AsyncExitStack() as stack:
            meshes = {}
            for system in systems:
                meshes[system.name] = await stack.enter_async_context(
                    self._mesh(system, "remote", dict.fromkeys(kinds, 1))
                )
            await asyncio.gather(*(mesh.start_across_zones() for mesh in meshes.values()))
            for service, kind in kinds.items():
                used = await self._cpu_us(_paths(meshes, service), "1kB", REQUESTS_PER_TURN, turns=30)
                self._compare(
                    f"CPU of sidecars and ingress for a {kind} in another zone", used, "us", FORMER, 1
                )

    async def _slow(self, meshes: Meshes) -> None:
        means = {}
        p95s = {}
        for name, mesh in meshes.items():
            responses = await load.at_fixed_rate(mesh, "slow", "slow", self._scaled(15))
            if responses.failed:
                self._report.note(f"{responses.failed} requests failed under {name}, and have no latency")
            means[name] = statistics.mean(responses.latencies_ms)
            p95s[name] = percentile(responses.latencies_ms, 0.95)
        self._compare("one of five is slow, mean latency", means, "ms", KUMA, 1 / 3)
        self._compare("one of five is slow, p95 latency", p95s, "ms", KUMA, 1 / 10)

    async def _failing(self, meshes: Meshes) -> None:
        outcomes = await self._side_by_side(meshes, "failing", "failing", 60)
        self._compare("one of five responds with 500, failed", _failed_percent(outcomes), "%", KUMA, 1 / 10)

    async def _dropped(self, meshes: Meshes) -> None:
        # The control plane still reaches the instance, so only the caller can notice.
        async with contextlib.AsyncExitStack() as stack:
            for mesh in meshes.values():
                await stack.enter_async_context(mesh.harness.cut([mesh.caller], mesh.servers[:1]))
            outcomes = await self._side_by_side(meshes, "dropped", "healthy", 120)
        self._compare("one of two gets no packets, failed", _failed_percent(outcomes), "%", KUMA, 1 / 10)
        delayed = {
            name: 100 * sum(latency > 1000 for latency in responses.latencies_ms) / responses.sent
            for name, responses in outcomes.items()
        }
        self._compare("one of two gets no packets, served after more than 1 s", delayed, "%", FORMER)

    async def _connection(self, systems: Sequence[System]) -> None:
        services = TCP_INSTANCES | dict.fromkeys(HANDSHAKES, 1)
        async with contextlib.AsyncExitStack() as stack:
            meshes = {}
            for system in systems:
                meshes[system.name] = await stack.enter_async_context(self._mesh(system, "tcp", services))
            await asyncio.gather(*(mesh.start_for_tcp([handshake_patch(mesh)]) for mesh in meshes.values()))
            for service in TCP_INSTANCES:
                measure = partial(
                    self._cpu_us, _paths(meshes, service), "close", CONNECTIONS_PER_TURN, turns=4
                )
                runs = [await measure() for _ in range(3)]
                used = {name: statistics.median(run[name] for run in runs) for name in meshes}
                self._compare(f"sidecar CPU for a new TCP connection, {service}", used, "us", FORMER)
            await self._profile_handshakes(meshes[OURS])

    async def _profile_handshakes(self, mesh: BenchMesh) -> None:
        paths = {service: load.path_to(mesh, service) for service in ("one-instance", *HANDSHAKES)}
        used = await self._cpu_us(paths, "close", CONNECTIONS_PER_TURN, turns=10)
        for service in HANDSHAKES:
            self._report.figure(
                f"profile, {service}", used[service], "us", used["one-instance"], "a connection"
            )

    async def _balancing(self, system: System) -> None:
        if self._report.quick:
            self._report.note("balancing is left out: its ejections need a full run")
            return
        async with self._mesh(system, "balancing", balancing.services()) as mesh:
            await mesh.start(balancing.policies())
            await balancing.measure(mesh, self._report)

    async def _placement(self, system: System) -> None:
        if self._report.quick:
            self._report.note("placement is left out: its ejections need a full run")
            return
        for route in ("direct", "egress"):
            async with self._mesh(system, route, {}) as mesh, placement.TwoZones(mesh.harness) as zones:
                await zones.start(has_egress=route == "egress")
                await zones.set_faults(active=True)
                results = await zones.send(placement.CELLS, placement.DURATION_S)
            for (case, where), served in results.items():
                self._report.figure(
                    f"harmed: {case}, {where}, {route}", placement.harmed_percent(served), "%"
                )

    async def _across_zones(self, systems: Sequence[System]) -> None:
        throughputs = {}
        for system in systems:
            async with self._mesh(system, "zones", {"remote": 1}) as mesh:
                await mesh.start_across_zones(ROUND_TRIP_S)
                downloads = [await load.download_mb_per_s(mesh, "remote") for _ in range(self._scaled(2))]
                throughputs[system.name] = max(downloads)
        self._compare("one download across zones, 50 ms round trip", throughputs, "MB/s", KUMA)

    async def _profile(self, system: System) -> None:
        services = dict.fromkeys(("whole", *ABLATIONS), 1)
        async with self._mesh(system, "profile", services) as mesh:
            await mesh.start([ablation_patch(mesh)])
            paths = {service: load.path_to(mesh, service) for service in services}
            used = await self._cpu_us(paths, "1kB", REQUESTS_PER_TURN, turns=30)
        for service, ablation in ABLATIONS.items():
            saved = used["whole"] - used[service]
            self._report.figure(f"profile, {ablation.feature}", saved, "us", used["whole"], "a request")

    # --- measuring and reporting ------------------------------------------------------------------

    def _scaled(self, amount: int) -> int:
        return max(amount // 10, 1) if self._report.quick else amount

    async def _cpu_us(
        self, paths: Mapping[str, load.CallPath], path: str, count: int, turns: int
    ) -> dict[str, float]:
        async def measure(name: str) -> float:
            return await load.cpu_per_request_us(paths[name], path, count)

        return await _in_turns(list(paths), measure, self._scaled(turns))

    async def _side_by_side(
        self, meshes: Meshes, service: str, path: str, duration_s: int
    ) -> dict[str, load.Responses]:
        """Load all systems at once, which saves minutes. A count of failures does not depend on the machine's load."""
        runs = (load.at_fixed_rate(mesh, service, path, self._scaled(duration_s)) for mesh in meshes.values())
        return dict(zip(meshes, await asyncio.gather(*runs), strict=True))

    def _compare(
        self, case: str, values: Mapping[str, float], unit: str, baseline: str, target: float = 0
    ) -> bool:
        """Report the value of each system, and return whether ours has missed its target.

        Args:
            target: The highest acceptable ratio to the baseline; 0 if there is none.
        """
        base = values.get(baseline)
        for name, value in values.items():
            self._report.figure(
                f"{case}, {name}", value, unit, None if name == baseline else base, f"{baseline}'s"
            )
        if not target:
            return False
        heading = f"target for {case}, at most {digits(target)} x of {baseline}'s"
        if base is None or self._report.quick:
            self._report.note(f"{heading}: not judged, which needs a full run with {baseline}")
            return False
        is_missed = values[OURS] > target * base
        self._report.note(f"{heading}: {'MISSED' if is_missed else 'met'}")
        return is_missed


async def _in_turns(
    names: list[str], measure: Callable[[str], Awaitable[float]], turns: int
) -> dict[str, float]:
    """Return the typical measurement for each name.

    The machine's speed drifts by more than the differences of interest. So the turns are short and shuffled, and each
    measurement is compared with the mean of its own turn.
    """
    means = []
    ratios: dict[str, list[float]] = {name: [] for name in names}
    for _ in range(turns):
        values = {name: await measure(name) for name in random.sample(names, len(names))}
        means.append(statistics.mean(values.values()))
        for name, value in values.items():
            ratios[name].append(value / means[-1])
    return {name: statistics.median(ratios[name]) * statistics.median(means) for name in names}


def _paths(meshes: Meshes, service: str) -> dict[str, load.CallPath]:
    return {name: load.path_to(mesh, service) for name, mesh in meshes.items()}


def _failed_percent(outcomes: Mapping[str, load.Responses]) -> dict[str, float]:
    return {name: 100 * responses.failed / responses.sent for name, responses in outcomes.items()}


async def _run_isolated(directory: str, length: str, against: str, *cases: str) -> None:
    report = Report(
        "data_path",
        quick=length == "quick",
        against=Path(against) if against else None,
        results=Path(directory),
    )
    async with Network(0) as network:
        await Benchmark(report, Path(directory), network).run(cases)
    report.save()


if __name__ == "__main__":
    asyncio.run(_run_isolated(*sys.argv[1:]))
