"""Declared outbounds that cannot work, because their proxy lacks the certificate that the destination needs, or
because an external service has taken their tag."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca, intended_identity
from mesh.proxies.external_access import STANDS_FOR
from mesh.reader import Reader
from mesh.resource import MESH, ZONE, Resource


def unreachable_outbounds(resource: Resource, reader: Reader) -> Iterator[str]:
    """Yield one sentence for each outbound of a Dataplane that cannot work, and for an external service that takes the
    outbounds of a service of the mesh; none for other kinds."""
    tag = resource.labels.get(STANDS_FOR) if resource.kind == "MeshExternalService" else None
    if tag and reader.lookup("dataplane_by_service", resource.mesh, tag):
        yield (
            f'labels["{STANDS_FOR}"]: Dataplanes have the service tag {tag!r}, too; their callers now reach this '
            "external service instead, outside the mesh; remove the label if that is not intended"
        )
    networking = resource.spec.networking if DATAPLANE.owns(resource) else None
    if networking is None or not networking.outbound:
        return
    has_ca = has_mesh_ca(reader, resource.mesh)
    for number, outbound in enumerate(networking.outbound):
        where, ref = f"networking.outbound[{number}]", outbound.backend_ref
        if (outbound.tags or {}).get(MESH, resource.mesh) != resource.mesh:
            if not has_ca or intended_identity(reader, resource) is not None:
                yield (
                    f"{where}: has no effect: the gateway of another mesh accepts only certificates of Mesh.mtls; "
                    "enable mtls in this mesh, and make sure that no MeshIdentity selects this proxy"
                )
        elif ref is not None and ref.kind == "MeshService" and not has_ca:
            is_far = (ref.labels or {}).get(ZONE, resource.zone) != resource.zone
            if is_far and not has_issuing_identity(reader, resource.mesh):
                yield (
                    f"{where}: has no endpoints: other zones are reachable only with mTLS; enable mtls in this mesh, "
                    "or add a MeshIdentity"
                )
