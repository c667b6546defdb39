"""A service keeps its policies and its traffic before, during and after a canary, with real Envoys."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from chaos.harness.isolation import isolated
from tests.support import canary_scenarios

pytestmark = [
    pytest.mark.envoy,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]


@pytest.mark.parametrize("name", canary_scenarios.SCENARIOS)
def test_scenario(name: str) -> None:
    command = [sys.executable, "-m", canary_scenarios.__name__, name]
    subprocess.run(isolated(command), check=True, timeout=360)
