"""Two Envoys of one proxy are connected while one replaces the other. In virtual time."""

import asyncio
from dataclasses import replace

import pytest
from msgspec import structs

from cp.proxies.lifecycle.listening import Listening
from cp.proxies.lifecycle.presence import newest_replaced
from cp.proxies.lifecycle.served_proxies import HANDOVER_S
from mesh.instance_status import InstanceStatus, OldEnvoy
from mesh.kinds.base import required
from mesh.proxies.readiness import NONE_CLOSED, closed_ports_in
from tests.support.cp.proxies.world import Client, World, node
from tests.support.virtualtime import run
from xds.config_source import NodeInfo

OLD = node(service="old", runId="a" * 32)
NEW = replace(node(service="new", runId="b" * 32, predecessors=["a" * 32]), version="1.40.2")


async def connect(world: World, who: NodeInfo, at: int = 0) -> Client:
    client = world.connect_as(who, at)
    await asyncio.sleep(1)
    assert client.is_open
    return client


def service(world: World) -> str:
    dataplane = world.dataplane()
    assert dataplane is not None
    return str(dataplane.spec.networking.inbound[0].tags["kuma.io/service"])


@pytest.mark.parametrize("at", [0, 1])
def test_reconnect_and_exit_of_a_replaced_envoy_do_not_rewrite_the_dataplane(at: int) -> None:
    async def story() -> None:
        async with World(2) as world:
            old = await connect(world, OLD)
            await connect(world, NEW)
            index = world.live.index
            old.cut()
            old = await connect(world, OLD, at)
            old.cut()
            await asyncio.sleep(1)
            assert (service(world), world.live.index) == ("new", index)
            world.check()

    run(story())


@pytest.mark.parametrize("at", [0, 1])
@pytest.mark.parametrize("order", [(NEW, OLD), (OLD, NEW)], ids=["new-first", "old-first"])
def test_the_new_envoy_is_recorded_if_the_old_one_reconnects_at_the_same_time(
    order: tuple[NodeInfo, NodeInfo], at: int
) -> None:
    async def story() -> None:
        async with World(2) as world:
            (await connect(world, OLD)).cut()
            await asyncio.sleep(1)
            first, second = world.connect_as(order[0]), world.connect_as(order[1], at)
            await asyncio.sleep(1)
            assert first.is_open and second.is_open
            assert service(world) == "new"
            world.check()

    run(story())


@pytest.mark.parametrize("at", [0, 1])
def test_dataplane_reverts_to_the_old_envoy_if_its_replacement_disconnects(at: int) -> None:
    async def story() -> None:
        async with World(2) as world:
            new = await connect(world, NEW)
            await connect(world, OLD, at)
            new.cut()
            await asyncio.sleep(1)
            assert service(world) == "old"
            world.check()

    run(story())


@pytest.mark.parametrize("at", [0, 1])
def test_an_old_envoy_does_not_bring_back_a_proxy_that_has_stopped(at: int) -> None:
    async def story() -> None:
        async with World(2) as world:
            old = await connect(world, OLD, at)
            new = await connect(world, NEW)
            insight = required(world.insight())
            instance = InstanceStatus(old_envoys=(OldEnvoy(run_id="a" * 32),))
            stream = structs.replace(insight.spec.subscriptions[-1], instance=instance, state="goodbye")
            await world.log.submit(newest_replaced(insight, stream, "proxy deregistered").transaction())
            await asyncio.sleep(1)
            new.cut()
            await asyncio.sleep(30)
            assert world.dataplane() is None or service(world) == "new"
            old.cut()
            await world.until(lambda: world.dataplane() is None)

    run(story())


def test_inbound_ports_stay_available_if_the_new_envoy_connects_while_the_old_is_disconnected() -> None:
    async def story() -> None:
        async with World() as world:
            (await connect(world, OLD)).cut()
            await asyncio.sleep(1)
            await connect(world, NEW)
            assert closed_ports_in(None, world.insight()) == NONE_CLOSED

    run(story())


def test_ports_nacked_by_a_replacement_envoy_are_marked_closed_only_after_the_handover() -> None:
    async def story() -> None:
        async with World() as world:
            await connect(world, OLD)
            new = await connect(world, NEW)
            refusing = Listening(has_started=True, has_responded=True, refused=frozenset({10000}))
            world.replicas[0].registrar.listens(new.stream.peer, refusing)
            await asyncio.sleep(1)
            assert 10000 not in closed_ports_in(None, world.insight())
            await asyncio.sleep(HANDOVER_S)
            assert 10000 in closed_ports_in(None, world.insight())

    run(story())
