"""Summarize the proxies and services of all meshes."""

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
    """A snapshot of the proxies and services of all meshes.

    Attributes:
        sources: For each proxy, the resource and the status resource (insight) from which it was summarized.
    """

    proxies: Mapping[ResourceKey, ProxySummary] = {}
    services: Sequence[ServiceSummary] = ()
    sources: Mapping[ResourceKey, tuple[Resource, Resource | None]] = {}


def topology_of(reader: Reader, own_zone: str, earlier: Topology = Topology()) -> Topology:
    """Summarize all stored proxies and services.

    A zone omits the ingresses of other zones, because it does not know whether they are connected.

    Args:
        own_zone: The control plane's zone, or "" on Global.
        earlier: Any previous result. Its summaries of unchanged proxies are reused.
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
