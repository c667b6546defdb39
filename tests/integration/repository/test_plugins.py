"""The plugins that isolate tests and keep the ledger, each tried by a real pytest in a small repository."""

import asyncio
import fcntl
import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.waiting import eventually
from tests.support.packet_filters import needs_redirection
from tests.support.paths import ROOT
from tests.support.plugins import ledger
from tests.support.release_suite import FIXES, SUITE

pytestmark = [pytest.mark.slow, pytest.mark.process]

COMMIT = "git -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty -m test"
ISOLATED = """
import os, socket, pytest
pytestmark = pytest.mark.isolated(shared=True)
def test_has_its_own_processes(): assert os.getppid() == 1
def test_fails(): assert 1 + 1 == 3
def test_skips(): pytest.skip("for a reason")
def test_dies(): os._exit(0)
def test_never_begins(): pass
"""
LONG = """
import os, pytest
@pytest.mark.long
def test_it():
    if os.environ.get("RESULT"):
        getattr(pytest, os.environ["RESULT"])("as asked")
"""
SHARING = """
import os, pytest
@pytest.fixture(scope="module")
def deployment(): os.mkdir("deployment")
@pytest.mark.long
@pytest.mark.parametrize("case", range(4))
def test_it(deployment, case): pass
"""


def repository(directory: Path, **modules: str) -> None:
    """Commit a release, and then these modules of tests."""
    (directory / "tests").mkdir()
    for name, text in modules.items():
        (directory / "tests" / f"{name}.py").write_text(text)
    plugins = "-p tests.support.plugins.isolation -p tests.support.plugins.ledger -p no:cacheprovider"
    (directory / "pytest.ini").write_text(f"[pytest]\naddopts = {plugins}\n")
    script = f"""git init; {COMMIT}; mkdir scripts; echo "1.0.0 $(git rev-parse HEAD)" > scripts/releases.txt
        echo __pycache__ > .gitignore; touch {ledger.LEDGER}; echo {{}} > {SUITE}; git add .; {COMMIT}"""
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True)


def run(directory: Path, *arguments: str, result: str = "") -> subprocess.CompletedProcess[str]:
    environ = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "RESULT": result,
    }
    command = [sys.executable, "-m", "pytest", *arguments]
    return subprocess.run(command, cwd=directory, env=environ, capture_output=True, text=True, check=False)


def results(directory: Path) -> list[str]:
    return [entry.result for entry in ledger.read(directory / ledger.LEDGER).values()]


@needs_redirection
def test_a_test_run_in_its_own_namespace_passes_only_if_its_subprocess_reports_a_pass(tmp_path: Path) -> None:
    repository(tmp_path, test_isolated=ISOLATED)
    done = run(tmp_path, "-rs")
    assert "3 failed, 1 passed, 1 skipped" in done.stdout
    assert "(1 + 1) == 3" in done.stdout and "for a reason" in done.stdout


def test_ledger_run_resumes_with_unpassed_tests_and_its_check_fails_until_all_pass(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG, test_b=LONG)
    run(tmp_path, "--ledger", result="skip")
    run(tmp_path, "--ledger", "--minutes=0")
    assert results(tmp_path) == ["passed", "skipped"]
    assert run(tmp_path, "--ledger-check").returncode == 1
    run(tmp_path, "--ledger", "--minutes=0")
    assert run(tmp_path, "--ledger-check").returncode == 0


def test_ledger_marks_a_pass_after_a_failure_as_flaky_until_a_cause_is_recorded(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG)
    for result in ("fail", "skip", "", ""):
        run(tmp_path, "--ledger", result=result)
    assert results(tmp_path) == ["flaky"]
    run(tmp_path, "--ledger", "--cause=a race, which is mended")
    assert results(tmp_path) == ["passed"]

    (tmp_path / "tests" / "test_a.py").write_text("")
    assert "commit your changes" in run(tmp_path, "--ledger").stderr


def test_ledger_drops_deleted_tests_only_after_a_full_suite_run(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG)
    (tmp_path / ledger.LEDGER).write_text('{"test": "test_gone", "result": "failed", "commit": "0"}')
    run(tmp_path, "-m", "long", "--ledger", "tests")
    assert results(tmp_path) == ["failed", "passed"]
    run(tmp_path, "-m", "long", "--ledger")
    assert results(tmp_path) == ["passed"]


def test_ledger_drops_a_test_that_is_no_longer_long_but_keeps_a_release_test(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG, test_b=LONG)
    run(tmp_path, "--ledger")
    for module in ("a", "b"):
        commit_file(tmp_path, f"tests/test_{module}.py", "def test_it(): pass")
    commit_file(tmp_path, SUITE, "Durable: [test_b.py]")
    run(tmp_path, "-m", "long", "--ledger")
    (kept,) = ledger.read(tmp_path / ledger.LEDGER)
    assert kept.endswith("test_b.py::test_it")


