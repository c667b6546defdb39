"""The networking of a Dataplane: its inbounds, outbounds, gateway and listeners."""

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
from mesh.kinds.proxies.application_checks import Check, validate_checks
from mesh.resource import PROTOCOL_TAG, SERVICE_TAG, TARGET_PORT_TAG, ZONE_TAG, section_of, target_port_of

# Envoy keeps a connection to the runner for each of these, and so do up to three old Envoys.
GATES_MAX = 48

InboundState = Literal["Ready", "NotReady", "Ignored"]


class Tcp(Model):
    """A TCP check, which passes if a connection can be opened. It has no settings."""


class ServiceProbe(Model):
    """A health check of the application behind an inbound, which Envoy runs to decide the inbound's readiness.

    The defaults come from the control plane's settings in `dpServer.hds.checkDefaults`.

    Attributes:
        interval: The time between two checks. By default, 1s.
        timeout: The timeout of one check. By default, 2s.
        unhealthy_threshold: The number of consecutive failures that make the inbound not ready. By default, 1.
        healthy_threshold: The number of consecutive successes that make the inbound ready. By default, 1.
    """

    interval: Duration | None = None
    timeout: Duration | None = None
    unhealthy_threshold: UInt32 | None = None
    healthy_threshold: UInt32 | None = None
    tcp: Tcp | None = None


class Health(Model):
    """The older form of an inbound's `state`.

    Attributes:
        ready: Whether the inbound may receive traffic.
    """

    ready: bool = False


class Inbound(Model):
    """A port on which the proxy receives traffic for its application.

    Attributes:
        port: The port on which the proxy listens, and which other proxies connect to.
        service_port: The port on which the application listens. By default, `port`.
        service_address: The IP address on which the application listens. By default, the inbound's address, or
            127.0.0.1 if both use the same port without transparent proxying.
        address: The IP address on which the proxy listens. By default, `networking.address`.
        tags: The tags by which services and policies select the inbound. `kuma.io/service` names its service.
        state: The inbound's readiness. Only a `Ready` inbound, the default, receives traffic. An `Ignored` one does not
            count as part of its service.
        name: The name by which a policy's `sectionName` or a MeshService's `targetPort` refers to the inbound.
        protocol: The application protocol, such as `tcp`, `http`, `http2`, `grpc` or `kafka`. By default, the tag
            `kuma.io/protocol`, or else `tcp`.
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
        """Whether the inbound may receive traffic: `state` is Ready, and the older `health` does not contradict it."""
        return self.state == "Ready" and (self.health is None or self.health.ready)

    @property
    def service(self) -> str:
        """The `kuma.io/service` tag; "" if there is none."""
        return (self.tags or {}).get(SERVICE_TAG, "")

    @property
    def app_protocol(self) -> str:
        """The application protocol: the field `protocol`, or else the tag `kuma.io/protocol`, or else "tcp"."""
        return self.protocol or (self.tags or {}).get(PROTOCOL_TAG) or "tcp"

    @property
    def target_port(self) -> int:
        """The number that a MeshService's `targetPort` must have: the tag `raftmesh.io/target-port`, or `port`."""
        return target_port_of(self.tags or {}, self.port)

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to this inbound: its name, or else its port."""
        return section_of(self.name, self.port)


class BackendRef(Model):
    """The service to which an outbound leads.

    Attributes:
        kind: The kind of the service: `MeshService`, `MeshExternalService` or `MeshMultiZoneService`.
        name: The name of the service. Write `NAME.NAMESPACE` for a Kubernetes Service in the same zone.
        port: The port of the service. Only a MeshExternalService does not require it.
        labels: Selects the service by its labels, instead of by `name`.
    """

    kind: str = ""
    name: str = ""
    port: UInt32 = 0
    labels: Labels | None = None


class Outbound(Model):
    """A local port through which the application calls a service, for proxies without transparent proxying.

    Attributes:
        address: The IP address on which the proxy listens for the application. By default, 127.0.0.1.
        port: The port on which the proxy listens for the application.
        tags: The tags that select the destination, including `kuma.io/service`. They cannot be combined with
            `backendRef`.
    """

    address: str = ""
    port: UInt32 = 0
    tags: Tags | None = None
    backend_ref: BackendRef | None = None

    @property
    def service(self) -> str:
        """The destination's `kuma.io/service` tag; "" if there is none."""
        return (self.tags or {}).get(SERVICE_TAG, "")


