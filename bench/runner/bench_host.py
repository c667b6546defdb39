"""What an idle host costs after `raftmesh dp install`, under a real systemd, beside the last release or --against.

Each build has its own control plane and host, and both hosts are measured during the same intervals. A third
host, of this build, has two HTTP checks.

The hosts share the pages of their programs, so a single host has a larger PSS. Most of the memory of the runner and
the reconciler is imported code. One process for both would need less, but would run the runner as root.
"""

import asyncio
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from bench.harness import Figure, Report
from chaos.harness import kit
from chaos.harness.idle_hosts import Usage, install_idle_hosts, measure_usage
from chaos.harness.isolation import isolated
from chaos.harness.mesh import MeshHarness
from chaos.harness.namespaces import Network
from chaos.harness.systemd import CHECKOUT, SystemdMachine

INTERVALS = 5
# As long as the longest period of an idle host, so that each interval has the same work.
INTERVAL_S = 60.0
SETTLE_S = 15.0
CPU, MEMORY = "CPU of all units", "their memory (PSS)"
TARGETS = {CPU: 1.05, MEMORY: 1.05}
"""The highest acceptable ratios to release 0.5.0."""
CHECKS = "--check http://:8080/ --check web-primary=http://:8080/primary"
CHECKS_PERCENT_MAX = 0.3


def run(report: Report) -> None:
    if os.geteuid() or not shutil.which("systemd-nspawn"):
        report.note("left out: it needs root, and Debian's systemd-container")
        return
    former = report.against or asyncio.run(kit.former_tree())
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        command = [
            sys.executable,
            "-m",
            __name__,
            directory,
            "quick" if report.quick else "full",
            str(former),
        ]
        subprocess.run(isolated(command, all_users=True), check=True)
        saved = json.loads(Path(directory, "host.json").read_text())
    report.figures += [Figure(**figure) for figure in saved["figures"]]
    report.notes += saved["notes"]


def _rows(usage: Usage) -> dict[tuple[str, str], float]:
    rows = {
        (CPU, "% of a core"): 100 * sum(usage.cores.values()),
        (MEMORY, "MB"): sum(usage.memory_mb.values()),
        ("wake-ups", "per second"): usage.wakeups_per_s,
        ("programs and threads started", "per second"): usage.starts_per_s,
    }
    rows |= {(f"CPU of {part}", "% of a core"): 100 * cores for part, cores in usage.cores.items()}
    return rows | {(f"memory of {part}", "MB"): size for part, size in usage.memory_mb.items()}


async def _compare(
    report: Report, ours: SystemdMachine, checked: SystemdMachine, theirs: SystemdMachine
) -> None:
    intervals, interval_s = (1, INTERVAL_S / 6) if report.quick else (INTERVALS, INTERVAL_S)
    await asyncio.sleep(SETTLE_S)
    samples = [
        await asyncio.gather(*(measure_usage(host, interval_s) for host in (ours, theirs, checked)))
        for _ in range(intervals)
    ]
    for row in _rows(samples[0][0]):
        name, unit = row
        value, base = (statistics.median(_rows(pair[side])[row] for pair in samples) for side in (0, 1))
        report.figure(name, value, unit, base, "the other build's")
        if name in TARGETS and not report.quick:
            verdict = "met" if value <= TARGETS[name] * base else "MISSED"
            report.note(f"target for {name}, at most {TARGETS[name]} x of release 0.5.0: {verdict}")
    added = statistics.median(100 * (sum(at[2].cores.values()) - sum(at[0].cores.values())) for at in samples)
    report.figure("CPU that two HTTP checks add", added, "% of a core", CHECKS_PERCENT_MAX, "the target")


async def _run_isolated(directory: str, length: str, former: str) -> None:
    report = Report("host", quick=length == "quick", results=Path(directory))
    async with Network(0) as network, contextlib.AsyncExitStack() as stack:
        hosts = []
        for name, tree in (("ours", CHECKOUT), ("former", Path(former))):
            home = Path(directory, name)
            home.mkdir()
            harness = MeshHarness(home, network, build=kit.build_in(tree))
            stack.push_async_callback(harness.close)
            options = ("", CHECKS) if name == "ours" else ("",)
            hosts += await install_idle_hosts(harness, tree, setups=("",) * len(options), options=options)
        await _compare(report, *hosts)
    report.save()


if __name__ == "__main__":
    asyncio.run(_run_isolated(*sys.argv[1:]))
