"""The comparison of whole control planes runs, and each of its changes reaches the proxies."""

import shutil
from pathlib import Path

import pytest

from bench.harness import Report
from bench.peers import bench_peers, istiod, profiles, targets
from bench.peers.meshes import MeshVariant
from bench.peers.race import ACCESS_LOG, CONNECTING, FAILOVER, POLICIES, TIMEOUT, UNUSED_FAULT
from tests.support.paths import ROOT

WITHOUT_ISTIOD = istiod.unavailable(MeshVariant.PLAIN)


@pytest.fixture(autouse=True)
def small_and_without_kuma(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUMA_CP", raising=False)
    monkeypatch.setenv("RAFTMESH_BENCH_PROXIES", "20")


@pytest.mark.process
@pytest.mark.long
def test_without_kuma_raftmesh_is_measured_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTMESH_BENCH_MESH", "kuma")
    report = Report("peers", quick=True, results=tmp_path)
    bench_peers.run(report)
    assert "istiod is left out" in report.notes[0]
    assert "Kuma is left out" in report.notes[1]
    found = {figure.name: figure.value for figure in report.figures}
    assert all(found[f"20 proxies: first {name}, CPU"] > 0 for name in POLICIES)
    assert "| endpoint changed, last proxy, ms |" in (tmp_path / "peers-20.md").read_text()


@pytest.mark.process
@pytest.mark.long
@pytest.mark.parametrize("mesh", ["readme", "unequal"])
def test_the_other_meshes_are_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mesh: str) -> None:
    monkeypatch.setenv("RAFTMESH_BENCH_MESH", mesh)
    bench_peers.run(Report("peers", quick=True, results=tmp_path))
    table = (tmp_path / "peers-20.md").read_text()
    assert all(f"| {target.row}, {target.unit} |" in table for target in targets.TARGETS)
    assert UNUSED_FAULT not in table
    assert f"| {FAILOVER}, last proxy, ms |" in table


@pytest.mark.process
@pytest.mark.skipif(bool(WITHOUT_ISTIOD), reason=WITHOUT_ISTIOD)
def test_the_changes_reach_the_proxies_of_istiod(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTMESH_BENCH_MESH", "plain")
    report = Report("peers", quick=True, results=tmp_path)
    bench_peers.run(report)
    compared = {figure.name for figure in report.figures if figure.of == "istiod's"}
    for change in ("endpoint", "route", ACCESS_LOG):
        assert f"20 proxies: {change} changed, last proxy" in compared
    assert f"20 proxies: {FAILOVER}, last proxy" in compared
    memory = {
        figure.of: figure.ratio or 0 for figure in report.figures if figure.name == "20 proxies: memory"
    }
    assert memory["istiod with its store's"] < memory["istiod's"]
    rows = (tmp_path / "peers-20.md").read_text().splitlines()
    assert next(row for row in rows if TIMEOUT in row).endswith("|  |  |")


@pytest.mark.process
@pytest.mark.long
@pytest.mark.skipif(not shutil.which(profiles.PROGRAM), reason="py-spy is not in PATH")
def test_only_a_missed_target_gets_a_profile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    unreachable = targets.Target(f"{CONNECTING}, CPU", "ms", 0.001)
    certain = targets.Target("route changed, CPU", "ms", 1000)
    monkeypatch.setattr(targets, "TARGETS", [unreachable, certain])
    bench_peers.run(Report("peers", quick=True, against=ROOT, results=tmp_path))
    profile = (tmp_path / "peers-20-readme-profile.txt").read_text()
    assert CONNECTING in profile and "xds/" in profile
    assert "route changed" not in profile


def test_benchmark_size_parser_accepts_only_multiples_of_the_instances_per_service() -> None:
    assert bench_peers.sizes("300,1000") == [300, 1000]
    for wrong in ("0", "15", "many", "300,"):
        with pytest.raises(ValueError, match="RAFTMESH_BENCH_PROXIES"):
            bench_peers.sizes(wrong)
