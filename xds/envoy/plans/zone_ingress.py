"""Plan a ZoneIngress, which routes the traffic of all meshes by SNI, without terminating TLS.

A tag-based service's SNI is built from its tags. There is one for the whole service, and one for each tag subset to
which a route sends traffic.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from mesh import naming
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.zoneproxy import ZONE_INGRESS
from mesh.policy.matching.proxy import item_of
from mesh.proxies.capabilities import Capabilities
from mesh.proxies.host_addresses import ip_of
from mesh.proxies.identity import zone_of_proxy
from mesh.registry import ROUTE_KINDS
from mesh.resource import ORIGIN, SERVICE_TAG, Resource
from xds.engine import Context, derivation
from xds.envoy.messages.cluster_names import tagged_cluster_name
from xds.envoy.plans.sidecar import ProxyPlan, admin_items
from xds.envoy.resources import assignments
from xds.envoy.resources.backends import Item, shared_cluster_name
from xds.envoy.resources.zone_proxy import Exits, local_instances, passed_items, probe_chains, zone_listener
from xds.model.identity import tls
from xds.model.inputs.client import Client
from xds.model.inputs.facts import Destination, Pairs, destination, destinations, mesh_facts, pairs
from xds.model.inputs.localities import ClientLocality
from xds.model.inputs.services import services_of
from xds.model.zone_proxy import Chain, ZoneListener
from xds.types import LISTENER


@derivation
def ingress_plan(ctx: Context, mesh: str, name: str, client: Client) -> ProxyPlan | None:
    """Return a ZoneIngress's plan; None if it does not exist.

    Args:
        mesh: Always "", because it serves all meshes.
    """
    resource = ZONE_INGRESS.get(ctx, mesh, name)
    if resource is None or resource.spec.networking is None:
        return None
    zone = zone_of_proxy(resource) or client.zone
    chains: list[Chain] = []
    items: list[Item] = []
    for mesh_resource in MESH.list(ctx, ""):
        of_mesh, clusters = mesh_chains(ctx, mesh_resource.name, zone, client.capabilities)
        chains.extend(of_mesh)
        items.extend(clusters)
    return ProxyPlan((*own_items(ctx, resource, zone, client, chains), *items), ())


def own_items(
    ctx: Context, proxy: Resource, zone: str, client: Client, chains: Iterable[Chain]
) -> Iterator[Item]:
    """Yield the listener and admin resources of a ZoneIngress or ZoneEgress; none while its host name is unresolved."""
    networking = proxy.spec.networking
    address = ip_of(ctx, networking.address)
    if networking.address and not address:
        return
    listener = ZoneListener(
        name=naming.shared_zone_proxy_listener(
            proxy.kind, address, networking.port, unified=client.capabilities.unified
        ),
        address=address,
        port=networking.port,
        mesh="",
        proxy_name=proxy.name,
        zone=zone,
        capabilities=client.capabilities,
        chains=tuple(sorted(chains, key=lambda chain: chain.sni)),
    )
    yield Item(LISTENER, listener.name, zone_listener.query(listener))
    own = networking.admin.port if networking.admin is not None else 0
    yield from admin_items(ctx, proxy.key, address, own, client)


@derivation
def mesh_chains(ctx: Context, mesh: str, zone: str, capabilities: Capabilities) -> Exits:
    """Return the ZoneIngress filter chains and clusters for one mesh's destinations."""
    caps_rto, prompt_hello = capabilities.caps_rto, capabilities.prompt_hello
    chains: list[Chain] = []
    items: dict[str, tuple[Item, Item]] = {}
    for tags in offered_tags(ctx, mesh):
        name = f"{mesh}:{tagged_cluster_name(dict(tags))}"
        chains.append(Chain(naming.sni_of_tags(dict(tags), mesh), name))
        query = assignments.service_assignment.query(name, mesh, tags, ClientLocality(zone))
        items[name] = passed_items(ctx, name, query, caps_rto, prompt_hello=prompt_hello)
    for kind, stored in destinations(ctx, mesh):
        facts = destination(ctx, kind, mesh, stored)
        if facts is None or not _is_reached_here(facts, zone):
            continue
        chains += probe_chains(ctx, facts, zone)
        for port in facts.ports:
            name = shared_cluster_name(facts, port, unified=capabilities.unified)
            known = (tls.hashed_sni(facts, port), *tls.readable_snis(facts, port))
            query, subsets = local_instances(ctx, name, facts, port.number, zone)
            chains += [Chain(sni, name, subsets=subsets) for sni in known]
            if kind == "MeshExternalService":
                query = assignments.egress_assignment.query(name, mesh, stored, zone)
            items[name] = passed_items(ctx, name, query, caps_rto, subsets, prompt_hello=prompt_hello)
    return tuple(chains), tuple(item for both in items.values() for item in both)


def _is_reached_here(facts: Destination, zone: str) -> bool:
    """Return whether other zones reach a destination through this zone's ingresses.

    That includes an external service that Global has assigned to this zone, whose egresses then connect to it.
    """
    if facts.kind == "MeshExternalService":
        return facts.zone == zone and dict(facts.labels).get(ORIGIN) == "global"
    return facts.kind != "MeshService" or facts.zone in ("", zone)


@derivation
def offered_tags(ctx: Context, mesh: str) -> tuple[Pairs, ...]:
    """Return the tag sets by which other zones can address a mesh's inbounds; none if MeshServices are exclusive."""
    settings = mesh_facts(ctx, mesh)
    if settings is None or settings.exclusive:
        return ()
    return asked_tags(ctx, mesh, services_of(ctx, mesh, True))


def asked_tags(ctx: Context, mesh: str, services: Collection[str]) -> tuple[Pairs, ...]:
    """Return the tag sets by which clients can address these services: each service tag, and each routed subset."""
    subsets: dict[Pairs, None] = {}
    for service in services:
        subsets[(SERVICE_TAG, service),] = None
    known = set(services)
    subsets |= dict.fromkeys(tags for tags in route_subsets(ctx, mesh) if dict(tags)[SERVICE_TAG] in known)
    return tuple(subsets)


@derivation
def route_subsets(ctx: Context, mesh: str) -> tuple[Pairs, ...]:
    """Return the tags, including the service tag, of each MeshServiceSubset to which the mesh's routes send traffic."""
    subsets: dict[Pairs, None] = {}
    for kind in sorted(ROUTE_KINDS):
        for resource in ctx.list(kind, mesh):
            for ref in _refs(item_of(resource).spec):
                if ref.get("kind") == "MeshServiceSubset" and ref.get("name"):
                    subsets[pairs({SERVICE_TAG: ref["name"], **(ref.get("tags") or {})})] = None
    return tuple(subsets)


def _refs(spec: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    for entry in spec.get("to") or ():
        for rule in entry.get("rules") or ():
            yield from (rule.get("default") or {}).get("backendRefs") or ()