class Gateway(Model):
    """The settings that make the proxy a gateway, through which outside traffic enters the mesh.

    Attributes:
        tags: The tags by which MeshGateways and policies select the gateway. `kuma.io/service` names its service.
        type: Whether another product accepts the clients and calls the mesh through this proxy (`DELEGATED`, the
            default), or Envoy accepts them itself, as a MeshGateway configures it (`BUILTIN`).
    """

    tags: Tags | None = None
    type: Literal["DELEGATED", "BUILTIN"] = "DELEGATED"

    @property
    def is_builtin(self) -> bool:
        return self.type == "BUILTIN"


class ReachableRef(Model):
    """A reference to one or more services that the application can call.

    Attributes:
        kind: The kind of the service: `MeshService`, `MeshExternalService` or `MeshMultiZoneService`.
        name: The name of the service.
        namespace: The Kubernetes namespace of the service in `name`.
        port: The only port of the service that is reachable. By default, all ports are.
        labels: Selects all services that have these labels. It cannot be combined with `name`. `{}` selects all
            services of the kind, and cannot be combined with `port`. In a mesh of Kuma 3.0, so does a reference that
            has only a `kind`.
    """

    kind: str = ""
    name: str = ""
    namespace: str = ""
    port: UInt32 | None = None
    labels: Labels | None = None

    @property
    def selects_all(self) -> bool:
        """Whether it refers to all services of its kind."""
        return not (self.name or self.namespace or self.labels)


class ReachableBackends(Model):
    """The services that the application can call. Listing them keeps the proxy's configuration small."""

    refs: tuple[ReachableRef, ...] = ()


class TransparentProxying(Model):
    """The settings for a host whose firewall rules redirect its traffic to the proxy.

    Attributes:
        redirect_port_inbound: The proxy's port to which incoming connections are redirected.
        redirect_port_outbound: The proxy's port to which outgoing connections are redirected.
        direct_access_services: The services whose instances the application can call at their own IP addresses, or `*`
            for all.
        reachable_services: The `kuma.io/service` tags of the services that the application can call. If the list has
            entries, the proxy is not configured for other tags.
        ip_family_mode: The IP versions that are redirected. `IPv4` excludes IPv6; all other values include both.
        loading: Whether the proxy is configured with `All` destinations, or loads each one `OnDemand`. By default, the
            Mesh's `networking.outbound.loading`.
    """

    redirect_port_inbound: UInt32 = 0
    redirect_port_outbound: UInt32 = 0
    direct_access_services: tuple[str, ...] = ()
    reachable_services: tuple[str, ...] = ()
    ip_family_mode: Literal["UnSpecified", "DualStack", "IPv4", "IPv6"] = "UnSpecified"
    reachable_backends: ReachableBackends | None = None
    loading: Loading | None = None


