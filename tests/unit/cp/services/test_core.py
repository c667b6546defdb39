"""The generators on a view: what they write, once, and what they leave alone."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from chaos.builders import MTLS
from chaos.stored_resources import value_of
from cp.runtime.settings.loader import load
from cp.services import ingresses
from cp.services.core import LEAVING, Generators
from cp.services.limits import CONNECTING_S
from kds.rules.incoming import FromZone
from kds.rules.outgoing import ToGlobal
from kds.rules.receiver import Receiver
from kds.rules.sent import all_copies
from mesh.admission.validation import validate
from mesh.analysis.analyzers.service_ports import check_service_ports
from mesh.documents.codec import decode_value, to_document
from mesh.kinds.services.slots import (
    SLOTS_MAX,
    VACANT,
    SlotSplit,
    instance_hash,
    slot_split_in,
    slot_table_in,
)
from mesh.proxies.readiness import LABELLED_KINDS, is_serving
from mesh.proxies.unreachable import LAST_RESORT, STANDBY
from mesh.records import VERSION_SPLIT
from mesh.records.version_splits import VersionSplit, split_suffix
from mesh.resource import UNREACHABLE_LABEL, Resource, ResourceKey
from mesh.view import View
from raftstore.types import Absent, Delete, Key, Put, VersionIs
from tests.support.cp.services.core import MESH, dataplane
from tests.support.mesh.analysis.running import diagnostics_of
from tests.support.xds.envoy.worlds import resource
from xds.engine import Engine
from xds.model.inputs.endpoints import service_endpoints
from xds.model.inputs.other_zones import remote_services

CONFIG = load(None, {}).config
GRACE_S = int(CONFIG.mesh_service.deletion_grace_period)
BUNDLED = {"type": "Bundled", "bundled": {"autogenerate": {"enabled": True}}}
GENERATOR = {
    "type": "HostnameGenerator",
    "name": "local",
    "spec": {
        "template": "{{ .DisplayName }}.svc.mesh.local",
        "selector": {"meshService": {"matchLabels": {}}},
    },
}


def insight(name: str, online: bool) -> Any:
    subscription = {"id": "1", "connectTime": "2024-01-01T00:00:00Z"}
    if not online:
        subscription["disconnectTime"] = "2024-01-01T00:00:01Z"
    return {"type": "DataplaneInsight", "mesh": "default", "name": name, "subscriptions": [subscription]}


class World:
    """A view, and the generators that follow it. `settle` applies what they write, until it is nothing."""

    def __init__(self, *documents: Mapping[str, Any]) -> None:
        self.now = 1_000_000
        self.rounds = self.writes = 0
        self.view = View.empty()
        self.put(*documents)
        self.generators = Generators(CONFIG, self.view)

    def put(self, *documents: Mapping[str, Any]) -> None:
        self.move(*(resource(document) for document in documents))

    def move(self, *resources: Resource) -> None:
        self._move([(each.key, each) for each in resources])

    def delete(self, *keys: tuple[str, str, str]) -> None:
        self._move([(ResourceKey(*key), None) for key in keys])

    def _move(self, changes: list[tuple[ResourceKey, Resource | None]]) -> None:
        index = self.view.index + 1
        stamped = [
            (key, each and replace(each, version=index, created_ms=index, modified_ms=index))
            for key, each in changes
        ]
        self.view, changed = self.view.with_changes(index, stamped)
        if hasattr(self, "generators"):
            self.generators.follow(self.view, changed)

    def settle(self) -> int:
        """How many writes it took."""
        writes = 0
        for _ in range(20):
            while self.generators.step():
                pass
            found = list(self.generators.take(self.now, self.now))
            if not found:
                return writes
            writes += len(found)
            for key, write, precondition in found:
                stored = self.view.get(*key)
                record = Key(*key)
                assert precondition == (
                    Absent(record) if stored is None else VersionIs(record, stored.version)
                )
                if isinstance(write, Put):
                    index = self.view.index + 1
                    self.move(decode_value(key, write.value, index, index, index))
                else:
                    assert isinstance(write, Delete)
                    self.delete(key)
        raise AssertionError("the generators do not come to rest")

    def document(self, kind: str, name: str) -> Any:
        found = self.view.get(kind, "default", name)
        return None if found is None else to_document(found)


def test_a_mesh_service_is_generated_from_the_service_tag_of_dataplane_inbounds() -> None:
    world = World(MESH, dataplane("web-1", 8080, 8081), dataplane("web-2", 8080, 8081))
    world.settle()
    found = world.document("MeshService", "web")
    assert found["labels"]["kuma.io/managed-by"] == "meshservice-generator"
    assert found["labels"]["kuma.io/display-name"] == "web"
    assert found["labels"]["kuma.io/origin"] == "zone" and found["labels"]["kuma.io/env"] == "universal"
    assert found["spec"] == {
        "state": "Available",
        "selector": {"dataplaneTags": {"kuma.io/service": "web"}},
        "ports": [
            {"name": "8080", "port": 8080, "targetPort": 8080, "appProtocol": "http"},
            {"name": "8081", "port": 8081, "targetPort": 8081, "appProtocol": "http"},
        ],
        "identities": [{"type": "ServiceTag", "value": "web"}],
    }
    assert found["status"]["vips"][0]["ip"].startswith("241.")
    assert found["status"]["dataplaneProxies"]["total"] == 2


def test_mesh_service_identities_list_the_spiffe_ids_of_its_proxies() -> None:
    ready = [{"type": "Ready", "status": "True", "reason": "Ready", "message": ""}]
    identity = {
        "type": "MeshIdentity",
        "mesh": "default",
        "name": "identity",
        "spec": {"selector": {"dataplane": {"matchLabels": {}}}, "provider": BUNDLED},
        "status": {"conditions": ready},
    }
    proxies = [dataplane(f"web-{n}", 8080, labels={"kuma.io/workload": "w"}) for n in (1, 2)]
    world = World(MESH, identity, *proxies)
    world.settle()
    spiffe_id, service = world.document("MeshService", "web")["spec"]["identities"]
    assert (spiffe_id["type"], service) == ("SpiffeID", {"type": "ServiceTag", "value": "web"})
    assert spiffe_id["value"].startswith("spiffe://default.") and spiffe_id["value"].endswith("/workload/w")


def test_generators_converge_and_a_new_leader_writes_nothing() -> None:
    world = World(MESH, GENERATOR, dataplane("web-1", 8080))
    assert world.settle() == 2, "the service, then its status"
    assert world.settle() == 0
    world.generators = Generators(CONFIG, world.view)
    assert world.settle() == 0


def test_no_mesh_service_where_the_mesh_wants_none_or_the_name_is_no_dns_label() -> None:
    world = World({"type": "Mesh", "name": "default"}, dataplane("web-1", 8080))
    assert world.settle() == 0
    world = World(MESH, dataplane("web-1", 8080, service="Web_1"))
    assert world.settle() == 0


def test_mesh_services_are_generated_when_they_are_enabled_on_an_existing_mesh() -> None:
    world = World({"type": "Mesh", "name": "default"}, dataplane("web-1", 8080))
    assert world.settle() == 0
    world.put(MESH)
    assert world.settle() == 2


def test_disabling_mesh_services_immediately_deletes_generated_ones_and_keeps_user_written_ones() -> None:
    by_hand = {
        "type": "MeshService",
        "mesh": "default",
        "name": "mine",
        "spec": {"selector": {}, "ports": []},
    }
    world = World(MESH, dataplane("web-1", 8080), by_hand)
    world.settle()
    assert world.document("MeshService", "web") is not None
    world.put(MESH | {"meshServices": {"mode": "Disabled"}})
    world.settle()
    assert world.document("MeshService", "web") is None
    assert world.document("MeshService", "mine") is not None


def test_dataplanes_without_service_tags_get_a_mesh_service_from_their_workload_label() -> None:
    inbound = [{"port": 8080, "name": "main", "protocol": "http"}, {"port": 8081}]
    untagged = dataplane("api-1", labels={"kuma.io/workload": "api"})
    untagged["networking"]["inbound"] = inbound
    tagged = dataplane("web-1", 80, labels={"kuma.io/workload": "other"})
    world = World(MESH, untagged, tagged)
    world.settle()
    assert world.document("MeshService", "api")["spec"] == {
        "state": "Available",
        "selector": {"dataplaneLabels": {"matchLabels": {"kuma.io/workload": "api"}}},
        "ports": [
            {"port": 8080, "name": "main", "targetPort": 8080, "appProtocol": "http"},
            {"port": 8081, "name": "8081", "targetPort": 8081, "appProtocol": "tcp"},
        ],
    }
    assert world.document("MeshService", "other") is None
    backends = [{"name": "ca-1", "type": "builtin"}]
    world.put(MESH | {"mtls": {"enabledBackend": "ca-1", "backends": backends}})
    world.settle()
    identities = world.document("MeshService", "api")["spec"]["identities"]
    assert identities == [{"type": "ServiceTag", "value": "api"}]
    world.delete(("Dataplane", "default", "api-1"))
    world.settle()
    assert LEAVING in world.document("MeshService", "api")["labels"]


def test_a_workload_based_mesh_service_keeps_its_selector_when_a_service_tag_has_the_same_name() -> None:
    owner = dataplane("api-1", labels={"kuma.io/workload": "api"})
    owner["networking"]["inbound"] = [{"port": 8080}]
    world = World(MESH, owner)
    world.settle()
    before = world.document("MeshService", "api")["spec"]
    world.put(dataplane("a-1", 80, service="api", labels={"kuma.io/workload": "web"}))
    world.settle()
    assert world.document("MeshService", "api")["spec"] == before
    world.delete(("Dataplane", "default", "api-1"))  # as during a restart
    world.settle()
    assert world.document("MeshService", "api")["spec"]["selector"] == before["selector"]
    world.put(dataplane("api-1", 8080, service="api", labels={"kuma.io/workload": "api"}))
    world.settle()
    assert "dataplaneTags" in world.document("MeshService", "api")["spec"]["selector"]


def declaring(name: str, *ports: str) -> Any:
    """Return an instance of `web` with ports such as "80/http" or "80/http/NAME"."""
    document = dataplane(name, labels={"kuma.io/zone": CONFIG.multizone.zone.name})
    for port in ports:
        number, protocol, port_name = (*port.split("/"), "")[:3]
        inbound = {"port": int(number), "protocol": protocol, "name": port_name}
        document["networking"]["inbound"].append(inbound | {"tags": {"kuma.io/service": "web"}})
    return document


def ports_after(world: World, *documents: Any, without: Sequence[str] = ()) -> list[str]:
    """Delete some Dataplanes and write others. Return the ports of `web` in the notation of `declaring`."""
    world.delete(*(("Dataplane", "default", name) for name in without))
    world.put(*documents)
    world.settle()
    ports = world.document("MeshService", "web")["spec"]["ports"]
    texts = ((f"{port['port']}/{port['appProtocol']}", port["name"]) for port in ports)
    return [text if name.isdecimal() else f"{text}/{name}" for text, name in texts]


def differing(world: World) -> set[str]:
    """Return the Dataplanes that `doctor` names."""
    return {name for found in diagnostics_of(world.view, check_service_ports) for name in found.instances}


RUNNING = ["80/http/main", "81/tcp"]


@pytest.mark.parametrize("name", ["a-new", "z-new"])
@pytest.mark.parametrize(
    ("declared", "added"),
    [
        (["90/http"], ["90/http"]),
        (["80/http/main"], []),
        (["79/http", *RUNNING], ["79/http"]),
        (["80/tcp/main", "81/http"], []),
        (["80/http/other", "81/tcp/main"], []),
        (["90/http/main"], ["90/http"]),
    ],
)
def test_a_new_instance_takes_nothing_from_running_ones_even_if_they_or_the_leader_restart(
    name: str, declared: list[str], added: list[str]
) -> None:
    first, second = declaring("m1", *RUNNING), declaring("m2", *RUNNING)
    world = World(MESH, first, second)
    world.settle()
    assert ports_after(world, declaring(name, *declared)) == RUNNING + added
    assert world.document("MeshService", "web")["status"]["dataplaneProxies"]["healthy"] == 3
    assert differing(world) == {name}

    assert ports_after(world, unreachable("m1"), unreachable("m2")) == RUNNING + added
    assert ports_after(world, without=["m1"]) == RUNNING + added
    assert sorted(ports_after(world, without=["m2"])) == sorted(declared)
    world.generators = Generators(CONFIG, world.view)
    assert ports_after(world, first, insight("m1", True)) == RUNNING + added
    assert differing(world) == {name}

    assert ports_after(world, without=[name]) == RUNNING
    assert "establishedDataplanes" not in world.document("MeshService", "web")["status"]


def test_a_rolling_update_changes_a_protocol_with_its_last_instance() -> None:
    world = World(MESH, declaring("m1", "80/tcp"), declaring("m2", "80/tcp"))
    world.settle()
    assert ports_after(world, declaring("m1", "80/http")) == ["80/tcp"]
    assert differing(world) == {"m1"}
    assert ports_after(world, declaring("m2", "80/http")) == ["80/http"]
    assert differing(world) == set()


def test_an_instance_with_another_protocol_gets_calls_only_if_no_other_can() -> None:
    def called() -> list[str]:
        return [
            endpoint.dataplane for endpoint in Engine(world.view).get(service_endpoints, "default", "web", 80)
        ]

    world = World(MESH, declaring("m1", "80/grpc"))
    world.settle()
    ports_after(
        world, declaring("a-tcp", "80/tcp"), declaring("a-h2", "80/http2"), declaring("a-90", "90/grpc")
    )
    assert called() == ["a-h2", "m1"]
    world.delete(("Dataplane", "default", "m1"), ("Dataplane", "default", "a-h2"))
    assert called() == ["a-tcp"]


def test_an_instance_that_returns_after_the_grace_period_is_a_new_one() -> None:
    world = World(MESH, declaring("old", "80/tcp"))
    world.settle()
    assert ports_after(world, declaring("new", "80/http")) == ["80/tcp"]
    assert ports_after(world, without=["old"]) == ["80/http"]
    assert world.generators.next_s() == world.now + GRACE_S
    world.now += GRACE_S
    world.settle()
    assert ports_after(world, declaring("old", "80/tcp")) == ["80/http"]
    assert differing(world) == {"old"}


def test_an_instance_without_tags_does_not_keep_the_service_of_a_restarting_one() -> None:
    untagged = dataplane("a-new", labels={"kuma.io/workload": "web"})
    untagged["networking"]["inbound"] = [{"port": 90}]
    world = World(MESH, declaring("m1", "80/http"))
    world.settle()
    assert ports_after(world, untagged) == ["80/http"]
    assert ports_after(world, without=["m1"]) == ["90/tcp"]
    assert ports_after(world, declaring("m1", "80/http")) == ["80/http"]


def test_an_instance_with_other_ports_does_not_make_a_failed_service_available() -> None:
    world = World(MESH, declaring("m1", "80/http"))
    world.settle()
    ports_after(world, declaring("a-new", "90/http"), in_state("DataplaneInsight", "m1", refusedPorts=[80]))
    assert world.document("MeshService", "web")["spec"]["state"] == "Unavailable"


def test_a_new_service_does_not_take_a_virtual_ip_during_a_change_of_leader() -> None:
    alone = World(MESH, dataplane("a-1", 80, service="a"))
    alone.settle()
    wanted = alone.view.get("MeshService", "default", "a")
    assert wanted is not None
    world = World(MESH, dataplane("web-1", 80))
    world.settle()
    running = world.view.get("MeshService", "default", "web")
    assert running is not None
    world.move(replace(running, status=wanted.status), replace(wanted, status=None))
    world.put(dataplane("a-1", 80, service="a"))
    world.generators = Generators(CONFIG, world.view)
    world.settle()
    assert world.document("MeshService", "web")["status"]["vips"] == to_document(wanted)["status"]["vips"]


def test_a_user_written_mesh_service_is_neither_overwritten_nor_deleted() -> None:
    spec = {
        "selector": {"dataplaneTags": {"kuma.io/service": "web"}},
        "ports": [{"port": 1, "targetPort": 8080}],
    }
    own = {"type": "MeshService", "mesh": "default", "name": "web", "spec": spec}
    world = World(MESH, dataplane("web-1", 8080), own)
    before = world.document("MeshService", "web")["spec"]
    world.settle()
    found = world.document("MeshService", "web")
    seen = {"state": "Available", "identities": [{"type": "ServiceTag", "value": "web"}]}
    assert found["spec"] == before | seen and found["status"]["vips"]
    world.delete(("Dataplane", "default", "web-1"))
    world.settle()
    world.now += 2 * GRACE_S
    world.settle()
    assert world.document("MeshService", "web") is not None


def test_a_service_outlives_its_last_dataplane_for_the_grace_period() -> None:
    world = World(MESH, dataplane("web-1", 8080))
    world.settle()
    world.delete(("Dataplane", "default", "web-1"))
    world.settle()
    assert world.document("MeshService", "web")["labels"][LEAVING] == str(world.now)
    assert world.generators.next_s() == world.now + GRACE_S
    world.now += GRACE_S - 1
    assert world.settle() == 0
    world.now += 1
    world.settle()
    assert world.document("MeshService", "web") is None
    assert world.generators.next_s() is None and len(world.generators) == 0


@pytest.mark.parametrize("labels", [{}, {LEAVING: "999999"}], ids=["unmarked", "marked"])
def test_a_service_without_dataplanes_is_unavailable_and_keeps_the_rest(labels: dict[str, str]) -> None:
    instance = dataplane("web-1", 8080, labels={"kuma.io/workload": "web"})
    world = World(MESH | {"mtls": MTLS}, GENERATOR, instance, insight("web-1", True))
    world.settle()
    before = world.document("MeshService", "web")
    assert before["spec"]["state"] == "Available"
    before["status"]["tls"] = {"status": "Ready"}
    world.put(before | {"labels": before["labels"] | labels})
    world.delete(("Dataplane", "default", "web-1"))
    world.settle()
    found = world.document("MeshService", "web")
    assert found["spec"] == before["spec"] | {"state": "Unavailable"}
    assert found["status"] == before["status"] | {"dataplaneProxies": {}}
    assert found["labels"][LEAVING] == labels.get(LEAVING, str(world.now))
    assert not any(world.document("Workload", "web")["status"]["dataplaneProxies"].values())
    world.put(instance)
    world.settle()
    found = world.document("MeshService", "web")
    assert (found["spec"], found["status"]) == (before["spec"], before["status"])


def test_a_leader_whose_clock_is_days_ahead_keeps_the_grace_period() -> None:
    world = World(MESH, dataplane("web-1", 8080))
    world.settle()
    world.delete(("Dataplane", "default", "web-1"))
    world.settle()
    next_leader = Generators(load(None, {}).config, world.view)
    while next_leader.step():
        pass
    days_later = world.now + 3 * 86_400
    assert list(next_leader.take(days_later, 50.0)) == []
    assert list(next_leader.take(days_later, 50.0 + GRACE_S - 1)) == []
    ((key, write, _),) = next_leader.take(days_later, 50.0 + GRACE_S)
    assert (key.name, type(write)) == ("web", Delete)


def test_a_mesh_service_keeps_its_vip_if_a_dataplane_returns_within_the_grace_period() -> None:
    world = World(MESH, dataplane("web-1", 8080))
    world.settle()
    address = world.document("MeshService", "web")["status"]["vips"]
    world.delete(("Dataplane", "default", "web-1"))
    world.settle()
    world.put(dataplane("web-1", 8080))
    world.settle()
    found = world.document("MeshService", "web")
    assert LEAVING not in found["labels"] and found["status"]["vips"] == address
    world.now += 2 * GRACE_S
    assert world.settle() == 0


def test_service_status_counts_proxies_and_is_not_rewritten_on_a_heartbeat() -> None:
    world = World(MESH, dataplane("web-1", 8080), dataplane("web-2", 8080), insight("web-1", True))
    world.settle()
    proxies = world.document("MeshService", "web")["status"]["dataplaneProxies"]
    assert proxies == {"connected": 1, "healthy": 2, "total": 2}  # web-2 was never seen offline
    world.put(insight("web-1", True))
    assert world.settle() == 0
    world.put(insight("web-1", False))
    assert world.settle() == 1
    assert world.document("MeshService", "web")["status"]["dataplaneProxies"] == {"healthy": 1, "total": 2}


def test_status_updates_for_proxies_connecting_in_quick_succession_are_batched() -> None:
    world = World(MESH, *(dataplane(f"web-{n}", 8080) for n in range(6)))
    world.settle()

    def connected(number: int) -> int:
        world.put(insight(f"web-{number}", True))
        world.settle()
        return int(world.document("MeshService", "web")["status"]["dataplaneProxies"]["connected"])

    assert [connected(number) for number in range(3)] == [1, 1, 1]
    world.now += int(CONNECTING_S)
    assert world.settle() == 1
    assert [connected(number) for number in range(3, 6)] == [3, 3, 6], "the last one does not wait"


def test_a_restart_does_not_examine_the_certificates_of_a_service_that_is_ready_for_tls() -> None:
    identity = {
        "type": "MeshIdentity",
        "name": "all",
        "spec": {"selector": {"dataplane": {}}, "spiffeID": {"path": "/all"}, "provider": BUNDLED},
    }
    world = World(
        MESH, identity | {"status": {"trustDomain": "example"}}, dataplane("web-1", 80, service="web")
    )
    world.settle()
    assert world.document("MeshService", "web")["status"]["tls"] == {"status": "Ready"}
    assert world.generators.runs["statuses._are_certified"]
    world.generators = Generators(CONFIG, world.view)
    assert world.settle() == 0
    assert not world.generators.runs["statuses._are_certified"]


@pytest.mark.parametrize(("workloads", "status"), [(["web", "web"], "Ready"), (["web", ""], "NotReady")])
def test_a_single_identity_certifies_a_service_if_it_has_an_id_for_each_instance(
    workloads: list[str], status: str
) -> None:
    spec = {"selector": {"dataplane": {}}, "provider": BUNDLED}
    identity = {"type": "MeshIdentity", "name": "all", "spec": spec, "status": {"trustDomain": "example"}}
    instances = [
        dataplane(f"web-{number}", 80, labels={"kuma.io/workload": workload} if workload else {})
        for number, workload in enumerate(workloads)
    ]
    world = World(MESH, identity, *instances)
    world.settle()
    assert world.document("MeshService", "web")["status"]["tls"] == {"status": status}
    assert bool(world.generators.runs["server_identities.has_certificate"]) == (status == "NotReady")


def test_service_tls_status_is_ready_only_once_all_proxies_have_certificates() -> None:
    def certified(name: str) -> Any:
        return insight(name, True) | {"mTLS": {"issuedBackend": "ca-1"}}

    def status(world: World) -> Any:
        world.settle()
        return world.document("MeshService", "web")["status"]["tls"]

    world = World(MESH, dataplane("web-1", 8080), dataplane("web-2", 8080), certified("web-1"))
    assert status(world) == {"status": "NotReady"}
    world.put(MESH | {"mtls": MTLS})
    assert status(world) == {"status": "NotReady"}
    world.put(certified("web-2"))
    assert status(world) == {"status": "Ready"}
    world.put(dataplane("web-3", 8080))
    assert status(world) == {"status": "Ready"}, "a new proxy does not make clients send plain text again"
    world.put(MESH)
    assert status(world) == {"status": "NotReady"}


def test_a_hostname_collision_is_reported_in_the_service_status() -> None:
    both = GENERATOR | {"spec": GENERATOR["spec"] | {"template": "one.mesh.local"}}  # type: ignore[operator]
    world = World(MESH, both, dataplane("web-1", 8080), dataplane("db-1", 5432, service="db"))
    world.settle()
    db, web = (world.document("MeshService", name)["status"] for name in ("db", "web"))
    assert [each["hostname"] for each in db["addresses"]] == ["one.mesh.local"]
    assert "addresses" not in web
    (condition,) = web["hostnameGenerators"][0]["conditions"]
    assert (condition["status"], condition["reason"]) == ("False", "Collision")
    assert "MeshService db" in condition["message"]
    world.put(GENERATOR)
    world.settle()
    web = world.document("MeshService", "web")["status"]
    assert [each["hostname"] for each in web["addresses"]] == ["web.svc.mesh.local"]


def test_a_hostname_template_error_is_reported_in_the_service_status() -> None:
    wrong = GENERATOR | {"spec": GENERATOR["spec"] | {"template": '{{ label "nobody" }}.local'}}  # type: ignore[operator]
    world = World(MESH, wrong, dataplane("web-1", 8080))
    world.settle()
    (generator,) = world.document("MeshService", "web")["status"]["hostnameGenerators"]
    assert generator["conditions"][0]["reason"] == "TemplateError"


def test_multi_zone_service_status_lists_matched_mesh_services_and_a_vip() -> None:
    spec = {"selector": {"meshService": {"matchLabels": {"kuma.io/managed-by": "meshservice-generator"}}}}
    many = {
        "type": "MeshMultiZoneService",
        "mesh": "default",
        "name": "all",
        "spec": spec | {"ports": [{"port": 80}]},
    }
    world = World(MESH, many, dataplane("web-1", 8080), dataplane("db-1", 5432, service="db"))
    world.settle()
    status = world.document("MeshMultiZoneService", "all")["status"]
    assert [each["name"] for each in status["meshServices"]] == ["db", "web"]
    assert status["vips"][0]["ip"].startswith("243.")
    (condition,) = status["conditions"]
    assert (condition["type"], condition["status"]) == ("MeshServicesMatched", "True")


@pytest.mark.parametrize(
    ("ports", "state"), [([8080], "Available"), ([8080, 8081], "Unavailable"), (["web"], "Available")]
)
def test_a_user_written_mesh_service_is_available_if_a_proxy_serves_all_its_ports(
    ports: list[int | str], state: str
) -> None:
    proxy = dataplane("web-1", 8080)
    proxy["networking"]["inbound"][0]["name"] = "web"
    spec = {
        "selector": {"dataplaneTags": {"kuma.io/service": "web"}},
        "ports": [{"port": 80 + n, "targetPort": port} for n, port in enumerate(ports)],
    }
    by_hand = {"type": "MeshService", "mesh": "default", "name": "mine", "spec": spec}
    world = World(MESH, proxy, by_hand)
    world.settle()
    found = world.document("MeshService", "mine")["spec"]
    assert (found["state"], found["identities"]) == (state, [{"type": "ServiceTag", "value": "web"}])


def test_a_workload_is_generated_from_the_dataplane_label_and_deleted_after_its_removal() -> None:
    label = {"kuma.io/workload": "checkout"}
    world = World(MESH, dataplane("web-1", 8080, labels=label), insight("web-1", True))
    world.settle()
    found = world.document("Workload", "checkout")
    assert found["status"]["dataplaneProxies"] == {"connected": 1, "healthy": 1, "total": 1}
    world.put(dataplane("web-1", 8080))
    world.settle()
    world.now += GRACE_S
    world.settle()
    assert world.document("Workload", "checkout") is None


def test_zone_ingress_available_services_track_the_services_of_its_zone() -> None:
    def ingress(name: str, zone: str) -> Any:
        networking = {"address": "10.0.0.1", "port": 10001}
        return {
            "type": "ZoneIngress",
            "name": name,
            "labels": {"kuma.io/zone": zone},
            "networking": networking,
        }

    def services(name: str) -> Any:
        found = world.view.get("ZoneIngress", "", name)
        assert found is not None
        return [(each.service, each.instances, each.mesh) for each in found.spec.available_services]

    own = CONFIG.multizone.zone.name
    mesh = MESH | {"meshServices": {"mode": "Everywhere"}}
    world = World(
        mesh, ingress("own", own), ingress("other", "far"), dataplane("web-1", 80), dataplane("web-2", 80)
    )
    world.settle()
    assert services("own") == []  # soon: many changes become one
    world.now += 1
    assert world.settle() == 1
    assert services("own") == [("web", 2, "default")]
    assert services("other") == []
    world.delete(("Dataplane", "default", "web-1"))
    assert world.settle() == 1  # the MeshService
    world.now += 1
    assert world.settle() == 1
    assert services("own") == [("web", 1, "default")]
    world.put(MESH | {"meshServices": {"mode": "Exclusive"}})
    world.settle()
    world.now += 1
    world.settle()
    assert services("own") == []


def test_available_services_of_a_zone_ingress_are_not_updated_while_it_is_offline() -> None:
    """Each change would postpone its removal."""
    ingress = {"type": "ZoneIngress", "name": "i", "networking": {"address": "10.0.0.1", "port": 10001}}
    ended = insight("i", False) | {"type": "ZoneIngressInsight"}
    mesh = MESH | {"meshServices": {"mode": "Everywhere"}}
    world = World(mesh, ingress, ended, dataplane("web-1", 80))

    def services() -> int:
        world.settle()
        world.now += 1
        world.settle()
        found = world.view.get("ZoneIngress", "", "i")
        assert found is not None
        return len(found.spec.available_services)

    assert services() == 0
    world.put(insight("i", True) | {"type": "ZoneIngressInsight"})
    assert services() == 1


def unreachable(name: str, kind: str = "DataplaneInsight") -> Any:
    found = insight(name, False) | {"type": kind}
    found["subscriptions"][0]["silent"] = True
    return found


def test_a_service_of_unreachable_proxies_stays_available_and_other_zones_learn_that_it_is_a_last_resort() -> (
    None
):
    ingresses = [
        {"type": "ZoneIngress", "name": name, "networking": {"address": "10.0.0.1", "port": 1}}
        for name in "ij"
    ]
    world = World(MESH | {"meshServices": {"mode": "Everywhere"}}, *ingresses, dataplane("web-1", 80))

    def after(*documents: Any) -> tuple[Any, Any]:
        world.put(*documents)
        world.settle()
        world.now += 1
        world.settle()
        return world.document("MeshService", "web"), world.view.get("ZoneIngress", "", "i")

    before, _ = after()
    service, ingress = after(unreachable("web-1"))
    assert (service["spec"], service["status"]["vips"]) == (before["spec"], before["status"]["vips"])
    assert service["labels"][UNREACHABLE_LABEL] == LAST_RESORT
    assert [(each.service, each.instances) for each in ingress.spec.available_services] == [("web", 0)]

    service, _ = after(dataplane("web-2", 81))
    assert UNREACHABLE_LABEL not in service["labels"]
    assert [port["port"] for port in service["spec"]["ports"]] == [80, 81]

    online = insight("j", True) | {"type": "ZoneIngressInsight"}
    assert after(unreachable("i", "ZoneIngressInsight"), online)[1].labels[UNREACHABLE_LABEL] == STANDBY
    assert after(unreachable("j", "ZoneIngressInsight"))[1].labels[UNREACHABLE_LABEL] == LAST_RESORT
    assert UNREACHABLE_LABEL not in after(online | {"name": "i"})[1].labels


def test_a_live_proxy_overrides_port_names_and_protocols_of_an_unreachable_one_but_drops_none() -> None:
    old, new = dataplane("web-1", 80, 81), dataplane("web-2", 80, 82)
    old["networking"]["inbound"][1]["name"] = new["networking"]["inbound"][1]["name"] = "admin"
    new["networking"]["inbound"][0]["tags"] = {"kuma.io/service": "web", "kuma.io/protocol": "grpc"}
    world = World(MESH, old, new, unreachable("web-1"))
    world.settle()
    ports = world.document("MeshService", "web")["spec"]["ports"]
    assert [(port["port"], port["name"], port["appProtocol"]) for port in ports] == [
        (80, "80", "grpc"),
        (81, "81", "http"),
        (82, "admin", "http"),
    ]


@pytest.mark.slow
def test_an_event_recomputes_only_the_affected_service() -> None:
    services = [dataplane(f"s{n}-1", 8080, service=f"s{n}") for n in range(50)]
    world = World(MESH, GENERATOR, *services)
    world.settle()
    world.generators.runs.clear()
    world.put(insight("s7-1", True))
    assert world.settle() == 1
    assert sum(world.generators.runs.values()) < 20


def test_equal_instances_are_derived_once_and_counted_each() -> None:
    instances = [dataplane(f"web-{number}", 8080, labels={"pod": str(number)}) for number in range(30)]
    connected = [insight(f"web-{number}", number < 20) for number in range(25)]
    world = World(MESH, *instances, *connected)
    world.settle()
    counts = world.document("MeshService", "web")["status"]["dataplaneProxies"]
    assert counts == {"connected": 20, "healthy": 25, "total": 30}
    runs = world.generators.runs
    assert runs["instances.instance_of"] == 30
    # Those that are connected, those that were, and those that never were.
    assert runs["services._offer"] == runs["proxies._of_profile"] == 3


def test_a_new_address_of_an_instance_derives_no_service_again() -> None:
    instance = resource(dataplane("web-1", 8080))
    world = World(MESH)
    world.move(instance)
    world.settle()
    world.generators.runs.clear()
    stored = world.view.get(*instance.key)
    networking = structs.replace(stored.spec.networking, address="10.0.0.2")
    moved = replace(stored, spec=structs.replace(stored.spec, networking=networking))
    world.generators.follow(*world.view.with_changes(world.view.index + 1, [(moved.key, moved)]))
    assert world.settle() == 0
    assert world.generators.runs == {"instances.instance_of": 1}


def test_a_write_that_was_not_applied_is_planned_again_from_the_present_view() -> None:
    world = World(MESH, dataplane("web-1", 8080))
    while world.generators.step():
        pass
    ((key, write, precondition),) = world.generators.take(world.now, 0.0)
    assert world.generators.pop_planned(key, world.view) == (write, precondition)
    assert world.generators.pop_planned(key, world.view) is None
    assert world.settle() == 2


def in_state(kind: str, name: str, **fields: Any) -> Any:
    found = insight(name, True) | {"type": kind}
    found["subscriptions"][0] |= fields
    return found if kind == "DataplaneInsight" else {key: found[key] for key in found if key != "mesh"}


@pytest.mark.parametrize("fields", [{"state": "starting"}, {"state": "goodbye"}, {"refusedPorts": [8080]}])
def test_a_proxy_excluded_from_traffic_counts_as_unhealthy_and_its_service_as_unavailable(
    fields: dict[str, Any],
) -> None:
    world = World(MESH, dataplane("web-1", 8080), in_state("DataplaneInsight", "web-1", **fields))
    world.settle()
    found = world.document("MeshService", "web")
    assert found["spec"]["state"] == "Unavailable" and not found["status"]["dataplaneProxies"].get("healthy")


def test_zone_ingresses_that_cannot_take_traffic_are_labelled_for_other_zones() -> None:
    networking = {"address": "10.0.0.7", "port": 10001}
    listeners = {"address": "10.0.0.7", "listeners": [{"type": "ZoneIngress", **networking}]}
    world = World(
        MESH,
        {"type": "ZoneIngress", "name": "in", "networking": networking},
        {"type": "Dataplane", "mesh": "default", "name": "in", "networking": listeners},
        {"type": "MeshZoneAddress", "mesh": "default", "name": "own", "spec": networking},
        {"type": "MeshZoneAddress", "mesh": "default", "name": "balancer", "spec": networking | {"port": 1}},
    )

    def labelled(**fields: Any) -> list[str]:
        world.put(*(in_state(kind, "in", **fields) for kind in ("ZoneIngressInsight", "DataplaneInsight")))
        world.settle()
        return [
            each.name for kind in LABELLED_KINDS for each in world.view.list(kind) if not is_serving(each)
        ]

    assert labelled(state="goodbye") == ["in", "own"]
    assert labelled() == []


# --- many services ---------------------------------------------------------------------------

INGRESS = {
    "type": "ZoneIngress",
    "name": "i",
    "labels": {"kuma.io/zone": CONFIG.multizone.zone.name},
    "networking": {"address": "10.0.0.1", "port": 10001},
}


def instances(name: str, tags: Any, count: int, mesh: str = "default") -> Any:
    """A Dataplane with many inbounds. tags: returns those of the n-th."""
    inbound = [{"port": 1000 + n, "tags": tags(n)} for n in range(count)]
    return {
        "type": "Dataplane",
        "mesh": mesh,
        "name": name,
        "networking": {"address": "10.0.0.1", "inbound": inbound},
    }


def settled_offers(world: World) -> list[Any]:
    for _ in range(3):
        world.settle()
        world.now += 1
    records = (*world.view.list("ZoneIngress"), *world.view.list("ZoneServices"))
    assert all(len(value_of(each)) < 300_000 for each in records)
    return [each for record in records for each in record.spec.available_services]


@pytest.mark.slow
def test_ingress_available_services_are_merged_by_dropping_tags_that_no_route_selects() -> None:
    def tags(first: int) -> Any:
        return lambda n: {"kuma.io/service": f"s{first}", "version": f"v{n % 2}", "instance": f"i{n}"}

    ref = {"kind": "MeshServiceSubset", "name": "s3", "tags": {"instance": "i999"}}
    to = {"targetRef": {"kind": "MeshService", "name": "s3"}, "rules": [{"default": {"backendRefs": [ref]}}]}
    route = {"type": "MeshTCPRoute", "mesh": "default", "name": "r", "spec": {"to": [to]}}
    many = [instances(f"d{n}", tags(n), 1000) for n in range(20)]
    offers = settled_offers(World({"type": "Mesh", "name": "default"}, INGRESS, route, *many))
    assert sum(each.instances for each in offers) == 20_000 and len(offers) == 21
    assert [each.instances for each in offers if each.tags.get("instance") == "i999"] == [1]


@pytest.mark.slow
def test_an_oversized_ingress_service_list_is_sharded_without_affecting_other_meshes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ingresses, "INLINE_BYTES_MAX", 5_000)
    meshes = [{"type": "Mesh", "name": name} for name in ("default", "small")]
    world = World(*meshes, INGRESS, instances("d", lambda n: {"kuma.io/service": f"s{n}"}, 300))
    assert len(settled_offers(world)) == 300
    before = {each.key: each.version for each in world.view.list("ZoneServices")}
    world.put(dataplane("new", 80), dataplane("other", 80) | {"mesh": "small"})
    offers = settled_offers(world)
    assert {("default", "web"), ("small", "web")} <= {(each.mesh, each.service) for each in offers}
    assert len(offers) == 302
    assert sum(each.version != before.get(each.key) for each in world.view.list("ZoneServices")) == 1

    # Another zone of raftmesh gets the parts, and one of Kuma gets their services in the ingress.
    ingress = world.view.list("ZoneIngress")[0]
    public = structs.replace(ingress.spec.networking, advertised_address="10.0.0.1", advertised_port=10001)
    world.move(replace(ingress, spec=structs.replace(ingress.spec, networking=public)))
    sent = [
        copy
        for kind in ("ZoneIngress", "ZoneServices")
        for copy in all_copies(ToGlobal("east"), kind, world.view).copies
    ]
    assert all(
        isinstance(FromZone("east").stored_as(copy, None), Resource) and not validate(copy) for copy in sent
    )
    assert len(Engine(View.of(sent)).get(remote_services, "default", "west")) == 301
    (of_kuma,) = all_copies(ToGlobal("east", Receiver(name="")), "ZoneIngress", world.view).copies
    assert len(of_kuma.spec.available_services) == 302

    world.delete(("Dataplane", "default", "d"), ("Dataplane", "default", "new"))
    assert [each.mesh for each in settled_offers(world)] == ["small"]


def _slots_of_a_canary(versions: str, split: VersionSplit) -> tuple[set[str], SlotSplit | None, set[str]]:
    """Return the versions that have a slot, the published split, and the versions in its new slots."""
    names = {f"web-{number}": f"v{version}" for number, version in enumerate(versions)}
    ingress = {"type": "ZoneIngress", "name": "in", "networking": {"address": "10.0.0.9", "port": 10001}}
    world = World(MESH, ingress)
    for name, version in names.items():
        world.put(dataplane(name, 8080, labels={"version": version}), insight(name, online=True))
    world.move(VERSION_SPLIT.resource(split, split_suffix("default", "web")))
    world.settle()
    labels = world.document("MeshService", "web")["labels"]
    by_entry = {instance_hash(name): version for name, version in names.items()}
    slots = {slot: by_entry[entry] for slot, entry in enumerate(slot_table_in(labels)) if entry != VACANT}
    published = slot_split_in(labels)
    new = {version for slot, version in slots.items() if published and published.is_new(slot)}
    return set(slots.values()), published, new


CANARY = VersionSplit(
    mesh="default", service="web", key="version", value="v2", share=10, standby=(("version", "v0"),)
)


def test_a_canary_publishes_the_share_and_the_slots_of_its_new_version() -> None:
    slotted, published, new = _slots_of_a_canary("0112", CANARY)
    assert slotted == {"v1", "v2"}
    assert published is not None and published.share == 10
    assert new == {"v2"}


def test_instances_on_standby_get_slots_if_the_service_has_no_others() -> None:
    assert _slots_of_a_canary("00", CANARY) == ({"v0"}, None, set())


def test_a_canary_vacates_the_slots_if_its_versions_would_have_to_share_one() -> None:
    assert _slots_of_a_canary("1" * SLOTS_MAX + "2", CANARY) == (set(), None, set())


def test_the_slot_table_grows_before_a_new_instance_is_ready() -> None:
    ingress = {"type": "ZoneIngress", "name": "in", "networking": {"address": "10.0.0.9", "port": 10001}}
    starting = dataplane("web-2", 8080)
    starting["networking"]["inbound"][0]["state"] = "NotReady"
    world = World(MESH, ingress, dataplane("web-1", 8080), insight("web-1", online=True), starting)
    world.settle()
    labels = world.document("MeshService", "web")["labels"]
    assert slot_table_in(labels) == (instance_hash("web-1"), VACANT)
