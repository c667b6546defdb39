"""The proxies and services of all meshes at one state."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from mesh.analysis.proxies import ProxySummary, summarise, zone_of
from mesh.analysis.services import services_of
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey
from raftmesh.api.topology import ServiceSummary


class Topology(NamedTuple):
    """sources: the resource and the insight from which each proxy's row was made."""

    proxies: Mapping[ResourceKey, ProxySummary] = {}
    services: Sequence[ServiceSummary] = ()
    sources: Mapping[ResourceKey, tuple[Resource, Resource | None]] = {}


def topology_of(reader: Reader, own_zone: str, earlier: Topology = Topology()) -> Topology:
    """The topology of a state. own_zone: "" on Global. earlier: of any state; rows that are still valid are reused.

    A zone knows the ingresses of other zones, but not their state, so they are left out.
    """
    proxies, sources = {}, {}
    for kind, insight_kind in INSIGHT_OF_KIND.items():
        insights = {(each.mesh, each.name): each for each in reader.list(insight_kind)}
        for proxy in reader.list(kind):
            if kind == "ZoneIngress" and own_zone and zone_of(proxy, own_zone) != own_zone:
                continue
            key = proxy.key
            sources[key] = source = proxy, insights.get((proxy.mesh, proxy.name))
            is_unchanged = earlier.sources.get(key) == source
            proxies[key] = earlier.proxies[key] if is_unchanged else summarise(*source, own_zone)
    return Topology(proxies, services_of(reader, proxies, own_zone), sources)
