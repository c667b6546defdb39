"""ZoneIngress and ZoneEgress: the proxies for traffic that enters and leaves a zone."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate

import msgspec

from mesh.errors import FieldError
from mesh.kinds import checks
from mesh.kinds.base import Kds, Kind, Model, Tags, UInt32
from mesh.kinds.checks import Errors
from mesh.kinds.common import EnvoyAdmin
from mesh.reader import Reader
from mesh.resource import SERVICE_TAG, Resource


class IngressNetworking(Model):
    """The address on which the ingress listens, and the one at which other zones reach it.

    Attributes:
        address: The IP address or DNS name on which the ingress listens.
        advertised_address: The IP address or DNS name that other zones connect to, such as that of a load balancer.
            Other zones only use an ingress that has it.
        port: The port on which the ingress listens.
        advertised_port: The port that other zones connect to. It must be set together with `advertisedAddress`.
    """

    address: str = ""
    advertised_address: str = ""
    port: UInt32 = 0
    advertised_port: UInt32 = 0
    admin: EnvoyAdmin | None = None


class AvailableService(Model):
    """A group of service instances with the same tags, which the zone offers to other zones.

    Attributes:
        tags: The tags of the instances, including `kuma.io/service`.
        instances: The number of instances.
        mesh: The mesh to which the instances belong.
        external_service: Whether the entry stands for one of Kuma's legacy ExternalServices.
    """

    tags: Tags | None = None
    instances: UInt32 = 0
    mesh: str = ""
    external_service: bool = False

    @property
    def service(self) -> str:
        """The `kuma.io/service` tag; "" if there is none."""
        return (self.tags or {}).get(SERVICE_TAG, "")


# The size limit for the available services of one ZoneIngress. The log stores resources of up to 1 MiB, and Kuma on
# Kubernetes up to 1.5 MiB of JSON.
OFFERS_BYTES_MAX = 900 << 10


def offers_bytes(offers: Sequence[AvailableService]) -> int:
    """Return the size in bytes of these services when they are stored as JSON."""
    return len(msgspec.json.encode(offers))


def fitting_offers(
    meshes: Iterable[Sequence[AvailableService]], bytes_max: int
) -> tuple[AvailableService, ...]:
    """Return as many available services as fit into `bytes_max` bytes of JSON, sorted by mesh.

    The space is divided equally, and a mesh leaves its unused share to the larger ones. So only the largest meshes lose
    services.

    Args:
        meshes: The available services of each mesh.
    """
    sized = sorted(
        ((offers_bytes(mesh_offers), mesh_offers) for mesh_offers in meshes if mesh_offers),
        key=lambda pair: pair[0],
    )
    fitting: list[AvailableService] = []
    for number, (size, offers) in enumerate(sized):
        share = bytes_max // (len(sized) - number)
        if size > share:
            sums = list(accumulate(offers_bytes((offer,)) for offer in offers))
            offers, size = offers[: bisect_right(sums, share)], share
        fitting += offers
        bytes_max -= size
    return tuple(sorted(fitting, key=lambda offer: offer.mesh))


class ZoneIngress(Model):
    """A proxy that accepts traffic from other zones, and forwards it to the services of its own zone.

    Attributes:
        zone: The zone in which the ingress runs. Empty means the local zone.
        available_services: The services, by their tags, that other zones can reach through the ingress. The control
            plane maintains the list.
    """

    zone: str = ""
    networking: IngressNetworking | None = None
    available_services: tuple[AvailableService, ...] = ()

    @property
    def is_advertised(self) -> bool:
        """Whether the ingress has an advertised address and port, without which other zones cannot reach it."""
        networking = self.networking
        return networking is not None and bool(networking.advertised_address and networking.advertised_port)


class ZoneServices(Model):
    """A part of a zone's available services in one mesh, which has too many to list them in the ZoneIngresses.

    The zone's control plane writes it.

    Attributes:
        available_services: The services, in the same form as in a ZoneIngress. All ingresses of the zone lead to them.
    """

    available_services: tuple[AvailableService, ...] = ()


class EgressNetworking(Model):
    """The address on which the egress accepts traffic from the proxies of its zone.

    Attributes:
        address: The IP address or DNS name on which the egress listens.
        port: The port on which the egress listens.
    """

    address: str = ""
    port: UInt32 = 0
    admin: EnvoyAdmin | None = None


class ZoneEgress(Model):
    """A proxy that forwards a zone's traffic to other zones and to external services.

    It serves only meshes with `Mesh.mtls`. For that of `raftmesh mesh init`, run `raftmesh dp run --proxy-type egress`
    without a file.

    Attributes:
        zone: The zone in which the egress runs. Empty means the local zone.
    """

    zone: str = ""
    networking: EgressNetworking | None = None


_LOCAL = frozenset({"127.0.0.1", "0.0.0.0", "::", "::1"})


def validate_ingress(resource: Resource[ZoneIngress], reader: Reader) -> Errors:
    ingress = resource.spec
    networking = ingress.networking or IngressNetworking()
    yield from checks.port("networking.port", networking.port)
    yield from _advertised(networking)
    yield from _address(networking.address)
    yield from _admin(networking)
    yield from _offers(resource, reader)


def _offers(resource: Resource, reader: Reader) -> Errors:
    """Check the tags and the mesh of each available service in a ZoneIngress or ZoneServices."""
    for position, service in enumerate(resource.spec.available_services):
        # Kuma's field name is singular, and clients may rely on it.
        path = f"availableService[{position}].tags"
        yield from checks.service_tag(path, service.tags)
        yield from checks.tag_set(path, service.tags or {})
        if resource.mesh and service.mesh != resource.mesh:
            yield FieldError(f"availableService[{position}].mesh", "must be the mesh of the resource")


def _advertised(networking: IngressNetworking) -> Errors:
    address, port = networking.advertised_address, networking.advertised_port
    if port and not address:
        yield FieldError("networking.advertisedAddress", "has to be defined with advertisedPort")
    if address and not port:
        yield FieldError("networking.advertisedPort", "has to be defined with advertisedAddress")
    if address:
        yield from checks.address("networking.advertisedAddress.address", address)
    if port:
        yield from checks.port("networking.advertisedPort", port)


def _address(address: str) -> Errors:
    """Check a zone proxy's listening address. Unlike a Dataplane's, it may be empty or a wildcard address."""
    if address and not checks.is_ip(address) and not checks.is_dns_name(address):
        yield FieldError("networking.address.address", checks.NOT_IP_OR_NAME)


def _admin(networking: IngressNetworking | EgressNetworking) -> Errors:
    admin = networking.admin.port if networking.admin else None
    if admin and admin == networking.port and networking.address in _LOCAL:
        yield FieldError("networking.admin.port", "must differ from port")


def validate_egress(resource: Resource[ZoneEgress], reader: Reader) -> Errors:
    egress = resource.spec
    networking = egress.networking or EgressNetworking()
    yield from checks.port("networking.port", networking.port)
    yield from _address(networking.address)
    yield from _admin(networking)


ZONE_INGRESS = Kind(
    name="ZoneIngress",
    scope="global",
    path="zoneingresses",
    path_aliases=("zone-ingresses",),
    arg_aliases=("zone-ingress",),
    short="zi",
    spec_type=ZoneIngress,
    wrapped=False,
    has_insight="ZoneIngressInsight",
    kds=Kds.ZONE_TO_GLOBAL | Kds.TO_OTHER_ZONES,
    validate=validate_ingress,
    example="""
        # Other zones reach this zone's services at 203.0.113.5:10001.
        name: ingress-1
        networking:
          address: 10.1.0.5
          port: 10001
          advertisedAddress: 203.0.113.5
          advertisedPort: 10001
    """,
)

ZONE_SERVICES = Kind(
    name="ZoneServices",
    scope="mesh",
    path="",
    spec_type=ZoneServices,
    wrapped=False,
    read_only=True,
    in_kumactl=False,
    kds=Kds.ZONE_TO_GLOBAL | Kds.TO_OTHER_ZONES,
    validate=_offers,
)

ZONE_EGRESS = Kind(
    name="ZoneEgress",
    scope="global",
    path="zoneegresses",
    path_aliases=("zone-egresses",),
    arg_aliases=("zone-egress",),
    short="ze",
    spec_type=ZoneEgress,
    wrapped=False,
    has_insight="ZoneEgressInsight",
    kds=Kds.ZONE_TO_GLOBAL,
    validate=validate_egress,
    example="""
        # A proxy through which traffic leaves the zone.
        name: egress-1
        networking: {address: 10.1.0.6, port: 10002}
    """,
)
