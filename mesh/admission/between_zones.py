"""What a document asks for that does not work between zones, as sentences for its author (ADR 75)."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.admission.labels import ControlPlane
from mesh.kinds.mesh import MESH as MESH_KIND
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.naming import kri_of
from mesh.reader import Reader
from mesh.registry import ROUTE_KINDS
from mesh.resource import MESH, SERVICE_TAG, Resource

_SUBSET = (
    "calls to instances in other zones fail, unless a route on Global has a backend with the same service and tags: "
    "zone ingresses know only those subsets"
)


def warnings(resource: Resource, control_plane: ControlPlane, reader: Reader) -> Iterator[str]:
    """Nothing for a zone that runs alone. reader: the state before the write."""
    if resource.kind == "MeshExternalService" and _has_namesake(resource, reader):
        yield (
            f"both Global and zone {resource.zone!r} have an external service of this name in that zone, which proxies "
            "and policies cannot tell apart; rename one"
        )
    if control_plane.federated:
        yield from (f"{path}: {_SUBSET}" for path in _subsets(resource))
    elif control_plane.mode != "global":
        return
    if resource.kind in ("Mesh", "MeshIdentity") and _hides_identities(resource, reader):
        yield (
            "with a MeshIdentity, calls to other zones fail while meshServices.mode of the Mesh is Disabled: zones "
            "learn SPIFFE IDs from MeshServices; set it to Everywhere"
        )
    if resource.kind == "MeshExternalService" and resource.zone and not control_plane.federated:
        yield from _of_assigned(resource, reader)


def _has_namesake(resource: Resource, reader: Reader) -> bool:
    """Whether another stored resource has the same KRI."""
    keys = reader.lookup("by_display_name", resource.kind, resource.mesh, resource.display_name)
    others = (reader.get(*key) for key in keys if key != resource.key)
    return any(each is not None and kri_of(each) == kri_of(resource) for each in others)


def _subsets(resource: Resource) -> Iterator[str]:
    """The fields that select some instances of a service known by tags."""
    if DATAPLANE.owns(resource) and resource.spec.networking is not None:
        for number, outbound in enumerate(resource.spec.networking.outbound):
            if (outbound.tags or {}).keys() - {SERVICE_TAG, MESH}:
                yield f"networking.outbound[{number}].tags"
    if resource.kind in ROUTE_KINDS:
        for number, entry in enumerate(resource.spec.to or ()):
            refs = (ref for rule in entry.rules or () for ref in rule.default.backend_refs or ())
            if any(ref.kind == "MeshServiceSubset" and ref.tags for ref in refs):
                yield f"spec.to[{number}]"


def _hides_identities(resource: Resource, reader: Reader) -> bool:
    """Whether a mesh has an identity that issues certificates, and no MeshServices."""
    is_mesh = resource.kind == "Mesh"
    mesh = resource if is_mesh else MESH_KIND.get(reader, "", resource.mesh)
    identities = MESH_IDENTITY.list(reader, resource.name) if is_mesh else [resource]
    issues = any(each.spec.provider is not None for each in identities)
    return issues and mesh is not None and mesh.spec.mesh_services_mode == "Disabled"


def _of_assigned(service: Resource, reader: Reader) -> Iterator[str]:
    """An external service that Global assigns to a zone is reached through that zone's proxies for all meshes.

    Nothing is said while the mesh has no proxies: those of the zone may still be to come.
    """
    if not DATAPLANE.list(reader, service.mesh):
        return
    mesh = MESH_KIND.get(reader, "", service.mesh)
    missing = [] if mesh is None or mesh.spec.enabled_ca is not None else ["mtls in the Mesh"]
    for kind in ("ZoneIngress", "ZoneEgress"):
        if all(each.zone != service.zone for each in reader.list(kind, "")):
            missing.append(f"a {kind} in that zone")
    if missing:
        yield f"other zones cannot reach it through zone {service.zone!r}; that needs {' and '.join(missing)}"
