"""The first call of the README, pasted as it is written, with the default ports and settings."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.howto.pages import UNSHARE, steps, terminal
from tests.support.paths import ROOT

README = (ROOT / "README.md").read_text()
STEPS = list(steps(re.split(r"^## Your first call$", README, flags=re.MULTILINE)[1].partition("\n## ")[0]))


@pytest.mark.process
@pytest.mark.envoy
def test_the_first_call_succeeds(tmp_path: Path) -> None:
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("needs unshare and root, to create namespaces")
    assert STEPS[-1].shown
    with terminal(tmp_path) as shell:
        for step in STEPS:
            shell.follow(step)


def test_the_site_has_the_same_steps() -> None:
    assert list(steps((ROOT / "docs/start/first-call.md").read_text())) == STEPS


def test_the_readme_is_short() -> None:
    assert len(README.splitlines()) <= 120
