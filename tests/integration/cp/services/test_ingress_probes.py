"""The leader records the zones whose ingresses do not accept its connections."""

import asyncio
import socket

import pytest

from chaos.builders import policy
from chaos.stored_resources import transaction_of
from chaos.waiting import REACTION_S, eventually
from cp.services import ingress_probes
from mesh.records import UNREACHABLE_ZONES, ZONE_NAME
from mesh.records.values import ZoneName
from mesh.transactions import put_of
from raftstore.types import Txn
from tests.support.cp.runtime.controllers import run_controller
from tests.support.cp.worker import Api
from tests.support.xds.model.other_zones import ingress


async def test_a_zone_is_unreachable_until_its_ingress_listens(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ingress_probes, "INTERVAL_S", 0.02)
    monkeypatch.setattr(ingress_probes, "RETRY_S", 0.02)
    live = api.worker.live
    selector = {"meshService": {"matchLabels": {"kuma.io/display-name": "api"}}}
    service = policy("MeshMultiZoneService", "api", selector=selector, ports=[{"port": 80}])
    task = asyncio.create_task(run_controller(ingress_probes.CONTROLLER, api.store, live))
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        remote = ingress("ingress", zone="west")
        remote["networking"] |= {
            "advertisedAddress": "127.0.0.1",
            "advertisedPort": listener.getsockname()[1],
        }
        await api.store.submit(transaction_of(service, remote))
        await eventually(lambda: UNREACHABLE_ZONES.get(live.view, "default") == ["west"], within_s=REACTION_S)
        listener.listen()
        await eventually(lambda: not UNREACHABLE_ZONES.stored(live.view, "default"), within_s=REACTION_S)
    task.cancel()


async def test_a_zone_that_was_named_while_it_ran_does_not_probe_its_own_ingress(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ingress_probes, "INTERVAL_S", 0.02)
    monkeypatch.setattr(ingress_probes, "RETRY_S", 0.02)
    live = api.worker.live
    selector = {"meshService": {"matchLabels": {"kuma.io/display-name": "api"}}}
    service = policy("MeshMultiZoneService", "api", selector=selector, ports=[{"port": 80}])
    await api.store.submit(Txn((put_of(ZONE_NAME.resource(ZoneName("east", 0.0, keeps_envoy_names=False))),)))
    task = asyncio.create_task(run_controller(ingress_probes.CONTROLLER, api.store, live))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ingresses = [ingress(f"ingress-{zone}", zone=zone) for zone in ("east", "west")]
        for document in ingresses:
            document["networking"] |= {
                "advertisedAddress": "127.0.0.1",
                "advertisedPort": closed.getsockname()[1],
            }
        await api.store.submit(transaction_of(service, *ingresses))
        await eventually(lambda: UNREACHABLE_ZONES.get(live.view, "default"), within_s=REACTION_S)
        assert UNREACHABLE_ZONES.get(live.view, "default") == ["west"]
    task.cancel()
