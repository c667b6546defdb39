"""When each step of switching mTLS is over, and that a change of a Mesh begins with the first one."""

from __future__ import annotations

from typing import Any

from chaos.stored_resources import transaction_of
from cp.controllers.mtls_rollout import SETTLE_S, STEP_S_MAX, Rollouts, Step
from cp.write.operations import PutOp
from cp.write.planner import plan
from mesh.proxies.mtls_rollout import SENDS_PLAIN, SENDS_TLS, record_name, step_of
from mesh.view import View
from raftstore.types import Delete, Key, Put, Txn, VersionIs
from tests.cp.conftest import ApiFactory
from tests.cp.external.servers import mesh_with
from tests.xds.envoy.worlds import MTLS, dataplane, mesh, resource, view_of

CONNECTED = [{"id": "1", "connectTime": "2026-01-01T00:00:00Z"}]


def record(step: int) -> Any:
    return {"type": "Config", "name": record_name("default"), "config": str(step)}


def insight(name: str, *, certified: bool) -> Any:
    found = {"mTLS": {"issuedBackend": "ca-1"}} if certified else {}
    return {
        "type": "DataplaneInsight",
        "mesh": "default",
        "name": name,
        "subscriptions": CONNECTED,
        **found,
    }


def due(rollouts: Rollouts, view: View, clock_s: float) -> Step | None:
    return next(iter(rollouts.due(view, clock_s)), None)


def test_clients_send_tls_when_every_proxy_has_had_a_certificate_for_a_while() -> None:
    rollouts = Rollouts()
    waiting = [mesh(mtls=MTLS), record(SENDS_PLAIN), insight("web", certified=True)]
    some = view_of([*waiting, insight("late", certified=False)])
    every = view_of([*waiting, insight("late", certified=True)])
    assert due(rollouts, some, 0.0) is None
    assert due(rollouts, some, 10.0) is None
    assert due(rollouts, every, 10.0) is None
    assert due(rollouts, every, 10.0 + SETTLE_S - 0.1) is None
    step = due(rollouts, every, 10.0 + SETTLE_S)
    assert step is not None and isinstance(step.write, Put) and str(SENDS_TLS) in step.write.value.decode()


def test_a_step_lasts_until_proxies_have_acknowledged_it() -> None:
    rollouts, view = Rollouts(), view_of([mesh(mtls=MTLS), record(SENDS_TLS)])
    assert not list(rollouts.due(view, 0.0))
    assert not list(rollouts.due(view, 30.0, is_quiet=False))
    assert not list(rollouts.due(view, 31.0))
    assert list(rollouts.due(view, 31.0 + SETTLE_S))


def test_a_proxy_without_a_certificate_does_not_keep_a_mesh_open_for_ever() -> None:
    rollouts, view = (
        Rollouts(),
        view_of([mesh(mtls=MTLS), record(SENDS_PLAIN), insight("late", certified=False)]),
    )
    assert due(rollouts, view, 0.0) is None
    step = due(rollouts, view, STEP_S_MAX)
    assert step is not None and step.late == ("late",)


def test_clients_do_not_send_tls_while_an_external_authority_fails() -> None:
    rollouts, waiting = Rollouts(), [mesh_with("vault"), record(SENDS_PLAIN)]
    failing, working = (view_of([*waiting, insight("web", certified=each)]) for each in (False, True))
    assert due(rollouts, failing, 0.0) is None
    assert due(rollouts, failing, 10 * STEP_S_MAX) is None
    assert due(rollouts, working, 10 * STEP_S_MAX) is None
    assert due(rollouts, working, 10 * STEP_S_MAX + SETTLE_S) is not None


def test_the_last_step_deletes_the_record() -> None:
    for step, switched in ((SENDS_TLS, {"mtls": MTLS}), (SENDS_PLAIN, {})):
        rollouts, view = (
            Rollouts(),
            view_of([mesh(**switched), record(step), insight("web", certified=False)]),
        )
        assert due(rollouts, view, 0.0) is None
        found = due(rollouts, view, SETTLE_S)
        assert found is not None and isinstance(found.write, Delete)


def test_the_record_of_a_deleted_mesh_is_deleted() -> None:
    found = due(Rollouts(), view_of([record(SENDS_PLAIN)]), 0.0)
    assert found is not None and isinstance(found.write, Delete)


async def test_a_mesh_with_proxies_begins_with_the_first_step(make_api: ApiFactory) -> None:
    api = await make_api()
    view = lambda: api.worker.live.view  # noqa: E731
    await api.put("/meshes/default", mesh())
    await api.put("/meshes/default", mesh(mtls=MTLS))
    assert step_of(view(), "default") is None, "without proxies there is nothing to switch"
    await api.put("/meshes/default/dataplanes/web", dataplane("web", 8080))
    await api.put("/meshes/default", mesh())
    assert step_of(view(), "default") == SENDS_TLS
    await api.put("/meshes/default", mesh(mtls=MTLS))
    assert step_of(view(), "default") == SENDS_TLS, "it turns back where it is"


async def test_switching_back_when_the_last_step_ends_takes_steps_again(make_api: ApiFactory) -> None:
    """The controller and a user write at the same time, and the second of them must see what the first one did."""
    api = await make_api()
    live = api.worker.live
    await api.put("/meshes/default", mesh(mtls=MTLS))
    await api.put("/meshes/default/dataplanes/web", dataplane("web", 8080))
    await api.put("/meshes/default", mesh())
    await api.put("/meshes/default", mesh(mtls=MTLS))
    rollouts = Rollouts()
    assert due(rollouts, live.view, 0.0) is None
    before, last = live.view, due(rollouts, live.view, STEP_S_MAX)
    assert last is not None and isinstance(last.write, Delete)
    off = plan(before, [PutOp(mesh())], api.worker.config, allowed=lambda kind, key, edit=None: None)
    await api.put("/meshes/default", mesh())
    assert not (await api.store.submit(Txn((last.write,), last.guards))).applied
    record = before.get("Config", "", record_name("default"))
    assert record is not None and VersionIs(Key(*record.key), record.version) in off.guards


async def test_a_global_control_plane_records_no_steps(make_api: ApiFactory) -> None:
    """No controller would end them there, and zones must not get them."""
    api = await make_api(RAFTMESH_MODE="global")
    await api.put("/meshes/default", mesh())
    outcome = await api.store.submit(transaction_of(resource(dataplane("web", 8080))))
    assert await api.worker.live.wait_for(outcome.index, 5)
    assert (await api.put("/meshes/default", mesh(mtls=MTLS))).status == 200
    assert step_of(api.worker.live.view, "default") is None
