"""Plan a ZoneEgress, which carries the traffic of all meshes to other zones and to external services.

Traffic for other zones is routed by SNI to their zone ingresses, without decryption. For external services, the egress
terminates TLS with a certificate that the client's mesh issues for the service `zone-egress`.

All meshes use the egress for external services, and those with `routing.zoneEgress` also for other zones. It is always
configured for both. Otherwise, requests would fail if a client received that setting before the egress did.
"""

from collections.abc import Iterator
from dataclasses import replace

from mesh import naming
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.zoneproxy import ZONE_EGRESS
from mesh.kinds.security.revoked_certificates import egress_instance
from mesh.policy.matching.proxy import any_proxy
from mesh.proxies.identity import zone_of_proxy
from mesh.proxies.types import EGRESS_SERVICE
from xds.engine import Context, derivation
from xds.envoy.messages.cluster_names import tagged_cluster_name
from xds.envoy.messages.load_assignment import locality_assignment
from xds.envoy.messages.secrets import trust_bundle
from xds.envoy.plans.sidecar import ProxyPlan
from xds.envoy.plans.zone_ingress import asked_tags, own_items
from xds.envoy.resources import external_service
from xds.envoy.resources.backends import Item, egress_items, shared_cluster_name
from xds.envoy.resources.zone_proxy import Exits, passed_items, remote_destination_exits
from xds.model.identity import tls
from xds.model.identity.permissions import ALLOW_ALL, DENY_ALL
from xds.model.identity.provider import Identity
from xds.model.identity.spiffe import certificate_ids, security_of
from xds.model.inputs import policy_config
from xds.model.inputs.client import Client
from xds.model.inputs.facts import Pairs, destination, destinations
from xds.model.inputs.localities import ClientLocality
from xds.model.inputs.other_zones import (
    ingress_endpoints,
    remote_service_endpoints,
    remote_services,
)
from xds.model.zone_proxy import Chain
from xds.types import SECRET, Encoded


@derivation
def egress_plan(ctx: Context, mesh: str, name: str, client: Client) -> ProxyPlan | None:
    """Return a ZoneEgress's plan; None if it does not exist.

    Args:
        mesh: Always "", because it serves all meshes.
    """
    resource = ZONE_EGRESS.get(ctx, mesh, name)
    if resource is None or resource.spec.networking is None:
        return None
    zone = zone_of_proxy(resource) or client.zone
    chains: list[Chain] = []
    items: list[Item] = []
    identities: list[Identity] = []
    for mesh_resource in MESH.list(ctx, ""):
        security = security_of(
            ctx, mesh_resource.name, None, client.capabilities._replace(prompt_hello=False)
        )
        if security is None:
            continue
        if security.trusts_spiffe_ids:  # each mesh has a bundle of its own
            security = replace(security, ca_secret=f"{security.ca_secret}_{mesh_resource.name}")
            items.append(
                Item(SECRET, security.ca_secret, trust_bundle.query(mesh_resource.name, security.ca_secret))
            )
        secrets = (
            security.identity_secret,
            naming.ca_secret_name(mesh_resource.name, unified=client.capabilities.unified),
        )
        instance = ".".join(certificate_ids(ctx, egress_instance(mesh_resource.name, client.zone, name)))
        identities.append(
            Identity(mesh_resource.name, name, *secrets, (EGRESS_SERVICE,), (), instance=instance)
        )
        for of_mesh, found_items in (
            external_exits(ctx, mesh_resource.name, zone, client, security),
            remote_exits(
                ctx, mesh_resource.name, zone, client.capabilities.unified, client.capabilities.caps_rto
            ),
        ):
            chains.extend(of_mesh)
            items.extend(found_items)
    items.extend(own_items(ctx, resource, zone, client, chains))
    return ProxyPlan(tuple(items), (), identities=tuple(identities))


# --- to other zones --------------------------------------------------------------------------------


