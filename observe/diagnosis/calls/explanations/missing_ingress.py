"""Explain calls that cannot enter another zone, because it has no ingress or advertises a wrong address. Pure."""

from collections.abc import Iterator

from mesh.analysis.services import service_name
from mesh.proxies.ingress_addresses import address_conflicts
from mesh.resource import DISPLAY_NAME, Resource
from observe.diagnosis.calls.evidence import Evidence, ProbableCause, any_of, of_service
from observe.diagnosis.calls.symptom import Symptom
from observe.diagnosis.incremental.change_log import of_kinds
from observe.traffic.coverage import format_names
from observe.traffic.failures import Reason
from raftmesh_api.topology import ServiceSummary

_ENTRANCES = ("ZoneIngress", "MeshZoneAddress")
# An ingress closes a connection with another zone's server name during the TLS handshake.
_AT_WRONG_ADDRESS = (
    Reason.CONNECTION_REFUSED,
    Reason.CONNECTION_FAILED,
    Reason.CONNECTION_CLOSED,
    Reason.TLS_FAILED,
    Reason.SERVER_WITHOUT_TLS,
    Reason.SERVER_NOT_TRUSTED,
    Reason.WRONG_IDENTITY,
)


def missing_ingress(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if the destination only runs in other zones than a caller's, and none has an ingress."""
    evidence = symptom.evidence
    mesh = symptom.target.mesh
    zones = evidence.once(("serving zones", symptom.target), lambda: _serving_zones(symptom))
    calling = {evidence.zone} if evidence.zone else {caller.zone for caller in symptom.callers}
    if not zones or calling <= zones or any(_has_ingress(evidence, mesh, zone) for zone in zones):
        return None
    where = "zone {}, which has" if len(zones) == 1 else "the zones {}, which have"
    message = f"only runs in {where.format(format_names(zones))} no ingress"
    suspects = any_of(
        of_service(mesh, symptom.name, "left"),
        of_kinds(_ENTRANCES, lambda noted: noted.versions[-1].zone in zones),
    )
    return ProbableCause(symptom.problem("no-ingress", message, ""), suspects, is_configured=True)


def conflicting_address(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if a connection to another zone fails, and that zone's ingress address is not unique."""
    if symptom.failure.reason not in _AT_WRONG_ADDRESS or not symptom.crosses_zones:
        return None
    evidence = symptom.evidence
    mesh = symptom.target.mesh
    conflicts = evidence.once(("address conflicts", mesh), lambda: address_conflicts(evidence.view, mesh))
    if symptom.zone not in conflicts:
        return None
    message = "cannot be reached at the advertised address of its ingress"
    problem = symptom.problem("ingress-address-conflict", message, conflicts[symptom.zone])
    suspects = of_kinds(_ENTRANCES, lambda noted: noted.versions[-1].zone in conflicts)
    return ProbableCause(problem, suspects, is_configured=True)


def member_services(evidence: Evidence, service: ServiceSummary) -> Iterator[Resource]:
    """Yield the MeshServices that a MeshMultiZoneService selects; none for another kind of service."""
    whole = evidence.declaration(service) if service.role == "multizone" else None
    if whole is None:
        return
    wanted = (whole.spec.selector.mesh_service.match_labels or {}).items()
    for candidate in evidence.view.list("MeshService", service.mesh):
        if wanted <= {**candidate.labels, DISPLAY_NAME: candidate.display_name}.items():
            yield candidate


def _serving_zones(symptom: Symptom) -> set[str]:
    evidence = symptom.evidence
    service = symptom.service
    if service is None:
        return set()
    candidates = [service]
    if service.role == "multizone":
        candidates = [
            namesake
            for member in member_services(evidence, service)
            for namesake in evidence.services(member.mesh, service_name(member))
            if (namesake.type, namesake.resource) == (member.kind, member.name)
        ]
    return {candidate.zone for candidate in candidates if candidate.status not in ("offline", "empty")} - {""}


def _has_ingress(evidence: Evidence, mesh: str, zone: str) -> bool:
    # A zone does not know the Dataplanes of other zones, only the address of those that are ingresses.
    has_address = any(address.zone == zone for address in evidence.view.list("MeshZoneAddress", mesh))
    is_shared = any(
        zone in (ingress.zone, ingress.spec.zone) for ingress in evidence.view.list("ZoneIngress")
    )
    return has_address or is_shared or bool(evidence.zone_proxies("ingress", mesh, zone))
