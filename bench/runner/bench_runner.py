"""What a sidecar costs until it is ready, in turns with another build (--against) and kuma-dp (KUMA_DP, of Kuma 2.14).

Each build has its own control plane, and kuma-dp joins ours.

A sidecar with one inbound joins the README's mesh, without redirection or a DNS server. CPU time is that of the
runner and Envoy together. Private memory is the runner's anonymous memory, since a node shares the pages of programs
among its pods. One case models an image whose base lacks the bytecode of the standard library, which Python would
compile at each start.
"""

import os
import shutil
import statistics
import sysconfig
import tempfile
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from bench.harness import Report, cpu_s
from bench.runner.sidecars import Runner, control_plane, sidecar
from bench.start.processes import Checkout
from bench.zones.control_planes import ControlPlane
from raftmesh.compose.image import COMPILE_STANDARD_LIBRARY

TURNS = 3
IDLE_S = 20.0
SETTLED_S = 1.5  # until a runner that has just started has written its cache
OURS, FORMER, KUMAS = "raftmesh", "the other build", "kuma-dp"
PLAIN, CACHING, IMAGE = "without a cache", "with a cache", "with a cache and the image's bytecode"
CPU, MEMORY = "sidecar CPU until ready", "runner's private memory"
TARGETS = {CPU: 0.5, MEMORY: 0.7}
"""The highest acceptable ratios to release 0.3.0 for the sidecar of a pod, which has a cache."""


def run(report: Report) -> None:
    sources = {OURS: Path(__file__).parents[2]}
    if report.against is not None:
        sources[FORMER] = report.against
    cases: dict[str, dict[str, Runner]] = defaultdict(dict)
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-runner-")))
        for number, (side, source) in enumerate(sources.items()):
            build = Checkout(source, home / str(number))
            for case, runner in _runners(build, stack.enter_context(control_plane(build))).items():
                cases[case][side] = runner
        if kuma_dp := os.environ.get("KUMA_DP"):
            cases[PLAIN][KUMAS] = cases[PLAIN][OURS]._replace(command=[os.path.abspath(kuma_dp), "run"])
        else:
            report.note("KUMA_DP is not set: kuma-dp is left out")
        for case, runners in cases.items():
            _starts(report, case, runners, home)
        if report.against is None:
            for case in (PLAIN, CACHING):
                _idle(report, case, cases[case], home)


def _runners(build: Checkout, cp: ControlPlane) -> dict[str, Runner]:
    """Return a build's runner for each case."""
    compiled = build.home / "compiled"
    environment = build.environment() | {"PYTHONPYCACHEPREFIX": str(compiled)}
    command = [*build.program, "dp", "run"]
    has_flag = "--no-cache" in (build.source / "raftmesh/cli/processes/dp_flags.py").read_text()
    plain = Runner(cp, [*command, "--no-cache"] if has_flag else command, environment)
    caching = Runner(cp, [*command, "--cache-dir=cache"], environment)
    with sidecar(caching, build.home):  # compiles the modules, as an installation does
        pass
    of_image = shutil.copytree(compiled, build.home / "image")
    if COMPILE_STANDARD_LIBRARY not in (build.source / "Dockerfile").read_text():
        # The default base image has none of this bytecode.
        shutil.rmtree(f"{of_image}{sysconfig.get_path('stdlib')}")
    read_only = environment | {"PYTHONPYCACHEPREFIX": str(of_image), "PYTHONDONTWRITEBYTECODE": "1"}
    return {PLAIN: plain, CACHING: caching, IMAGE: caching._replace(environment=read_only)}


def _starts(report: Report, case: str, runners: Mapping[str, Runner], home: Path) -> None:
    samples: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for _ in range(1 if report.quick else TURNS):
        for side, runner in runners.items():
            with sidecar(runner, home) as started:
                time.sleep(0 if case == PLAIN else SETTLED_S)
                samples["time until ready", "ms"][side].append(started.seconds * 1e3)
                samples[CPU, "ms"][side].append((started.runner_cpu_s + started.envoy_cpu_s) * 1e3)
                samples["Envoy's part of that", "ms"][side].append(started.envoy_cpu_s * 1e3)
                samples[MEMORY, "MB"][side].append(started.private_mb())
    for (row, unit), sides in samples.items():
        medians = {side: statistics.median(values) for side, values in sides.items()}
        ours = medians.pop(OURS)
        if not medians:
            report.figure(f"{case}: {row}", ours, unit)
        for side, theirs in medians.items():
            report.figure(f"{case}: {row}", ours, unit, theirs, f"{side}'s")
        if row in TARGETS and FORMER in medians and case != PLAIN and not report.quick:
            verdict = "met" if ours <= TARGETS[row] * medians[FORMER] else "MISSED"
            report.note(f"target for {row}, at most {TARGETS[row]} x of {FORMER}'s: {verdict}")


def _idle(report: Report, case: str, runners: Mapping[str, Runner], home: Path) -> None:
    idle_s = IDLE_S / 10 if report.quick else IDLE_S
    for side, runner in runners.items():
        with sidecar(runner, home) as started:
            time.sleep(SETTLED_S)
            before_s = cpu_s(started.pid)
            time.sleep(idle_s)
            share = (cpu_s(started.pid) - before_s) / idle_s
        report.figure(f"{case}: runner's CPU at rest, {side}", share * 100, "% of a core")
