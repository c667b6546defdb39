"""Derives the counts, readiness and identities of the proxies behind a service or workload."""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from cp.services.instances import Profile, instance_of
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane_networking import Inbound, Networking
from mesh.kinds.services.others import WorkloadProxies, WorkloadStatus
from mesh.proxies.coverage import has_mesh_ca
from mesh.proxies.readiness import NOT_LISTENING, ClosedPorts, takes_traffic
from mesh.resource import SERVICE_TAG, selectable_labels
from mesh.work import spend
from xds.engine import Context, derivation
from xds.model.inputs.endpoints import Selector, candidates

type Ports = tuple[int | str, ...] | None
"""Target ports of a service: numbers, or names of inbounds. None stands for those that each proxy declares."""
WORKLOAD_MANAGER = "workload-generator"


class Count(NamedTuple):
    """The proxy counts of a service or workload.

    Attributes:
        healthy: Proxies that are not known to be disconnected, and have a ready inbound for each service port.
    """

    connected: int = 0
    healthy: int = 0
    total: int = 0


class Behind(NamedTuple):
    """A summary of the proxies that a service selects.

    Attributes:
        available: Whether at least one proxy is ready at each port on which its application listens.
        services, spiffe_ids: The identities that the proxies present to clients.
        unreachable: Whether the service is available only because of unreachable proxies.
        preferred: The names of the ready and reachable Dataplanes; none if they are a minority, which must not get
            all traffic.
    """

    counts: Count = Count()
    available: bool = False
    services: tuple[str, ...] = ()
    spiffe_ids: tuple[str, ...] = ()
    unreachable: bool = False
    preferred: tuple[str, ...] = ()


@derivation
def proxies_behind(ctx: Context, mesh: str, selector: Selector, ports: Ports = ()) -> Behind:
    """Return the counts, availability and identities of the proxies that a selector matches."""
    return _summary(ctx, mesh, candidates(ctx, mesh, selector), selector, ports)


@derivation
def is_behind(ctx: Context, mesh: str, name: str, selector: Selector) -> bool:
    """Return whether a selector matches a Dataplane."""
    return bool(_summary(ctx, mesh, [name], selector, ()).counts.total)


def _summary(ctx: Context, mesh: str, names: Iterable[str], selector: Selector, ports: Ports) -> Behind:
    """Summarize those of the named Dataplanes that a selector matches."""
    labels = set(selector.labels)
    profiles: dict[str, Profile] = {}
    for name in names:
        instance = instance_of(ctx, mesh, name)
        if instance is not None and labels <= selectable_labels(instance.labels, name).items():
            profiles[name] = instance.profile
    sizes = Counter(profiles.values())
    groups = {
        profile: behind for profile in sizes if (behind := _of_profile(ctx, mesh, profile, selector, ports))
    }
    available = {profile for profile, behind in groups.items() if behind.available}
    preferred = tuple(
        name for name, profile in profiles.items() if profile in available and not profile.is_unreachable
    )
    is_minority = 2 * len(preferred) < sum(sizes[profile] for profile in available)
    counts = Count(
        connected=sum(sizes[profile] * behind.counts.connected for profile, behind in groups.items()),
        healthy=sum(sizes[profile] * behind.counts.healthy for profile, behind in groups.items()),
        total=sum(sizes[profile] for profile in groups),
    )
    return Behind(
        counts=counts,
        available=bool(available),
        services=tuple(sorted({name for behind in groups.values() for name in behind.services})),
        spiffe_ids=tuple(sorted({name for profile in groups for name in profile.spiffe_ids})),
        unreachable={profile.is_unreachable for profile in available} == {True},
        preferred=() if is_minority else preferred,
    )


@derivation
def _of_profile(ctx: Context, mesh: str, profile: Profile, selector: Selector, ports: Ports) -> Behind | None:
    """Return the counts, availability and services of one proxy; None if it lacks the selector's tags."""
    networking = required(profile.spec().networking)
    selector, role = selector.at_proxy(networking.roles)
    if not _has_tags(networking, selector):
        return None
    inbounds = [inbound for inbound in networking.inbound if inbound.state != "Ignored"]
    gateway = networking.gateway
    closed = profile.closed
    selected = [inbound for inbound in inbounds if selector.is_for(inbound.tags or {})]
    if ports is None:
        of_service = (inbound for inbound in selected if set(selector.tags) <= (inbound.tags or {}).items())
        ports = tuple(inbound.target_port for inbound in of_service)
    is_offered = not role or role in profile.held_roles
    serving = [inbound for inbound in selected if is_offered and takes_traffic(inbound, closed)]
    ready = not closed.all if gateway is not None else _serves(serving, ports)
    # An application that has closed one port must not keep other zones from the instance's other ports.
    stopped = [inbound for inbound in selected if _is_stopped(inbound, closed)]
    serves_any = any(_serves(serving, (port,)) for port in ports)
    available = ready or (serves_any and _serves(serving + stopped, ports))
    tagged = [gateway] if gateway is not None else inbounds
    services = {(section.tags or {}).get(SERVICE_TAG, "") for section in tagged} - {""}
    # Without service tags, a certificate from the mesh's CA names the workload. A proxy with a SPIFFE ID may have one.
    if not services and has_mesh_ca(ctx, mesh):
        services = set(profile.certified)
    counts = Count(int(profile.is_online is True), int(ready and profile.is_online is not False), 1)
    return Behind(counts, available, tuple(sorted(services)))


def _is_stopped(inbound: Inbound, closed: ClosedPorts) -> bool:
    unready = closed.at(inbound.port)
    return unready is not None and unready.reason in NOT_LISTENING


def _serves(ready: list[Inbound], ports: tuple[int | str, ...]) -> bool:
    """Whether there is a ready inbound for each port, at least one if no ports are given."""
    served = {key for inbound in ready for key in (inbound.target_port, inbound.name)}
    return bool(ready) and all(port in served for port in ports)


def _has_tags(networking: Networking, selector: Selector) -> bool:
    spend(2 * len(networking.inbound))
    tagged = [inbound.tags or {} for inbound in networking.inbound if inbound.state != "Ignored"]
    if networking.gateway is not None:
        tagged = [networking.gateway.tags or {}]
    return any(all(tags.get(key) == value for key, value in selector.tags) for tags in tagged)


@derivation
def wanted_workload(ctx: Context, mesh: str, name: str) -> WorkloadStatus | None:
    """Return the status of the Workload with a stored name; None if it has no Dataplane."""
    keys = ctx.lookup("dataplane_by_workload", mesh, name)
    if not keys:
        return None
    count = _summary(ctx, mesh, (key.name for key in keys), Selector(), ()).counts
    return WorkloadStatus(dataplane_proxies=WorkloadProxies(**count._asdict()))
