"""migrate kuma --global: a global control plane is taken over so that its zones notice no difference."""

from pathlib import Path
from typing import Any

import pytest

from cp.auth.tokens import ZONE
from cp.write.operations import PutOp
from cp.write.writer import Origin
from kds.rules.outgoing import ToZone
from kds.rules.receiver import HASH_SUFFIX, Receiver
from kds.rules.sent import all_copies
from kds.takeover import CONFIRMED, takeover_of
from mesh.documents.codec import decode
from mesh.reader import NoResources
from mesh.records import LINK_STATUS
from mesh.records.links import LinkStatus
from mesh.resource import Resource
from tests.support.cli.migration.serving import Serve
from tests.support.cli.migration.takeover import CLUSTER, MESH, kuma
from tests.support.cli.running import Cli
from tests.support.cp.api.resources.dry_run import timeout
from tests.support.cp.worker import Api, ApiFactory

OF_EAST = {"kuma.io/origin": "zone", "kuma.io/zone": "east", "kuma.io/mesh": "default"}
SERVICE = {
    "type": "MeshService",
    "mesh": "default",
    "name": "backend-d2622w4zxzdb6cfw",
    "labels": OF_EAST | {"kuma.io/display-name": "backend", "kuma.io/env": "universal"},
    "spec": {"selector": {"dataplaneTags": {"kuma.io/service": "backend"}}, "ports": [{"port": 80}]},
    "status": {"vips": [{"ip": "241.0.0.1"}]},
}


DELETED_HERE = {"type": "GlobalSecret", "name": "deleted-here", "data": "YQ=="}
NEW_INSTALLATION = {
    "RAFTMESH_DEFAULTS_SKIP_MESH_CREATION": "false",
    "RAFTMESH_DEFAULTS_MESH_SERVICES_MODE": "Exclusive",
}


@pytest.fixture
async def target(make_api: ApiFactory) -> Api:
    return await make_api(KUMA_MODE="global")


async def test_takeover_plans_first_writes_with_yes_and_is_idempotent(
    target: Api, serve: Serve, cli: Cli
) -> None:
    own = timeout(4) | {"mesh": "default", "labels": {"kuma.io/mesh": "default", "team": "x"}}
    command = (
        "migrate",
        "kuma",
        "--global",
        "--address",
        await kuma(serve, MeshTimeout=[own], MeshService=[SERVICE]),
    )
    planned = await cli(*command, api=target)
    assert (planned.status, (await target.get("/meshes")).json["total"]) == (0, 0), planned.err
    assert "copy 1 resource of zone east" in planned.out and "take over these zones" in planned.out
    done = await cli(*command, "--yes", api=target)
    assert done.status == 0, done.out + done.err
    assert "next: let zone east connect here" in done.out
    assert (await target.get("/")).json["clusterId"] == CLUSTER
    assert "raftmesh zone allow east --without-token --from CIDR" in done.out
    assert not (await target.get("/zone-links/east")).json["permissions"]["withoutToken"]
    assert takeover_of(target.worker.live.view, "east") == CONFIRMED
    assert (await target.get("/meshes/default")).json.get("skipCreatingInitialPolicies") is None
    copy = (await target.get(f"/meshes/default/meshservices/{SERVICE['name']}")).json
    assert (copy["labels"], copy["status"]["vips"]) == (SERVICE["labels"], [{"ip": "241.0.0.1"}])
    again = await cli(*command, "--yes", api=target)
    assert "report: 0 written" in again.out and "zones: 0 resources copied" in again.out


