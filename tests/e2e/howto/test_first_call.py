"""The first call of the README, pasted as it is written, with the default ports and settings."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.howto.pages import UNSHARE, Step, steps, terminal
from tests.support.paths import ROOT

README = (ROOT / "README.md").read_text()
STEPS = list(steps(re.split(r"^## Your first call$", README, flags=re.MULTILINE)[1].partition("\n## ")[0]))


@pytest.mark.process
@pytest.mark.envoy
def test_the_first_call_succeeds_only_with_mtls(tmp_path: Path) -> None:
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("needs unshare and root, to create namespaces")
    assert STEPS[-1].shown
    with terminal(tmp_path) as shell:
        for step in STEPS:
            shell.follow(step)
        # The connection is accepted, and then closed or reset without a response.
        assert shell.run("curl -s http://127.0.0.1:28080").returncode in (52, 56)
        shell.follow(Step("raftmesh doctor call web backend --quiet && echo healthy", "…\nhealthy\n"))


def test_it_takes_six_commands() -> None:
    commands = [line for step in STEPS for line in step.script.splitlines()]
    assert len(commands) <= 6
    assert not any(re.search(r"&&|& |[;|]|<<|\$\(", command) for command in commands)


def test_the_site_has_the_same_steps() -> None:
    assert list(steps((ROOT / "docs/start/first-call.md").read_text())) == STEPS


def test_the_readme_is_short() -> None:
    assert len(README.splitlines()) <= 120


def test_the_readme_and_the_site_lead_with_the_same_uses() -> None:
    uses = README.split("\n## ")[1]
    front_page = (ROOT / "docs/README.md").read_text()
    assert front_page.split("\n## ")[1].startswith(uses.replace("](docs/", "]("))
