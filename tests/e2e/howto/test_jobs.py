"""The pages of docs/howto, pasted one after the other: three replicas, six Envoys, and a Prometheus."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.howto.pages import PAGES, UNSHARE, Terminal, matches, reading_order, steps, terminal

ORDER = reading_order()


class Reader:
    """Follows each page once, after those before it."""

    def __init__(self, pasted_into: Terminal) -> None:
        self._terminal = pasted_into
        self._done = 0
        self._unfinished = ""

    def follow_up_to(self, page: str) -> None:
        if self._unfinished:
            pytest.skip(f"needs {self._unfinished}, which failed")
        for name in ORDER[self._done : ORDER.index(page) + 1]:
            self._unfinished = name
            for step in steps((PAGES / name).read_text()):
                self._terminal.follow(step)
            self._done += 1
        self._unfinished = ""


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    if missing := [
        each for each in ("unshare", "ip", "curl", "prometheus", "promtool") if not shutil.which(each)
    ]:
        pytest.skip(f"needs {', '.join(missing)}")
    if subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("needs root, to create namespaces")
    with terminal(tmp_path_factory.mktemp("jobs")) as made:
        yield Reader(made)


@pytest.mark.process
@pytest.mark.envoy
@pytest.mark.parametrize("page", ORDER)
def test_a_page_works_as_it_is_written(reader: Reader, page: str) -> None:
    reader.follow_up_to(page)


@pytest.mark.process
@pytest.mark.envoy
def test_machines_join_as_it_is_written(tmp_path: Path) -> None:
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("needs unshare and root, to create namespaces")
    with terminal(tmp_path) as made:
        for page in ("README.md", "enroll.md"):
            for step in steps((PAGES / page).read_text()):
                made.follow(step)


def test_every_job_is_listed_and_shows_a_result() -> None:
    index = (PAGES / "README.md").read_text()
    assert len(ORDER) == 12
    for page in ORDER[1:]:
        assert f"]({page})" in index
        assert any(step.shown for step in steps((PAGES / page).read_text())), page


def test_other_output_than_the_page_shows_is_noticed() -> None:
    assert matches("a   … c\n…\n", "a b c\nd\ne\n")
    for printed in ("200\n503\n", "000\n200\n", "", "2000\n"):
        assert not matches("200\n", printed)
    assert not matches("a … c\n", "a b\nb c\n")
