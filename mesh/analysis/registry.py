"""The registry of analyzers: all checks that report a fault without refusing a write (ADR 174).

    @analyzer("no-egress", inputs=["MeshExternalService"], needs=Needs.VIEW)
    def check_egress(service: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
        '''Report an external service that no proxy can reach.'''

`lint`, writes, statuses, `/problems` and `doctor` select analyzers by these declarations, so a new analyzer appears
wherever its needs can be met.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from functools import cache
from typing import TypeVar

from mesh.analysis.codes import CODES
from mesh.analysis.diagnostic import Diagnostic
from mesh.registry import KINDS
from mesh.resource import Resource

Function = TypeVar("Function", bound=Callable[..., Iterable[Diagnostic]])
Wording = Callable[[Resource, Diagnostic], str]
"""Formats a diagnostic as a warning in the response to a write."""


class Needs(IntEnum):
    """The data that an analyzer reads. Up to PROXIES, it is called with one resource and an `AnalysisContext`."""

    DOCUMENT = auto()
    """The resource, its Mesh and the control plane's settings."""
    RELATED = auto()
    """Related resources. `lint` looks for them among its files."""
    VIEW = auto()
    """All stored resources, because it draws conclusions from the absence of one."""
    PROXIES = auto()
    """Policy matching against proxies. It has a work budget, and requires the right to read the proxies."""
    CLUSTER = auto()
    """The state of a running cluster, such as insights and the time. It is called once, with a `ClusterState`."""
    HOST = auto()
    """The settings and files of one replica, which need not be running. It is called once, with a `Host`."""
    REPLICA = auto()
    """One running replica, or data that only operators may see. It is called once, with a `Replica`."""


class Category(Enum):
    """How prominently the diagnostics of an analyzer are reported."""

    PROBLEM = auto()
    """Reported everywhere, including alerts. An expected case has the severity "info", and is only in statuses."""
    ADVICE = auto()
    """Possibly intended. Reported to the author, in statuses and by `doctor`, but it never raises an alert."""
    NOTICE = auto()
    """Matters only during a write, like a deprecation. Such an analyzer can rely on `AnalysisContext.write`."""


@dataclass(frozen=True, eq=False)
class Analyzer:
    """A registered function with its declaration. See `analyzer` for the attributes."""

    run: Callable[..., Iterable[Diagnostic]]
    codes: tuple[str, ...]
    needs: Needs
    category: Category
    inputs: tuple[str, ...]
    affected_by: tuple[str, ...]
    on_delete: bool
    wording: Wording

    @property
    def name(self) -> str:
        """The name of the function, which is unique in the registry."""
        return self.run.__name__


def with_name_and_remedy(resource: Resource, diagnostic: Diagnostic) -> str:
    """Word a warning as the resource's name, the message and the remedy."""
    return f'{resource.kind} "{resource.display_name}" {diagnostic.message}; {diagnostic.remedy}'


def verbatim(resource: Resource, diagnostic: Diagnostic) -> str:
    """Word a warning as its detail alone. This keeps Kuma's wording, and the field path at its start."""
    return diagnostic.detail


_ANALYZERS: dict[str, Analyzer] = {}


def analyzer(
    *codes: str,
    needs: Needs,
    inputs: Collection[str] = (),
    category: Category = Category.PROBLEM,
    affected_by: Collection[str] = (),
    on_delete: bool = False,
    wording: Wording = with_name_and_remedy,
) -> Callable[[Function], Function]:
    """Return a decorator that registers a function. Its docstring's first line goes on the reference page.

    Args:
        codes: The codes that it can report.
        needs: The data that it reads.
        inputs: The resource kinds with which it is called.
        category: How prominently its diagnostics are reported.
        affected_by: After a write or deletion of one of these kinds, all inputs in that mesh are analyzed.
        on_delete: Whether it is also called with a resource that is being deleted.
        wording: Formats its diagnostics for the response to a write.

    Raises:
        ValueError: The declaration is inconsistent.
    """

    def register(function: Function) -> Function:
        name = function.__name__
        if unknown := (set(codes) - CODES.keys()) | ({*inputs, *affected_by} - KINDS.keys()):
            raise ValueError(f"{name}: unknown codes or kinds: {', '.join(sorted(unknown))}")
        if bool(inputs) != (needs <= Needs.PROXIES):
            raise ValueError(f"{name}: declare inputs if, and only if, it is called with a resource")
        if name in _ANALYZERS:
            raise ValueError(f"{name}: another analyzer has this name; rename one")
        _ANALYZERS[name] = Analyzer(
            function, codes, needs, category, tuple(sorted(inputs)), tuple(affected_by), on_delete, wording
        )
        select.cache_clear()
        return function

    return register


@cache
def select(*needs: Needs, kind: str = "", category: Category | None = None) -> tuple[Analyzer, ...]:
    """Return the analyzers with one of these needs, in an order that does not depend on imports.

    Args:
        kind: If set, only those that have it among their inputs, or are affected by it.
        category: If set, only those of this category.
    """
    selected = []
    for candidate in _ANALYZERS.values():
        concerns_kind = not kind or kind in candidate.inputs or kind in candidate.affected_by
        if candidate.needs in needs and concerns_kind and category in (None, candidate.category):
            selected.append(candidate)
    return tuple(sorted(selected, key=lambda candidate: (candidate.needs, candidate.run.__module__)))
