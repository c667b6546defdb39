"""The value of the record that says what keeps the log from following Kubernetes (ADR 107)."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from mesh.records.links import Held, Problem

Cause = Literal["unreachable", "forbidden", "absent", "unwritable"]
REFUSED_MAX = 100


class Outage(Struct, frozen=True):
    """Requests to the API server that fail for one cause.

    kinds: the first of those that are affected, such as "pods in shop". message: of one of the failures.
    since: RFC 3339.
    """

    cause: Cause
    kinds: tuple[str, ...]
    message: str
    since: str


class SourceStatus(Struct, frozen=True, rename="camel"):
    """What the leader last knew.

    Attributes:
        held: The deletions that wait for the operator, by kind. held_because: a clause.
        refused: The first objects that are not copied. Their `mesh` is that of their resource, and their `name` is
            NAMESPACE/NAME. refused_count: of all.
        in_use: Resources whose objects were deleted, and that are kept while something needs them.
    """

    outages: tuple[Outage, ...] = ()
    held: tuple[Held, ...] = ()
    held_because: str = ""
    refused: tuple[Problem, ...] = ()
    refused_count: int = 0
    in_use: tuple[Problem, ...] = ()
