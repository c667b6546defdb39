"""Explanations over HTTP: from what a value is, since when, by whom, and what was passed over."""

import asyncio
from typing import Any
from unittest import mock

import pytest

from chaos.builders import mesh_timeout
from cp.api.inspection import explain
from cp.api.inspection.explain import EXPLANATIONS_WAITING_MAX, Queue
from cp.http_errors import Problem
from tests.support.cp.api.inspection.explain import CLUSTER, put_timeout, with_web
from tests.support.cp.worker import Api

PATH = "/meshes/default/dataplanes/web/_explain"
LISTENER = "inbound:10.0.0.1:8080"


async def explained(api: Api, **params: str) -> Any:
    answer = await api.get(PATH, params={"type": "cluster", "resource": CLUSTER, **params})
    assert answer.status == 200, answer.text
    return answer.json


async def test_explanation_names_the_policy_rule_author_and_commit_of_a_value(api: Api) -> None:
    await with_web(api)
    index = await put_timeout(api, "slow", "7s", reason="the database is slow")
    await put_timeout(api, "unrelated", "9s", targetRef={"kind": "Dataplane", "labels": {"app": "db"}})
    found = await explained(api, path="connect_timeout")
    assert (found["value"], found["path"], found["present"]) == ("7s", "/connectTimeout", True)
    first = found["from"][0]
    assert (first["type"], first["name"], first["rules"]) == ("MeshTimeout", "slow", ["rules[0]"])
    assert first["without"] == "5s"
    assert first["event"]["reason"] == "the database is slow"
    assert first["event"]["actor"]
    assert found["since"]["index"] == index
    assert found["since"]["exact"] is True
    assert found["since"]["events"][0]["name"] == "slow"
    assert {"name": "unrelated", "reason": "selects proxies with labels app=db"}.items() <= {
        **found["passedOver"][-1]
    }.items()


async def test_explanation_at_a_past_index_uses_the_state_at_that_index(api: Api) -> None:
    await with_web(api)
    before = await put_timeout(api, "slow", "7s")
    await put_timeout(api, "slow", "8s")
    assert (await explained(api, path="connectTimeout"))["value"] == "8s"
    past = await explained(api, path="connectTimeout", at=str(before))
    assert past["value"] == "7s"
    assert past["since"] == past["since"] | {"index": before, "exact": True}


async def test_a_policy_deletion_is_reported_as_the_cause_of_a_value(api: Api) -> None:
    await with_web(api)
    await put_timeout(api, "slow", "7s")
    gone = await api.delete("/meshes/default/meshtimeouts/slow")
    found = await explained(api, path="connectTimeout")
    assert found["value"] == "5s"
    assert found["since"]["index"] == gone.index
    assert found["since"]["events"][0]["op"] == "delete"


async def test_without_a_resource_parameter_the_whole_proxy_is_explained(api: Api) -> None:
    await with_web(api)
    await put_timeout(api, "slow", "7s")
    await put_timeout(api, "unrelated", "9s", targetRef={"kind": "Dataplane", "labels": {"app": "db"}})
    found = (await api.get(PATH)).json
    assert CLUSTER in found["resources"]["type.googleapis.com/envoy.config.cluster.v3.Cluster"]
    assert [(each["name"], each["inbounds"]) for each in found["from"]] == [("slow", ["8080"])]
    assert [each["name"] for each in found["passedOver"]] == ["unrelated"]


async def test_a_unique_resource_name_needs_no_type(api: Api) -> None:
    await with_web(api)
    found = (await api.get(PATH, params={"resource": LISTENER})).json
    assert found["type"].endswith(".Listener")
    assert {each["type"] for each in found["from"]} == {"Dataplane", "Mesh"}


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        ("connectTimeout", "Cluster"),
        ("/endpoints/0", "ClusterLoadAssignment"),
        ("", "Cluster"),
        ("x", "Cluster"),
    ],
)
async def test_field_path_disambiguates_a_cluster_from_its_load_assignment(
    api: Api, path: str, kind: str
) -> None:
    await with_web(api)
    tags = {"kuma.io/service": "web"}
    networking = {"address": "10.0.0.2", "outbound": [{"port": 10001, "tags": tags}]}
    client = {"networking": networking | {"inbound": [{"port": 80, "tags": {"kuma.io/service": "client"}}]}}
    put = await api.put(
        "/meshes/default/dataplanes/client",
        {"type": "Dataplane", "mesh": "default", "name": "client", **client},
    )
    assert put.status == 201, put.text
    answer = await api.get(PATH.replace("web", "client"), params={"resource": "web", "path": path})
    assert answer.status == 200, answer.text
    assert answer.json["type"].endswith(f".{kind}")


@pytest.mark.parametrize(
    ("params", "status", "named"),
    [
        ({"type": "cluster"}, 400, "resource"),
        ({"path": "/a"}, 400, "resource"),
        ({"type": "kluster", "resource": CLUSTER}, 400, "kluster"),
        ({"resource": CLUSTER, "path": "a[b"}, 400, "path"),
        ({"resource": "nothing"}, 404, "nothing"),
        ({"type": "listener", "resource": CLUSTER}, 404, "Listener"),
        ({"shadow": "perhaps"}, 400, "perhaps"),
    ],
)
async def test_invalid_queries_return_an_error_that_names_the_cause(
    api: Api, params: dict[str, str], status: int, named: str
) -> None:
    await with_web(api)
    answer = await api.get(PATH, params=params)
    assert answer.status == status, answer.text
    assert named in answer.text


async def test_a_full_explanation_queue_returns_503() -> None:
    queue, release = Queue(), asyncio.Event()

    async def ask() -> None:
        async with queue.next():
            await release.wait()

    asking = [asyncio.create_task(ask()) for _ in range(EXPLANATIONS_WAITING_MAX)]
    await asyncio.sleep(0)
    with pytest.raises(Problem, match="8 explanations") as raised:
        await ask()
    assert (raised.value.status, raised.value.headers["Retry-After"]) == (503, "1")
    release.set()
    await asyncio.gather(*asking)
    await ask()


async def test_a_misspelled_resource_name_gets_a_suggestion(api: Api) -> None:
    await with_web(api)
    answer = await api.get(f"{PATH}?resource=localhost:8008")
    assert answer.status == 404
    assert (
        answer.json["title"] == "The proxy has no resource 'localhost:8008'; did you mean 'localhost:8080'?"
    )


@pytest.mark.parametrize("path", ["/meshes/nope/dataplanes/web/_explain", f"{PATH}".replace("web", "nope")])
async def test_explain_returns_404_for_an_unknown_mesh_or_dataplane(api: Api, path: str) -> None:
    await with_web(api)
    assert (await api.get(path)).status == 404


async def test_the_overview_encodes_one_event_for_each_policy(api: Api) -> None:
    await with_web(api)
    written = await api.call("POST", "/transactions", [mesh_timeout(f"p{number}") for number in range(20)])
    assert written.status == 200, written.text
    with mock.patch.object(explain, "event_body", wraps=explain.event_body) as encoded:
        policies = (await api.get(PATH)).json["from"]
    assert [policy["event"]["name"] for policy in policies] == [policy["name"] for policy in policies]
    assert encoded.call_count == len(policies) >= 20
