"""The comparison of whole control planes runs, and each of its changes reaches the proxies."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.harness import Report
from bench.peers import bench_peers
from bench.peers.race import POLICIES


@pytest.mark.process
@pytest.mark.long
def test_without_kuma_raftmesh_is_measured_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUMA_CP", raising=False)
    monkeypatch.setenv("RAFTMESH_BENCH_PROXIES", "20")
    report = Report("peers", quick=True, results=tmp_path)
    bench_peers.run(report)
    assert "Kuma is left out" in report.notes[0]
    found = {figure.name: figure.value for figure in report.figures}
    assert all(found[f"20 proxies: first {name}, CPU"] > 0 for name in POLICIES)
    assert "| endpoint changed, last proxy, ms |" in (tmp_path / "peers-20.md").read_text()


@pytest.mark.process
@pytest.mark.long
@pytest.mark.parametrize("mesh", ["readme", "unequal"])
def test_the_other_meshes_are_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mesh: str) -> None:
    monkeypatch.setenv("RAFTMESH_BENCH_MESH", mesh)
    test_without_kuma_raftmesh_is_measured_alone(tmp_path, monkeypatch)


def test_sizes_are_multiples_of_the_instances_of_a_service() -> None:
    assert bench_peers.sizes("300,1000") == [300, 1000]
    for wrong in ("0", "15", "many", "300,"):
        with pytest.raises(ValueError, match="RAFTMESH_BENCH_PROXIES"):
            bench_peers.sizes(wrong)
