"""Zones finish an upgrade before Global, and Global accepts no policy of which an older zone would drop a part."""

from typing import Any

import pytest

from chaos.builders import mesh, policy
from chaos.memory.store import MemoryStore
from chaos.stored_resources import resource, transaction_of
from chaos.waiting import REACTION_S, eventually
from cp.api.administration import versions
from dp.ports import free_ports
from mesh.admission.defaults import default_documents
from mesh.features import NEWEST, OLDEST, Feature, cluster_version, version_record
from mesh.records import LINK_STATUS, ZONE_PERMISSIONS
from mesh.records.links import LinkStatus
from mesh.records.permissions import Permissions
from tests.support.cp.worker import Api, ApiFactory
from tests.support.cp.zones.zone_side import names

FINISH = "/cluster/finish-upgrade"
SERVICE = {"kind": "MeshService", "name": "api"}
FILTER = {"type": "RequestHeaderModifier", "requestHeaderModifier": {"remove": ["authorization"]}}
OLD_ZONE = LinkStatus("north", connected=True, protocol="events", peer_version="0.6.0")


async def store_at(version: int, *stored: Any) -> MemoryStore:
    store = MemoryStore()
    await store.submit(transaction_of(version_record(version), *stored))
    return store


async def global_with(make_api: ApiFactory, version: int, link: LinkStatus, *stored: Any) -> Api:
    zone = {"type": "Zone", "name": link.zone}
    store = await store_at(version, mesh(), zone, LINK_STATUS.resource(link, link.zone), *stored)
    return await make_api(store, RAFTMESH_MODE="global")


async def upgrade_checks(api: Api) -> str:
    checks = (await api.get("/cluster/checks")).json["checks"]
    return "\n".join(check["message"] for check in checks if check["name"] == "upgrade")


async def put_route(api: Api, **backend: Any) -> Any:
    rule = {"matches": [{"method": "GET"}], "default": {"backendRefs": [SERVICE | {"port": 80} | backend]}}
    route = policy("MeshHTTPRoute", "r", to=[{"targetRef": SERVICE, "rules": [rule]}])
    return await api.put("/meshes/default/meshhttproutes/r", route)


async def test_global_finishes_only_after_its_zone_and_both_say_where_a_policy_begins_to_count(
    make_api: ApiFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    (port,) = free_ports(1)
    entry = {"targetRef": {"kind": "Mesh"}, "default": {"http": {"numRetries": 0}}}
    policies = (*default_documents("default", is_3_0=False), policy("MeshRetry", "zz-retry", to=[entry]))
    top = await make_api(
        await store_at(OLDEST, mesh(), *(resource(each, is_global=True) for each in policies)),
        RAFTMESH_MODE="global",
        RAFTMESH_MULTIZONE_GLOBAL_KDS_AUTH_TYPE="none",
        RAFTMESH_MULTIZONE_GLOBAL_KDS_GRPC_PORT=str(port),
    )
    east = await make_api(
        await store_at(OLDEST),
        RAFTMESH_MULTIZONE_ZONE_NAME="east",
        RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS=f"grpc://127.0.0.1:{port}",
    )

    def is_synced() -> bool:
        link = LINK_STATUS.get(top.worker.live.view, "east")
        return bool(link and link.peer_version and len(names(east, "MeshRetry")) == 2)

    await eventually(is_synced, within_s=REACTION_S)
    assert "delete it first on Global, where its name is zz-retry" in await upgrade_checks(east)
    on_global = await upgrade_checks(top)
    assert "default/zz-retry counts in each zone as soon as that zone has finished" in on_global
    assert f"zone east is at cluster version {OLDEST}" in on_global

    with monkeypatch.context() as patch:
        patch.setattr(versions, "INDEX_WAIT_S", 0.0)
        refused = await top.call("POST", FINISH)
    assert refused.status == 409 and f"zone east is at cluster version {OLDEST}" in refused.text
    assert cluster_version(top.worker.live.view) == OLDEST

    for api in (east, top):
        assert (await api.call("POST", FINISH)).json["version"] == NEWEST
    assert await upgrade_checks(top) == ""
    assert (await put_route(top, filters=[FILTER])).status == 201


@pytest.mark.parametrize(
    ("link", "refusal"),
    [
        (LinkStatus("north", protocol="events", peer_version="0.6.0"), "raftmesh zone remove north"),
        (LinkStatus("north", protocol="events", peer_cluster_version=NEWEST), ""),
        (LinkStatus("north", protocol="kds", peer_version="2.14.3"), ""),
        (LinkStatus("north"), ""),
    ],
)
async def test_a_disconnected_zone_blocks_global_if_it_had_not_finished_and_until_it_is_removed(
    make_api: ApiFactory, monkeypatch: pytest.MonkeyPatch, link: LinkStatus, refusal: str
) -> None:
    monkeypatch.setattr(versions, "INDEX_WAIT_S", 0.1)
    top = await global_with(make_api, OLDEST, link)
    if refusal:
        refused = await top.call("POST", FINISH)
        assert refused.status == 409 and refusal in refused.text
        assert (await top.delete("/zones/north")).status == 200
        await eventually(lambda: not LINK_STATUS.get(top.worker.live.view, "north"), within_s=REACTION_S)
    assert (await top.call("POST", FINISH)).json["version"] == NEWEST


async def test_global_refuses_a_field_that_an_older_zone_would_drop_and_names_its_missing_features(
    make_api: ApiFactory,
) -> None:
    top = await global_with(make_api, NEWEST, OLD_ZONE)
    refused = await put_route(top, filters=[FILTER])
    assert refused.status == 400
    assert "backendRefs[0].filters" in refused.text and "zone north is" in refused.text
    assert (await put_route(top)).status == 201
    warning = await upgrade_checks(top)
    assert (
        Feature.BACKEND_FILTERS.title in warning and "run `raftmesh cluster finish-upgrade` there" in warning
    )


async def test_an_older_zone_does_not_restrict_the_meshes_that_it_does_not_get(make_api: ApiFactory) -> None:
    permissions = ZONE_PERMISSIONS.resource(Permissions(meshes=("other",)), "north")
    top = await global_with(make_api, NEWEST, OLD_ZONE, permissions)
    assert (await put_route(top, filters=[FILTER])).status == 201
