"""Builds whose API falsifies the diagnosis, to show that the grading notices it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from chaos.trials import apply
from raftmesh_api.problems import Change, Diagnostic

_INNOCENT = Change(1, "2026-01-01T00:00:00Z", "created", "Mesh", "", "default", "operator", True)
BUILDS: Mapping[str, Callable[[Diagnostic], Diagnostic]] = {
    "silent": lambda problem: replace(problem, severity="info"),
    "no-cause": lambda problem: replace(problem, code="calls-failing"),
    "innocent-change": lambda problem: replace(problem, change=_INNOCENT),
}


def install(name: str) -> None:
    """Turn this process into a broken build."""

    def falsify(visible: Any) -> Any:
        return lambda *arguments: [BUILDS[name](problem) for problem in visible(*arguments)]

    apply({"observe.api.problems:_visible": falsify})
