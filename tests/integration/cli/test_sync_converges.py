"""`raftmesh sync` and `apply` keep what the control plane maintains, for every kind, while its controllers run."""

import asyncio
import random

import pytest
import yaml

from chaos.builders import dataplane, mesh_service
from chaos.stored_resources import transaction_of
from chaos.waiting import eventually
from cp.services import ingresses
from mesh.documents.codec import to_document
from mesh.kinds.services.slots import SLOTS_LABEL
from mesh.registry import KINDS
from mesh.resource import IDENTITY_SERVICE
from raftmesh.cli.sync import command
from tests.support.examples import examples

pytestmark = pytest.mark.slow
MESH = {"type": "Mesh", "name": "default", "meshServices": {"mode": "Everywhere"}}
# The service `backend` selects instances that the folder does not have.
SERVICE = examples()["MeshService"]
INBOUNDS = [
    {"port": 80, "tags": {"kuma.io/service": "stock"}, "serviceProbe": {"tcp": {}}},
    {"port": 81, "tags": {"kuma.io/service": "cart"}},
]
HOST = dataplane("host", networking={"inbound": INBOUNDS})
NEEDED = ("Mesh", "MeshIdentity", "MeshService", "ZoneIngress")


def instance(number):
    labels = {"app": "backend", "kuma.io/workload": "shop"}
    return dataplane(f"shop-{number}", 8080, service="shop", address=f"10.0.1.{number}", labels=labels)


def write(folder, documents):
    (folder / "mesh.yaml").write_text(yaml.safe_dump_all(documents))


async def run_instances(api, count):
    """Leave this many instances, and wait until the controllers have followed."""
    for number in range(3):
        path = f"/meshes/default/dataplanes/shop-{number}"
        await (api.put(path, instance(number)) if number < count else api.delete(path))

    def has_followed():
        view = api.worker.live.view
        service, ingress = (
            view.get("MeshService", "default", "backend"),
            view.get("ZoneIngress", "", "ingress-1"),
        )
        offered = sum(
            each.instances
            for each in (ingress.spec.available_services if ingress else ())
            if each.tags["kuma.io/service"] == "shop"
        )
        is_counted = (
            service.status and service.status.vips and service.status.dataplane_proxies.total == count
        )
        return is_counted and (ingress is None or offered == count)

    await eventually(has_followed, poll_s=0.02)


def users_writes(api, since):
    return [
        commit for commit in api.worker.live.history.after(since) if commit.events[0].actor.endswith("admin")
    ]


@pytest.mark.parametrize("seed", range(3))
async def test_a_second_sync_changes_nothing(make_api, cli, tmp_path, monkeypatch, seed):
    monkeypatch.setattr(ingresses, "PAUSE_S", 0.0)
    rng, api = random.Random(seed), await make_api(generate=True)
    kinds = examples() | {"Mesh": MESH}
    assert kinds.keys() >= {kind.name for kind in KINDS.values() if kind.path and not kind.read_only}
    kinds["MeshIdentity"]["spec"]["spiffeID"] = {"path": "/service/{{ .Service }}"}
    del kinds["Zone"]  # only Global has these
    documents = [
        HOST,
        *(each for kind, each in kinds.items() if not seed or kind in NEEDED or rng.random() < 0.5),
    ]
    rng.shuffle(documents)

    async def converges():
        ran = await cli("sync", str(tmp_path), "--yes", api=api)
        assert ran.status == 0, ran.err
        for count in (rng.randint(1, 3), 0):
            await run_instances(api, count)
            index = api.worker.live.index
            checked = await cli("sync", str(tmp_path), "--check", api=api)
            assert checked.status == 0 and "drift" not in checked.out, checked.out
            again = await cli("sync", str(tmp_path), api=api)
            assert again.out.endswith(f"0 created, 0 updated, 0 deleted, {len(documents)} unchanged\n")
            assert not users_writes(api, index)

    write(tmp_path, documents)
    await converges()
    # A folder that was made from the output of `get` has the maintained fields, whose values then change.
    await run_instances(api, 2)
    view = api.worker.live.view
    assert SLOTS_LABEL in view.get("MeshService", "default", "backend").labels
    documents = [
        to_document(view.get(each["type"], each.get("mesh", ""), each["name"])) for each in documents
    ]
    write(tmp_path, documents)
    await converges()


async def test_apply_keeps_the_maintained_fields(make_api, cli, tmp_path):
    api = await make_api(generate=True)
    write(tmp_path, [MESH, SERVICE])
    await cli("apply", "-f", str(tmp_path), api=api)
    await run_instances(api, 1)
    before = api.worker.live.view.get("MeshService", "default", "backend")
    assert before.spec.state == "Available" and before.spec.identities

    written = await api.put("/meshes/default/meshservices/backend", SERVICE | {"labels": {"team": "shop"}})
    after = api.worker.live.at(written.index)[1].get(*before.key)
    assert (after.spec, after.status, after.labels["team"]) == (before.spec, before.status, "shop")


async def test_a_document_can_replace_a_generated_service(make_api, cli, tmp_path):
    api = await make_api(generate=True)
    await api.put("/meshes/default", MESH)
    await api.put("/meshes/default/dataplanes/shop-0", instance(0))
    await eventually(lambda: api.worker.live.view.get("MeshService", "default", "shop"))
    write(tmp_path, [mesh_service("shop", 8080)])
    assert (await cli("sync", str(tmp_path), "--adopt", api=api)).status == 0
    assert (await cli("sync", str(tmp_path), "--check", api=api)).status == 0


async def test_a_host_keeps_its_identity_service(api, cli, tmp_path):
    await api.mesh()
    await api.put("/meshes/default/dataplanes/host", HOST | {"labels": {IDENTITY_SERVICE: "stock"}})
    write(tmp_path, [HOST])
    assert (await cli("sync", str(tmp_path), "--adopt", api=api)).status == 0
    assert api.worker.live.view.get("Dataplane", "default", "host").labels[IDENTITY_SERVICE] == "stock"


async def test_a_write_of_the_control_plane_during_a_sync_is_no_conflict(api, cli, tmp_path, monkeypatch):
    await api.mesh()
    write(tmp_path, [SERVICE])
    await cli("sync", str(tmp_path), api=api)
    stored = to_document(api.worker.live.view.get("MeshService", "default", "backend"))
    stored["spec"]["state"] = "Available"
    loop, confirm = asyncio.get_running_loop(), command.confirm_harm

    def confirm_late(*arguments):
        asyncio.run_coroutine_threadsafe(api.store.submit(transaction_of(stored)), loop).result()
        confirm(*arguments)

    monkeypatch.setattr(command, "confirm_harm", confirm_late)
    write(tmp_path, [SERVICE | {"labels": {"team": "shop"}}])
    ran = await cli("sync", str(tmp_path), api=api)
    assert ran.status == 0, ran.err
    service = api.worker.live.view.get("MeshService", "default", "backend")
    assert (service.spec.state, service.labels["team"]) == ("Available", "shop")
