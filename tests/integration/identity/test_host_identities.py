"""Which of its services names a host: when it is new, when it gets another, when it returns, and after an upgrade."""

import pytest

from chaos.waiting import eventually
from mesh.admission.host_identities import identity_service
from mesh.features import version_record
from mesh.records import HOST_IDENTITIES
from mesh.resource import IDENTITY_SERVICE
from mesh.transactions import put_of
from raftstore.types import Txn
from tests.support.cli.running import Cli
from tests.support.cp.worker import Api


@pytest.fixture(autouse=True)
async def _mesh(api: Api, cli: Cli) -> None:
    await api.mesh()
    assert (await cli("mesh", "init", api=api)).status == 0


def host(name: str, *services: str, labels: dict[str, str] | None = None) -> dict:
    inbounds = [
        {"port": 8000 + n, "tags": {"kuma.io/service": service}} for n, service in enumerate(services)
    ]
    networking = {"address": "10.0.0.1", "inbound": inbounds}
    return {
        "type": "Dataplane",
        "mesh": "default",
        "name": name,
        "labels": labels or {},
        "networking": networking,
    }


async def named(api: Api, name: str, *services: str, labels: dict[str, str] | None = None) -> str:
    written = await api.put(f"/meshes/default/dataplanes/{name}", host(name, *services, labels=labels))
    assert written.status in (200, 201), written.text
    return identity_service(api.worker.live.view.get("Dataplane", "default", name))


async def leave(api: Api, name: str, *, entries: int) -> None:
    async def is_recorded() -> bool:
        return len(HOST_IDENTITIES.get(api.worker.live.view, "default") or ()) == entries

    await eventually(is_recorded, "the identity is recorded")
    assert (await api.delete(f"/meshes/default/dataplanes/{name}")).status == 200


async def set_version(api: Api, version: int) -> None:
    await api.store.submit(Txn(writes=(put_of(version_record(version)),)))
    await api.get("/meshes?consistency=linearizable")


async def test_a_new_host_is_named_after_its_workload_its_name_or_its_first_service(api: Api) -> None:
    assert await named(api, "h1", "app", "agent") == "app"
    assert await named(api, "app-1", "agent", "app") == "app"
    assert await named(api, "h2", "agent", "app", labels={"kuma.io/workload": "app"}) == "app"


async def test_a_service_in_front_changes_neither_this_host_nor_others(api: Api) -> None:
    assert await named(api, "h1", "app") == await named(api, "h1", "agent", "app") == "app"
    await leave(api, "h1", entries=1)
    assert await named(api, "h1", "aaa", "agent", "app") == "app"
    assert await named(api, "h2", "agent", "app") == "agent"


async def test_hosts_from_before_the_upgrade_and_their_successors_keep_their_identity(api: Api) -> None:
    await set_version(api, 6)
    assert await named(api, "app-1", "app", "agent") == "agent"
    assert await named(api, "app-3", "app") == "app"
    await set_version(api, 7)
    await leave(api, "app-1", entries=1)
    assert (
        await named(api, "app-1", "app", "agent")
        == await named(api, "app-1", "app", "agent", "aaa")
        == "agent"
    )
    assert await named(api, "app-2", "app", "agent") == "agent"
    assert await named(api, "app-3", "app", "agent") == "app"
    await leave(api, "app-3", entries=2)
    assert await named(api, "app-3", "app", "agent") == "app"


async def test_the_label_chooses_among_the_services_of_the_host_only(api: Api) -> None:
    assert await named(api, "h1", "app", "db", labels={IDENTITY_SERVICE: "db"}) == "db"
    refused = await api.put(
        "/meshes/default/dataplanes/h1", host("h1", "app", labels={IDENTITY_SERVICE: "db"})
    )
    assert (refused.status, IDENTITY_SERVICE in refused.text) == (400, True)
