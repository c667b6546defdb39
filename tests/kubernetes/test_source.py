"""A real API server as the source of resources."""

import asyncio
import base64
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from chaos.waiting import eventually
from kube.api import cluster as cluster_module
from kube.api import reflector
from kube.api.objects import EVENT
from mesh.records import KUBERNETES_POSITION
from raftstore.errors import Unavailable
from scripts.reference.crds import definitions
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.custom_resources import custom, secret, service
from tests.support.kubernetes.source import Follower, Scene, scene_in
from tests.support.zones.kuma_zone import MESH as KUMA_MESH
from tests.support.zones.kuma_zone import kuma_global


@pytest.fixture
async def scene(
    api_server: Kubernetes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Scene]:
    monkeypatch.setattr(reflector, "PAUSE_S_MAX", 1.0)
    async with scene_in(api_server, tmp_path) as made:
        yield made


async def with_policies(scene: Scene, *names: str, **environ: str) -> Follower:
    await scene.apply(scene.the_mesh(), *map(scene.policy, names))
    cp = await scene.start(**environ)
    await cp.until_copied()
    assert all(cp.stored(*scene.key(name)) for name in names)
    return cp


async def test_custom_resources_sync_to_the_store_in_any_order_and_get_a_validation_status(
    scene: Scene,
) -> None:
    cp, policy = await scene.start(), scene.policy("slow")
    await scene.apply(policy)
    await scene.until_condition(policy, "Accepted", "MeshNotFound")
    await scene.until_condition(policy, "Reconciling", "MeshNotFound")
    await scene.apply(scene.the_mesh())
    await scene.until_condition(policy, "Accepted", "Accepted")
    copy = await cp.until_has(*scene.key("slow"))
    assert copy.labels["kuma.io/policy-role"] == "consumer"
    assert cp.stored("MeshRetry", scene.mesh, f"mesh-retry-all-{scene.mesh}"), (
        "a new Mesh has its default policies"
    )
    history = (await cp.get("/history", params={"type": "MeshTimeout", "name": copy.name})).json["items"]
    assert [each["actor"] for each in history] == ["kubernetes:raftmesh"]
    assert (await scene.until_condition(policy, "Effective", "NoProxies"))["status"] == "False"

    policy["spec"]["to"][0]["default"]["connectionTimeout"] = "-3s"
    await scene.apply(policy)
    assert "connectionTimeout" in (await scene.until_condition(policy, "Accepted", "Invalid"))["message"]
    await scene.until_condition(policy, "Stalled", "Invalid")
    assert (await cp.until_problems("object-refused"))["object-refused"]["name"] == f"{scene.shop}/slow"
    (event,) = await eventually(lambda: scene.admin.list(EVENT, scene.shop))
    assert (event["reason"], event["involvedObject"]["name"]) == ("Invalid", "slow")

    # A new leader keeps the last valid version, too, and writes no status again.
    await scene.apply(valid := scene.policy("valid"))
    await scene.until_condition(valid, "Effective", "NoProxies")
    before = [await scene.read(each) for each in (policy, valid, scene.the_mesh())]
    await cp.stop()
    cp = await scene.start(cp.store)
    await scene.apply(last := scene.policy("last"))
    await scene.until_condition(last, "Effective", "NoProxies")
    assert [await scene.read(each) for each in (policy, valid, scene.the_mesh())] == before
    assert cp.stored(*copy.key) == copy

    await scene.delete(policy)
    await cp.until_lacks(*copy.key)
    await cp.until_problems()


async def test_a_mesh_from_kubernetes_replaces_the_initial_identity(scene: Scene) -> None:
    cp = await scene.start(KUMA_DEFAULTS_MTLS="true")
    await cp.until_has("MeshTrust", "default", "main")
    await scene.apply(custom("Mesh", "default", meshServices={"mode": "Exclusive"}))
    await cp.until_lacks("MeshIdentity", "default", "main")
    assert cp.stored("MeshTrust", "default", "main") is None


