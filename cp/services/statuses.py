"""The status of a destination: its host names, its address, its proxies."""

from dataclasses import replace
from typing import Any, Literal, NamedTuple

import msgspec

from cp.services.hostnames import names_of
from cp.services.instances import instance_of
from cp.services.limits import LISTED_MEMBERS_MAX
from cp.services.proxies import Behind, Ports, proxies_behind
from mesh.admission.labels import ZONE_INGRESS_LISTENER
from mesh.kinds.common import Address, Condition, HostnameGeneratorStatus, Vip
from mesh.kinds.proxies.pods import is_of_service
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.kinds.services.meshexternalservice import MeshExternalServiceStatus
from mesh.kinds.services.meshservice import (
    MESH_SERVICE,
    DataplaneProxies,
    Identity,
    MatchedMeshService,
    MeshMultiZoneServiceStatus,
    MeshService,
    MeshServiceStatus,
    Tls,
    is_generated,
)
from mesh.kinds.services.others import WorkloadStatus
from mesh.kinds.services.slots import SLOTS_MAX, instance_hash
from mesh.records import SERVICE_DETAILS
from mesh.resource import Resource
from xds.engine import Context, derivation
from xds.model.identity.server_identities import certified_behind
from xds.model.inputs.endpoints import (
    Selector,
    candidates,
    dataplane_endpoints,
    multi_zone_members,
    service_selector,
)
from xds.model.inputs.facts import mesh_facts
from xds.model.inputs.roles import local_role
from xds.model.inputs.slots import slot_table
from xds.model.inputs.versions import in_subsets, version_split


class Slotted(NamedTuple):
    """The Dataplanes that get instance slots.

    Attributes:
        share: The percentage of the traffic that a canary gives to the Dataplanes in `new`.
    """

    dataplanes: tuple[str, ...]
    share: int = 0
    new: tuple[str, ...] = ()


class Found(msgspec.Struct, frozen=True):
    """The derived status of a destination, except for its virtual IP.

    Attributes:
        members: The MeshServices that a MeshMultiZoneService selects.
        certified: Whether the service's proxies have their certificates, or all had them at some time.
        slotted: The Dataplanes that get instance slots; None if the service needs no slot table.
        established: The established instances of a generated service, while others differ from them.
        role: The role by which a MeshService selects its instances.
    """

    addresses: tuple[Address, ...]
    generators: tuple[HostnameGeneratorStatus, ...]
    proxies: Behind = Behind()
    members: tuple[MatchedMeshService, ...] = ()
    certified: bool = False
    slotted: Slotted | None = None
    established: tuple[str, ...] = ()
    role: str = ""


@derivation
def found_of(ctx: Context, kind: str, mesh: str, name: str) -> Found:
    """Return the derived status of a destination."""
    names = names_of(ctx, kind, mesh, name)
    if kind == "MeshService":
        selector = service_selector(ctx, mesh, name)
        has_mtls = issues_certificates(ctx, mesh)
        if selector is None:
            return Found(names.addresses, names.generators, certified=has_mtls)
        proxies = proxies_behind(ctx, mesh, selector, target_ports(ctx, mesh, name))
        if selector.service:
            proxies = _with_switching_identities(ctx, mesh, name, proxies)
        certified = has_mtls and (_is_tls_ready(ctx, mesh, name) or _are_certified(ctx, mesh, selector))
        return Found(
            names.addresses,
            names.generators,
            proxies,
            certified=certified,
            slotted=_slotted(ctx, mesh, name, selector, proxies),
            role=local_role(ctx, mesh, name),
        )
    if kind == "MeshMultiZoneService":
        members = [member(ctx, mesh, service) for service in multi_zone_members(ctx, mesh, name)]
        members.sort(key=lambda service: (service.name, service.namespace, service.zone))
        return Found(names.addresses, names.generators, members=tuple(members))
    return Found(names.addresses, names.generators)


def _slotted(ctx: Context, mesh: str, name: str, selector: Selector, proxies: Behind) -> Slotted | None:
    if not slot_table(ctx, mesh, name) and not _has_ingress(ctx, mesh):
        return None
    split = version_split(ctx, mesh, name)
    if split is None:
        return Slotted(proxies.preferred)
    subsets = {
        (dataplane, endpoint.subset)
        for dataplane in proxies.preferred
        for endpoint in in_subsets(dataplane_endpoints(ctx, mesh, dataplane, selector), split)
    }
    active = {(dataplane, subset) for dataplane, subset in subsets if subset and subset.percent}
    if not active:
        return Slotted(proxies.preferred)  # the instances on standby are all that the service has
    dataplanes = tuple(sorted({dataplane for dataplane, _ in active}))
    new = tuple(sorted(dataplane for dataplane, subset in active if subset.is_new))
    # Without slots, the ingress divides the connections. That is better than a slot with both versions.
    if new and len(active) > min(len(set(map(instance_hash, dataplanes))), SLOTS_MAX):
        return Slotted(())
    return Slotted(dataplanes, split.share, new)


@derivation
def _has_ingress(ctx: Context, mesh: str) -> bool:
    """Return whether other zones can call a mesh's services in this zone."""
    if ctx.lookup("by_label", "Dataplane", mesh, ZONE_INGRESS_LISTENER, "enabled"):
        return True
    return any(ingress.origin != "global" for ingress in ctx.list("ZoneIngress", ""))


