"""Analyzers of configuration that does not work between zones."""

from collections.abc import Iterator

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer, verbatim
from mesh.kinds.mesh import MESH as MESH_KIND
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.naming import kri_of
from mesh.proxies.coverage import has_issuing_identity
from mesh.reader import Reader, indexed
from mesh.registry import ROUTE_KINDS
from mesh.resource import MESH, SERVICE_TAG, ZONE, Resource

_SUBSET = (
    "calls to instances in other zones fail, unless a route on Global has a backend with the same service and tags: "
    "zone ingresses know only those subsets"
)


@analyzer("duplicate-external-service", inputs=["MeshExternalService"], needs=Needs.RELATED, wording=verbatim)
def check_external_service_names(service: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report an external service that both Global and a zone define for that zone."""
    if _has_namesake(service, context.view):
        warning = (
            f"both Global and zone {service.zone!r} have an external service of this name in that zone, which proxies "
            "and policies cannot tell apart; rename one"
        )
        yield about(service, "duplicate-external-service", "is defined twice", warning)


@analyzer(
    "subset-between-zones",
    inputs=["Dataplane", *ROUTE_KINDS],
    needs=Needs.RELATED,
    category=Category.ADVICE,
    wording=verbatim,
)
def check_subsets(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a zone's route or outbound that selects instances by tags that other zones' ingresses may not know."""
    if context.control_plane.federated and resource.origin != "global":
        for path in _subsets(resource):
            yield about(resource, "subset-between-zones", "calls a subset", f"{path}: {_SUBSET}")


@analyzer(
    "identities-not-shared",
    inputs=["Mesh"],
    affected_by=["MeshIdentity"],
    needs=Needs.RELATED,
    wording=verbatim,
)
def check_shared_identities(mesh: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a mesh with a MeshIdentity whose zones cannot learn each other's SPIFFE IDs."""
    has_other_zones = context.control_plane.federated or context.is_global
    if not has_other_zones or mesh.spec.mesh_services_mode != "Disabled":
        return
    if has_issuing_identity(context.view, mesh.name):
        warning = (
            "with a MeshIdentity, calls to other zones fail while meshServices.mode of the Mesh is Disabled: zones "
            "learn SPIFFE IDs from MeshServices; set it to Everywhere"
        )
        yield about(mesh, "identities-not-shared", "has no MeshServices", warning)


@analyzer(
    "assigned-zone-unreachable",
    inputs=["MeshExternalService"],
    needs=Needs.RELATED,
    category=Category.ADVICE,
    wording=verbatim,
)
def check_assigned_zone(service: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report an external service that Global assigns to a zone through which no traffic can pass."""
    view = context.view
    is_assigned = context.is_global and service.zone and service.origin != "zone"
    # While the mesh has no proxies, the zone's ingress and egress may still be to come.
    if not is_assigned or not DATAPLANE.list(view, service.mesh):
        return
    mesh = MESH_KIND.get(view, "", service.mesh)
    missing = [] if mesh is None or mesh.spec.enabled_ca is not None else ["mtls in the Mesh"]
    for kind in ("ZoneIngress", "ZoneEgress"):
        if all(proxy.zone != service.zone for proxy in view.list(kind, "")):
            missing.append(f"a {kind} in that zone")
    if missing:
        warning = (
            f"other zones cannot reach it through zone {service.zone!r}; that needs {' and '.join(missing)}"
        )
        if "mtls in the Mesh" in missing:
            warning += f"; or remove its label {ZONE}, and run an egress in each zone that calls it"
        yield about(service, "assigned-zone-unreachable", "is assigned to a zone", warning)


def _has_namesake(resource: Resource, reader: Reader) -> bool:
    """Return whether another stored resource has the same Kuma resource identifier (KRI), by which xDS names it."""
    namesakes = indexed(reader, "by_display_name", resource.kind, resource.mesh, resource.display_name)
    return any(other.key != resource.key and kri_of(other) == kri_of(resource) for other in namesakes)


def _subsets(resource: Resource) -> Iterator[str]:
    """Yield the paths of the outbounds and route entries that select a subset of a service's instances by tags."""
    if DATAPLANE.owns(resource) and resource.spec.networking is not None:
        for number, outbound in enumerate(resource.spec.networking.outbound):
            if (outbound.tags or {}).keys() - {SERVICE_TAG, MESH}:
                yield f"networking.outbound[{number}].tags"
    if resource.kind in ROUTE_KINDS:
        for number, entry in enumerate(resource.spec.to or ()):
            refs = (ref for rule in entry.rules or () for ref in rule.default.backend_refs or ())
            if any(ref.kind == "MeshServiceSubset" and ref.tags for ref in refs):
                yield f"spec.to[{number}]"
