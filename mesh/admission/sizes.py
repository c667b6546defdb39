"""Limits on the size of a resource that is written: on each list and map, and on products of their lengths.

They hold for every kind, so a new list has a limit without anybody thinking of it. Copies from other clusters, and what
was stored earlier, are not checked here: the budgets of derivations cover those (mesh/work).
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import msgspec

from mesh.errors import FieldError
from mesh.kinds.traffic.meshfaultinjection import KIND as MESH_FAULT_INJECTION
from mesh.kinds.traffic.meshhttproute import KIND as MESH_HTTP_ROUTE
from mesh.limits import (
    FAULT_HEADERS_MAX,
    LIST_ITEMS_MAX,
    MAP_ENTRIES_MAX,
    RESOURCE_VALUES_MAX,
    ROUTE_ENTRIES_MAX,
)
from mesh.registry import KINDS
from mesh.resource import Resource

_ERRORS_MAX = 10
# A list's item takes at least two bytes of JSON, and a map's entry five, so a shorter spec is within all limits.
_SHORT_BYTES = min(2 * LIST_ITEMS_MAX, 5 * MAP_ENTRIES_MAX)
_SPLIT = "split it into several resources"

LONG_LISTS: Mapping[str, int] = {
    "from": 5_000,
    "allow": 5_000,
    "allowWithShadowDeny": 5_000,
    "deny": 5_000,
    "to": 2_000,
    "rules": 2_000,
    "inbound": 2_000,
    "outbound": 5_000,
    "reachableServices": 5_000,
    "refs": 5_000,
}
"""The lists that may have more than LIST_ITEMS_MAX items, by the name of their field."""

GENERATED = frozenset({"availableServices"})
"""The lists that the control plane fills in, whatever a document says."""


def size_errors(resource: Resource) -> tuple[FieldError, ...]:
    """Return errors for the first few size limits that a resource exceeds; () if there are none."""
    excess = islice(_excess(resource), _ERRORS_MAX)
    return tuple(FieldError(field, reason) for field, _, reason in excess)


def is_no_larger(resource: Resource, stored: Resource) -> bool:
    """Return whether no oversized field of a resource has grown, compared with the stored resource."""
    before = {field: size for field, size, _ in _excess(stored)}
    return all(size <= before.get(field, 0) for field, size, _ in _excess(resource))


def _excess(resource: Resource) -> Iterator[tuple[str, int, str]]:
    """Yield the field path, its size and an error message for each limit that is exceeded."""
    root = "spec" if KINDS[resource.kind].wrapped else ""
    pending: list[tuple[str, str, Any]] = [("labels", "", resource.labels)]
    if (
        len(encoded := msgspec.json.encode(resource.spec)) > _SHORT_BYTES
        or len(resource.labels) > MAP_ENTRIES_MAX
    ):
        pending.append((root, "", msgspec.json.decode(encoded)))
    values = 0
    while pending:
        path, name, value = pending.pop()
        values += len(value)
        if isinstance(value, dict):
            if len(value) > MAP_ENTRIES_MAX:
                yield path, len(value), _too_many(len(value), "entries", MAP_ENTRIES_MAX, "remove some")
            pending += [
                (f"{path}.{key}" if path else key, key, child)
                for key, child in value.items()
                if isinstance(child, (dict, list, tuple)) and key not in GENERATED
            ]
        else:
            if len(value) > (limit := LONG_LISTS.get(name, LIST_ITEMS_MAX)):
                yield path, len(value), _too_many(len(value), "items", limit, _SPLIT)
            pending += [
                (f"{path}[{at}]", "", child) for at, child in enumerate(value) if isinstance(child, dict)
            ]
    if values > RESOURCE_VALUES_MAX:
        yield root or "(document)", values, _too_many(values, "values", RESOURCE_VALUES_MAX, _SPLIT)
    if MESH_HTTP_ROUTE.owns(resource) and (entries := _route_entries(resource.spec)) > ROUTE_ENTRIES_MAX:
        what = "combinations of a host name, a match and a backend"
        yield (
            "spec.to",
            entries,
            _too_many(entries, what, ROUTE_ENTRIES_MAX, "reduce the number of any of them"),
        )
    if MESH_FAULT_INJECTION.owns(resource):
        headers = sum(
            len(match.headers or ()) for rule in resource.spec.rules for match in rule.matches or ()
        )
        if headers > FAULT_HEADERS_MAX:
            yield (
                "spec.rules",
                headers,
                _too_many(headers, "header conditions", FAULT_HEADERS_MAX, "remove some"),
            )


def _too_many(count: int, what: str, limit: int, remedy: str) -> str:
    return f"has {count} {what}; at most {limit} are allowed; {remedy}"


def _route_entries(route: Any) -> int:
    """Count the combinations of host name, match and backend in a MeshHTTPRoute.

    Envoy has a route for each host name and match, and each route lists all backends.
    """
    return sum(
        max(len(to.hostnames or ()), 1)
        * max(len(rule.matches or ()), 1)
        * max(len(rule.default.backend_refs or ()), 1)
        for to in route.to or ()
        for rule in to.rules or ()
    )
