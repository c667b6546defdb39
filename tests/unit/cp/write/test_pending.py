"""A planned transaction reads as its resulting view, and is indexed only when a check needs that."""

import random
from unittest import mock

import pytest

from chaos.builders import dataplane, mesh, mesh_timeout
from chaos.stored_resources import resource, view_of
from cp.runtime.settings.loader import load
from cp.write.operations import PutOp
from cp.write.pending import PendingView
from cp.write.planner import plan
from cp.write.writer import allow_everything
from mesh import view as views
from mesh.indexes import entries
from raftmesh.cli.resources.lint import lint_documents

CONFIG = load(None, {}).config
DATAPLANES = [dataplane(f"web-{number}", service="web") for number in range(8)]


def test_every_read_sees_the_changes() -> None:
    kept, removed, added = map(resource, DATAPLANES[:3])

    def changed() -> PendingView:
        pending = PendingView(view_of([kept, removed]))
        pending.change(removed.key, None)
        pending.change(added.key, added)
        return pending

    assert [changed().get(*proxy.key) for proxy in (kept, removed, added)] == [kept, None, added]
    assert changed().list("Dataplane") == [kept, added]
    assert changed().lookup("dataplane_by_service", "default", "web") == (kept.key, added.key)
    assert list(changed().view()) == [kept, added]


@pytest.mark.parametrize("seed", range(3))
def test_lookups_between_changes_equal_those_of_a_view_without_building_one(seed: int) -> None:
    chance = random.Random(seed)
    versions = [resource(dataplane(name, service=service)) for name in "abcd" for service in ("web", "db")]
    versions.append(resource(mesh_timeout("all")))
    index_keys = sorted({key for version in versions for key in entries(version)})
    expected = view_of(versions[:4:2])
    pending = PendingView(expected)
    for _ in range(40):
        version = chance.choice(versions)
        change = version.key, chance.choice([version, version, None])
        expected, _ = expected.with_changes(0, [change])
        with mock.patch.object(views.View, "with_changes") as built:
            pending.change(*change)
            for key in chance.sample(index_keys, 5):
                assert pending.lookup(*key) == expected.lookup(*key)
        assert not built.called


def test_planning_dataplanes_indexes_none() -> None:
    base = view_of([mesh()])
    with mock.patch.object(views, "entries", wraps=views.entries) as indexed:
        planned = plan(base, [PutOp(document) for document in DATAPLANES], CONFIG, allowed=allow_everything)
    assert not indexed.called
    assert planned.view.count("Dataplane") == len(DATAPLANES)


def test_lint_reports_each_dataplane_as_it_does_alone() -> None:
    documents = [
        *DATAPLANES[:3],
        dataplane("no-port", 0),
        dataplane("database", 3306, protocol="http"),
        mesh_timeout("between"),
        *DATAPLANES[3:],
        dataplane("no-address", address=""),
    ]
    alone = [
        result._replace(position=position)
        for position, document in enumerate(documents)
        for result in lint_documents([document], CONFIG)
    ]
    assert [result.position for result in alone if result.title] == [3, len(documents) - 1]
    assert lint_documents(documents, CONFIG) == alone


def test_lint_tells_two_dataplanes_with_one_name_apart() -> None:
    documents = [dataplane("db", 3306, protocol="http"), dataplane("db", 3306)]
    first, second = lint_documents(documents, CONFIG)
    assert first.warnings
    assert second.faults[0][0] == "name"
