"""Unit tests of raftmesh/compose/resilience/reports.py."""

from __future__ import annotations

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftmesh.compose.errors import ComposeError
from raftmesh.compose.resilience.reports import WIDTH, finding_lines, read_accepted, write_reports
from raftmesh.compose.resilience.results import Effect, Report, Result, Symptoms, Target
from raftmesh.compose.resilience.verdict import judge


def test_reports_escape_check_output_and_record_an_interrupted_run_as_a_junit_error(tmp_path: Path) -> None:
    failed = Result("kill:db", target=Target("kill", "db"), effect=Effect.HANGS)
    failed.symptoms = Symptoms(crashes={"web": "web-1 exited " * 30})
    failed.logs = {"web": ["<b>\x1b[31m$red</b>"]}
    report = Report("shop", results=[failed], error="it was interrupted", not_run=["lose:db"])
    judge(report, {})
    write_reports(report, tmp_path)
    assert max(map(len, finding_lines(report.findings[0]))) <= WIDTH
    for name in ("results.json", "junit.xml", "report.html"):
        text = (tmp_path / name).read_text()
        assert report.verdict in text and "web crashes when db fails" in text
    assert json.loads((tmp_path / "results.json").read_text())["exitStatus"] == 130
    (suite,) = ElementTree.parse(tmp_path / "junit.xml").getroot()
    assert [suite.get(name) for name in ("tests", "failures", "errors", "skipped")] == ["3", "1", "1", "1"]
    assert "$red&lt;/b&gt;" in (tmp_path / "report.html").read_text()


def test_an_unknown_effect_in_the_accepted_results_file_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "accepted.json"
    path.write_text('{"kill:db": {"effect": "hang", "recovered": true, "data": "passed"}}')
    with pytest.raises(ComposeError, match=r"'hang'.*effect"):
        read_accepted(path)
