"""Unit tests of raftmesh/compose/resilience/reports.py."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftmesh.compose.errors import ComposeError
from raftmesh.compose.resilience.reports import read_accepted, write_reports
from raftmesh.compose.resilience.results import Effect, Report, Result, Status


def test_reports_escape_check_output_and_record_an_interrupted_run_as_a_junit_error(tmp_path: Path) -> None:
    failed = Result("kill:db", status=Status.FAILED, effect=Effect.HANGS, details=["<b>\x1b[31m$red</b>"])
    write_reports(Report("shop", results=[failed], error="it was interrupted", not_run=["lose:db"]), tmp_path)
    (suite,) = ElementTree.parse(tmp_path / "junit.xml").getroot()
    assert [suite.get(name) for name in ("tests", "failures", "errors", "skipped")] == ["3", "1", "1", "1"]
    assert "$red&lt;/b&gt;" in (tmp_path / "report.html").read_text()


def test_an_unknown_effect_in_the_accepted_results_file_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "accepted.json"
    path.write_text('{"kill:db": {"effect": "hang", "recovered": true, "data": "passed"}}')
    with pytest.raises(ComposeError, match=r"'hang'.*effect"):
        read_accepted(path)
