"""The identity of a resource for policies: its key, its labels, and facts derived from the labels.

A policy may reach a proxy as one of three copies: in the zone that wrote it, on the global cluster,
or in other zones.  The copies have different stored names (a hash is appended), but the same *KRI*,
the resource identifier made of the origin's facts: short kind, mesh, zone, namespace and display name.  So
this module compares and finds resources by KRI and never by stored name.

The zone in the identity is the label `kuma.io/zone`, as everywhere else (`mesh.naming.identify`). It is not always the
zone that wrote the resource: Global may assign an external service to a zone. `Meta.written_in` tells them apart.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cached_property

from mesh import naming
from mesh.resource import (
    EFFECT,
    ORIGIN,
    POLICY_ROLE,
    display_name_in,
    is_binding,
    namespace_in,
    zone_in,
)


class Origin(IntEnum):
    """Where a resource was written, in order of increasing precedence of policies."""

    GLOBAL = 0
    UNKNOWN = 1
    ZONE = 2


class Role(IntEnum):
    """The role of a policy's author, in order of increasing precedence."""

    SYSTEM = 1
    PRODUCER = 2
    CONSUMER = 3
    WORKLOAD_OWNER = 4


class Authority(IntEnum):
    """Who has made a policy binding. A policy cannot weaken one of a higher authority."""

    NONE = 0
    ZONE = 1
    GLOBAL = 2


_ORIGINS = {"global": Origin.GLOBAL, "zone": Origin.ZONE}
_ROLES = {
    "system": Role.SYSTEM,
    "producer": Role.PRODUCER,
    "consumer": Role.CONSUMER,
    "workload-owner": Role.WORKLOAD_OWNER,
}


@dataclass(frozen=True)
class Meta:
    """Key and labels of one resource.  `mesh` is empty for kinds of global scope.

    not_confined: why this policy of another zone does not apply here (mesh/policy/producers.py); "" if it may.
    """

    kind: str
    mesh: str
    name: str
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    not_confined: str = ""

    @property
    def key(self) -> tuple[str, str, str]:
        return (self.kind, self.mesh, self.name)

    @cached_property
    def display_name(self) -> str:
        """The name that the author chose, without the suffix of copies."""
        return display_name_in(self.labels, self.name)

    @cached_property
    def origin(self) -> Origin:
        return _ORIGINS.get(self.labels.get(ORIGIN, ""), Origin.UNKNOWN)

    @cached_property
    def role(self) -> Role:
        """Role of a policy's author; without a label, the mesh operator."""
        return _ROLES.get(self.labels.get(POLICY_ROLE, ""), Role.SYSTEM)

    @cached_property
    def authority(self) -> Authority:
        if not is_binding(self.labels):
            return Authority.NONE
        return Authority.GLOBAL if self.origin is Origin.GLOBAL else Authority.ZONE

    @cached_property
    def zone(self) -> str:
        """The zone in the identity."""
        return zone_in(self.labels)

    @cached_property
    def is_of_other_zone(self) -> bool:
        """Whether another zone wrote it. Such copies have the origin `global`, like what Global wrote itself."""
        is_shared = self.kind == "MeshService" or self.role is Role.PRODUCER
        return self.origin is Origin.GLOBAL and bool(self.zone) and is_shared

    @cached_property
    def written_in(self) -> str:
        """The zone that wrote it; empty for Global."""
        return self.zone if self.origin is not Origin.GLOBAL or self.is_of_other_zone else ""

    @cached_property
    def namespace(self) -> str:
        return namespace_in(self.labels)

    @property
    def shadow(self) -> bool:
        """Whether the policy only takes part in the shadow configuration."""
        return self.labels.get(EFFECT) == "shadow"

    @cached_property
    def kri(self) -> str:
        """`kri_<short>_<mesh>_<zone>_<namespace>_<name>_`, without a section."""
        return str(naming.identify(self.kind, self.mesh, self.name, self.labels))


def kri(kind: str, mesh: str, zone: str, namespace: str, name: str, section: str = "") -> str:
    """Build a resource identifier.  `mesh` is empty for kinds of global scope."""
    short = naming.short_name(kind)
    return naming.kri(short, mesh, name, zone=zone, namespace=namespace, section=section)


def with_section(identifier: str, section: str) -> str:
    """Return the identifier of one section (a named port, an inbound) of a resource."""
    return identifier[: identifier.rindex("_") + 1] + section
