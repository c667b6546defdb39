"""The ledger, tests/ledger.jsonl: the last result of each long test, and when it last passed.

    pytest -m long --ledger --minutes 40     run those that passed longest ago, and record the results
    pytest -m long --ledger-check            fail unless each has passed since the newest release

Only this plugin writes the file. A test that passes after a failure is `flaky`, until a run with `--cause` says why it
had failed. A skipped test has not passed.
"""

from __future__ import annotations

import contextlib
import fcntl
import subprocess
import time
from collections.abc import Collection, Generator, Iterator
from pathlib import Path
from typing import Literal

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.plugins.isolation import isolation_of, name_of, pass_over

LEDGER = "tests/ledger.jsonl"
Result = Literal["passed", "flaky", "failed", "skipped"]


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line of the ledger.

    Attributes:
        test: The node ID.
        commit: The commit on which the test got this result.
        seconds: The duration. The first test of a module includes the fixtures that all of them share.
        passed_at: When the test last passed, in UTC; "" if it never has.
        cause: Why it last failed.
        failed_at: When it failed, in UTC, if that is its last result.
    """

    test: str
    result: Result
    commit: str
    seconds: int = 0
    passed_at: str = ""
    cause: str = ""
    failed_at: str = ""


def updated(before: Entry | None, run: Entry) -> Entry:
    """Return a test's entry after another run."""
    if before is None or before.result == "skipped":
        return replace(run, cause="")
    if run.result == "skipped":
        # This machine cannot run the test, which changes nothing about its last run elsewhere.
        return before
    if run.result == "failed":
        return replace(run, passed_at=before.passed_at, cause="")
    if before.result == "passed":
        return replace(run, cause=before.cause)
    return run if run.cause else replace(run, result="flaky")


def has_passed(entry: Entry | None, commits: Collection[str]) -> bool:
    """Return whether a test's last run was a success on one of these commits."""
    return entry is not None and entry.result == "passed" and entry.commit in commits


def read(path: Path) -> dict[str, Entry]:
    """Return the entries by test."""
    entries = msgspec.json.Decoder(Entry).decode_lines(path.read_bytes())
    return {entry.test: entry for entry in entries}


@contextlib.contextmanager
def _editing(path: Path) -> Iterator[dict[str, Entry]]:
    with path.open() as locked:
        # The workers of xdist write the same file.
        fcntl.flock(locked, fcntl.LOCK_EX)
        entries = read(path)
        yield entries
        path.write_bytes(msgspec.json.Encoder().encode_lines(entries[test] for test in sorted(entries)))


def _git(config: pytest.Config, *arguments: str) -> list[str]:
    return subprocess.check_output(["git", *arguments], cwd=config.rootpath, text=True).splitlines()


def _commits(config: pytest.Config, *revisions: str) -> list[str]:
    return [commit[:10] for commit in _git(config, "rev-list", *revisions)]


def _unit_of(item: pytest.Item) -> str:
    """Return the name of the tests that run together with this one, because they may share fixtures."""
    isolation = isolation_of(item)
    return str(item.path) if isolation is None or isolation.shared else name_of(item)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("raftmesh")
    group.addoption(
        "--ledger", action="store_true", help="run the most overdue tests first, and record long ones"
    )
    group.addoption("--minutes", type=float, help="with --ledger: begin no further module after this time")
    group.addoption("--cause", default="", help="with --ledger: why the selected tests had failed")
    group.addoption(
        "--ledger-check", action="store_true", help="fail unless the tests passed since the last release"
    )


def pytest_configure(config: pytest.Config) -> None:
    if not config.option.ledger:
        if config.option.minutes is not None or config.option.cause:
            raise pytest.UsageError("--minutes and --cause need --ledger")
        return
    if config.option.build or _git(config, "status", "--porcelain", "--", ".", f":!{LEDGER}"):
        raise pytest.UsageError(
            "--ledger records the current commit; commit your changes, and leave out --build"
        )
    config.pluginmanager.register(_Recorder(config))


