"""Facts: small immutable values on which derivations depend, and the derivations that extract them.

A resource contains more than a single derivation needs (counters, times, status), so the needed part is first
extracted into a value. If an event only changes other parts, the value stays equal, and the change does not propagate
further.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any, NamedTuple

from mesh.naming import kri_of
from mesh.proxies import mtls_rollout
from mesh.proxies.host_addresses import at_ips
from mesh.resource import PROTOCOL_TAG, SERVICE_TAG, WORKLOAD, ZONE_TAG, Resource
from xds.engine import Context, derivation
from xds.envoy.limits import SHARED_FACTS_MAX

Pairs = tuple[tuple[str, str], ...]
"""A mapping of strings as a hashable value, sorted by key."""

# Unix sockets have paths of at most 107 bytes; Kuma cuts what comes before ".sock" here.
SOCKET_STEM_CHARS_MAX = 98
READINESS_SOCKET = "kuma-readiness-reporter.sock"
LATENCY_FEATURE = "feature-latency-reports"
HTTP_PROTOCOLS = frozenset({"http", "http2", "grpc"})
KNOWN_PROTOCOLS = HTTP_PROTOCOLS | {"tcp", "kafka"}


def pairs(mapping: Mapping[str, str] | None) -> Pairs:
    """The sorted items of a mapping."""
    return tuple(sorted((mapping or {}).items()))


def is_http(protocol: str) -> bool:
    """Whether connections with this protocol carry HTTP requests."""
    return protocol in HTTP_PROTOCOLS


def protocol_of(text: str) -> str:
    """A supported protocol; unknown ones are treated as tcp."""
    return text if text in KNOWN_PROTOCOLS else "tcp"


@dataclass(frozen=True, slots=True)
class Redirect:
    """The ports to which a host redirects traffic, as its runner reports them. outbound_port 0: no redirection."""

    inbound_port: int
    outbound_port: int
    ipv6: bool


class OtelSettings(NamedTuple):
    """Which variables of OpenTelemetry a host has for a signal ("traces", "logs", "metrics"). present: any that applies
    to it. overrides: settings that it has of its own. missing: settings that are invalid."""

    signal: str
    present: bool
    overrides: tuple[str, ...]
    missing: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Client:
    """What a proxy's configuration depends on of the metadata that its node reports.

    features: names of supported features, e.g. "feature-reuse-port". admin_port 0: no admin listener. admin_socket:
    the Unix socket of Envoy's admin interface, if it has no port. free_admin_port: the runner chose the admin port, so
    no other proxy of its host has it. metrics_certificate: files of the certificate and key for the metrics listener.
    probe_proxy: whether the runner answers probes for the application. zone: of the control plane to which it is
    connected. redirect: how its host redirects traffic, if reported. otel: of all signals, if its runner passes
    telemetry on, and its host has any such variable.
    """

    features: frozenset[str] = frozenset()
    admin_address: str = "127.0.0.1"
    admin_port: int = 0
    admin_socket: str = ""
    free_admin_port: bool = False
    readiness_port: int = 0
    dns_port: int = 0
    work_dir: str = "/tmp"
    metrics_socket: str = ""
    metrics_certificate: tuple[str, str] = ("", "")
    system_ca_path: str = ""
    ipv6: bool = True
    zone: str = ""
    shadow: bool = False
    probe_proxy: bool = False
    redirect: Redirect | None = None
    restrict_outbound: bool | None = None
    otel: tuple[OtelSettings, ...] = ()
    spire_socket: str = ""

    @property
    def unified(self) -> bool:
        """Whether the proxy uses the unified naming scheme."""
        return "feature-unified-resource-naming" in self.features

    @property
    def dynamic_routes(self) -> bool:
        """Whether outbound routes are sent as separate resources (RDS), see ADR 5."""
        return "feature-dynamic-routes" in self.features

    @property
    def embedded_dns(self) -> bool:
        """Whether the runner has a DNS server for names of the mesh, and requests its data."""
        return "feature-embedded-dns" in self.features

    @property
    def resolves_names(self) -> bool:
        """Whether names of the mesh lead to this proxy: the runner answers DNS queries, or Envoy has a port for them;
        and outbounds have virtual addresses, not some of the host's own."""
        return bool(self.dns_port or self.embedded_dns) and "feature-bind-outbounds" not in self.features

    @property
    def collects_logs(self) -> bool:
        """Whether the runner sends log records to TCP backends. Envoy writes them to a pipe of the runner; without one
        it would create a file in its place, which grows until the disk is full."""
        return "feature-tcp-accesslog-via-named-pipe" in self.features

    @property
    def kafka_filter(self) -> bool:
        """Whether this Envoy has the Kafka filter, which not every build includes."""
        return "feature-no-kafka-filter" not in self.features

    @property
    def readiness_address(self) -> tuple[str, int] | None:
        """The address and port (or socket and 0) of the runner's readiness reporter; None if it has none."""
        if "feature-readiness-unix-socket" in self.features:
            return f"{self.work_dir}/{READINESS_SOCKET}", 0
        return (self.admin_address, self.readiness_port) if self.readiness_port else None

    def socket(self, stem: str) -> str:
        """The path of a socket of the runner, truncated to the maximum length in the same way as by the runner."""
        return posixpath.join(self.work_dir, stem)[:SOCKET_STEM_CHARS_MAX] + ".sock"

    def listens_for_admin(self, address: str, own_port: int) -> bool:
        """Whether the proxy at an address has a listener for its admin interface. own_port: that its resource names.

        On the address of the interface itself, another proxy of the host may have the same port.
        """
        free = self.free_admin_port or (bool(self.admin_socket) and own_port != 0)
        return free or address != self.admin_address

    @property
    def latency(self) -> bool:
        """Whether its load reports contain latencies: its bootstrap was made with `traffic.latency`."""
        return LATENCY_FEATURE in self.features

    @property
    def reuse_port(self) -> bool:
        return "feature-reuse-port" in self.features

    @property
    def strict_inbound_ports(self) -> bool:
        return "feature-strict-inbound-ports" in self.features


