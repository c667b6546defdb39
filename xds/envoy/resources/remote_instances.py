"""Lets a caller balance over the instances of other zones as it does over local ones.

Each endpoint names its slot by an additional ALPN protocol. A zone proxy or a server that does not know it ignores it.

A server name for each instance would be rejected by the zone proxies of Kuma. An internal listener for each instance
would copy all bytes once more. Draining a connection after a 5xx would not help against a hanging or slow instance.
"""

from dataclasses import replace

import msgspec

from mesh.kinds.services.slots import SLOT_TAG, alpn_selector
from mesh.resource import ZONE_TAG
from xds.engine import Context
from xds.envoy.draft import Draft, Fields, copy_draft, seconds
from xds.envoy.messages import cluster, sockets
from xds.model.inputs.facts import Destination, is_http, mesh_facts
from xds.model.inputs.localities import ClientLocality, SlotUse, priority_of, spreads_over_zones
from xds.model.inputs.other_zones import has_remote_split, remote_slot_counts
from xds.model.outbound import Backend

RECONNECT_S = 20
"""The age at which an HTTP connection takes no new requests: two thirds of a zone proxy's default drain time.

A zone proxy that stops cannot ask its callers to reconnect, because it forwards TLS. Behind a load balancer, their
endpoint does not change either. The limit also ends connections that have gone to a backup zone or to another instance.
"""
SPREAD_PANIC_PERCENT = 10
"""A bad zone may have most of the instances. With Envoy's 50%, panic mode would keep sending calls there."""


def with_slots(
    ctx: Context, backend: Backend, place: ClientLocality, facts: Destination, port: int
) -> tuple[Backend, ClientLocality]:
    """Return a backend and its client's locality for a destination that may have instances in other zones."""
    key = (facts.kind, facts.mesh, facts.name, port, place.zone)
    counts = remote_slot_counts(ctx, *key)
    is_multi_zone = facts.kind == "MeshMultiZoneService"
    settings = mesh_facts(ctx, facts.mesh)
    backend = msgspec.structs.replace(
        backend,
        slot_counts=counts,
        needs_weights=has_remote_split(ctx, *key),
        # Its server name does not tell an egress which zone the caller has chosen.
        selects_zones=is_multi_zone and settings is not None and settings.zone_egress,
        spreads_over_zones=is_multi_zone and bool(counts) and spreads_over_zones(place),
    )
    if "MeshHealthCheck" in dict(backend.configs):
        return backend, replace(place, slots=SlotUse.PER_PATH)
    if _are_zones_interchangeable(backend, place):
        return backend, replace(place, slots=SlotUse.WITH_BACKUPS)
    return backend, replace(place, slots=SlotUse.PER_INSTANCE)


def _are_zones_interchangeable(backend: Backend, place: ClientLocality) -> bool:
    """Return whether a connection that is meant for one of the other zones may go to any of them."""
    if len(backend.slot_counts) < 2 or backend.tls is None or backend.selects_zones:
        return False
    zones = [zone for zone, _ in backend.slot_counts]
    server_names = {dict(backend.tls.sni_by_zone).get(zone, backend.tls.sni) for zone in zones}
    # Failover rules may rank zones, or exclude some.
    priorities = {priority_of(zone, place) for zone in zones}
    return len(server_names) == len(priorities) == 1


def may_eject(backend: Backend) -> bool:
    """Return False if one bad instance could eject a whole zone, and so move its regular load to the other zones."""
    return not backend.spreads_over_zones or all(count for _, count in backend.slot_counts)


def complete_cluster(draft: Draft, backend: Backend) -> None:
    """Edit a cluster whose transport socket is complete."""
    if backend.tls is None or not backend.slot_counts:
        return
    if is_http(backend.protocol):
        options = cluster.http_options(draft)["common_http_protocol_options"]
        if not any(options.get("max_connection_duration", {}).values()):
            options["max_connection_duration"] = seconds(RECONNECT_S)
    if not any(count for _, count in backend.slot_counts):
        return
    # A vacant slot passes health checks, because the ingress falls back on another instance.
    draft["ignore_health_on_host_removal"] = True
    zones_share_a_priority = backend.spreads_over_zones or len(backend.slot_counts) > 1
    if zones_share_a_priority:
        # Unlike ejections, failed health checks cannot be the result of a client's requests.
        is_checked = backend.checked or "health_checks" in draft
        percent = cluster.CHECKED_PANIC_PERCENT if is_checked else SPREAD_PANIC_PERCENT
        balancing = draft.setdefault("common_lb_config", {})
        balancing.setdefault("healthy_panic_threshold", {"value": percent})

    matches = []
    for zone, count in backend.slot_counts:
        # A single slot needs no selector, which saves a TLS context.
        if count > 1 or backend.selects_zones:
            sni = dict(backend.tls.sni_by_zone).get(zone, backend.tls.sni)
            matches += [_socket_match(draft, zone, slot, sni) for slot in range(count)]
    if matches:
        # The first match wins, and the others name only a zone.
        draft["transport_socket_matches"] = [*matches, *draft.get("transport_socket_matches", ())]


def _socket_match(draft: Draft, zone: str, slot: int, sni: str) -> Draft:
    tags = {ZONE_TAG: zone, SLOT_TAG: str(slot)}
    socket = copy_draft(draft["transport_socket"])
    socket["typed_config"]["sni"] = sni
    context = sockets.common_context(socket)
    context["alpn_protocols"] = [*context["alpn_protocols"], *(alpn_selector(*tag) for tag in tags.items())]
    return {"name": f"{zone}_{slot}", "match": Fields(tags), "transport_socket": socket}