async def test_rest_api_cannot_modify_resources_that_are_sourced_from_kubernetes(scene: Scene) -> None:
    key = secret("key", b"one", {"kuma.io/mesh": scene.mesh})
    key["metadata"]["namespace"] = scene.system
    await scene.apply(key, custom("Mesh", "default", skipCreatingInitialPolicies=["*"]))
    cp = await with_policies(scene, "slow")
    assert not cp.worker.live.view.list("MeshRetry", "default"), (
        "the Mesh of the cluster came before the default"
    )
    copy, policies = await cp.until_has(*scene.key("slow")), f"/meshes/{scene.mesh}/meshtimeouts"
    document = (await cp.get(f"{policies}/{copy.name}")).json
    for refused in (
        await cp.put(f"{policies}/{copy.name}", document | {"labels": {}}),
        await cp.delete(f"{policies}/{copy.name}"),
        await cp.call("POST", "/transactions", {"operations": [{"op": "put", "resource": document}]}),
    ):
        assert (
            refused.status == 405 and f"kubectl edit meshtimeout.kuma.io slow -n {scene.shop}" in refused.text
        )
    await scene.apply(scene.policy("later"))
    undone = await cp.get(
        "/history/rollback", params={"undo": (await cp.until_has(*scene.key("later"))).version}
    )
    assert undone.status == 409 and "kubectl edit" in undone.text

    own = {"type": "MeshTimeout", "mesh": scene.mesh, "name": "own", "spec": document["spec"]}
    assert (
        await cp.put(f"{policies}/own", own | {"labels": {"raftmesh.io/source-kind": "Pod"}})
    ).status == 400
    assert (await cp.put(f"{policies}/own", own)).status == 201
    back = (await cp.get("/history/rollback", params={"to": copy.version, "type": "MeshTimeout"})).json
    assert [each["name"] for each in back["operations"]] == ["own"] and "kubectl edit" in back["warnings"][0]

    path = f"/meshes/{scene.mesh}/secrets/key"
    assert base64.b64decode((await cp.get(path)).json["data"]) == b"one"
    assert f"kubectl edit secret key -n {scene.system}" in (await cp.delete(path)).text
    key["metadata"]["labels"]["raftmesh.io/mirror"] = "true"
    await scene.apply(key)
    await eventually(lambda: "raftmesh.io/source-kind" not in cp.stored("Secret", scene.mesh, "key").labels)
    assert (await cp.delete(path)).status == 200


async def test_synced_resources_are_kept_while_the_api_server_is_unreachable_or_forbids_listing(
    scene: Scene,
) -> None:
    await scene.apply(of_system := scene.policy("global", scene.system))
    cp = await with_policies(scene, "stays", "goes")
    heal = scene.cut()
    await cp.until_problems("unreachable")
    await eventually(
        lambda: has_metric(cp, 'kubernetes_watches{resource="meshes.kuma.io",state="unreachable"} 1')
    )
    await scene.delete(scene.policy("goes"), of_system, scene.rights_in(scene.shop))
    await scene.apply(scene.policy("new"))
    await cp.stop()
    cp = await scene.start(cp.store)
    assert cp.stored(*scene.key("global", scene.system)) and "unreachable" in await cp.problems()

    heal()
    assert f" in {scene.shop}" in (await cp.until_problems("forbidden"))["forbidden"]["message"]
    await cp.until_lacks(*scene.key("global", scene.system))
    assert cp.stored(*scene.key("goes")) and cp.stored(*scene.key("stays"))

    await scene.apply(scene.rights_in(scene.shop))
    await cp.until_has(*scene.key("new"))
    await cp.until_lacks(*scene.key("goes"))
    await cp.until_problems()
    assert cp.stored(*scene.key("stays"))


async def has_metric(cp: Follower, line: str) -> bool:
    async with cp.session.get(
        f"http://127.0.0.1:{cp.worker.ports['diagnostics.serverPort']}/metrics"
    ) as response:
        return line in await response.text()


