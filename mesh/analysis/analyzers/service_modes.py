"""Find the service references that do not work with their mesh's `meshServices.mode`.

Depending on that mode, a service is either a value of the tag `kuma.io/service` or a MeshService. Most references by
tags also work in the mode Exclusive; this module finds the exceptions.

A new default mesh is Exclusive. With Everywhere, each service would exist twice, so transparent proxies would get two
sets of listeners, and a policy could apply to one and miss the other.
"""

from collections.abc import Iterator

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Needs, analyzer
from mesh.errors import FieldError
from mesh.kinds.mesh import Mesh, services_mode
from mesh.kinds.policy_structs import BackendRef
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.services.service_key import ServiceKey
from mesh.proxies.external_access import stand_in
from mesh.proxies.selection import is_redirected
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS, ROUTE_KINDS
from mesh.resource import MANAGED_BY, Resource
from mesh.resource import MESH as MESH_TAG

KINDS = ("Mesh", "Dataplane", *POLICY_KINDS)
"""The kinds that can have such a problem."""

type Problems = Iterator[tuple[str, str]]


@analyzer(
    "mesh-services-disabled",
    "reachable-services-ignored",
    "tags-between-zones",
    "name-of-zone-service",
    inputs=KINDS,
    needs=Needs.VIEW,
)
def check_service_references(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the references to services that do not fit `meshServices.mode` of their mesh."""
    mode = context.shared(mesh_services_mode, resource.mesh or resource.name)
    if mode == "Disabled":
        problems = _without_mesh_services(context, resource)
    elif mode == "Exclusive" and resource.kind == "Dataplane":
        problems = _tags_of_dataplane(context, resource)
    elif mode == "Exclusive" and resource.kind != "Mesh":
        problems = _tags_of_policy(context.view, resource)
    else:
        return
    for code, message in problems:
        yield about(resource, code, message)


def mesh_services_mode(context: AnalysisContext, name: str) -> str:
    """Return `meshServices.mode` of a mesh, or "" if the mesh does not exist."""
    return services_mode(context.view, name) or ""


def doomed_services(reader: Reader, mesh: Resource[Mesh]) -> list[Resource]:
    """Return the generated MeshServices that will be deleted because a Mesh has the mode Disabled."""
    services = reader.list("MeshService", mesh.name) if mesh.spec.mesh_services_mode == "Disabled" else ()
    return [service for service in services if MANAGED_BY in service.labels]


def omitted_mode_errors(
    reader: Reader, previous: Resource[Mesh], mesh: Resource[Mesh]
) -> Iterator[FieldError]:
    """Refuse a Mesh that disables MeshServices only by omission, while proxies or routes depend on them."""
    mode = previous.spec.mesh_services_mode
    if mesh.spec.mesh_services is not None or mode == "Disabled" or not doomed_services(reader, mesh):
        return
    for resource in (
        stored for kind in ("Dataplane", *sorted(ROUTE_KINDS)) for stored in reader.list(kind, mesh.name)
    ):
        is_transparent = resource.kind == "Dataplane" and is_redirected(reader, resource)
        if (is_transparent and mode == "Exclusive") or any(_mesh_service_refs(resource)):
            yield FieldError(
                "meshServices.mode",
                f"is {mode} now, and omitting it means Disabled: the generated MeshServices would be deleted, and the "
                f'requests of {resource.kind} "{resource.display_name}" to them would fail; add `meshServices: '
                f"{{mode: {mode}}}` to keep them, or `meshServices: {{mode: Disabled}}` to delete them",
            )
            return


def _has_mesh_services(context: AnalysisContext, mesh: str) -> bool:
    return bool(context.view.list("MeshService", mesh))


def _without_mesh_services(context: AnalysisContext, resource: Resource) -> Problems:
    if resource.kind == "Mesh":
        # With an explicit `Disabled`, the author wants them to be deleted.
        if resource.spec.mesh_services is None and doomed_services(context.view, resource):
            yield (
                "mesh-services-disabled",
                "has no meshServices.mode, which means Disabled: its generated MeshServices will be deleted, and "
                "requests to them will fail",
            )
        return
    path = next(_mesh_service_refs(resource), "")
    if path and not context.shared(_has_mesh_services, resource.mesh):
        yield "mesh-services-disabled", f"refers to a MeshService in {path}, but its mesh generates none"


def _mesh_service_refs(resource: Resource) -> Iterator[str]:
    """Yield the field paths of the backendRefs that need a MeshService resource, and cannot mean a service tag."""
    if resource.kind == "Dataplane" and resource.spec.networking is not None:
        for number, outbound in enumerate(resource.spec.networking.outbound):
            if outbound.backend_ref is not None and outbound.backend_ref.kind == "MeshService":
                yield f"networking.outbound[{number}].backendRef"
    for path, ref in _backend_refs(resource):
        if ref.kind == "MeshService" and (ref.port or ref.labels or ref.section_name):
            yield path


def _tags_of_dataplane(context: AnalysisContext, dataplane: Resource[Dataplane]) -> Problems:
    networking = dataplane.spec.networking
    if networking is None:
        return
    proxying = networking.transparent_proxying
    reachable = proxying.reachable_services if proxying and proxying.reachable_backends is None else ()
    if any(not stand_in(context.view, dataplane.mesh, dataplane.zone, service) for service in reachable):
        yield (
            "reachable-services-ignored",
            "cannot reach its reachableServices: its mesh only has MeshServices",
        )
    tags = {
        number: outbound.service
        for number, outbound in enumerate(networking.outbound)
        if outbound.tags and outbound.tags.get(MESH_TAG, dataplane.mesh) == dataplane.mesh
    }
    # The instances of a service have the same outbounds, and so share this result.
    remote = context.shared(_remote_tags, dataplane.mesh, dataplane.zone, *tags.values()) if tags else ()
    for number, tag in tags.items():
        if tag in remote:
            yield (
                "tags-between-zones",
                f"has no endpoints for networking.outbound[{number}]: {tag} runs in another zone, "
                "which a tag-based outbound cannot reach in a mesh that only has MeshServices",
            )


def _tags_of_policy(reader: Reader, policy: Resource) -> Problems:
    for number, entry in enumerate(getattr(policy.spec, "to", None) or ()):
        target = entry.target_ref
        is_named = target.kind == "MeshService" and not target.labels and policy.origin == "global"
        service = ServiceKey(policy.mesh, "", target.namespace or "", target.name or "")
        if is_named and _is_only_remote(reader, service, policy.zone):
            yield (
                "name-of-zone-service",
                f"does not select the MeshService {target.name} with spec.to[{number}].targetRef.name: on Global, a "
                "name does not refer to the services of zones",
            )
    for path, ref in _backend_refs(policy):
        is_subset = ref.kind == "MeshServiceSubset"
        if (
            is_subset
            and len(zones := _zones_of(reader, ServiceKey.from_tag(policy.mesh, ref.name or ""))) > 1
        ):
            yield (
                "tags-between-zones",
                f"only reaches the caller's own zone with the MeshServiceSubset in {path}, although {ref.name} runs "
                f"in {len(zones)} zones: its mesh only has MeshServices",
            )


def _backend_refs(resource: Resource) -> Iterator[tuple[str, BackendRef]]:
    """Yield each backendRef of a route, preceded by the path of its `to` entry. Other resource kinds yield nothing."""
    for number, entry in enumerate(resource.spec.to or () if resource.kind in ROUTE_KINDS else ()):
        for rule in entry.rules or ():
            yield from ((f"spec.to[{number}]", ref) for ref in rule.default.backend_refs or ())


def _remote_tags(context: AnalysisContext, mesh: str, zone: str, *tags: str) -> frozenset[str]:
    return frozenset(tag for tag in tags if context.shared(_is_remote_tag, mesh, tag, zone))


def _is_remote_tag(context: AnalysisContext, mesh: str, tag: str, zone: str) -> bool:
    return _is_only_remote(context.view, ServiceKey.from_tag(mesh, tag), zone)


def _is_only_remote(reader: Reader, service: ServiceKey, zone: str) -> bool:
    """Return whether a service has MeshServices only in zones other than `zone`, which is "" on Global."""
    zones = _zones_of(reader, service)
    return bool(zones) and zones.isdisjoint({"", zone})


def _zones_of(reader: Reader, service: ServiceKey) -> set[str]:
    return {mesh_service.zone for mesh_service in service.mesh_services(reader)}