async def test_takeover_of_a_kubernetes_global_preserves_the_hashed_names_synced_to_zones(
    target: Api, serve: Serve, cli: Cli
) -> None:
    labels = {
        "kuma.io/display-name": "t1",
        "k8s.kuma.io/namespace": "kuma-system",
        "kuma.io/policy-role": "system",
    }
    policy = timeout(4) | {"mesh": "default", "name": "t1.kuma-system", "labels": labels}
    service = SERVICE | {"name": f"{SERVICE['name']}.kuma-system"}
    address = await kuma(serve, "kubernetes", MeshTimeout=[policy], MeshService=[service])
    ran = await cli("migrate", "kuma", "--global", "--address", address, "--yes", api=target)
    assert ran.status == 0, ran.out + ran.err
    stored = (await target.get("/meshes/default/meshtimeouts/t1")).json
    assert labels.items() <= stored["labels"].items()
    assert stored["kri"] == "kri_mt_default__kuma-system_t1_"
    sent = ToZone(Receiver(name="west", features=frozenset({HASH_SUFFIX})))
    copy = sent.convert(decode(stored), NoResources())
    assert isinstance(copy, Resource) and copy.name == "t1-cdb4xd648d46dw7w"  # as a zone of Kuma has it
    assert (await target.get(f"/meshes/default/meshservices/{SERVICE['name']}")).status == 200


async def test_a_repeated_takeover_does_not_import_resources_of_an_already_connected_zone(
    target: Api, serve: Serve, cli: Cli
) -> None:
    await target.mesh()
    link = LINK_STATUS.document(LinkStatus("east", connected=True, since="2026-12-22T08:00:00Z"), "east")
    await target.worker.resources.write([PutOp(link)], Origin("test"))
    address = await kuma(serve, MeshService=[SERVICE], GlobalSecret=[DELETED_HERE])
    ran = await cli("migrate", "kuma", "--global", "--address", address, "--yes", "--follow", api=target)
    assert ran.status == 0, ran.out + ran.err
    assert "all zones are connected here" in ran.out
    assert (await target.get("/global-secrets/deleted-here")).status == 404
    assert (await target.get("/meshservices")).json["total"] == 0
    refused = await target.put("/zone-links/east/copies", {"kind": "MeshService", "resources": [SERVICE]})
    assert (refused.status, "east" in refused.text) == (409, True)


async def test_default_policies_deleted_in_the_source_are_deleted_in_the_target(
    make_api: ApiFactory, serve: Serve, cli: Cli
) -> None:
    target = await make_api(KUMA_MODE="global", **NEW_INSTALLATION)
    retry, live = "/meshes/default/meshretries/mesh-retry-all-default", target.worker.live
    while live.view.get("MeshRetry", "default", "mesh-retry-all-default") is None:
        assert await live.wait_for(live.index + 1, 60.0)
    ran = await cli("migrate", "kuma", "--global", "--address", await kuma(serve), "--yes", api=target)
    assert "delete MeshRetry default/mesh-retry-all-default: " in ran.out, ran.err
    assert (await target.get(retry)).status == 404
    assert "meshServices" not in (await target.get("/meshes/default")).json


async def test_takeover_announces_that_the_initial_identity_gives_way_to_the_copied_mesh(
    make_api: ApiFactory, serve: Serve, cli: Cli
) -> None:
    target = await make_api(KUMA_MODE="global", RAFTMESH_DEFAULTS_MTLS="true", **NEW_INSTALLATION)
    live = target.worker.live
    while live.view.get("MeshIdentity", "default", "main") is None:
        assert await live.wait_for(live.index + 1, 20.0)
    ran = await cli("migrate", "kuma", "--global", "--address", await kuma(serve), "--yes", api=target)
    assert (await target.get("/meshidentities")).json["total"] == 0
    assert "delete MeshIdentity default/main: " in ran.out, ran.out + ran.err
    assert "only in the target" not in ran.out


async def test_takeover_deletes_the_default_mesh_of_the_target_if_the_source_has_none(
    make_api: ApiFactory, serve: Serve, cli: Cli
) -> None:
    target = await make_api(KUMA_MODE="global", **NEW_INSTALLATION)
    live = target.worker.live
    while live.view.get("MeshRetry", "default", "mesh-retry-all-default") is None:
        assert await live.wait_for(live.index + 1, 60.0)
    source = await kuma(serve, Mesh=[{"type": "Mesh", "name": "shop"}])
    ran = await cli("migrate", "kuma", "--global", "--address", source, "--yes", api=target)
    assert [each["name"] for each in (await target.get("/meshes")).json["items"]] == ["shop"], (
        ran.out + ran.err
    )


