"""Derives MeshServices from the inbound tags of Dataplanes or, without such tags, from the label `kuma.io/workload`.

A service has the ports of all its instances. Where these differ in a port's name or protocol, the established
instances decide: those that agreed with the service when the first other one joined. The service's status
lists them meanwhile, so that they still decide after a restart. A MeshService that a user created is not changed.

A MeshService that selects by workload keeps that selector until it is deleted, or all Dataplanes of the workload carry
its service tag. Other proxies therefore cannot take it over with their tags.

If the oldest Dataplane or the majority decided, a restart or a scale-up would change the service. If a differing
instance were refused, no rolling update could add a port.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cp.services.instances import Profile, instance_of
from mesh.formats.dns_names import is_1035_label
from mesh.kinds.common import LabelSelector
from mesh.kinds.mesh import MESH
from mesh.kinds.services.meshservice import MESH_SERVICE, Identity, MeshService, Port, Selector
from mesh.proxies.coverage import has_mesh_ca
from mesh.proxies.readiness import takes_traffic
from mesh.proxies.selection import inbounds_of_service, offered_ports
from mesh.resource import ENV, SERVICE_TAG, WORKLOAD
from mesh.work import spend
from xds.engine import Context, derivation

# The status lists no more established instances. One of them is enough to keep the service's ports as they are.
ESTABLISHED_MAX = 16


class Offer(NamedTuple):
    """The ports and identities that one Dataplane contributes to a service.

    Attributes:
        unreachable_since_ms: When the control plane lost its proxy, in Unix milliseconds; None if it is reachable.
        ready: Whether at least one of its inbounds is ready, and it holds the role if the service is one.
        own_services: If the service is a role, those in the proxy's certificate.
    """

    ports: tuple[Port, ...]
    ready: bool
    spiffe_ids: tuple[str, ...]
    own_services: tuple[str, ...]
    dataplane: str = ""
    created_ms: int = 0
    unreachable_since_ms: int | None = None


class Generated(NamedTuple):
    """The desired state of a generated MeshService.

    Attributes:
        established: The names of the established Dataplanes; empty while all instances agree.
        is_abandoned: Whether all of those are gone, and others serve in their place.
    """

    spec: MeshService
    established: tuple[str, ...]
    is_abandoned: bool


class _Stored(NamedTuple):
    """The parts of a stored MeshService on which its next state depends."""

    ports: tuple[Port, ...] = ()
    selects_workload: bool = False
    established: tuple[str, ...] = ()


@derivation
def wanted_service(ctx: Context, mesh: str, service: str) -> Generated | None:
    """Return the desired MeshService of a service; None if there should be none."""
    if not generates(ctx, mesh) or not is_1035_label(service):
        return None
    stored = _stored(ctx, mesh, service)
    tagged = _offers(ctx, "dataplane_by_service", mesh, service, tag=service)
    tagged += _offers(ctx, "dataplane_by_role", mesh, service, tag=service)
    untagged = _offers(ctx, "dataplane_by_workload", mesh, service, tag="")
    labelled = untagged + _offers(ctx, "dataplane_by_workload", mesh, service, tag=service)
    certified = {name for offered in tagged for name in offered.own_services or (service,)} or {service}
    identities = [Identity(type="ServiceTag", value=name) for name in sorted(certified)]
    if _selects_workload(stored, tagged, untagged, labelled):
        offers = labelled
        selector = Selector(dataplane_labels=LabelSelector(match_labels={WORKLOAD: service}))
        identities = [Identity(type="ServiceTag", value=service)] if has_mesh_ca(ctx, mesh) else []
    else:
        offers = tagged
        selector = Selector(dataplane_tags={SERVICE_TAG: service})
    if not offers:
        return None

    offers = sorted(offers, key=lambda offered: _seniority(offered, stored))
    ports = _ports_of(offers, stored)
    # An instance that has only other ports must not attract the calls of other zones.
    is_available = any(offered.ready and _has_port(offered, ports[0].port) for offered in offers)
    spiffe_ids = sorted({value for offered in offers for value in offered.spiffe_ids})
    spec = MeshService(
        state="Available" if is_available else "Unavailable",
        selector=selector,
        ports=ports,
        identities=(*(Identity(type="SpiffeID", value=value) for value in spiffe_ids), *identities) or None,
    )
    if stored.established and offers[0].dataplane not in stored.established:
        return Generated(spec, stored.established, is_abandoned=True)
    instances = {offered.dataplane for offered in (*tagged, *untagged)}
    return Generated(spec, _established(offers, instances, stored), is_abandoned=False)


def without_pods(service: MeshService) -> MeshService:
    """Exclude pods from a generated service's label selector: a pod in any namespace may have the workload label."""
    if service.selector.dataplane_labels is None:
        return service
    labels = {**(service.selector.dataplane_labels.match_labels or {}), ENV: "universal"}
    return replace(service, selector=Selector(dataplane_labels=LabelSelector(match_labels=labels)))