@pytest.mark.long
async def test_a_slow_api_server_is_reported_and_still_followed(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_module, "PROBE_INTERVAL_S", 0.2)
    monkeypatch.setattr(cluster_module, "PROBE_TIMEOUT_S", 2.0)
    cp = await with_policies(scene, "stays")
    scene.relay.how.delay_s = 3.0
    assert "no response within" in (await cp.until_problems("unreachable"))["unreachable"]["detail"]
    await scene.apply(scene.policy("new"))
    await cp.until_has(*scene.key("new"))
    scene.relay.how.delay_s = 0.0
    await cp.until_problems()
    assert cp.stored(*scene.key("stays"))


@pytest.mark.long
async def test_watches_are_continued_with_a_rotated_token(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reflector, "WATCH_S_MIN", 4)
    monkeypatch.setattr(reflector, "WATCH_S_MAX", 4)
    cp = await with_policies(scene, "stays")
    old_token = scene.token()
    await scene.replace_account()
    await eventually(lambda: scene.refuses(old_token), "the API server has forgotten the old token")
    watched, original = set(), reflector.Reflector._watch

    async def noted(self: reflector.Reflector[object], timeout_s: int) -> None:
        await original(self, timeout_s)
        watched.add((self.objects.watch.kind.kind, self.scope))

    monkeypatch.setattr(reflector.Reflector, "_watch", noted)
    await eventually(lambda: ("MeshTimeout", scene.shop) in watched, "a watch with the new token has ended")
    await scene.apply(policy := scene.policy("new"))
    await scene.until_condition(policy, "Accepted", "Accepted")
    await cp.until_problems()


@pytest.mark.long
async def test_a_replica_without_a_quorum_catches_up_afterwards(scene: Scene) -> None:
    cp = await with_policies(scene, "goes")
    cp.store.refuse = Unavailable("test")
    await eventually(lambda: not cp.worker.leadership.is_leader)
    await eventually(
        lambda: scene.relay.connections < 20, "a replica that does not lead has hardly any watches"
    )
    await scene.delete(scene.policy("goes"))
    await scene.apply(scene.policy("new"))
    cp.store.refuse = None
    await cp.until_has(*scene.key("new"))
    await cp.until_lacks(*scene.key("goes"))


@pytest.mark.long
async def test_a_crd_that_is_installed_later_is_followed(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reflector, "ABSENT_PAUSE_S", 1.0)
    (definition,) = (each for each in definitions() if each["spec"]["names"]["kind"] == "MeshTimeout")
    await scene.delete(definition)

    async def is_gone() -> bool:
        return not await scene.read(definition)

    await eventually(is_gone)
    cp = await with_policies(scene)
    assert "meshtimeouts.kuma.io" in (await cp.until_problems("absent"))["absent"]["message"]
    await scene.install_crds()
    await scene.apply(scene.policy("new"))
    await cp.until_has(*scene.key("new"))
    await cp.until_problems()


@pytest.mark.long
async def test_a_watch_that_has_expired_is_listed_again(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    cp, is_released = await with_policies(scene, "stays", "goes"), asyncio.Event()
    original, expired = reflector.Reflector._watch, []

    async def late(self: reflector.Reflector[object], timeout_s: int) -> None:
        """The time between a list and its watch is as long as a restart of the API server."""
        if self.objects.watch.kind.kind == "MeshTimeout" and not is_released.is_set():
            expired.append(self)
            await is_released.wait()
        await original(self, timeout_s)

    monkeypatch.setattr(reflector.Reflector, "_watch", late)
    scene.relay.reset()
    await eventually(lambda: len(expired) == 2)
    await scene.delete(scene.policy("goes"))
    await scene.apply(scene.policy("new"))
    await scene.cluster.stop("kube-apiserver")
    await scene.cluster.start()
    is_released.set()
    await cp.until_has(*scene.key("new"))
    await cp.until_lacks(*scene.key("goes"))
    await cp.until_problems()
    assert cp.stored(*scene.key("stays"))


@pytest.mark.long
async def test_what_a_restored_etcd_lacks_is_held(scene: Scene, tmp_path: Path) -> None:
    cluster, data = scene.cluster, scene.cluster.directory / "state/lib/etcd"

    async def restart_with(source: Path, target: Path) -> None:
        for part in ("kube-apiserver", "etcd"):
            await cluster.stop(part)
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)
        await cluster.start()

    cp = await with_policies(scene, "old")
    position = await eventually(lambda: KUBERNETES_POSITION.get(cp.worker.live.view))
    await restart_with(data, tmp_path / "backup")
    await scene.apply(scene.policy("lost"), scene.policy("again"))
    await cp.until_has(*scene.key("again"))
    await eventually(lambda: KUBERNETES_POSITION.get(cp.worker.live.view) > position)
    await restart_with(tmp_path / "backup", data)

    assert "restored" in (await cp.until_problems("deletions-held"))["deletions-held"]["detail"]
    assert all(cp.stored(*scene.key(name)) for name in ("old", "lost", "again"))
    await scene.apply(scene.policy("again"))

    async def held() -> list[dict[str, object]]:
        return [item for item in (await cp.get("/confirmations")).json["items"] if len(item["diff"]) == 1]

    (item,) = await eventually(held)
    assert item["diff"] == [f"- MeshTimeout {scene.mesh}/lost.{scene.shop}"]
    response = await cp.call("POST", "/confirmations", {"digests": {item["id"]: item["digest"]}})
    assert response.json["confirmed"] == ["kubernetes/MeshTimeout"]
    await cp.until_lacks(*scene.key("lost"))
    await cp.until_problems()
    assert cp.stored(*scene.key("old")) and cp.stored(*scene.key("again"))


