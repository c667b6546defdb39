"""A policy costs what it touches, counted in derivations and notifications."""

from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from unittest import mock

import pytest

from chaos.builders import mesh_service, policy
from mesh.admission.defaults import default_policies
from mesh.view import View
from raftmesh_base.json_types import Json
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH, PORT, Change
from tests.support.xds.envoy.worlds import node, resource
from xds import encode
from xds.envoy.proxies import derived_layers
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.types import Delta

PROXIES = 40
SERVICES = PROXIES // INSTANCES
PLANS = {"policy_sets.proxy_sets", "sidecar._outline", "sidecar.sidecar_plan"}
REDIRECTED = {"redirectPortInbound": 15006, "redirectPortOutbound": 15001}
OF_S1 = {"kind": "MeshSubset", "tags": {"kuma.io/service": "s1"}}


class Mesh:
    """The mesh of the benchmark `peers`. told: what each proxy was notified of since the last change.

    of_pods: with a MeshIdentity and redirected traffic.
    """

    def __init__(self, connected: int = PROXIES, *, of_pods: bool = False) -> None:
        services = (mesh_service(f"s{n}", PORT, mesh=MESH) for n in range(SERVICES))
        proxies = [documents.dataplane(n, PROXIES) for n in range(PROXIES)]
        settings = documents.readme_settings() if of_pods else documents.settings()
        for proxy in proxies if of_pods else ():
            del proxy["networking"]["outbound"]
            proxy["networking"]["transparentProxying"] = REDIRECTED
        stored = [resource(each) for each in (*settings, *services, *proxies)]
        self.view = View.of([*stored, *default_policies(stored[0])], 1)
        self.slices: deque[Callable[[], None]] = deque()
        self.source = DerivedConfigSource(self.view, later=self.slices.append)
        self.told: dict[int, list[Sequence[Delta]]] = {}
        for number in range(connected):
            self.source.connect(node(f"dp-{number}", mesh=MESH), partial(self._hear, number))
        self.connecting = self._settle()

    def _hear(self, number: int, deltas: Sequence[Delta]) -> None:
        self.told.setdefault(number, []).append(deltas)

    def put(self, document: Json) -> Counter[str]:
        """The derivations that a change runs."""
        self.told.clear()
        self.source.engine.runs.clear()
        stored = resource(document)
        self.view, changes = self.view.with_changes(self.view.index + 1, [(stored.key, stored)])
        self.source.advance(self.view, changes)
        return self._settle()

    def _settle(self) -> Counter[str]:
        while self.slices:
            self.slices.popleft()()
        assert self.source.settled and not self.source.failures
        return self.source.engine.runs.copy()


def to_all(kind: str, config: Json, **spec: Json) -> Json:
    return policy(kind, "a", mesh=MESH, to=[{"targetRef": {"kind": "Mesh"}, "default": config}], **spec)


@pytest.mark.slow
def test_instances_of_a_service_share_the_encoding_of_their_resources() -> None:
    runs = Mesh().connecting
    assert runs["inbound.shared_listener"] == runs["outbounds.declared_outbounds"] == SERVICES
    assert runs["outbound.backend_cluster"] == SERVICES and runs["inbound._cluster_body"] == 1


@pytest.mark.slow
def test_a_policy_that_selects_no_proxy_causes_almost_no_recomputation_and_no_push() -> None:
    mesh = Mesh()
    assert mesh.put(documents.unused_fault(0, PROXIES).document).total() <= 3 and not mesh.told
    nobody = {"kind": "Dataplane", "labels": {"app": "nobody"}}
    assert not mesh.put(to_all("MeshTimeout", {"idleTimeout": "1s"}, targetRef=nobody))


@pytest.mark.slow
@pytest.mark.parametrize("change", [documents.access_log, documents.timeout])
def test_creating_a_mesh_wide_policy_recomputes_about_as_much_as_updating_it(
    change: Callable[[int, int], Change],
) -> None:
    mesh = Mesh()
    first, second = (mesh.put(change(turn, PROXIES).document) for turn in (0, 1))
    assert first.total() - second.total() < PROXIES / 2, "only the sets of policies are derived in addition"
    assert [len(each) for each in mesh.told.values()] == [1] * PROXIES, "each proxy gets all of it at once"


@pytest.mark.slow
def test_the_first_route_costs_no_more_than_a_route_change() -> None:
    mesh = Mesh()
    first, second = (mesh.put(documents.route(turn, PROXIES).document) for turn in (0, 1))
    assert not PLANS & first.keys()
    assert first["outbound._parts"] == second["outbound._parts"] == SERVICES


