"""The debug mode of derivation: what is right is left alone, what went stale is found, named and counted."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
import pytest

from chaos.builders import TRANSPARENT, dataplane, mesh
from chaos.fake_envoy import Connection as Client
from chaos.fake_envoy import FakeEnvoy
from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from cp.observability.config_audit import Auditor
from cp.proxies.lifecycle.connections import Connections
from cp.runtime.metrics import Metrics
from mesh.view import Changes
from tests.support.xds.envoy.audit import API, changed, snapshot_of, world
from tests.support.xds.envoy.worlds import node, resource
from xds.envoy.proxies.audit import Difference, audit
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.types import CLUSTER


@asynccontextmanager
async def connected(
    source: DerivedConfigSource, connections: Connections, name: str = "web"
) -> AsyncIterator[None]:
    server = ListeningAdsServer(source, admit_all(), observers=[connections])
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{await server.start('127.0.0.1:0')}")
    client = Client(FakeEnvoy(f"default.{name}"), channel, {})
    await client.until(lambda envoy: API in envoy.resources.get(CLUSTER, {}))
    try:
        yield
    finally:
        await client.close()
        await channel.close(None)
        await server.stop(0)


async def test_audit_regenerates_xds_with_the_worker_settings_and_finds_no_false_difference() -> None:
    of_3_0, connections = resource(mesh(compatibility="3.0")), Connections()
    view, _ = world().with_changes(2, [(of_3_0.key, of_3_0)])
    source = DerivedConfigSource(view, later=asyncio.get_running_loop().call_soon, restrict_outbound=False)
    assert audit(view, node("web"), "", snapshot_of(DerivedConfigSource(view, restrict_outbound=False)))
    async with connected(source, connections):
        assert await Auditor(lambda mesh: source, connections, "", Metrics(), 1.0).check_next() == []


async def test_audit_reports_and_counts_xds_resources_left_stale_by_a_missed_event(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """A derivation that reads what is not recorded does not hear of it: as if it were not told."""
    view, metrics, connections = world(), Metrics(), Connections()
    source = DerivedConfigSource(view, later=asyncio.get_running_loop().call_soon)
    auditor = Auditor(lambda mesh: source, connections, "", metrics, 1.0)
    assert await auditor.check_next() == []  # nobody is connected
    async with connected(source, connections):
        assert await auditor.check_next() == []
        newer, _ = changed(view)
        source.advance(newer, Changes.none())
        with caplog.at_level(logging.ERROR, logger="cp.observability.config_audit"):
            found = await auditor.check_next()
    assert Difference(CLUSTER, API, "stale") in found
    assert f"Cluster {API} (stale)" in caplog.text
    text = (await metrics.expose_in_thread()).decode()
    assert "xds_consistency_checks_total 2.0" in text
    assert f"xds_consistency_differences_total {len(found)}.0" in text


async def test_audit_skips_a_disconnected_proxy() -> None:
    """It keeps what it had when it left, and a round over many proxies takes long."""
    view, connections = world(dataplane("web-2", 8080, networking=TRANSPARENT)), Connections()
    source = DerivedConfigSource(view, later=asyncio.get_running_loop().call_soon)
    auditor = Auditor(lambda mesh: source, connections, "", Metrics(), 1.0)
    async with connected(source, connections):
        async with connected(source, connections, "web-2"):
            assert len(connections) == 2
            assert await auditor.check_next() == []  # a round over both has begun
        while len(connections) == 2:
            await asyncio.sleep(0.01)
        view, changes = changed(view)
        source.advance(view, changes)
        assert await auditor.check_next() == []
        assert await auditor.check_next() == []


async def test_audit_waits_until_recomputation_has_finished() -> None:
    view, connections = world(), Connections()
    later: list[Any] = []
    source = DerivedConfigSource(view, later=later.append)

    async def turn() -> None:
        while later:
            later.pop(0)()
            await asyncio.sleep(0)

    await turn()
    async with asyncio.TaskGroup() as group:
        opening = group.create_task(_opened(source, connections))
        while not opening.done():
            await turn()
            await asyncio.sleep(0)
    stop = opening.result()
    view, changes = changed(view)
    source.advance(view, changes)
    assert not source.settled
    checking = asyncio.create_task(Auditor(lambda mesh: source, connections, "", Metrics(), 1.0).check_next())
    await asyncio.sleep(0)
    assert not checking.done()
    await turn()
    assert await checking == []
    await stop()


async def _opened(source: DerivedConfigSource, connections: Connections) -> Any:
    context = connected(source, connections)
    await context.__aenter__()

    async def stop() -> None:
        await context.__aexit__(None, None, None)

    return stop
