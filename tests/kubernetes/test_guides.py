"""The guides as they are written: three services, mTLS, permissions, a canary, a Job, a VM, a second zone."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.guides import DEMO, Machines
from tests.support.packet_filters import needs_redirection


@needs_redirection
@pytest.mark.last
@pytest.mark.long
def test_the_guides_work_as_they_are_written(zone: Kubernetes, tmp_path: Path) -> None:
    with Machines(zone, tmp_path) as machines:
        for page in DEMO:
            machines.follow(page)
