"""The warnings of writes: the same as those of a dry run, and within limits whatever is slow."""

import asyncio
import threading
from typing import Any

import pytest

from chaos.builders import MTLS, dataplane, mesh, mesh_service, mesh_timeout, policy
from cp.write import impact
from observe import reviewer
from observe.diagnosis import consequences
from observe.traffic.service import Traffic
from raftmesh_base.json_types import Json
from tests.support.cp.worker import Api, ApiFactory
from tests.support.observe.traffic.zone import API, DOCUMENTS, Zone, allowing, load, routed
from xds.envoy.proxies.derived_config import DerivedConfigSource

PERMISSION = "/meshes/default/meshtrafficpermissions/all"
DENIED = "calls from web to api:80 would be denied"
OUTBOUND = {"outbound": [{"port": 1, "backendRef": {"kind": "MeshService", "name": "api", "port": 80}}]}
WEB = dataplane("web", address="10.0.0.1", networking=OUTBOUND)


@pytest.fixture
async def calling(make_api: ApiFactory, monkeypatch: pytest.MonkeyPatch) -> Api:
    """A zone in which `web` has reported calls to `api`."""
    api, zone = await make_api(), Zone()
    documents = [each for each in DOCUMENTS if each["name"] != "web"]
    assert (await api.call("POST", "/transactions", [*documents, WEB])).status == 200
    zone.report(web=[load(API)])
    monkeypatch.setattr(api.worker.services.get(Traffic), "collector", zone.collector)
    monkeypatch.setattr(api.worker.services.get(Traffic), "clock", lambda: zone.now)
    monkeypatch.setattr(reviewer, "CHECK_S", 30.0)  # for slow machines
    return api


def texts(body: Json) -> list[str]:
    warnings = [text for each in body["results"] for text in each.get("warnings", ())]
    return warnings + [each["message"] for each in body.get("endedCalls", ())]


@pytest.mark.parametrize(
    ("document", "path"),
    [(allowing("wbe"), PERMISSION), (routed("empty"), "/meshes/default/meshhttproutes/api")],
)
async def test_put_and_transactions_return_the_same_warnings_as_a_dry_run(
    calling: Api, document: Json, path: str
) -> None:
    planned = texts((await calling.call("POST", "/transactions?dryRun=true", [document])).json)
    assert len(planned) == 2
    assert (await calling.put(path, document)).json == {"warnings": planned}
    await calling.delete(path)
    await calling.put(PERMISSION, allowing("web"))
    assert texts((await calling.call("POST", "/transactions", [document])).json) == planned


async def test_deleting_a_dataplane_warns_of_broken_calls_only_with_the_check_parameter(calling: Api) -> None:
    path = "/meshes/default/dataplanes/api"
    stored = (await calling.get(path)).json
    assert "would find no endpoint" in (await calling.delete(f"{path}?check=30s")).text
    await calling.put(path, stored)
    assert (await calling.delete(path)).json == {}


async def test_a_plan_outlasts_new_rates_but_not_a_new_effect_on_calls(
    calling: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    second = PERMISSION.replace("all", "second")
    mine = {
        "operations": [{"op": "delete", "type": "MeshTrafficPermission", "mesh": "default", "name": "all"}]
    }
    for depth in ("", "&proxies=false&check=30s"):
        await calling.put(second, allowing("web") | {"name": "second"})
        shown = (await calling.call("POST", f"/transactions?dryRun=true{depth}", mine)).json
        assert not shown.get("endedCalls")
        await calling.delete(second)
        refused = await calling.call("POST", f"/transactions?ifPlan={shown['id']}", mine)
        assert (
            refused.status == 412 and "deleted MeshTrafficPermission default/second" in refused.json["detail"]
        )
        assert DENIED in texts(refused.json["plan"])[-1]

    busier = Zone()
    for _ in range(3):
        busier.report(web=[load(API), load(API)])
    monkeypatch.setattr(calling.worker.services.get(Traffic), "collector", busier.collector)
    monkeypatch.setattr(calling.worker.services.get(Traffic), "clock", lambda: busier.now)
    written = await calling.call("POST", f"/transactions?ifPlan={refused.json['plan']['id']}", mine)
    assert (
        written.status == 200
        and written.json["endedCalls"][0]["rate"] > refused.json["plan"]["endedCalls"][0]["rate"]
    )


async def test_a_guard_that_may_not_undo_its_change_is_refused_before_the_write(calling: Api) -> None:
    planned = await calling.call("POST", "/transactions?dryRun=true", [allowing("wbe")])
    assert planned.json["undoOpensAccess"] == ['MeshTrafficPermission "all"']
    refused = await calling.delete(f"{PERMISSION}?guard=10m")
    assert refused.status == 400 and "undoSecurity=true or false" in refused.json["detail"]
    assert (await calling.get(PERMISSION)).status == 200
    assert "guard" in (await calling.delete(f"{PERMISSION}?guard=10m&undoSecurity=false")).json


class Silent:
    """Replicas that never respond."""

    async def query_workers(self, query: bytes) -> Any:
        await asyncio.Event().wait()


async def dry_run(api: Api, document: Json, check: str) -> Json:
    response = await api.call("POST", f"/transactions?dryRun=true&proxies=false&check={check}", [document])
    assert response.status == 200, response.text
    return dict(response.json)


async def test_a_complete_check_says_nothing_about_itself(calling: Api) -> None:
    planned = await dry_run(calling, allowing("job"), "30s")
    assert planned["endedCallsTotal"] == 1
    assert not planned.keys() & {"endedCallsReason", "unverifiedReason"}


async def test_a_plan_says_for_how_long_traffic_was_observed_and_needs_no_consent_for_it(
    calling: Api,
) -> None:
    planned = (await calling.call("POST", "/transactions?dryRun=true", [allowing("web")])).json
    assert "of the last 7d" in planned["endedCallsReason"]
    assert "unverifiedReason" not in planned


async def test_a_check_that_times_out_leaves_a_change_unverified_unless_it_only_allows(calling: Api) -> None:
    assert "did not finish" in (await dry_run(calling, allowing("web"), "1ns"))["unverifiedReason"]
    assert "unverifiedReason" not in await dry_run(calling, allowing("web", "job", "next"), "1ns")


async def test_missing_traffic_leaves_a_change_unverified_only_if_it_takes_something_away(
    calling: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calling.worker.services.get(Traffic), "_workers", Silent())
    narrowed = await dry_run(calling, allowing("web"), "30s")
    assert (narrowed["endedCallsTotal"], narrowed["unverifiedReason"]) == (
        0,
        "not all replicas responded in time",
    )
    to = [{"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": "9s"}}]
    for harmless in (allowing("web", "job", "next"), policy("MeshTimeout", "slow", to=to)):
        assert "unverifiedReason" not in await dry_run(calling, harmless, "30s")