def pytest_collection_finish(session: pytest.Session) -> None:
    config = session.config
    if not config.option.ledger_check or session.testsfailed:
        return
    release, commit = (config.rootpath / "scripts/releases.txt").read_text().split()[-2:]
    commits = set(_commits(config, f"{commit}..HEAD"))
    entries = read(config.rootpath / LEDGER)
    overdue = [name for name in map(name_of, session.items) if not has_passed(entries.get(name), commits)]
    for name in overdue:
        print(name)
    summary = f"{len(overdue)} of {len(session.items)} tests have not passed since {release}"
    pytest.exit(summary, returncode=1 if overdue else 0)


class _Recorder:
    def __init__(self, config: pytest.Config) -> None:
        self._path = config.rootpath / LEDGER
        (self._commit,) = _commits(config, "--max-count=1", "HEAD")
        self._cause = config.option.cause
        minutes = config.option.minutes
        self._deadline = None if minutes is None else time.monotonic() + 60 * minutes
        self._unit = ""
        self._reports: list[pytest.TestReport] = []
        # The long test that this process is about to run, and once it has begun, its entry from before.
        self._test = ""
        self._before: dict[str, Entry | None] = {}

    @pytest.hookimpl(specname="pytest_collection_modifyitems", tryfirst=True)
    def pytest_forget_deleted_tests(self, session: pytest.Session, items: list[pytest.Item]) -> None:
        config = session.config
        # Only a complete collection shows that a test is gone. Other seeds give tests other names.
        if (
            config.args_source is pytest.Config.ArgsSource.ARGS
            or session.testsfailed
            or config.option.seed != 1
        ):
            return
        if config.option.markexpr != "long" or config.option.ignore or config.option.ignore_glob:
            return
        with _editing(self._path) as entries:
            for test in entries.keys() - set(map(name_of, items)):
                del entries[test]

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        entries = read(self._path)
        passed_at: dict[str, list[str]] = {}
        for item in items:
            entry = entries.get(name_of(item))
            times = passed_at.setdefault(_unit_of(item), [])
            # A test that is always skipped must not keep its module at the front.
            if entry is None or entry.result != "skipped":
                # Nor must one that keeps failing.
                times.append(max(entry.passed_at, entry.failed_at) if entry else "")
        oldest = {unit: min(times, default="") for unit, times in passed_at.items()}
        items.sort(key=lambda item: oldest[_unit_of(item)])

    @pytest.hookimpl(specname="pytest_runtest_protocol", tryfirst=True)
    def pytest_stop_at_the_deadline(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
        is_late = self._deadline is not None and time.monotonic() > self._deadline
        if is_late and self._unit not in ("", _unit_of(item)):
            pass_over(item, nextitem)
            return True
        self._unit = _unit_of(item)
        return None

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)

    def pytest_runtest_logstart(self) -> None:
        if self._test:
            self._before[self._test] = read(self._path).get(self._test)
            # This entry stays if the test hangs, or ends this process.
            self._record("failed")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        self._reports = []
        self._test = name_of(item) if item.get_closest_marker("long") else ""
        try:
            handled = yield
        except KeyboardInterrupt:
            self._record("skipped")
            raise
        if self._test not in self._before:
            return handled
        if _git(item.config, "diff", "--name-only", self._commit, "--", ".", f":!{LEDGER}"):
            self._record("skipped")
            pytest.exit("the checkout has changed during the run; use another work tree for --ledger", 1)
        self._record(_result_of(self._reports))
        return handled

    def _record(self, result: Result) -> None:
        """Write the result of the present test, if it has begun."""
        if self._test not in self._before:
            return
        now = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
        run = Entry(
            test=self._test,
            result=result,
            commit=self._commit,
            seconds=round(sum(report.duration for report in self._reports)),
            passed_at=now if result == "passed" else "",
            failed_at=now if result == "failed" else "",
            cause=self._cause,
        )
        with _editing(self._path) as entries:
            entries[run.test] = updated(self._before[run.test], run)


def _result_of(reports: Collection[pytest.TestReport]) -> Result:
    if any(report.failed for report in reports):
        return "failed"
    # With an option such as --setup-plan, nothing fails, but the test is not called.
    return "passed" if any(report.passed and report.when == "call" for report in reports) else "skipped"
