"""Inbounds that no generated MeshService leads to: their service's name is no DNS label, or their port differs from
those of its first instance (cp/services/services.py)."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.formats.dns_names import is_1035_label
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.kinds.services.service_key import ServiceKey
from mesh.proxies.selection import is_selected
from mesh.reader import Reader
from mesh.resource import ENV, MANAGED_BY, Resource

_PREFIX = "service "


def is_about_service(warning: str) -> bool:
    """Return whether a warning of a write comes from `problems_of`."""
    return warning.startswith(_PREFIX)


def problems_of(reader: Reader, dataplane: Resource) -> Iterator[tuple[str, str, str]]:
    """(code, service, predicate) for each service of a Dataplane that has such an inbound."""
    mesh = MESH.get(reader, "", dataplane.mesh)
    if (
        mesh is None
        or mesh.spec.mesh_services_mode == "Disabled"
        or dataplane.labels.get(ENV) == "kubernetes"
    ):
        return
    for service, ports in _ports(dataplane).items():
        if not is_1035_label(service):
            if not any(is_selected(each, dataplane) for each in MESH_SERVICE.list(reader, dataplane.mesh)):
                yield "invalid-service-name", service, "gets no MeshService, as its name is not a DNS label"
        elif (served := _served_ports(reader, dataplane, service)) and (others := ports - served):
            where = f"port {_listed(others)} at Dataplane {dataplane.display_name}, but {_listed(served)} elsewhere"
            yield (
                "port-conflict",
                service,
                f"has {where}; its MeshService uses only the ports of the first Dataplane by name",
            )


def format_warning(service: str, predicate: str, remedy: str) -> str:
    """Return one of the `problems_of` a Dataplane, for its author."""
    return f"{_PREFIX}{service} {predicate}; {remedy}"


def _listed(ports: set[int]) -> str:
    return ", ".join(map(str, sorted(ports)))


def _ports(dataplane: Resource[Dataplane]) -> dict[str, set[int]]:
    ports: dict[str, set[int]] = {}
    for inbound in dataplane.spec.networking.inbound if dataplane.spec.networking is not None else ():
        if inbound.service and inbound.state != "Ignored":
            ports.setdefault(inbound.service, set()).add(inbound.port)
    return ports


def _served_ports(reader: Reader, dataplane: Resource, service: str) -> set[int]:
    """The ports that the other instances of a service give its MeshService; none if there is no other instance, or if
    an operator has written the MeshService."""
    instances = (reader.get(*key) for key in reader.lookup("dataplane_by_service", dataplane.mesh, service))
    others = (
        each for each in instances if each and each.key != dataplane.key and each.zone == dataplane.zone
    )
    first = next(others, None)
    if first is None:
        return set()
    for stored in ServiceKey(dataplane.mesh, "", "", service).mesh_services(reader):
        if stored.zone in ("", dataplane.zone):
            return {each.port for each in stored.spec.ports or ()} if MANAGED_BY in stored.labels else set()
    return _ports(first).get(service, set()) if first.name < dataplane.name else set()