async def test_a_repeated_takeover_deletes_resources_that_a_zone_has_deleted(
    target: Api, serve: Serve, cli: Cli
) -> None:
    for services in ([SERVICE, SERVICE | {"name": "gone"}], [SERVICE]):
        address = await kuma(serve, MeshService=services)
        ran = await cli("migrate", "kuma", "--global", "--address", address, "--yes", api=target)
        assert ran.status == 0, ran.out + ran.err
        assert (await target.get("/meshservices")).json["total"] == len(services)


async def test_the_target_cannot_be_its_own_source(target: Api, cli: Cli) -> None:
    ran = await cli("migrate", "kuma", "--global", "--address", target.base, api=target)
    assert (ran.status, "the target itself" in ran.err) == (1, True)


async def test_takeover_plan_lists_resources_that_zones_would_gain_or_delete(
    target: Api, serve: Serve, cli: Cli
) -> None:
    await target.mesh("other")
    address = await kuma(serve, MeshTimeout=[timeout(4) | {"mesh": "default", "spec": {"to": 1}}])
    ran = await cli("migrate", "kuma", "--global", "--address", address, api=target)
    assert "only in the target, kept and in force: Mesh other" in ran.out, ran.err
    assert "zones will delete 1 resource when they move" in ran.out


async def test_takeover_of_a_federated_zone_fails_and_asks_for_the_address_of_its_global(
    target: Api, serve: Serve, cli: Cli
) -> None:
    config = {"mode": "zone", "multizone": {"zone": {"name": "east", "globalAddress": "grpcs://kuma:5685"}}}
    source = await serve(more={"/config": config}, Mesh=[MESH | {"labels": {"kuma.io/origin": "global"}}])
    ran = await cli("migrate", "kuma", "--global", "--address", source, api=target)
    assert (ran.status, "give the address of that Global" in ran.err) == (1, True)


async def test_zone_resource_import_rejects_an_invalid_resource_and_stores_the_others(target: Api) -> None:
    await target.mesh()
    invalid = SERVICE | {"name": "b", "spec": {"ports": [{"port": "x"}]}}
    answer = await target.put(
        "/zone-links/east/copies", {"kind": "MeshService", "resources": [invalid, SERVICE]}
    )
    assert (answer.json["changed"], answer.json["refused"][0]["name"]) == (1, "b"), answer.text


async def test_takeover_adds_no_labels_to_copied_resources(target: Api, serve: Serve, cli: Cli) -> None:
    """Kuma writes some resources without `kuma.io/mesh`; with another label, each zone would rewrite its copy."""
    secret = {"type": "Secret", "mesh": "default", "name": "default.ca-builtin-cert-ca-1", "data": "YQ=="}
    ran = await cli(
        "migrate", "kuma", "--global", "--address", await kuma(serve, Secret=[secret]), "--yes", api=target
    )
    assert ran.status == 0, ran.out + ran.err
    assert (await target.get("/meshes/default/secrets/default.ca-builtin-cert-ca-1")).json["labels"] == {
        "kuma.io/origin": "global"
    }


async def test_takeover_leaves_legacy_policies_in_the_zones_and_translates_them_only_on_request(
    target: Api, serve: Serve, cli: Cli
) -> None:
    older = {"type": "TrafficPermission", "mesh": "default", "name": "p"}
    older |= {"sources": [{"match": {"kuma.io/service": "a"}}], "destinations": [{"match": {}}]}
    address = await kuma(serve, TrafficPermission=[older])
    command = ("migrate", "kuma", "--global", "--address", address, "--yes")
    ran = await cli(*command, api=target)
    assert "cannot be copied: 1 TrafficPermission: stays in the zones" in ran.out, ran.err
    assert (await target.get("/meshtrafficpermissions")).json["total"] == 0
    ran = await cli(*command, "--translate", api=target)
    assert (ran.status, (await target.get("/meshtrafficpermissions")).json["total"]) == (0, 1), ran.err