async def test_impact_check_warns_of_an_unresponsive_replica_and_still_reports_denied_calls(
    calling: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calling.worker.services.get(Traffic), "_workers", Silent())
    monkeypatch.setattr(reviewer, "CHECK_S", 0.02)
    ended, unchecked = (await calling.put(f"{PERMISSION}?check=30s", allowing("job"))).json["warnings"]
    assert DENIED in ended and "not all replicas responded" in unchecked


async def test_a_write_succeeds_with_a_warning_if_its_impact_check_times_out_or_is_busy(
    calling: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    late = await calling.put(f"{PERMISSION}?check=1ns", allowing("job"))
    assert late.status == 200 and "did not finish" in late.text
    monkeypatch.setattr(reviewer, "CHECK_BURST", 0)
    assert "busy with other writes" in (await calling.put(PERMISSION, allowing("web"))).text
    assert (await calling.put(f"{PERMISSION}?check=1h", allowing("job"))).status == 400
    assert "spiffe://default/web" in (await calling.get(PERMISSION)).text


async def test_policy_status_is_served_by_its_own_endpoint_and_not_inside_the_resource(calling: Api) -> None:
    await calling.put(PERMISSION, allowing("wbe"))
    (status,) = (await calling.get("/statuses?type=MeshTrafficPermission")).json["items"]
    assert (status["state"], status["affected"], status["findings"][0]["missing"]) == ("Unresolved", 5, "wbe")
    assert "unresolved-reference" in (await calling.get("/problems")).text
    assert "status" not in (await calling.get(PERMISSION)).json
    assert (await calling.get("/statuses?type=Secret")).status == 400


async def test_a_mesh_update_that_omits_mesh_services_is_rejected_while_they_are_in_use(calling: Api) -> None:
    generated = mesh_service("api") | {"labels": {"kuma.io/managed-by": "meshservice-generator"}}
    assert (await calling.put("/meshes/default/meshservices/api", generated)).status == 200
    refused = await calling.put("/meshes/default", mesh(mtls=MTLS))
    assert (refused.status, refused.json["causes"][0]["field"]) == (400, "meshServices.mode")
    restoring = {"operations": [{"op": "put", "resource": mesh(mtls=MTLS), "initialPolicies": False}]}
    assert (
        "would have no outbound" in (await calling.call("POST", "/transactions?dryRun=true", restoring)).text
    )


async def test_a_dry_run_without_a_check_does_not_match_policies(calling: Api) -> None:
    for_nobody = mesh_timeout("t")
    for_nobody["spec"]["targetRef"] = {"kind": "Dataplane", "labels": {"app": "absent"}}
    assert "selects no proxy" in texts(await dry_run(calling, for_nobody, "30s"))[0]
    assert not texts(await dry_run(calling, for_nobody, "0s"))


async def test_a_plan_derives_only_the_proxies_that_it_lists_and_keeps_none(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consequences, "DRY_RUN_PROXIES_MAX", 2)
    monkeypatch.setattr("cp.api.resources.dry_run.DRY_RUN_PROXIES_MAX", 2)
    callers = [
        dataplane(f"s{number}", address=f"10.0.0.{number}", networking=OUTBOUND) for number in range(10)
    ]
    written = await api.call("POST", "/transactions?check=0s", [mesh(), mesh_service("api"), *callers])
    assert written.status == 200, written.text
    derived: set[str] = set()
    connect = DerivedConfigSource.connect
    closed = threading.Event()

    def connected(source: DerivedConfigSource, node: Any, *arguments: Any) -> Any:
        derived.add(node.id)
        return connect(source, node, *arguments)

    monkeypatch.setattr(DerivedConfigSource, "connect", connected)
    monkeypatch.setattr(impact, "release_free_memory", closed.set)
    planned = (await api.call("POST", "/transactions?dryRun=true", [mesh_timeout("t", "7s")])).json
    assert planned["proxiesTotal"] == len(callers)
    assert [proxy["name"] for proxy in planned["proxies"] if proxy["resources"]] == ["s0", "s1"]
    assert derived == {"default.s0", "default.s1"}
    assert await asyncio.to_thread(closed.wait, 30)
