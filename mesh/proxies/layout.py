"""The layout of a proxy: its inbounds, listeners and outbounds, with their names in Envoy's configuration."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from mesh import naming
from mesh.kinds.base import required
from mesh.kinds.common import ports_of
from mesh.kinds.mesh import MESH, restricts_outbound
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.dataplane_networking import Inbound, Listener, ReachableRef
from mesh.kinds.services.meshexternalservice import MESH_EXTERNAL_SERVICE
from mesh.kinds.services.meshservice import MESH_MULTI_ZONE_SERVICE, MESH_SERVICE
from mesh.policy.matching.destination import resolve_outbound
from mesh.policy.matching.proxy import meta_of
from mesh.proxies.identity import identity_for, is_in_use, valid_id
from mesh.reader import Reader
from mesh.resource import Resource
from raftmesh_base.json_types import Json

DESTINATION_KINDS = ("MeshService", "MeshExternalService", "MeshMultiZoneService")


def layout_document(
    reader: Reader, dataplane: Resource[Dataplane], zone: str, restrict_outbound: bool | None = None
) -> Json:
    """Return the body of `…/dataplanes/<name>/_layout`: a proxy's inbounds, listeners and outbounds.

    Args:
        zone: The control plane's zone.
        restrict_outbound: The setting of that name, which limits a proxy to the destinations that it declares.
    """
    mesh = MESH.get(reader, "", dataplane.mesh)
    restricted = restricts_outbound(restrict_outbound, is_3_0=mesh is not None and mesh.spec.is_3_0)
    networking = required(dataplane.spec.networking)
    document: Json = {
        "kri": naming.kri_of(dataplane),
        "labels": dict(dataplane.labels),
        "inbounds": [_inbound(dataplane, inbound) for inbound in networking.inbound],
        "listeners": [
            _listener(reader, dataplane, listener) for listener in networking.listeners if listener.type
        ],
        "outbounds": _destinations(reachable(reader, dataplane, restricted=restricted)),
    }
    identifier = _spiffe_id(reader, dataplane, zone)
    return document | ({"spiffeId": identifier} if identifier else {})


def _inbound(dataplane: Resource, inbound: Inbound) -> Json:
    return {
        "kri": naming.kri_of(dataplane, inbound.section),
        "port": inbound.port,
        "protocol": inbound.app_protocol,
        "proxyResourceName": naming.contextual("inbound", inbound.section),
    }


def _listener(reader: Reader, dataplane: Resource, listener: Listener) -> Json:
    section = listener.section
    serves = _ingress_destinations if listener.type == "ZoneIngress" else _egress_destinations
    return {
        "kri": naming.kri_of(dataplane, section),
        "port": listener.port,
        "type": listener.type,
        "proxyResourceName": naming.zone_proxy_listener(required(listener.type), section),
        "clusters": _destinations(serves(reader, dataplane.mesh)),
    }


def _ingress_destinations(reader: Reader, mesh: str) -> Iterator[tuple[Resource, Any]]:
    """Destinations that other zones reach through an ingress: services of this zone, and multi-zone services."""
    local = (stored for stored in MESH_SERVICE.list(reader, mesh) if stored.origin != "global")
    for service in (*local, *MESH_MULTI_ZONE_SERVICE.list(reader, mesh)):
        yield from ((service, port) for port in ports_of(service))


def _egress_destinations(reader: Reader, mesh: str) -> Iterator[tuple[Resource, Any]]:
    """Destinations that are reached through an egress."""
    for service in MESH_EXTERNAL_SERVICE.list(reader, mesh):
        yield from ((service, port) for port in ports_of(service))


def _spiffe_id(reader: Reader, dataplane: Resource, zone: str) -> str:
    identity = identity_for(reader, dataplane)
    return valid_id(identity, dataplane, zone) if identity is not None and is_in_use(identity) else ""


def _destinations(reached: Iterable[tuple[Resource, Any]]) -> list[Json]:
    """Return the JSON entry of each destination port, sorted by its KRI, which is also its name in Envoy."""
    by_kri = {naming.kri_of(service, port.section): port for service, port in reached}
    return [
        {
            "kri": kri,
            "port": by_kri[kri].port,
            "protocol": by_kri[kri].app_protocol or "tcp",
            "proxyResourceName": kri,
        }
        for kri in sorted(by_kri)
    ]


def reachable(
    reader: Reader, dataplane: Resource[Dataplane], *, restricted: bool
) -> Iterator[tuple[Resource, Any]]:
    """Yield each destination and port that a proxy can reach.

    These are its outbounds and, for a transparent proxy, its `reachableBackends` or else all destinations of the mesh.
    A proxy without outbounds is assumed to be transparent, because only its runner may know that.

    Args:
        restricted: Whether a missing `reachableBackends` means no destinations instead of all.
    """
    networking = required(dataplane.spec.networking)
    refs = [outbound.backend_ref for outbound in networking.outbound if outbound.backend_ref is not None]
    for ref in refs:
        yield from islice(_ports_of(reader, dataplane, ref), 1)
    proxying = networking.transparent_proxying
    if proxying is not None and proxying.reachable_backends is not None:
        for reached in proxying.reachable_backends.refs:
            yield from _ports_of(reader, dataplane, reached)
    elif not restricted and (not refs if proxying is None else not proxying.reachable_services):
        for kind in DESTINATION_KINDS:
            for service in reader.list(kind, dataplane.mesh):
                yield from ((service, port) for port in ports_of(service))


def _ports_of(reader: Reader, dataplane: Resource, ref: Any) -> Iterator[tuple[Resource, Any]]:
    """Yield (destination, port) for the port that a backend reference names, or for all ports if it names none."""
    for service in destinations_of(reader, dataplane, ref):
        yield from ((service, port) for port in ports_of(service) if ref.port in (None, 0, port.port))


def destinations_of(reader: Reader, dataplane: Resource, ref: Any) -> list[Resource]:
    """Return the resources to which a `backendRef` or reachable backend of a Dataplane refers, best first."""
    if isinstance(ref, ReachableRef) and ref.selects_all:
        return list(reader.list(ref.kind, dataplane.mesh))
    target = {
        "kind": ref.kind,
        "name": ref.name,
        "labels": dict(ref.labels or {}),
        "namespace": getattr(ref, "namespace", ""),
    }
    keys = resolve_outbound(reader, meta_of(dataplane), target)
    return [service for key in keys if (service := reader.get(*key)) is not None]
