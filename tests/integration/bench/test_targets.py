"""The verdicts of `peers` on its targets, the growth of its costs, and the summary of a profile."""

from bench.harness import Report
from bench.peers.meshes import MeshVariant
from bench.peers.profiles import top_functions
from bench.peers.race import CONNECTING
from bench.peers.targets import TARGETS, Medians, judge, report_growth


def all_rows(value: float) -> Medians:
    return {(target.row, target.unit): value for target in TARGETS} | {("memory without proxies", "MB"): 50}


def test_a_benchmark_ratio_above_its_limit_is_reported_as_a_missed_target() -> None:
    report = Report("peers")
    ours = all_rows(70) | {(f"{CONNECTING}, CPU", "ms"): 81, ("memory", "MB"): 120}
    assert judge(report, 1000, MeshVariant.PLAIN, ours=ours, former=all_rows(100)) == {CONNECTING}
    assert [note for note in report.notes[1:] if not note.startswith("met")] == [
        "MISSED: 1000 proxies: all proxies connect, CPU: 0.81 x, at most 0.8 x",
        "MISSED: 1000 proxies: memory: 1.2 x, at most 1.05 x",
    ]


def test_scaling_ratios_use_the_smallest_mesh_as_their_baseline() -> None:
    report = Report("peers")
    report_growth(report, {1000: all_rows(200), 500: all_rows(100)})
    ratios = {figure.name: figure.ratio for figure in report.figures}
    assert ratios["1000 proxies: idle, per 1000 proxies"] == 1
    assert ratios["1000 proxies: memory, per 1000 proxies"] == 1.5
    assert ratios["1000 proxies: route changed, last proxy, in all"] == 2


def test_a_profile_counts_a_recursive_function_once() -> None:
    assert top_functions("main;walk (a.py:1);walk (a.py:1) 3\nmain 1\n").splitlines() == [
        "Shares of 4 samples, with callees:",
        " 100.0% main",
        "  75.0% walk (a.py:1)",
        "Shares of 4 samples, without callees:",
        "  75.0% walk (a.py:1)",
        "  25.0% main",
    ]
