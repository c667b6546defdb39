"""The operations that a client can request in a transaction, their results, and the order in which they are planned."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cp.http_errors import Problem
from mesh.documents.codec import DEFAULT_MESH
from mesh.resource import Resource, ResourceKey


@dataclass(frozen=True, slots=True)
class Expect:
    """A client's precondition for one operation. The default sets no condition.

    Attributes:
        version: The version that the resource must have, as with If-Match.
        absent: Whether the resource must not exist, as with `If-None-Match: *`.
        exists: Whether the resource must exist, as with `If-Match: *`.
    """

    version: int | None = None
    absent: bool = False
    exists: bool = False

    def holds(self, current: Resource | None) -> bool:
        """Return whether the stored resource, or None if there is none, satisfies the precondition."""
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
    """A request to create or replace a resource.

    Attributes:
        kind: The kind in the URL, if any. The document must agree with it.
        mesh: The mesh in the URL, if any. The document must agree with it.
        name: The name in the URL, if any. The document must agree with it.
        initial_policies: Whether a new Mesh gets the default policies that its document does not switch off. Writes
            that reproduce an earlier state, such as rollbacks, set it to False, and some checks then exempt them.
        adds_labels: Whether the control plane adds its computed labels. The origin label is always added.
        from_kubernetes: Whether the document is a Kubernetes object. Such an operation is only planned, and never
            committed.
        lenient: Whether the document is a copy from another control plane, or was stored before. Its unknown fields and
            empty selector values then only cause warnings, and an administrator's new service keeps its virtual IP.
        is_declaration: Whether it is a document of a file, and not a step in a list of operations. It must then not
            contradict an earlier document, which would be lost.
    """

    document: Mapping[str, Any]
    kind: str | None = None
    mesh: str | None = None
    name: str | None = None
    expect: Expect = Expect()
    initial_policies: bool = True
    adds_labels: bool = True
    from_kubernetes: bool = False
    lenient: bool = False
    is_declaration: bool = False


@dataclass(frozen=True, slots=True)
class DeleteOp:
    """A request to delete a resource.

    Attributes:
        from_kubernetes: Whether a Kubernetes object is being deleted. Such an operation is only planned, and never
            committed.
    """

    key: ResourceKey
    expect: Expect = Expect()
    from_kubernetes: bool = False


type Operation = PutOp | DeleteOp


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one operation.

    Attributes:
        created: Whether the resource did not exist before.
        resource: The written resource, or None for a deletion.
    """

    key: ResourceKey
    created: bool = False
    resource: Resource | None = None
    warnings: tuple[str, ...] = ()


# Dependencies are written first and deleted last.
_PUT_FIRST = {"Mesh": 0, "AccessRole": 1}
_PUT, _DELETE, _DELETE_LAST = 2, 3, 4


def in_order(operations: Sequence[Operation]) -> list[int]:
    """Return the positions of the operations in the order in which they must be planned.

    Meshes and AccessRoles are written first, and Meshes are deleted last. If several operations name the same resource,
    the client's order is kept.
    """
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
    """Return an operation's (kind, mesh, name) as the client wrote them, before any validation."""
    if isinstance(operation, DeleteOp):
        return operation.key
    document = operation.document
    metadata = document.get("metadata")
    head = metadata if isinstance(metadata, Mapping) else document
    kind = operation.kind or document.get("type") or document.get("kind")
    mesh = operation.mesh or document.get("mesh") or ("" if kind == "Mesh" else DEFAULT_MESH)
    return str(kind), str(mesh), str(operation.name or head.get("name"))


def locate_problem(problem: Problem, position: int, operation: Operation) -> Problem:
    """Return an error after adding the failed operation to its body: its position, type, mesh and name."""
    kind, mesh, name = _name_of(operation)
    problem.extra["operation"] = {"position": position, "type": kind, "mesh": mesh, "name": name}
    return problem
