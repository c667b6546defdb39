"""After a restore of Global or of a zone nothing goes backwards, and a name stays with its cluster (ADR 69)."""

from __future__ import annotations

from typing import Any

import pytest

from chaos.stored_resources import resource, transaction_of
from cp.zones import claims, zone_side
from cp.zones.claims import is_connected, waiting_rival
from dp.ports import free_ports
from kds.link_status import link_of
from kds.takeover import why_refused
from mesh.view import View
from raftstore.limits import RESTORE_EPOCH_GAP
from raftstore.service.in_memory import MemoryStore
from raftstore.state.records import State
from tests.cp.cli.conftest import Cli, cli  # noqa: F401
from tests.cp.conftest import Api, ApiFactory
from tests.cp.zones.kuma_client import DATAPLANE, Zone, connected, until
from tests.cp.zones.test_zone_side import names, permission

PERMISSIONS = "MeshTrafficPermission"


class Clusters:
    """Starts Global and zones, empty or from the state of an earlier one."""

    def __init__(self, make_api: ApiFactory) -> None:
        self._make_api = make_api
        (self._port,) = free_ports(1)

    async def global_(self, store: MemoryStore | None = None) -> Api:
        return await self._make_api(
            store,
            RAFTMESH_MODE="global",
            RAFTMESH_MULTIZONE_GLOBAL_KDS_AUTH_TYPE="none",
            RAFTMESH_MULTIZONE_GLOBAL_KDS_GRPC_PORT=str(self._port),
        )

    async def zone(self, name: str, store: MemoryStore | None = None) -> Api:
        address = f"grpc://127.0.0.1:{self._port}"
        return await self._make_api(
            store, RAFTMESH_MULTIZONE_ZONE_NAME=name, RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS=address
        )


@pytest.fixture
def clusters(make_api: ApiFactory, monkeypatch: pytest.MonkeyPatch) -> Clusters:
    for name, seconds in (("LEADER_S", 0.05), ("RETRY_S_MIN", 0.1), ("RETRY_S_MAX", 0.3)):
        monkeypatch.setattr(zone_side, name, seconds)
    monkeypatch.setattr(claims, "RIVAL_S", 0.0)
    return Clusters(make_api)


def view(api: Api) -> View:
    return api.worker.live.view


def restored(backup: State) -> MemoryStore:
    return MemoryStore(state=backup.at(backup.index + RESTORE_EPOCH_GAP, backup.term))


async def stopped(api: Api) -> None:
    await api.worker.stop()
    api.worker._stops.clear()  # the fixture stops it again


async def allow(top: Api, name: str, action: str = "Allow") -> None:
    assert (
        await top.put(f"/meshes/default/meshtrafficpermissions/{name}", permission(name, action))
    ).status < 300


async def test_zones_keep_what_a_restored_global_has_lost_until_its_plan_is_confirmed(
    clusters: Clusters,
    cli: Cli,  # noqa: F811
) -> None:
    top = await clusters.global_()
    await top.mesh()
    await allow(top, "wide")
    east, kuma = await clusters.zone("east"), Zone(top, "kuma")
    await top.put("/zone-links/kuma/takeover", {})
    async with connected(kuma):
        await until(lambda: names(east, PERMISSIONS) and kuma.live.view.list(PERMISSIONS))
        backup = top.store.state
        await top.delete("/meshes/default/meshtrafficpermissions/wide")
        await allow(top, "deny", "Deny")
        await until(
            lambda: (
                names(east, PERMISSIONS)
                == {"deny"}
                == {each.display_name for each in kuma.live.view.list(PERMISSIONS)}
            )
        )
    await stopped(top)

    top = await clusters.global_(restored(backup))
    await allow(top, "anew")
    new = await clusters.zone("new")
    await kuma.put(DATAPLANE)
    async with connected(kuma):
        await until(lambda: view(top).list("Dataplane") and "is new" in why_refused(view(top), "new"))
        await until(lambda: (link := link_of(view(top), "east")) and link.held_by_peer)
        assert names(east, PERMISSIONS) == {"deny", "anew"} and not view(new).list("Mesh")
        assert [each.display_name for each in kuma.live.view.list(PERMISSIONS)] == ["deny"]
        checks = (await top.get("/cluster/checks")).json["checks"]
        assert any("the link of east holds 2 differences" in each["message"] for each in checks)
        assert 'zone_link_changes_held{zone="east"} 2.0' in (await top.get("/metrics")).text
        assert (await top.put("/zone-links/east/confirmation", {"plan": "another"})).status == 409

        plan = await cli("zone", "confirm", api=top)
        assert f"+ {PERMISSIONS} default/wide" in plan.out and f"- {PERMISSIONS} default/deny" in plan.out
        assert "zone kuma cannot hold differences" in plan.out and "nothing was written" in plan.out
        assert (await cli("zone", "confirm", "--yes", api=top)).status == 0
        await until(lambda: names(east, PERMISSIONS) == names(new, PERMISSIONS) == {"wide", "anew"})
        await until(lambda: len(kuma.live.view.list(PERMISSIONS)) == 2)


def ingress(*services: str) -> Any:
    networking = {"address": "10.0.0.1", "port": 1, "advertisedAddress": "10.0.0.1", "advertisedPort": 1}
    offers = [{"tags": {"kuma.io/service": each}, "instances": 1, "mesh": "default"} for each in services]
    document = {"type": "ZoneIngress", "name": "i", "networking": networking, "availableServices": offers}
    return transaction_of(resource(document, "east"))


def offered(api: Api) -> set[str]:
    return {each.service for found in view(api).list("ZoneIngress") for each in found.spec.available_services}


async def test_a_name_stays_with_its_cluster_until_the_operator_gives_it_to_another(
    clusters: Clusters,
    cli: Cli,  # noqa: F811
) -> None:
    top = await clusters.global_()
    await top.mesh()
    real = await clusters.zone("east")
    await real.store.submit(ingress("old"))
    await until(lambda: offered(top) and view(real).list("Mesh"))
    backup = real.store.state
    await real.store.submit(ingress("old", "late"))
    await until(lambda: "late" in offered(top))

    await stopped(real)
    copy = await clusters.zone("east")
    await until(lambda: "is another one" in waiting_rival(view(top), "east"))
    await stopped(copy)
    successor = await clusters.zone("east", restored(backup))
    await allow(top, "for-guests")
    await until(lambda: names(successor, PERMISSIONS) and "restored" in waiting_rival(view(top), "east"))
    assert not view(copy).list("Mesh")

    real = await clusters.zone("east", MemoryStore(state=real.store.state))
    await until(lambda: is_connected(view(top), "east") and names(real, PERMISSIONS))
    await stopped(real)
    await until(lambda: waiting_rival(view(top), "east"))
    assert "nothing to confirm" in (await cli("zone", "confirm", "--yes", api=top)).out  # only by name
    assert (await cli("zone", "confirm", "east", "--yes", api=top)).status == 0

    # The restored zone knows fewer services. Global keeps them until its proxies are back.
    await until(lambda: (link := link_of(view(top), "east")) and link.held)
    await successor.store.submit(ingress("new"))
    await until(lambda: offered(top) == {"old", "late", "new"})
    await successor.store.submit(ingress("old", "late", "new"))
    await until(lambda: (link := link_of(view(top), "east")) and not link.held)
    await successor.store.submit(ingress("new"))
    await until(lambda: offered(top) == {"new"})
