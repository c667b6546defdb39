"""Resolves a service name and zone to the SPIFFE IDs or targetRef that a MeshTrafficPermission needs. Pure."""

from collections.abc import Collection
from typing import Any

from mesh.errors import closest
from mesh.kinds.proxies.pods import OWNER, is_pod, owner_name, parse_service_tag, readable_name, workload_name
from mesh.kinds.security.meshidentity import MESH_IDENTITY, MESH_TRUST
from mesh.kinds.services.meshservice import MESH_SERVICE, MeshService
from mesh.naming import domain_prefix, service_id
from mesh.proxies.identity import (
    PATH_BY_ACCOUNT,
    PATH_BY_SERVICE,
    POD_PATH,
    TRUSTED_ZONE,
    account_in,
    announced_ids,
    identity_for,
    is_in_use,
    path_template,
    services_of,
    shared_trust_name,
    trust_domain,
    zone_of_proxy,
)
from mesh.proxies.selection import dataplanes_of
from mesh.reader import Reader, indexed
from mesh.resource import K8S_NAMESPACE, SERVICE_TAG, Resource

EXTERNAL_PREFIX = "MeshExternalService/"
ACCOUNT_PREFIX = "serviceaccount/"
"""Begins a caller that is given as `serviceaccount/NAME.NAMESPACE`, and so need not run yet."""
_BY_ACCOUNT = f"For a pod, you can also name its account, as {ACCOUNT_PREFIX}NAME.NAMESPACE"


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
    identities = list(MESH_IDENTITY.list(reader, mesh))
    # Global has the identities of all zones, whose paths may differ. Another zone must assume that its own is alike.
    of_zone = [identity for identity in identities if identity.zone in ("", zone)]
    paths = {_future_path(identity, service) for identity in of_zone or identities}
    if "" in paths:
        raise UnknownService(
            f"zone {zone!r} has no MeshService {service!r} with an identity; start it, or allow its SPIFFE ID, "
            f"which begins with {prefixes[0]}, in a MeshTrafficPermission. {_BY_ACCOUNT}"
        )
    return [prefix + path for prefix in prefixes for path in sorted(paths or {f"service/{service}"})]


def full_name(reader: Reader, mesh: str, name: str) -> str:
    """Add the namespace to the name of a local Service or Deployment. Other names are returned unchanged.

    Raises:
        UnknownService: Several namespaces have the name.
    """
    known = _known_names(reader, mesh)
    matches = sorted(other for other in known if other.rpartition(".")[0] == name)
    if name in known or not matches:
        return name
    if len(matches) > 1:
        raise UnknownService(f"{name!r} is in several namespaces; use {' or '.join(matches[:5])}")
    return matches[0]


def _known_names(reader: Reader, mesh: str) -> set[str]:
    """Return the names of the local services and workloads."""
    names = {
        ".".join(filter(None, (service.display_name, service.namespace)))
        for service in MESH_SERVICE.list(reader, mesh)
        if service.origin != "global"
    }
    for proxy in reader.list("Dataplane", mesh):
        names.update((*map(readable_name, services_of(proxy)), owner_name(proxy.labels)))
    return names - {""}


def _proxies_named(reader: Reader, mesh: str, name: str) -> list[Resource]:
    """Return the local proxies of a service; if there is none of that name, those of a Deployment or a workload."""
    dataplanes = reader.list("Dataplane", mesh)
    proxies = [proxy for proxy in dataplanes if name in services_of(proxy)]
    for resource in _services_named(reader, mesh, name):
        if resource.origin != "global":
            proxies += dataplanes_of(reader, resource)
    proxies += (proxy for proxy in dataplanes if not is_pod(proxy) and name == workload_name(proxy.labels))
    return (
        proxies
        or [proxy for proxy in dataplanes if name == owner_name(proxy.labels)]
        or [proxy for proxy in dataplanes if name in map(readable_name, services_of(proxy))]
        or [proxy for proxy in dataplanes if name == workload_name(proxy.labels)]
    )


def sharing_accounts(reader: Reader, mesh: str, service: str, zone: str, ids: Collection[str]) -> list[str]:
    """Return the other workloads, as OWNER.NAMESPACE, whose pods have the ServiceAccount of one of a service's IDs."""
    accounts = set(filter(account_in, ids))
    if not accounts or service.startswith(ACCOUNT_PREFIX):
        return []
    own = {proxy.name for proxy in _proxies_named(reader, mesh, service)}
    others = (proxy for proxy in reader.list("Dataplane", mesh) if proxy.name not in own)
    sharing = (proxy for proxy in others if not accounts.isdisjoint(announced_ids(reader, proxy, zone)))
    return sorted({owner_name(proxy.labels) or proxy.name for proxy in sharing})


