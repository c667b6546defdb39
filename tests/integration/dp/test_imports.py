"""The runner is small, and starts fast, because it imports only what it needs."""

import subprocess
import sys
from pathlib import Path

import pytest

from raftmesh.compose.image import COMPILE_STANDARD_LIBRARY

ROOT = Path(__file__).parents[3]
NEEDLESS = {"aiohttp", "pysyncobj", "importlib.metadata", "yaml", "difflib", "mesh.kinds", "dp.metrics"}
ON_DEMAND = {"grpc", "shutil", "http.server", "dp.dns"}
START = """
import sys
from raftmesh.cli import root
from dp.envoy.admin import parse_bootstrap
root.commands["dp"].commands["run"]
parse_bootstrap(b"{}")
print(*sys.modules)
"""


@pytest.mark.slow
def test_importing_the_runner_loads_no_unneeded_or_optional_modules() -> None:
    imported = subprocess.check_output([sys.executable, "-c", START], text=True)
    assert (NEEDLESS | ON_DEMAND) & set(imported.split()) == set()


def test_the_last_stage_of_the_image_compiles_the_standard_library() -> None:
    last_stage = (ROOT / "Dockerfile").read_text().rpartition("\nFROM ")[2]
    as_root = last_stage.partition("\nUSER ")[0]
    assert f"RUN {COMPILE_STANDARD_LIBRARY}" in as_root.splitlines()
