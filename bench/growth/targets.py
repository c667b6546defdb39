"""The costs that have a target, as a share of another build's. Each command is a process of the measured build."""

import statistics
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.growth import shapes
from bench.growth.sites import Site, started
from bench.harness import Report, cpu_s, digits
from bench.start.processes import resident_mb
from chaos import builders

LOAD = "apply -f mesh/all.yaml --in-batches --yes"
# The default profile differs between builds.
EXPORT = "export --profile all"
# `status`, `doctor` and `sync --check` report their findings in the exit status.
_ANY_FINDINGS = (0, 1)


class Row(NamedTuple):
    """One measurement.

    Attributes:
        share_max: The target, as a share of the other build's value; None if there is none.
    """

    name: str
    value: float
    unit: str
    share_max: float | None


type Group = Callable[[Path, Path, int], Iterator[Row]]


def report_targets(report: Report, source: Path, scratch: Path, size: int, turns: int) -> None:
    """Measure all rows, in turns with the other build if there is one, and report the medians."""
    sources = [source] if report.against is None else [source, report.against]
    for group in GROUPS:
        samples: defaultdict[str, defaultdict[Path, list[Row]]] = defaultdict(lambda: defaultdict(list))
        for _ in range(turns):
            for measured in sources:
                with tempfile.TemporaryDirectory(dir=scratch) as directory:
                    for row in group(measured, Path(directory) / "home", size):
                        samples[row.name][measured].append(row)
        for name, sides in samples.items():
            ours, *theirs = (statistics.median(row.value for row in rows) for rows in sides.values())
            row = sides[source][0]
            figure = report.figure(name, ours, row.unit, theirs[0] if theirs else None, report.other)
            if figure.ratio is not None and row.share_max is not None:
                verdict = "met" if figure.ratio <= row.share_max else "MISSED"
                report.note(f"target for {name}, at most {digits(row.share_max)} x: {verdict}")


def _total_s(site: Site, command: str) -> float:
    """Return the CPU time of a command together with that of the replica, in seconds."""
    before = site.idle_cpu_s()
    client_s = site.run(command, _ANY_FINDINGS)
    return client_s + cpu_s(site.pid) - before


def policies(source: Path, home: Path, size: int) -> Iterator[Row]:
    """Measure the commands that need the statuses of policies that select everything."""
    with started(source, home) as site:
        site.write("mesh/all.yaml", shapes.timeouts(size))
        site.write("proxies.yaml", shapes.wide_policies(0))
        site.run("apply -f proxies.yaml --yes")
        site.run("sync mesh --yes --in-batches")
        for command in ("status", "get policies", "sync mesh --check"):
            yield Row(f"`{command}` with {size} policies: CPU", _total_s(site, command), "s", 0.05)


def bulk(source: Path, home: Path, size: int) -> Iterator[Row]:
    """Measure the commands that write, read and check all Dataplanes."""
    with started(source, home) as site:
        site.write("mesh/all.yaml", shapes.many_services(size))
        # The first run of a command compiles its modules.
        site.write("one.yaml", shapes.timeouts(1))
        for command in ("lint -f one.yaml", "plan -f one.yaml", EXPORT):
            site.run(command)
        before = site.idle_cpu_s()
        client_s = site.run(LOAD)
        answered_s, idle_s = cpu_s(site.pid) - before, site.idle_cpu_s() - before
        name = f"`apply` of {size} Dataplanes"
        yield Row(f"{name}: CPU of the client", client_s, "s", None)
        yield Row(f"{name}: CPU of the replica until its response", answered_s, "s", None)
        yield Row(f"{name}: CPU of both until idle", client_s + idle_s, "s", 0.5)
        yield Row(f"`export` of {size} Dataplanes: CPU of the client", site.run(EXPORT), "s", 0.3)
        lint_s = site.run("lint -f mesh/all.yaml")
        yield Row(f"`lint` of {size} Dataplanes: CPU of the client", lint_s, "s", 0.5)


def large(source: Path, home: Path, size: int) -> Iterator[Row]:
    """Measure the memory, the restart and a mesh-wide plan of a replica with ten times as many Dataplanes."""
    size *= 10
    name = f"with {size} Dataplanes"
    with started(source, home) as site:
        site.write("mesh/all.yaml", shapes.many_services(size))
        site.run(LOAD)
        site.idle_cpu_s()
        before_mb = resident_mb(site.pid)
        site.write("wide.yaml", [builders.mesh_timeout("a-wide-change", "77s")])
        yield Row(f"a mesh-wide `plan` {name}: CPU", _total_s(site, "plan -f wide.yaml"), "s", 0.1)
        site.idle_cpu_s()
        yield Row(f"memory {name}, added by that plan", resident_mb(site.pid) - before_mb, "MB", None)
        yield Row(f"memory {name}, the peak of `apply` and `plan`", _peak_mb(site.pid), "MB", 0.6)
    with started(source, home) as site:
        # The first diagnosis belongs to a start, and a pause may precede it.
        site.run("doctor", _ANY_FINDINGS)
        yield Row(f"a restart {name}: CPU until idle", site.idle_cpu_s(), "s", 0.5)
        yield Row(f"memory {name}, after a restart", resident_mb(site.pid), "MB", 0.6)


def _peak_mb(pid: int) -> float:
    """Return the largest resident memory that a process has had (proc(5), VmHWM)."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


GROUPS: tuple[Group, ...] = (policies, bulk, large)
