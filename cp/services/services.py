"""Derives MeshServices from the inbound tags of Dataplanes or, without such tags, from the label `kuma.io/workload`.

All Dataplanes of a service should agree on its ports. If they differ, the first reachable one by name decides, and an
unreachable one before it keeps its other ports. A MeshService that a user created is not changed.

A MeshService that selects by workload keeps that selector until it is deleted, or all Dataplanes of the workload carry
its service tag. Other proxies therefore cannot take it over with their tags.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from mesh.formats.dns_names import is_1035_label
from mesh.kinds.common import LabelSelector
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.kinds.proxies.dataplane_networking import Inbound
from mesh.kinds.services.meshservice import MESH_SERVICE, Identity, MeshService, Port, Selector
from mesh.proxies.coverage import has_mesh_ca
from mesh.proxies.serving import takes_traffic
from mesh.proxies.unreachable import is_unreachable
from mesh.resource import ENV, SERVICE_TAG, WORKLOAD, Resource
from mesh.work import spend
from xds.engine import Context, derivation
from xds.model.identity.spiffe import spiffe_ids_of
from xds.model.inputs.dataplanes import closed_ports

MANAGER = "meshservice-generator"


@dataclass(frozen=True, slots=True)
class Offer:
    """The ports and identities that one Dataplane contributes to a service.

    Attributes:
        ready: Whether at least one of its inbounds is ready.
    """

    ports: tuple[Port, ...]
    ready: bool
    spiffe_ids: tuple[str, ...] = ()
    unreachable: bool = False


@derivation
def wanted_service(ctx: Context, mesh: str, service: str) -> MeshService | None:
    """Return the desired MeshService of a service; None if there should be none."""
    if not generates(ctx, mesh) or not is_1035_label(service):
        return None
    selector = Selector(dataplane_tags={SERVICE_TAG: service})
    identities = [Identity(type="ServiceTag", value=service)]
    found = [offer(ctx, key.name, mesh, service) for key in ctx.lookup("dataplane_by_service", mesh, service)]
    if not any(found) or _belongs_to_workload(ctx, mesh, service):
        selector = Selector(dataplane_labels=LabelSelector(match_labels={WORKLOAD: service}))
        identities = identities if has_mesh_ca(ctx, mesh) else []
        labelled = ctx.lookup("dataplane_by_workload", mesh, service)
        found = [offer(ctx, key.name, mesh, "") or offer(ctx, key.name, mesh, service) for key in labelled]
    offers = [offered for offered in found if offered is not None]
    if not offers:
        return None
    spiffe_ids = sorted({value for offered in offers for value in offered.spiffe_ids})
    return MeshService(
        state="Available" if any(offered.ready for offered in offers) else "Unavailable",
        selector=selector,
        ports=_ports_of(offers),
        identities=(*(Identity(type="SpiffeID", value=value) for value in spiffe_ids), *identities) or None,
    )


def without_pods(service: MeshService) -> MeshService:
    """Exclude pods from a generated service's label selector: a pod in any namespace may have the workload label."""
    if service.selector.dataplane_labels is None:
        return service
    labels = {**(service.selector.dataplane_labels.match_labels or {}), ENV: "universal"}
    return replace(service, selector=Selector(dataplane_labels=LabelSelector(match_labels=labels)))


def _ports_of(offers: list[Offer]) -> tuple[Port, ...]:
    """Merge the ports of a service's first proxy and its first reachable proxy, whose protocols and names win."""
    heard = next((offered.ports for offered in offers if not offered.unreachable), offers[0].ports)
    if heard is offers[0].ports:
        return heard
    names = {port.name for port in heard}
    kept = (replace(port, name=str(port.port)) if port.name in names else port for port in offers[0].ports)
    ports = {port.port: port for port in (*kept, *heard)}
    return tuple({port.name: port for port in ports.values()}.values())


def _belongs_to_workload(ctx: Context, mesh: str, service: str) -> bool:
    if not selects_workload(ctx, mesh, service):
        return False
    labelled = [key.name for key in ctx.lookup("dataplane_by_workload", mesh, service)]
    has_tagged = any(offer(ctx, name, mesh, service) for name in labelled)
    return not has_tagged or any(offer(ctx, name, mesh, "") for name in labelled)


@derivation
def selects_workload(ctx: Context, mesh: str, service: str) -> bool:
    """Return whether the stored MeshService selects by labels."""
    stored = MESH_SERVICE.get(ctx, mesh, service)
    return stored is not None and stored.spec.selector.dataplane_labels is not None


@derivation
def generates(ctx: Context, mesh: str) -> bool:
    """Return whether MeshServices are generated in a mesh."""
    resource = MESH.get(ctx, "", mesh)
    return resource is not None and resource.spec.mesh_services_mode != "Disabled"


@derivation
def offer(ctx: Context, name: str, mesh: str, service: str) -> Offer | None:
    """Return a Dataplane's ports, readiness and identities for a service; None if it has no inbound for it.

    Args:
        service: The service tag; "" for the inbounds of a Dataplane without service tags.
    """
    dataplane = DATAPLANE.get(ctx, mesh, name)
    if dataplane is None:
        return None
    if not service and dataplane.spec.services:
        return None
    inbounds = _inbounds(dataplane, service)
    ports = {inbound.target_port: _port(inbound) for inbound in inbounds}
    if not ports:
        return None
    spiffe_ids = spiffe_ids_of(ctx, mesh, name, dataplane.zone)
    closed = closed_ports(ctx, *dataplane.key)
    ready = any(takes_traffic(candidate, closed) for candidate in inbounds)
    return Offer(tuple(ports.values()), ready, spiffe_ids, is_unreachable(ctx, *dataplane.key))


def _inbounds(dataplane: Resource[Dataplane], service: str) -> list[Inbound]:
    networking = dataplane.spec.networking
    inbounds = networking.inbound if networking is not None else ()
    spend(len(inbounds))
    return [inbound for inbound in inbounds if inbound.state != "Ignored" and inbound.service == service]


def _port(inbound: Inbound) -> Port:
    return Port(
        port=inbound.target_port,
        name=inbound.section,
        target_port=inbound.target_port,
        app_protocol=inbound.app_protocol,
    )
