"""A replica in one process ends when its store does."""

import asyncio
from pathlib import Path

import pytest

from cp.process.single_process import serve
from cp.runtime.settings.loader import load
from dp.ports import free_ports
from raftstore.errors import DiskFailed
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig

WAIT_S = 20.0


async def test_a_disk_failure_in_the_store_stops_the_replica_with_that_error(tmp_path: Path) -> None:
    api, xds, diagnostics = free_ports(3)
    environ = {
        "RAFTMESH_RAFT_DATA_DIR": str(tmp_path),
        "RAFTMESH_GENERAL_WORK_DIR": str(tmp_path),
        "RAFTMESH_API_SERVER_HTTP_PORT": str(api),
        "RAFTMESH_API_SERVER_HTTPS_ENABLED": "false",
        "RAFTMESH_DP_SERVER_PORT": str(xds),
        "RAFTMESH_DIAGNOSTICS_SERVER_PORT": str(diagnostics),
        "RAFTMESH_MONITORING_ASSIGNMENT_SERVER_ENABLED": "false",
    }
    config = load(None, environ).config
    store = await EmbeddedStore.open(StoreConfig("n1", str(tmp_path / "data")))
    serving = asyncio.create_task(serve(asyncio.Event(), store, config))
    await asyncio.sleep(0)
    store.fail(DiskFailed("writing log segment 1: Input/output error"))
    with pytest.raises(DiskFailed, match="Input/output error"):
        await asyncio.wait_for(serving, WAIT_S)
    await store.close()
