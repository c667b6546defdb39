"""Cross-mesh listeners: listeners of builtin gateways that accept proxies of other meshes (`crossMesh`).

Both sides need certificates: the client presents one of its own mesh, and the gateway one of its mesh. So each
side needs the CA certificates of the other's mesh, which are public: they are read from where that mesh keeps
them. A cross-mesh listener is reached by its host name, or by `internal.<gateway>.<mesh>.mesh` without one.
"""

import base64
import binascii
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from mesh.kinds.base import required
from mesh.kinds.mesh import EXTERNAL_TYPES, MESH, external_roots
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY, MeshGateway, named_meshes
from mesh.kinds.security.rollout import is_routine_rotation, rotating_roots
from mesh.kinds.security.secrets import SECRET
from mesh.policy.matching.proxy import gateway_for, item_of
from mesh.proxies.host_addresses import ip_of
from mesh.proxies.identity import zone_of_proxy
from mesh.proxies.unreachable import is_unreachable
from mesh.reader import Reader
from mesh.resource import SERVICE_TAG, Resource
from xds.encode import endpoint_rest, socket_endpoint_frame
from xds.engine import Context, derivation
from xds.model.inputs.dataplanes import closed_ports
from xds.model.inputs.endpoints import Endpoint
from xds.model.inputs.facts import mesh_facts, pairs
from xds.model.inputs.secret_material import without_private_keys

ANY_HOST = "*"
ALL_MESHES = "all"
"""The pseudo mesh name that selects the CA certificates of all meshes."""


class CrossMeshListener(NamedTuple):
    """A cross-mesh listener of a MeshGateway.

    Attributes:
        service: The `kuma.io/service` tag of the gateway's Dataplanes.
        gateway: The MeshGateway's display name.
        calling_meshes: The meshes that it names. Without any, all that have `Mesh.mtls` may call it.
    """

    mesh: str
    service: str
    gateway: str
    hostname: str
    port: int
    calling_meshes: tuple[str, ...] = ()


@derivation
def cross_mesh_listeners(ctx: Context, mesh: str) -> tuple[CrossMeshListener, ...]:
    """Return the cross-mesh listeners of other meshes that a mesh may call; one for each host name and port."""
    listeners: dict[tuple[str, int], CrossMeshListener] = {}
    settings = mesh_facts(ctx, mesh)
    has_ca = settings is not None and bool(settings.ca)
    for resource in MESH.list(ctx, ""):
        for listener in _listeners_of(ctx, resource.name) if resource.name != mesh else ():
            is_open_to_all = not listener.calling_meshes and resource.spec.enabled_ca is not None
            if (is_open_to_all and has_ca) or mesh in listener.calling_meshes:
                listeners.setdefault((listener.hostname, listener.port), listener)
    return tuple(sorted(listeners.values()))


@derivation
def _listeners_of(ctx: Context, mesh: str) -> tuple[CrossMeshListener, ...]:
    return tuple(sorted(found for gateway in MESH_GATEWAY.list(ctx, mesh) for found in _listeners(gateway)))


def _listeners(gateway: Resource[MeshGateway]) -> Iterator[CrossMeshListener]:
    """The cross-mesh listeners of one MeshGateway, except those with a wildcard host name: it has no address."""
    selectors = gateway.spec.selectors
    service = (selectors[0].match or {}).get(SERVICE_TAG, "") if selectors else ""
    for listener in gateway.spec.conf.listeners if gateway.spec.conf is not None and service else ():
        hostname = listener.hostname
        if hostname in ("", ANY_HOST):
            hostname = f"internal.{gateway.display_name}.{gateway.mesh}.mesh"
        if listener.cross_mesh and ANY_HOST not in hostname:
            callers = named_meshes(gateway.labels)
            yield CrossMeshListener(
                gateway.mesh, service, gateway.display_name, hostname, listener.port, callers
            )


@derivation
def cross_mesh_endpoints(ctx: Context, listener: CrossMeshListener, zone: str) -> tuple[Endpoint, ...]:
    """Return the gateway proxies in a zone that serve a cross-mesh listener."""
    endpoints = []
    for key in ctx.lookup("dataplane_by_service", listener.mesh, listener.service):
        resource = DATAPLANE.get(ctx, listener.mesh, key.name)
        if resource is None or not resource.spec.is_builtin_gateway:
            continue
        networking = required(resource.spec.networking)
        tags = required(networking.gateway).tags or {}
        served = gateway_for(ctx, item_of(resource).meta, tags)
        tagged_zone = zone_of_proxy(resource)
        if served is None or served.meta.display_name != listener.gateway or tagged_zone not in ("", zone):
            continue
        address = ip_of(ctx, networking.reached_at())
        if not address or listener.port in closed_ports(ctx, *key):
            continue
        frame = socket_endpoint_frame(address, listener.port, endpoint_rest((), ()))
        unreachable = is_unreachable(ctx, *key)
        endpoints.append(Endpoint(tagged_zone, frame, pairs(tags), address, listener.port, unreachable))
    return tuple(endpoints)


# --- CAs ---------------------------------------------------------------------------------


@derivation
def mesh_roots(ctx: Context, mesh: str) -> bytes:
    """Return the CAs of `Mesh.mtls` (PEM): the enabled one, and both while it is rotated."""
    return rotating_roots(ctx, mesh) or enabled_roots(ctx, mesh)


@derivation
def keeps_connections(ctx: Context, mesh: str) -> bool:
    """Return whether connections stay open when one of `mesh_roots` is removed.

    The removal of a CA from a MeshTrust always drains, because a zone cannot know why another zone has replaced it.
    """
    return is_routine_rotation(ctx, mesh)


def enabled_roots(ctx: Reader, mesh: str) -> bytes:
    """Return the certificates (PEM) of a mesh's enabled CA; b"" while they are unknown.

    Certificates in the files of a control plane count as unknown.
    """
    resource = MESH.get(ctx, "", mesh)
    backend = resource.spec.enabled_ca if resource is not None else None
    if backend is None:
        return b""
    if backend.type == "builtin":
        return _secret(ctx, mesh, f"{mesh}.ca-builtin-cert-{backend.name}")
    given = (
        external_roots(mesh, backend) if backend.type in EXTERNAL_TYPES else (backend.conf or {}).get("cert")
    )
    return without_private_keys(_source(ctx, mesh, given)) if isinstance(given, Mapping) else b""


def _secret(ctx: Reader, mesh: str, name: str) -> bytes:
    resource = SECRET.get(ctx, mesh, name)
    return b"" if resource is None else bytes(resource.spec.value())


def _source(ctx: Reader, mesh: str, given: Mapping[str, Any]) -> bytes:
    if name := given.get("secret"):
        return _secret(ctx, mesh, str(name))
    if text := given.get("inlineString"):
        return str(text).encode()
    try:
        return base64.b64decode(str(given.get("inline") or ""), validate=True)
    except binascii.Error, ValueError:
        return b""


@derivation
def secured_meshes(ctx: Context) -> tuple[str, ...]:
    """Return the names of the meshes that have a CA enabled in `Mesh.mtls`."""
    return tuple(sorted(mesh.name for mesh in MESH.list(ctx, "") if mesh.spec.enabled_ca is not None))