@derivation
def remote_exits(ctx: Context, mesh: str, zone: str, unified: bool, caps_rto: bool) -> Exits:
    """Return the ZoneEgress filter chains and clusters for a mesh's destinations in other zones.

    Args:
        unified: Whether to use the unified naming scheme.
    """
    chains: list[Chain] = []
    items: dict[str, tuple[Item, Item]] = {}
    for tags in asked_tags(ctx, mesh, remote_services(ctx, mesh, zone)):
        name = f"{mesh}:{tagged_cluster_name(dict(tags))}"
        chains.append(Chain(naming.sni_of_tags(dict(tags), mesh), name))
        query = remote_service_assignment.query(name, mesh, tags, zone)
        items[name] = passed_items(ctx, name, query, caps_rto)
    of_resources, their_items = remote_destination_exits(ctx, mesh, zone, unified, caps_rto, ())
    return (*chains, *of_resources), (*(item for both in items.values() for item in both), *their_items)


@derivation
def remote_service_assignment(ctx: Context, cluster: str, mesh: str, tags: Pairs, zone: str) -> Encoded:
    """Return the zone ingresses through which inbounds with the given tags in other zones are reached."""
    return locality_assignment(cluster, remote_service_endpoints(ctx, mesh, tags, zone), ClientLocality(zone))


# --- to external services --------------------------------------------------------------------------


@derivation
def ingress_assignment(ctx: Context, cluster: str, mesh: str, zone: str) -> Encoded:
    """Return the zone ingresses of a zone whose egresses connect to an external service."""
    return locality_assignment(cluster, ingress_endpoints(ctx, mesh, zone), ClientLocality(zone))


@derivation
def external_exits(ctx: Context, mesh: str, zone: str, client: Client, security: tls.Security) -> Exits:
    """Return the filter chains and clusters for the external services of a mesh."""
    resource = MESH.get(ctx, "", mesh)
    routing = resource.spec.routing if resource is not None else None
    closed = routing is not None and routing.default_forbid_mesh_external_service_access
    exits = list(_external(ctx, mesh, zone, client, security, DENY_ALL if closed else ALLOW_ALL))
    return tuple(chain for chain, _ in exits), tuple(item for _, items in exits for item in items)


@derivation
def policies_of_all_proxies(
    ctx: Context, mesh: str, zone: str
) -> tuple[tuple[str, policy_config.Names], ...]:
    """Return the outbound policies that select all of a mesh's proxies in a zone, as an egress serves them all."""
    return policy_config.match_all(ctx, any_proxy(mesh, zone), shadow=False).to


def _external(
    ctx: Context, mesh: str, zone: str, client: Client, security: tls.Security, permissions: str
) -> Iterator[tuple[Chain, tuple[Item, ...]]]:
    matched = policies_of_all_proxies(ctx, mesh, zone)
    for kind, stored in destinations(ctx, mesh):
        facts = destination(ctx, kind, mesh, stored) if kind == "MeshExternalService" else None
        for port in facts.ports if facts is not None else ():
            assert facts is not None
            name = shared_cluster_name(facts, port, unified=client.capabilities.unified)
            is_readable = external_service.has_namesake(ctx, mesh, stored)
            sni = (tls.readable_sni if is_readable else tls.hashed_sni)(facts, port)
            if facts.zone not in ("", zone):  # only an egress of that zone may connect to it
                query = ingress_assignment.query(name, mesh, facts.zone)
                items = passed_items(ctx, name, query, client.capabilities.caps_rto)
                yield Chain(sni, name), items
                continue
            policies = policy_config.to_configs(ctx, mesh, matched, facts.kri, port.section)
            attempts = external_service.connection_attempts(ctx, mesh, stored)
            yield (
                Chain(sni, name, port.protocol, security, permissions=permissions, attempts=attempts),
                egress_items(ctx, client, name, facts, port, policies),
            )
