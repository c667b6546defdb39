"""The traffic of all zones at Global, and the calls that a zone receives from others.

A call is counted once, by its caller. The destination's zone only explains its failures, unless the caller's zone is
unknown: then the call is shown as its destination has counted it.

Global asks for each query. If zones pushed their counts, every replica of Global would have to keep an hour of them.
"""

import asyncio
import copy
import dataclasses
from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from cp.runtime import queries
from cp.zones.queries.sending import ZoneQueries
from kds.kuma.proxy_requests import CannotInspect
from kds.link_status import permissions_of
from mesh.proxies.identity import zone_of_proxy
from mesh.view import View
from observe.traffic.arrivals import arrivals
from observe.traffic.documents import traffic_document
from observe.traffic.edges import Query
from observe.traffic.failures import DESTINATION
from observe.traffic.joining import join_ends
from observe.traffic.service import Traffic
from observe.traffic.summary import Summary
from observe.zones.traffic_reports import Members, decode_report, encode_report, members_of
from raftmesh_base.json_types import Json

# The response is a compressed report (traffic_reports.py).
ZONE_TRAFFIC = queries.Query("traffic", Query, bytes)
_LISTS = ("edges", "inbounds", "handshakes", "zoneProxies")


async def respond_to_global(traffic: Traffic, query: Query) -> bytes:
    """Return this zone's encoded traffic summary for Global. Raises CannotInspect."""
    if traffic.unavailable:
        raise CannotInspect(traffic.unavailable)
    summary = await traffic.summary(query)
    return await asyncio.to_thread(encode_report, summary)


class GlobalTraffic:
    """Queries the zones that have proxies for their traffic, on behalf of one Global worker."""

    def __init__(self, zones: ZoneQueries, view: Callable[[], View], clock: Callable[[], float]) -> None:
        self._zones = zones
        self._view = view
        self._clock = clock
        self._members: tuple[View | None, dict[str, Members]] = None, {}

    async def summary(self, query: Query, within_s: float | None = None) -> Summary:
        """Return the sum of all zones, with the Summary of each, and why others are unknown."""
        view = self._view()
        if self._members[0] is not view:
            found = await asyncio.to_thread(
                lambda: [members_of(view, resource.name) for resource in view.list("Zone")]
            )
            self._members = view, {registered.zone: registered for registered in found}
        members = self._members[1]
        meshes = {zone: _meshes_of(view, zone) for zone in members}
        requests = {
            zone: _query_for(query, meshes[zone])
            for zone, registered in members.items()
            if any(query.mesh in ("", source.mesh) for source in registered.sources)
        }

        def decode(zone: str, data: bytes) -> Summary:
            return decode_report(data, query, members[zone], meshes[zone], self._clock())

        known, unknown = await self._zones.ask_all(ZONE_TRAFFIC, requests, decode, within_s)
        return await asyncio.to_thread(add_zones, query, known, unknown, self._clock())


def _meshes_of(view: View, zone: str) -> frozenset[str]:
    return frozenset(
        filter(permissions_of(view, zone).allows_mesh, (mesh.name for mesh in view.list("Mesh")))
    )


def _query_for(query: Query, meshes: Collection[str]) -> Query:
    """Return the query to send to a zone, without the edges of meshes that it may not know.

    It selects all services, because the other end of a call has another name.
    """
    series = tuple(edge for edge in query.series if {edge[0].mesh, edge[1].mesh} <= {"", *meshes})
    return replace(query, service="", series=series)


def add_zones(query: Query, zones: dict[str, Summary], unknown: Mapping[str, str], now: float) -> Summary:
    """Join the ends of calls between zones, in place, and add the zones up. Pure."""
    join_ends([summary.edges for summary in zones.values()])
    total = Summary(query.seen_after, now, zones=zones, unknown_zones=dict(unknown))
    total.warnings = [f"the traffic of zone {zone} is unknown: {reason}" for zone, reason in unknown.items()]
    for zone, summary in zones.items():
        summary.edges = {edge: values for edge, values in summary.edges.items() if query.is_of_service(*edge)}
        total.started, total.restarted = (
            max(total.started, summary.started),
            max(total.restarted, summary.restarted),
        )
        total.dropped_at = max(total.dropped_at, summary.dropped_at)
        total.reports_from = max(total.reports_from, summary.reports_from)
        total.warnings += [f"zone {zone}: {warning}" for warning in summary.warnings]
        total.proxies.update(summary.proxies)
        total.reporting |= summary.reporting
        for source, spans in summary.observed.items():
            total.observed.setdefault(source, []).extend(spans)
        for edge, values in summary.edges.items():
            if (
                other := total.edges.setdefault(edge, values)
            ) is not values:  # a caller of this name in both zones
                total.edges[edge] = copy.deepcopy(other)
                total.edges[edge].add(values)
        for edge, series in summary.series.items():
            total.series[edge] = series.plus(total.series.get(edge))
        for edge, details in summary.details.items():
            total.add_details(edge, details.items())
    return total


def document_of_zones(summary: Summary, view: View, own_zone: str, at: float | None) -> Json:
    """Return the API's traffic document, including the calls received from zones that have not reported.

    Args:
        own_zone: This control plane's zone; "" on Global.
    """
    if own_zone:
        document = traffic_document(summary, own_zone, at)
    else:
        document = traffic_document(dataclasses.replace(summary, edges={}), "", at)
        parts = [traffic_document(zone_summary, zone, at) for zone, zone_summary in summary.zones.items()]
        document |= {name: [entry for part in parts for entry in part[name]] for name in _LISTS}
        document["unknownZones"] = [
            {"zone": zone, "reason": why} for zone, why in summary.unknown_zones.items()
        ]
    others = unreported_zones(summary, view, own_zone)
    for arrival in arrivals(summary, view, others) if others else ():
        if arrival.identity and arrival.values.rate:
            alone = Summary(summary.since, summary.now, edges={arrival.edge: arrival.values})
            marks = {"seenBy": DESTINATION, "estimated": arrival.is_estimated}
            document["edges"] += [
                entry | marks for entry in traffic_document(alone, arrival.zone, at)["edges"]
            ]
    for name in _LISTS:
        document[name].sort(key=lambda entry: (-entry["errorRate"], -entry["rate"]))
    return document


def unreported_zones(summary: Summary, view: View, own_zone: str) -> set[str]:
    """Return the zones whose callers a summary lacks. A zone knows the others by their services and ingresses."""
    if not own_zone:
        return set(summary.unknown_zones)
    zones = {zone_of_proxy(ingress) for ingress in view.list("ZoneIngress")}
    return (zones | {service.zone for service in view.list("MeshService")}) - {"", own_zone}
