"""MeshService and MeshMultiZoneService: destinations inside the mesh."""

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import checks
from mesh.kinds.base import Int32, IntOrString, Kds, Kind, Model, Tags, default
from mesh.kinds.checks import Errors
from mesh.kinds.common import Address, Condition, HostnameGeneratorStatus, LabelSelector, Vip
from mesh.kinds.proxies.addresses import is_local
from mesh.limits import SERVICE_NAME_CHARS_MAX
from mesh.reader import Reader
from mesh.resource import MANAGED_BY, Resource, section_of

GENERATOR = "meshservice-generator"  # the value of the label MANAGED_BY
FLOATING_ADDRESSES_MAX = 16  # each costs every caller a listener for each port


class DataplaneRef(Model):
    """A reference to a single Dataplane.

    Attributes:
        name: The name of the Dataplane.
    """

    name: str | None = None


class Selector(Model):
    """The proxies that serve the service. Set at most one of the fields.

    Attributes:
        dataplane_tags: Selects the Dataplanes that have an inbound with all of these tags.
        dataplane_labels: Selects the Dataplanes that have all of these labels. An empty selector selects none.
    """

    dataplane_tags: Tags | None = None
    dataplane_ref: DataplaneRef | None = None
    dataplane_labels: LabelSelector | None = None


class Port(Model, kw_only=True):
    """A port of the service.

    Attributes:
        name: The name by which a policy's `sectionName` refers to the port.
        port: The port number that clients call.
        target_port: The port number or the name of the inbound that receives the traffic. By default, `port`.
        app_protocol: The application protocol: `tcp`, `http`, `http2`, `grpc` or `kafka`. Any other, such as `https` or
            `kubernetes.io/ws`, is proxied as TCP.
    """

    name: str | None = None
    port: Int32
    target_port: IntOrString | None = None
    app_protocol: str = default("tcp")

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to this port: its name, or else its number."""
        return section_of(self.name, self.port)

    @property
    def target(self) -> IntOrString:
        """The number or name of the inbound that receives the traffic: `targetPort`, or else `port`."""
        return self.port if self.target_port is None else self.target_port


class Identity(Model):
    """An identity that clients accept in the certificates of the service's proxies.

    Attributes:
        type: Whether `value` is a `kuma.io/service` tag or a SPIFFE ID.
        value: The service tag or the SPIFFE ID.
    """

    type: Literal["ServiceTag", "SpiffeID"]
    value: str


class MeshService(Model):
    """A service in one zone: a set of proxies, and the ports at which clients call them.

    Attributes:
        state: Whether at least one proxy is ready on all ports of the service. The control plane maintains it.
        identities: The identities that clients accept from the service's proxies. The control plane maintains them.
        floating_addresses: Up to 16 IP addresses that move between the service's hosts, as with keepalived. Callers
            that use them get mTLS, and verify the service's identity. The hosts need transparent proxying.
    """

    state: Literal["Available", "Unavailable"] = default("Unavailable")
    selector: Selector = msgspec.field(default_factory=Selector)
    ports: tuple[Port, ...] = ()
    identities: tuple[Identity, ...] | None = None
    floating_addresses: tuple[str, ...] = ()


class Tls(Model):
    """The service's readiness for mTLS.

    Attributes:
        status: `Ready` once all of the service's proxies have had certificates, so that clients can use mTLS. It then
            stays `Ready` while the mesh has mTLS. Only Kuma 3.0 writes `Pending`, shortly before `Ready`.
    """

    status: Literal["Ready", "NotReady", "Pending"] | None = None


class DataplaneProxies(Model):
    """The numbers of proxies that serve the service.

    Attributes:
        connected: The number of proxies that are connected to the control plane.
        healthy: The number of proxies that are ready on all ports of the service, and not known to be disconnected.
        total: The number of selected proxies.
    """

    connected: int = 0
    healthy: int = 0
    total: int = 0


class MeshServiceStatus(Model):
    """The service's hostnames and virtual IP addresses, and the state of its proxies.

    Attributes:
        established_dataplanes: While the instances of a generated service differ, up to 16 of those that were there
            first. They decide the names and protocols of its ports.
    """

    addresses: tuple[Address, ...] = ()
    vips: tuple[Vip, ...] = ()
    tls: Tls = msgspec.field(default_factory=Tls)
    hostname_generators: tuple[HostnameGeneratorStatus, ...] = ()
    dataplane_proxies: DataplaneProxies = msgspec.field(default_factory=DataplaneProxies)
    established_dataplanes: tuple[str, ...] = ()


class MultiZonePort(Model, kw_only=True):
    """A port of the multi-zone service.

    Attributes:
        name: The name by which a policy's `sectionName` refers to the port.
        port: The port number that clients call.
        app_protocol: The application protocol: `tcp`, `http`, `http2`, `grpc` or `kafka`.
    """

    name: str | None = None
    port: Int32
    app_protocol: str = default("tcp")

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to this port: its name, or else its number."""
        return section_of(self.name, self.port)


class MeshServiceSelector(Model):
    """The MeshServices that make up the multi-zone service.

    Attributes:
        mesh_service: Selects MeshServices of any zone by their labels. At least one label is required.
    """

    mesh_service: LabelSelector


