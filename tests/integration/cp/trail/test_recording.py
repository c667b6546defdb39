"""Which changes are in the audit trail and the audit log, and with which values."""

import base64

import pytest

from chaos import builders
from chaos.memory.store import MemoryStore
from chaos.stored_resources import resource, value_of
from chaos.waiting import eventually
from cp.pki.encryption.master_keys import new_master_key
from cp.pki.encryption.rotation import rotate
from cp.runtime.provenance import ACTOR
from cp.trail.keeper import Keeper
from cp.trail.marking import marked
from cp.trail.reading import resource_before
from mesh.features import version_record
from mesh.records import CLUSTER_IP, RESTORE_EPOCH
from mesh.records.values import Epoch
from mesh.transactions import put_of
from raftstore.types import Delete, Key, Record, Scope, Txn
from tests.support.cp.trail import put_timeout, readable_trail, revisions, timeout
from tests.support.cp.worker import Api, ApiFactory

DATA = base64.b64encode(b"a known password").decode()
KEY = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0IGtleQ\n-----END PRIVATE KEY-----"


def lines(caplog: pytest.LogCaptureFixture) -> list[dict[str, str]]:
    events = [vars(record)["audit"] for record in caplog.records if record.name == "cp.audit"]
    return [event for event in events if event["event"] == "change"]


def restarted(api: Api) -> MemoryStore:
    """A store with the same state, and no recent commits."""
    return MemoryStore(node_id="cp-1", state=api.store.state)


async def put_secret(api: Api, data: str = DATA) -> None:
    answer = await api.put("/meshes/default/secrets/s", builders.secret("s", data, mesh="default"))
    assert answer.status in (200, 201), answer.text


async def put_route(api: Api, token: str) -> None:
    header = {"set": [{"name": "authorization", "value": token}]}
    filters = [{"type": "RequestHeaderModifier", "requestHeaderModifier": header}]
    rule = {"matches": [{"path": {"type": "PathPrefix", "value": "/"}}], "default": {"filters": filters}}
    spec = {"to": [{"targetRef": {"kind": "MeshService", "name": "backend"}, "rules": [rule]}]}
    route = {"type": "MeshHTTPRoute", "mesh": "default", "name": "r", "spec": spec}
    answer = await api.put("/meshes/default/meshhttproutes/r", route)
    assert answer.status in (200, 201), answer.text


async def test_a_change_has_its_author_reason_and_both_values(api: Api) -> None:
    await api.mesh()
    created = await put_timeout(api, "t", 1, "first")
    updated = await put_timeout(api, "t", 2, "second")
    await api.delete("/meshes/default/meshtimeouts/t")
    first, second, third = await revisions(api, kind="MeshTimeout")
    assert [(each.index, each.cause) for each in (first, second)] == [(created, "first"), (updated, "second")]
    assert (second.actor, second.via) == ("mesh-system:admin", api.worker.config.raft.node_id)
    assert resource_before(first.changes[0]) is None
    assert b'"1s"' in second.changes[0].before
    assert (
        second.changes[0].after == third.changes[0].before and resource_before(third.changes[0]).name == "t"
    )
    assert third.changes[0].is_deleted


async def test_only_writes_in_the_name_of_a_user_are_recorded(api: Api) -> None:
    await api.mesh()
    origins = [
        (ACTOR, ""),
        ("proxy default.web", "proxy registration"),
        ("mesh-system:zone/east", ""),
        ("kubernetes:ada", "changed in Kubernetes"),
        ("mesh-system:guard", "reverted"),
    ]
    for actor, cause in origins:
        await api.worker.store.submit(Txn((put_of(resource(timeout("t"))),), actor=actor, cause=cause))
    await api.worker.store.submit(Txn((put_of(CLUSTER_IP.resource("", "s")),), actor="kubernetes"))
    assert not await revisions(api, actor="kubernetes")
    recorded = await revisions(api, kind="MeshTimeout")
    assert {each.actor for each in recorded if not each.copied_by} == {"kubernetes:ada", "mesh-system:guard"}


async def test_a_repeated_request_is_one_revision_and_one_line(
    make_api: ApiFactory, caplog: pytest.LogCaptureFixture
) -> None:
    one = await make_api()
    other = await make_api(one.store)
    await one.mesh()
    caplog.clear()
    for api in (one, other, one):
        index = await put_timeout(api, "t", 1, 'a "reason"', **{"X-Raftmesh-Request-Id": "once"})
    assert len(await revisions(other, name="t")) == 1
    assert lines(caplog) == [
        {"event": "change", "user": "mesh-system:admin", "op": "put", "type": "MeshTimeout"}
        | {"mesh": "default", "name": "t", "index": str(index), "reason": 'a "reason"'}
    ]