# In place of the name of a CA, while proxies still have certificates of one that was switched off.
SWITCHED_OFF = "switched-off"


@dataclass(frozen=True, slots=True)
class MeshFacts:
    """What the configuration of all proxies depends on of their Mesh.

    ca: name of the enabled CA, "" without mTLS. accepts_plain, sends_plain: while mTLS is switched on or off, servers
    accept unencrypted requests whatever policies say, and at first (or at last) clients send them. exclusive: only
    resources are services, not tags of inbounds. on_request: only proxies that declare the destinations they use
    receive them. is_3_0: the rules of Kuma 3.0 apply.
    """

    name: str
    ca: str = ""
    permissive: bool = False
    accepts_plain: bool = False
    sends_plain: bool = False
    passthrough: bool = True
    exclusive: bool = False
    on_request: bool = False
    locality_aware: bool = False
    zone_egress: bool = False
    is_3_0: bool = False

    def restricts(self, client: Client) -> bool:
        """Whether a transparent proxy that declares no destinations reaches none."""
        return self.is_3_0 if client.restrict_outbound is None else client.restrict_outbound


@derivation
def mesh_facts(ctx: Context, name: str) -> MeshFacts | None:
    """The facts of a Mesh; None if it does not exist."""
    resource = ctx.get("Mesh", "", name)
    if resource is None:
        return None
    mesh = resource.spec
    backend = mesh.enabled_ca
    mode = mesh.mesh_services_mode
    step = mtls_rollout.step_of(ctx, name)
    return MeshFacts(
        name=name,
        ca=backend.name if backend is not None else "" if step is None else SWITCHED_OFF,
        permissive=backend is not None and backend.mode == "PERMISSIVE" and step is None,
        accepts_plain=step is not None,
        sends_plain=step == mtls_rollout.SENDS_PLAIN,
        passthrough=mesh.passthrough,
        exclusive=mode == "Exclusive",
        on_request=mode == "ReachableBackends",
        locality_aware=bool(mesh.routing and mesh.routing.locality_aware_load_balancing),
        zone_egress=mesh.zone_egress,
        is_3_0=mesh.is_3_0,
    )


