"""`raftmesh compose test` on three applications with planted weaknesses, and on their twins without any."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
import yaml

from tests.support.howto import compose

pytestmark = [pytest.mark.compose, pytest.mark.long]

CORPUS = Path(__file__).with_name("compose_corpus")
TRUTH = yaml.safe_load((CORPUS / "truth.yaml").read_text())
FLAGS = {"tickets": "--optional reviews"}
BUILD = (
    f"docker build --quiet --network host --build-arg BASE=$RAFTMESH_BASE --tag raftmesh-test-corpus {CORPUS}"
)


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
    found = {
        f"{finding['kind']}:{subject}" for finding in report["findings"] for subject in finding["subjects"]
    }
    assert found == (set(TRUTH[application]) if twin == "weak" else set())
    assert {result["status"] for result in report["results"]} <= {"passed", "failed"}
    assert not report["error"]
