"""A zone's audit trail has the changes by Global's users, under their names."""

import time

from chaos.stored_resources import resource
from chaos.waiting import eventually
from cp.runtime.provenance import ACTOR
from cp.trail.marking import marked
from dp.ports import free_ports
from mesh.transactions import put_of
from raftstore.codec import encode_batch
from raftstore.types import Txn
from tests.support.cp.trail import put_timeout, revisions, timeout
from tests.support.cp.worker import Api, ApiFactory


async def has(zone: Api, count: int) -> None:
    async def arrived() -> bool:
        return zone.worker.live.view.count("MeshTimeout") == count

    await eventually(arrived, f"the zone has {count} policies", 20)


async def test_copies_have_the_author_and_reason_of_their_originals(make_api: ApiFactory) -> None:
    (port,) = free_ports(1)
    global_ = await make_api(
        RAFTMESH_MODE="global",
        RAFTMESH_MULTIZONE_GLOBAL_KDS_AUTH_TYPE="none",
        RAFTMESH_MULTIZONE_GLOBAL_KDS_GRPC_PORT=str(port),
    )
    await global_.mesh()
    await put_timeout(global_, "early")
    zone = await make_api(
        RAFTMESH_MULTIZONE_ZONE_NAME="east", RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS=f"grpc://127.0.0.1:{port}"
    )
    await has(zone, 1)

    # One entry of Global's log with three transactions, and more entries before the zone can write the first.
    store, view = global_.store, global_.worker.live.view
    for origins in (
        [("ada", "a", 1), (ACTOR, "own", 1), ("bob", "b", 1)],
        [("ada", "a", 2)],
        [("ada", "a", 3)],
    ):
        txns = [
            Txn(
                (put_of(resource(timeout(name, seconds), is_global=True)),),
                (),
                actor,
                f"{name}{seconds}",
                "why",
            )
            for actor, name, seconds in origins
        ]
        txns = [marked(txn, view, witness=1, is_zone=False) for txn in txns]
        applied = store.machine.apply(store.state.index + 1, 1, encode_batch(int(time.time() * 1000), txns))
        store.events.publish(applied.index, applied.events, store.state, 0, applied.revisions)
    await has(zone, 4)
    await put_timeout(global_, "last", reason="the reason")
    await has(zone, 5)

    copies = await revisions(zone, kind="MeshTimeout")
    assert [(each.actor, each.cause, each.changes[0].key.name.split("-")[0]) for each in copies] == [
        ("mesh-system:global", "", "early"),
        ("ada", "why", "a"),
        ("bob", "why", "b"),
        ("ada", "why", "a"),
        ("ada", "why", "a"),
        ("mesh-system:admin", "the reason", "last"),
    ]
    assert all(each.copied_by and len(each.changes) == 1 for each in copies)
    assert b'"2s"' in copies[4].changes[0].before
    assert not [each for each in await revisions(global_) if each.copied_by]

    assert (await global_.delete("/meshes/default")).status == 200
    await has(zone, 0)
    deletions = await revisions(zone, kind="MeshTimeout", after=copies[-1].index)
    assert [(each.actor, change.is_deleted) for each in deletions for change in each.changes] == 5 * [
        ("mesh-system:admin", True)
    ]