# --- destinations --------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class DestinationPort:
    """A port of a destination. section: its name, or its number if it has none."""

    number: int
    section: str
    protocol: str
    target: int | str


@dataclass(frozen=True, slots=True)
class Destination:
    """The facts of a MeshService, MeshExternalService or MeshMultiZoneService that clients need.

    name: the stored name. display_name, zone: of its origin. vips: its addresses for transparent proxying.
    identities: (type, value) pairs that its proxies may present. local: whether its proxies are in this zone.
    """

    kind: str
    mesh: str
    name: str
    display_name: str
    zone: str
    namespace: str
    kri: str
    labels: Pairs
    ports: tuple[DestinationPort, ...]
    vips: tuple[str, ...] = ()
    hostnames: tuple[str, ...] = ()
    identities: Pairs = ()
    tls_ready: bool = True

    def port(self, number: int | None) -> DestinationPort | None:
        """The port with a number; without a number, the only or first port."""
        for port in self.ports:
            if number is None or number in (0, port.number):
                return port
        return None

    def section(self, section: str) -> DestinationPort | None:
        """The port to which a `sectionName` refers."""
        return next((p for p in self.ports if section in (p.section, str(p.number))), None)


DESTINATION_KINDS = ("MeshService", "MeshExternalService", "MeshMultiZoneService")


@derivation
def destination(ctx: Context, kind: str, mesh: str, name: str) -> Destination | None:
    """The facts of one destination, by its stored name."""
    resource = ctx.get(kind, mesh, name)
    if resource is None:
        return None
    return Destination(
        kind=kind,
        mesh=mesh,
        name=name,
        display_name=resource.display_name,
        zone=resource.zone,
        namespace=resource.labels.get("k8s.kuma.io/namespace", ""),
        kri=kri_of(resource),
        labels=pairs(resource.labels),
        ports=tuple(_ports(resource)),
        vips=_vips(resource),
        hostnames=_hostnames(resource),
        identities=_identities(resource),
        tls_ready=_tls_ready(resource),
    )


def _ports(resource: Resource) -> Iterable[DestinationPort]:
    spec = resource.spec
    if resource.kind == "MeshExternalService":
        match = spec.match
        yield DestinationPort(match.port, str(match.port), protocol_of(match.protocol), match.port)
        return
    for port in spec.ports:
        target = port.target if resource.kind == "MeshService" else port.port
        yield DestinationPort(port.port, port.section, protocol_of(port.app_protocol), target)


def _vips(resource: Resource) -> tuple[str, ...]:
    status = resource.status
    if status is None:
        return ()
    if resource.kind == "MeshExternalService":
        return (status.vip.ip,) if status.vip.ip else ()
    return tuple(vip.ip for vip in status.vips if vip.ip)


def _hostnames(resource: Resource) -> tuple[str, ...]:
    addresses = resource.status.addresses if resource.status is not None else ()
    return tuple(address.hostname for address in addresses if address.hostname)


def _identities(resource: Resource) -> Pairs:
    found = getattr(resource.spec, "identities", None) or ()
    return tuple((identity.type, identity.value) for identity in found)


def _tls_ready(resource: Resource) -> bool:
    """Whether all its proxies have certificates."""
    if resource.kind != "MeshService":
        return True
    return resource.status is not None and resource.status.tls.status == "Ready"


