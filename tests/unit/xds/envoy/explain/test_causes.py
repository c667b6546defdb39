"""Trying without: what is needed for a value, and that nothing else is."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.builders import mesh, policy
from tests.support.xds.envoy.explained import API, TO_API, TO_MESH, probe, timeout, world
from tests.support.xds.envoy.worlds import resource
from xds.envoy.explain.causes import find_needed, ordered_parts, parts_of
from xds.envoy.limits import CAUSES_MAX
from xds.types import CLUSTER


def test_causes_beyond_the_limit_are_truncated_and_marked_incomplete() -> None:
    parts = parts_of(resource(timeout("p", *[(TO_MESH, "1s")] * (CAUSES_MAX + 1))))
    found = find_needed(lambda gone: len(gone), 0, parts)
    assert (len(found.parts), found.complete) == (CAUSES_MAX, False)


REFS = st.sampled_from([TO_MESH, TO_API, {"kind": "MeshService", "name": "db"}])
TOPS = st.sampled_from([{"kind": "Mesh"}, {"kind": "Dataplane"}, {"kind": "Dataplane", "name": "web"}])
VALUES = st.sampled_from(["1s", "2s", "3s"])
POLICIES = st.lists(
    st.builds(lambda top, to: (top, to), TOPS, st.lists(st.tuples(REFS, VALUES), min_size=1, max_size=3)),
    max_size=5,
)


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(POLICIES)
def test_reported_causes_are_a_minimal_set_of_rules_that_reproduces_the_value(made: Any) -> None:
    policies = [timeout(f"p{n}", *to, targetRef=top) for n, (top, to) in enumerate(made)]
    view = world(*policies)
    trial = probe(view, CLUSTER, API, "connectTimeout")
    parts = [part for each in policies for part in parts_of(resource(each))]
    used = find_needed(trial.without, trial.value, parts).parts
    others = [part for part in parts if part not in used]
    assert trial.without(others) == trial.value
    for part in used:
        assert trial.without([*others, part]) != trial.value


def test_a_policy_is_split_into_one_part_per_rule() -> None:
    made = resource(timeout("p", (TO_MESH, "1s"), (TO_API, "2s")))
    assert [part.rule for part in parts_of(made)] == ["to[0]", "to[1]"]
    inbound = policy("MeshTimeout", "q", from_=[{"targetRef": TO_MESH, "default": {"idleTimeout": "1s"}}])
    assert [part.rule for part in parts_of(resource(inbound))] == ["from[0]"]
    removed = {"cluster": {"operation": "Remove", "match": {"name": "x"}}}
    patch = policy("MeshProxyPatch", "r", default={"appendModifications": [removed]})
    assert [part.rule for part in parts_of(resource(patch))] == [""]
    assert [part.rule for part in parts_of(resource(mesh()))] == [""]


def test_to_entries_are_ordered_by_their_target() -> None:
    view = world(timeout("a", (TO_MESH, "1s")), timeout("z", (TO_API, "2s")))
    policies = view.list("MeshTimeout", "default")
    assert [part.key.name for part in ordered_parts(view, policies)] == ["a", "z"]


def test_evaluating_without_a_rule_does_not_affect_later_evaluations() -> None:
    view = world(timeout("slow", (TO_API, "7s")))
    trial = probe(view, CLUSTER, API, "connectTimeout")
    (part,) = parts_of(resource(timeout("slow", (TO_API, "7s"))))
    assert trial.without([part]) == "5s"
    assert trial.without([]) == "7s"
    assert trial.whole([])["connectTimeout"] == "7s"


def test_probe_reports_whether_the_proxy_has_the_resource() -> None:
    assert not probe(world(), CLUSTER, "nothing").exists
    assert probe(world(), CLUSTER, API).exists
