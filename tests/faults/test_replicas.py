"""The log keeps its guarantees under load while real replicas meet faults of their processes, network and disks."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.commands import missing
from chaos.guarantees import Violation
from chaos.harness.namespaces import Network
from chaos.processes import preload
from chaos.processes.faults import FAULTS
from chaos.processes.replicas import Replicas
from chaos.workload.trial import Fault, trial

LACKING = missing(["mkfs.ext4", "fsfreeze", preload.COMPILER])
pytestmark = [
    pytest.mark.isolated(root=True),
    pytest.mark.skipif(bool(LACKING), reason=f"needs {', '.join(LACKING)}"),
    pytest.mark.skipif(not Path("/dev/loop-control").exists(), reason="needs loop devices"),
]
FAULT_S = 3.0
IN_CI = {("kill-leader", 3), ("deaf-leader", 3), ("power-loss", 3)}
CASES = [
    pytest.param(
        fault,
        size,
        id=f"{fault.name}-of-{size}",
        marks=() if (fault.name, size) in IN_CI else pytest.mark.long,
    )
    for size in (3, 5)
    for fault in FAULTS
]


async def violations_of(fault: Fault, size: int, directory: Path, library: str = "") -> list[Violation]:
    """Inject a fault into a new cluster, whose processes preload the library."""
    async with Network(size) as network:
        if fault.needs == preload.COMPILER:
            library = preload.WALL_CLOCK
        elif fault.needs and (missing(["tc"]) or not await network.can_shape(fault.needs)):
            pytest.skip(f"needs tc, and the kernel's {fault.needs}")
        preloaded = await preload.build(library, directory) if library else None
        async with Replicas(directory, network, preloaded) as replicas:
            report = await trial(replicas, fault, FAULT_S, "t0")
    print(report.line())
    return list(report.violations)


@pytest.mark.parametrize(("fault", "size"), CASES)
async def test_fault(fault: Fault, size: int, machines_directory: Path) -> None:
    assert await violations_of(fault, size, machines_directory) == []


@pytest.mark.long
async def test_broken_build_that_does_not_sync(machines_directory: Path) -> None:
    (power_loss,) = (fault for fault in FAULTS if fault.name == "power-loss")
    violations = await violations_of(power_loss, 3, machines_directory, preload.UNSYNCED)
    assert "Durable" in {type(violation).__name__ for violation in violations}
