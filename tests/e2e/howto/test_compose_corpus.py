"""`raftmesh compose test` on four applications with planted weaknesses, and on their twins without any."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.howto import compose

pytestmark = [pytest.mark.compose, pytest.mark.long]

CORPUS = Path(__file__).with_name("compose_corpus")
TRUTH = yaml.safe_load((CORPUS / "truth.yaml").read_text())
FLAGS = {"tickets": "--optional reviews", "news": "--optional recs"}
# A delay of its six calls fails no check, so it is only a note.
NOTES = {"multiplied-latency:web:prices"}
BUILD = (
    f"docker build --quiet --network host --build-arg BASE=$RAFTMESH_BASE --tag raftmesh-test-corpus {CORPUS}"
)


def ids(findings: list[dict[str, Any]]) -> set[str]:
    return {f"{finding['kind']}:{subject}" for finding in findings for subject in finding["subjects"]}


@pytest.mark.parametrize("twin", ["weak", "mended"])
@pytest.mark.parametrize("application", TRUTH)
def test_the_findings_are_the_planted_weaknesses(application: str, twin: str, tmp_path: Path) -> None:
    shutil.copy(CORPUS / "services.yaml", tmp_path)
    with compose.copied_project(CORPUS / application, tmp_path / application):
        if twin == "mended":
            shutil.copy("mended.env", ".env")
        compose.shell(f"{BUILD} && docker compose up --detach")
        command = f"raftmesh compose test --verify ./verify {FLAGS.get(application, '')}"
        print(
            compose.shell(f"{command} -- curl -fsS http://localhost:8080/ 2>&1", status=int(twin == "weak"))
        )
        report = json.loads(Path("raftmesh-report/results.json").read_text())
    planted = set(TRUTH[application]) if twin == "weak" else set()
    assert ids(report["findings"]) == planted - NOTES
    assert ids(report["notes"]) & NOTES == planted & NOTES
    assert {result["status"] for result in report["results"]} <= {"passed", "failed"}
    assert not report["error"]
