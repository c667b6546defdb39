"""The localities and priorities of endpoints from the view of a client, by MeshLoadBalancingStrategy.

In the client's zone, endpoints that share a tag with the client (the same node, the same rack) get most of the
traffic, by weight. Other zones follow in the order of the failover rules: rule *i* has priority *i* + 1, and a zone
without a rule gets no traffic. Envoy uses the next priority if too few endpoints of one are healthy; the
overprovisioning factor of the assignment determines how few.

Silent endpoints (ADR 65) come after all others, and so get no traffic. If they are more than half of the first
priority, the others may not be enough: then they keep their places, and the assignment gets the suffix CHECKED. Its
cluster has health checks, by which each client finds out which of them still run.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from xds.encode import LocalityEndpoints, encode_assignment
from xds.envoy.draft import serialized, wrapped
from xds.envoy.inputs.endpoints import Endpoint, merge_addresses
from xds.envoy.inputs.facts import Pairs
from xds.envoy.percent import number
from xds.types import CHECKED, Encoded

ASSIGNMENT = "envoy.config.endpoint.v3.ClusterLoadAssignment"
FAILOVER_PERCENTAGE = 50
OTHERS_WEIGHT = 1
# Envoy's default, in percent; and a limit at which its product with a number of endpoints still has 32 bits.
OVERPROVISIONING, OVERPROVISIONING_MAX = 140, 100_000

Json = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class ClientLocality:
    """The locality of a client, and its preferences.

    awareness: JSON of `localityAwareness`, "" without a policy. zone_first: without a policy, use other zones only if
    the client's zone is unavailable. cross_zone: whether the client has a certificate, without which it cannot reach
    other zones. tags: of the client. ejects: whether it has outlier detection, and so may fail over at any time.
    """

    zone: str = ""
    awareness: str = ""
    zone_first: bool = False
    cross_zone: bool = False
    tags: Pairs = ()
    ejects: bool = False


def locality_assignment(cluster: str, endpoints: Iterable[Endpoint], place: ClientLocality) -> Encoded:
    """The assignment of a cluster for clients at `place`. Its name is that of the cluster, with or without CHECKED."""
    endpoints = merge_addresses(endpoints)
    config: Json = msgspec.json.decode(place.awareness) if place.awareness else {}
    is_flat = config.get("disabled") or not (place.awareness or place.zone_first)
    factor = None if is_flat else _overprovisioning(config)

    def placed(some: Iterable[Endpoint]) -> list[LocalityEndpoints]:
        return by_zone(some) if is_flat else _by_priority(some, place, config)

    localities = placed(each for each in endpoints if not each.silent)
    silent = placed(each for each in endpoints if each.silent)
    if not silent:
        return encode_assignment(cluster, localities, _policy(factor))
    heard, total = _sizes(localities), _sizes([*localities, *silent])
    last_resort = _at_priority(max(heard) + 1, silent) if heard else silent
    unchecked = encode_assignment(cluster, [*localities, *last_resort], _policy(factor))
    if not _needs_checks(heard, total, place):
        return unchecked
    # Silent endpoints that fail their checks must not cause a failover or panic mode, as they would not if deleted.
    ratio = max(count / max(heard[priority], 1) for priority, count in total.items())
    factor = min(math.ceil((factor or OVERPROVISIONING) * ratio), OVERPROVISIONING_MAX)
    return encode_assignment(cluster + CHECKED, placed(endpoints), _policy(factor))._replace(
        fallback=unchecked
    )


def _needs_checks(heard: Counter[int], total: Counter[int], place: ClientLocality) -> bool:
    """Whether silent endpoints may get traffic. heard, total: the endpoints of each priority without and with them."""
    first = min(total)
    return place.ejects or 2 * heard[first] < total[first]


def _sizes(localities: Iterable[LocalityEndpoints]) -> Counter[int]:
    """The number of endpoints of each priority."""
    sizes: Counter[int] = Counter()
    for locality in localities:
        sizes[locality.priority] += len(locality.endpoints)
    return sizes


def _at_priority(priority: int, localities: Iterable[LocalityEndpoints]) -> list[LocalityEndpoints]:
    """The localities at one priority. They stay distinct: a zone has only one priority in the first place."""
    return [replace(locality, priority=priority) for locality in localities]


def _by_priority(
    endpoints: Iterable[Endpoint], place: ClientLocality, config: Json
) -> list[LocalityEndpoints]:
    """The endpoints that may get traffic, grouped by priority, zone and affinity."""
    groups: dict[tuple[int, str, str], list[Endpoint]] = {}
    weights: dict[str, int] = {}
    by_weight = bool((config.get("localZone") or {}).get("affinityTags"))
    for endpoint in endpoints:
        priority = _priority(endpoint.zone, place.zone, config)
        if priority is None:
            continue
        sub_zone = ""
        if priority == 0:
            sub_zone, weight = _affinity(endpoint, place, config)
            weights[sub_zone] = weight
        groups.setdefault((priority, endpoint.zone, sub_zone), []).append(endpoint)
    return [
        LocalityEndpoints(
            tuple(endpoint.frame for endpoint in groups[priority, zone, sub_zone]),
            zone=zone,
            sub_zone=sub_zone,
            priority=priority,
            weight=(weights[sub_zone] if priority == 0 else OTHERS_WEIGHT)
            if by_weight or (priority == 0 and _says_where(config))
            else None,
        )
        for priority, zone, sub_zone in sorted(groups)
    ]


def by_zone(endpoints: Iterable[Endpoint]) -> list[LocalityEndpoints]:
    """The endpoints grouped by zone, sorted, with equal priority."""
    zones: dict[str, list[bytes]] = {}
    for endpoint in endpoints:
        zones.setdefault(endpoint.zone, []).append(endpoint.frame)
    return [LocalityEndpoints(tuple(zones[zone]), zone) for zone in sorted(zones)]


# --- other zones ---------------------------------------------------------------------------------


def _priority(zone: str, own: str, config: Json) -> int | None:
    """The priority of a zone; None if it gets no traffic. Endpoints without a zone are in the client's own zone."""
    if zone in ("", own):
        return 0
    rules = (config.get("crossZone") or {}).get("failover")
    if not rules:
        return 1
    for index, rule in enumerate(rules):
        if _is_from(rule, own) and _leads_to(rule["to"], zone):
            return index + 1
    return None


