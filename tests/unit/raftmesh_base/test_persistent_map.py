"""The persistent map behaves like a dict that is copied for each change."""

import random

import pytest

from raftmesh_base.persistent_map import Map


def test_changes_leave_all_earlier_versions_as_they_were() -> None:
    draws = random.Random(1)
    versions: list[tuple[Map[int, int], dict[int, int]]] = [(Map(), {})]
    for step in range(200):
        before, model = versions[-1]
        added, removed = draws.sample(range(30), 2)
        expected = model | {added: step}
        draft = before.mutate()
        draft[added] = step
        assert draft.pop(removed, None) == expected.pop(removed, None)
        versions.append((draft.finish(), expected))
        assert before.set(added, step).set(removed, 0).delete(removed) == Map(expected)
    for version, model in versions:
        assert dict(version.items()) == model
        assert (len(version), version.get(7), 7 in version) == (len(model), model.get(7), 7 in model)


def test_a_missing_key_cannot_be_deleted() -> None:
    with pytest.raises(KeyError):
        Map({1: 1}).delete(2)


def test_several_changes_at_once_leave_the_original_as_it_was() -> None:
    original = Map({"kept": 1, "replaced": 2, "removed": 3})
    changed = original.with_changes({"replaced": 0, "removed": None, "added": 4})
    assert sorted(changed.pairs()) == [("added", 4), ("kept", 1), ("replaced", 0)]
    assert sorted(original.pairs()) == [("kept", 1), ("removed", 3), ("replaced", 2)]
