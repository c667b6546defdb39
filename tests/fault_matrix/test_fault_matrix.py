"""The main faults, for each kind of workload, credential and feature (docs/development/fault-matrix.md)."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

import pytest

from chaos.harness.isolation import use_absent_resolver
from chaos.harness.namespaces import Network
from chaos.outages.rig import Rig
from chaos.workloads.covering import cases
from chaos.workloads.dimensions import Case, Workload
from chaos.workloads.features import FEATURES
from tests.fault_matrix.faults import FAULTS
from tests.fault_matrix.operations import OPERATIONS
from tests.fault_matrix.scene import Scene
from tests.fault_matrix.site import Site
from tests.support.policies.opa import needs_opa

# Pods need a cluster, so their cases are in tests/kubernetes/test_fault_matrix.py.
WORKLOADS = [workload for workload in Workload if workload is not Workload.POD]
ALL_FEATURES = (*FEATURES, *OPERATIONS)
IN_CI = Case.parse("disk-is-read-only,on-demand,bound-token,MeshIdentity,MeshJWT,cache")
COVERING = cases(FAULTS, WORKLOADS, ALL_FEATURES)

pytestmark = [needs_opa, pytest.mark.isolated(root=True)]


async def play(name: str, of_fault: Sequence[Case], directory: Path, build: Sequence[str]) -> None:
    """Let the cases of a fault undergo it together. Raises the fault's promise."""
    fault = FAULTS[name]
    async with Network(0) as network, contextlib.AsyncExitStack() as exits:
        await use_absent_resolver(directory, network)
        rig = Rig(directory, network, fault.promise, {}, build)
        exits.push_async_callback(rig.close)
        site = Site(rig, exits)
        await site.start(of_fault, fault.replicas, fault.token_lifetime_s)
        async with contextlib.AsyncExitStack() as in_progress:
            for scene in site.scenes:
                for feature, operation in OPERATIONS.items():
                    if feature in scene.case.features:
                        await in_progress.enter_async_context(operation(scene))
            await fault.play(site)
        # Changes still apply: each caller learns of a new service, and each server of a denial.
        await site.in_each(Scene.add_service)
        await site.deny()
        print(await rig.verdict())


async def test_one_case(machines_directory: Path, build: Sequence[str]) -> None:
    await play(IN_CI.fault, [IN_CI], machines_directory, build)


@pytest.mark.long
@pytest.mark.xdist_group("fault_matrix")  # a site keeps a core busy, so only one runs at a time
@pytest.mark.parametrize("fault", FAULTS)
async def test_fault(fault: str, machines_directory: Path, build: Sequence[str]) -> None:
    await play(fault, [case for case in COVERING if case.fault == fault], machines_directory, build)
