"""In random meshes, a sample of similar proxies predicts the same changes and drains as a derivation of all."""

import random
from collections.abc import Iterator, Sequence

import msgspec
import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, mesh_service, mesh_timeout, policy
from chaos.stored_resources import resource, view_of
from cp.runtime.settings.schema import Config
from cp.write.impact import Derivation, meshes_of
from cp.write.reach import twins_among
from cp.write.sampling import can_sample, similar_among
from mesh.analysis.status.population import shape_of
from mesh.resource import SYNC_KEY, SYNC_LABELS
from mesh.view import Change, View
from observe.traffic.effects import drains_or_denies
from raftmesh_base.json_types import Json
from tests.support.agreement.check import complete_world
from tests.support.agreement.fleet import settled

LISTED = 3
SERVICES = [f"s{number}" for number in range(6)]
EVERYTHING = {"kind": "Mesh"}


def assert_exact(view: View, changes: Sequence[Change], config: Config) -> None:
    meshes = meshes_of(view, (key for key, _ in changes))
    full = Derivation(view, config).impact(changes, meshes)
    sampled = Derivation(view, config).impact(changes, meshes, LISTED, sample_above=0)
    assert [proxy.key for proxy in sampled.proxies] == [proxy.key for proxy in full.proxies], changes
    assert sampled.proxies[:LISTED] == full.proxies[:LISTED]
    assert drains_or_denies(view, *sampled.resources) == drains_or_denies(view, *full.resources)


def assert_exact_for_each_policy(view: View, config: Config, chance: random.Random) -> None:
    policies = [stored for stored in view if can_sample([(stored.key, None)])]
    for stored in chance.sample(policies, min(4, len(policies))):
        assert_exact(view, [(stored.key, None)], config)
        assert_exact(view.with_changes(view.index, [(stored.key, None)])[0], [(stored.key, stored)], config)


def random_proxies(chance: random.Random) -> Iterator[Json]:
    """Yield services with proxies that differ in a tag, a port, a protocol or a destination."""
    for number, service in enumerate(SERVICES):
        protocol = chance.choice(["http", "http", "tcp"])
        yield mesh_service(service, protocol=protocol) | {"labels": {"team": chance.choice("aab")}}
        for instance in range(3):
            callee = chance.choice([*SERVICES, "absent"])
            by_reference = {
                "backendRef": {"kind": "MeshService", "name": callee, "port": chance.choice([80, 80, 81])}
            }
            target = chance.choice([by_reference, by_reference, {"tags": {"kuma.io/service": callee}}])
            declared = {"outbound": [{"port": 10_000 + number} | target]}
            yield dataplane(
                f"{service}-{instance}",
                chance.choice([80, 80, 81, 82]),
                address=chance.choice([f"10.0.{number}.{instance + 1}"] * 9 + ["unresolved.example"]),
                service=service,
                protocol=chance.choice([protocol] * 5 + ["tcp"]),
                tags={"version": chance.choice(["v1", "v2", "v3"])},
                networking=chance.choice([declared, declared, declared, {}, TRANSPARENT]),
            )


def random_policy(chance: random.Random, name: str) -> Json:
    service = {"kind": "MeshService", "name": chance.choice(SERVICES)}
    selectors = [
        {"kind": "MeshSubset", "tags": {"version": "v1"}},
        {"kind": "Dataplane", "name": "s1-1"},
        service,
    ]
    top = chance.choice([*selectors, *[EVERYTHING] * 4])
    to = chance.choice([EVERYTHING, EVERYTHING, service, {"kind": "MeshService", "labels": {"team": "b"}}])
    by_port = {"kind": "Dataplane", "sectionName": "81"}
    timeout = {"http": {"requestTimeout": chance.choice(["3s", "4s"])}}
    limit = {"local": {"http": {"requestRate": {"num": 5, "interval": "1s"}}}}
    return chance.choice(
        [
            policy("MeshTimeout", name, targetRef=top, to=[{"targetRef": to, "default": timeout}]),
            policy("MeshTimeout", name, targetRef=top, rules=[{"default": timeout}]),
            policy(
                "MeshRetry",
                name,
                targetRef=top,
                to=[{"targetRef": to, "default": {"http": {"numRetries": 2}}}],
            ),
            policy(
                "MeshRateLimit",
                name,
                targetRef=chance.choice([{"kind": "Dataplane"}, by_port]),
                rules=[{"default": limit}],
            ),
        ]
    )


@pytest.mark.slow
def test_a_sample_is_exact_for_proxies_that_differ_in_one_detail(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.option.seed
    for seed in range(first, first + 2 * pytestconfig.option.effort):
        chance = random.Random(seed)
        settings = mesh(mtls=MTLS, meshServices={"mode": chance.choice(["Everywhere", "Exclusive"])})
        policies = [random_policy(chance, name) for name in "abc"]
        assert_exact_for_each_policy(
            view_of([settings, *random_proxies(chance), *policies]), Config(), chance
        )


@pytest.mark.slow
def test_a_sample_is_exact_in_meshes_with_all_features(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.option.seed
    for seed in range(first, first + pytestconfig.option.effort):
        zone, view = next(iter(settled(complete_world(seed)).items()))
        config = msgspec.convert({"multizone": {"zone": {"name": zone}}}, Config)
        assert_exact_for_each_policy(view, config, random.Random(seed))


@pytest.mark.slow
def test_a_mesh_wide_policy_needs_one_proxy_for_all_services_tags_and_ports() -> None:
    services = 50
    documents = [mesh(), *(mesh_service(f"s{number}") for number in range(services))]
    for number in range(2 * services):
        callee = {"kind": "MeshService", "name": f"s{(number + 1) % services}", "port": 80}
        documents.append(
            dataplane(
                f"proxy-{number}",
                2000 + number,
                address=f"10.0.0.{number}",
                service=f"s{number % services}",
                tags={"instance": f"i{number}"},
                networking={"outbound": [{"port": 3000 + number, "backendRef": callee}]},
            )
        )
    view = view_of(documents)
    timeout = resource(mesh_timeout("t", "7s"))
    after, _ = view.with_changes(view.index, [(timeout.key, timeout)])
    assert len(similar_among(view.list("Dataplane"), view, after, "default")) == 1
    assert_exact(view, [(timeout.key, timeout)], Config())


@pytest.mark.parametrize(("selected", "sets"), [("absent", 1), ("digest3", 2)])
def test_the_labels_of_sync_tell_proxies_apart_only_if_they_are_selected(selected: str, sets: int) -> None:
    proxies = [
        dataplane(f"web-{number}", 80, service="web")
        | {"labels": dict.fromkeys(SYNC_LABELS, f"digest{number}")}
        for number in range(10)
    ]
    target = {"kind": "Dataplane", "labels": {SYNC_KEY: selected}}
    timeout = policy("MeshTimeout", "t", targetRef=target, rules=[{"default": {"idleTimeout": "1s"}}])
    before, after = (View.of(map(resource, (mesh(), *proxies, *more))) for more in ([], [timeout]))
    stored = before.list("Dataplane")
    assert len(similar_among(stored, before, after, "default")) == sets
    assert len(twins_among(stored, before, after, set())) == sets
    assert len({shape_of(after, proxy) for proxy in stored}) == sets
