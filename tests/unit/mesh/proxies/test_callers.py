"""The callers and the target of the permission that `raftmesh mesh allow` writes."""

import pytest

from chaos.builders import dataplane, mesh, mesh_trust, policy
from chaos.stored_resources import view_of
from mesh.policy.matching.targetref import matched
from mesh.proxies.callers import caller_ids, indistinguishable_servers, server_target
from mesh.proxies.identity import PATH_BY_ACCOUNT, PATH_BY_SERVICE
from raftmesh_base.json_types import Json


@pytest.mark.parametrize(
    ("selector", "kind", "ports"),
    [
        ({"dataplaneTags": {"kuma.io/service": "backend"}}, "MeshSubset", {80}),
        ({"dataplaneLabels": {"matchLabels": {"app": "backend"}}}, "Dataplane", {90}),
    ],
)
def test_generated_permission_targets_the_same_inbounds_as_the_service_selector(
    selector: Json, kind: str, ports: set[int]
) -> None:
    tagged = dataplane("tagged", 80, service="backend")
    tagged["networking"]["inbound"].append({"port": 81, "tags": {"kuma.io/service": "admin"}})
    labelled = dataplane("labelled", 90, labels={"app": "backend"})
    spec = {"selector": selector, "ports": [{"port": port} for port in ports]}
    service = {"type": "MeshService", "mesh": "default", "name": "backend", "spec": spec}
    documents = [mesh(), tagged, labelled, service]

    target = server_target(view_of(documents), "default", "backend", "")

    rules = [{"default": {"allow": [{"spiffeID": {"type": "Exact", "value": "spiffe://west/service/web"}}]}}]
    permission = policy("MeshTrafficPermission", "web") | {"spec": {"targetRef": target, "rules": rules}}
    view = view_of([*documents, permission])
    selected = {
        endpoint.port
        for proxy in view.list("Dataplane")
        for endpoint in matched(view, proxy, "MeshTrafficPermission").by_endpoint
    }
    assert (target["kind"], selected) == (kind, ports)


@pytest.mark.parametrize(
    ("selector", "others"),
    [
        ({"dataplaneTags": {"kuma.io/service": "db"}}, []),
        ({"dataplaneLabels": {"matchLabels": {"app": "db"}}}, ["cache"]),
    ],
)
def test_only_a_label_selector_also_opens_the_other_services_of_a_host(
    selector: Json, others: list[str]
) -> None:
    host = dataplane("host", 5432, service="db", labels={"app": "db"})
    host["networking"]["inbound"].append({"port": 6379, "tags": {"kuma.io/service": "cache"}})
    spec = {"selector": selector, "ports": [{"port": 5432}]}
    service = {"type": "MeshService", "mesh": "default", "name": "db", "spec": spec}
    assert indistinguishable_servers(view_of([mesh(), host, service]), "default", "db") == others


def test_global_names_a_future_caller_by_the_identity_of_its_own_zone() -> None:
    documents = [mesh()]
    for zone, path in (("pods", PATH_BY_ACCOUNT), ("hosts", PATH_BY_SERVICE)):
        provider = {"type": "Bundled", "bundled": {"autogenerate": {"enabled": True}}}
        identity = policy("MeshIdentity", f"main-{zone}", spiffeID={"path": path}, provider=provider)
        trust = mesh_trust(zone, f"default.{zone}.mesh.local", "certificate")
        documents.append(identity | {"labels": {"kuma.io/origin": "zone", "kuma.io/zone": zone}})
        documents.append(trust | {"labels": {"kuma.io/origin": "global", "kuma.io/zone": zone}})

    ids = caller_ids(view_of(documents), "default", "serviceaccount/report.shop", "pods")

    assert ids == ["spiffe://default.pods.mesh.local/ns/shop/sa/report"]