def _says_where(config: Json) -> bool:
    """Whether a config contains more than the default preference for the own zone."""
    return bool(config.get("localZone") or config.get("crossZone"))


def _is_from(rule: Json, own: str) -> bool:
    zones = (rule.get("from") or {}).get("zones")
    return zones is None or own in zones


def _leads_to(target: Json, zone: str) -> bool:
    zones = target.get("zones") or ()
    match target["type"]:
        case "Any":
            return True
        case "Only":
            return zone in zones
        case "AnyExcept":
            return zone not in zones
        case _:
            return False


def _overprovisioning(config: Json) -> int | None:
    """The overprovisioning factor: Envoy fails over if less than 100/factor of the endpoints are healthy."""
    if not _says_where(config):
        return None
    given = ((config.get("crossZone") or {}).get("failoverThreshold") or {}).get("percentage")
    threshold = number(FAILOVER_PERCENTAGE if given is None else given) or FAILOVER_PERCENTAGE
    return int(100 * 100 / threshold)


def _policy(factor: int | None) -> bytes:
    """The fields of an assignment after its endpoints."""
    if factor is None:
        return b""
    return serialized(ASSIGNMENT, {"policy": {"overprovisioning_factor": wrapped(factor)}})


# --- inside the zone -----------------------------------------------------------------------------


def _affinity(endpoint: Endpoint, place: ClientLocality, config: Json) -> tuple[str, int]:
    """The sub-zone of an endpoint, by affinity tags, and the weight of that sub-zone."""
    tags = (config.get("localZone") or {}).get("affinityTags") or ()
    own, theirs = dict(place.tags), dict(endpoint.tags)
    for index, tag in enumerate(tags):
        key = tag["key"]
        if key in own and own[key] == theirs.get(key):
            return f"{key}={own[key]}", _weight(tags, index)
    return "", OTHERS_WEIGHT


def _weight(tags: Sequence[Json], index: int) -> int:
    """The weight of an affinity tag: if not set, the first tag gets nine tenths, the next one nine tenths of the
    rest, and so on."""
    weight = tags[index].get("weight")
    if weight is not None:
        return int(weight)
    return int(9 * 10 ** (len(tags) - 1 - index))
