"""Links over real gRPC connections."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import grpc.aio
import pytest

from chaos.stored_resources import resource
from chaos.waiting import REACTION_S, eventually
from cp.runtime.view.history import History
from kds.events import client, server
from kds.events.link import EventLink
from kds.events.position import read
from kds.port import CallRefused
from mesh.records import CLUSTER_ID, CONFIRMATION, LINK_POSITION, ZONE_PERMISSIONS
from mesh.records.links import Allowed
from mesh.records.permissions import Permissions
from raftstore.types import Delete, Key, Put, Txn
from tests.support.kds.events.clusters import MESH, TestCluster, cluster, dataplane, difference, timeout


@asynccontextmanager
async def served(one: TestCluster) -> AsyncIterator[grpc.aio.Channel]:
    """A channel to a Global that takes the zone's name from the metadata."""

    @asynccontextmanager
    async def admit(context: Any) -> AsyncIterator[EventLink]:
        zone = dict(context.invocation_metadata()).get("zone")
        if zone is None:
            raise CallRefused("UNAUTHENTICATED", "zone token: missing")
        yield one.link(zone, is_global=True)

    made = grpc.aio.server()
    server.register(made, admit)
    port = made.add_insecure_port("127.0.0.1:0")
    await made.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield channel
    await made.stop(None)


async def test_policies_sync_to_the_zone_and_dataplanes_sync_to_global() -> None:
    async with cluster("global") as one, cluster("east") as zone, served(one) as channel:
        await one.write(MESH, timeout("t1"))
        link = zone.link("east", is_global=False)
        running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
        await eventually(lambda: not difference(one, zone, "east"), within_s=REACTION_S)
        await zone.write(dataplane("web-1"))
        await one.write(timeout("t2"), delete=[timeout("t1")])
        await eventually(lambda: not difference(one, zone, "east"), within_s=REACTION_S)
        assert [each.display_name for each in zone.live.view.list("MeshTimeout")] == ["t2"]
        assert [each.zone for each in one.live.view.list("Dataplane")] == ["east"]
        assert link.status().problems == ()
        running.cancel()


async def test_the_zone_receives_the_reason_when_global_rejects_its_token() -> None:
    async with cluster("global") as one, cluster("east") as zone, served(one) as channel:
        with pytest.raises(client.Ended, match="zone token"):
            await client.run(channel, zone.link("east", is_global=False))


async def test_connecting_to_a_global_without_the_event_service_raises_not_supported() -> None:
    async with cluster("east") as zone:
        made = grpc.aio.server()
        port = made.add_insecure_port("127.0.0.1:0")
        await made.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            link = zone.link("east", is_global=False)
            await zone.write(
                resource({"type": "Config", "name": LINK_POSITION.key("east").name, "config": "{}"})
            )
            with pytest.raises(client.NotSupported):
                await client.run(channel, link)
            # From now on, copies are written without a position.
            await link.forget_position()
            await eventually(
                lambda: zone.live.view.get(*LINK_POSITION.key("east")) is None, within_s=REACTION_S
            )
        await made.stop(None)


@pytest.mark.slow
async def test_digest_comparison_on_an_idle_link_does_not_wait_for_the_next_bookmark() -> None:
    """The questions, answers and acknowledgements of an idle link are sent at once."""
    async with cluster("global") as one, cluster("east") as zone, served(one) as channel:
        index = await one.write(MESH, *(timeout(f"t{number}") for number in range(100)))
        for link in (zone.link("east", is_global=False) for _ in range(2)):
            running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
            await eventually(lambda link=link: link.status().received_position >= index, within_s=REACTION_S)
            await eventually(
                lambda: not difference(one, zone, "east"), within_s=REACTION_S
            )  # the view follows the store
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            zone.cluster = replace(zone.cluster, release="2")


async def test_a_global_that_lost_its_store_causes_no_deletions_in_the_zone() -> None:
    """Without certificates, a control plane that starts with an empty disk has the same cluster id as before."""
    async with cluster("east") as zone:
        for names in (("t1", "t2"), ("t3",)):
            async with cluster("global") as one, served(one) as channel:
                await one.write(MESH, *map(timeout, names))
                link = zone.link("east", is_global=False)
                running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
                await eventually(lambda link=link: link.status().received_position, within_s=REACTION_S)
                await eventually(lambda names=names: set(names) <= shown(zone), within_s=REACTION_S)
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)
        assert shown(zone) == {"t1", "t2", "t3"}
        assert [(held.kind, held.deleted) for held in link.status().held] == [("MeshTimeout", 2)]