def workloads_by_account(reader: Reader, mesh: str, service: str, zone: str) -> dict[str, set[str]]:
    """Return the workloads that a local service selects, as OWNER.NAMESPACE, by their ServiceAccount."""
    workloads: dict[str, set[str]] = {}
    for proxy in _proxies_named(reader, mesh, service):
        for account in filter(None, map(account_in, announced_ids(reader, proxy, zone))):
            workloads.setdefault(account, set()).add(owner_name(proxy.labels) or proxy.name)
    return workloads


def local_caller_ids(reader: Reader, mesh: str, service: str, zone: str) -> list[str]:
    """Return the SPIFFE IDs of a service in the local zone. It need not run yet. Raises UnknownService."""
    ids: set[str] = set()
    for proxy in _proxies_named(reader, mesh, service):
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
        path = _future_path(identity, service)
        if not is_in_use(identity) or not path:
            similar = closest(service, _known_names(reader, mesh))
            raise UnknownService(
                f"no proxy of {service!r} has an identity in mesh {mesh!r}; check the name, or start it first. "
                + (f"Did you mean {similar}?" if similar else _BY_ACCOUNT)
            )
        ids.add(domain_prefix(trust_domain(identity, zone)) + path)
    if not ids and service.startswith(ACCOUNT_PREFIX):
        raise UnknownService(f"mesh {mesh!r} has no MeshIdentity, so it does not name pods by their account")
    return ids or {service_id(mesh, service)}


def _future_path(identity: Resource, service: str) -> str:
    """Return the path, without its first slash, that an identity gives to a caller; "" if only its proxy can tell."""
    template = path_template(identity)
    if service.startswith(ACCOUNT_PREFIX):
        account, _, namespace = service.removeprefix(ACCOUNT_PREFIX).rpartition(".")
        is_by_account = template in ("", POD_PATH, PATH_BY_ACCOUNT)
        return f"ns/{namespace}/sa/{account}" if is_by_account and account and namespace else ""
    # A name with a namespace is that of pods, and does not tell their account.
    is_of_host = "." not in service and parse_service_tag(service) is None
    is_by_service = template == PATH_BY_SERVICE or (template == PATH_BY_ACCOUNT and is_of_host)
    return f"service/{service}" if is_by_service else ""


def services_behind_role(reader: Reader, mesh: str, role: str) -> list[str]:
    """Return the services of the instances that offer a role, whose inbound policies apply to its calls."""
    offering = indexed(reader, "dataplane_by_role", mesh, role)
    if services := {service for dataplane in offering for service in services_of(dataplane)}:
        return sorted(services)
    # A generated MeshService outlives its instances, and keeps their identities.
    stored = MESH_SERVICE.get(reader, mesh, role)
    if stored is None or _target_of(stored.spec).get("tags") != {SERVICE_TAG: role}:
        return []
    services = {identity.value for identity in stored.spec.identities or () if identity.type == "ServiceTag"}
    return [] if role in services else sorted(services)


def role_named(reader: Reader, mesh: str, name: str) -> str:
    """Return the role that a name means, as its own or as that of a MeshService that selects by it; else ""."""
    selectors = (service.spec.selector for service in _services_named(reader, mesh, name))
    tags = ((selector.dataplane_tags or {}).get(SERVICE_TAG, "") for selector in selectors if selector)
    return next((tag for tag in (name, *tags) if services_behind_role(reader, mesh, tag)), "")


def server_target(reader: Reader, mesh: str, service: str, zone: str) -> dict[str, Any]:
    """Return the targetRef that selects a service's proxies in a zone ("" for all zones). Raises UnknownService."""
    named = _services_named(reader, mesh, service)
    targets = [_target_of(resource.spec) for resource in named if not zone or resource.origin != "global"]
    if not targets and any(service == owner_name(proxy.labels) for proxy in reader.list("Dataplane", mesh)):
        owner, _, namespace = service.rpartition(".")
        return {"kind": "Dataplane", "labels": {OWNER: owner, K8S_NAMESPACE: namespace}}
    if not targets or not all(targets):
        raise UnknownService(
            f"no MeshService {service!r} selects proxies here; start the service, and run this in its zone"
        )
    if any(target != targets[0] for target in targets):
        raise UnknownService(
            f"the zones select the proxies of {service!r} differently; run this in each zone"
        )
    return targets[0]


def external_service_named(reader: Reader, mesh: str, name: str) -> Resource | None:
    """Return the MeshExternalService that NAME or MeshExternalService/NAME means. Raises UnknownService.

    Without the prefix, a service or workload with that name takes precedence.
    """
    if name in _known_names(reader, mesh):
        return None
    bare = name.removeprefix(EXTERNAL_PREFIX)
    found = [
        service
        for service in reader.list("MeshExternalService", mesh)
        if bare in (service.name, service.display_name, f"{service.display_name}.{service.namespace}")
    ]
    exact = [service for service in found if service.name == bare]
    if len(found) > 1 and not exact:
        stored = " or ".join(sorted(service.name for service in found)[:5])
        raise UnknownService(f"several external services have the name {bare!r}; use {stored}")
    return next(iter(exact or found), None)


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
