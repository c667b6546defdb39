"""A user's policy takes precedence over the initial ones, once the cluster's upgrade is finished."""

from dataclasses import replace

import pytest

from chaos.builders import dataplane, mesh, mesh_service, policy
from mesh.admission.defaults import default_documents
from mesh.analysis.runner import ViewAnalysis
from mesh.analysis.status.pending_precedence import pending_policies
from mesh.analysis.status.statuses import Statuses
from mesh.features import NEWEST, version_record
from mesh.policy.initial import initial_kinds, initial_names
from mesh.policy.inspection.provenance import sections_of
from mesh.view import View
from tests.support.mesh.analysis.running import context_of
from tests.support.xds.envoy.worlds import node, rendered, resource, route_config
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.types import LISTENER

MESH = {"kind": "Mesh"}
BACKEND = {"kind": "MeshService", "name": "backend"}
INITIAL = "mesh-timeout-all-default"
BY_TAG = {"tags": {"kuma.io/service": "backend"}}
BY_NAME = {"backendRef": BACKEND | {"port": 80}}


def entry(target, value):
    return {"targetRef": target, "default": {"http": {"requestTimeout": value}}}


def timeout(name, *entries, origin="zone"):
    stored = resource(policy("MeshTimeout", name, to=list(entries)))
    return replace(stored, labels={**stored.labels, "kuma.io/origin": origin})


def world(*policies, outbound=BY_NAME, version=NEWEST):
    documents = [
        mesh(meshServices={"mode": "Exclusive" if outbound is BY_NAME else "Disabled"}),
        dataplane("web", networking={"outbound": [{"port": 1001} | outbound]}),
        dataplane("backend", address="10.0.0.3", tags={"kuma.io/protocol": "http"}),
        *([mesh_service("backend", 80, "http", vip="241.0.0.1")] if outbound is BY_NAME else []),
    ]
    initial = [resource(document) for document in default_documents("default", is_3_0=False)]
    initial = [replace(each, labels={**each.labels, "kuma.io/origin": "zone"}) for each in initial]
    stored = (*map(resource, documents), *initial, *policies, version_record(version))
    return View.of({each.key: each for each in stored}.values(), 1)


def request_timeout(view):
    stream = DerivedConfigSource(view).connect(node("web"), lambda deltas: None)
    config = rendered(stream.snapshot())
    manager = config[LISTENER]["outbound:127.0.0.1:1001"]["filterChains"][0]["filters"][-1]["typedConfig"]
    return route_config(config, manager)["virtualHosts"][0]["routes"][0]["route"]["timeout"]


@pytest.mark.parametrize(
    ("own", "outbound"),
    [
        (timeout("zzz", entry(MESH, "1s")), BY_NAME),
        (timeout("zzz", entry(MESH, "1s")), BY_TAG),
        (timeout("zzz", entry(BACKEND, "1s")), BY_TAG),
        (timeout("aaa", entry(MESH, "1s"), origin="global"), BY_NAME),
        (timeout("aaa", entry(BACKEND, "1s"), origin="global"), BY_NAME),
    ],
)
def test_a_policy_is_listed_until_the_upgrade_is_finished_and_then_counts(own, outbound):
    before, after = (world(own, outbound=outbound, version=version) for version in (6, NEWEST))
    assert [request_timeout(view) for view in (before, after)] == ["0s", "1s"]
    assert [pending_policies(view) for view in (before, after)] == [[f"MeshTimeout default/{own.name}"], []]
    statuses = [Statuses(context_of(view, "")).status(own) for view in (before, after)]
    assert [status.state for status in statuses] == ["Overridden", "Active"]
    assert any("finish-upgrade` has run there" in finding.remedy for finding in statuses[0].findings)


@pytest.mark.parametrize("own", [timeout("aaa", entry(MESH, "1s")), timeout("zzz", entry(BACKEND, "1s"))])
def test_a_policy_that_counts_already_is_not_listed(own):
    view = world(own, version=6)
    assert (request_timeout(view), pending_policies(view)) == ("1s", [])


@pytest.mark.parametrize("outbound", [BY_NAME, BY_TAG])
def test_an_edited_initial_policy_yields_except_for_a_destination_that_was_added_to_it(outbound):
    own = timeout("zzz", entry(MESH, "1s"))
    edited = timeout(INITIAL, entry(MESH, "9s"))
    extended = timeout(INITIAL, entry(MESH, "0s"), entry(BACKEND, "9s"))
    assert request_timeout(world(edited, outbound=outbound)) == "9s"
    assert request_timeout(world(edited, own, outbound=outbound)) == "1s"
    assert request_timeout(world(extended, own, outbound=outbound)) == "9s"


def test_inspection_shows_the_values_of_the_users_policies():
    inbound = resource(policy("MeshTimeout", "zz", rules=[{"default": {"connectionTimeout": "3s"}}]))
    view = world(timeout("zzz", entry(MESH, "1s")), inbound)
    sections = sections_of(view, view.get("Dataplane", "default", "web"))
    values = {
        (section["direction"], value["path"]): value["value"]
        for section in sections
        if section["kind"] == "MeshTimeout"
        for value in section["values"]
    }
    assert (values["outbound", "http.requestTimeout"], values["inbound", "connectionTimeout"]) == ("1s", "3s")


def test_the_names_are_those_of_the_policies_of_a_new_mesh():
    documents = (*default_documents("m", is_3_0=False), *default_documents("m", is_3_0=True))
    names = {(kind, name) for kind in initial_kinds() for name in initial_names(kind, "m")}
    assert names == {(document["type"], document["name"]) for document in documents}


def test_a_kept_analysis_notices_that_the_upgrade_is_finished():
    own, analysis = timeout("zzz", entry(MESH, "1s")), ViewAnalysis()
    views = (world(own, version=version) for version in (6, NEWEST))
    found = [[problem.code for problem in analysis.run(context_of(view, ""))] for view in views]
    assert ["policy-overridden" in codes for codes in found] == [True, False]
