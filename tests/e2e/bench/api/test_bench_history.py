"""The benchmark of the history runs, with real replicas."""

from pathlib import Path

import pytest

from bench.api import bench_history
from bench.harness import Report

pytestmark = pytest.mark.process


@pytest.mark.long
def test_a_quick_run_reports_each_cost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAFTMESH_BENCH_CHANGES", raising=False)
    report = Report("history", quick=True, results=tmp_path)
    bench_history.run(report)
    assert {figure.name for figure in report.figures} >= {
        "memory of the history, 1 worker",
        "memory of the history, 4 workers",
        "a write, CPU",
        "page of one policy, CPU",
        "plan to undo the first change, CPU",
        "memory with 4 proxies, at the end",
        "restart",
    }