class MeshMultiZoneService(Model):
    """A service that combines MeshServices from any number of zones into one destination."""

    selector: MeshServiceSelector
    ports: tuple[MultiZonePort, ...]


class MatchedMeshService(Model):
    """A MeshService that the selector matches.

    Attributes:
        name: The name of the MeshService in its own zone.
        namespace: Its Kubernetes namespace; empty outside Kubernetes.
        zone: The zone in which it runs.
        mesh: The mesh to which it belongs.
    """

    name: str
    namespace: str
    zone: str
    mesh: str


class MeshMultiZoneServiceStatus(Model):
    """The service's hostnames and virtual IP addresses, and the MeshServices that it selects."""

    addresses: tuple[Address, ...] = ()
    vips: tuple[Vip, ...] = ()
    mesh_services: tuple[MatchedMeshService, ...] = ()
    hostname_generators: tuple[HostnameGeneratorStatus, ...] = ()
    conditions: tuple[Condition, ...] = ()


def is_generated(labels: Mapping[str, str]) -> bool:
    """Return whether the MeshService with these labels is generated from the inbounds of Dataplanes."""
    return labels.get(MANAGED_BY) == GENERATOR


_PROTOCOL = f"appProtocol must be one of: {', '.join(checks.PROTOCOLS)}"


def validate(resource: Resource[MeshService], reader: Reader) -> Errors:
    service = resource.spec
    if len(resource.display_name) > SERVICE_NAME_CHARS_MAX:
        yield FieldError("name", f"must not be longer than {SERVICE_NAME_CHARS_MAX} characters")
    if len(checks.set_fields(service.selector)) > 1:
        message = "must specify only one of: dataplaneTags, dataplaneRef, or dataplaneLabels"
        yield FieldError("spec.selector", message)
    for position, port in enumerate(service.ports):
        yield from checks.port(f"spec.ports[{position}].port", port.port)
    yield from _floating_address_errors(resource)


def _floating_address_errors(resource: Resource[MeshService]) -> Errors:
    path = "spec.floatingAddresses"
    addresses = resource.spec.floating_addresses
    if not addresses:
        return
    if MANAGED_BY in resource.labels:
        yield FieldError(
            path, "would be overwritten in a generated MeshService; write one of your own for them"
        )
    if not resource.spec.ports:
        yield FieldError("spec.ports", "must list the ports that callers use at the floating addresses")
    if len(addresses) > FLOATING_ADDRESSES_MAX:
        yield FieldError(path, f"must not have more than {FLOATING_ADDRESSES_MAX} entries")
        return
    for position, address in enumerate(addresses):
        if not checks.is_ip(address):
            yield FieldError(
                f"{path}[{position}]", "must be an IP address without a prefix length, such as 10.0.0.50"
            )
        elif is_local(address) or ip_address(address).is_reserved:
            message = "must be an address of a network, not a loopback, link-local, multicast or virtual one"
            yield FieldError(f"{path}[{position}]", message)


def validate_multi_zone(resource: Resource[MeshMultiZoneService], reader: Reader) -> Errors:
    service = resource.spec
    if not service.selector.mesh_service.match_labels:
        yield FieldError("spec.selector.meshService.matchLabels", "cannot be empty")
    if not service.ports:
        yield FieldError("spec.ports", "cannot be empty")
    for position, port in enumerate(service.ports):
        path = f"spec.ports[{position}]"
        if port.name == "":
            yield FieldError(f"{path}.name", "must not be empty")
        yield from checks.port(f"{path}.port", port.port)
        if port.app_protocol not in checks.PROTOCOLS:
            yield FieldError(f"{path}.appProtocol", _PROTOCOL)


MESH_SERVICE = Kind(
    name="MeshService",
    scope="mesh",
    path="meshservices",
    short="msvc",
    spec_type=MeshService,
    status_type=MeshServiceStatus,
    is_destination=True,
    kds=Kds.ZONE_TO_GLOBAL | Kds.TO_OTHER_ZONES,
    validate=validate,
    warn=checks.warn_of_server_names,
    example="""
        # A service of all proxies with the label app: backend. Most MeshServices are generated instead.
        name: backend
        spec:
          selector:
            dataplaneLabels: {matchLabels: {app: backend}}
          ports:
          - {port: 8080, targetPort: 8080, appProtocol: http}
    """,
)

MESH_MULTI_ZONE_SERVICE = Kind(
    name="MeshMultiZoneService",
    scope="mesh",
    path="meshmultizoneservices",
    short="mzsvc",
    spec_type=MeshMultiZoneService,
    status_type=MeshMultiZoneServiceStatus,
    is_destination=True,
    kds=Kds.GLOBAL_TO_ZONES,
    validate=validate_multi_zone,
    warn=checks.warn_of_server_names,
    example="""
        # One destination for the MeshServices named backend in all zones.
        name: backend
        spec:
          selector:
            meshService: {matchLabels: {kuma.io/display-name: backend}}
          ports:
          - {port: 8080, appProtocol: http}
    """,
)