@pytest.mark.parametrize(
    ("statement", "option", "expected"),
    [
        ("os._exit(0)", "-q", "failed"),
        ("raise KeyboardInterrupt", "-q", "skipped"),
        ("assert False", "--setup-plan", "skipped"),
        ("os.remove('.gitignore')", "-q", "skipped"),
    ],
)
def test_ledger_records_a_pass_only_for_a_test_that_completed_on_the_committed_code(
    tmp_path: Path, statement: str, option: str, expected: str
) -> None:
    repository(tmp_path, test_a=f"{LONG}    {statement}")
    run(tmp_path, "--ledger", option)
    assert results(tmp_path) == [expected]


def test_the_next_ledger_run_continues_with_the_test_after_the_failed_one(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG, test_b=LONG)
    run(tmp_path, "--ledger", "--minutes=0", result="fail")
    run(tmp_path, "--ledger", "--minutes=0")
    assert results(tmp_path) == ["failed", "passed"]


def commit_file(directory: Path, path: str, text: str) -> str:
    """Write a file, commit all changes, and return the commit's hash."""
    (directory / path).parent.mkdir(exist_ok=True)
    (directory / path).write_text(text)
    return subprocess.check_output(
        ["sh", "-ec", f"git add .; {COMMIT}; git rev-parse HEAD"], cwd=directory, text=True
    )


def test_a_product_change_makes_release_tests_due_unless_it_is_a_listed_fix(tmp_path: Path) -> None:
    repository(tmp_path, test_a="def test_it(): pass", test_b=LONG)
    commit_file(tmp_path, SUITE, "Durable: [test_a.py]")
    run(tmp_path, "--ledger")
    commit_file(tmp_path, "README.md", "text")
    assert run(tmp_path, "--ledger-check").returncode == 0

    fix = commit_file(tmp_path, "product.py", "")
    check = run(tmp_path, "--ledger-check")
    assert check.returncode == 1
    assert "test_a.py::test_it" in check.stdout and "test_b.py::test_it" not in check.stdout

    commit_file(tmp_path, FIXES, f"{fix[:8]} Mend the failed test")
    assert run(tmp_path, "--ledger-check").returncode == 0


def test_after_a_release_a_broken_build_is_due_only_if_the_checkers_change(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG, test_b=LONG.replace("test_it", "test_broken_build"))
    run(tmp_path, "--ledger")
    release = commit_file(tmp_path, "product.py", "")
    commit_file(tmp_path, "scripts/releases.txt", f"2.0.0 {release}")
    due = run(tmp_path, "--ledger-check").stdout
    assert "::test_it" in due and "::test_broken_build" not in due

    commit_file(tmp_path, "chaos/checker", "")
    assert "::test_broken_build" in run(tmp_path, "--ledger-check").stdout


def test_parallel_workers_set_up_the_fixtures_of_a_module_once(tmp_path: Path) -> None:
    repository(tmp_path, test_a=SHARING)
    done = run(tmp_path, "--ledger", "-p", "xdist.plugin", "-n", "2", "--dist", "loadgroup")
    assert results(tmp_path) == ["passed"] * 4, done.stdout


async def test_a_worker_does_not_read_the_ledger_while_another_one_writes_it(tmp_path: Path) -> None:
    path = tmp_path / "ledger.jsonl"
    with path.open("w") as writer:
        fcntl.flock(writer, fcntl.LOCK_EX)
        reading = asyncio.create_task(asyncio.to_thread(ledger.read, path))

        def has_reached_the_file() -> bool:
            locks = Path("/proc/locks").read_text().splitlines()
            is_waiting = any("->" in lock and f":{path.stat().st_ino} " in lock for lock in locks)
            return is_waiting or reading.done()

        await eventually(has_reached_the_file, "the reader has reached the file")
        writer.write('{"test": "test_it", "result": "failed", "commit": "0"}')
    assert list(await reading) == ["test_it"]


def test_the_release_suite_continues_with_the_tests_that_are_due(tmp_path: Path) -> None:
    repository(tmp_path, test_a=LONG, test_b=LONG, test_c=LONG)
    commit_file(tmp_path, SUITE, "Durable: [test_a.py, test_b.py]")
    run(tmp_path, "--release-suite", "--ledger", "--minutes=0")
    assert "1 passed, 2 deselected" in run(tmp_path, "--release-suite", "--ledger").stdout
    assert run(tmp_path, "--release-suite", "--ledger", result="fail").returncode == 0

    commit_file(tmp_path, SUITE, "Durable: [test_renamed]")
    assert "no selected test begins with tests/test_renamed" in run(tmp_path, "--ledger-check").stdout
