"""How the CPU time of every command, endpoint, client method and page grows with the mesh, worst first.

Each shape of mesh is measured at three sizes, each ten times the last. RAFTMESH_BENCH_PROXIES sets the largest one.
With --against, only the costs that have a target are measured, in turns with that build.
"""

import os
import re
import tempfile
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from bench.growth import commands, operations, requests
from bench.growth.shapes import SHAPES
from bench.growth.sites import started
from bench.growth.targets import report_targets
from bench.harness import Report, digits, scratch_directory

SIZE, QUICK_SIZE = 2_000, 20
# The operations name two Dataplanes.
SIZE_MIN = 2
TURNS = 3
FACTOR = 10
# A shorter time is mostly the fixed cost of a request, and the noise of the replica's timers.
FLOOR_S = 0.01
# Sorting, and the processor's caches, make linear work somewhat slower at ten times the size.
TOLERANCE = 2.0
# The operations whose job is the same in every mesh. That of all others may grow with it.
CONSTANT = re.compile(
    r"`(version|generate|get dataplane |cluster members|guard (list|status)|silence list)"
    r"|Client\.(get|index|guards|silences)$"
    r"|GET /(|healthy|ready|config|who-am-i|_rights|meshes/default|meshes/default/\w+/[\w-]+-0)$"
)


class Growth(NamedTuple):
    """The CPU seconds of an operation in one shape of mesh, at each size."""

    operation: str
    shape: str
    costs_s: Sequence[float]

    @property
    def factor(self) -> float:
        """The cost at the largest size, divided by that at a tenth of it."""
        return max(self.costs_s[-1], FLOOR_S) / max(self.costs_s[-2], FLOOR_S)

    @property
    def excess(self) -> float:
        """The growth of the cost, divided by that of the job."""
        return self.factor / (1 if CONSTANT.match(self.operation) else FACTOR)


def run(report: Report) -> None:
    """Report the growth of each operation, and then the costs that have a target."""
    undecided = [*commands.undecided(), *requests.undecided()]
    assert not undecided, f"time these in bench/growth, or give a reason there: {', '.join(undecided)}"
    size = int(os.environ.get("RAFTMESH_BENCH_PROXIES") or (QUICK_SIZE if report.quick else SIZE))
    assert size >= QUICK_SIZE, f"PROXIES: must be at least {QUICK_SIZE}"
    turns = 1 if report.quick else TURNS
    source = Path(__file__).parents[2]
    with scratch_directory() as scratch:
        if report.against is None:
            sizes = sorted({max(size // FACTOR**power, SIZE_MIN) for power in range(3)})
            shapes = list(SHAPES)[:1] if report.quick else list(SHAPES)
            growths = [
                growth for shape in shapes for growth in measure(source, Path(scratch), shape, sizes, turns)
            ]
            report_growth(report, growths, sizes)
            _report_untimed(report)
        # Without another build, these figures get no verdict that noise could alter.
        report_targets(report, source, Path(scratch), size, turns if report.against else 1)


def measure(source: Path, scratch: Path, shape: str, sizes: Sequence[int], turns_max: int) -> list[Growth]:
    """Return the costs of each operation in one shape of mesh, with a new replica for each size.

    Noise only adds to a cost. So the largest size gets further turns only while something seems to grow too fast.
    """
    costs: dict[int, operations.Costs] = {}
    growths: list[Growth] = []
    for size in sizes:
        with (
            tempfile.TemporaryDirectory(dir=scratch) as directory,
            started(source, Path(directory) / "home") as site,
            operations.measuring(site, SHAPES[shape](size)) as turns,
        ):
            for least in islice(turns, turns_max):
                costs[size] = least
                growths = [Growth(name, shape, [each[name] for each in costs.values()]) for name in least]
                if size != sizes[-1] or all(growth.excess <= TOLERANCE for growth in growths):
                    break
    return growths


def report_growth(report: Report, growths: Sequence[Growth], sizes: Sequence[int]) -> None:
    """Report each operation in the shape in which it grows most, worst first."""
    worst: dict[str, Growth] = {}
    for growth in sorted(growths, key=lambda growth: (growth.excess, growth.costs_s[-1]), reverse=True):
        worst.setdefault(growth.operation, growth)
    report.note(f"CPU time of the client and the replica at the sizes {', '.join(map(str, sizes))}")
    for growth in worst.values():
        series = ", ".join(digits(1e3 * cost_s) for cost_s in growth.costs_s)
        report.figure(f"{growth.operation}, {growth.shape} ({series} ms)", growth.factor, "x")
    faster = [growth.operation for growth in worst.values() if growth.excess > TOLERANCE]
    verdict = f"MISSED by {', '.join(faster)}" if faster else "met"
    report.note(f"target for growth, at most {digits(TOLERANCE)} x that of the job: {verdict}")


def _report_untimed(report: Report) -> None:
    for reason, groups in commands.UNTIMED.items():
        report.note(f"not timed ({reason}): {', '.join(groups)}")
    for reason in requests.UNTIMED:
        names = [name for name in requests.declared() if requests.reason_for(name) == reason]
        report.note(f"not timed ({reason}): {', '.join(names)}")
