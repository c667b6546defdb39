"""The services that other zones reach through the zone's ingresses, by the tags of their inbounds.

Control planes of other zones read them from `availableServices` of a ZoneIngress. Meshes that use MeshServices only do
not need them.
"""

from __future__ import annotations

from collections import Counter

from mesh.kinds.proxies.zoneproxy import AvailableService
from mesh.proxies.serving import takes_traffic
from xds.engine import Context, derivation
from xds.envoy.inputs.dataplanes import closed_ports
from xds.envoy.inputs.services import services_of

# An update of the services causes work in every zone, so changes within this time (in seconds) become one.
PAUSE_S = 1.0


@derivation
def services_behind(ctx: Context, ingress: str) -> tuple[AvailableService, ...] | None:
    """The services behind an ingress of the local zone: each set of tags with its number of instances.

    None if its proxy has ended: the record must not change then, because it is removed after a time without changes.
    """
    return None if _has_ended(ctx, ingress) else all_services(ctx)


@derivation
def _has_ended(ctx: Context, ingress: str) -> bool:
    insight = ctx.get("ZoneIngressInsight", "", ingress)
    return insight is not None and not insight.spec.is_online


@derivation
def all_services(ctx: Context) -> tuple[AvailableService, ...]:
    """The services of all meshes, sorted."""
    return tuple(
        each
        for mesh in ctx.list("Mesh", "")
        if mesh.spec.mesh_services_mode != "Exclusive"
        for service in services_of(ctx, mesh.name, False)
        for each in _of_service(ctx, mesh.name, service)
    )


@derivation
def _of_service(ctx: Context, mesh: str, service: str) -> tuple[AvailableService, ...]:
    found: Counter[tuple[tuple[str, str], ...]] = Counter()
    for key in ctx.lookup("dataplane_by_service", mesh, service):
        found.update(_of_dataplane(ctx, mesh, key.name, service))
    return tuple(
        AvailableService(tags=dict(tags), instances=found[tags], mesh=mesh) for tags in sorted(found)
    )


@derivation
def _of_dataplane(
    ctx: Context, mesh: str, name: str, service: str
) -> tuple[tuple[tuple[str, str], ...], ...]:
    """The sets of tags of the inbounds that serve a service now."""
    dataplane = ctx.get("Dataplane", mesh, name)
    networking = dataplane.spec.networking if dataplane is not None else None
    if networking is None or networking.gateway is not None:
        return ()
    closed = closed_ports(ctx, "Dataplane", mesh, name)
    ready = (each for each in networking.inbound if each.service == service and takes_traffic(each, closed))
    return tuple(tuple(sorted((inbound.tags or {}).items())) for inbound in ready)