class Listener(Model):
    """A listener that makes the proxy a zone ingress or zone egress for its own mesh.

    Attributes:
        type: Whether the listener accepts traffic that enters the zone (`ZoneIngress`) or leaves it (`ZoneEgress`).
        address: The address on which the proxy listens.
        port: The port on which the proxy listens.
        name: The name by which a policy's `sectionName` refers to the listener. It must be unique among the inbounds
            and listeners.
        state: The listener's readiness. Only a `Ready` listener, the default, receives traffic.
    """

    type: Literal["ZoneIngress", "ZoneEgress"] | None = None
    address: str = ""
    port: UInt32 = 0
    name: str = ""
    state: InboundState = "Ready"

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to this listener: its name, or else its port."""
        return section_of(self.name, self.port)


# mesh/documents/sharing.py has weak references to it, for which msgspec requires `gc`.
class Networking(Model, gc=True, weakref=True):
    """The proxy's addresses and ports.

    Attributes:
        address: The proxy's IP address or DNS name. Inbounds listen on it by default.
        advertised_address: The address that other proxies connect to, if it differs from `address`, such as behind NAT.
    """

    address: str = ""
    advertised_address: str = ""
    gateway: Gateway | None = None
    inbound: tuple[Inbound, ...] = ()
    outbound: tuple[Outbound, ...] = ()
    transparent_proxying: TransparentProxying | None = None
    admin: EnvoyAdmin | None = None
    listeners: tuple[Listener, ...] = ()
    checks: tuple[Check, ...] = ()

    @property
    def roles(self) -> tuple[str, ...]:
        """The sorted names of the checks that are not those of its own services."""
        if not self.checks:
            return ()
        own = {"", *(inbound.service for inbound in self.inbound)}
        return tuple(sorted({check.name for check in self.checks} - own))

    def application_of(self, inbound: Inbound, *, is_redirected: bool) -> tuple[str, int]:
        """Return the address and the port at which the proxy reaches the application of an inbound."""
        port = inbound.service_port or inbound.port
        is_proxys_port = not is_redirected and port == inbound.port
        default = "127.0.0.1" if is_proxys_port else inbound.address or self.address
        return inbound.service_address or default, port

    def reached_at(self, inbound: Inbound | None = None) -> str:
        """Return the address or host name at which others reach the proxy, or one of its inbounds."""
        return self.advertised_address or (inbound.address if inbound is not None else "") or self.address


_LOOPBACK = "127.0.0.1"
_BACKEND_KINDS = ("MeshExternalService", "MeshMultiZoneService", "MeshService")
_BAD_BACKEND_KIND = f"invalid value. Available values are: {','.join(_BACKEND_KINDS)}"
_POSITIVE = "must have a positive value"


def validate_networking(networking: Networking, *, probes: bool) -> Errors:
    """Yield the errors in a Dataplane's `networking`.

    Args:
        probes: Whether the Dataplane has `probes`, which a builtin gateway must not have.
    """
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
    for path, ref in reachable_refs(networking):
        yield from _reachable_ref(path, ref)
    if networking.checks:
        yield from _checks(networking)


def _checks(networking: Networking) -> Errors:
    yield from validate_checks(networking.checks)
    if not networking.inbound:
        yield FieldError("networking.checks", "need an inbound, because they decide which calls it gets")
    if len(networking.inbound) * (len(networking.roles) + 1) > GATES_MAX:
        yield FieldError("networking.checks", f"inbounds times (roles + 1) must not exceed {GATES_MAX}")


# --- conflicts with the admin port --------------------------------------------------------


def _admin(networking: Networking) -> Errors:
    port = networking.admin.port if networking.admin else None
    if not port:
        return
    if any(_overlaps(port, pair) for i in networking.inbound for pair in _addresses(i, networking)):
        yield FieldError("networking.admin.port", "must differ from inbound")
    if any(_overlaps(port, (o.address or _LOOPBACK, o.port)) for o in networking.outbound):
        yield FieldError("networking.admin.port", "must differ from outbound")


def _addresses(inbound: Inbound, networking: Networking) -> Iterator[tuple[str, int]]:
    """Yield the address and port on which the proxy listens for an inbound, and then those of the application."""
    yield inbound.address or networking.address, inbound.port
    yield inbound.service_address or _LOOPBACK, inbound.service_port or inbound.port


def _overlaps(admin_port: int, pair: tuple[str, int]) -> bool:
    """Return whether a listener at this address and port would collide with the admin interface on 127.0.0.1."""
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
    """Return whether there are tags other than `kuma.io/zone`, which the control plane sets.

    A proxy without such tags is only selected by its labels, and needs no service tag.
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
    if ref.kind != "MeshExternalService":  # an external service has only one port
        yield from checks.port(f"{path}.port", ref.port)


def reachable_refs(networking: Networking) -> Iterator[tuple[str, ReachableRef]]:
    """Yield the field path and the value of each reference in `reachableBackends`."""
    proxying = networking.transparent_proxying
    if proxying is None or proxying.reachable_backends is None:
        return
    for position, ref in enumerate(proxying.reachable_backends.refs):
        # Kuma's field name is misspelled like this, and clients may rely on it.
        yield f"networking.transparentProxing.reachableBackends.refs[{position}]", ref


def omitted_selectors(networking: Networking) -> Errors:
    """Yield an error for each reachable backend that selects all of its kind without saying so by `labels: {}`."""
    for path, ref in reachable_refs(networking):
        if ref.selects_all and ref.labels is None:
            yield FieldError(f"{path}.name", "name or labels are required")


def _reachable_ref(path: str, ref: ReachableRef) -> Errors:
    if ref.kind not in _BACKEND_KINDS:
        yield FieldError(f"{path}.kind", _BAD_BACKEND_KIND)
    if ref.name and ref.labels:
        yield FieldError(f"{path}.labels", "labels cannot be defined when name is specified")
    if ref.name and not is_1123_subdomain(ref.name):
        yield FieldError(f"{path}.name", checks.NOT_A_NAME)
    if not ref.name and ref.namespace:
        yield FieldError(f"{path}.name", "name is required, when namespace is defined")
    if ref.selects_all and ref.port is not None:
        yield FieldError(f"{path}.port", "must not be set without name or labels")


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
    """Check that no inbound or earlier listener has the listener's address and port, and add it to `addresses`."""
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