@derivation
def destinations(ctx: Context, mesh: str) -> tuple[tuple[str, str], ...]:
    """(kind, stored name) of each destination of a mesh, in order."""
    return tuple((kind, resource.name) for kind in DESTINATION_KINDS for resource in ctx.list(kind, mesh))


# --- inbounds ------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class InboundFacts:
    """An inbound of a proxy: the address of Envoy's listener, the address and port of the application, and the
    advertised address for other proxies.

    service_address: "" if the application listens on the same address as Envoy.
    """

    address: str
    port: int
    service_address: str
    service_port: int
    protocol: str
    section: str
    named: bool
    tags: Pairs
    ready: bool
    advertised: str = ""

    @property
    def service(self) -> str:
        return dict(self.tags).get(SERVICE_TAG, "")


@dataclass(frozen=True, slots=True)
class ListenerFacts:
    """A listener that makes a proxy a zone ingress or egress. kind: "ZoneIngress" or "ZoneEgress"."""

    kind: str
    address: str
    port: int
    section: str
    ready: bool


class OutboundFacts(NamedTuple):
    """A declared outbound: a local port, and the tags or the resource of its destination."""

    address: str
    port: int
    tags: Pairs = ()
    kind: str = ""
    name: str = ""
    labels: Pairs = ()
    ref_port: int = 0


@dataclass(frozen=True, slots=True)
class TransparentProxy:
    """The ports to which the host redirects all traffic of the application; outbound_port 0: no redirection."""

    inbound_port: int
    outbound_port: int
    ipv6: bool
    direct_access: tuple[str, ...] = ()
    reachable: tuple[tuple[str, str, Pairs, int], ...] | None = None
    reachable_services: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Probes:
    """A port for probes without mTLS. endpoints: (path on this port, port of the application, path there)."""

    port: int
    endpoints: tuple[tuple[str, int, str], ...]


@dataclass(frozen=True, slots=True)
class DataplaneFacts:
    """What the configuration of a proxy depends on of its Dataplane."""

    mesh: str
    name: str
    kri: str
    zone: str
    address: str
    labels: Pairs
    inbounds: tuple[InboundFacts, ...]
    outbounds: tuple[OutboundFacts, ...]
    redirection: TransparentProxy | None
    listeners: tuple[ListenerFacts, ...] = ()
    gateway: str = ""
    gateway_tags: Pairs = ()
    admin_port: int = 0
    probes: Probes | None = None

    @property
    def transparent(self) -> TransparentProxy | None:
        """The transparent proxying settings; None without redirection."""
        return self.redirection if self.redirection is not None and self.redirection.outbound_port else None

    def redirected(self, reported: Redirect | None) -> DataplaneFacts:
        """The facts with the redirection that the runner reports, which takes precedence over the Dataplane."""
        if reported is None:
            return self
        known = self.redirection or TransparentProxy(0, 0, True)
        return replace(
            self,
            redirection=replace(
                known,
                inbound_port=reported.inbound_port,
                outbound_port=reported.outbound_port,
                ipv6=reported.ipv6,
            ),
        )

    @property
    def is_zone_proxy(self) -> bool:
        """Whether it only connects zones, without an application beside it."""
        return bool(self.listeners) and not self.inbounds

    @property
    def service(self) -> str:
        """The service as which the proxy acts as a client: that of its first inbound."""
        if self.gateway_tags:
            return dict(self.gateway_tags).get(SERVICE_TAG, "")
        return self.inbounds[0].service if self.inbounds else ""

    @property
    def services(self) -> tuple[str, ...]:
        """All its services, sorted and without duplicates; its workload if it names none in tags."""
        gateway = [dict(self.gateway_tags).get(SERVICE_TAG, "")]
        found = {*gateway, *(inbound.service for inbound in self.inbounds)} - {""}
        return tuple(sorted(found or {dict(self.labels).get(WORKLOAD, "")} - {""}))

    @property
    def tags(self) -> Pairs:
        """All its tags, sorted; a key may have several values."""
        return tuple(
            sorted({pair for found in self.inbounds for pair in found.tags} | set(self.gateway_tags))
        )


