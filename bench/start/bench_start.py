"""The CPU time of commands beside kumactl's, and the start of a replica beside the import of its libraries.

The path of a kumactl comes from KUMACTL, a former build from --against. All sides are measured in turns; the results
are medians. Each runs once before, which compiles its modules and loads its files.

Each command reads a configuration file and asks a real replica. A replica is ready when `/ready` returns 200; it
creates its signing keys afterwards. Memory is the resident set.
"""

import asyncio
import json
import os
import shutil
import statistics
import time
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

from bench.api.server import BATCH, dataplane
from bench.harness import Report, scratch_directory
from bench.start.processes import Checkout, resident_mb, wait_for
from chaos.stored_resources import transaction_of
from cp.process.store import store_config
from cp.runtime.settings.loader import load
from raftstore.service.embedded import EmbeddedStore

OURS, FORMER, KUMACTL, LIBRARIES = "raftmesh", "the other build", "kumactl", "importing its libraries"
RECORDS, QUICK_RECORDS = 100_000, 500
REST_S = 2.0
COMMANDS = ("version", "get meshes", "apply -f policy.yaml")
POLICY = """type: MeshTimeout
mesh: default
name: bench
spec:
  targetRef: {kind: Mesh}
  to: [{targetRef: {kind: Mesh}, default: {connectionTimeout: 3s}}]
"""

# (name, unit) -> side -> values
type Samples = dict[tuple[str, str], dict[str, list[float]]]


def run(report: Report) -> None:
    """Report each row with its ratios."""
    report.note(f"starting at a load average of {os.getloadavg()[0]:.1f}")
    with scratch_directory() as scratch:
        home = Path(scratch)
        builds = {OURS: Checkout(Path(__file__).parents[2], home)}
        if report.against is not None:
            builds[FORMER] = Checkout(report.against, home)
        for measure in (_commands, _empty_start, _full_start):
            samples: Samples = defaultdict(lambda: defaultdict(list))
            measure(report, builds, samples)
            _print(report, samples)


def _commands(report: Report, builds: Mapping[str, Checkout], samples: Samples) -> None:
    """Each side reads its configuration file, and asks the same replica."""
    ours = builds[OURS]
    programs: dict[str, tuple[Checkout, tuple[str, ...]]] = {
        side: (build, build.program) for side, build in builds.items()
    }
    if kumactl := os.environ.get("KUMACTL"):
        programs[KUMACTL] = ours, (os.path.abspath(kumactl),)
    else:
        report.note("KUMACTL is not set: kumactl is left out")
    (ours.home / "policy.yaml").write_text(POLICY)
    with ours.replica(ours.home / "commands") as replica:
        wait_for(replica.port, "/meshes/default", replica.process)
        (ours.home / "config").write_text(contexts(replica.port))
        for turn in range(2 if report.quick else 16):
            for command in COMMANDS:
                for side, (build, program) in programs.items():
                    cpu_s = build.command_cpu_s([*program, *command.split(), "--config-file", "config"])
                    if turn:
                        samples[f"{command}: CPU", "ms"][side].append(cpu_s * 1e3)


def contexts(port: int) -> str:
    """Return the configuration file of a command that calls the API at a local port."""
    server = {"apiServer": {"url": f"http://127.0.0.1:{port}"}}
    return json.dumps(
        {
            "contexts": [{"name": "bench", "controlPlane": "bench"}],
            "controlPlanes": [{"name": "bench", "coordinates": server}],
            "currentContext": "bench",
        }
    )


def _empty_start(report: Report, builds: Mapping[str, Checkout], samples: Samples) -> None:
    libraries = {side: build.libraries() for side, build in builds.items()}
    for turn in range(1 if report.quick else 7):
        for number, (side, build) in enumerate(builds.items()):
            imported, imported_mb = build.imported(libraries[side])
            with build.replica(build.home / f"empty-{turn}-{number}") as replica:
                wait_for(replica.port, "/global-secrets/admin-user-token", replica.process)
                time.sleep(0 if report.quick else REST_S)
                at_rest_mb = resident_mb(replica.process.pid)
            for name, unit, value, base in (
                ("empty folder: ready", "ms", replica.started.seconds * 1e3, imported.seconds * 1e3),
                ("empty folder: CPU", "ms", replica.started.cpu_s * 1e3, imported.cpu_s * 1e3),
                ("at rest: memory", "MB", at_rest_mb, imported_mb),
            ):
                samples[name, unit][side].append(value)
                samples[f"{name}, more than {LIBRARIES}", unit][side].append(value - base)
                if side == OURS:
                    samples[name, unit][LIBRARIES].append(base)


def _full_start(report: Report, builds: Mapping[str, Checkout], samples: Samples) -> None:
    home, records = builds[OURS].home, QUICK_RECORDS if report.quick else RECORDS
    asyncio.run(fill(home / "filled", records))
    for _ in range(1 if report.quick else 3):
        for side, build in builds.items():
            shutil.copytree(home / "filled", home / "copy")
            with build.replica(home / "copy") as replica:
                samples[f"{records} Dataplanes: ready", "ms"][side].append(replica.started.seconds * 1e3)
                samples[f"{records} Dataplanes: CPU", "ms"][side].append(replica.started.cpu_s * 1e3)
                samples[f"{records} Dataplanes: memory", "MB"][side].append(resident_mb(replica.process.pid))
            shutil.rmtree(home / "copy")


async def fill(data_dir: Path, records: int) -> None:
    """Make the data directory of a replica with so many Dataplanes."""
    config = load(None, {"RAFTMESH_RAFT_DATA_DIR": str(data_dir)}).config
    store = await EmbeddedStore.open(store_config(config))
    try:
        await store.submit(transaction_of({"type": "Mesh", "name": "default"}))
        for start in range(0, records, BATCH):
            await store.submit(transaction_of(*map(dataplane, range(start, min(start + BATCH, records)))))
    finally:
        await store.close()


def _print(report: Report, samples: Samples) -> None:
    for (name, unit), sides in samples.items():
        medians = {side: statistics.median(values) for side, values in sides.items()}
        ours = medians.pop(OURS)
        if not medians:
            report.figure(name, ours, unit)
        for side, theirs in medians.items():
            report.figure(name, ours, unit, theirs, side if side == LIBRARIES else f"{side}'s")
