"""`raftmesh compose test` on four applications with planted weaknesses, and on their twins without any."""

from __future__ import annotations

import contextlib
import json
import shutil
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from tests.support.howto import compose
from tests.support.plugins.isolation import selected

pytestmark = [pytest.mark.compose, pytest.mark.long]

CORPUS = Path(__file__).with_name("compose_corpus")
TRUTH = yaml.safe_load((CORPUS / "truth.yaml").read_text())
FLAGS = {"tickets": "--optional reviews", "news": "--optional recs"}
# A delay of its six calls fails no check, so it is only a note.
NOTES = {"multiplied-latency:web:prices"}
BUILD = (
    f"docker build --quiet --network host --build-arg BASE=$RAFTMESH_BASE --tag raftmesh-test-corpus {CORPUS}"
)


class Run(NamedTuple):
    output: Future[str]
    report_path: Path


def ids(findings: list[dict[str, Any]]) -> set[str]:
    return {f"{finding['kind']}:{subject}" for finding in findings for subject in finding["subjects"]}


@pytest.fixture(scope="module", params=["weak", "mended"])
def twin(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def runs(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, twin: str
) -> Iterator[dict[str, Run]]:
    """The run of each selected application. They mostly wait, so they share one Docker at the same time."""
    directory = tmp_path_factory.mktemp(twin)
    shutil.copy(CORPUS / "services.yaml", directory)
    cases = selected(request, test_the_findings_are_the_planted_weaknesses)
    applications = [case["application"] for case in cases if case["twin"] == twin]
    with contextlib.ExitStack() as stack:
        scripts, reports = {}, {}
        for application in applications:
            stack.enter_context(compose.copied_project(CORPUS / application, directory / application))
            if twin == "mended":
                shutil.copy("mended.env", ".env")
            compose.shell(f"{BUILD} && docker compose up --detach")
            command = f"raftmesh compose test --verify ./verify {FLAGS.get(application, '')}"
            scripts[application] = compose.pinned(f"{command} -- curl -fsS http://localhost:8080/ 2>&1")
            reports[application] = Path("raftmesh-report/results.json").resolve()
        # The projects are only removed when the last run has ended.
        threads = stack.enter_context(ThreadPoolExecutor(len(applications)))
        status = int(twin == "weak")
        yield {
            application: Run(threads.submit(compose.shell, script, status=status), reports[application])
            for application, script in scripts.items()
        }


@pytest.mark.parametrize("application", TRUTH)
def test_the_findings_are_the_planted_weaknesses(runs: dict[str, Run], twin: str, application: str) -> None:
    run = runs[application]
    print(run.output.result())
    report = json.loads(run.report_path.read_text())
    planted = set(TRUTH[application]) if twin == "weak" else set()
    assert ids(report["findings"]) == planted - NOTES
    assert ids(report["notes"]) & NOTES == planted & NOTES
    assert {result["status"] for result in report["results"]} <= {"passed", "failed"}
    assert not report["error"]
