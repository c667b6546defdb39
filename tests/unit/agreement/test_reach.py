"""In random meshes, the check of a change finds the same as a derivation of every proxy."""

import dataclasses
import random
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
import pytest

from chaos import builders
from chaos.builders import policy
from cp.runtime.settings.schema import Config
from cp.write import impact as impact_module
from cp.write.impact import Derivation, Impact, meshes_of
from cp.write.reach import reached_dataplanes
from mesh.proxies.capabilities import BIND_OUTBOUNDS
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME, SERVICE_TAG, Resource
from mesh.view import Change, View
from observe.traffic.edges import Target, Values
from observe.traffic.effects import Effects
from observe.traffic.names import source_of
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from raftmesh_base.json_types import Json
from tests.support.agreement.check import complete_world
from tests.support.agreement.fleet import settled
from tests.support.peers import documents
from tests.support.xds.envoy import worlds

CHANGED_KINDS = ("Dataplane", "MeshService", "MeshExternalService", "MeshIdentity", "MeshTrust")


def with_twins(view: View) -> View:
    """Add two equal instances of each Dataplane, with their insights."""
    added: list[Resource] = []
    for number, dataplane in enumerate(view.list("Dataplane")):
        insight = view.get("DataplaneInsight", dataplane.mesh, dataplane.name)
        for copy in (1, 2) if insight is not None else ():
            name = f"{dataplane.name}-twin-{copy}"
            networking = msgspec.structs.replace(dataplane.spec.networking, address=f"10.99.{copy}.{number}")
            labels = {key: name if key == DISPLAY_NAME else value for key, value in dataplane.labels.items()}
            spec = msgspec.structs.replace(dataplane.spec, networking=networking)
            added.append(dataclasses.replace(dataplane, name=name, labels=labels, spec=spec))
            added.append(dataclasses.replace(insight, name=name))  # type: ignore[arg-type]
    return view.with_changes(view.index, [(resource.key, resource) for resource in added])[0]


def findings(view: View, changes: Sequence[Change], config: Config, seen: Summary) -> tuple[Any, ...]:
    zone = config.multizone.zone.name
    found: Impact = Derivation(view, config).impact(changes, meshes_of(view, (key for key, _ in changes)))
    if found.paths is None:
        return found.proxies, [], [], False
    effects = Effects(view, changes, found, zone)
    ended = sorted((call.edge, call.reason) for call in effects.ended(seen))
    assert effects.needs_traffic() or not ended
    assert effects.takes_away() or not ended
    drains = sorted(
        {(drain.mesh, drain.reason) for drain in effects.drains(seen, meshes_of(view, dict(changes)))}
    )
    return found.proxies, ended, drains, effects.takes_away()


def all_calls(view: View, config: Config) -> Summary:
    """Return traffic in which every proxy has called each of its destinations."""
    meshes = [mesh.name for mesh in view.list("Mesh")]
    state = Reachability(view, Derivation(view, config).paths(meshes), config.multizone.zone.name)
    seen = Summary(0, 1)
    for key, caller in state.paths.callers.items():
        source = source_of(view.get(*key))  # type: ignore[arg-type]
        for upstream in (upstream for path in caller.paths.values() for upstream in path.upstreams):
            target: Target | None = state.target(key[1], upstream.cluster)
            if source is not None and target is not None:
                seen.edges[source, target] = Values(0, 1)
    return seen


def random_changes(view: View, chance: random.Random) -> Iterator[tuple[View, list[Change]]]:
    """Yield the deletion of some resources, and their creation."""
    candidates = [found for found in view if KINDS[found.kind].is_policy or found.kind in CHANGED_KINDS]
    policies = [found for found in candidates if KINDS[found.kind].is_policy]
    for group in (
        *([found] for found in chance.sample(policies, min(5, len(policies)))),
        chance.sample(candidates, 2),
    ):
        deletions: list[Change] = [(found.key, None) for found in group]
        yield view, deletions
        yield view.with_changes(view.index, deletions)[0], [(found.key, found) for found in group]


def endpoint_changes(view: View, chance: random.Random) -> Iterator[tuple[View, list[Change]]]:
    """Yield the deletion, creation and edits of one Dataplane and one MeshService, each in both directions."""
    for kind in ("Dataplane", "MeshService"):
        one, other = chance.sample(view.list(kind), 2)
        specs = [other.spec]
        if kind == "Dataplane":
            own, others = one.spec.networking, other.spec.networking
            edits = [{"address": "10.98.0.1"}, {"outbound": others.outbound}, {"inbound": others.inbound}]
            networking = msgspec.structs.replace(own, **chance.choice(edits))
            specs.append(msgspec.structs.replace(one.spec, networking=networking))
        for new in (None, *(dataclasses.replace(one, spec=spec, version=one.version + 1) for spec in specs)):
            yield view, [(one.key, new)]
            yield view.with_changes(view.index, [(one.key, new)])[0], [(one.key, one)]


