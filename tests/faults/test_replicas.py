"""The log keeps its guarantees under load while real replicas meet faults of their processes, network and disks."""

import contextlib
from pathlib import Path

import pytest

from chaos.commands import missing
from chaos.consistency.trial import Fault, trial
from chaos.guarantees import Violation
from chaos.harness.kit import own_clock
from chaos.harness.mesh import MeshHarness
from chaos.processes import preload
from chaos.processes.faults import FAULTS
from chaos.processes.volumes import Volume
from cp.limits import INDEX_WAIT_S
from cp.runtime.settings.schema import Config

LACKING = missing(["mkfs.ext4", "fsfreeze", preload.COMPILER])
pytestmark = [
    pytest.mark.isolated(root=True),
    pytest.mark.skipif(bool(LACKING), reason=f"needs {', '.join(LACKING)}"),
    pytest.mark.skipif(not Path("/dev/loop-control").exists(), reason="needs loop devices"),
]
FAULT_S = 3.0
IN_CI = {("kill-leader", 3), ("power-loss", 3)}
# These faults elect a leader, form majorities or overlap differently among five replicas than among three.
WITH_FIVE = {"kill-leader", "majority-ring", "mixed"}
# The guarantee Fenced is judged by the default election timeout, which the harness would lengthen.
SETTINGS = {"raft": {"electionTimeout": f"{Config().raft.election_timeout}s"}}
CASES = [
    pytest.param(
        fault,
        size,
        id=f"{fault.name}-of-{size}",
        marks=() if (fault.name, size) in IN_CI else pytest.mark.long,
    )
    for size in (3, 5)
    for fault in FAULTS
    if size == 3 or fault.name in WITH_FIVE
]


async def violations_of(
    fault: Fault, size: int, harness: MeshHarness, fault_s: float = FAULT_S
) -> list[Violation]:
    """Inject a fault into a new cluster, in which each replica has its own disk."""
    cluster = await harness.cluster(size=size, settings=SETTINGS, start=False)
    if fault.needs == preload.COMPILER:
        for replica in cluster.replicas:
            (await own_clock(replica)).reset()
    volumes = [Volume(replica.data_dir) for replica in cluster.replicas]
    async with contextlib.AsyncExitStack() as stack:
        for volume in volumes:
            await volume.make()
            stack.push_async_callback(volume.unmount)
        await cluster.start()
        await harness.mesh(cluster)
        # A build that does not sync must lose the writes of the workload, but not the mesh that they need.
        for volume in volumes:
            await volume.sync()
        report = await trial(cluster, fault, fault_s, "t0")
    print(report.line())
    return list(report.violations)


@pytest.mark.parametrize(("fault", "size"), CASES)
async def test_fault(fault: Fault, size: int, harness: MeshHarness) -> None:
    assert await violations_of(fault, size, harness) == []


@pytest.mark.long
async def test_store_guarantees_hold_if_a_leader_partition_outlasts_the_quorum_timeout(
    harness: MeshHarness,
) -> None:
    """After that wait, the isolated leader must not reject writes because of its stale view."""
    (partition,) = (fault for fault in FAULTS if fault.name == "partition-leader")
    assert await violations_of(partition, 3, harness, fault_s=4 * INDEX_WAIT_S) == []


@pytest.mark.long
async def test_broken_build_that_does_not_sync(harness: MeshHarness) -> None:
    (power_loss,) = (fault for fault in FAULTS if fault.name == "power-loss")
    harness.environ = {"LD_PRELOAD": str(await preload.build(preload.UNSYNCED, harness.directory))}
    violations = await violations_of(power_loss, 3, harness)
    assert "Durable" in {type(violation).__name__ for violation in violations}
