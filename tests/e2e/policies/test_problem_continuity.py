"""Problems keep their identity and beginning, with real Envoys and three replicas."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from chaos.harness.isolation import isolated
from tests.support.paths import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.process, pytest.mark.envoy]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_problems_outlast_their_window_and_each_replica() -> None:
    command = isolated([sys.executable, "-m", "tests.generated_outages.continuity"], all_users=True)
    subprocess.run(command, cwd=ROOT, check=True, timeout=600)
