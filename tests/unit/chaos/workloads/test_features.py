"""No policy can be added without running under faults."""

from __future__ import annotations

from chaos.workloads.features import POLICIES
from mesh.registry import POLICY_KINDS


def test_each_kind_of_policy_has_a_row() -> None:
    assert POLICIES.keys() == POLICY_KINDS.keys(), "add a row to POLICIES in chaos/workloads/features.py"