async def test_the_deletion_of_a_mesh_records_its_contents_without_keys(api: Api) -> None:
    await api.mesh()
    await put_timeout(api, "t")
    await put_secret(api)
    await put_secret(api, base64.b64encode(b"another").decode())
    patch = {"cluster": {"operation": "Add", "value": f"name: c\n# {KEY}"}}
    with_key = {"type": "MeshProxyPatch", "mesh": "default", "name": "p"}
    with_key["spec"] = {"default": {"appendModifications": [patch]}}
    outcome = await api.worker.store.submit(Txn((put_of(resource(with_key)),), actor="ada"))
    await api.worker.live.reach(outcome.index)
    assert (await api.delete("/meshes/default")).status == 200

    changes = {change.key.name: change for change in (await revisions(api))[-1].changes}
    assert [changes[name].is_redacted for name in ("default", "t", "s", "p")] == [False, False, True, True]
    assert all(change.before for change in changes.values())
    stored = readable_trail(api.store)
    assert b"idleTimeout" in stored
    assert DATA.encode() not in stored
    assert b"c2VjcmV0IGtleQ" not in stored
    assert b"LS0tLS1CRUdJTi" not in stored  # the mesh's signing key


async def test_a_writer_with_a_stale_view_withholds_the_former_value(api: Api) -> None:
    await api.mesh()
    deletion = Txn((Delete(Key("Secret", "default", "s")),), actor="ada")
    stale = marked(deletion, api.worker.live.view, witness=1, is_zone=True)
    await put_secret(api)
    await api.store.submit(stale)
    (change,) = (await revisions(api, actor="ada"))[0].changes
    assert (change.is_redacted, change.before) == (True, b"")


async def test_encryption_covers_earlier_changes_and_survives_a_rotation(make_api: ApiFactory) -> None:
    plain = await make_api()
    await plain.mesh()
    await put_route(plain, "first-password")
    await plain.worker.services.get(Keeper).rewrite(0)
    await put_route(plain, "second-password")
    before = await revisions(plain)
    assert b"first-password" in readable_trail(plain.store)

    async def settled(api: Api) -> bool:
        keyring = api.worker.store.inventory.keyring
        return keyring is not None and keyring.settled

    old, new = new_master_key(), new_master_key()
    api = await make_api(restarted(plain), RAFTMESH_ENCRYPTION_KEY=f"{old},{new}")
    await eventually(lambda: settled(api), "encryption is on", 10)
    await put_route(api, "third-password")
    assert b"-password" not in readable_trail(api.store)
    await rotate(api.worker.store, api.worker.store.inventory.report("cp-1").master_keys[1])
    await eventually(lambda: settled(api), "the rotation is finished", 10)

    # A new process has only the new keys.
    *earlier, last = await revisions(await make_api(restarted(api), RAFTMESH_ENCRYPTION_KEY=new))
    assert earlier == before
    assert b"second-password" in last.changes[0].before
    assert b"-password" not in readable_trail(api.store)


@pytest.mark.slow
async def test_finishing_an_upgrade_copies_the_window(make_api: ApiFactory) -> None:
    store = MemoryStore()
    for each in (version_record(6), resource(RESTORE_EPOCH.document(Epoch("first"), "0"))):
        store.begin_with(Record(Key(*each.key), value_of(each), 0, 0, 0))
    await store.submit(Txn(()))
    api = await make_api(store)
    await api.mesh()
    await put_timeout(api, "t", 1, "before the upgrade")
    await put_secret(api)
    from_window = await revisions(api)
    assert [each.cause for each in from_window] == ["", "before the upgrade", ""]
    assert not list(store.state.scan(Scope("trail")))

    assert (await api.call("POST", "/cluster/finish-upgrade")).status == 200
    await put_timeout(api, "t", 2, "after the upgrade")
    *copied, upgrade, last = await revisions(await make_api(restarted(api)))
    assert copied == from_window
    assert (upgrade.cause, last.cause) == ("the upgrade is finished", "after the upgrade")
    assert DATA.encode() not in readable_trail(store)
