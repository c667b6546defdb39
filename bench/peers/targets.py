"""The targets for the costs of the control plane, and the growth of these costs with the number of proxies."""

from typing import NamedTuple

from bench.harness import Report, digits
from bench.peers.meshes import MeshVariant
from bench.peers.race import ACCESS_LOG, CONNECTING, ENDPOINT_CHANGE, IDLE, ROUTE, TIMEOUT, WRITING

type Medians = dict[tuple[str, str], float]
"""The results of one side, by the name and the unit of their row."""


class Target(NamedTuple):
    """The limit for one row.

    Attributes:
        ratio_max: The highest acceptable ratio to the other build.
        grows: Whether the work concerns all proxies, and not the same number in each size.
    """

    row: str
    unit: str
    ratio_max: float = 1.05
    grows: bool = True


MEMORY = Target("memory", "MB")
TARGETS = [
    Target(f"{ACCESS_LOG} changed, CPU", "ms", 0.75),
    Target(f"{ACCESS_LOG} changed, last proxy", "ms"),
    Target(f"{TIMEOUT} changed, CPU", "ms", 0.75),
    Target(f"{TIMEOUT} changed, last proxy", "ms"),
    Target(f"{CONNECTING}, CPU", "ms", 0.8),
    Target(f"{WRITING}, CPU", "ms", 0.7),
    Target(IDLE, "% of a core", 0.7),
    MEMORY,
    Target(f"{ENDPOINT_CHANGE}, last proxy", "ms", grows=False),
    Target(f"{ROUTE} changed, last proxy", "ms", grows=False),
]


def verdict(is_met: bool) -> str:
    """Return the word with which the line about a target begins."""
    return "met" if is_met else "MISSED"


def judge(report: Report, proxies: int, mesh: MeshVariant, *, ours: Medians, former: Medians) -> set[str]:
    """Note each target as met or missed, and return the phases that need a profile."""
    report.note(f"the targets for the {mesh} mesh, as ratios to the other build:")
    phases = set()
    for target in TARGETS:
        ratio = ours[target.row, target.unit] / former[target.row, target.unit]
        is_met = ratio <= target.ratio_max
        report.note(
            f"{verdict(is_met)}: {proxies} proxies: {target.row}: {digits(ratio)} x, at most {target.ratio_max:g} x"
        )
        # A CPU profile does not explain memory.
        if not is_met and target is not MEMORY:
            phases.add(target.row.partition(",")[0])
    return phases


def report_growth(report: Report, by_size: dict[int, Medians]) -> None:
    """Report the costs for each proxy, relative to those in the smallest mesh."""
    smallest, *larger = sorted(by_size)
    for proxies in larger:
        for target in TARGETS:
            report.figure(
                f"{proxies} proxies: {target.row}, {'per 1000 proxies' if target.grows else 'in all'}",
                _cost(target, proxies, by_size[proxies]),
                target.unit,
                base=_cost(target, smallest, by_size[smallest]),
                of=f"that with {smallest} proxies",
            )


def _cost(target: Target, proxies: int, medians: Medians) -> float:
    value = medians[target.row, target.unit]
    if target is MEMORY:
        # The fixed part would make each larger mesh look cheaper.
        value -= medians["memory without proxies", "MB"]
    return value * 1000 / proxies if target.grows else value
