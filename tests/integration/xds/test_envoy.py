"""Real Envoys against the server: what the playbooks assume of Envoy holds."""

import asyncio
from pathlib import Path

import pytest

from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from chaos.waiting import eventually
from dp.ports import free_port
from tests.support.xds.envoy_rig import PROMPT_S, Journal, rig, unknown_filter
from tests.support.xds.fixtures import cluster, endpoints, listener, route
from xds.protocol.effects import Nacked, Send
from xds.types import CLUSTER, LISTENER

pytestmark = [pytest.mark.envoy, pytest.mark.process]


async def test_a_snapshot_is_served_and_acknowledged_and_changes_arrive(tmp_path: Path) -> None:
    async with rig(tmp_path) as mesh:
        mesh.source.put(endpoints("backend", mesh.b))
        await mesh.answers("B")
        await mesh.acked(CLUSTER, 1)
        assert not [e for e in mesh.journal.effects if isinstance(e, Nacked)]
        mesh.source.put(cluster("other"), endpoints("other", mesh.a), route("r", "other"))
        await mesh.answers("A")


async def test_after_a_restart_of_the_control_plane_nothing_is_sent_again(tmp_path: Path) -> None:
    async with rig(tmp_path) as mesh:
        await mesh.acked(LISTENER, 1)
        await mesh.server.stop(0)
        journal = Journal()
        server = ListeningAdsServer(mesh.source, admit_all(), observers=[journal])
        await server.start(f"127.0.0.1:{mesh.ads_port}")
        try:

            async def back() -> bool:
                return journal.opened == 1

            await eventually(back, "Envoy reconnects")
            mesh.source.put(endpoints("backend", mesh.b))
            await mesh.answers("B")
            sent = [e for e in journal.effects if isinstance(e, Send)]
            assert [e.names for e in sent] == [("backend",)]
        finally:
            await server.stop(0)


async def test_a_changed_cluster_is_acknowledged_at_once_because_its_endpoints_follow(tmp_path: Path) -> None:
    async with rig(tmp_path) as mesh:
        await mesh.acked(CLUSTER, 1)
        mesh.source.put(cluster("backend", connect_timeout=2))
        await mesh.acked(CLUSTER, 2)
        assert mesh.journal.acks(CLUSTER)[1].elapsed < PROMPT_S
        await mesh.answers("A")


async def test_a_cluster_changed_while_envoy_was_away_is_acknowledged_at_once(tmp_path: Path) -> None:
    async with rig(tmp_path) as mesh:
        await mesh.acked(LISTENER, 1)
        await mesh.server.stop(0)
        mesh.source.put(cluster("backend", connect_timeout=3))
        journal = mesh.journal
        journal.effects.clear()
        server = ListeningAdsServer(mesh.source, admit_all(), observers=[journal])
        await server.start(f"127.0.0.1:{mesh.ads_port}")
        try:

            async def acked() -> bool:
                return bool(journal.acks(CLUSTER))

            await eventually(acked, "the changed cluster is acknowledged")
            assert journal.acks(CLUSTER)[0].elapsed < PROMPT_S
        finally:
            await server.stop(0)


async def test_a_rejected_listener_leaves_the_others_alone(tmp_path: Path) -> None:
    async with rig(tmp_path) as mesh:
        await mesh.acked(LISTENER, 1)
        good = free_port()
        mesh.source.put(unknown_filter("bad", free_port()), listener("good", good, "r"))
        await mesh.answers("A", good)

        async def rejected() -> bool:
            return any(isinstance(e, Nacked) and e.names == ("bad",) for e in mesh.journal.effects)

        await eventually(rejected, "the rejection names the bad listener")
        await mesh.acked(LISTENER, 2)
        (stream,) = mesh.server.streams()
        assert "bad" in stream.status.of(LISTENER).rejections
        assert stream.session.versions(LISTENER).keys() == {"in", "good"}
        mesh.source.put(listener("bad", free_port(), "r"))
        await mesh.acked(LISTENER, 3)
        assert stream.status.of(LISTENER).rejections == {}


async def test_envoy_returns_503_without_endpoints_and_recovers_when_they_return(tmp_path: Path) -> None:
    async with rig(tmp_path) as mesh:
        mesh.source.put(endpoints("backend"))

        async def unavailable() -> bool:
            return (await mesh.envoy.get(mesh.port))[0] == 503

        await eventually(unavailable, "503 without endpoints")
        mesh.source.put(endpoints("backend", mesh.b))
        await mesh.answers("B")


async def test_no_request_fails_while_clusters_are_replaced(tmp_path: Path) -> None:
    """Make before break, seen from the traffic."""
    async with rig(tmp_path) as mesh:
        statuses: set[int] = set()
        done = asyncio.Event()

        async def traffic() -> None:
            while not done.is_set():
                statuses.add((await mesh.envoy.get(mesh.port))[0])

        load = asyncio.create_task(traffic())
        for generation in range(5):
            name, before = f"backend-{generation}", f"backend-{generation - 1}" if generation else "backend"
            port = mesh.a if generation % 2 else mesh.b
            changes = [cluster(name), endpoints(name, port), route("r", name)]
            for type_url, resource in changes:
                mesh.source.state[type_url][resource.name] = resource
            del mesh.source.state[CLUSTER][before]
            mesh.source.announce_all(changes, [(CLUSTER, before)])
            await mesh.answers("A" if generation % 2 else "B")
        done.set()
        await load
        assert statuses == {200}


async def test_state_of_the_world_serves_a_real_envoy(tmp_path: Path) -> None:
    async with rig(tmp_path, "GRPC") as mesh:
        await mesh.acked(CLUSTER, 1)
        mesh.source.put(cluster("backend", connect_timeout=2))
        await mesh.acked(CLUSTER, 2)
        mesh.source.put(endpoints("backend", mesh.b))
        await mesh.answers("B")
