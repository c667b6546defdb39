"""Build a cluster's ClusterLoadAssignment.

Unreachable endpoints, whose proxies have lost their xDS stream (ADR 65), rank below all others and so get no traffic.
If they make up more than half of the highest priority, the others may not be enough. They then keep their priority, and
the assignment's name gets the suffix CHECKED. Its cluster has health checks, by which each client finds the live ones.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

from xds.encode import LocalityEndpoints, encode_assignment
from xds.envoy.draft import serialized, wrap_value
from xds.model.inputs.endpoints import Endpoint, merge_addresses, preferred_endpoints
from xds.model.inputs.localities import ClientLocality, localities_of, overprovisioning
from xds.model.inputs.versions import weigh_subsets
from xds.types import CHECKED, Encoded

ASSIGNMENT = "envoy.config.endpoint.v3.ClusterLoadAssignment"
# Envoy's default, in percent; and a limit at which its product with a number of endpoints still has 32 bits.
OVERPROVISIONING, OVERPROVISIONING_MAX = 140, 100_000


def locality_assignment(cluster: str, endpoints: Iterable[Endpoint], place: ClientLocality) -> Encoded:
    """Return a cluster's load assignment, prioritized for clients in one locality.

    It is named after the cluster, with the suffix CHECKED if the clients must health-check unreachable endpoints.
    """
    endpoints = merge_addresses(weigh_subsets(preferred_endpoints(tuple(endpoints)), place))
    factor = overprovisioning(place)
    localities = localities_of((endpoint for endpoint in endpoints if not endpoint.unreachable), place)
    unreachable = localities_of((endpoint for endpoint in endpoints if endpoint.unreachable), place)
    if not unreachable:
        return encode_assignment(cluster, localities, _policy(factor))
    heard, total = _sizes(localities), _sizes([*localities, *unreachable])
    last_resort = _at_priority(max(heard) + 1, unreachable) if heard else unreachable
    if heard and place.ejects_by_default:
        last_resort = []  # each ejection would move traffic to these endpoints, which are probably dead
    unchecked = encode_assignment(cluster, [*localities, *last_resort], _policy(factor))
    if not _needs_checks(heard, total, place):
        return unchecked
    # Unreachable endpoints that fail their checks must not cause a failover or panic mode, as they would not if
    # deleted.
    ratio = max(count / max(heard[priority], 1) for priority, count in total.items())
    factor = min(math.ceil((factor or OVERPROVISIONING) * ratio), OVERPROVISIONING_MAX)
    checked = encode_assignment(cluster + CHECKED, localities_of(endpoints, place), _policy(factor))
    return checked._replace(fallback=unchecked)


def _needs_checks(heard: Counter[int], total: Counter[int], place: ClientLocality) -> bool:
    """Return whether unreachable endpoints must keep their priority, so that clients have to health-check them.

    Args:
        heard: The number of reachable endpoints, by priority.
        total: The number of all endpoints, by priority.
    """
    first = min(total)
    return place.ejects or 2 * heard[first] < total[first]


def _sizes(localities: Iterable[LocalityEndpoints]) -> Counter[int]:
    """The number of endpoints of each priority."""
    sizes: Counter[int] = Counter()
    for locality in localities:
        sizes[locality.priority] += len(locality.endpoints)
    return sizes


def _at_priority(priority: int, localities: Iterable[LocalityEndpoints]) -> list[LocalityEndpoints]:
    """Return the localities moved to one priority. No duplicates arise, because each zone had only one priority."""
    return [replace(locality, priority=priority) for locality in localities]


def _policy(factor: int | None) -> bytes:
    """Serialize a load assignment's `policy` field with an overprovisioning factor; b"" for Envoy's default."""
    if factor is None:
        return b""
    return serialized(ASSIGNMENT, {"policy": {"overprovisioning_factor": wrap_value(factor)}})
