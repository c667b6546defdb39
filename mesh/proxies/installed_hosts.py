"""The facts about the hosts of `dp install` that decide whether a call by address uses mTLS.

Servers report their plaintext callers. Counting each caller's passthrough by destination instead would be unbounded,
and would miss a job that ran before its host joined.
"""

from collections.abc import Iterator, Mapping

from mesh.instance_status import ConnectionPeer, OldEnvoy
from mesh.kinds.observability.insights import DiscoverySubscription
from mesh.proxies.coverage import permissive_ports
from mesh.proxies.insights import insight_key, recorded_capabilities
from mesh.proxies.readiness import has_deregistered
from mesh.reader import Reader, indexed
from mesh.records import DIRECT_ACCESS
from mesh.records.loading import caller_of
from mesh.records.values import DirectGrant
from mesh.resource import Resource, ResourceKey


def stream_of(reader: Reader, dataplane: Resource) -> DiscoverySubscription:
    """Return a proxy's newest xDS stream; an empty one if it has never connected."""
    insight = reader.get(*insight_key(dataplane.key))
    streams = insight.spec.subscriptions if insight is not None else ()
    return streams[-1] if streams else DiscoverySubscription()


def old_envoys(reader: Reader, proxy: ResourceKey) -> tuple[OldEnvoy, ...]:
    """Return the Envoys that a proxy has replaced, and that still have connections."""
    insight = reader.get(*insight_key(proxy))
    streams = insight.spec.subscriptions if insight is not None else ()
    return streams[-1].instance.old_envoys if streams and streams[-1].instance else ()


def is_old_envoy(reader: Reader, proxy: ResourceKey, run_id: str) -> bool:
    """Return whether a proxy's runner has reported that it has replaced this Envoy."""
    return any(old.run_id == run_id for old in old_envoys(reader, proxy))


def is_installed(reader: Reader, dataplane: Resource) -> bool:
    """Return whether a proxy's host has a reconciler."""
    return recorded_capabilities(reader.get(*insight_key(dataplane.key))).is_installed


def is_in_transition(reader: Reader, dataplane: Resource) -> bool:
    """Return whether a host is joining or leaving, so that a call to its address may not reach its proxy."""
    instance = stream_of(reader, dataplane).instance
    return instance is not None and instance.transition is not None


def proven_address(reader: Reader, dataplane: Resource) -> str:
    """Return a Dataplane's address if its proxy has connected from there, or else "". A proxy may claim any address."""
    address: str = dataplane.spec.networking.address
    return address if stream_of(reader, dataplane).source_address == address else ""


def host_at(reader: Reader, mesh: str, address: str) -> Resource | None:
    """Return the Dataplane of the installed host at an IP address, unless its proxy is not in the path of calls.

    It must have proven the address. Otherwise it could claim another client's calls, and so get that one's permissions.
    """
    return next(
        (host for host in hosts_claiming(reader, mesh, address) if proven_address(reader, host)), None
    )


def hosts_claiming(reader: Reader, mesh: str, address: str) -> Iterator[Resource]:
    """Yield the installed hosts whose Dataplanes have an IP address, and whose proxies are in the path of calls."""
    for key in reader.lookup("dataplane_by_host", mesh, address):
        dataplane = reader.get(*key)
        if dataplane is None or not is_installed(reader, dataplane):
            continue
        if not is_in_transition(reader, dataplane) and not has_deregistered(reader.get(*insight_key(key))):
            yield dataplane


def learned_access(reader: Reader, dataplane: Resource) -> Mapping[str, DirectGrant]:
    """Return the direct access that a proxy's workload has learned, by service."""
    access = DIRECT_ACCESS.get(reader, caller_of(dataplane).suffix)
    return {} if access is None else access.services


def has_listed_access(caller: Resource, service: str) -> bool:
    """Return whether a Dataplane itself lists a service for direct access."""
    proxying = caller.spec.networking.transparent_proxying
    return proxying is not None and not {"*", service}.isdisjoint(proxying.direct_access_services)


def excludes_outbound_port(reader: Reader, host: Resource, port: int) -> bool:
    """Return whether a host's calls to a port bypass its proxy."""
    instance = stream_of(reader, host).instance
    return instance is not None and port in instance.excluded_outbound_ports


def calls_from_container(reader: Reader, host: Resource, server: Resource, port: int) -> bool:
    """Return whether a container on a host has a connection to a server's port, which bypasses the host's proxy."""
    instance = stream_of(reader, host).instance
    called = ConnectionPeer(address=server.spec.networking.address, port=port)
    return instance is not None and called in instance.container_calls


def has_busy_connection(reader: Reader, server: Resource, port: int, address: str) -> bool:
    """Return whether a client's plaintext connection to a server's port has no pause in which it could be closed."""
    instance = stream_of(reader, server).instance
    return any(
        busy.port == port and busy.address in ("", address) for busy in (instance.busy if instance else ())
    )


def peer_addresses(reader: Reader, host: Resource) -> dict[str, str]:
    """Return, by address, the names of the Dataplanes on other hosts that share a service with this one."""
    networking = host.spec.networking
    peers = {}
    for service in sorted({inbound.service for inbound in networking.inbound}):
        for peer in indexed(reader, "dataplane_by_service", host.mesh, service):
            if peer.spec.networking.address != networking.address:
                peers[peer.spec.networking.address] = peer.name
    return peers


def strict_direct_services(reader: Reader, host: Resource) -> list[str]:
    """Return the strict services in direct access from or to a host. If it leaves, they get plaintext and reject it."""
    services: set[str] = set()
    for other in reader.list("Dataplane", host.mesh):
        if other.key == host.key or other.spec.networking is None or is_in_transition(reader, other):
            continue
        if not has_deregistered(reader.get(*insight_key(other.key))):
            services |= _strict_services(reader, host, other) | _strict_services(reader, other, host)
    return sorted(services)


def _strict_services(reader: Reader, caller: Resource, server: Resource) -> set[str]:
    learned = learned_access(reader, caller)
    return {
        inbound.service or server.name
        for inbound in server.spec.networking.inbound
        if inbound.service in learned or has_listed_access(caller, inbound.service)
        if inbound.port not in permissive_ports(reader, server)
    }