def _with_switching_identities(ctx: Context, mesh: str, name: str, proxies: Behind) -> Behind:
    """Add the identities of the pod sets between which a Service's selector switches; clients need them in advance."""
    details = SERVICE_DETAILS.get(ctx, name)
    for labels in details.switching if details is not None and details.mesh == mesh else ():
        side = proxies_behind(ctx, mesh, Selector(labels=labels))
        proxies = proxies._replace(
            services=tuple(sorted({*proxies.services, *side.services})),
            spiffe_ids=tuple(sorted({*proxies.spiffe_ids, *side.spiffe_ids})),
        )
    return proxies


@derivation
def target_ports(ctx: Context, mesh: str, name: str) -> Ports:
    """Return the target ports that each instance of a MeshService must serve."""
    service = MESH_SERVICE.get(ctx, mesh, name)
    if service is not None and is_generated(service.labels):
        return None  # otherwise a port that only one instance has would make all others unhealthy
    ports = service.spec.ports if service is not None else ()
    return tuple(port.target_port or port.port for port in ports)


def observe_service(service: MeshService, proxies: Behind) -> MeshService:
    """Return the spec of a user-created MeshService, with the state and identities derived from its proxies."""
    identities = (
        *(Identity(type="SpiffeID", value=value) for value in proxies.spiffe_ids),
        *(Identity(type="ServiceTag", value=value) for value in proxies.services),
    )
    state: Literal["Available", "Unavailable"] = "Available" if proxies.available else "Unavailable"
    return msgspec.structs.replace(service, state=state, identities=identities or None)


@derivation
def issues_certificates(ctx: Context, mesh: str) -> bool:
    """Return whether proxies of a mesh get certificates: from its CA, or by a MeshIdentity."""
    settings = mesh_facts(ctx, mesh)
    return (settings is not None and bool(settings.ca)) or bool(MESH_IDENTITY.list(ctx, mesh))


@derivation
def _are_certified(ctx: Context, mesh: str, selector: Selector) -> bool:
    """Return whether all proxies that a selector matches have certificates."""
    match MESH_IDENTITY.list(ctx, mesh):
        case [only] if (
            only.spec.provider is not None and only.status is not None and only.status.trust_domain
        ):
            # The IDs that the instances announce can only be from this issuer, so they need not be derived again.
            instances = (instance_of(ctx, mesh, name) for name in candidates(ctx, mesh, selector))
            if all(instance is not None and instance.profile.spiffe_ids for instance in instances):
                return True
    return certified_behind(ctx, mesh, selector, "")


@derivation
def _is_tls_ready(ctx: Context, mesh: str, name: str) -> bool:
    """Return whether the stored status of a MeshService lets clients use TLS.

    Once all proxies had certificates, it stays so while the mesh has mTLS: a new proxy that is still waiting for its
    own must not make the clients of the others send plain text.
    """
    service = MESH_SERVICE.get(ctx, mesh, name)
    return service is not None and service.status is not None and service.status.tls.status == "Ready"


@derivation
def member(ctx: Context, mesh: str, name: str) -> MatchedMeshService:
    """Return a MeshService as listed by a MeshMultiZoneService."""
    service = MESH_SERVICE.get(ctx, mesh, name)
    return MatchedMeshService(
        name=service.display_name if service is not None else name,
        namespace=service.namespace if service is not None else "",
        zone=service.zone if service is not None else "",
        mesh=mesh,
    )


def status_of(resource: Resource, derived: Found, address: str, *, local: bool) -> Any:
    """Return the status to write. Fields that another zone decides are kept: whether TLS is ready, and the proxies of a
    service that is not local."""
    if resource.kind == "MeshExternalService":
        return MeshExternalServiceStatus(
            vip=Vip(ip=address), addresses=derived.addresses, hostname_generators=derived.generators
        )
    if resource.kind == "MeshMultiZoneService":
        return MeshMultiZoneServiceStatus(
            mesh_services=derived.members[:LISTED_MEMBERS_MAX],
            addresses=derived.addresses,
            vips=(Vip(ip=address),),
            hostname_generators=derived.generators,
            conditions=(_matched(len(derived.members)),),
        )
    status = resource.status or MeshServiceStatus()
    proxies = DataplaneProxies(**derived.proxies.counts._asdict()) if local else status.dataplane_proxies
    return msgspec.structs.replace(
        status,
        tls=Tls(status="Ready" if derived.certified else "NotReady") if local else status.tls,
        addresses=derived.addresses,
        # Kubernetes gives a dual-stack Service two addresses.
        vips=status.vips if status.vips and is_of_service(resource.labels) else (Vip(ip=address),),
        hostname_generators=derived.generators,
        dataplane_proxies=proxies,
        established_dataplanes=derived.established if local else status.established_dataplanes,
    )


def without_proxies(stored: Resource) -> Resource:
    """Return a generated MeshService or Workload as it is after its last Dataplane is gone.

    Only the state and the counts change: clients need the identities and the TLS status as soon as a proxy returns.
    """
    if stored.kind == "Workload":
        return replace(stored, status=WorkloadStatus())
    return replace(
        stored,
        spec=msgspec.structs.replace(stored.spec, state="Unavailable"),
        status=msgspec.structs.replace(
            stored.status or MeshServiceStatus(), dataplane_proxies=DataplaneProxies()
        ),
    )


def _matched(services: int) -> Condition:
    type_ = "MeshServicesMatched"
    if services:
        return Condition(type_, "True", "MatchesFound", f"Matched {services} MeshService(s)")
    return Condition(type_, "False", "NoMatchesFound", "Selector does not match any MeshService in this zone")
