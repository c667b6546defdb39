"""Build a cluster's ClusterLoadAssignment.

Unreachable endpoints, whose proxies have lost their xDS stream, rank below all others and so get no traffic.
If they make up more than half of the highest priority, the others may not be enough. They then keep their priority, and
the assignment's name gets the suffix CHECKED. Its cluster has health checks, by which each client finds the live ones.

An instance whose application has stopped may return while no control plane can announce that. So it stays as a backup
at the lowest priority, which a client uses only after it has ejected most of the others.

Priorities alone cannot both spare the last reachable instance and avoid a dead rack. Outlier detection learns only from
failed requests, load reports are late and may be lies, and a probe of the control plane fails for the dead and the
cut-off alike. Health checks at all times would cost every mesh connections that it almost never needs.

Envoy warms the checked cluster while the former one serves, so no request reaches an unchecked endpoint. A check
offers the ALPN protocol `raftmesh-check`, which a TCP inbound of our runner completes without connecting to the
application. Without mTLS, it shows only that the port accepts connections. With mTLS, an unreachable endpoint does
not give way to another service at its address, because a proxy could otherwise displace a service by claiming that
address.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace

from xds.encode import LocalityEndpoints, encode_assignment
from xds.envoy.draft import serialized, wrap_value
from xds.model.inputs.endpoints import Endpoint, merge_addresses, preferred_endpoints
from xds.model.inputs.localities import (
    OVERPROVISIONING_MAX,
    ClientLocality,
    localities_of,
    overprovisioning,
    priority_of,
)
from xds.model.inputs.versions import weigh_subsets
from xds.types import CHECKED, Encoded

ASSIGNMENT = "envoy.config.endpoint.v3.ClusterLoadAssignment"
# Envoy's default, in percent.
OVERPROVISIONING = 140
# With this factor, backups get traffic only where panic mode would begin: below 50% of healthy endpoints.
BACKUP_OVERPROVISIONING = 200
# Envoy replaces a host whose locality changes. So an instance that returns is rid of its last ejection.
BACKUP_SUB_ZONE = "unready"


def locality_assignment(
    cluster: str,
    endpoints: Iterable[Endpoint],
    place: ClientLocality,
    routing: str = "",
    standby: Sequence[Endpoint] = (),
) -> Encoded:
    """Return a cluster's load assignment, prioritized for clients in one locality.

    It is named after the cluster, with the suffix CHECKED if the clients must health-check unreachable endpoints.

    Args:
        routing: The hash of what users have decided about these endpoints (xds/model/inputs/routing.py).
        standby: Further backups, which are never anything else.
    """
    candidates = tuple(endpoints)
    endpoints = merge_addresses(weigh_subsets(preferred_endpoints(candidates), place))
    backups = _backups((*candidates, *standby), endpoints, place)
    factor = overprovisioning(place)
    localities = localities_of((endpoint for endpoint in endpoints if not endpoint.unreachable), place)
    unreachable = localities_of((endpoint for endpoint in endpoints if endpoint.unreachable), place)
    if not unreachable:
        return _encode(cluster, localities, factor, backups, routing)
    heard, total = _sizes(localities), _sizes([*localities, *unreachable])
    last_resort = _at_priority(max(heard) + 1, unreachable) if heard else unreachable
    if heard and place.ejects_by_default:
        last_resort = []  # each ejection would move traffic to these endpoints, which are probably dead
    unchecked = _encode(cluster, [*localities, *last_resort], factor, backups, routing)
    if not _needs_checks(heard, total, place):
        return unchecked
    # Unreachable endpoints that fail their checks must not cause a failover or panic mode, as they would not if
    # deleted.
    ratio = max(count / max(heard[priority], 1) for priority, count in total.items())
    factor = min(math.ceil((factor or OVERPROVISIONING) * ratio), OVERPROVISIONING_MAX)
    checked = _encode(cluster + CHECKED, localities_of(endpoints, place), factor, backups, routing)
    return checked._replace(fallback=unchecked)


def _backups(
    candidates: Sequence[Endpoint], active: Sequence[Endpoint], place: ClientLocality
) -> list[Endpoint]:
    """Return the unready endpoints that may serve again. A client without outlier detection would never use them."""
    unready = [endpoint for endpoint in candidates if endpoint.may_return and not endpoint.unreachable]
    if not unready or not (place.ejects or place.ejects_by_default):
        return []
    taken = {(endpoint.address, endpoint.port) for endpoint in active}
    backups = []
    for endpoint in merge_addresses(unready):
        # Versions and zones that the operator has excluded stay excluded.
        has_share = endpoint.subset is None or endpoint.subset.percent > 0
        is_allowed = has_share and priority_of(endpoint.zone, place) is not None
        if is_allowed and (endpoint.address, endpoint.port) not in taken:
            backups.append(endpoint)
    return backups


def _encode(
    name: str,
    localities: Sequence[LocalityEndpoints],
    factor: int | None,
    backups: Sequence[Endpoint],
    routing: str,
) -> Encoded:
    """Encode an assignment, with the backup endpoints below all others."""
    if backups:
        priorities = {locality.priority for locality in localities}
        # With several priorities, the factor is the threshold for a failover, which must not move.
        if len(priorities) == 1:
            factor = max(factor or OVERPROVISIONING, BACKUP_OVERPROVISIONING)
        lowest = LocalityEndpoints(
            tuple(endpoint.frame for endpoint in backups),
            zone=backups[0].zone,
            sub_zone=BACKUP_SUB_ZONE,
            priority=max(priorities, default=-1) + 1,
            weight=1,
        )
        localities = [*localities, lowest]
    return encode_assignment(name, localities, _policy(factor), routing)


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
