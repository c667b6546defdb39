"""Find the instances that get no generated MeshService, or differ from its others (cp/services/services.py)."""

from collections.abc import Iterator, Sequence

from mesh.analysis.analyzers.service_modes import mesh_services_mode
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.registry import Needs, analyzer
from mesh.formats.dns_names import is_1035_label
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.kinds.services.meshservice import MESH_SERVICE, Port, is_generated
from mesh.kinds.services.service_key import ServiceKey
from mesh.proxies.selection import inbounds_of_service, is_selected, offered_ports
from mesh.resource import ENV, WORKLOAD, Resource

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
    """Report an instance whose service has an invalid name, or whose ports differ from the established ones."""
    mesh = dataplane.mesh
    # The MeshServices of pods are generated from Kubernetes Services.
    if dataplane.labels.get(ENV) == "kubernetes" or context.shared(mesh_services_mode, mesh) in (
        "",
        "Disabled",
    ):
        return
    for service in dataplane.spec.services or filter(None, [dataplane.labels.get(WORKLOAD)]):
        ports = _ports(dataplane, service)
        if not ports:
            continue
        subject = ("Service", mesh, service, dataplane.zone)
        if not is_1035_label(service):
            if not any(is_selected(stored, dataplane) for stored in MESH_SERVICE.list(context.view, mesh)):
                message = "gets no MeshService, as its name is not a DNS label"
                yield diagnostic("invalid-service-name", subject, message)
            continue
        established = context.shared(_established_ports, mesh, dataplane.zone, service)
        if established and ports != established and _described(ports) != _described(established):
            name = dataplane.display_name
            message = (
                f"has {_described(ports)} at Dataplane {name}, "
                f"but {_described(established)} at the instances that were there first"
            )
            yield diagnostic("port-conflict", subject, message, "", service, (name,))


def _described(ports: Sequence[Port]) -> str:
    """Return a text such as "port 80/http" or "ports 80/http, 81/tcp (admin)"."""
    texts = []
    for port in sorted(ports, key=lambda port: port.port):
        name = "" if port.section == str(port.port) else f" ({port.name})"
        texts.append(f"{port.port}/{port.app_protocol}{name}")
    return f"{'port' if len(ports) == 1 else 'ports'} {', '.join(texts)}"


def _ports(dataplane: Resource[Dataplane], service: str) -> tuple[Port, ...]:
    return offered_ports(inbounds_of_service(dataplane.spec, service if dataplane.spec.services else ""))


def _established_ports(context: AnalysisContext, mesh: str, zone: str, service: str) -> tuple[Port, ...]:
    """Return the ports of a service's established instances.

    The result is empty if no conflict is possible: there is only one instance, or an operator wrote the MeshService.
    """
    view = context.view
    keys = view.lookup("dataplane_by_service", mesh, service)
    keys = keys or view.lookup("dataplane_by_workload", mesh, service)
    instances = (required(view.get(*key)) for key in keys)
    instances = (instance for instance in instances if instance.zone == zone and _ports(instance, service))
    first, second = next(instances, None), next(instances, None)
    if first is None or second is None:
        return ()
    services = ServiceKey(mesh, "", "", service).mesh_services(view)
    stored = next((stored for stored in services if stored.zone in ("", zone)), None)
    if stored is not None:
        if not is_generated(stored.labels):
            return ()
        names = stored.status.established_dataplanes if stored.status is not None else ()
        if not names:
            return tuple(stored.spec.ports)
        for name in names:
            instance = DATAPLANE.get(view, mesh, name)
            if instance is not None and (ports := _ports(instance, service)):
                return ports
    return _ports(min(first, second, *instances, key=lambda instance: instance.created_ms), service)
