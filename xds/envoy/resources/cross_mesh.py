"""Generate the resources with which proxies reach the cross-mesh gateway listeners of other meshes."""

from collections.abc import Iterator
from dataclasses import replace

import msgspec

from mesh import naming
from mesh.kinds.security.revoked_instances import REVOKED_INSTANCES_MAX
from mesh.resource import SERVICE_TAG
from xds.engine import Context, derivation
from xds.envoy.messages.cluster_names import tagged_cluster_name
from xds.envoy.messages.load_assignment import locality_assignment
from xds.envoy.messages.secrets import authorities, bundle_of_meshes
from xds.envoy.policies import hooks
from xds.envoy.resources.backends import Backends, Item, Profile, backend_of, eds_items
from xds.envoy.resources.destinations import listener_items, routes_to
from xds.model import routes
from xds.model.identity.server_identities import service_ids
from xds.model.identity.spiffe import revoked_in
from xds.model.identity.tls import Security, UpstreamTls
from xds.model.inputs import policy_sets, routing
from xds.model.inputs.addresses.vips import cross_mesh_vips
from xds.model.inputs.cross_mesh_listeners import (
    ALL_MESHES,
    CrossMeshListener,
    cross_mesh_endpoints,
    cross_mesh_listeners,
    secured_meshes,
)
from xds.model.inputs.facts import Pairs
from xds.model.inputs.localities import ClientLocality
from xds.model.outbound import Outbound
from xds.types import SECRET, Encoded

MESH_TAG = "kuma.io/mesh"
# Restores and predictions of drains recognize a trust bundle by the beginning of its name.
_CALLERS_BUNDLE = f"{naming.TRUST_BUNDLE_SECRET}_of_calling_meshes"


def has_fitting_certificate(security: Security | None, calling_meshes: tuple[str, ...]) -> bool:
    """Return whether a proxy can be either end of a call to a cross-mesh listener that names these meshes."""
    return security is not None and (bool(calling_meshes) or not security.spiffe)


@derivation
def cross_mesh_destinations(ctx: Context, profile: Profile) -> tuple[Item, ...]:
    """Outbound listeners on the virtual addresses of all cross-mesh listeners."""
    addresses = dict(cross_mesh_vips(ctx, profile.mesh, profile.zone))
    return tuple(
        item
        for target in cross_mesh_listeners(ctx, profile.mesh)
        for item in _items(ctx, profile, target, addresses[target.hostname], target.port)
    )


@derivation
def cross_mesh_items(
    ctx: Context, profile: Profile, tags: Pairs, address: str, listen_port: int
) -> tuple[Item, ...]:
    """Return the resources of a declared outbound to another mesh; none if no cross-mesh listener serves its tags."""
    wanted = dict(tags)
    for target in cross_mesh_listeners(ctx, profile.mesh):
        if (target.mesh, target.service) == (wanted.get(MESH_TAG), wanted.get(SERVICE_TAG)):
            return tuple(_items(ctx, profile, target, address, listen_port))
    return ()


def cross_mesh_cluster_name(target: CrossMeshListener) -> str:
    """Return the name of the cluster through which other meshes reach a cross-mesh gateway listener."""
    tags = {SERVICE_TAG: target.service, MESH_TAG: target.mesh, "kuma.io/port": str(target.port)}
    return tagged_cluster_name(tags)