MANIFESTS = """
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Secret
  type: system.kuma.io/secret
  metadata: {name: dataplane-token-signing-key-default-1, namespace: kuma-system, labels: {kuma.io/mesh: default}}
  data: {value: YQ==}
- apiVersion: v1
  kind: Secret
  type: Opaque
  metadata: {name: other, namespace: kuma-system}
- apiVersion: kuma.io/v1alpha1
  kind: MeshTimeout
  metadata: {name: t1, namespace: kuma-system, labels: {k8s.kuma.io/namespace: kuma-system}}
  spec: {targetRef: {kind: Mesh}, to: [{targetRef: {kind: Mesh}, default: {idleTimeout: 9s}}]}
"""


async def test_manifests_supply_the_secrets_that_the_source_api_denies(
    target: Api, serve: Serve, cli: Cli, tmp_path: Path
) -> None:
    (tmp_path / "all.yaml").write_text(MANIFESTS)
    address = await kuma(serve, "kubernetes", Secret=403)
    command = ("migrate", "kuma", "--global", "--address", address, "--yes")
    denied = await cli(*command, api=target)
    assert (denied.status, "--token: the source denies access to Secret" in denied.err) == (1, True)
    assert (await target.get("/meshes")).json["total"] == 0
    ran = await cli(*command, "--manifests", str(tmp_path), api=target)
    assert ran.status == 0, ran.out + ran.err
    secrets = (await target.get("/meshes/default/secrets")).json["items"]
    assert [(each["name"], each["data"]) for each in secrets] == [
        ("dataplane-token-signing-key-default-1", "YQ==")
    ]
    policy = (await target.get("/meshes/default/meshtimeouts/t1")).json
    assert policy["kri"] == "kri_mt_default__kuma-system_t1_"


async def test_takeover_imports_meshes_of_a_standalone_zone_unless_they_conflict_with_one_in_use(
    target: Api, serve: Serve, cli: Cli
) -> None:
    async def migrate(zone: str, data: str) -> Any:
        of_zone = {"labels": {"kuma.io/origin": "zone"}}
        secret = {"type": "Secret", "mesh": "default", "name": "ca", "data": data} | of_zone
        policy = timeout(4) | {"mesh": "default"} | of_zone
        config = {"mode": "zone", "multizone": {"zone": {"name": zone}}}
        index = {"product": "Kuma", "version": "2.14.3", "clusterId": CLUSTER}
        key = {"type": "GlobalSecret", "name": "zone-token-signing-key-1", "data": data}
        lists = {"Mesh": [MESH | of_zone], "Secret": [secret], "MeshTimeout": [policy], "GlobalSecret": [key]}
        source = await serve(index, more={"/config": config}, **lists)
        return await cli("migrate", "kuma", "--global", "--address", source, "--yes", api=target)

    done = await migrate("east", "YQ==")
    assert done.status == 0, done.out + done.err
    view = target.worker.live.view
    assert takeover_of(view, "east") == CONFIRMED and not view.list("MeshTimeout")
    assert view.get("Secret", "default", "ca").origin != "zone"
    assert ZONE.known_to_zone(view, "1") == "east"
    sent = {name: all_copies(ToZone(Receiver(name=name)), "Secret", view).copies for name in ("east", "new")}
    assert (len(sent["east"]), len(sent["new"])) == (0, 1), "Kuma cannot store a copy of its own Secret"
    second = await migrate("west", "Yg==")
    assert second.status == 1 and "the zones east use it" in second.err
    assert takeover_of(target.worker.live.view, "west") is None
