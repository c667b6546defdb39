"""After any writes, the incremental analysis of the stored state equals one from scratch, and costs what changed."""

import random

import pytest

from chaos.stored_resources import view_of
from mesh.analysis.runner import analyze_dataplanes
from mesh.analysis.topology import Topology, topology_of
from mesh.view import View
from observe.diagnosis.calls.evidence import Evidence
from observe.diagnosis.calls.problems import diagnose
from observe.diagnosis.incremental.dataplanes import DataplaneAnalysis
from observe.traffic.summary import Summary
from raftmesh_base.json_types import Json
from tests.support.mesh.analysis.documents import MESH, NOON, insight, mesh_service, proxy, timeout
from tests.support.mesh.analysis.running import context_of

SERVICES = ("api", "db", "web", "no_label")


def written(view: View, document: Json, *, is_deleted: bool = False) -> View:
    (resource,) = view_of([document], "east").list(document["type"])
    return view.with_changes(view.index + 1, [(resource.key, None if is_deleted else resource)])[0]


def random_document(chance: random.Random) -> Json:
    name = f"p{chance.randrange(6)}"
    service, other = chance.choices(SERVICES[:3], k=2)
    served = chance.sample(SERVICES, chance.randint(1, 2))
    dataplane = proxy(name, **dict.fromkeys(served, chance.choice(["Ready", "NotReady"])))
    by_reference = {"backendRef": {"kind": "MeshService", "name": service, "port": chance.choice([80, 81])}}
    by_tag = {"tags": {"kuma.io/service": service}}
    dataplane["networking"]["outbound"] = [{"port": 9000, **chance.choice([by_reference, by_tag])}]
    return chance.choice(
        [
            dataplane,
            dataplane,
            insight(name),
            insight(name, disconnectTime=NOON),
            mesh_service(service, selector={"dataplaneTags": {"kuma.io/service": other}}),
            {**MESH, "meshServices": {"mode": chance.choice(["Disabled", "Everywhere", "Exclusive"])}},
        ]
    )


@pytest.mark.parametrize("seed", range(3))
def test_incremental_analysis_equals_a_full_analysis_after_random_writes(seed: int) -> None:
    chance = random.Random(seed)
    view = view_of([MESH], "east")
    analysis = DataplaneAnalysis()
    topology = Topology()
    codes = set()
    for _ in range(150):
        for _ in range(chance.randint(1, 3)):
            view = written(view, random_document(chance), is_deleted=chance.random() < 0.25)
        topology = topology_of(view, "east", topology)
        expected = topology_of(view, "east")
        assert (topology, list(topology.proxies)) == (expected, list(expected.proxies))

        results = analysis.update(view, context_of(view))
        assert results[:2] == analyze_dataplanes(context_of(view))[:2]
        inputs = view, topology, "east", Summary(0, 0), 30
        problems = diagnose(Evidence(*inputs, unresolved=results.unresolved), [])
        assert set(problems) == set(diagnose(Evidence(*inputs), []))
        codes |= {found.code for _, found in results.findings} | {problem.code for problem in problems}
    assert codes >= {"port-conflict", "invalid-service-name", "unknown-destination"}


@pytest.mark.parametrize(
    ("document", "proxies"), [(timeout("all", "1s"), 0), (insight("p7"), 1), (proxy("p99", s1="Ready"), 1)]
)
def test_a_write_reanalyzes_only_the_affected_proxies(document: Json, proxies: int) -> None:
    dataplanes = [proxy(f"p{number}", **{f"s{number // 5}": "Ready"}) for number in range(50)]
    view = view_of([{**MESH, "meshServices": {"mode": "Exclusive"}}, *dataplanes], "east")
    analysis = DataplaneAnalysis()
    analysis.update(view, context_of(view))
    before = topology_of(view, "east")
    view = written(view, document)
    analysis.update(view, context_of(view))
    after = topology_of(view, "east", before)
    assert analysis.engine.runs["dataplanes._analyze"] == 50 + proxies
    assert sum(new is not old for new, old in zip(after.services, before.services, strict=True)) == proxies


def test_a_service_update_with_unchanged_ports_does_not_reanalyze_its_clients() -> None:
    client = proxy("p1", web="Ready")
    backend = {"kind": "MeshService", "name": "api", "port": 80}
    client["networking"]["outbound"] = [{"port": 9000, "backendRef": backend}]
    view = view_of([MESH, client, mesh_service("api")], "east")
    analysis = DataplaneAnalysis()
    analysis.update(view, context_of(view))
    view = written(view, mesh_service("api", selector={"dataplaneTags": {"kuma.io/service": "db"}}))
    analysis.update(view, context_of(view))
    assert analysis.engine.runs["dataplanes._analyze"] == 1


def test_the_outbounds_of_equal_instances_are_resolved_once() -> None:
    clients = [proxy(f"p{number}", web="Ready") for number in range(20)]
    for client in clients:
        client["networking"]["outbound"] = [{"port": 9000, "tags": {"kuma.io/service": "api"}}]
    view = view_of([MESH, *clients], "east")
    analysis = DataplaneAnalysis()
    assert len(analysis.update(view, context_of(view)).unresolved) == 20
    assert analysis.engine.runs["dataplanes._are_resolved"] == 1
    view = written(view, proxy("server", api="Ready"))
    assert not analysis.update(view, context_of(view)).unresolved
