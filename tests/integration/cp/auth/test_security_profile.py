"""A new cluster has safe defaults, and an upgraded one keeps its behaviour."""

from __future__ import annotations

import pytest

from chaos.memory.store import MemoryStore
from chaos.stored_resources import transaction_of
from mesh.features import version_record
from mesh.records import STRICT_PROFILE
from tests.support.cp.auth.access import apply, user
from tests.support.cp.worker import Api, ApiFactory

pytestmark = pytest.mark.parametrize("is_new", [True, False])


@pytest.fixture
async def api(make_api: ApiFactory, is_new: bool) -> Api:
    store = MemoryStore()
    await store.submit(transaction_of(version_record(), *([STRICT_PROFILE.resource(True)] if is_new else [])))
    return await make_api(store, RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER="true")


async def test_a_user_without_a_role_writes_only_in_an_upgraded_cluster(api: Api, is_new: bool) -> None:
    mesh = {"type": "Mesh", "name": "default"}
    owner = await user(api, "bob", "mesh-system:role:mesh-owner:default")
    assert (await apply(api, mesh, headers=owner)).status == 200
    ann = await user(api, "ann")
    assert (await api.get("/meshes/default", headers=ann)).status == 200
    writes = (await apply(api, mesh, headers=ann), await api.delete("/meshes/default", headers=ann))
    assert {write.status for write in writes} == {403 if is_new else 200}
    assert ("defaults.securityProfile" in (await api.get("/cluster/checks")).text) != is_new
