"""The audit trail and the audit log on three real replicas."""

import asyncio
import re

import pytest

from chaos.waiting import eventually
from raftmesh.demo.client import Api
from raftmesh.demo.local import LocalMesh
from raftstore.replica.offline_recovery import read_state
from raftstore.types import Scope
from tests.support.cp.trail import timeout
from tests.support.process.fixtures import default_mesh, ready

pytestmark = [pytest.mark.slow, pytest.mark.process, pytest.mark.long]

CHANGES = 300


async def test_each_change_is_logged_once_and_all_replicas_have_the_same_trail(
    mesh: LocalMesh, api: Api
) -> None:
    replicas = mesh.replicas
    await asyncio.gather(*(replica.process.start() for replica in replicas))
    await ready(api, replicas)
    await default_mesh(api, mesh)
    for number in range(CHANGES):
        await api.put(
            replicas[number % 3].api, f"/meshes/default/meshtimeouts/t-{number}", timeout(f"t-{number}")
        )

    async def has_all() -> bool:
        pages = [
            await api.get(each.api, "/history?type=MeshTimeout&actor=mesh-system:admin") for each in replicas
        ]
        return all(page["total"] == CHANGES for page in pages)

    await eventually(has_all, "each replica's history has all changes")
    await asyncio.gather(*(replica.process.kill() for replica in replicas))
    logs = "".join(replica.process.log_path.read_text() for replica in replicas)
    logged = re.findall(r'cp\.audit: change user="mesh-system:admin" op="put" .* name="t-(\d+)"', logs)
    assert sorted(map(int, logged)) == list(range(CHANGES))
    states = [read_state(mesh.directory / replica.name / "data") for replica in replicas]
    first, *others = [sorted(state.scan(Scope("trail")), key=lambda record: record.key) for state in states]
    assert 0 < len(first) < CHANGES / 3, "the leader has compressed most changes"
    assert others == [first, first]
