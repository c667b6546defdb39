"""Resolves a service name and zone to the SPIFFE IDs or targetRef that a MeshTrafficPermission needs. Pure."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from mesh.kinds.proxies.pods import is_pod, workload_name
from mesh.kinds.security.meshidentity import MESH_IDENTITY, MESH_TRUST
from mesh.kinds.services.meshservice import MESH_SERVICE, MeshService
from mesh.naming import domain_prefix, service_id
from mesh.proxies.identity import (
    PATH_BY_SERVICE,
    TRUSTED_ZONE,
    announced_ids,
    identity_for,
    is_in_use,
    services_of,
    shared_trust_name,
    trust_domain,
    zone_of_proxy,
)
from mesh.proxies.selection import dataplanes_of
from mesh.reader import Reader
from mesh.resource import SERVICE_TAG, Resource


class UnknownService(Exception):
    """A service has no known identity or no selector. The message has the remedy."""


def caller_ids(reader: Reader, mesh: str, service: str, zone: str) -> list[str]:
    """Return the SPIFFE IDs of a service in a zone, which need not run yet. Raises UnknownService."""
    domains = sorted(_domains_of(reader, mesh, zone))
    if not domains:
        raise UnknownService(
            f"mesh {mesh!r} trusts no CA of zone {zone!r}; check the name and that the zone has a MeshIdentity, "
            "and run `raftmesh mesh trust-zones` on Global"
        )
    # A zone writes its own MeshServices, and could list the ID of another zone's service.
    prefixes = tuple(map(domain_prefix, domains))
    listed = {
        identity.value
        for resource in _services_named(reader, mesh, service)
        for identity in resource.spec.identities or ()
        if resource.zone == zone and identity.value.startswith(prefixes)
    }
    if listed:
        return sorted(listed)
    # A caller without a port has no MeshService.
    templates = [identity.spec.spiffe_id for identity in MESH_IDENTITY.list(reader, mesh)]
    if not all(template and template.path == PATH_BY_SERVICE for template in templates):
        raise UnknownService(
            f"zone {zone!r} has no MeshService {service!r} with an identity; start it, or allow its SPIFFE ID, "
            f"which begins with {prefixes[0]}, in a MeshTrafficPermission"
        )
    return [f"{prefix}service/{service}" for prefix in prefixes]


def local_caller_ids(reader: Reader, mesh: str, service: str, zone: str) -> list[str]:
    """Return the SPIFFE IDs of a service in the local zone. It need not run yet. Raises UnknownService."""
    proxies = [
        proxy
        for proxy in reader.list("Dataplane", mesh)
        if service in (*services_of(proxy), workload_name(proxy.labels))
    ]
    for resource in _services_named(reader, mesh, service):
        if resource.origin != "global":
            proxies += dataplanes_of(reader, resource)
    ids: set[str] = set()
    for proxy in proxies:
        ids.update(announced_ids(reader, proxy, zone))
        if identity_for(reader, proxy) is None:
            # A certificate of Mesh.mtls has one ID for each service of its proxy.
            names = services_of(proxy)
            ids.update(service_id(mesh, name) for name in ([service] if service in names else names))
    return sorted(ids or future_ids(reader, mesh, service, zone))


def indistinguishable_callers(
    reader: Reader, mesh: str, service: str, zone: str, ids: Collection[str]
) -> list[str]:
    """Return the other services of a zone that a permission for a service's SPIFFE IDs admits, too.

    A host's proxy has one identity, and cannot tell which process calls. The Services of a pod name one application.
    """
    names: set[str] = set()
    for proxy in reader.list("Dataplane", mesh):
        services = services_of(proxy)
        if is_pod(proxy) or len(services) < 2 or zone_of_proxy(proxy) not in ("", zone):
            continue
        if service in services or not set(ids).isdisjoint(announced_ids(reader, proxy, zone)):
            names.update(services)
    # Of another zone, only the MeshServices are known.
    for resource in MESH_SERVICE.list(reader, mesh):
        is_copy = resource.origin == "global" and resource.zone == zone and not resource.namespace
        has_id = any(identity.value in ids for identity in resource.spec.identities or ())
        selector = resource.spec.selector
        if (
            is_copy
            and has_id
            and selector
            and selector.dataplane_tags == {SERVICE_TAG: resource.display_name}
        ):
            names.add(resource.display_name)
    return sorted(names - {service})


def indistinguishable_servers(reader: Reader, mesh: str, service: str) -> list[str]:
    """Return the other services whose ports `server_target` selects, too, because it selects whole proxies."""
    names: set[str] = set()
    for resource in _services_named(reader, mesh, service):
        if _target_of(resource.spec).get("kind") != "Dataplane":
            continue
        for proxy in dataplanes_of(reader, resource):
            if not is_pod(proxy) and len(services_of(proxy)) > 1:
                names.update(services_of(proxy))
    return sorted(names - {service})


def future_ids(reader: Reader, mesh: str, service: str, zone: str) -> set[str]:
    """Return the SPIFFE IDs that a local service without proxies will get. Raises UnknownService."""
    ids = set()
    for identity in MESH_IDENTITY.list(reader, mesh):
        template = identity.spec.spiffe_id
        if not is_in_use(identity) or template is None or template.path != PATH_BY_SERVICE:
            raise UnknownService(
                f"no proxy of {service!r} has an identity in mesh {mesh!r}; check the name, or start it first"
            )
        ids.add(f"{domain_prefix(trust_domain(identity, zone))}service/{service}")
    return ids or {service_id(mesh, service)}


def server_target(reader: Reader, mesh: str, service: str, zone: str) -> dict[str, Any]:
    """Return the targetRef that selects a service's proxies in a zone ("" for all zones). Raises UnknownService."""
    named = _services_named(reader, mesh, service)
    targets = [_target_of(resource.spec) for resource in named if not zone or resource.origin != "global"]
    if not targets or not all(targets):
        raise UnknownService(
            f"no MeshService {service!r} selects proxies here; start the service, and run this in its zone"
        )
    if any(target != targets[0] for target in targets):
        raise UnknownService(
            f"the zones select the proxies of {service!r} differently; run this in each zone"
        )
    return targets[0]


