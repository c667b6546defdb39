"""The main faults, for each kind of workload, credential and feature (docs/development/faults.md#the-fault-matrix)."""

import contextlib
from collections.abc import Sequence
from pathlib import Path

import pytest

from chaos.harness.isolation import use_absent_resolver
from chaos.harness.namespaces import Network
from chaos.outages.promises import CredentialsAreKept
from chaos.outages.rig import Rig
from chaos.workloads.covering import cases
from chaos.workloads.dimensions import Case, Workload
from chaos.workloads.features import FEATURES
from tests.fault_matrix.faults import SERIES, Series, disk_is_read_only
from tests.fault_matrix.operations import OPERATIONS
from tests.fault_matrix.scene import Scene
from tests.fault_matrix.site import Site
from tests.support.policies.opa import needs_opa

# Pods need a cluster, so their cases are in tests/kubernetes/test_fault_matrix.py.
WORKLOADS = [workload for workload in Workload if workload is not Workload.POD]
ALL_FEATURES = (*FEATURES, *OPERATIONS)
IN_CI = Case.parse("disk-is-read-only,on-demand,bound-token,MeshIdentity,MeshJWT,cache")
COVERING = cases(map(str, SERIES), WORKLOADS, ALL_FEATURES)

pytestmark = [needs_opa, pytest.mark.isolated(root=True)]


async def play(series: Series, of_series: Sequence[Case], directory: Path, build: Sequence[str]) -> None:
    """Let the cases of a series undergo its faults together. Raises its promise."""
    async with Network(0) as network, contextlib.AsyncExitStack() as exits:
        await use_absent_resolver(directory, network)
        rig = Rig(directory, network, series.promise, {}, build)
        exits.push_async_callback(rig.close)
        site = Site(rig, exits)
        await site.start(of_series, series.replicas, series.token_lifetime_s)
        async with contextlib.AsyncExitStack() as in_progress:
            for scene in site.scenes:
                for feature, operation in OPERATIONS.items():
                    if feature in scene.case.features:
                        await in_progress.enter_async_context(operation(scene))
            for fault in series.faults:
                if fault is not series.faults[0]:
                    # The next fault could repair what the former one has broken.
                    await site.in_each(Scene.add_service)
                print(f"fault: {fault.__name__}")
                await fault(site)
        # Changes still apply: each caller learns of a new service, and each server of a denial.
        await site.in_each(Scene.add_service)
        await site.deny()
        print(await rig.verdict())


async def test_one_case(machines_directory: Path, build: Sequence[str]) -> None:
    await play(Series([disk_is_read_only], CredentialsAreKept), [IN_CI], machines_directory, build)


@pytest.mark.long
@pytest.mark.xdist_group("fault_matrix")  # a site keeps a core busy, so only one runs at a time
@pytest.mark.parametrize("series", SERIES, ids=str)
async def test_faults(series: Series, machines_directory: Path, build: Sequence[str]) -> None:
    await play(series, [case for case in COVERING if case.fault == str(series)], machines_directory, build)