def sparse_mesh(chance: random.Random) -> View:
    """Return a mesh whose services have few callers each. In a complete world, every change reaches all proxies."""
    names = [f"s{number}" for number in range(12)]

    def reference(name: str) -> Json:
        return {"kind": "MeshService", "name": name, "port": 80}

    mesh = documents.settings()[0] | {"name": "default", "meshServices": {"mode": "Everywhere"}}
    found = [
        mesh,
        builders.mesh_service("by-label", selector={"dataplaneLabels": {"matchLabels": {"team": "a"}}}),
    ]
    for number, name in enumerate(names):
        found.append(builders.mesh_service(name, vip=f"241.0.0.{number + 1}"))
        for instance in range(chance.randint(1, 2)):
            called = chance.choice([*names, "by-label"])
            outbound = chance.choice([{"backendRef": reference(called)}, {"tags": {SERVICE_TAG: called}}])
            networking: Json = {"outbound": [{"port": 20000, **outbound}]}
            if chance.random() < 0.1:
                networking = {"transparentProxying": {"redirectPortInbound": 1, "redirectPortOutbound": 2}}
            labels = {"team": chance.choice("abcdefgh")}
            address = f"10.0.{instance}.{number}"
            found.append(
                builders.dataplane(
                    f"{name}-{instance}",
                    address=address,
                    service=name,
                    protocol="http",
                    labels=labels,
                    networking=networking,
                )
            )
        allowed = [
            {"spiffeID": {"type": "Exact", "value": f"spiffe://default/{caller}"}}
            for caller in chance.sample(names, 8)
        ]
        selector = {"kind": "MeshSubset", "tags": {SERVICE_TAG: name}}
        found.append(
            policy("MeshTrafficPermission", name, targetRef=selector, rules=[{"default": {"allow": allowed}}])
        )
    for name in chance.sample(names, 2):
        backends = [reference(backend) | {"weight": 1} for backend in chance.sample(names, 2)]
        rule = {
            "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
            "default": {"backendRefs": backends},
        }
        to = [{"targetRef": {"kind": "MeshService", "name": name}, "rules": [rule]}]
        found.append(policy("MeshHTTPRoute", name, to=to))
    return worlds.view_of(found)


def assert_complete(view: View, changes: Sequence[Change], config: Config) -> bool:
    """Compare the check with one that derives every proxy. Returns whether the change breaks a call."""
    seen = all_calls(view, config)
    checked = findings(view, changes, config, seen)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            impact_module, "reached_dataplanes", lambda view, _, __, mesh: view.list("Dataplane", mesh)
        )
        patch.setattr(impact_module, "twins_among", lambda found, *_: {proxy.key: () for proxy in found})
        assert checked == findings(view, changes, config, seen), [key for key, _ in changes]
    return bool(checked[1])


