"""Operations of a client, and in which order they are planned."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cp.http_errors import Problem
from mesh.documents.codec import DEFAULT_MESH
from mesh.resource import Resource, ResourceKey


@dataclass(frozen=True, slots=True)
class Expect:
    """The precondition of a client: a version (If-Match), absence (If-None-Match: *), or
    existence (If-Match: *). By default there is none."""

    version: int | None = None
    absent: bool = False
    exists: bool = False

    def holds(self, current: Resource | None) -> bool:
        version = current.version if current else 0
        return not (
            (self.absent and current is not None)
            or (self.exists and current is None)
            or (self.version is not None and self.version != version)
        )

    def __bool__(self) -> bool:
        return self.absent or self.exists or self.version is not None


@dataclass(frozen=True, slots=True)
class PutOp:
    """Create or replace a resource. `kind`, `mesh` and `name` come from the URL; the body must agree with them.

    initial_policies: whether a new Mesh gets the policies that its own document leaves switched on.
    adds_labels: whether it gets labels that its document does not have. Its origin is always labelled.
    from_kubernetes: the document is an object of the API server. Such an operation is only planned, never committed.
    """

    document: Mapping[str, Any]
    kind: str | None = None
    mesh: str | None = None
    name: str | None = None
    expect: Expect = Expect()
    initial_policies: bool = True
    adds_labels: bool = True
    from_kubernetes: bool = False


@dataclass(frozen=True, slots=True)
class DeleteOp:
    """Delete a resource. from_kubernetes: see PutOp."""

    key: ResourceKey
    expect: Expect = Expect()
    from_kubernetes: bool = False


Operation = PutOp | DeleteOp


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one operation. `resource` is None for a delete."""

    key: ResourceKey
    created: bool = False
    resource: Resource | None = None
    warnings: tuple[str, ...] = ()


# Dependencies are written first and deleted last.
_PUT_FIRST = {"Mesh": 0, "AccessRole": 1}
_PUT, _DELETE, _DELETE_LAST = 2, 3, 4


def in_order(operations: Sequence[Operation]) -> list[int]:
    """Positions in the order of planning. If a key occurs twice, the given order is kept."""
    named = [_name_of(operation) for operation in operations]
    positions = list(range(len(operations)))
    if len(set(named)) < len(named):
        return positions
    return sorted(positions, key=lambda n: _rank(operations[n], named[n][0]))


def _rank(operation: Operation, kind: str) -> int:
    if isinstance(operation, PutOp):
        return _PUT_FIRST.get(kind, _PUT)
    return _DELETE_LAST if kind == "Mesh" else _DELETE


def _name_of(operation: Operation) -> tuple[str, str, str]:
    """(kind, mesh, name) as the client wrote them, before any validation."""
    if isinstance(operation, DeleteOp):
        return operation.key
    document = operation.document
    metadata = document.get("metadata")
    head = metadata if isinstance(metadata, Mapping) else document
    kind = operation.kind or document.get("type") or document.get("kind")
    mesh = operation.mesh or document.get("mesh") or ("" if kind == "Mesh" else DEFAULT_MESH)
    return str(kind), str(mesh), str(operation.name or head.get("name"))


def locate_problem(problem: Problem, position: int, operation: Operation) -> Problem:
    """Return the error of one of many operations, with its position and key added to Kuma's fields."""
    kind, mesh, name = _name_of(operation)
    where = {"position": position, "type": kind, "mesh": mesh, "name": name}
    return Problem(
        problem.status,
        problem.title,
        problem.detail,
        problem.invalid,
        headers=problem.headers,
        extra=problem.extra | {"operation": where},
    )
