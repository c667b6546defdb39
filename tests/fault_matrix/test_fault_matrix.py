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
from tests.support.policies.opa import needs_opa

# Pods need a cluster, so their cases are in tests/kubernetes/test_fault_matrix.py.
WORKLOADS = [workload for workload in Workload if workload is not Workload.POD]
ALL_FEATURES = (*FEATURES, *OPERATIONS)
IN_CI = Case.parse("disk-is-read-only,on-demand,bound-token,MeshIdentity,MeshJWT,cache")
COVERING = [pytest.param(case, marks=pytest.mark.long) for case in cases(FAULTS, WORKLOADS, ALL_FEATURES)]


@needs_opa
@pytest.mark.isolated(root=True)
@pytest.mark.parametrize("case", [IN_CI, *COVERING], ids=str)
async def test_case(case: Case, machines_directory: Path, build: Sequence[str]) -> None:
    fault = FAULTS[case.fault]
    async with Network(0) as network, contextlib.AsyncExitStack() as exits:
        await use_absent_resolver(machines_directory, network)
        rig = Rig(machines_directory, network, fault.promise, {}, build)
        exits.push_async_callback(rig.close)
        scene = Scene(rig, case, exits)
        await scene.start(fault.replicas, fault.token_lifetime_s)
        async with contextlib.AsyncExitStack() as in_progress:
            for name, operation in OPERATIONS.items():
                if name in case.features:
                    await in_progress.enter_async_context(operation(scene))
            await fault.play(scene)
        await scene.check_changes_apply()
        print(await rig.verdict())
