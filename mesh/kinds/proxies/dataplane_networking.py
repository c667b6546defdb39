"""The networking of a Dataplane: its inbounds, outbounds, gateway and listeners."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from itertools import chain
from typing import Literal

from mesh.errors import FieldError
from mesh.formats.dns_names import is_1123_subdomain
from mesh.formats.durations import parse_ns
from mesh.kinds import checks
from mesh.kinds.base import Duration, Labels, Model, Tags, UInt32
from mesh.kinds.checks import Errors
from mesh.kinds.common import EnvoyAdmin, Loading
from mesh.resource import PROTOCOL_TAG, SERVICE_TAG, TARGET_PORT_TAG, ZONE_TAG, section_of, target_port_of

InboundState = Literal["Ready", "NotReady", "Ignored"]


class Tcp(Model):
    """A probe that only opens a connection."""


class ServiceProbe(Model):
    """How Envoy probes the application behind an inbound.

    interval: between two probes. timeout: of one. unhealthyThreshold: failures in a row that make it not ready.
    healthyThreshold: successes in a row that make it ready.
    """

    interval: Duration | None = None
    timeout: Duration | None = None
    unhealthy_threshold: UInt32 | None = None
    healthy_threshold: UInt32 | None = None
    tcp: Tcp | None = None


class Health(Model):
    """Old form of an inbound's state. ready: whether it gets traffic."""

    ready: bool = False


class Inbound(Model):
    """A port on which the proxy receives traffic for the application.

    port: at which other proxies reach it. servicePort: of the application, if it is another. serviceAddress: of the
    application. address: instead of that of the proxy. tags: `kuma.io/service` names the service. state: only
    `Ready` gets traffic. name: for `sectionName` and `targetPort`. protocol: of the application.
    """

    port: UInt32 = 0
    service_port: UInt32 = 0
    service_address: str = ""
    address: str = ""
    tags: Tags | None = None
    health: Health | None = None
    service_probe: ServiceProbe | None = None
    state: InboundState = "Ready"
    name: str = ""
    protocol: str = ""

    @property
    def is_ready(self) -> bool:
        """Whether the inbound may receive traffic; the old `health` counts unless `state` is NotReady."""
        return self.state == "Ready" and (self.health is None or self.health.ready)

    @property
    def service(self) -> str:
        return (self.tags or {}).get(SERVICE_TAG, "")

    @property
    def app_protocol(self) -> str:
        """The protocol of the application: that of the field, else of the tag, else tcp."""
        return self.protocol or (self.tags or {}).get(PROTOCOL_TAG) or "tcp"

    @property
    def target_port(self) -> int:
        """The number by which a MeshService refers to it: the tag `raftmesh.io/target-port`, or else the port."""
        return target_port_of(self.tags or {}, self.port)

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to it: the name, or else the port."""
        return section_of(self.name, self.port)


class BackendRef(Model):
    """The destination. kind, name: of its resource. port: one of its ports. labels: instead of `name`."""

    kind: str = ""
    name: str = ""
    port: UInt32 = 0
    labels: Labels | None = None


class Outbound(Model):
    """A local port that leads to a service, for proxies without transparent proxying.

    address, port: where the proxy listens for the application. tags: of the destination, instead of `backendRef`.
    """

    address: str = ""
    port: UInt32 = 0
    tags: Tags | None = None
    backend_ref: BackendRef | None = None

    @property
    def service(self) -> str:
        return (self.tags or {}).get(SERVICE_TAG, "")


class Gateway(Model):
    """Makes the proxy a gateway of the mesh: `DELEGATED` to another product, or `BUILTIN`.

    tags: by which it is selected; `kuma.io/service` is its name. type: whether Envoy itself accepts the clients.
    """

    tags: Tags | None = None
    type: Literal["DELEGATED", "BUILTIN"] = "DELEGATED"

    @property
    def is_builtin(self) -> bool:
        return self.type == "BUILTIN"


class ReachableRef(Model):
    """A destination that the proxy can call. kind, name, namespace: of its resource. port: only this one. labels:
    instead of `name`."""

    kind: str = ""
    name: str = ""
    namespace: str = ""
    port: UInt32 | None = None
    labels: Labels | None = None


class ReachableBackends(Model):
    refs: tuple[ReachableRef, ...] = ()


class TransparentProxying(Model):
    """For a host whose traffic is redirected. redirectPortInbound: gets incoming connections. redirectPortOutbound:
    gets outgoing ones. directAccessServices: those whose instances are called by their own addresses.
    reachableServices: configure only these, by `kuma.io/service`. ipFamilyMode: which versions of IP are
    redirected. loading: overrides `networking.outbound.loading` of the Mesh."""

    redirect_port_inbound: UInt32 = 0
    redirect_port_outbound: UInt32 = 0
    direct_access_services: tuple[str, ...] = ()
    reachable_services: tuple[str, ...] = ()
    ip_family_mode: Literal["UnSpecified", "DualStack", "IPv4", "IPv6"] = "UnSpecified"
    reachable_backends: ReachableBackends | None = None
    loading: Loading | None = None


class Listener(Model):
    """Makes the proxy a zone proxy of its mesh: an ingress or an egress at this address.

    type: which of the two. address, port: where it listens. name: for `sectionName`. state: only `Ready` gets
    traffic.
    """

    type: Literal["ZoneIngress", "ZoneEgress"] | None = None
    address: str = ""
    port: UInt32 = 0
    name: str = ""
    state: InboundState = "Ready"

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to it: the name, or else the port."""
        return section_of(self.name, self.port)


