"""Which proxies connect to a MeshExternalService themselves, instead of through an egress.

Such a proxy gets the service's client key, and no egress checks its permission. So the service has to name it.
"""

from collections.abc import Iterable

from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.zoneproxy import ZONE_EGRESS
from mesh.proxies.coverage import has_mesh_ca, has_mtls
from mesh.reader import Reader, indexed
from mesh.resource import DIRECT, DIRECT_FROM, Resource

STANDS_FOR = "raftmesh.io/service"
"""On a MeshExternalService: the `kuma.io/service` tag for which it is the destination, as an ExternalService of Kuma
was. Outbounds with that tag, `reachableServices` and the host name `TAG.mesh` lead to it."""


def stand_in(reader: Reader, mesh: str, zone: str, service: str) -> str:
    """Return the name of the first MeshExternalService that receives the calls for a service tag; "" if none does.

    Those of other zones are ignored, or a zone could attract the requests for any service.
    """
    externals = indexed(reader, "by_label", "MeshExternalService", mesh, STANDS_FOR, service)
    return next((external.name for external in externals if external.zone in ("", zone)), "")


def services_open_to(reader: Reader, mesh: str, services: Iterable[str]) -> tuple[str, ...]:
    """Return the sorted names of the external services that allow direct connections from any of these services."""
    found = (
        reader.lookup("by_label", "MeshExternalService", mesh, DIRECT_FROM + service, "true")
        for service in services
    )
    return tuple(sorted({key.name for keys in found for key in keys}))


def is_open_to_all(reader: Reader, service: Resource, *, is_plain: bool) -> bool:
    """Return whether every proxy may connect to an external service directly, without an egress.

    The label DIRECT decides, unless the Mesh forbids access by default. Without the label, they may if the service has
    no client key and the mesh has no mTLS, which an egress needs.

    Args:
        is_plain: Whether the mesh has no mTLS, or is switching it on or off.
    """
    mesh = MESH.get(reader, "", service.mesh)
    routing = mesh.spec.routing if mesh is not None else None
    if routing is not None and routing.default_forbid_mesh_external_service_access:
        return False
    verification = service.spec.tls.verification if service.spec.tls is not None else None
    has_key = verification is not None and verification.client_key is not None
    label = service.labels.get(DIRECT)
    return label == "true" or (label != "false" and is_plain and not has_key)


def may_connect(reader: Reader, service: Resource, callers: Iterable[str]) -> bool:
    """Return whether a proxy with these service names connects to an external service directly."""
    is_named = any(service.labels.get(DIRECT_FROM + caller) == "true" for caller in callers)
    return is_named or is_open_to_all(reader, service, is_plain=not has_mtls(reader, service.mesh))


def has_egress(reader: Reader, mesh: str) -> bool:
    """Return whether an egress exists that the proxies of a mesh can use."""
    if reader.lookup("by_label", "Dataplane", mesh, "kuma.io/listener-zoneegress", "enabled"):
        return has_mtls(reader, mesh)
    return has_mesh_ca(reader, mesh) and bool(ZONE_EGRESS.list(reader, ""))


def is_unreachable(reader: Reader, service: Resource) -> bool:
    """Return whether no proxy may connect to a service, and there is no egress that could."""
    named = (key.removeprefix(DIRECT_FROM) for key in service.labels if key.startswith(DIRECT_FROM))
    return not may_connect(reader, service, named) and not has_egress(reader, service.mesh)
