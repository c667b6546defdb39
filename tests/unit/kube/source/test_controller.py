"""The controller with its runtime and a log in memory. The tests play the API server's lists and events."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager
from functools import wraps
from typing import Any, NamedTuple

import pytest

from chaos.memory.store import MemoryStore
from chaos.stored_resources import resource
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.zones.joining import kept_on_leaving
from kube.api.cache import Failure, Objects
from kube.api.cluster import Cluster, OnStop
from kube.api.objects import NAMESPACE, ApiKind, Event, Ref, Watch
from kube.source.controller import CONTROLLER, FORBIDDEN_WAIT_S, Translators
from kube.source.translation import Inputs, Lifecycle, Patch, Translation, Translator
from mesh.admission.labels import ControlPlane
from mesh.documents.codec import decode
from mesh.documents.ownership import SOURCE_KIND
from mesh.records import KUBERNETES_CONFIRMED, KUBERNETES_COPIED, KUBERNETES_STATUS
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of
from observe.diagnosis.analyzers.kubernetes import kubernetes_problems
from raftmesh_base.json_types import Json
from raftstore.types import Delete, Key, Txn
from tests.support.cp.runtime.controllers import run_controller
from tests.support.virtualtime import run

pytestmark = pytest.mark.slow


class Obj(NamedTuple):
    """An object that yields a resource as it is."""

    document: Json
    status: str = ""


def watch_of(kind: str) -> Watch[Obj]:
    return Watch(ApiKind("test", "v1", kind, f"{kind.lower()}s"), dict)


MESHES, POLICIES, PODS = watch_of("Mesh"), watch_of("MeshTimeout"), watch_of("Pod")
TEAMS: Watch[str] = Watch(NAMESPACE, dict)
TRANSLATED: Counter[str] = Counter()


def translate(obj: Obj, inputs: Inputs) -> Translation:
    document = obj.document
    TRANSLATED[document["name"]] += 1
    if document["type"] == "Dataplane":
        namespace = document["labels"]["k8s.kuma.io/namespace"]
        team = inputs.get(TEAMS, "", namespace) or "none"
        document = document | {"labels": {**document["labels"], "team": team}}
    if document["type"] == "MeshLoadBalancingStrategy":  # the API would refuse its role
        return Translation((decode(document),))
    return Translation((resource(document),), author="ann" if document["type"] != "Dataplane" else "")


def report(obj: Obj, refusals: Mapping[ResourceKey, str], inputs: Inputs) -> Patch | None:
    status = next(iter(refusals.values()), "stored")
    return None if status == obj.status else Patch({"status": status})


TRANSLATORS = Translators(
    (
        Translator(watch=MESHES, translate=translate, lifecycle=Lifecycle.CONFIGURATION),
        Translator(watch=POLICIES, translate=translate, report=report, lifecycle=Lifecycle.CONFIGURATION),
        Translator(watch=PODS, translate=translate, reads=(TEAMS,)),
    )
)


def mesh() -> Obj:
    return Obj({"type": "Mesh", "name": "default"})


def policy(name: str, timeout: str = "1s") -> Obj:
    to = [{"targetRef": {"kind": "Mesh"}, "default": {"idleTimeout": timeout}}]
    labels = {"k8s.kuma.io/namespace": "a"}
    return Obj({"type": "MeshTimeout", "mesh": "default", "name": name, "labels": labels, "spec": {"to": to}})


def pod(name: str, namespace: str = "a") -> Obj:
    networking = {"address": "10.0.0.1", "inbound": [{"port": 80, "tags": {"kuma.io/service": "web"}}]}
    labels = {"k8s.kuma.io/namespace": namespace}
    return Obj(
        {"type": "Dataplane", "mesh": "default", "name": name, "labels": labels, "networking": networking}
    )


def ref_of(obj: Obj) -> Ref:
    return Ref(obj.document.get("labels", {}).get("k8s.kuma.io/namespace", "a"), obj.document["name"])


class Played(Cluster):
    """A cluster with the namespaces a and b, whose caches the test fills. It is its own `api` and `events`."""

    def __init__(self) -> None:
        super().__init__(self, "a")  # type: ignore[arg-type]
        self.events = self  # type: ignore[assignment]
        self.caches: dict[Watch[Any], Objects[Any]] = {}
        self.position: Json | None = None
        self.patches: list[tuple[str, str]] = []

    def watch(self, watch: Watch[Any], on_stop: OnStop) -> Any:
        self.caches[watch] = Objects(watch, ("a", "b") if watch.kind.namespaced else ("",))
        self.caches[watch].subscribe_to_state(self._notify)
        on_stop(lambda: self.caches.pop(watch))
        return self.caches[watch]

    def watched(self) -> Any:
        return iter(self.caches.values())

    async def get(self, kind: ApiKind, namespace: str, name: str) -> Json | None:
        return self.position

    async def apply(self, kind: ApiKind, body: Json) -> None:
        self.position = body

    async def patch(self, kind: ApiKind, namespace: str, name: str, body: Json, subresource: str) -> None:
        self.patches.append((name, body["status"]))
        cache = self.caches[POLICIES]
        cache.put(Ref(namespace, name), "uid", cache.get(namespace, name)._replace(status=body["status"]))

    def emit(self, kind: ApiKind, about: object, event: Event) -> None:
        pass


class World:
    def __init__(self, store: MemoryStore, live: LiveView) -> None:
        self.store, self.live, self.cluster = store, live, Played()
        self._leader: asyncio.Task[None] | None = None

    async def lead(self) -> None:
        """Begin a new period of leadership."""
        await self.stop()
        self._leader = asyncio.create_task(
            run_controller(
                CONTROLLER,
                self.store,
                self.live,
                self.cluster,
                TRANSLATORS,
                config=Config(environment="kubernetes"),
            )
        )
        await self.settle()

    async def stop(self) -> None:
        if self._leader is not None:
            self._leader.cancel()
            await asyncio.gather(self._leader, return_exceptions=True)

    async def settle(self) -> None:
        await asyncio.sleep(60)

    async def list(self, watch: Watch[Any], *objects: Obj, scopes: str = "ab") -> None:
        cache = self.cluster.caches[watch]
        for scope in scopes if watch.kind.namespaced else ("",):
            cache.replace(
                scope, {ref_of(each): ("uid", each) for each in objects if ref_of(each).namespace == scope}
            )
            cache.set_problem(scope, None)
        await self.settle()

    async def start(self, policies: tuple[Obj, ...] = (), pods: tuple[Obj, ...] = ()) -> None:
        await self.lead()
        for watch, objects in ((POLICIES, policies), (MESHES, (mesh(),)), (PODS, pods), (TEAMS, ())):
            await self.list(watch, *objects)

    async def event(self, watch: Watch[Any], ref: Ref, new: object) -> None:
        self.cluster.caches[watch].put(ref, "uid", new)
        await self.settle()

    async def write(self, *resources: Resource) -> None:
        await self.store.submit(Txn(tuple(map(put_of, resources))))
        await self.settle()

    def names(self, kind: str) -> set[str]:
        return {each.name for each in self.live.view.list(kind)}

    def problems(self) -> set[str]:
        return {each.code for each in kubernetes_problems(self.live.view, "east")}


def virtual_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    @wraps(test)
    def in_virtual_time(**arguments: object) -> None:
        run(test(**arguments))

    return in_virtual_time


@asynccontextmanager
async def running() -> AsyncIterator[World]:
    store = MemoryStore()
    live = LiveView(store)
    feed, world = asyncio.create_task(live.run()), World(store, live)
    try:
        yield world
    finally:
        await world.stop()
        feed.cancel()
        await asyncio.gather(feed, return_exceptions=True)


@virtual_time
async def test_the_initial_sync_stores_policies_before_pods_in_any_listing_order() -> None:
    async with running() as world:
        await world.lead()
        await world.list(POLICIES, policy("p"))
        assert PODS not in world.cluster.caches and world.problems() == {"kubernetes-object-refused"}
        await world.list(MESHES, mesh())
        assert world.names("MeshTimeout") == {"p"} and world.problems() == set()
        assert [status for _, status in world.cluster.patches] == [
            "mesh 'default' does not exist here",
            "stored",
        ]
        await world.list(PODS, pod("web"))
        assert world.names("Dataplane") == set() and KUBERNETES_COPIED.get(world.live.view) == "users"
        await world.list(TEAMS)
        assert world.names("Dataplane") == {"web"} and KUBERNETES_COPIED.get(world.live.view) == "all"


@virtual_time
async def test_only_dependents_of_a_changed_object_are_translated_again() -> None:
    async with running() as world:
        await world.start(pods=(pod("in-a"), pod("in-b", "b")))
        TRANSLATED.clear()
        await world.event(TEAMS, Ref("", "b"), "blue")
        assert TRANSLATED == {"in-b": 1}
        assert [each.labels["team"] for each in world.live.view.list("Dataplane")] == ["none", "blue"]


@virtual_time
async def test_a_new_leader_rewrites_no_resources_or_statuses_that_are_already_in_sync() -> None:
    async with running() as world:
        await world.start((policy("p"),), (pod("web"),))
        index, patches = world.live.index, len(world.cluster.patches)
        await world.start((policy("p")._replace(status="stored"),), (pod("web"),))
        assert (world.live.index, len(world.cluster.patches)) == (index, patches)


@virtual_time
async def test_a_new_leader_applies_missed_deletions_except_in_unlistable_namespaces() -> None:
    async with running() as world:
        await world.start((policy("p"), policy("q")), (pod("in-a"), pod("in-b", "b")))
        await world.write(resource(pod("vm").document))
        await world.lead()
        world.cluster.caches[PODS].set_problem("b", Failure("forbidden", "no"))
        for watch in (PODS, TEAMS, POLICIES):
            await world.list(watch, scopes="a")
        assert (world.names("Dataplane"), world.names("MeshTimeout")) == ({"in-b", "vm"}, set())
        assert world.names("Mesh") == {"default"} and world.problems() == {"kubernetes-forbidden"}


@virtual_time
async def test_a_pod_keeps_its_dataplane_while_an_input_is_not_listed_or_the_pod_is_unreadable() -> None:
    async with running() as world:
        await world.start(pods=(pod("in-a"), pod("in-b", "b")))
        await world.lead()
        world.cluster.caches[PODS].replace("b", {}, {Ref("b", "in-b"): "unexpected type"})
        await world.list(PODS, pod("in-a"), scopes="a")
        assert world.names("Dataplane") == {"in-a", "in-b"}
        await world.list(TEAMS)
        await world.event(PODS, Ref("b", "in-b"), None)
        assert world.names("Dataplane") == {"in-a"}


@pytest.mark.parametrize("has_new_leader", [False, True])
@pytest.mark.parametrize("is_confirmed", [False, True])
@virtual_time
async def test_deletions_caused_by_an_etcd_restore_are_held(has_new_leader: bool, is_confirmed: bool) -> None:
    async with running() as world:
        await world.start((policy("old"),), (pod("web"),))
        backup = world.cluster.position
        await world.event(POLICIES, Ref("a", "new"), policy("new"))
        world.cluster.position = backup
        if has_new_leader:
            await world.start((policy("old"),))
        else:
            await world.list(POLICIES, policy("old"))
            await world.list(PODS)
        await world.start((policy("old"),))
        assert (world.names("MeshTimeout"), world.names("Dataplane")) == ({"old", "new"}, set())
        status = KUBERNETES_STATUS.get(world.live.view)
        assert status and "restored" in status.held_because and status.held[0].names == ("default/new",)

        if is_confirmed:
            await world.write(KUBERNETES_CONFIRMED.resource(status.held[0].digest))
        else:
            await world.event(POLICIES, Ref("a", "new"), policy("new"))
        assert ("new" not in world.names("MeshTimeout")) == is_confirmed and world.problems() == set()
        await world.list(POLICIES)
        assert world.names("MeshTimeout") == set(), "the API server no longer counts as behind"


@virtual_time
async def test_mass_deletion_is_held_for_policies_missing_from_a_list_but_not_for_watched_deletes() -> None:
    async with running() as world:
        policies = tuple(policy(f"p{number}") for number in range(30))
        await world.start(policies)
        for each in policies[:15]:
            world.cluster.caches[POLICIES].put(ref_of(each), "", None)
        await world.list(POLICIES)
        assert len(world.names("MeshTimeout")) == 15 and world.problems() == {"kubernetes-deletions-held"}


@virtual_time
async def test_synced_resources_are_not_deleted_when_their_crd_disappears() -> None:
    async with running() as world:
        await world.start((policy("p"),))
        await world.lead()
        for scope in "ab":
            world.cluster.caches[POLICIES].set_problem(scope, Failure("absent", "not found"))
        await world.settle()
        assert world.names("MeshTimeout") == {"p"}
        assert world.problems() == {"kubernetes-absent", "kubernetes-deletions-held"}


@virtual_time
async def test_a_deleted_mesh_stays_while_it_has_proxies() -> None:
    async with running() as world:
        await world.start((policy("p"),), (pod("web"),))
        await world.event(MESHES, Ref("a", "default"), None)
        assert world.names("Mesh") == {"default"} and world.problems() == {"kubernetes-deleted-in-use"}
        await world.event(PODS, Ref("a", "web"), None)
        assert world.names("Mesh") == world.names("MeshTimeout") == set()
        await world.event(MESHES, Ref("a", "default"), mesh())
        assert world.names("MeshTimeout") == {"p"} and world.problems() == set()


@virtual_time
async def test_a_kubernetes_object_overwrites_an_api_resource_and_is_restored_if_deleted() -> None:
    async with running() as world:
        await world.start()
        await world.write(resource(policy("p", "9s").document))
        await world.event(POLICIES, Ref("a", "p"), policy("p"))
        (copy,) = world.live.view.list("MeshTimeout")
        assert copy.spec == resource(policy("p").document).spec
        await world.store.submit(Txn((Delete(Key(*copy.key)),)))
        await world.settle()
        assert [each.spec for each in world.live.view.list("MeshTimeout")] == [copy.spec]


@virtual_time
async def test_the_initial_sync_delays_pods_for_a_while_if_listing_policies_is_forbidden() -> None:
    async with running() as world:
        await world.lead()
        await world.list(MESHES, mesh())
        for scope in "ab":
            world.cluster.caches[POLICIES].set_problem(scope, Failure("forbidden", "no"))
        await asyncio.sleep(FORBIDDEN_WAIT_S / 2)
        assert PODS not in world.cluster.caches
        await world.settle()
        assert PODS in world.cluster.caches


@virtual_time
async def test_a_zone_that_leaves_a_global_on_kubernetes_keeps_its_meshes() -> None:
    async with running() as world:
        await world.start()
        labels = {"kuma.io/origin": "global", "raftmesh.io/source-kind": "Mesh"}
        await world.write(resource({"type": "Mesh", "name": "of-global", "labels": labels}, is_global=True))
        (change,) = kept_on_leaving(world.live.view, ControlPlane(mode="zone", zone="east"))
        assert change.new is not None
        await world.write(change.new)
        assert world.names("Mesh") == {"default", "of-global"}


@virtual_time
async def test_a_policy_over_the_namespace_budget_is_stored_once_another_is_deleted() -> None:
    kind = "MeshLoadBalancingStrategy"
    ring = {"loadBalancer": {"type": "RingHash", "ringHash": {"minRingSize": 200_000}}}
    spec = {"to": [{"targetRef": {"kind": "MeshService", "name": "web"}, "default": ring}]}
    labels = {"k8s.kuma.io/namespace": "a", "kuma.io/policy-role": "producer", "kuma.io/origin": "zone"}
    documents = [policy(name).document | {"type": kind, "labels": labels, "spec": spec} for name in "pq"]
    async with running() as world:
        await world.start(tuple(map(Obj, documents)))
        (stored,) = world.names(kind)
        (waiting,) = {"p", "q"} - {stored}
        assert "access.ownerBudgetMib" in dict(world.cluster.patches)[waiting]
        await world.event(POLICIES, Ref("a", stored), None)
        assert world.names(kind) == {waiting}


@virtual_time
async def test_deletion_is_held_for_a_resource_whose_source_kind_is_no_longer_translated() -> None:
    async with running() as world:
        await world.start()
        await world.write(decode(policy("p").document | {"labels": {SOURCE_KIND: "Removed"}}))
        assert world.names("MeshTimeout") == {"p"}
        assert world.problems() == {"kubernetes-deletions-held"}


@virtual_time
async def test_no_resource_is_deleted_based_on_a_stale_list_after_its_watch_fails() -> None:
    async with running() as world:
        await world.start(pods=(pod("web"),))
        await world.lead()
        world.cluster.caches[PODS].replace("a", {})
        world.cluster.caches[PODS].set_problem("a", Failure("unreachable", "timeout"))
        await world.settle()
        assert world.names("Dataplane") == {"web"}


@virtual_time
async def test_the_initial_sync_does_not_watch_pods_until_a_mesh_exists() -> None:
    async with running() as world:
        await world.lead()
        await world.list(MESHES)
        await world.list(POLICIES)
        assert PODS not in world.cluster.caches


@virtual_time
async def test_the_first_stage_of_the_sync_ends_only_after_all_policies_are_stored() -> None:
    async with running() as world:
        await world.lead()
        await world.list(MESHES, mesh())
        await world.list(POLICIES, *(policy(name) for name in "pqr"))
        view = world.live.view
        assert KUBERNETES_COPIED.version(view) > max(stored.version for stored in view.list("MeshTimeout"))


@virtual_time
async def test_an_object_that_loses_a_name_collision_reports_the_conflict_in_its_status() -> None:
    async with running() as world:
        await world.start((policy("p"),))
        await world.event(POLICIES, Ref("a", "same"), policy("p"))
        await world.event(POLICIES, Ref("a", "rival"), policy("p", "9s"))
        statuses = dict(world.cluster.patches)
        assert statuses["same"] == "stored"
        assert "the name belongs to" in statuses["rival"]


@virtual_time
async def test_the_initial_sync_does_not_move_on_to_pods_while_the_api_server_is_unreachable() -> None:
    async with running() as world:
        await world.lead()
        await world.list(MESHES, mesh())
        for scope in "ab":
            world.cluster.caches[POLICIES].set_problem(scope, Failure("unreachable", "timeout"))
        await world.settle()
        assert PODS not in world.cluster.caches


@virtual_time
async def test_deletions_are_held_if_the_etcd_restore_counter_is_missing_from_kubernetes() -> None:
    async with running() as world:
        await world.start((policy("p"),))
        world.cluster.position = None
        await world.start()
        assert world.names("MeshTimeout") == {"p"}
        assert world.problems() == {"kubernetes-deletions-held"}