def _items(
    ctx: Context, profile: Profile, target: CrossMeshListener, address: str, port: int
) -> Iterator[Item]:
    security = profile.security
    if security is None or not has_fitting_certificate(security, target.calling_meshes):
        return
    name = cross_mesh_cluster_name(target)
    server_ids: tuple[str, ...] = (naming.service_id(target.mesh, target.service),)
    if target.calling_meshes:
        ca = naming.ca_secret_name(f"{target.mesh}:bundle", unified=profile.unified)
        roots = bundle_of_meshes.query(ca, (target.mesh,))
        server_ids += service_ids(ctx, target.mesh, target.service, profile.zone)
    else:
        ca = naming.ca_secret_name(target.mesh, unified=profile.unified)
        roots = authorities.query(ca, target.mesh)
    policies = policy_sets.service_configs(ctx, profile.policies, target.service)
    sni = naming.sni_of_tags({SERVICE_TAG: target.service}, target.mesh)
    tls = UpstreamTls(
        security.identity_secret, ca, server_ids, sni, resumes_sessions=security.resumes_sessions
    )
    backend = msgspec.structs.replace(backend_of(profile, name, "http", policies), tls=tls, client_tags=())
    backends = Backends(ctx, profile, legacy=True)
    http_routes, splits = routes_to(ctx, profile, policies, "http", routes.Split(name), backends)
    if not http_routes and splits is None:
        return
    outbound = Outbound(
        name=naming.outbound_listener_name(address, port),
        address=address,
        port=port,
        protocol="http",
        service=target.service,
        display_service=target.service,
        virtual_host=target.service,
        route_config=naming.outbound_route_name(target.service),
        tags=((SERVICE_TAG, target.service), (MESH_TAG, target.mesh)),
        bind=profile.bind,
        dynamic_routes=profile.capabilities.dynamic_routes,
        routes=http_routes,
        splits=splits,
        configs=hooks.outbound_configs(policies),
        proxy=profile.proxy,
        source=profile.source,
        counting=profile.capabilities.counting,
        lean_stats=profile.capabilities.lean_stats,
    )
    yield from listener_items(outbound)
    yield from eds_items(ctx, backend, cross_mesh_assignment.query(name, target, profile.zone))
    yield from backends.items()
    yield Item(SECRET, ca, roots)


@derivation
def cross_mesh_assignment(ctx: Context, cluster: str, target: CrossMeshListener, zone: str) -> Encoded:
    """Return the gateway proxies that serve a cross-mesh listener."""
    routed = routing.of_gateway(ctx, target.mesh, target.gateway)
    return locality_assignment(cluster, cross_mesh_endpoints(ctx, target, zone), ClientLocality(zone), routed)


# --- the gateway's side --------------------------------------------------------------------------


def open_to(
    ctx: Context, own_mesh: str, security: Security, calling_meshes: tuple[str, ...], *, unified: bool
) -> tuple[Security, Item]:
    """Return the mTLS settings with which a cross-mesh listener accepts other meshes, and the secret with their CAs.

    Args:
        calling_meshes: The meshes to accept; without any, all that have `Mesh.mtls`.
    """
    if calling_meshes:
        name = _CALLERS_BUNDLE
        roots = bundle_of_meshes.query(name, calling_meshes)
        # The bundle binds each CA to its trust domain, so a new zone or mesh does not change the listener.
        prefixes: tuple[str, ...] = ()
    else:
        name = naming.ca_secret_name(ALL_MESHES, unified=unified)
        roots = authorities.query(name, ALL_MESHES)
        prefixes = tuple(naming.domain_prefix(mesh) for mesh in secured_meshes(ctx))
    revoked = []
    for mesh in calling_meshes or secured_meshes(ctx):
        # A list from an earlier release or from Kuma can have any length, and must not inflate this listener.
        entries = revoked_in(ctx, mesh)
        of_instances = [entry for entry in entries if not entry.spared_mark][:REVOKED_INSTANCES_MAX]
        for entry in (*of_instances, *(entry for entry in entries if entry.spared_mark)):
            # A drain would close the connections of all meshes, which another mesh's owner must not cause.
            is_foreign = entry.is_by_owner and mesh != own_mesh
            revoked.append(entry._replace(keeps_connections=True) if is_foreign else entry)
    opened = replace(security, ca_secret=name, trust_prefixes=prefixes, revoked=tuple(revoked))
    return opened, Item(SECRET, name, roots)