@derivation
def dataplane_facts(ctx: Context, mesh: str, name: str) -> DataplaneFacts | None:
    """The facts of a Dataplane; None if it does not exist, or its host name has no address yet."""
    resource = ctx.get("Dataplane", mesh, name)
    networking = at_ips(ctx, resource.spec.networking) if resource is not None else None
    if resource is None or networking is None:
        return None
    gateway = networking.gateway
    return DataplaneFacts(
        mesh=mesh,
        name=name,
        kri=kri_of(resource),
        zone=_zone(resource),
        address=networking.address,
        labels=pairs(resource.labels),
        inbounds=tuple(_inbound(inbound, networking) for inbound in networking.inbound),
        outbounds=_shared(tuple(_outbound(outbound) for outbound in networking.outbound)),
        redirection=_shared(_transparent(networking.transparent_proxying)),
        listeners=tuple(_listener(listener, networking.address) for listener in networking.listeners),
        gateway="" if gateway is None else (gateway.type or "DELEGATED"),
        gateway_tags=() if gateway is None else pairs(gateway.tags),
        admin_port=(networking.admin.port or 0) if networking.admin else 0,
        probes=_probes(resource.spec.probes),
    )


@lru_cache(maxsize=SHARED_FACTS_MAX)
def _shared(facts: Any) -> Any:
    """An earlier equal value, if there is one: the instances of a service declare the same destinations."""
    return facts


def _probes(found: Any) -> Probes | None:
    if found is None:
        return None
    paths = tuple((each.path, each.inbound_port, each.inbound_path) for each in found.endpoints)
    return Probes(found.port, paths)


def _zone(resource: Resource) -> str:
    for tags in resource.spec.tag_sets:
        if tags.get(ZONE_TAG):
            return str(tags[ZONE_TAG])
    return resource.zone


def _inbound(inbound: Any, networking: Any) -> InboundFacts:
    tags = inbound.tags or {}
    return InboundFacts(
        address=inbound.address or networking.address,
        port=inbound.port,
        service_address=inbound.service_address,
        service_port=inbound.service_port or inbound.port,
        protocol=protocol_of(inbound.protocol or tags.get(PROTOCOL_TAG, "tcp")),
        section=inbound.section,
        named=bool(inbound.name),
        tags=pairs(tags),
        ready=inbound.is_ready,
        advertised=networking.advertised_address or inbound.address or networking.address,
    )


def _listener(listener: Any, address: str) -> ListenerFacts:
    return ListenerFacts(
        kind=listener.type or "",
        address=listener.address or address,
        port=listener.port,
        section=listener.name or str(listener.port),
        ready=listener.state in (None, "Ready"),
    )


def _outbound(outbound: Any) -> OutboundFacts:
    address = outbound.address or "127.0.0.1"
    ref = outbound.backend_ref
    if ref is None:
        return OutboundFacts(address, outbound.port, tags=pairs(outbound.tags))
    return OutboundFacts(
        address, outbound.port, kind=ref.kind, name=ref.name, labels=pairs(ref.labels), ref_port=ref.port
    )


def _transparent(proxying: Any) -> TransparentProxy | None:
    if proxying is None:
        return None
    refs = proxying.reachable_backends
    reachable = None
    if refs is not None:
        reachable = tuple((ref.kind, ref.name, pairs(ref.labels), ref.port or 0) for ref in refs.refs)
    return TransparentProxy(
        inbound_port=proxying.redirect_port_inbound,
        outbound_port=proxying.redirect_port_outbound,
        ipv6=proxying.ip_family_mode != "IPv4",
        direct_access=tuple(proxying.direct_access_services),
        reachable=reachable,
        reachable_services=tuple(proxying.reachable_services),
    )
