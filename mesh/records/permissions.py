"""What the operator of Global allows each zone (`raftmesh zone allow`)."""

from __future__ import annotations

import ipaddress
from dataclasses import replace
from typing import Annotated

import msgspec
from msgspec import Meta, Struct, field

from mesh.kinds.proxies.zoneproxy import ZoneIngress
from mesh.resource import Resource

ZONE_REVOCATIONS = "zone-token-revocations"
# The GlobalSecrets that a zone needs.
_OF_ZONE_TOKENS = ("zone-token-signing-key-", ZONE_REVOCATIONS)
_REVOCATIONS = "dataplane-token-revocations-"


class Permissions(Struct, frozen=True, rename="camel"):
    """The permissions of one zone. The defaults apply to a zone without a record.

    without_token: it may connect without a token. networks: from which it may connect, in CIDR notation; () for all.
    meshes: of which it may receive and send resources; () for all.
    producer_policies: its policies with the role `producer` are passed on to other zones.
    signing_keys: over Kuma's protocol, it gets the private keys that sign dataplane tokens; None if the operator has
    not decided (see `ZoneAdmission.gets_signing_keys`).
    separate_calls: its calls may arrive over several connections, as behind a load balancer that distributes calls.
    own_secrets: Secrets, GlobalSecrets and Configs that it has from the time when it ran alone, as KIND/MESH/NAME. They
    are not sent: Kuma does not replace them, and on PostgreSQL it ends the connection instead.
    local_addresses: its ingresses may advertise loopback and link-local addresses to zones on other machines.
    max_resources, max_bytes: of all that it stores on Global (kds/budget.py).
    """

    without_token: bool = False
    networks: tuple[str, ...] = field(default=(), name="from")
    meshes: tuple[str, ...] = ()
    producer_policies: bool = False
    signing_keys: bool | None = None
    separate_calls: bool = False
    own_secrets: frozenset[str] = frozenset()
    local_addresses: bool = False
    max_resources: Annotated[int, Meta(ge=1, le=1 << 40)] = 100_000
    max_bytes: Annotated[int, Meta(ge=1, le=1 << 40)] = 256 << 20

    def allows_address(self, address: str) -> bool:
        """Return whether the zone may connect from an IP address; "" stands for an unknown one."""
        if not self.networks:
            return True
        try:
            client = ipaddress.ip_address(address)
        except ValueError:
            return False
        return any(client in ipaddress.ip_network(network) for network in self.networks)

    def allows_mesh(self, mesh: str) -> bool:
        """Return whether the zone may receive and send resources of a mesh."""
        return not self.meshes or mesh in self.meshes

    def part_of(self, resource: Resource) -> Resource | None:
        """As much of a resource as the zone is to receive; None for nothing."""
        if self.own_secrets and "/".join(resource.key) in self.own_secrets:
            return None
        if not self.meshes:
            return resource
        if resource.mesh or resource.kind == "Mesh":
            mesh = resource.mesh or resource.name.partition(" ")[0]  # also `NAME (in part)`
            return resource if mesh in self.meshes else None
        if resource.kind == "GlobalSecret":
            is_of_mesh = any(resource.name == _REVOCATIONS + mesh for mesh in self.meshes)
            return resource if is_of_mesh or resource.name.startswith(_OF_ZONE_TOKENS) else None
        if isinstance(resource.spec, ZoneIngress):
            services = tuple(each for each in resource.spec.available_services if each.mesh in self.meshes)
            return replace(resource, spec=msgspec.structs.replace(resource.spec, available_services=services))
        return resource