def _selects_workload(
    stored: _Stored, tagged: Sequence[Offer], untagged: Sequence[Offer], labelled: Sequence[Offer]
) -> bool:
    """Return whether a service selects its instances by the workload label, and not by the service tag.

    Args:
        tagged: The instances that have the service tag.
        untagged: The instances that have the workload label, and no service tags.
        labelled: The instances that have the workload label, with or without the service tag.
    """
    is_tagged = any(offered.dataplane in stored.established for offered in tagged)
    is_labelled = any(offered.dataplane in stored.established for offered in labelled)
    if is_tagged != is_labelled:
        return is_labelled  # only one of the selectors finds an established instance
    if not tagged:
        return True
    return stored.selects_workload and (bool(untagged) or not labelled)


def _seniority(offered: Offer, stored: _Stored) -> tuple[bool, int, int, str]:
    """Return a sort key that puts the established instances first."""
    # The ports of established instances come first in a service.
    has_first_ports = set(offered.ports) == set(stored.ports[: len(offered.ports)])
    agreement = len(offered.ports) if has_first_ports else 0
    return offered.dataplane not in stored.established, -agreement, offered.created_ms, offered.dataplane


def _established(offers: Sequence[Offer], instances: set[str], stored: _Stored) -> tuple[str, ...]:
    """Return the names of the established instances; none if all instances agree.

    Args:
        offers: Those of the selected instances, by seniority.
        instances: The names of all Dataplanes that claim to belong to the service.
    """
    ports = set(offers[0].ports)
    agreeing = [offered.dataplane for offered in offers if set(offered.ports) == ports]
    if len(agreeing) == len(instances):
        return ()
    restarting = [name for name in stored.established if name not in instances]
    return tuple(sorted([*agreeing, *restarting][:ESTABLISHED_MAX]))


def _ports_of(offers: Sequence[Offer], stored: _Stored) -> tuple[Port, ...]:
    """Merge the ports of a service's instances, which are sorted by seniority."""
    known = {port.port: port for port in stored.ports}
    reachable = (offered for offered in offers if offered.unreachable_since_ms is None)
    last_joined_ms = max((offered.created_ms for offered in reachable), default=-1)

    def precedence(claim: tuple[Offer, Port]) -> tuple[bool, ...]:
        offered, port = claim
        # An unreachable instance may still run. It only gives way if one has joined since, which may replace it.
        since_ms = offered.unreachable_since_ms
        is_replaced = since_ms is not None and since_ms <= last_joined_ms
        before = known.get(port.port)
        has_other_protocol = before is None or before.app_protocol != port.app_protocol
        return is_replaced, offered.dataplane not in stored.established, has_other_protocol, port != before

    claims = [(offered, port) for offered in offers for port in offered.ports]
    spend(len(claims))
    chosen: dict[int, Port] = {}
    names: set[str | None] = set()
    for _, port in sorted(claims, key=precedence):
        name = str(port.port) if port.name in names else port.name
        if port.port not in chosen and name not in names:
            chosen[port.port] = replace(port, name=name)
            names.add(name)
    # A reference without a port means the first one, so the established ports stay in front, and in their order.
    numbers = dict.fromkeys([*known, *(port.port for _, port in claims)])
    ordered = sorted(numbers, key=lambda number: not _has_port(offers[0], number))
    return tuple(chosen[number] for number in ordered if number in chosen)


def _has_port(offered: Offer, number: int) -> bool:
    return any(port.port == number for port in offered.ports)


@derivation
def _stored(ctx: Context, mesh: str, service: str) -> _Stored:
    stored = MESH_SERVICE.get(ctx, mesh, service)
    if stored is None:
        return _Stored()
    established = stored.status.established_dataplanes if stored.status is not None else ()
    return _Stored(stored.spec.ports, stored.spec.selector.dataplane_labels is not None, established)


@derivation
def generates(ctx: Context, mesh: str) -> bool:
    """Return whether MeshServices are generated in a mesh."""
    resource = MESH.get(ctx, "", mesh)
    return resource is not None and resource.spec.mesh_services_mode != "Disabled"


def _offers(ctx: Context, index: str, mesh: str, service: str, *, tag: str) -> list[Offer]:
    """Return the offers of the Dataplanes that an index lists for a service."""
    offers = []
    of_profiles: dict[Profile, Offer | None] = {}
    for key in ctx.lookup(index, mesh, service):
        if (instance := instance_of(ctx, mesh, key.name)) is None:
            continue
        if instance.profile not in of_profiles:
            of_profiles[instance.profile] = _offer(ctx, instance.profile, tag)
        if (offered := of_profiles[instance.profile]) is not None:
            own = offered._replace(
                dataplane=key.name,
                created_ms=instance.created_ms,
                unreachable_since_ms=instance.unreachable_since_ms,
            )
            offers.append(own)
    return offers


@derivation
def _offer(ctx: Context, profile: Profile, service: str) -> Offer | None:
    """Return the offer of the instances with a profile, without their own fields; None if no inbound is for it.

    Args:
        service: The service tag or a role; "" for the inbounds of a Dataplane without service tags.
    """
    spec = profile.spec()
    inbounds = inbounds_of_service(spec, service)
    if not inbounds:
        return None
    is_role = service in spec.roles
    is_offered = not is_role or service in profile.held_roles
    return Offer(
        ports=offered_ports(inbounds),
        ready=is_offered and any(takes_traffic(inbound, profile.closed) for inbound in inbounds),
        spiffe_ids=profile.spiffe_ids,
        own_services=profile.certified if is_role else (),
    )