async def test_a_global_that_lost_its_store_cannot_overwrite_a_zone_mesh_until_confirmed() -> None:
    """Its new mesh has no mTLS, and other keys."""
    mtls = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
    before = resource({"type": "Mesh", "name": "default", "mtls": mtls}, is_global=True)

    def encrypts() -> bool:
        mesh = zone.live.view.get("Mesh", "", "default")
        return mesh is not None and mesh.spec.enabled_ca is not None

    async with cluster("east") as zone:
        for number, mesh in enumerate((before, MESH, MESH)):
            id = resource(CLUSTER_ID.document(str(min(number, 1))), is_global=True)
            async with cluster("global") as one, served(one) as channel:
                await one.write(id, mesh, timeout(f"t{number}"))
                link = zone.link("east", is_global=False)
                running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
                await eventually(lambda number=number: f"t{number}" in shown(zone), within_s=REACTION_S)
                assert encrypts()
                assert ("Config" in {each.kind for each in link.status().held}) is (number > 0)
                if number == 2:
                    await eventually(lambda link=link: link.session.receiver.is_settled, within_s=REACTION_S)
                    await zone.write(
                        resource(CONFIRMATION.document(Allowed().with_all(link.status().held), "east"))
                    )
                    await eventually(lambda: not encrypts(), within_s=REACTION_S)
                    await eventually(lambda link=link: not link.status().held, within_s=REACTION_S)
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)


def shown(zone: TestCluster) -> set[str]:
    return {each.display_name for each in zone.live.view.list("MeshTimeout")}


async def test_zone_resources_are_synced_again_to_a_recreated_mesh() -> None:
    """Though the zone does not learn that it was deleted, because the log of Global does not reach back."""
    async with cluster("global") as one, cluster("east") as zone, served(one) as channel:
        await one.write(MESH)
        await zone.write(dataplane("web-1"))
        for _ in range(2):
            link = zone.link("east", is_global=False)
            running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
            await eventually(
                lambda: one.live.view.list("Dataplane") and zone.live.view.list("Mesh"), within_s=REACTION_S
            )
            await eventually(lambda link=link: link.status().received_position, within_s=REACTION_S)
            assert not difference(one, zone, "east")
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            await one.write(delete=[MESH, *one.live.view.list("Dataplane")])
            await one.write(MESH)
            one.live.history = History(one.live.view)


async def test_resources_over_the_zone_budget_sync_once_it_is_raised() -> None:
    """No event brings it again, so the next connection compares."""
    async with cluster("east") as zone, cluster("global") as one, served(one) as channel:
        await one.write(MESH)
        for limit in (1, 2):
            await one.write(resource(ZONE_PERMISSIONS.document(Permissions(max_resources=limit), "east")))
            link = zone.link("east", is_global=False)
            running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
            if limit == 1:
                await eventually(lambda: read(one.live.view, "east")[0].cluster, within_s=REACTION_S)
                await zone.write(dataplane("a"), dataplane("b"))
                await eventually(lambda: read(one.live.view, "east")[0].has_deferred, within_s=REACTION_S)
            await eventually(
                lambda limit=limit: one.live.view.count("Dataplane") == limit, within_s=REACTION_S
            )
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def test_a_zone_stays_closed_by_the_policies_that_a_restarted_global_cannot_decode() -> None:
    deny = {"deny": [{"spiffeID": {"type": "Exact", "value": "spiffe://default/guest"}}]}
    document = {"type": "MeshTrafficPermission", "name": "p", "spec": {"rules": [{"default": deny}]}}
    denial = resource(document, is_global=True)
    keys = [Key(*denial.key), Key("MeshTLS", "default", "p")]
    damaged = (
        b'{"spec": {"rules": [{"default": {"deny": 5, "mode": 5}}]}, "labels": {"kuma.io/origin": "global"}}'
    )
    async with cluster("global") as before, cluster("east") as zone:
        async with served(before) as channel:
            await before.write(MESH, denial)
            running = asyncio.ensure_future(
                client.run(channel, zone.link("east", is_global=False), [("zone", "east")])
            )
            await eventually(lambda: not difference(before, zone, "east"), within_s=REACTION_S)
            running.cancel()
        await before.store.submit(Txn(tuple(Put(key, damaged) for key in keys)))

        after = TestCluster("global", before.store)
        following = asyncio.ensure_future(after.live.run())
        await after.write(timeout("t1"))
        # A snapshot has no earlier version.
        after.live.view, _ = after.live.view.with_changes(after.live.index, [(denial.key, None)])
        after.live.history = History(after.live.view)
        async with served(after) as channel:
            link = zone.link("east", is_global=False)
            running = asyncio.ensure_future(client.run(channel, link, [("zone", "east")]))
            await eventually(lambda: zone.live.view.count("MeshTimeout") == 1, within_s=REACTION_S)
            await after.write(timeout("t2"))  # it follows the end of the comparison
            await eventually(lambda: zone.live.view.count("MeshTimeout") == 2, within_s=REACTION_S)
            assert [copy.spec for copy in zone.live.view.list(denial.kind)] == [denial.spec]
            assert [copy.spec.rules[0].default.mode for copy in zone.live.view.list("MeshTLS")] == ["Strict"]

            await after.store.submit(Txn(tuple(map(Delete, keys))))
            await eventually(
                lambda: not any(zone.live.view.list(key.kind) for key in keys), within_s=REACTION_S
            )
            running.cancel()
        following.cancel()