async def test_resources_sync_between_a_global_and_a_zone_on_kubernetes(scene: Scene) -> None:
    """Both are in one cluster here, each with another system namespace."""
    await scene.apply(scene.the_mesh(), of_global := scene.policy("of-global", scene.system))
    top = await scene.start(
        RAFTMESH_MODE="global",
        RAFTMESH_MULTIZONE_GLOBAL_KDS_AUTH_TYPE="none",
        RAFTMESH_RUNTIME_KUBERNETES_NAMESPACES=scene.system,
    )
    await scene.apply(of_zone := scene.policy("of-zone"))
    zone = await scene.start(
        RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS=f"grpc://127.0.0.1:{top.worker.ports['multizone.global.kds.grpcPort']}",
        RAFTMESH_STORE_KUBERNETES_SYSTEM_NAMESPACE=scene.shop,
        RAFTMESH_RUNTIME_KUBERNETES_NAMESPACES=scene.shop,
    )

    def origins(cp: Follower) -> dict[str, str]:
        policies = cp.worker.live.view.list("MeshTimeout", scene.mesh)
        return {each.display_name: each.origin for each in policies if each.display_name.startswith("of-")}

    for cp in (top, zone):
        await eventually(lambda cp=cp: origins(cp) == {"of-global": "global", "of-zone": "zone"})
    assert zone.stored("Mesh", "", scene.mesh).origin == "global"
    await scene.delete(of_global, of_zone)
    for cp in (top, zone):
        await eventually(lambda cp=cp: not origins(cp))


@pytest.mark.long
@pytest.mark.parametrize("variable", ["KUMA_CP", "KUMA_CP_3"])
async def test_a_global_of_kuma_gets_the_copies_of_a_zone(
    scene: Scene, tmp_path: Path, variable: str
) -> None:
    if variable not in os.environ:
        pytest.skip(f"{variable} is not set")
    async with kuma_global(tmp_path / "global", os.environ[variable], {}) as (top, address):
        policy = scene.policy(
            "of-zone", scene.shop, service("web") if variable == "KUMA_CP" else {"kind": "Mesh"}
        )
        policy["metadata"]["labels"]["kuma.io/mesh"] = KUMA_MESH
        await scene.apply(policy)
        await scene.start(RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS=address)

        async def copies() -> list[dict[str, str]]:
            async with top.session.get(f"{top.api}/meshes/{KUMA_MESH}/meshtimeouts") as response:
                items = (await response.json())["items"]
            return [
                each["labels"] for each in items if each["labels"].get("kuma.io/display-name") == "of-zone"
            ]

        (labels,) = await eventually(copies)
        assert (labels["kuma.io/zone"], labels["k8s.kuma.io/namespace"]) == ("east", scene.shop)
