"""When each step of switching mTLS is over, and that a change of a Mesh begins with the first one."""

from __future__ import annotations

from typing import Any

from chaos.stored_resources import transaction_of
from cp.pki.controllers.mtls_rollout import skip_document, step_writes, waiting_message
from cp.runtime.reconciliation.reconciler import Writes
from cp.write.operations import PutOp
from cp.write.planner import plan
from mesh.proxies.mtls_rollout import SENDS_PLAIN, SENDS_TLS, departing_backend, step_of, token_of
from mesh.records import MTLS_STEP
from mesh.resource import ResourceKey
from mesh.view import View
from raftstore.types import Delete, Key, Put, Txn, VersionIs
from tests.support.cp.worker import ApiFactory
from tests.support.xds.envoy.worlds import MTLS, dataplane, mesh, resource, view_of

CONNECTED = {"id": "1", "connectTime": "2026-01-01T00:00:00Z"}
ENDED = {"disconnectTime": "2026-01-01T00:00:01Z"}


def record(step: int) -> Any:
    return MTLS_STEP.document(step, "default")


def switching(step: int, mtls: Any = MTLS, *more: Any, **streams: Any) -> View:
    """A mesh at a step, whose proxies have these newest subscriptions; "applied" is one with the token of the step."""
    documents = [mesh(**{"mtls": mtls} if mtls else {}), record(step), *map(dataplane, streams), *more]
    applied = {"status": {"appliedSteps": [token_of(view_of(documents), "default")]}}
    for name, stream in streams.items():
        subscriptions = [CONNECTED | (applied if stream == "applied" else stream)]
        documents.append(
            {"type": "DataplaneInsight", "mesh": "default", "name": name, "subscriptions": subscriptions}
        )
    return view_of(documents)


def due(view: View) -> list[Writes]:
    return [writes] if (writes := step_writes(view, "default")) else []


def test_a_step_ends_when_every_proxy_has_acknowledged_it() -> None:
    earlier = {"status": {"appliedSteps": ["of an earlier step"]}}
    assert not list(due(switching(SENDS_PLAIN, web="applied", late=earlier)))
    (step,) = due(switching(SENDS_PLAIN, web="applied", late="applied"))
    assert isinstance(step.writes[0], Put) and str(SENDS_TLS) in step.writes[0].value.decode()


def test_an_unreachable_proxy_is_waited_for_until_an_operator_skips_it() -> None:
    view = switching(SENDS_TLS, web="applied", unreachable=ENDED, stopped=ENDED | {"state": "goodbye"})
    assert not list(due(view))
    message = waiting_message(view, "default")
    assert "waits for unreachable (not connected" in message and "skip-proxies" in message
    skipped = skip_document(view, "default", ["unreachable"])
    assert not list(due(switching(SENDS_TLS, MTLS, skipped, web={}, unreachable=ENDED)))
    (step,) = due(switching(SENDS_TLS, MTLS, skipped, web="applied", unreachable=ENDED))
    assert Delete(Key("Config", "", skipped["name"])) in step.writes, "the next switch waits for it again"


def test_the_last_step_deletes_the_record() -> None:
    for position, mtls in ((SENDS_TLS, MTLS), (SENDS_PLAIN, None)):
        (step,) = due(switching(position, mtls, web="applied"))
        assert isinstance(step.writes[0], Delete)


def test_the_record_of_a_deleted_mesh_is_deleted() -> None:
    (step,) = due(view_of([record(SENDS_PLAIN)]))
    assert isinstance(step.writes[0], Delete)


async def awaited_proxy(api: Any) -> None:
    """Create the Dataplane of an unreachable proxy, which keeps each step from ending."""
    await api.put("/meshes/default/dataplanes/web", dataplane("web", 8080))
    insight = {
        "type": "DataplaneInsight",
        "mesh": "default",
        "name": "web",
        "subscriptions": [CONNECTED | ENDED],
    }
    outcome = await api.store.submit(transaction_of(insight))
    assert await api.worker.live.wait_for(outcome.index, 5)


async def test_an_operator_skips_only_proxies_that_are_waited_for(make_api: ApiFactory) -> None:
    api = await make_api()
    await api.put("/meshes/default", mesh())
    await awaited_proxy(api)
    await api.put("/meshes/default", mesh(mtls=MTLS))
    assert list((await api.get("/cluster/mtls-steps/default")).json["awaited"]) == ["web"]
    answer = await api.call("POST", "/cluster/mtls-steps/default/skip", {"proxies": ["web", "other"]})
    assert answer.json == {"skipped": ["web"]}
    assert (await api.get("/cluster/mtls-steps/default")).json == {"awaited": {}}


async def test_a_mesh_with_proxies_begins_with_the_first_step(make_api: ApiFactory) -> None:
    api = await make_api()
    view = lambda: api.worker.live.view  # noqa: E731
    await api.put("/meshes/default", mesh())
    await api.put("/meshes/default", mesh(mtls=MTLS))
    assert step_of(view(), "default") is None, "without proxies there is nothing to switch"
    await awaited_proxy(api)
    await api.put("/meshes/default", mesh())
    assert step_of(view(), "default") == SENDS_TLS
    await api.put("/meshes/default", mesh(mtls=MTLS))
    assert step_of(view(), "default") == SENDS_TLS, "it turns back where it is"
    await api.put("/meshes/default", mesh())
    departing = departing_backend(view(), "default")
    assert departing is not None and departing.name == "ca-1", "proxies that move meanwhile need certificates"


async def test_switching_back_when_the_last_step_ends_takes_steps_again(make_api: ApiFactory) -> None:
    """The controller and a user write at the same time, and the second of them must see what the first one did."""
    api = await make_api()
    live = api.worker.live
    await api.put("/meshes/default", mesh(mtls=MTLS))
    await awaited_proxy(api)
    await api.put("/meshes/default", mesh())
    await api.put("/meshes/default", mesh(mtls=MTLS))
    before = live.view
    (last,) = due(
        before.with_changes(before.index, [(ResourceKey("DataplaneInsight", "default", "web"), None)])[0]
    )
    assert isinstance(last.writes[0], Delete)
    off = plan(before, [PutOp(mesh())], api.worker.config, allowed=lambda kind, key, edit=None: None)
    await api.put("/meshes/default", mesh())
    assert not (await api.store.submit(Txn(last.writes, last.preconditions))).applied
    record = MTLS_STEP.stored(before, "default")
    assert record is not None and VersionIs(Key(*record.key), record.version) in off.preconditions


async def test_a_global_control_plane_records_no_steps(make_api: ApiFactory) -> None:
    """No controller would end them there, and zones must not get them."""
    api = await make_api(RAFTMESH_MODE="global")
    await api.put("/meshes/default", mesh())
    outcome = await api.store.submit(transaction_of(resource(dataplane("web", 8080))))
    assert await api.worker.live.wait_for(outcome.index, 5)
    assert (await api.put("/meshes/default", mesh(mtls=MTLS))).status == 200
    assert step_of(api.worker.live.view, "default") is None
