"""The modules and processes of a real sidecar, which decide what its start costs."""

import re
from pathlib import Path

import pytest

from bench.runner.sidecars import Runner, control_plane, sidecar
from bench.start.processes import Checkout
from bench.zones.control_planes import process_tree

ROOT = Path(__file__).parents[4]
NEEDLESS = {"yaml", "mesh.registry"}
MODULES_MAX = 480


@pytest.mark.envoy
@pytest.mark.long
def test_a_ready_sidecar_with_a_cache_has_few_modules_and_one_envoy(tmp_path: Path) -> None:
    build = Checkout(ROOT, tmp_path)
    command = [*build.program, "dp", "run", "--cache-dir=cache"]
    environment = build.environment() | {"PYTHONVERBOSE": "1"}
    with control_plane(build) as cp, sidecar(Runner(cp, command, environment), tmp_path) as started:
        assert len(list(process_tree(started.pid))) == 2
        log = Path(f"/proc/{started.pid}/cwd/log").read_text()
    imported = set(re.findall(r"^import '([\w.]+)'", log, re.MULTILINE))
    assert "dp.cache.relay" in imported
    assert NEEDLESS & imported == set()
    assert len(imported) <= MODULES_MAX
