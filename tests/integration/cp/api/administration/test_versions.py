"""Finishing an upgrade, the features that wait for it, and records that no replica can read."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from chaos.memory.store import MemoryStore
from chaos.minimal_settings import NO_KEYS
from chaos.stored_resources import transaction_of
from cp.auth import tokens
from cp.initialization.initial_resources import provided_by
from cp.process.worker import Worker
from cp.runtime.settings.loader import load
from cp.runtime.settings.security_profile import is_strict
from kds.link_status import permissions_of
from mesh.documents.codec import decode
from mesh.features import cluster_version, version_record
from mesh.records import ZONE_WITHOUT_TOKEN
from mesh.view import View
from raftstore import build
from raftstore.port import Member, Status
from raftstore.state.cluster_version import version_of
from raftstore.types import Key, Put, Txn
from tests.support.cp.worker import ENVIRON, Api, ApiFactory

FINISH = "/cluster/finish-upgrade"
KEY = tokens.new_key()
GLOBAL = {"RAFTMESH_MODE": "global"}
ISSUERS = dict.fromkeys(NO_KEYS, "true")
DATAPLANE = {
    "type": "Dataplane",
    "mesh": "default",
    "name": "web-1",
    "networking": {"address": "10.0.0.1", "inbound": [{"port": 80, "tags": {"kuma.io/service": "web"}}]},
}


class Upgraded(MemoryStore):
    """A log that release 0.1.0 began. others: further members."""

    others: tuple[Member, ...] = ()

    async def status(self) -> Status:
        status = await super().status()
        return replace(status, members=(*status.members, *self.others))


async def upgraded(make_api: ApiFactory, *documents: dict[str, Any], **environ: str) -> tuple[Api, Upgraded]:
    store = Upgraded()
    await store.submit(transaction_of({"type": "GlobalSecret", "name": "earlier"}, *documents))
    return await make_api(store, **environ), store


async def checks(api: Api, name: str) -> list[tuple[str, str]]:
    found = (await api.get("/cluster/checks")).json["checks"]
    return [(each["status"], each["message"]) for each in found if each["name"] == name]


async def test_a_new_cluster_starts_at_the_newest_version() -> None:
    store = MemoryStore()
    worker = Worker(load(None, ENVIRON).config, store, generate=False)
    await worker.start()
    await worker.stop()
    assert version_of(store.state) == cluster_version(worker.live.view) == build.VERSION


@pytest.mark.parametrize("profile", ["auto", "strict", "compatible"])
@pytest.mark.parametrize("is_new", [True, False])
async def test_only_a_new_cluster_is_strict_by_default(is_new: bool, profile: str) -> None:
    store = MemoryStore()
    if not is_new:
        await store.submit(transaction_of({"type": "GlobalSecret", "name": "earlier"}))
    config = load(None, ENVIRON | {"RAFTMESH_DEFAULTS_SECURITY_PROFILE": profile}).config
    worker = Worker(config, store, generate=False)
    await worker.start()
    await worker.stop()
    view = worker.live.view
    assert is_strict(config, view) == (is_new if profile == "auto" else profile == "strict")
    assert is_strict(load(None, {}).config, view) == (is_new and profile != "compatible")


async def test_finishing_is_refused_while_a_voter_or_observer_is_older_or_unknown(
    make_api: ApiFactory,
) -> None:
    api, store = await upgraded(make_api)
    older, away = (
        Member("cp-2", "", "follower", True, None, "", "0.1.0", 1),
        Member("cp-3", "", "observer", False),
    )
    store.others = (older, away)
    refused = await api.call("POST", FINISH)
    assert refused.status == 409
    assert "cp-2 runs raftmesh 0.1.0" in refused.text and "cp-3 is not connected" in refused.text
    status = (await api.get("/cluster")).json
    assert [status["version"], *(each["version"] for each in status["members"])] == [1, 2, 1, None]
    ((level, reminder),) = await checks(api, "upgrade")
    assert level == "warning" and "cp-2 runs" in reminder and "cluster finish-upgrade" in reminder

    store.others = ()
    assert (await api.call("POST", FINISH)).json == {"previousVersion": 1, "version": 2}
    assert (version_of(store.state), await checks(api, "upgrade")) == (2, [])
    store.others = (away,)
    assert (await api.call("POST", FINISH)).json == {"previousVersion": 2, "version": 2}


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("dataplane", {"dataplane": DATAPLANE}),
        ("dataplane", {"mesh": "default", "name": "web-1", "zone": "east"}),
        ("dataplane", {"mesh": "default", "name": "edge-1", "type": "gateway"}),
        ("join", {"dataplane": DATAPLANE}),
        ("user", {"name": "ann", "groups": ["mesh-system:role:read-only"], "validFor": "1h"}),
    ],
)
async def test_a_token_that_an_older_replica_would_misread_waits_for_the_end_of_the_upgrade(
    make_api: ApiFactory, path: str, body: dict[str, Any]
) -> None:
    keys = [tokens.key_document(each, KEY) for each in (tokens.USER, tokens.of_dataplanes("default"))]
    api, _ = await upgraded(make_api, {"type": "Mesh", "name": "default"}, *keys, **ISSUERS)
    refused = await api.call("POST", f"/tokens/{path}", body)
    assert refused.status == 409 and "then run `raftmesh cluster finish-upgrade`" in refused.text
    assert (await api.call("POST", "/tokens/dataplane", {"mesh": "default", "name": "web-1"})).status == 200
    await api.call("POST", FINISH)
    assert (await api.call("POST", f"/tokens/{path}", body)).status == 200


async def test_during_an_upgrade_a_zone_can_be_allowed_more_but_not_limited(make_api: ApiFactory) -> None:
    earlier = ZONE_WITHOUT_TOKEN.document(True, "east")
    api, _ = await upgraded(make_api, earlier, **GLOBAL)
    path, limits = "/zone-links/east/permissions", {"from": ["10.0.0.0/8"], "meshes": ["a"]}
    for name, value in limits.items():
        assert (await api.put(path, {name: value})).status == 409
    assert (await api.put(path, {"separateCalls": True})).status == 200
    view = api.worker.live.view
    assert view.get("Config", "", earlier["name"]) is not None, "older replicas still admit the zone"
    assert permissions_of(view, "east").without_token and permissions_of(view, "east").separate_calls
    await api.call("POST", FINISH)
    assert (await api.put(path, limits)).status == 200


def test_a_zone_signs_with_a_key_of_its_own_only_when_all_its_replicas_can_verify_it() -> None:
    environ = ENVIRON | ISSUERS | {"RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS": "grpcs://global:5685"}
    absent = provided_by(load(None, environ | {"RAFTMESH_MULTIZONE_ZONE_NAME": "east"}).config)
    of_global = tokens.key_document(tokens.of_dataplanes("default"), KEY)
    resources = [decode({"type": "Mesh", "name": "default"}), decode(of_global)]
    assert list(absent(View.of(resources), "default")) == []
    (need,) = absent(View.of([*resources, version_record()]), "default")
    assert need.name.endswith("-local")


async def test_a_record_that_no_replica_can_read_is_reported_and_can_be_discarded(api: Api) -> None:
    written = await api.store.submit(Txn((Put(Key("MeshFuture", "default", "f"), b"{}"),)))
    await api.worker.live.wait_for(written.index, 5)
    ((level, message),) = await checks(api, "log")
    assert level == "error" and "MeshFuture/default/f" in message and "discard-unreadable" in message
    assert "view_unreadable_records 1.0" in (await api.get("/metrics")).text
    assert (await api.get("/ready")).status == 200
    discarded = await api.call("POST", "/cluster/discard-unreadable")
    assert discarded.json == {"deleted": ["MeshFuture/default/f"], "remaining": 0}
    assert await checks(api, "log") == []