def _domains_of(reader: Reader, mesh: str, zone: str) -> set[str]:
    """Return the trust domains that Global shares for a zone. What zones claim for themselves does not count."""
    domains = set()
    for trust in MESH_TRUST.list(reader, mesh):
        domain = trust.spec.trust_domain
        is_of_zone = (
            trust.labels.get(TRUSTED_ZONE) == zone
            or trust.display_name == shared_trust_name(domain, zone)
            or domain == f"{mesh}.{zone}.mesh.local"
        )
        if is_of_zone and trust.origin == "global":
            domains.add(domain)
    return domains


def _services_named(reader: Reader, mesh: str, name: str) -> list[Resource[MeshService]]:
    """Return the MeshServices of all zones with a name, which on Kubernetes is NAME.NAMESPACE."""
    return [
        service
        for service in MESH_SERVICE.list(reader, mesh)
        if name == ".".join(filter(None, (service.display_name, service.namespace)))
    ]


def _target_of(service: MeshService) -> dict[str, Any]:
    selector = service.selector
    if selector and selector.dataplane_labels and selector.dataplane_labels.match_labels:
        return {"kind": "Dataplane", "labels": dict(selector.dataplane_labels.match_labels)}
    if selector and selector.dataplane_tags:
        # This kind is deprecated, but only it selects by tags. A Dataplane need not have them as labels, and labels
        # would also select the inbounds of its other services.
        return {"kind": "MeshSubset", "tags": dict(selector.dataplane_tags)}
    if selector and selector.dataplane_ref:
        return {"kind": "Dataplane", "name": selector.dataplane_ref.name}
    return {}
