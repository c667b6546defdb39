"""The runner is small, and starts fast, because it imports only what every proxy needs."""

import subprocess
import sys

import pytest

NEEDLESS = "grpc aiohttp pysyncobj importlib.metadata shutil http.server mesh.registry dp.dns dp.metrics"


@pytest.mark.slow
def test_a_runner_imports_only_what_every_proxy_needs() -> None:
    program = "import sys; from raftmesh.cli import root; root.commands['dp']; print(*sys.modules)"
    imported = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert set(NEEDLESS.split()) & set(imported.stdout.split()) == set()
