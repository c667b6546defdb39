"""Proxies that are declared by host name are reached at its address."""

from __future__ import annotations

import asyncio
import threading
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from chaos.stored_resources import transaction_of
from cp.services import host_addresses
from cp.services.host_addresses import CONTROLLER, HostAddresses, Lookup, look_up, write_for
from mesh.proxies.host_addresses import host_names, ip_of
from mesh.records import HOST_ADDRESS
from raftstore.types import Delete, Key, Put, Txn
from tests.support.cp.runtime.controllers import run_controller
from tests.support.cp.worker import Api
from tests.support.waiting import eventually
from tests.support.xds.envoy.worlds import resource, view_of
from xds.engine import Engine
from xds.envoy.plans.zone_egress import egress_plan
from xds.envoy.plans.zone_ingress import ingress_plan
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.inputs.other_zones import ingresses, zone_egresses
from xds.types import LISTENER

INGRESS: dict[str, Any] = {
    "type": "ZoneIngress",
    "name": "i",
    "networking": {
        "address": "10.0.0.1",
        "port": 1,
        "advertisedAddress": "Ingress.Test",
        "advertisedPort": 2,
    },
}


def record(address: str) -> dict[str, str]:
    return HOST_ADDRESS.document(address, "ingress.test")


async def look_up_hosts(api: Api, lookup: Lookup) -> None:
    controller = replace(CONTROLLER, state=partial(HostAddresses, lookup=lookup))
    await run_controller(controller, api.store, api.worker.live)


async def test_the_record_of_a_name_is_deleted_when_its_last_user_is(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_addresses, "AGAIN_S", 0.05)
    live, lookups = api.worker.live, []
    task = asyncio.create_task(look_up_hosts(api, lambda name: lookups.append(name) or ["10.0.0.9"]))
    await api.store.submit(transaction_of(INGRESS, INGRESS | {"name": "j"}))
    await eventually(lambda: ip_of(live.view, "ingress.test"))
    await api.store.submit(Txn((Delete(Key("ZoneIngress", "", "i")),)))
    lookups.clear()
    await eventually(lambda: len(lookups) > 2)
    await api.store.submit(Txn((Delete(Key("ZoneIngress", "", "j")),)))
    await eventually(lambda: not ip_of(live.view, "ingress.test"))
    task.cancel()


@pytest.mark.parametrize(
    ("stored", "answer", "written"),
    [
        (None, ["10.0.0.9", "10.0.0.8"], "10.0.0.9"),
        ("10.0.0.8", ["10.0.0.9", "10.0.0.8"], None),  # name servers change the order
        ("10.0.0.7", ["10.0.0.9"], "10.0.0.9"),
        ("10.0.0.7", [], None),
        (None, [], None),
    ],
)
def test_an_address_stays_while_the_name_has_it(
    stored: str | None, answer: list[str], written: str | None
) -> None:
    view = view_of([INGRESS, *([record(stored)] if stored else [])])
    found = write_for(view, "ingress.test", answer)
    assert (found is None) == (written is None)
    if found is not None:
        assert isinstance(found.writes[0], Put) and str(written) in found.writes[0].value.decode()


def test_proxies_get_the_address_and_wait_for_it() -> None:
    networking = {"address": "ingress.test", "inbound": [{"port": 80, "tags": {"kuma.io/service": "web"}}]}
    web = {"type": "Dataplane", "mesh": "default", "name": "web", "networking": networking}
    documents = [web, INGRESS | {"labels": {"kuma.io/zone": "far"}}]
    waiting, known = Engine(view_of(documents)), Engine(view_of([*documents, record("10.0.0.9")]))
    assert waiting.get(dataplane_facts, "default", "web") is None
    assert waiting.get(ingresses, "far") == ()
    facts = known.get(dataplane_facts, "default", "web")
    assert facts is not None
    assert [each.advertised for each in facts.inbounds] == ["10.0.0.9"]
    assert [address for address, *_ in known.get(ingresses, "far")] == ["10.0.0.9"]


