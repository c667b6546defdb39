"""A stored resource that this release cannot use harms only itself, and `doctor` names it."""

import json

import pytest

from chaos.builders import dataplane, mesh, policy
from chaos.stored_resources import transaction_of, unvalidated, value_of
from chaos.waiting import eventually
from cp.pki.controllers import identity_status
from cp.runtime.reconciliation import stalls
from mesh.admission.validation import stored_errors
from mesh.errors import BadRequest, Invalid
from mesh.registry import KINDS
from raftstore.types import Key, Put, Txn
from tests.support.examples import examples

pytestmark = pytest.mark.slow
MESH = mesh(meshServices={"mode": "Exclusive"})
PROVIDER = {
    "type": "Extension",
    "extension": {"name": "vault", "config": {"address": "https://vault.example"}},
}
VAULT = policy("MeshIdentity", "a-vault", selector={"dataplane": {}}, provider=PROVIDER)


async def store(api, txn):
    assert await api.worker.live.wait_for((await api.store.submit(txn)).index, 30)


async def named_by_doctor(api, cli):
    report = json.loads((await cli("doctor", "-o", "json", api=api)).out)
    return json.dumps([item for item in report if "invalid-resource" in json.dumps(item)])


async def test_an_identity_of_an_earlier_release_does_not_stop_mesh_init(make_api, cli):
    api = await make_api(generate=True)
    await api.put("/meshes/default", MESH)
    await store(api, transaction_of(unvalidated(VAULT)))

    ran = await cli("mesh", "init", "--allow-all", api=api)
    assert ran.status == 0 and "has mTLS" in ran.out, ran.err
    view = api.worker.live.view
    assert [trust.name for trust in view.list("MeshTrust")] == ["main"]
    assert "`authority` and `roots`" in str(view.get("MeshIdentity", "default", "a-vault").status)
    assert "a-vault" in await named_by_doctor(api, cli)
    assert "name: main" in (await cli("export", api=api)).out
    assert (await cli("delete", "meshidentity", "a-vault", api=api)).status == 0


async def test_an_identity_at_which_the_controller_fails_does_not_stop_the_others(make_api, monkeypatch):
    roots = identity_status._roots
    monkeypatch.setattr(
        identity_status,
        "_roots",
        lambda view, one, *more: roots(view, one, *more) if one.name == "main" else {}[0],
    )
    api = await make_api()
    await api.put("/meshes/default", MESH)
    await store(api, transaction_of(unvalidated(VAULT), examples()["MeshIdentity"]))
    await eventually(lambda: api.worker.live.view.get("MeshTrust", "default", "main"))
    assert "KeyError" in str(api.worker.live.view.get("MeshIdentity", "default", "a-vault").status)


async def test_a_controller_that_fails_is_a_problem(make_api, monkeypatch):
    monkeypatch.setattr(stalls, "START_S", 0.0)
    monkeypatch.setattr(identity_status, "_left_over", lambda *arguments: {}[0])
    api = await make_api()
    await api.put("/meshes/default", MESH)
    await store(api, transaction_of(unvalidated(VAULT)))

    async def is_reported():
        return "identities (KeyError at default)" in (await api.get("/problems")).text

    await eventually(is_reported)


def mutants(value):
    """Yield a JSON value with one part missing or empty."""
    if isinstance(value, dict):
        for name in value:
            yield {other: item for other, item in value.items() if other != name}
            yield from (value | {name: mutant} for mutant in mutants(value[name]))
    elif isinstance(value, list):
        yield []
        yield from ([mutant, *value[1:]] for mutant in mutants(value[0]))
    else:
        yield type(value)()


def invalid_resources():
    """Yield variants of each kind's example that can be decoded, but would be rejected."""
    for kind, example in examples().items():
        head = {name: example.pop(name) for name in ("type", "mesh") if name in example}
        del example["name"]
        for number, mutant in enumerate(mutants(example)):
            try:
                resource = unvalidated(head | {"name": f"{kind.lower()}-{number}"} | mutant, "default")
            except Invalid, BadRequest:
                continue
            if stored_errors(resource):
                yield resource


async def test_invalid_resources_of_all_kinds_stop_nothing_and_are_named(make_api, cli, caplog):
    api = await make_api(generate=True)
    edge = {"address": "10.0.0.9", "gateway": {"type": "BUILTIN", "tags": {"kuma.io/service": "edge"}}}
    gateway = {"type": "Dataplane", "mesh": "default", "name": "edge-1", "networking": edge}
    await api.call("POST", "/transactions", [MESH, gateway])
    invalid = list(invalid_resources())
    await store(api, transaction_of(*invalid))

    valid = [each for kind, each in examples().items() if kind not in ("Mesh", "Zone")]
    written = await api.call("POST", "/transactions", [*valid, dataplane("stock")])
    assert written.status == 200, written.text
    await eventually(lambda: api.worker.live.view.get("MeshTrust", "default", "main"))
    await eventually(lambda: api.worker.live.view.get("MeshService", "default", "stock"))
    for path in ("statuses", "topology", "mesh-insights", *{KINDS[each.kind].path for each in invalid}):
        assert (await api.get(f"/{path}")).status == 200, path
    exported = await cli("export", "--include-secrets", api=api)
    assert exported.status == 0 and "name: backend-timeout" in exported.out, exported.err
    problems = (await api.get("/problems?size=1000")).json["items"]
    named = {problem["name"] for problem in problems if problem["code"] == "invalid-resource"}
    assert named == {each.name for each in invalid}

    deletions = [
        {"op": "delete", "type": each.kind, "mesh": each.mesh, "name": each.name} for each in invalid
    ]
    deleted = await api.call("POST", "/transactions", {"operations": deletions})
    assert deleted.status == 200, deleted.text
    assert not [record.getMessage() for record in caplog.records if record.exc_info]


async def test_a_resource_that_cannot_be_decoded_can_be_deleted_or_applied_again(api, cli):
    await api.mesh()
    timeout = examples()["MeshTimeout"]
    keys = [Key("MeshTimeout", "default", name) for name in ("gone", timeout["name"])]
    await store(api, Txn(tuple(Put(key, b'{"spec": {"to": 5}}') for key in keys)))
    assert "MeshTimeout/default/gone" in (await cli("doctor", api=api)).out

    assert (await cli("delete", "meshtimeout", "gone", api=api)).status == 0
    assert (await api.put(f"/meshes/default/meshtimeouts/{timeout['name']}", timeout)).status == 201
    assert not api.worker.live.unreadable


async def test_an_identity_that_cannot_be_decoded_keeps_its_ca(make_api):
    api = await make_api()
    await api.call("POST", "/transactions", [MESH, examples()["MeshIdentity"]])
    await eventually(lambda: api.worker.live.view.get("MeshTrust", "default", "main"))
    stored = [each for each in api.worker.live.view if each.mesh == "default" or each.kind == "Mesh"]
    puts = (Put(Key(*each.key), value_of(each).replace(b'"Bundled"', b'"Later"')) for each in stored)

    restarted = await make_api()
    await store(restarted, Txn(tuple(puts)))
    other = examples()["MeshIdentity"] | {"name": "other"}
    await restarted.put("/meshes/default/meshidentities/other", other)
    await eventually(lambda: restarted.worker.live.view.get("MeshTrust", "default", "other"))
    assert restarted.worker.live.view.get("MeshTrust", "default", "main")
    assert restarted.worker.live.view.get("Secret", "default", "main-private-key")