class Networking(Model):
    """Addresses and ports of the proxy. address: where it listens. advertisedAddress: where others reach it, if
    that differs."""

    address: str = ""
    advertised_address: str = ""
    gateway: Gateway | None = None
    inbound: tuple[Inbound, ...] = ()
    outbound: tuple[Outbound, ...] = ()
    transparent_proxying: TransparentProxying | None = None
    admin: EnvoyAdmin | None = None
    listeners: tuple[Listener, ...] = ()

    def reached_at(self, inbound: Inbound | None = None) -> str:
        """Return the address or host name at which others reach the proxy, or one of its inbounds."""
        return self.advertised_address or (inbound.address if inbound is not None else "") or self.address


_LOOPBACK = "127.0.0.1"
_BACKEND_KINDS = ("MeshExternalService", "MeshMultiZoneService", "MeshService")
_BAD_BACKEND_KIND = f"invalid value. Available values are: {','.join(_BACKEND_KINDS)}"
_BAD_NAME = (
    "invalid characters. A lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, "
    "'-' or '.', and must start and end with an alphanumeric character"
)
_POSITIVE = "must have a positive value"


def validate_networking(networking: Networking, *, probes: bool) -> Errors:
    """Validate the networking. probes: the Dataplane has probes, which a builtin gateway must not have."""
    yield from _admin(networking)
    yield from checks.address("networking.address", networking.address)
    for position, inbound in enumerate(networking.inbound):
        yield from _inbound(f"networking.inbound[{position}]", inbound, networking)
    for position, outbound in enumerate(networking.outbound):
        yield from _outbound(f"networking.outbound[{position}]", outbound)
    if networking.gateway is None:
        yield from _listeners(networking)
    else:
        yield from _gateway(networking, networking.gateway, probes)
    yield from _reachable_backends(networking)


# --- the admin port must not be in use otherwise ------------------------------------------


def _admin(networking: Networking) -> Errors:
    port = networking.admin.port if networking.admin else None
    if not port:
        return
    if any(_overlaps(port, pair) for i in networking.inbound for pair in _addresses(i, networking)):
        yield FieldError("networking.admin.port", "must differ from inbound")
    if any(_overlaps(port, (o.address or _LOOPBACK, o.port)) for o in networking.outbound):
        yield FieldError("networking.admin.port", "must differ from outbound")


