"""Compose projects on real Docker, used from a shell as in the guides."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dp.ports import free_ports
from tests.support.howto.vm import BASE


def shell(script: str, stdin: str = "", status: int | None = 0) -> str:
    """Run a script and return its stripped output. It must exit with `status`, unless that is None."""
    script = script.replace("localhost:8080", "localhost:$WEB_PORT")
    done = subprocess.run(["bash", "-ec", script], input=stdin, capture_output=True, text=True, timeout=1800)
    assert status in (None, done.returncode), done.stdout + done.stderr
    return done.stdout.strip()


def pinned(script: str) -> str:
    """Return a script that runs in the current project, also from a thread and after the next one is copied."""
    return f"cd {Path.cwd()}; export WEB_PORT={os.environ['WEB_PORT']}\n{script}"


@contextmanager
def copied_project(source: Path, directory: Path) -> Iterator[pytest.MonkeyPatch]:
    """Work in a copy of a project, and remove its containers afterwards. Skips the test without Docker.

    The copy's path is `directory` with the process ID appended, because Compose names the project after it.
    """
    if not shell(f"docker compose version >&2 && docker images --quiet {BASE}", status=None):
        pytest.skip("needs `docker compose` and the base image: make test-overlay")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(shutil.copytree(source, f"{directory}-{os.getpid()}"))
        patch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
        patch.setenv("WEB_PORT", str(free_ports(1)[0]))
        patch.setenv("RAFTMESH_BASE", BASE)
        patch.delenv("COMPOSE_PROJECT_NAME", raising=False)
        patch.delenv("COMPOSE_FILE", raising=False)
        try:
            yield patch
        finally:
            print(shell("docker compose logs --tail 5", status=None))
            shell("docker compose --profile '*' down --volumes --remove-orphans --timeout 0")
