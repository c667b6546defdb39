"""Unit tests of cp/services/host_addresses.py."""

from __future__ import annotations

from typing import Any

import pytest

from cp.services.host_addresses import write_for
from mesh.proxies.host_addresses import host_names
from raftstore.types import Put
from tests.support.cp.services.host_addresses import INGRESS, record
from tests.support.xds.envoy.worlds import resource, view_of
from xds.engine import Engine
from xds.envoy.plans.zone_egress import egress_plan
from xds.envoy.plans.zone_ingress import ingress_plan
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.inputs.other_zones import ingresses, zone_egresses
from xds.types import LISTENER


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