def _addresses(inbound: Inbound, networking: Networking) -> Iterator[tuple[str, int]]:
    """The addresses at which the proxy and the application listen for an inbound."""
    yield inbound.address or networking.address, inbound.port
    yield inbound.service_address or _LOOPBACK, inbound.service_port or inbound.port


def _overlaps(admin_port: int, pair: tuple[str, int]) -> bool:
    address, port = pair
    if port != admin_port:
        return False
    try:
        ip = ipaddress.ip_address(address)
    except ValueError:
        return False
    return ip.is_unspecified or address == _LOOPBACK


# --- gateways ----------------------------------------------------------------------------


def _gateway(networking: Networking, gateway: Gateway, probes: bool) -> Errors:
    kind = "builtin" if gateway.is_builtin else "delegated"
    present = {
        "inbound": bool(networking.inbound),
        "outbound": gateway.is_builtin and bool(networking.outbound),
        "probes": gateway.is_builtin and probes,
        "listeners": bool(networking.listeners),
    }
    for name in (name for name, given in present.items() if given):
        yield FieldError(f"networking.{name}", f"{name} cannot be defined for {kind} gateways")
    tags = gateway.tags or {}
    if _has_own(tags):
        yield from checks.service_tag("networking.gateway.tags", tags)
    protocol = tags.get(PROTOCOL_TAG, "tcp")
    if protocol.lower() != "tcp":
        where = checks.key("networking.gateway.tags", PROTOCOL_TAG)
        yield FieldError(where, f'other values than tcp are not allowed, provided value "{protocol}"')
    yield from checks.tag_set("networking.gateway.tags", tags)


def _has_own(tags: Tags) -> bool:
    """Whether there are other tags than the zone, which the control plane sets.

    Without, only labels select the proxy, and it needs no service tag.
    """
    return bool(tags.keys() - {ZONE_TAG})


# --- inbounds ----------------------------------------------------------------------------


def _inbound(path: str, inbound: Inbound, networking: Networking) -> Errors:
    yield from checks.port(f"{path}.port", inbound.port)
    if inbound.service_port:
        yield from checks.port(f"{path}.servicePort", inbound.service_port)
    if inbound.service_address:
        yield from _service_address(f"{path}.serviceAddress", inbound, networking)
    if inbound.address and not checks.is_ip(inbound.address):
        yield FieldError(f"{path}.address", checks.NOT_IP)
    tags = inbound.tags or {}
    if _has_own(tags) and SERVICE_TAG not in tags:
        yield FieldError(checks.key(f"{path}.tags", SERVICE_TAG), "tag has to exist")
    if PROTOCOL_TAG in tags and (error := checks.protocol_error(tags[PROTOCOL_TAG])):
        yield FieldError(checks.key(f"{path}.tags", PROTOCOL_TAG), f'tag "{PROTOCOL_TAG}" {error}')
    if TARGET_PORT_TAG in tags and not target_port_of(tags, 0):
        yield FieldError(checks.key(f"{path}.tags", TARGET_PORT_TAG), "must be a port between 1 and 65535")
    yield from checks.tag_set(f"{path}.tags", tags)
    if inbound.protocol and (error := checks.protocol_error(inbound.protocol)):
        yield FieldError(f"{path}.protocol", error)
    if inbound.service_probe is not None:
        yield from _service_probe(f"{path}.serviceProbe", inbound.service_probe)


def _service_address(path: str, inbound: Inbound, networking: Networking) -> Errors:
    if not checks.is_ip(inbound.service_address):
        yield FieldError(path, "serviceAddress has to be valid IP address")
    same_port = inbound.service_port in (0, inbound.port)
    if same_port and inbound.service_address in (inbound.address, networking.address):
        yield FieldError(path, "serviceAddress and servicePort has to differ from address and port")


def _service_probe(path: str, probe: ServiceProbe) -> Errors:
    for name, duration in (("interval", probe.interval), ("timeout", probe.timeout)):
        if duration is not None and parse_ns(duration) <= 0:
            yield FieldError(f"{path}.{name}", _POSITIVE)
    thresholds = (
        ("unhealthyThreshold", probe.unhealthy_threshold),
        ("healthyThreshold", probe.healthy_threshold),
    )
    for name, threshold in thresholds:
        if threshold == 0:
            yield FieldError(f"{path}.{name}", _POSITIVE)


