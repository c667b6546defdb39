"""The guides as they are written: the shop, permissions, versions, a Job, a VM, a second zone, and uninstalling."""

import asyncio
from pathlib import Path

import pytest

from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.demo_shop import shopping
from tests.support.kubernetes.guides import GUIDE, REMOVAL, Machines
from tests.support.packet_filters import needs_redirection

FIRST_USE = "## Find the failing method"


@needs_redirection
@pytest.mark.last
@pytest.mark.long
async def test_the_guides_work_as_they_are_written(zone: Kubernetes, tmp_path: Path) -> None:
    with Machines(zone, tmp_path) as machines:
        await asyncio.to_thread(machines.follow, GUIDE, end=FIRST_USE)
        async with shopping(zone, "shop"):
            await asyncio.to_thread(machines.follow, GUIDE, FIRST_USE, REMOVAL)
        await asyncio.to_thread(machines.follow, GUIDE, REMOVAL)
