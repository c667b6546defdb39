"""`raftmesh` as the first process of a container."""

from __future__ import annotations

import subprocess
import sys

import pytest

UNSHARE = ["unshare", "--user", "--pid", "--fork"]
# The command is signalled before it has any handler of its own.
PROGRAM = """
import signal, raftmesh.cli
raftmesh.cli.main = lambda: signal.raise_signal(signal.SIGTERM) or 0
raftmesh.cli.run_program()
"""


def test_an_early_sigterm_is_not_lost() -> None:
    if subprocess.run(["env", *UNSHARE, "true"], check=False, capture_output=True).returncode:
        pytest.skip("this user cannot create a PID namespace")
    assert (
        subprocess.run([*UNSHARE, sys.executable, "-c", PROGRAM], check=False, timeout=60).returncode == 143
    )