@pytest.mark.slow
def test_an_inbound_access_log_policy_recomputes_no_outbounds() -> None:
    mesh = Mesh()
    runs = mesh.put(documents.access_log(0, PROXIES).document)
    assert runs["inbound.shared_listener"] == SERVICES
    assert not {"sidecar._outline", "inbound.inbound_cluster", "destinations.outbound_items"} & runs.keys()
    runs = mesh.put(
        to_all("MeshTimeout", {"http": {"requestTimeout": "1s"}}, targetRef={"kind": "Dataplane"})
    )
    assert not PLANS & runs.keys() and runs["outbound._parts"] == SERVICES * SERVICES


@pytest.mark.slow
def test_a_new_shared_listener_is_given_to_each_instance_once() -> None:
    mesh = Mesh()
    with mock.patch.object(derived_layers, "with_own_fields", wraps=derived_layers.with_own_fields) as given:
        for turn in (0, 1):
            mesh.put(documents.access_log(turn, PROXIES).document)
    assert given.call_count == 2 * PROXIES


@pytest.mark.slow
def test_a_cluster_timeout_change_rebuilds_each_cluster_once_and_no_listener() -> None:
    mesh = Mesh()
    runs = mesh.put(documents.timeout(0, PROXIES).document)
    assert runs["outbound.backend_cluster"] == runs["destinations.unplaced_outbound"] == SERVICES
    assert not runs["outbound._parts"] and len(mesh.told) == PROXIES


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "variants"), [("%KUMA_SOURCE_SERVICE%", SERVICES), ("%KUMA_SOURCE_ADDRESS%", PROXIES)]
)
def test_outbound_listeners_are_encoded_once_per_distinct_access_log_format(text: str, variants: int) -> None:
    backend = {"type": "File", "file": {"path": "/tmp/log", "format": {"type": "Plain", "plain": text}}}
    runs = Mesh().put(to_all("MeshAccessLog", {"backends": [backend]}))
    assert runs["outbound._parts"] == variants * SERVICES and not runs["outbound.backend_cluster"]


@pytest.mark.slow
def test_a_policy_for_one_service_recomputes_and_updates_only_the_proxies_of_that_service() -> None:
    mesh = Mesh()
    denied = [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Deny"}}]
    runs = mesh.put(policy("MeshTrafficPermission", "a", mesh=MESH, targetRef=OF_S1, from_=denied))
    assert runs["policy_sets.proxy_sets"] == len(mesh.told) == INSTANCES
    assert not runs["destinations.outbound_items"]


@pytest.mark.slow
def test_a_new_health_check_is_never_pushed_without_the_tags_header_of_the_proxy() -> None:
    mesh = Mesh()
    mesh.put(to_all("MeshHealthCheck", {"http": {"path": "/checked"}}))
    bodies = {
        each.body for told in mesh.told.values() for deltas in told for d in deltas for each in d.upserts
    }
    checked = [body for body in bodies if b"/checked" in body]
    assert checked and all(b"x-kuma-tags" in body for body in checked)


def permission(turn: int, proxies: int) -> Change:
    denied = {"deny": [{"spiffeID": {"type": "Exact", "value": f"spiffe://other/{turn}"}}]}
    document = policy("MeshTrafficPermission", "a", mesh=MESH, rules=[{"default": denied}])
    return documents.access_log(turn, proxies)._replace(document=document)


def cost(mesh: Mesh, change: Change) -> tuple[int, int, int]:
    """The derivations of a change, its encodings, and their bytes."""
    with mock.patch.object(encode, "version_of", wraps=encode.version_of) as hashed:
        derivations = mesh.put(change.document).total()
    return derivations, hashed.call_count, sum(len(call.args[0]) for call in hashed.call_args_list)


@pytest.mark.parametrize("of_pods", [False, True], ids=["machines", "pods"])
def test_cost_of_a_policy_change_per_extra_instance_is_bounded(of_pods: bool) -> None:
    limits = {
        documents.route: (0, 0, 0),
        documents.timeout: (0, 0, 0),
        documents.unused_fault: (0, 0, 0),
        documents.access_log: (0, 0, 0),
        permission: (0, 0, 0),
        # This is last, because the Dataplane that it writes is no pod.
        documents.endpoint: (0, 0, 0),
    }
    few = Mesh(connected=SERVICES, of_pods=of_pods)
    more = Mesh(connected=2 * SERVICES, of_pods=of_pods)
    for make, limit in limits.items():
        for turn in (0, 1):
            change = make(turn, PROXIES)
            added = [
                (high - low) / SERVICES
                for low, high in zip(cost(few, change), cost(more, change), strict=True)
            ]
            assert all(each <= most for each, most in zip(added, limit, strict=True)), (make.__name__, added)
