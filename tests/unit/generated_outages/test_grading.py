"""A diagnosis is right only if it names the service, the instance and the cause, and blames nothing else."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from msgspec.structs import replace

from raftmesh_api.problems import Change, Diagnostic, FailingCall
from tests.generated_outages.broken_builds import BUILDS
from tests.generated_outages.grading import Cause, Expected, Grade, concerning, grade

CAUSE = Cause(("client-errors",), "404", effects=("no-response",))
FAULT = Expected(CAUSE, ("o1-api",), ("o1-api-1",), is_partial=True)
RIGHT = Diagnostic(
    "error",
    "client-errors",
    "Service",
    "default",
    "o1-api",
    "",
    "responds with 404",
    "",
    "",
    "o1-api",
    ("o1-api-1",),
)


def change(action: Any, name: str) -> Change:
    return Change(1, "", action, "Kind", "default", name, "operator", True)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, Grade.RIGHT),
        ({"change": change("left", "o1-api-1")}, Grade.RIGHT),
        ({"code": "calls-failing"}, Grade.VAGUE),
        ({"code": "no-response"}, Grade.VAGUE),
        ({"message": "responds differently"}, Grade.VAGUE),
        ({"instances": ()}, Grade.VAGUE),
        ({"severity": "warning"}, Grade.VAGUE),
        ({"code": "slow-application"}, Grade.WRONG),
        ({"name": "o1-web", "service": ""}, Grade.WRONG),
        ({"instances": ("o1-api-1", "o1-api-2")}, Grade.WRONG),
        ({"change": change("created", "o1-decoy")}, Grade.WRONG),
        ({"change": change("joined", "o1-api-1")}, Grade.WRONG),
    ],
)
def test_each_part_of_a_problem_is_graded(fields: dict[str, Any], expected: Grade) -> None:
    assert grade([FAULT], [replace(RIGHT, **fields)], 1.0).grade is expected


def test_a_right_problem_does_not_excuse_a_wrong_one() -> None:
    assert grade([FAULT], [RIGHT, replace(RIGHT, code="slow-application")], 1.0).grade is Grade.WRONG


def test_a_warning_suffices_while_most_calls_succeed() -> None:
    assert grade([FAULT], [replace(RIGHT, severity="warning")], 0.3).grade is Grade.RIGHT


def test_a_fault_of_all_instances_is_named_by_all_or_by_none() -> None:
    fault = Expected(CAUSE, ("o1-api",), ("o1-api-1", "o1-api-2"))
    assert grade([fault], [replace(RIGHT, instances=())], 1.0).grade is Grade.RIGHT
    assert grade([fault], [RIGHT], 1.0).grade is Grade.VAGUE


def test_two_faults_must_each_be_named_at_their_own_instance() -> None:
    faults = [FAULT, Expected(Cause(("application-errors",)), ("o1-api",), ("o1-api-2",), is_partial=True)]
    misplaced = replace(RIGHT, code="application-errors")
    assert grade(faults, [RIGHT], 1.0).grade is Grade.VAGUE
    assert grade(faults, [RIGHT, misplaced], 1.0).grade is Grade.WRONG
    assert grade(faults, [RIGHT, replace(misplaced, instances=("o1-api-2",))], 1.0).grade is Grade.RIGHT


def test_a_harmful_change_must_be_named() -> None:
    fault = dataclasses.replace(FAULT, change="o1-route")
    assert grade([fault], [RIGHT], 1.0).grade is Grade.VAGUE
    assert grade([fault], [replace(RIGHT, change=change("created", "o1-route"))], 1.0).grade is Grade.RIGHT


def test_a_problem_concerns_the_outages_whose_calls_it_claims() -> None:
    other = replace(RIGHT, name="o11-api", service="o11-api", instances=())
    claiming = replace(other, calls=(FailingCall("o1-web", "default", "o1-api", "default", 1, 1),))
    assert concerning("o1", [RIGHT, other, claiming, replace(RIGHT, severity="unknown")]) == [RIGHT, claiming]


def test_each_broken_build_gets_its_grade() -> None:
    grades = {
        name: grade([FAULT], concerning("o1", [falsify(RIGHT)]), 1.0).grade
        for name, falsify in BUILDS.items()
    }
    assert grades == {"silent": Grade.GREEN, "no-cause": Grade.VAGUE, "innocent-change": Grade.WRONG}
