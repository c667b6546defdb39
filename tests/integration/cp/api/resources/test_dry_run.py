"""Dry runs: what a transaction would change, told by the same code that would write it."""

from unittest import mock

import pytest

from chaos.builders import policy
from cp.write.impact import Derivation
from mesh.resource import SYNC_FOLDER, SYNC_LABELS
from tests.support.cp.api.resources.crud import T1, TIMEOUT, dataplane
from tests.support.cp.api.resources.dry_run import proxy, timeout
from tests.support.cp.worker import Api, ApiFactory
from tests.support.identity.documents import identity, sidecar

DRY = "/transactions?dryRun=true"
CLUSTER = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
OUTBOUND = [{"port": 10001, "tags": {"kuma.io/service": "backend"}}]


async def with_proxies(api: Api) -> None:
    await api.mesh()
    for document in (proxy("web", "web", outbound=OUTBOUND), proxy("backend", "backend")):
        assert (await api.put(f"/meshes/default/dataplanes/{document['name']}", document)).status == 201


async def test_dry_run_reports_changed_fields_and_affected_proxies_without_writing(api: Api) -> None:
    await with_proxies(api)
    written = await api.put(T1, timeout(7))
    told = (await api.call("POST", DRY, [timeout(8)])).json
    field = {"op": "replace", "path": "spec.to[0].default.connectionTimeout", "before": "7s", "after": "8s"}
    assert told.pop("index") >= written.index
    assert told.pop("id")
    assert told == {
        "dryRun": True,
        "results": [
            {"type": "MeshTimeout", "mesh": "default", "name": "t1", "outcome": "updated", "changes": [field]}
        ],
        "proxies": [
            {
                "type": "Dataplane",
                "mesh": "default",
                "name": "web",
                "op": "change",
                "resources": [{"type": CLUSTER, "name": "backend", "op": "change"}],
                "resourcesTotal": 1,
            }
        ],
        "proxiesTotal": 1,
        "endedCalls": [],
        "endedCallsTotal": 0,
    }
    kept = await api.get(T1)
    assert kept.headers["ETag"] == written.headers["ETag"]
    assert kept.json["spec"] == timeout(7)["spec"]


async def test_dry_run_reports_no_change_after_the_transaction_is_applied(api: Api) -> None:
    await with_proxies(api)
    told = (await api.call("POST", DRY, [timeout(7)])).json
    assert [each["name"] for each in told["proxies"]] == ["web"]
    await api.call("POST", "/transactions", [timeout(7)])
    again = (await api.call("POST", DRY, [timeout(7)])).json
    assert (again["results"][0]["outcome"], again["proxies"]) == ("unchanged", [])


async def test_adopting_a_dataplane_derives_no_proxy_unless_its_folder_is_selected(api: Api) -> None:
    await with_proxies(api)
    adopted = proxy("web", "web", outbound=OUTBOUND) | {"labels": dict.fromkeys(SYNC_LABELS, "shop")}
    with mock.patch.object(Derivation, "impact") as derived:
        told = (await api.call("POST", DRY, [adopted])).json
    assert (told["results"][0]["outcome"], told["proxies"], derived.call_count) == ("updated", [], 0)
    of_folder = {"kind": "Dataplane", "labels": {SYNC_FOLDER: "shop"}}
    await api.put(T1, policy("MeshTimeout", "t1", targetRef=of_folder, to=timeout(7)["spec"]["to"]))
    assert [each["name"] for each in (await api.call("POST", DRY, [adopted])).json["proxies"]] == ["web"]


async def test_dry_run_omits_the_internal_identity_record_of_a_new_proxy(api: Api) -> None:
    await api.mesh()
    assert (await api.call("POST", "/transactions", [identity()])).status == 200
    told = (await api.call("POST", DRY, [sidecar("web")])).json["results"]
    assert [each["type"] for each in told] == ["Dataplane"]


async def test_dry_run_lists_implied_creations_and_cascading_deletions(api: Api) -> None:
    await api.mesh()
    told = (await api.call("POST", DRY, [{"type": "Mesh", "name": "new"}])).json["results"]
    assert told[0]["name"] == "new"
    assert "implied" not in told[0]
    assert {(each["mesh"], each["outcome"], each["implied"]) for each in told[1:]} == {
        ("new", "created", True)
    }
    await api.put(T1, TIMEOUT)
    body = {"operations": [{"op": "delete", "type": "Mesh", "name": "default"}]}
    told = (await api.call("POST", DRY, body)).json["results"]
    assert [(each["type"], each["outcome"]) for each in told] == [
        ("Mesh", "deleted"),
        ("MeshTimeout", "deleted"),
    ]


async def test_dry_run_returns_the_same_errors_as_a_real_write(open_api: Api) -> None:
    api = open_api
    await api.mesh()
    bad = TIMEOUT | {"spec": {"targetRef": {"kind": "Nothing"}}}
    assert (await api.call("POST", DRY, [bad])).json == (await api.call("POST", "/transactions", [bad])).json
    await api.put(T1, TIMEOUT)
    absent = {"operations": [{"op": "put", "resource": TIMEOUT, "ifVersion": 0}]}
    assert (await api.call("POST", DRY, absent)).status == 412
    stranger = {"X-Forwarded-For": "10.0.0.1"}
    secret = {"type": "Secret", "mesh": "default", "name": "s", "data": "dGVzdAo="}
    assert (await api.call("POST", DRY, [secret], headers=stranger)).status == 403


@pytest.mark.parametrize("query", ["dryRun=perhaps", "dryRun=true&proxies=few"])
async def test_invalid_query_parameters_return_400(api: Api, query: str) -> None:
    await api.mesh()
    assert (await api.call("POST", f"/transactions?{query}", [dataplane()])).status == 400


async def test_affected_proxies_are_omitted_on_request_and_on_global(api: Api, make_api: ApiFactory) -> None:
    await api.mesh()
    assert "proxies" not in (await api.call("POST", f"{DRY}&proxies=false", [TIMEOUT])).json
    above = await make_api(KUMA_MODE="global")
    await above.mesh()
    told = (await above.call("POST", DRY, [TIMEOUT])).json
    assert told["proxies"] == []
    assert "zones" in told["proxiesReason"]


async def test_a_transaction_accepts_a_mesh_and_its_policies_in_any_order(api: Api) -> None:
    documents = [TIMEOUT | {"mesh": "new"}, {"type": "Mesh", "name": "new"}]
    told = (await api.call("POST", "/transactions", documents)).json
    assert [each["type"] for each in told["results"]] == ["MeshTimeout", "Mesh"]
    body = {
        "operations": [
            {"op": "delete", "type": "Mesh", "name": "new"},
            {"op": "delete", "type": "MeshTimeout", "mesh": "new", "name": "t1"},
        ]
    }
    told = (await api.call("POST", "/transactions", body)).json
    assert [each["outcome"] for each in told["results"]] == ["deleted", "deleted"]


async def test_a_transaction_error_identifies_the_invalid_operation(api: Api) -> None:
    await api.mesh()
    bad = TIMEOUT | {"name": "bad", "spec": {"targetRef": {"kind": "Nothing"}}}
    refused = (await api.call("POST", "/transactions", [TIMEOUT, bad])).json
    where = {"position": 1, "type": "MeshTimeout", "mesh": "default", "name": "bad"}
    assert (refused["detail"], refused["operation"]) == ("Resource is not valid", where)
    twice = [TIMEOUT, {"type": "Mesh", "name": "new"}, TIMEOUT]
    assert (await api.call("POST", "/transactions", twice)).status == 200