# --- outbounds and reachable backends ----------------------------------------------------


def _outbound(path: str, outbound: Outbound) -> Errors:
    yield from checks.port(f"{path}.port", outbound.port)
    if outbound.address and not checks.is_ip(outbound.address):
        yield FieldError(f"{path}.address", checks.NOT_IP)
    if outbound.backend_ref is None:
        yield from checks.service_tag(f"{path}.tags", outbound.tags)
        yield from checks.tag_set(f"{path}.tags", outbound.tags or {})
        return
    if outbound.tags:
        yield FieldError(f"{path}.backendRef", "both backendRef and tags/service cannot be defined")
    yield from _backend_ref(f"{path}.backendRef", outbound.backend_ref)


def _backend_ref(path: str, ref: BackendRef) -> Errors:
    if ref.kind not in _BACKEND_KINDS:
        yield FieldError(f"{path}.kind", _BAD_BACKEND_KIND)
    if not ref.name and not ref.labels:
        yield FieldError(path, "either 'name' or 'labels' should be specified")
    if ref.kind != "MeshExternalService":  # it has one port only
        yield from checks.port(f"{path}.port", ref.port)


def _reachable_backends(networking: Networking) -> Errors:
    proxying = networking.transparent_proxying
    if proxying is None or proxying.reachable_backends is None:
        return
    for position, ref in enumerate(proxying.reachable_backends.refs):
        # Kuma's field name is misspelled like this, and clients may rely on it.
        yield from _reachable_ref(f"networking.transparentProxing.reachableBackends.refs[{position}]", ref)


def _reachable_ref(path: str, ref: ReachableRef) -> Errors:
    if ref.kind not in _BACKEND_KINDS:
        yield FieldError(f"{path}.kind", _BAD_BACKEND_KIND)
    if ref.name and ref.labels:
        yield FieldError(f"{path}.labels", "labels cannot be defined when name is specified")
    if ref.name and not is_1123_subdomain(ref.name):
        yield FieldError(f"{path}.name", _BAD_NAME)
    if not ref.name and ref.namespace:
        yield FieldError(f"{path}.name", "name is required, when namespace is defined")
    elif not ref.name and not ref.labels:
        yield FieldError(f"{path}.name", "name or labels are required")


# --- zone proxy listeners ----------------------------------------------------------------


def _listeners(networking: Networking) -> Errors:
    inbound_addresses = {(i.address or networking.address, i.port) for i in networking.inbound}
    addresses: dict[tuple[str, int], Listener] = {}
    names = {inbound.name for inbound in networking.inbound if inbound.name}
    for position, listener in enumerate(networking.listeners):
        path = f"networking.listeners[{position}]"
        if listener.type is None:
            yield FieldError(f"{path}.type", "type must be ZoneIngress or ZoneEgress")
        yield from chain(
            checks.address(f"{path}.address", listener.address), checks.port(f"{path}.port", listener.port)
        )
        if listener.name:
            if listener.name in names:
                message = f'name "{listener.name}" must be unique across inbounds and listeners'
                yield FieldError(f"{path}.name", message)
            names.add(listener.name)
        yield from _address_conflicts(path, listener, addresses, inbound_addresses)


def _address_conflicts(
    path: str,
    listener: Listener,
    addresses: dict[tuple[str, int], Listener],
    inbound_addresses: set[tuple[str, int]],
) -> Errors:
    if not listener.address or not listener.port:
        return
    key = (listener.address, listener.port)
    where = f"address:port {listener.address}:{listener.port}"
    if key in inbound_addresses:
        yield FieldError(path, f"{where} collides with an inbound listener")
    other = addresses.setdefault(key, listener)
    if other is not listener:
        different = other.type != listener.type
        rest = (
            "is used by listeners of different types" if different else "is already used by another listener"
        )
        yield FieldError(path, f"{where} {rest}")
