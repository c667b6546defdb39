"""Find the inbounds that cannot be reached through a generated MeshService (cp/services/services.py).

Either the service's name is not a DNS label, or the inbound's port differs from those of the service's first instance.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from mesh.analysis.analyzers.service_modes import mesh_services_mode
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.registry import Needs, analyzer
from mesh.formats.dns_names import is_1035_label
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.kinds.services.service_key import ServiceKey
from mesh.proxies.selection import is_selected
from mesh.resource import ENV, MANAGED_BY, Resource

_PREFIX = "service "


def is_about_service(warning: str) -> bool:
    """Return whether a warning of a write comes from `check_service_ports`."""
    return warning.startswith(_PREFIX)


def _service_warning(dataplane: Resource, problem: Diagnostic) -> str:
    return f"{_PREFIX}{problem.name} {problem.message}; {problem.remedy}"


@analyzer(
    "invalid-service-name", "port-conflict", inputs=["Dataplane"], needs=Needs.VIEW, wording=_service_warning
)
def check_service_ports(dataplane: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the inbounds that no generated MeshService covers, because of an invalid name or a conflicting port."""
    mesh = dataplane.mesh
    # The MeshServices of pods are generated from Kubernetes Services.
    if dataplane.labels.get(ENV) == "kubernetes" or context.shared(mesh_services_mode, mesh) in (
        "",
        "Disabled",
    ):
        return
    for service, ports in _ports(dataplane).items():
        subject = ("Service", mesh, service, dataplane.zone)
        if not is_1035_label(service):
            if not any(is_selected(stored, dataplane) for stored in MESH_SERVICE.list(context.view, mesh)):
                message = "gets no MeshService, as its name is not a DNS label"
                yield diagnostic("invalid-service-name", subject, message)
            continue
        served = context.shared(_served_ports, mesh, dataplane.zone, service)
        if served and not ports <= served:
            message = (
                f"has port {_listed(ports - served)} at Dataplane {dataplane.display_name}, but {_listed(served)} "
                "elsewhere; its MeshService uses only the ports of the first Dataplane by name"
            )
            yield diagnostic("port-conflict", subject, message)


def _listed(ports: set[int]) -> str:
    return ", ".join(map(str, sorted(ports)))


def _ports(dataplane: Resource[Dataplane]) -> dict[str, set[int]]:
    ports: dict[str, set[int]] = {}
    for inbound in dataplane.spec.networking.inbound if dataplane.spec.networking is not None else ():
        if inbound.service and inbound.state != "Ignored":
            ports.setdefault(inbound.service, set()).add(inbound.target_port)
    return ports


def _served_ports(context: AnalysisContext, mesh: str, zone: str, service: str) -> set[int]:
    """Return the ports that the generated MeshService of a service has, or will have.

    The set is empty if no conflict is possible: there is only one instance, or an operator wrote the MeshService.
    """
    view = context.view
    instances = (required(view.get(*key)) for key in view.lookup("dataplane_by_service", mesh, service))
    first_two = list(islice((instance for instance in instances if instance.zone == zone), 2))
    if len(first_two) < 2:
        return set()
    for stored in ServiceKey(mesh, "", "", service).mesh_services(view):
        if stored.zone in ("", zone):
            return {port.port for port in stored.spec.ports or ()} if MANAGED_BY in stored.labels else set()
    return _ports(first_two[0]).get(service, set())