@pytest.mark.parametrize(("kind", "plan"), [("ZoneIngress", ingress_plan), ("ZoneEgress", egress_plan)])
def test_zone_proxies_listen_on_the_address_of_their_name(kind: str, plan: Any) -> None:
    """Envoy refuses listeners and endpoints with host names."""
    proxy = {"type": kind, "name": "p", "networking": {"address": "ingress.test", "port": 10001}}
    waiting, known = Engine(view_of([proxy])), Engine(view_of([proxy, record("10.0.0.9")]))
    assert host_names(resource(proxy)) == {"ingress.test"}
    query = ("", "p", Client())
    assert [item for item in waiting.get(plan, *query).items if item.type_url == LISTENER] == []
    names = [item.name for item in known.get(plan, *query).items if item.type_url == LISTENER]
    assert "inbound:10.0.0.9:10001" in names
    if kind == "ZoneEgress":
        assert known.get(zone_egresses, "z") == (("10.0.0.9", 10001),)
        assert len(waiting.get(zone_egresses, "z")) == 1


async def test_one_name_without_an_answer_does_not_delay_others(api: Api) -> None:
    silent = threading.Event()

    def lookup(name: str) -> list[str]:
        return look_up(name) if name == "localhost" else (silent.wait(20) and []) or []

    live = api.worker.live
    await api.mesh()
    task = asyncio.create_task(look_up_hosts(api, lookup))
    try:
        for name, host in (("a", "silent.test"), ("b", "localhost")):
            networking = {"address": host, "inbound": [{"port": 80, "tags": {"kuma.io/service": name}}]}
            document = {"type": "Dataplane", "mesh": "default", "name": name, "networking": networking}
            assert (await api.put(f"/meshes/default/dataplanes/{name}", document)).status == 201
        await eventually(lambda: ip_of(live.view, "localhost") == "127.0.0.1", within_s=20)
        assert ip_of(live.view, "silent.test") == ""
    finally:
        silent.set()
        task.cancel()


@pytest.mark.slow
async def test_names_without_an_answer_do_not_occupy_all_threads_for_ever(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_addresses, "THREADS", 2)
    monkeypatch.setattr(host_addresses, "LOOKUP_S_MAX", 0.2)
    monkeypatch.setattr(host_addresses, "AGAIN_S", 0.1)
    ended = threading.Event()

    def lookup(name: str) -> list[str]:
        return ["10.0.0.9"] if name == "z.test" else (ended.wait(0.5) and []) or []

    await api.mesh()
    for name in ("a", "b", "c", "d", "z"):
        networking = {"address": f"{name}.test", "inbound": [{"port": 80, "tags": {"kuma.io/service": name}}]}
        document = {"type": "Dataplane", "mesh": "default", "name": name, "networking": networking}
        assert (await api.put(f"/meshes/default/dataplanes/{name}", document)).status == 201
    live = api.worker.live
    task = asyncio.create_task(look_up_hosts(api, lookup))
    try:
        await eventually(lambda: ip_of(live.view, "z.test") == "10.0.0.9", within_s=10)
    finally:
        ended.set()
        task.cancel()


async def test_a_name_server_that_is_down_is_reported_only_if_proxies_get_no_traffic(
    api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    await api.mesh()
    stored = transaction_of(resource(INGRESS), resource(record("10.0.0.9")))
    live, asked = api.worker.live, asyncio.Event()
    assert await live.wait_for((await api.store.submit(stored)).index, 5)
    loop = asyncio.get_running_loop()

    def lookup(name: str) -> list[str]:
        loop.call_soon_threadsafe(asked.set)
        return []

    caplog.clear()
    task = asyncio.create_task(look_up_hosts(api, lookup))
    await asyncio.wait_for(asked.wait(), 5)
    await asyncio.sleep(0.1)
    task.cancel()
    assert ip_of(live.view, "ingress.test") == "10.0.0.9"
    assert "no traffic" not in caplog.text