@pytest.mark.slow
def test_the_check_equals_a_full_derivation_in_random_meshes(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.option.seed
    for seed in range(first, first + 2 * pytestconfig.option.effort):
        zone, view = next(iter(settled(complete_world(seed)).items()))
        config = msgspec.convert({"multizone": {"zone": {"name": zone}}}, Config)
        for before, changes in random_changes(with_twins(view), random.Random(seed)):
            assert_complete(before, changes, config)


@pytest.mark.slow
def test_the_check_of_endpoints_equals_a_full_derivation(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.option.seed
    narrowed = 0
    for seed in range(first, first + 3 * pytestconfig.option.effort):
        chance = random.Random(seed)
        for before, changes in endpoint_changes(sparse_mesh(chance), chance):
            assert_complete(before, changes, Config())
            after, _ = before.with_changes(before.index, changes)
            narrowed += len(reached_dataplanes(before, after, changes, "default")) < before.count(
                "Dataplane", "default"
            )
    assert narrowed


@pytest.mark.slow
def test_paths_from_plans_equal_those_of_connected_proxies(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.option.seed
    for seed in range(first, first + 2 * pytestconfig.option.effort):
        zone, view = next(iter(settled(complete_world(seed)).items()))
        config = msgspec.convert({"multizone": {"zone": {"name": zone}}}, Config)
        dataplanes = view.list("Dataplane")
        # Each proxy is followed if its own Dataplane is written.
        rewritten = [(dataplane.key, dataplane) for dataplane in dataplanes]
        connected = Derivation(view, config).impact(rewritten, {found.mesh for found in dataplanes}).paths
        planned = Derivation(view, config).paths_of([dataplane.key for dataplane in dataplanes])
        assert connected is not None and planned.callers
        assert not planned.has_changed(connected[0]), seed


SERVICES = 30


def large_mesh(*more: Json) -> View:
    proxies = SERVICES * documents.INSTANCES
    services = [
        {
            "type": "MeshService",
            "mesh": documents.MESH,
            "name": f"s{number}",
            "spec": {
                "selector": {"dataplaneTags": {"kuma.io/service": f"s{number}"}},
                "ports": [{"port": documents.PORT, "appProtocol": "http"}],
            },
        }
        for number in range(SERVICES)
    ]
    dataplanes = [documents.dataplane(number, proxies) for number in range(proxies)]
    return worlds.view_of([*documents.settings()[:1], *services, *dataplanes, *more])


def permission(number: int) -> Json:
    """Return the permission for all callers of one service."""
    everybody = {"allow": [{"spiffeID": {"type": "Prefix", "value": f"spiffe://{documents.MESH}/"}}]}
    selector = {"kind": "MeshSubset", "tags": {"kuma.io/service": f"s{number}"}}
    found = policy("MeshTrafficPermission", f"s{number}", targetRef=selector, rules=[{"default": everybody}])
    return found | {"mesh": documents.MESH}


@pytest.mark.slow
def test_one_forgotten_permission_is_found_among_many_services() -> None:
    view = large_mesh(
        documents.settings()[1], *(permission(number) for number in range(SERVICES) if number != 17)
    )
    (allow_all,) = (found for found in view.list("MeshTrafficPermission") if found.spec.from_)
    _, ended, *_ = findings(view, [(allow_all.key, None)], Config(), all_calls(view, Config()))
    assert [(edge[1].name, reason) for edge, reason in ended] == [("s17", "denied")] * documents.UPSTREAMS


@pytest.mark.slow
def test_a_change_for_one_service_derives_only_its_callers_and_itself() -> None:
    view = large_mesh(*map(permission, range(SERVICES)))
    (route,) = worlds.view_of([documents.route(0, 0).document])
    denial = view.list("MeshTrafficPermission")[0].key, None
    for change in ((route.key, route), denial):
        derivation = Derivation(view, Config())
        paths = derivation.impact([change], [documents.MESH]).paths
        assert paths is not None and len(paths[0].callers) == (documents.UPSTREAMS + 1) * documents.INSTANCES
        assert assert_complete(view, [change], Config()) == (change is denial)


def derived_count(view: View, change: Change) -> int:
    paths = Derivation(view, Config()).impact([change], [documents.MESH]).paths
    assert paths is not None
    return len(paths[0].callers)


@pytest.mark.slow
def test_a_change_of_endpoints_derives_only_the_services_at_both_ends() -> None:
    view = large_mesh(*map(permission, range(SERVICES)))
    dataplane, service = view.list("Dataplane")[0], view.list("MeshService")[0]
    with_callers = (documents.UPSTREAMS + 1) * documents.INSTANCES
    assert derived_count(view, (dataplane.key, None)) == with_callers
    assert not assert_complete(view, [(dataplane.key, None)], Config())
    assert derived_count(view, (service.key, None)) == with_callers
    assert assert_complete(view, [(service.key, None)], Config())

    (moved,) = worlds.view_of([documents.endpoint(0, SERVICES * documents.INSTANCES).document])
    assert derived_count(view, (moved.key, moved)) == with_callers + documents.UPSTREAMS * documents.INSTANCES
    assert not assert_complete(view, [(moved.key, moved)], Config())


@pytest.mark.slow
def test_a_dataplane_whose_new_identity_its_server_denies_is_found_among_many_services() -> None:
    only_s0 = {"allow": [{"spiffeID": {"type": "Exact", "value": f"spiffe://{documents.MESH}/s0"}}]}
    strict = permission(1)
    strict["spec"]["rules"] = [{"default": only_s0}]
    view = large_mesh(strict)
    document = documents.dataplane(0, SERVICES * documents.INSTANCES)
    document["networking"]["inbound"][0]["tags"]["kuma.io/service"] = "renamed"
    (renamed,) = worlds.view_of([document])
    _, ended, *_ = findings(view, [(renamed.key, renamed)], Config(), all_calls(view, Config()))
    assert [(edge[1].name, reason) for edge, reason in ended] == [("s1", "denied")]


def test_a_proxy_that_binds_outbounds_may_call_any_service() -> None:
    insight = {"type": "DataplaneInsight", "mesh": documents.MESH, "name": "dp-1"}
    (route,) = worlds.view_of([documents.route(0, 0).document])
    for features in ([], [BIND_OUTBOUNDS]):
        view = large_mesh(insight | {"metadata": {"features": features}})
        for changes in ([(route.key, route)], [(view.list("MeshService")[0].key, None)]):
            after, _ = view.with_changes(view.index, changes)
            reached = {found.name for found in reached_dataplanes(view, after, changes, documents.MESH)}
            assert ("dp-1" in reached) == bool(features)
