"""Clients that strict mTLS turns away: which proxies are read, and what counts as lasting."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cp.api.summaries import handshakes
from cp.api.summaries.handshakes import (
    PROXIES_MAX,
    Failures,
    HandshakeCheck,
    Sample,
    choose_sample,
    lasting_rise,
)
from dp.ports import free_ports
from mesh.health.topology import Topology
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh.cli import main
from raftmesh.demo.scenario import until
from tests.support.identity.documents import MTLS, PERMISSIVE, permission
from tests.support.identity.harness import apply
from tests.support.policies.harness import DEADLINE_S, HOST, World


@pytest.mark.parametrize(
    ("counts", "rise"),
    [
        ([0], {}),
        ([7, 7], {}),
        ([7, 30, 30], {}),
        ([7, 8, 9, 9], {}),
        ([7, 8, 2], {}),
        ([7, 8, 9, 12], {"a": 5}),
        ([7, 8, None], None),
    ],
    ids=["none", "old", "burst", "ended", "restart", "lasting", "gone"],
)
async def test_only_a_lasting_rise_counts(
    counts: list[int | None], rise: Failures | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read() -> Failures | None:
        count = counts.pop(0)
        return None if count is None else {"a": count} if count else {}

    monkeypatch.setattr(handshakes, "PAUSE_S", 0)
    assert (await lasting_rise(read), counts) == (rise, [])


def test_samples_are_limited_reach_all_proxies_and_keep_those_that_fail() -> None:
    proxies = [ResourceKey("Dataplane", "default", f"p{n}") for n in range(4 * PROXIES_MAX)]
    position, seen = 0, set[ResourceKey]()
    for _ in range(5):
        sample, position = choose_sample(proxies, [proxies[-1]], position)
        assert len(sample) <= PROXIES_MAX and proxies[-1] in sample
        seen.update(sample)
    assert seen == set(proxies)


async def test_clients_that_give_up_start_no_further_sample() -> None:
    taken, finish = [], asyncio.Event()

    class Slow(HandshakeCheck):
        async def _take(self, view: View, topology: Topology) -> None:
            taken.append(view)
            await finish.wait()

    check = Slow()
    for _ in range(3):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await check.sample(View.empty(), Topology())
    finish.set()
    await check.sample(View.empty(), Topology())
    assert len(taken) == 1


def test_a_sample_counts_only_the_proxies_of_the_mesh_that_is_asked_for() -> None:
    read, unread = ResourceKey("Dataplane", "large", "a"), ResourceKey("Dataplane", "small", "b")
    assert Sample({}, [read], [read, unread]).of_mesh("small") == ({}, [], [unread])


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    found = World(tmp_path)
    found.environ = {"RAFTMESH_XDS_SERVER_DATAPLANE_STATUS_FLUSH_INTERVAL": "200ms"}
    try:
        await found.start(MTLS)
        yield found
    finally:
        await found.close()


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.envoy
async def test_doctor_names_lasting_refusals_but_no_scan_or_health_check(
    world: World, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (port,), app = free_ports(1), await world.app("web")
    await apply(world, permission("spiffe://default/web"))
    inbound = {"port": port, "servicePort": app.port, "tags": {"kuma.io/service": "web"}}
    proxy = await world.proxy("web", {"inbound": [inbound]})

    async def health_check() -> None:
        _, writer = await asyncio.open_connection(HOST, port)
        writer.close()

    async def plain_request() -> None:
        await world.request(port, method="POST")  # which the client does not repeat

    async def read_after_client(*arguments: Any) -> Failures | None:
        """The client acts between any two readings, however busy the machine is."""
        await client()
        return await read(*arguments)

    async def errors() -> list[str]:
        capsys.readouterr()
        await asyncio.to_thread(main, ["doctor", "-o", "json", "--no-config", f"--cp-address={world.api}"])
        return [each["message"] for each in json.loads(capsys.readouterr().out) if each["status"] == "error"]

    async def is_read() -> bool:
        return bool((await world.call("GET", "/troubles/handshakes"))["read"])

    client, read = health_check, handshakes.HandshakeCheck._read
    monkeypatch.setattr(handshakes.HandshakeCheck, "_read", read_after_client)
    monkeypatch.setattr(handshakes, "PAUSE_S", 0.05)
    monkeypatch.setattr(handshakes, "READS_PER_S", math.inf)
    monkeypatch.setattr(handshakes, "READ_TIMEOUT_S", DEADLINE_S)
    await until("the proxy has a certificate, and answers", is_read, DEADLINE_S)
    for _ in range(10):  # a scan
        await plain_request()
    assert await proxy.stat("ssl.connection_error") == 10
    assert await errors() == []

    client = plain_request
    (error,) = await errors()
    assert "web is rejecting clients without a mesh certificate" in error and "Permissive mode" in error

    async def is_let_in() -> bool:
        return (await world.request(port)).status == 200

    await apply(world, PERMISSIVE)
    await until("the remedy works", is_let_in, DEADLINE_S)
    assert await errors() == []


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.envoy
async def test_doctor_names_the_address_of_an_application_that_is_down(
    world: World, capsys: pytest.CaptureFixture[str]
) -> None:
    port, closed = free_ports(2)
    await apply(world, permission("spiffe://default/web"))
    await apply(world, PERMISSIVE)
    await world.proxy(
        "web", {"inbound": [{"port": port, "servicePort": closed, "tags": {"kuma.io/service": "web"}}]}
    )

    async def names_the_application() -> bool:
        """From Envoy's counters, through `_diagnostics`."""
        await world.request(port, method="POST")
        capsys.readouterr()
        await asyncio.to_thread(
            main, ["doctor", "dataplane", "web", "--no-config", f"--cp-address={world.api}"]
        )
        printed = capsys.readouterr().out
        return f"connections to the application at {HOST}:{closed} failed since Envoy started" in printed

    await until("doctor names the address of the application", names_the_application, DEADLINE_S)
